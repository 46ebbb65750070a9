//! A sink's `delay_ms`: its values, and the settings that it changes or excludes.

use std::sync::Arc;

use ankusa_actors::model::egress::Egress;
use ankusa_actors::model::sink_spec::{SinkKind, SinkSpec};
use ankusa_node::config::{Config, Environment, redacted};
use ankusa_node::host::HostClock;
use ankusa_node::sinks::{self, Outbound};
use serde_json::{Value, from_value, json};

const PULL: &str =
    "pull: {tokens: [{name: ci, token: q7Zk2mV9xT4bN8cR1pL6wY3dH5sJ0fGa, queues: ['*']}]}";
const HTTP: &str = "type: http, url: 'https://worker.example/', allow_unsigned: true";
const VERIFY: &str = "verify: {secret: 0123456789abcdef0123456789abcdef}";

fn parse(settings: &str, source: &str) -> Result<Config, String> {
    let text = format!("{settings}\nsources: {{a: {{{source}}}}}");
    Config::parse(&text, "test.yml", &Environment::default()).map_err(|errors| errors.to_string())
}

fn effective(source: &str) -> Value {
    redacted(&parse(PULL, source).unwrap())["sources"]["a"].take()
}

/// Returns the delay that dispatch gets, or the key of the error.
fn delay_of(spec: &SinkSpec) -> Result<Option<u64>, String> {
    let outbound = Outbound::new(Egress::default(), Arc::new(HostClock));
    let policy = match spec.kind() {
        // This build may have no client for the broker.
        SinkKind::Broker(broker) => broker.policy(),
        SinkKind::Log | SinkKind::Pull(_) | SinkKind::Http(_) | _ => {
            sinks::build(spec, &outbound).map(|sink| sink.policy())
        }
    };
    policy.map(|policy| policy.delay_ms).map_err(|error| error.key)
}

#[tokio::test]
async fn every_type_of_sink_passes_its_delay_to_dispatch_and_stores_none_for_zero() {
    for plain in [
        json!({"type": "http", "url": "https://worker.example/", "allow_unsigned": true}),
        json!({"type": "log"}),
        json!({"type": "pull", "name": "builds"}),
        json!({"type": "redis", "url": "redis://r", "channel": "hooks"}),
    ] {
        let with_delay = |delay_ms: u64| {
            let mut sink = plain.clone();
            sink["delay_ms"] = delay_ms.into();
            from_value::<SinkSpec>(sink).unwrap()
        };

        assert_eq!(delay_of(&with_delay(3_600_000)), Ok(Some(3_600_000)), "{plain}");
        assert_eq!(delay_of(&with_delay(3_600_001)), Err("delay_ms".to_owned()), "{plain}");
        assert_eq!(delay_of(&with_delay(0)), Ok(None), "{plain}");
        assert_eq!(json!(with_delay(7))["delay_ms"], 7, "{plain}");
        assert_eq!(json!(with_delay(0)).get("delay_ms"), None, "{plain}");
    }
}

#[test]
fn the_key_accepts_units_up_to_an_hour_and_is_not_redacted() {
    for sink in [HTTP, "type: log", "type: pull, name: builds"] {
        let source = |delay: &str| format!("sinks: [{{{sink}, delay_ms: {delay}}}]");
        assert_eq!(effective(&source("5m"))["sinks"][0]["delay_ms"], 300_000);

        let error = parse(PULL, &source("61m")).unwrap_err();
        assert!(error.starts_with("sources.a.sinks[0].delay_ms must be <= 3600000"), "{error}");
    }
}

#[test]
fn a_delay_of_the_handler_replaces_a_generic_reply_by_200() {
    let source = |keys: &str, sinks: &str| {
        let source = effective(&format!("provider: bearer, {VERIFY}, {keys} sinks: [{sinks}]"));
        (source["reply"].is_object(), source["response"]["status"].as_u64())
    };
    let delayed = format!("{{{HTTP}, delay_ms: 4s}}");

    assert_eq!(source("", &delayed), (false, Some(200)));
    assert_eq!(source("response: {status: 204},", &delayed), (false, Some(204)));
    assert_eq!(source("", &format!("{{{HTTP}, delay_ms: 0s}}")), (true, None));
    assert_eq!(source("", &format!("{{{HTTP}, name: worker}}, {delayed}")), (true, None));
}

#[test]
fn any_other_reply_through_a_delayed_sink_is_an_error_that_names_the_way_out() {
    let delayed = format!("{{{HTTP}, delay_ms: 4s}}");
    for (keys, is_interactive) in [
        (format!("provider: telegram, {VERIFY}"), false),
        (format!("provider: slack, {VERIFY}"), true),
        (format!("provider: bearer, {VERIFY}, reply: {{within_ms: 9s}}"), false),
        ("reply: {}".to_owned(), false),
    ] {
        let error = parse("", &format!("{keys}, sinks: [{delayed}]")).unwrap_err();
        assert!(error.starts_with("sources.a.sinks[0].delay_ms: "), "{keys}: {error}");
        assert!(error.contains("`reply: false`") && error.lines().count() == 1, "{error}");
        assert_eq!(error.contains("Commands and calls"), is_interactive, "{error}");
    }

    let slack = |rest: String| effective(&format!("provider: slack, {VERIFY}, {rest}"));
    assert!(slack(format!("reply: false, sinks: [{delayed}]"))["reply"].is_null());
    let with_second_sink = slack(format!("sinks: [{{{HTTP}, name: worker}}, {delayed}]"));
    assert_eq!(with_second_sink["reply"]["sink"], "worker");
}

#[test]
fn direct_mode_rejects_a_delay_and_lifecycle_events_ignore_it() {
    let sinks = format!("sinks: [{{{HTTP}, delay_ms: 4s}}]");
    let error = parse("wal: {type: none}", &sinks).unwrap_err();
    let start = "sources.a.sinks[0].delay_ms: is not supported with wal.type none";
    assert!(error.starts_with(start), "{error}");

    let warnings = parse(&format!("lifecycle: {{{sinks}}}"), &sinks).unwrap().warnings();
    let start = "lifecycle.sinks[0].delay_ms: has no effect";
    assert!(warnings.iter().any(|warning| warning.starts_with(start)), "{warnings:?}");
}

#[test]
fn a_delay_warns_if_the_handler_gets_a_signature_with_its_original_time() {
    const NOT_RENEWABLE: Option<&str> = Some("cannot renew");
    let public_key =
        "verify: {public_key: 03a107bff3ce10be1d70dd18e74bc09967e4d6309ba50d5f1ddc8664125531b8}";
    let own_secret =
        "delay_ms: 4s, as_provider: false, secret: whsec_c2VjcmV0IGZvciB0aGVzZSB0ZXN0cw==";

    for (provider, verify, sink, expected) in [
        ("linear", VERIFY, "delay_ms: 4s", NOT_RENEWABLE),
        ("mailgun", VERIFY, "delay_ms: 4s", NOT_RENEWABLE),
        ("discord, reply: false", public_key, "delay_ms: 4s", NOT_RENEWABLE),
        ("stripe", VERIFY, "delay_ms: 4s, as_provider: false", Some("set as_provider: true")),
        ("stripe", VERIFY, "delay_ms: 4s", None),
        ("github", VERIFY, "delay_ms: 4s, as_provider: false", None),
        ("linear", VERIFY, "delay_ms: 0", None),
        ("linear", VERIFY, own_secret, None),
    ] {
        let source = format!("provider: {provider}, {verify}, sinks: [{{{HTTP}, {sink}}}]");
        let mut warnings = parse("", &source).unwrap().warnings();
        warnings.retain(|warning| warning.starts_with("sources.a.sinks[0].delay_ms: "));

        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{source}: {warnings:?}");
        assert!(expected.is_none_or(|text| warnings[0].contains(text)), "{warnings:?}");
    }
}
