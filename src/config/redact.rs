//! Redacts the configuration for display. In sources and object stores, only allowlisted values are shown.

pub use ankusa_actors::model::secret_fields::REDACTED;
use ankusa_actors::model::secret_fields::{redact as redact_source, redacted_url};
use ankusa_actors::model::source::SourceSpec;
use serde_json::Value;
use url::Url;

use super::Config;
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

/// Returns the effective configuration as JSON, for `print-config` and `GET /v1/config`.
///
/// Key names are kept. Secrets, tokens, header values, and a URL's credentials, query values and fragment are redacted,
/// and so is the path of a sink's URL.
pub fn redacted(config: &Config) -> Value {
    // Every map in a config has string keys, so it always serializes to JSON.
    let mut json = serde_json::to_value(config).unwrap_or_default();
    if let Some(Value::Object(sources)) = json.get_mut("sources") {
        for source in sources.values_mut() {
            redact_source(source);
        }
    }
    if let Some(lifecycle) = json.get_mut("lifecycle") {
        redact_source(lifecycle);
    }
    if let (Some(shown), Some(proxy)) = (json.pointer_mut("/egress/proxy"), &config.egress.proxy) {
        *shown = proxy.to_string().into();
    }
    let claims = json.pointer_mut("/claim_check/stores").and_then(Value::as_array_mut);
    claims.into_iter().flatten().for_each(redact_store);
    for place in ["/storage", "/backup/store", "/backup/secondary", "/claim_check/store"] {
        if let Some(store) = json.pointer_mut(place) {
            redact_store(store);
        }
    }
    json
}

fn redact_store(store: &mut Value) {
    let blocks = store.as_object_mut().into_iter().flat_map(|store| store.values_mut());
    for (key, value) in blocks.filter_map(Value::as_object_mut).flatten() {
        match &mut *value {
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
            Value::String(url) if key.ends_with("endpoint") => *url = redacted_endpoint(url),
            Value::String(url) if key == "proxy" => *url = ProxyUrl(url.clone()).to_string(),
            // `sse` holds only the id of an encryption key, which is not a secret.
            Value::Object(_) if key == "sse" => {}
            Value::String(_) if SHOWN_OF_STORES.contains(&key.as_str()) => {}
            Value::String(_) | Value::Object(_) | Value::Array(_) => *value = hidden(),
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

fn hidden() -> Value {
    Value::from(REDACTED)
}
