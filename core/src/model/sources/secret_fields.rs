//! The secret fields of a source: those that the admin API redacts, and that the store encrypts.
//!
//! This is an allowlist, so a new key is a secret until it is added to `SHOWN`.

use serde_json::{Map, Value};
use url::Url;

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

/// Segments of a sink URL's path that are not redacted, in addition to provider names and those of at most two bytes.
const SHOWN_SEGMENTS: &[&str] = &[
    "ankusa", "api", "callback", "event", "events", "hook", "hooks", "inbound", "ingest",
    "internal", "webhook", "webhooks",
];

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
        visit_options(options, |url| with_redacted_path(&redacted_url(url)), visit);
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

/// Redacts the path of a URL from [`redacted_url`], starting at the first segment that is not a common word. For Slack,
/// Discord, Zapier and others, the path is the credential, and it can be as short as an ordinary name.
fn with_redacted_path(url: &str) -> String {
    let (address, query) = url.split_at(url.find(['?', '#']).unwrap_or(url.len()));
    let is_common = |segment: &&str| {
        segment.len() <= 2
            || SHOWN_SEGMENTS.contains(segment)
            || VerifyType::ALL.iter().any(|provider| provider.as_str() == *segment)
    };

    /// The scheme, the empty text inside `//`, and the authority.
    const PARTS_BEFORE_PATH: usize = 3;
    let parts: Vec<&str> = address.split('/').collect();
    let common_segments =
        parts.iter().skip(PARTS_BEFORE_PATH).copied().take_while(is_common).count();
    let shown_parts = PARTS_BEFORE_PATH + common_segments;
    if shown_parts >= parts.len() {
        return url.to_owned();
    }
    format!("{}/{REDACTED}{query}", parts[..shown_parts].join("/"))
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
}
