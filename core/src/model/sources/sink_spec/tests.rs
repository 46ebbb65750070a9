//! Tests of the sink configuration.

use serde_json::{Value, from_value, json, to_value};

use super::*;
use crate::model::gcra::Rate;
use crate::model::ordering::OrderBy;

fn refused(spec: Value) -> String {
    from_value::<SinkSpec>(spec).unwrap_err().to_string()
}

fn http(change: impl FnOnce(&mut HttpSinkSpec)) -> HttpSinkSpec {
    let mut spec = HttpSinkSpec::new("https://worker.example/hooks");
    spec.secret = Some(SinkSecret::one("raw"));
    change(&mut spec);
    spec
}

fn error(spec: &HttpSinkSpec) -> Option<String> {
    spec.check_bounds()
        .and_then(|()| spec.signer().map(|_| ()))
        .err()
        .map(|error| error.to_string())
}

#[test]
fn the_defaults_are_the_documented_ones() {
    let spec: SinkSpec =
        from_value(json!({"type": "http", "url": "https://worker.example/hooks"})).unwrap();
    assert_eq!(spec, SinkSpec::Http(HttpSinkSpec::new("https://worker.example/hooks")));
    let written = json!({"type": "http", "url": "https://worker.example/hooks", "method": "post",
        "timeout_ms": 300_000, "allow_unsigned": false, "max_response_bytes": 65536});
    assert_eq!(to_value(&spec).unwrap(), written);
    assert_eq!(
        from_value::<SinkSpec>(json!({"type": "log"})).unwrap(),
        SinkSpec::Log(LogSinkSpec::default())
    );
    assert_eq!(to_value(SinkSpec::Log(LogSinkSpec::default())).unwrap(), json!({"type": "log"}));
}

#[test]
fn every_key_is_read_and_written_as_it_was() {
    let written = json!({"type": "http", "url": "http://w", "method": "patch", "headers": {"X-A": "b"},
        "timeout_ms": 1, "secret": ["new", "old"], "allow_unsigned": true, "max_response_bytes": 0,
        "ordered": {"by": "source"}, "enabled": false, "name": "billing", "tls": {"ca_file": "/ca.pem"}, "as_provider": true,
        "keep_host": true, "delay_ms": 9,
        "concurrency": 4, "rate_limit": {"rate": 10}, "permanent_statuses": [], "retry": {"max_attempts": 3}});
    let spec: SinkSpec = from_value(written.clone()).unwrap();
    let expected = HttpSinkSpec {
        name: Some("billing".into()),
        url: "http://w".into(),
        enabled: false,
        method: HttpSinkMethod::Patch,
        headers: BTreeMap::from([("X-A".into(), "b".into())]),
        timeout_ms: 1,
        secret: Some(SinkSecret::List(vec!["new".into(), "old".into()])),
        allow_unsigned: true,
        auth: None,
        max_response_bytes: 0,
        ordered: Some(OrderBy::Source.into()),
        tls: Some(SinkTls { ca_file: Some("/ca.pem".into()), ..SinkTls::default() }),
        concurrency: Some(4),
        rate_limit: Rate::whole(10).map(|rate| SinkRateLimit { rate, burst: None }),
        permanent_statuses: Some(Vec::new()),
        retry: Some(SinkRetry { max_attempts: Some(3), ..SinkRetry::default() }),
        filter: None,
        transform: None,
        as_provider: true,
        keep_host: true,
        accepted_responses: Vec::new(),
        delay_ms: 9,
    };
    assert_eq!(spec, SinkSpec::Http(expected));
    assert_eq!(to_value(&spec).unwrap(), written);
}

#[test]
fn a_pull_sink_keeps_its_type_and_keys_and_is_durable() {
    let written = json!({"type": "pull", "name": "builds", "enabled": false, "ordered": {"by": "source"},
        "filter": {"tenant": "a"}, "visibility_timeout_ms": 5, "expire_after_ms": 6, "retry": {"max_attempts": 3}});
    let spec: SinkSpec = from_value(written.clone()).unwrap();
    assert_eq!(to_value(&spec).unwrap(), written);
    assert_eq!((spec.module(), spec.is_durable()), ("Elixir.Ankusa.Sink.Pull", true));
    let (policy, pull) = spec.pull().unwrap().policies().unwrap();
    assert_eq!((policy.retry.max_attempts, pull.expire_after_ms), (Some(3), Some(6)));

    assert!(refused(json!({"type": "pull", "url": "x"})).starts_with("unknown field `url`"));
    assert!(refused(json!({"type": "log", "pull": {}})).starts_with("unknown field `pull`"));
    let instant = PullSpec { visibility_timeout_ms: 0, ..PullSpec::default() };
    assert_eq!(instant.policies().unwrap_err().key, "visibility_timeout_ms");
}

#[test]
fn every_sink_with_retries_keeps_its_time_limit() {
    for mut sink in [
        json!({"type": "http", "url": "https://w"}),
        json!({"type": "redis", "url": "redis://r", "channel": "hooks"}),
        json!({"type": "pull", "name": "builds"}),
    ] {
        sink["retry"] = json!({"base_ms": 2, "max_elapsed_ms": 7});
        let spec: SinkSpec = from_value(sink.clone()).unwrap();
        assert_eq!(to_value(&spec).unwrap()["retry"], sink["retry"]);
        let policy = match &spec {
            SinkSpec::Http(spec) => spec.policy(),
            SinkSpec::Broker(spec) => spec.policy(),
            SinkSpec::Pull(spec) => spec.policies().map(|(policy, _)| policy),
            SinkSpec::Log(_) | SinkSpec::Reference(_) => unreachable!(),
        };
        assert_eq!(policy.unwrap().retry.max_elapsed_ms, Some(7));
    }
    let log = json!({"type": "log", "retry": {"max_elapsed_ms": 7}});
    assert!(refused(log).starts_with("unknown field `retry`"));
}

#[test]
fn unknown_keys_and_values_are_rejected() {
    assert!(refused(json!({"type": "log", "level": "info"})).starts_with("unknown field `level`"));
    assert!(
        refused(json!({"type": "http", "url": "x", "timeout": 1}))
            .starts_with("unknown field `timeout`")
    );
    assert!(
        refused(json!({"type": "pigeon"}))
            .starts_with("unknown variant `pigeon`, expected `log` or `http`")
    );
    assert!(refused(json!({"url": "x"})).starts_with("missing field `type`"));
    assert!(refused(json!({"type": "http"})).starts_with("missing field `url`"));
    assert!(
        refused(json!({"type": "http", "url": "x", "method": "get"}))
            .starts_with("unknown variant `get`")
    );
    let number = refused(json!({"type": "http", "url": "x", "secret": 7}));
    assert_eq!(number, "invalid type: integer `7`, expected a string or a list of strings");
}

#[test]
fn a_number_out_of_bounds_is_named() {
    assert_eq!(error(&http(|spec| spec.timeout_ms = 1)), None);
    assert_eq!(error(&http(|spec| spec.timeout_ms = MAX_TIMEOUT_MS)), None);
    assert_eq!(
        error(&http(|spec| spec.timeout_ms = 0)).unwrap(),
        "timeout_ms: must be 1 to 600000"
    );
    assert_eq!(
        error(&http(|spec| spec.timeout_ms = 600_001)).unwrap(),
        "timeout_ms: must be 1 to 600000"
    );
    assert_eq!(error(&http(|spec| spec.max_response_bytes = 16 << 20)), None);
    let too_much = error(&http(|spec| spec.max_response_bytes = (16 << 20) + 1));
    assert_eq!(too_much.unwrap(), "max_response_bytes: must be at most 16777216");
    let headers = |count| (0..count).map(|n| (format!("x-{n}"), "v".into())).collect();
    assert_eq!(error(&http(|spec| spec.headers = headers(64))), None);
    let too_many = error(&http(|spec| spec.headers = headers(65)));
    assert_eq!(too_many.unwrap(), "headers: must be at most 64");
}

#[test]
fn unsigned_delivery_requires_allow_unsigned() {
    let missing =
        "secret: is missing: set a secret for the worker to verify, or set allow_unsigned: true";
    assert_eq!(error(&http(|spec| spec.secret = None)).unwrap(), missing);
    let unsigned = http(|spec| (spec.secret, spec.allow_unsigned) = (None, true));
    assert!(unsigned.signer().unwrap().is_none());
    let with_secret = http(|spec| spec.allow_unsigned = true);
    assert!(with_secret.signer().unwrap().is_some());
}

#[test]
fn a_secret_that_cannot_sign_is_named() {
    let list = |secrets: &[&str]| {
        let secrets = secrets.iter().map(|secret| (*secret).into()).collect();
        error(&http(|spec| spec.secret = Some(SinkSecret::List(secrets))))
    };
    assert_eq!(list(&["a"; 8]), None);
    assert_eq!(list(&["a"; 9]).unwrap(), "secret: must be one secret or a list of 1 to 8");
    assert_eq!(list(&[]).unwrap(), "secret: must be one secret or a list of 1 to 8");
    assert_eq!(list(&["a", ""]).unwrap(), "secret[1]: must not be empty");
    assert_eq!(
        list(&["whsec_!"]).unwrap(),
        "secret[0]: must be base64 after whsec_, with its padding"
    );
    let one = error(&http(|spec| spec.secret = Some(SinkSecret::one(" "))));
    assert_eq!(one.unwrap(), "secret: must not be empty");
}

#[test]
fn nothing_secret_is_printed() {
    let spec = http(|spec| {
        spec.url = "https://user:hunter2@worker.example".into();
        spec.headers.insert("authorization".into(), "Bearer hunter2".into());
        spec.secret = Some(SinkSecret::List(vec!["hunter2".into()]));
    });
    let printed = format!("{:?}", SinkSpec::Http(spec));
    let expected = "Http(HttpSinkSpec { name: None, enabled: true, method: Post, headers: [\"authorization\"], timeout_ms: 300000, \
                    secret: Some(SinkSecret(1 redacted)), allow_unsigned: false, max_response_bytes: 65536, ordered: None, tls: None, .. })";
    assert_eq!(printed, expected);
}

#[test]
fn tls_files_of_an_api_source_must_be_below_the_directory() {
    let denied_key = |tls: Value, directory: Option<&str>| {
        let tls: SinkTls = from_value(tls).unwrap();
        tls.check_confined(directory.map(std::path::Path::new)).err().map(|error| error.key)
    };
    assert_eq!(denied_key(json!({}), None), None);
    for key in ["ca_file", "cert_file", "key_file"] {
        let denied = Some(format!("tls.{key}"));
        assert_eq!(denied_key(json!({key: "/tls/acme/..data/a.pem"}), Some("/tls/")), None);
        assert_eq!(denied_key(json!({key: "/tls/a.pem"}), None), denied);
        for outside in ["/other/a.pem", "/tls2/a.pem", "/tls/../other/a.pem", "tls/a.pem", ""] {
            assert_eq!(denied_key(json!({key: outside}), Some("/tls")), denied, "{outside}");
        }
    }
}

#[test]
fn limits_statuses_and_retries_out_of_bounds_are_rejected_with_their_key() {
    for (key, value, expected) in [
        ("concurrency", json!(0), "concurrency: must be 1 to 1000000, got 0"),
        (
            "rate_limit",
            json!({"rate": 1, "burst": 0}),
            "rate_limit.burst: must be 1 to 1000000000, got 0",
        ),
        (
            "permanent_statuses",
            json!([400, 200]),
            "permanent_statuses[1]: must be 300 to 599, got 200",
        ),
        ("permanent_statuses", json!([400, 400]), "permanent_statuses[1]: 400 is listed twice"),
        ("retry", json!({"base_ms": 9, "max_ms": 8}), "retry.max_ms: must be 9 to 86400000, got 8"),
        ("retry", json!({"max_attempts": 0}), "retry.max_attempts: must be 1 to 1000000, got 0"),
    ] {
        let spec: HttpSinkSpec = from_value(json!({"url": "https://w", key: value})).unwrap();
        assert_eq!(error(&spec).as_deref(), Some(expected));
    }
}
