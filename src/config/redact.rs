//! Redacts the configuration for display. In sources and object stores, only allowlisted values are shown.

use std::fmt;

pub use ankusa_actors::model::secret_fields::REDACTED;
use ankusa_actors::model::secret_fields::{redact as redact_source, redact_sink, redacted_url};
use ankusa_actors::model::source::SourceSpec;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value};
use url::Url;

use super::key::{child, element, is_within};
use super::{Config, ConfigError, ConfigErrors};
use crate::blob::proxy::ProxyUrl;

/// Keys of an object store whose string values are not redacted.
const SHOWN_OF_STORES: &[&str] = &[
    "account_name",
    "addressing",
    "auth",
    "bucket",
    "cacertfile",
    "client_id",
    "container",
    "key_fingerprint",
    "namespace",
    "no_proxy",
    "profile",
    "region",
    "root",
    "tenancy_ocid",
    "type",
    "user_ocid",
];

/// The keys that determine the server that receives a sink's secrets.
const SERVER_KEYS: [&str; 6] =
    ["destination", "url", "brokers", "servers", "queue_url", "endpoint"];

/// A string that `Debug` and `Serialize` redact.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(REDACTED)
    }
}

/// Returns the effective configuration as JSON, for `print-config` and `GET /v1/config`.
///
/// Key names are kept. Secrets, tokens, header values, and a URL's credentials, query values and fragment are redacted,
/// and so is a sink URL's path where it may be a credential.
pub fn redacted(config: &Config) -> Value {
    let mut json = config.to_json();

    if let Some(Value::Object(sources)) = json.get_mut("sources") {
        for source in sources.values_mut() {
            redact_source(source);
        }
    }
    if let Some(Value::Object(destinations)) = json.get_mut("destinations") {
        destinations.values_mut().for_each(redact_sink);
    }
    if let Some(lifecycle) = json.get_mut("lifecycle") {
        redact_source(lifecycle);
    }

    if let Some(proxy) = &config.egress.proxy
        && let Some(shown) = json.pointer_mut("/egress/proxy")
    {
        *shown = proxy.to_string().into();
    }

    if let Some(Value::Array(stores)) = json.pointer_mut("/claim_check/stores") {
        stores.iter_mut().for_each(redact_store);
    }
    for place in ["/storage", "/backup/store", "/backup/secondary", "/claim_check/store"] {
        if let Some(store) = json.pointer_mut(place) {
            redact_store(store);
        }
    }
    json
}

/// Redacts the values in the block of a store, such as `s3`.
fn redact_store(store: &mut Value) {
    let Some(store) = store.as_object_mut() else { return };
    let blocks = store.values_mut().filter_map(Value::as_object_mut);
    for (key, value) in blocks.flatten() {
        match &mut *value {
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
            Value::String(url) if key.ends_with("endpoint") => *url = redacted_endpoint(url),
            Value::String(url) if key == "proxy" => *url = ProxyUrl(url.clone()).to_string(),
            // `sse` holds only the id of an encryption key, which is not a secret.
            Value::Object(_) if key == "sse" => {}
            Value::String(_) if SHOWN_OF_STORES.contains(&key.as_str()) => {}
            Value::String(_) | Value::Object(_) | Value::Array(_) => *value = redacted_value(),
        }
    }
}

/// Returns the endpoint as written, unless it contains credentials or a query or is not a valid URL.
pub(super) fn redacted_endpoint(text: &str) -> String {
    let is_plain = Url::parse(text).is_ok_and(|url| {
        url.username().is_empty() && url.password().is_none() && url.query().is_none()
    });
    if is_plain { text.to_owned() } else { redacted_url(text) }
}

/// Returns a source as JSON, with secrets redacted.
pub(crate) fn redacted_source(source: &SourceSpec) -> Value {
    let mut json = serde_json::to_value(source).unwrap_or_default();
    redact_source(&mut json);
    json
}

fn redacted_value() -> Value {
    Value::from(REDACTED)
}

/// The reason that the redacted values of a section cannot be replaced by the stored ones.
#[derive(Clone, Copy, Debug)]
enum WithheldBecause {
    /// No stored sink has this address, or `catch_up` or `auth` has another one.
    NewAddress,
    NewType,
    NewHandler,
    SimilarSinks,
}

impl WithheldBecause {
    /// Returns the error for the redacted value at `key`.
    fn error(self, key: &str) -> ConfigError {
        let reason = match self {
            Self::NewAddress if key.ends_with("url") => "a new URL must be entered in full",
            Self::NewAddress => {
                "a new URL needs the secret to be entered again, because a stored secret is never sent to another address"
            }
            Self::NewType => "a new type needs the secret to be entered again",
            Self::NewHandler => {
                "a new URL with as_provider needs the secret to be entered again, because that sink gets the provider's \
                 signature or token"
            }
            Self::SimilarSinks => {
                "several stored sinks look the same, and this one has the name of none of them"
            }
        };
        ConfigError::at(key, format!("{reason}: replace {REDACTED} with the actual value"))
    }
}

/// The result of [`keep_secrets`].
#[derive(Default)]
pub(crate) struct KeptSecrets {
    /// Whether the body now has a stored secret.
    pub(crate) has_any: bool,
    /// The keys of the sections that did not get theirs.
    withheld: Vec<(String, WithheldBecause)>,
}

impl KeptSecrets {
    /// Gives each error about a redacted value the reason that the stored one was not kept.
    pub(crate) fn explain(&self, errors: ConfigErrors) -> ConfigErrors {
        errors.map(|error| {
            if let ConfigError::Redacted { key } = &error
                && let Some((_, reason)) =
                    self.withheld.iter().find(|(section, _)| is_within(key, section))
            {
                return reason.error(key);
            }
            error
        })
    }

    /// Gives each sink the secrets of the stored sink that it was copied from.
    fn restore_sinks(&mut self, sinks: &mut [Value], shown: &Value, actual: &Value) {
        // Sinks are matched as they were submitted, before any has its secrets back.
        let submitted = sinks.to_vec();
        for (at, sink) in sinks.iter_mut().enumerate() {
            let key = element("sinks", at);
            match stored_sink(&submitted, at, shown, actual) {
                Ok(stored_at) => {
                    let (shown, actual) = (&shown[stored_at], &actual[stored_at]);
                    if let Some(reason) =
                        change_of_issuer(&sink["auth"], &shown["auth"], &actual["auth"])
                    {
                        self.withheld.push((child(&key, "auth"), reason));
                    }
                    restore(sink, shown, actual);
                }
                Err(reason) => self.withheld.push((key, reason)),
            }
        }
    }
}

/// Replaces each value of `body` that is still the redacted form of a value of `stored`.
///
/// A secret never moves: a section must keep its `type`, a sink its servers, its `auth` the token endpoint, and `verify`
/// the sinks with `as_provider`. Otherwise a client that may not read secrets could have them sent to its own server. Another
/// path counts as another server, because one host can serve many owners. A redaction that is left is rejected by validation.
pub(crate) fn keep_secrets(body: &mut Map<String, Value>, stored: &SourceSpec) -> KeptSecrets {
    // The stored source as the client has seen it, and with its secrets.
    let shown = redacted_source(stored);
    let actual = serde_json::to_value(stored).unwrap_or_default();

    let before = body.clone();
    let submitted_sinks = before.get("sinks").unwrap_or(&Value::Null);
    let exposes_verify = adds_as_provider(submitted_sinks, &shown["sinks"], &actual["sinks"]);

    let mut kept = KeptSecrets::default();
    for (key, given) in body.iter_mut().filter(|(key, _)| !shown[key.as_str()].is_null()) {
        let shown = &shown[key];
        let actual = &actual[key];
        if key == "sinks" {
            let sinks = given.as_array_mut().map_or_default(Vec::as_mut_slice);
            kept.restore_sinks(sinks, shown, actual);
        } else if given["type"] != shown["type"] {
            kept.withheld.push((key.clone(), WithheldBecause::NewType));
        } else if key == "verify" && exposes_verify {
            kept.withheld.push((key.clone(), WithheldBecause::NewHandler));
        } else if given["api_url"] != shown["api_url"] {
            // `api_url` is the server that receives the credentials of `catch_up`.
            kept.withheld.push((key.clone(), WithheldBecause::NewAddress));
        } else {
            restore(given, shown, actual);
        }
    }
    KeptSecrets { has_any: *body != before, ..kept }
}

/// Whether a server that did not get the provider's signature or token would now get it.
fn adds_as_provider(submitted: &Value, shown: &Value, actual: &Value) -> bool {
    // Validation accepts one sink without a list, and other spellings of `true`.
    let submitted = submitted.as_array().map_or(std::slice::from_ref(submitted), Vec::as_slice);
    submitted.iter().enumerate().any(|(at, sink)| {
        // Only the operator's file decides where a destination is.
        let is_reference = sink["destination"].is_string();
        if is_reference || matches!(sink["as_provider"], Value::Null | Value::Bool(false)) {
            return false;
        }
        match stored_sink(submitted, at, shown, actual) {
            Ok(stored_at) => actual[stored_at]["as_provider"] != true,
            Err(_) => true,
        }
    })
}

/// Returns the index of the stored sink that the submitted sink at `at` was copied from.
fn stored_sink(
    submitted: &[Value],
    at: usize,
    shown: &Value,
    actual: &Value,
) -> Result<usize, WithheldBecause> {
    let sink = &submitted[at];
    let stored_count = shown.as_array().map_or(0, Vec::len);

    // A client may send a server's address in either form.
    let has_same_server = |index: usize| {
        let is_same = |key: &str| shown[index][key] == sink[key] || actual[index][key] == sink[key];
        SERVER_KEYS.into_iter().all(is_same)
    };
    let mut candidates: Vec<usize> =
        (0..stored_count).filter(|index| has_same_server(*index)).collect();
    if candidates.is_empty() {
        return Err(WithheldBecause::NewAddress);
    }

    // Different URLs can have the same redacted form.
    if candidates.len() > 1 {
        candidates.retain(|index| shown[*index]["name"] == sink["name"]);
    }
    if let [index] = candidates[..] {
        return Ok(index);
    }

    // Only the position is left. If one of several equal sinks is missing, a position does not show which, so all the
    // sinks that look like this one must be where they were.
    let is_in_place = |index: usize| (submitted[index] == *sink) == (shown[index] == *sink);
    if submitted.len() == stored_count && (0..stored_count).all(is_in_place) {
        Ok(at)
    } else {
        Err(WithheldBecause::SimilarSinks)
    }
}

/// Replaces each value inside `given` that equals its counterpart in `shown` by the one in `actual`.
fn restore(given: &mut Value, shown: &Value, actual: &Value) {
    if let Value::Object(fields) = given {
        for (key, given) in fields {
            if key != "auth" || change_of_issuer(given, &shown[key], &actual[key]).is_none() {
                restore(given, &shown[key], &actual[key]);
            }
        }
    } else if given == shown {
        given.clone_from(actual);
    } else if let Value::Array(secrets) = given
        && shown == REDACTED
    {
        *secrets = with_stored_secrets(secrets, actual);
    }
}

/// Replaces the redaction in a list of secrets by all the `stored` ones. A repeated request adds no secret twice.
fn with_stored_secrets(given: &[Value], stored: &Value) -> Vec<Value> {
    let stored = stored.as_array().map_or(std::slice::from_ref(stored), Vec::as_slice);
    let mut secrets = Vec::new();
    for secret in given {
        if secret == REDACTED {
            secrets.extend(stored.iter().filter(|old| !given.contains(old)).cloned());
        } else {
            secrets.push(secret.clone());
        }
    }
    secrets
}

/// Returns `None` if the secrets of a submitted `auth` would go to the same token endpoint as before.
fn change_of_issuer(given: &Value, shown: &Value, actual: &Value) -> Option<WithheldBecause> {
    [("type", WithheldBecause::NewType), ("token_url", WithheldBecause::NewAddress)]
        .into_iter()
        .find(|(key, _)| given[key] != shown[key] && given[key] != actual[key])
        .map(|(_, reason)| reason)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::config::submitted_source;

    #[test]
    fn the_token_of_catch_up_is_kept_only_for_the_same_server() {
        let stored = json!({"catch_up": {"hook": "orgs/a/hooks/1", "token": "t"}});
        let stored = from_value(stored).unwrap();
        for (key, token) in [("node_id", "t"), ("api_url", REDACTED)] {
            let mut given = redacted_source(&stored)["catch_up"].clone();
            given[key] = json!("https://other.example");
            let mut body = Map::from_iter([("catch_up".to_owned(), given)]);
            keep_secrets(&mut body, &stored);
            assert_eq!(body["catch_up"]["token"], token, "{key}");
        }
    }

    #[test]
    fn the_secret_of_verify_is_kept_only_if_no_new_server_gets_it() {
        let sink = |host, as_provider: Value| json!({"type": "http", "url": format!("https://{host}.example/"), "as_provider": as_provider});
        let sinks = [sink("a", json!(true)), sink("b", json!(false))];
        let stored =
            from_value(json!({"verify": {"type": "bearer", "secret": "t"}, "sinks": sinks}))
                .unwrap();
        for (sinks, secret) in [
            (json!([sink("c", json!(false)), sink("a", json!(true))]), "t"),
            (json!([sink("b", json!("yes"))]), REDACTED),
            (json!([sink("c", json!(true))]), REDACTED),
            (sink("c", json!(true)), REDACTED),
        ] {
            let mut body =
                from_value(json!({"verify": redacted_source(&stored)["verify"], "sinks": sinks}))
                    .unwrap();
            keep_secrets(&mut body, &stored);
            assert_eq!(body["verify"]["secret"], secret, "{sinks}");
        }
    }

    #[test]
    fn the_error_for_a_secret_that_is_not_kept_has_the_reason() {
        let auth = json!({"type": "oauth2", "token_url": "https://id.example/", "client_id": "c", "client_secret": "s"});
        let stored = json!({"verify": {"type": "bearer", "secret": "t"}, "sinks": [
            {"type": "http", "url": "https://a.example/x7k2q", "secret": "s"},
            {"type": "http", "url": "https://b.example/", "as_provider": true},
            {"type": "http", "url": "https://c.example/", "auth": auth},
        ]});
        let stored = from_value(stored).unwrap();
        let other = "https://d.example/";
        for (place, value, expected) in [
            (
                "/sinks/0/url",
                other,
                "sinks[0].secret: a new URL needs the secret to be entered again",
            ),
            ("/sinks/0/url", "https://a.example/", "sinks[0].secret: a new URL needs"),
            ("/sinks/0/url", "https://d.example/[REDACTED]", "sinks[0].url: a new URL must be"),
            ("/sinks/1/url", other, "verify.secret: a new URL with as_provider needs"),
            ("/sinks/2/auth/token_url", other, "sinks[2].auth.client_secret: a new URL needs"),
            ("/verify/type", "github", "verify.secret: a new type needs"),
        ] {
            let mut body = redacted_source(&stored);
            *body.pointer_mut(place).unwrap() = json!(value);
            let mut body = from_value(body).unwrap();
            let kept = keep_secrets(&mut body, &stored);
            let errors = kept.explain(submitted_source(body).unwrap_err()).to_string();
            assert!(errors.lines().any(|error| error.starts_with(expected)), "{errors}");
        }
    }

    #[test]
    fn a_sink_does_not_get_the_url_of_a_removed_sink_that_looked_the_same() {
        let sink = |path| json!({"type": "http", "url": format!("https://a.example/{path}")});
        let stored = from_value(json!({"sinks": [sink("old"), sink("kept")]})).unwrap();
        let shown = redacted_source(&stored);
        let urls = |sinks: [&Value; 2]| {
            let mut body = Map::from_iter([("sinks".to_owned(), json!(sinks))]);
            keep_secrets(&mut body, &stored);
            [0, 1].map(|at| body["sinks"][at]["url"].clone())
        };
        let (first, second, new) = (&shown["sinks"][0], &shown["sinks"][1], sink("new"));
        assert_eq!(urls([first, second]), ["https://a.example/old", "https://a.example/kept"]);
        assert_eq!(urls([second, &new]), ["https://a.example/[REDACTED]", "https://a.example/new"]);
    }
}
