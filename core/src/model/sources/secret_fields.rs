//! The secret fields of a source: those that the admin API redacts, and that the store encrypts.
//!
//! This is an allowlist, so a new key is a secret until it is added to `SHOWN`.

use serde_json::{Map, Value};
use url::{Host, Url};

use super::sink_spec::broker;
use crate::model::verify::VerifyType;

/// The replacement for a redacted value.
pub const REDACTED: &str = "[REDACTED]";

/// Keys of a source, its `verify` and its sinks whose values are not redacted.
const SHOWN: &[&str] = &[
    "accepted_responses",
    "allow_unsigned",
    "as_provider",
    "audience",
    "body",
    "body_hash_claim",
    "claims",
    "concurrency",
    "content_type",
    "dedupe",
    "dedupe_per_endpoint",
    "delay_ms",
    "destination",
    "enabled",
    "encoding",
    "event_type",
    "expect_every_ms",
    "expire_after_ms",
    "filter",
    "forward_headers",
    "hash",
    "header",
    "issuer",
    "json",
    "keep_header_case",
    "keep_host",
    "max_body_bytes",
    "max_response_bytes",
    "method",
    "methods",
    "name",
    "on_verify_failure",
    "ordered",
    "ordering_key",
    "padding",
    "parse",
    "peers",
    "permanent_statuses",
    "preset",
    "public_key",
    "quarantine_status",
    "rate_limit",
    "reply",
    "retry",
    "secret_decode",
    "separator",
    "sig_key",
    "sig_prefix",
    "signature_header",
    "signed",
    "signed_body",
    "status",
    "store_headers",
    "subpaths",
    "tenant",
    "timeout_ms",
    "timestamp_format",
    "timestamp_header",
    "timestamp_json",
    "timestamp_pair",
    "tls",
    "token_header",
    "token_query",
    "tolerance_seconds",
    "topic_arns",
    "trust_url_tenant",
    "ttl_seconds",
    "type",
    "unmatched",
    "version",
    "visibility_timeout_ms",
    "webhook_id",
];

/// More keys of a broker sink, its `sasl` and its `auth` that are not redacted.
const SHOWN_OF_BROKERS: &[&str] = &[
    "batch",
    "channel",
    "exchange",
    "exchange_type",
    "key",
    "mechanism",
    "message_group_id",
    "partitioner",
    "project",
    "region",
    "routing_key",
    "ssl",
    "subject",
    "topic",
    "username",
];

/// More keys of an HTTP sink's `auth` that are not redacted.
const SHOWN_OF_AUTH: &[&str] =
    &["audience", "client_auth", "client_id", "region", "resource", "scopes", "service"];

/// The words of a handler's path that are too common to be a credential, in addition to provider names. Each also counts with
/// a final `s`.
const COMMON_WORDS: &str = "account admin ankusa api app auth billing bot callback checkout connect customer deliveries \
    delivery deploy email endpoint event function handle handler hook http inbound incoming index ingest integration internal \
    invoice ipn json listener mail message netlify notification notify order paid payload payment php process provider public push \
    receive receiver refund release rest shop sms status store subscription sync update user voice web webhook worker wp";

/// The most words in a segment that is shown. More may be a passphrase.
const MAX_SEGMENT_WORDS: usize = 3;

/// From this length on, a run of lowercase letters may be random, unless it is a common word.
const RANDOM_WORD_BYTES: usize = 12;

/// The ends of host names that only a private network resolves.
const INTERNAL_DOMAINS: &[&str] = &[".internal", ".local", ".localhost", ".svc"];

/// Receives a value that is not on the allowlist, and the text that is shown in its place.
type Visit<'a> = &'a mut dyn FnMut(&mut Value, &str);

/// Replaces the secrets in a source's JSON. Of a URL, only the parts that may be secret are replaced.
pub fn redact(source: &mut Value) {
    visit_source(source, &mut |value, shown| *value = Value::from(shown));
}

/// Like [`redact`], for the JSON of one sink.
pub fn redact_sink(sink: &mut Value) {
    visit_sink(sink, &mut |value, shown| *value = Value::from(shown));
}

/// Calls `visit` with each value that [`redact`] hides completely or in part.
pub fn each_secret(source: &mut Value, visit: &mut dyn FnMut(&mut Value)) {
    visit_source(source, &mut |value, shown| {
        if shown.contains(REDACTED) {
            visit(value);
        }
    });
}

fn visit_source(source: &mut Value, visit: Visit<'_>) {
    let Value::Object(source) = source else { return visit(source, REDACTED) };
    for (key, value) in source.iter_mut() {
        match (key.as_str(), &mut *value) {
            ("verify" | "handshake" | "response" | "dedupe", Value::Object(options)) => {
                visit_options(options, redacted_url, visit);
            }
            ("catch_up", Value::Object(options)) => visit_catch_up(options, visit),
            ("sinks", Value::Array(sinks)) => {
                sinks.iter_mut().for_each(|sink| visit_sink(sink, visit));
            }
            (key, value) => visit_unless_shown(key, value, visit),
        }
    }
}

fn visit_sink(sink: &mut Value, visit: Visit<'_>) {
    if sink["type"].as_str().is_some_and(|kind| broker::TYPES.contains(&kind)) {
        visit_broker(sink, visit);
    } else if let Value::Object(options) = sink {
        visit_options(options, redacted_sink_url, visit);
    } else {
        visit(sink, REDACTED);
    }
}

/// Visits a mapping of a source, or a sink that is no broker. `shown_url` redacts the URLs in it.
fn visit_options(
    options: &mut Map<String, Value>,
    shown_url: fn(&str) -> String,
    visit: Visit<'_>,
) {
    for (key, value) in options.iter_mut() {
        match (key.as_str(), &mut *value) {
            ("url" | "jwks_url" | "endpoint", Value::String(url)) => {
                let shown = shown_url(url);
                visit(value, &shown);
            }
            ("auth", Value::Object(auth)) => visit_auth(auth, visit),
            ("transform", Value::Object(transform)) => visit_options(transform, shown_url, visit),
            ("headers", Value::Object(headers)) => {
                headers.values_mut().for_each(|value| visit(value, REDACTED));
            }
            (key, value) => visit_unless_shown(key, value, visit),
        }
    }
}

fn visit_auth(auth: &mut Map<String, Value>, visit: Visit<'_>) {
    for (key, value) in auth.iter_mut() {
        match (key.as_str(), &mut *value) {
            ("token_url", Value::String(url)) => {
                let shown = redacted_url(url);
                visit(value, &shown);
            }
            (key, _) if SHOWN_OF_AUTH.contains(&key) => {}
            (key, value) => visit_unless_shown(key, value, visit),
        }
    }
}

fn visit_catch_up(options: &mut Map<String, Value>, visit: Visit<'_>) {
    for (key, value) in options.iter_mut() {
        // A valid `api_url` has no credentials, but an invalid configuration is shown too.
        let is_shown = ["type", "hook", "app_id", "node_id"].contains(&key.as_str())
            || (key == "api_url" && !value.to_string().contains(['@', '?']));
        if !is_shown {
            visit(value, REDACTED);
        }
    }
}

/// Visits a broker sink, or one of its mappings.
fn visit_broker(options: &mut Value, visit: Visit<'_>) {
    for (key, value) in options.as_object_mut().into_iter().flatten() {
        match (key.as_str(), &mut *value) {
            ("url", Value::String(url)) => {
                // After a `/` in a password, the rest of the password is parsed as the path.
                let is_misread = Url::parse(url).is_ok_and(|url| url.path().contains('@'));
                let shown = if is_misread { REDACTED.to_owned() } else { redacted_url(url) };
                visit(value, &shown);
            }
            ("sasl" | "auth", Value::Object(_)) => visit_broker(value, visit),
            // These must not contain credentials, but an invalid configuration is shown too.
            ("brokers" | "servers" | "queue_url" | "endpoint", address) => {
                if address.to_string().contains(['@', '?']) {
                    visit(value, REDACTED);
                }
            }
            ("auth", Value::String(_)) | (_, Value::Number(_)) => {}
            (key, _) if SHOWN_OF_BROKERS.contains(&key) => {}
            (key, value) => visit_unless_shown(key, value, visit),
        }
    }
}

fn visit_unless_shown(key: &str, value: &mut Value, visit: Visit<'_>) {
    if !SHOWN.contains(&key) && !value.is_null() {
        visit(value, REDACTED);
    }
}

/// Redacts a URL's user, password, query values and fragment. Text that is not a valid URL is redacted entirely.
pub fn redacted_url(text: &str) -> String {
    let Ok(mut url) = Url::parse(text) else { return REDACTED.to_owned() };

    // Remove the parts that may be secret.
    let had_credentials = !url.username().is_empty() || url.password().is_some();
    // These calls fail only for a URL that cannot have credentials, which has none to redact.
    let _ = url.set_username("");
    let _ = url.set_password(None);
    let query = url.query().map(str::to_owned);
    let had_fragment = url.fragment().is_some();
    url.set_query(None);
    url.set_fragment(None);

    // Put the placeholders into the text, where the URL cannot percent-encode them.
    let mut shown = url.to_string();
    if had_credentials {
        shown = shown.replacen("://", &format!("://{REDACTED}@"), 1);
    }
    for (at, pair) in query.iter().flat_map(|query| query.split('&')).enumerate() {
        shown.push(if at == 0 { '?' } else { '&' });
        // Without a value, the name may be the secret.
        if let Some((name, _)) = pair.split_once('=') {
            shown.push_str(name);
            shown.push('=');
        }
        shown.push_str(REDACTED);
    }
    if had_fragment {
        shown.push('#');
        shown.push_str(REDACTED);
    }
    shown
}

/// Like [`redacted_url`], and also redacts the path from the first segment that may be a credential.
fn redacted_sink_url(text: &str) -> String {
    let host_is_internal = Url::parse(text).is_ok_and(|url| has_internal_host(&url));
    let url = redacted_url(text);
    let (address, query) = url.split_at(url.find(['?', '#']).unwrap_or(url.len()));

    /// The scheme, the empty text inside `//`, and the authority.
    const PARTS_BEFORE_PATH: usize = 3;
    let parts: Vec<&str> = address.split('/').collect();
    let segments = parts.iter().skip(PARTS_BEFORE_PATH);
    let shown_segments = segments.take_while(|segment| is_shown(segment, host_is_internal)).count();
    let shown_parts = PARTS_BEFORE_PATH + shown_segments;
    if shown_parts >= parts.len() {
        return url;
    }
    format!("{}/{REDACTED}{query}", parts[..shown_parts].join("/"))
}

/// Whether a segment of a sink's path is a few words, such as `stripe-events`, `v2` or `hook.php`.
///
/// On a public host these must be common words. For Slack, Zapier, ntfy and others, the path is the credential, and it can look
/// like an ordinary name.
fn is_shown(segment: &str, host_is_internal: bool) -> bool {
    let is_provider = |text: &str| VerifyType::ALL.iter().any(|provider| provider.as_str() == text);
    let is_common = |word: &str| {
        COMMON_WORDS.split(' ').any(|common| common == word || common == word.trim_suffix('s'))
    };
    let is_version = |word: &str| matches!(word.as_bytes(), [b'v', b'0'..=b'9']);
    let is_name = |word: &str| {
        word.len() < RANDOM_WORD_BYTES && word.bytes().all(|byte| byte.is_ascii_lowercase())
    };
    let is_shown_word = |word: &str| {
        is_common(word)
            || is_provider(word)
            || is_version(word)
            || (host_is_internal && is_name(word))
    };

    let words: Vec<&str> = segment.trim_prefix('.').split(['-', '_', '.']).collect();
    segment.len() <= 2
        || is_provider(segment)
        || (words.len() <= MAX_SEGMENT_WORDS && words.into_iter().all(is_shown_word))
}

/// Whether the URL leads to this machine or its private network, so that it is of no use from the internet.
fn has_internal_host(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback() || address.is_private(),
        Some(Host::Ipv6(address)) => address.is_loopback() || address.is_unique_local(),
        Some(Host::Domain(name)) => {
            !name.contains('.') || INTERNAL_DOMAINS.iter().any(|domain| name.ends_with(domain))
        }
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_keeps_what_is_no_secret() {
        for (url, shown) in [
            ("https://worker.internal/hooks", "https://worker.internal/hooks"),
            ("http://127.0.0.1:9000/", "http://127.0.0.1:9000/"),
            ("https://me:pw@h.example/a", "https://[REDACTED]@h.example/a"),
            ("https://token@h.example/a", "https://[REDACTED]@h.example/a"),
            (
                "https://h.example/a?key=1&other=2#at",
                "https://h.example/a?key=[REDACTED]&other=[REDACTED]#[REDACTED]",
            ),
            ("https://h.example/?secretflag", "https://h.example/?[REDACTED]"),
            ("no url at all", "[REDACTED]"),
        ] {
            assert_eq!(redacted_url(url), shown, "{url}");
        }
    }

    #[test]
    fn the_path_of_a_sink_is_shown_until_it_may_be_a_credential() {
        for (shown, hidden) in [
            ("https://shop.example/api/v1/orders/stripe-webhook.php", ""),
            ("https://shop.example/.netlify/functions/payment_notifications/", ""),
            ("http://127.0.0.1:3000/acme/new-tickets", ""),
            ("http://app:3000/acme", ""),
            ("https://app.prod.svc.cluster.local/acme", ""),
            ("https://shop.example/webhooks/", "acme"),
            ("https://hooks.slack.com/", "services/T0/B0/token"),
            ("https://discord.com/api/webhooks/", "123456/token"),
            ("https://hooks.zapier.com/hooks/", "catch/1/abcdef"),
            ("https://ntfy.sh/", "mytopic"),
            ("http://127.0.0.1/hooks/", "qwzkxjvbnmpl/orders"),
            ("http://127.0.0.1/hooks/", "hunter2"),
            ("http://127.0.0.1/hooks/", "aXbYcZ"),
            ("http://127.0.0.1/", "correct-horse-battery-staple"),
        ] {
            let rest = if hidden.is_empty() { "" } else { REDACTED };
            assert_eq!(redacted_sink_url(&format!("{shown}{hidden}")), format!("{shown}{rest}"));
        }
    }
}
