//! Warnings about provider and worker pitfalls: each appears for its cause, and not once the cause is removed.

use ankusa_node::config::{Config, Environment};
use serde_json::{Value, json};

const WHSEC: &str = "whsec_c2VjcmV0IGZvciB0aGVzZSB0ZXN0cw==";

fn sinks(url: &str, secret: Value) -> Value {
    json!([{"type": "http", "url": url, "secret": secret}])
}

fn with(base: &Value, keys: Value) -> Value {
    let mut merged = base.clone();
    merged.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
    merged
}

/// Returns the warnings about a source with these keys and, by default, one correctly signed sink.
fn warnings(http: &Value, keys: Value) -> Vec<String> {
    let source = with(&json!({"sinks": sinks("https://worker.example/", json!(WHSEC))}), keys);
    let text = json!({"http": http, "sources": {"a": source}}).to_string();
    let mut all = Config::parse(&text, "test.yml", &Environment::default()).unwrap().warnings();
    all.retain(|warning| warning.starts_with("sources.a."));
    all
}

/// Asserts that `cause` has exactly one warning, which starts with `start`, and none after each of `fixes`.
fn assert_warns(cause: &Value, start: &str, fixes: impl IntoIterator<Item = Value>) {
    let found = warnings(&json!({}), cause.clone());
    assert!(matches!(&found[..], [only] if only.starts_with(start)), "{cause}: {found:?}");
    for fix in fixes {
        let fixed = with(cause, fix);
        assert_eq!(warnings(&json!({}), fixed.clone()), [""; 0], "{fixed}");
    }
}

#[test]
fn a_sink_secret_without_whsec() {
    let secret = |secret| json!({"sinks": sinks("https://worker.example/", secret)});
    let start = "sources.a.sinks[0].secret: does not start with whsec_";
    let fixes = [secret(json!(WHSEC)), secret(json!([WHSEC, "worker-secret"]))];
    assert_warns(&secret(json!("worker-secret")), start, fixes);
}

#[test]
fn forwarded_cf_connecting_ip() {
    let start = "sources.a.sinks[0]: receives cf-connecting-ip";
    let worker = json!({"sinks": sinks("https://hooks.acme.workers.dev/", json!(WHSEC))});
    let drop = json!({"store_headers": {"drop": ["cf-connecting-ip"]}});
    assert_warns(&worker, start, [json!({"forward_headers": ["x-a"]}), drop.clone()]);
    assert_warns(&json!({"forward_headers": ["CF-Connecting-IP"]}), start, []);
    let behind = json!({"trusted_proxies": ["173.245.48.0/20"]});
    assert!(warnings(&behind, json!({}))[0].starts_with(start));
    assert_eq!(warnings(&with(&behind, drop), json!({})), [""; 0]);
    assert_eq!(warnings(&json!({"trusted_proxies": ["10.0.0.0/8"]}), json!({})), [""; 0]);
}

#[test]
fn compressed_bodies() {
    let verify = json!({"type": "stream", "secret": "a secret"});
    let fixes = [
        json!({"forward_headers": ["content-encoding"]}),
        json!({"verify": with(&verify, json!({"signed_body": "received"}))}),
    ];
    let stream = json!({"verify": verify, "dedupe": {"header": "X-Webhook-Id"}});
    assert_warns(&stream, "sources.a.sinks[0]: receives compressed bodies", fixes);
}

#[test]
fn a_tolerance_shorter_than_the_retries_of_linear() {
    let linear = json!({"type": "linear", "secret": "a secret"});
    let tolerance = |s: u64| json!({"verify": with(&linear, json!({"tolerance_seconds": s}))});
    let start = "sources.a.verify.tolerance_seconds: Linear retries for 7 hours";
    assert_warns(&tolerance(21_600), start, [tolerance(28_800), json!({"verify": linear})]);
}

#[test]
fn an_unsigned_id_header() {
    let hmac = json!({"type": "hmac", "secret": "a secret", "signature_header": "x-s"});
    let start = "sources.a.dedupe: the signature covers neither the header";
    let dated = json!({"signed": "{ts}{body}", "timestamp_header": "x-t"});
    let fixes = [
        json!({"dedupe": {"json": "id"}}),
        json!({"verify": with(&hmac, json!({"signed": "{header:X-Id}{body}"}))}),
        json!({"verify": with(&hmac, dated)}),
    ];
    assert_warns(&json!({"verify": hmac, "dedupe": {"header": "x-id"}}), start, fixes);
    let for_a_year = json!({
        "verify": {"type": "shopify", "secret": "a secret"},
        "dedupe": {"preset": "shopify", "ttl_seconds": 31_536_000},
    });
    assert_warns(&for_a_year, start, [json!({"dedupe": "shopify"})]);
}
