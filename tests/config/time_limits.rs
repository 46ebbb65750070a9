//! The keys `retry.max_elapsed_ms`, `retry.slow_repeats`, `attempt_timeout_ms` and `expect_every_ms`.

use ankusa_node::config::{Config, Environment, redacted};

const THREE_DAYS_MS: u64 = 259_200_000;

fn parse(text: &str) -> Result<Config, String> {
    Config::parse(text, "test", &Environment::default()).map_err(|errors| errors.to_string())
}

#[test]
fn a_time_limit_replaces_only_the_default_of_max_attempts() {
    for (retry, expected) in [
        ("max_elapsed_ms: null", (None, 84)),
        ("max_elapsed_ms: 3d", (Some(THREE_DAYS_MS), 1_000_000)),
        ("max_elapsed_ms: 3d, max_attempts: 84", (Some(THREE_DAYS_MS), 84)),
    ] {
        let config = parse(&format!("dispatch: {{retry: {{{retry}}}}}")).unwrap();
        assert_eq!(
            (config.dispatch.retry.max_elapsed_ms, config.dispatch.retry.max_attempts),
            expected
        );
        assert_eq!(redacted(&config)["dispatch"]["retry"]["max_elapsed_ms"].as_u64(), expected.0);
    }
}

#[test]
fn the_keys_of_a_source_accept_units_and_are_not_redacted() {
    let sink =
        "type: http, url: 'https://w.example', allow_unsigned: true, retry: {max_elapsed_ms: 3d}";
    let text = format!("sources: {{a: {{expect_every_ms: 3d, sinks: [{{{sink}}}]}}}}");
    let shown = redacted(&parse(&text).unwrap());
    let source = &shown["sources"]["a"];
    assert_eq!(source["expect_every_ms"], THREE_DAYS_MS);
    assert_eq!(source["sinks"][0]["retry"]["max_elapsed_ms"], THREE_DAYS_MS);
}

#[test]
fn an_error_names_the_bound() {
    for (text, expected) in [
        (
            "dispatch: {retry: {max_elapsed_ms: 0}}",
            "dispatch.retry.max_elapsed_ms must be > 0, got 0",
        ),
        (
            "sources: {a: {expect_every_ms: 60, sinks: [{type: log}]}}",
            "sources.a.expect_every_ms must be >= 1000, got 60",
        ),
    ] {
        assert_eq!(parse(text).unwrap_err(), expected);
    }
}

#[test]
fn slow_repeats_is_a_boolean_of_the_node() {
    for is_on in [false, true] {
        let config = parse(&format!("dispatch: {{retry: {{slow_repeats: {is_on}}}}}")).unwrap();
        assert_eq!(config.dispatch.retry.slow_repeats, is_on);
        assert_eq!(redacted(&config)["dispatch"]["retry"]["slow_repeats"], is_on);
    }
    let error = parse("dispatch: {retry: {slow_repeats: 5}}").unwrap_err();
    assert!(error.starts_with("dispatch.retry.slow_repeats"), "{error}");
}

#[test]
fn only_an_attempt_timeout_that_is_set_conflicts_with_an_http_sink() {
    let sinks =
        "{sinks: [{type: http, url: 'https://w.example', allow_unsigned: true, timeout_ms: 5m}]}";
    let conflicts = |config: &Config| {
        let warnings = config.warnings();
        warnings.iter().filter(|line| line.contains("exceeds dispatch.attempt_timeout_ms")).count()
    };
    let file = |dispatch: &str| {
        parse(&format!("{dispatch}\nsources: {{a: {sinks}}}\nlifecycle: {sinks}")).unwrap()
    };
    assert_eq!(conflicts(&file("")), 0);
    assert_eq!(conflicts(&file("dispatch: {attempt_timeout_ms: 30s}")), 2);
    assert_eq!(conflicts(&file("dispatch: {attempt_timeout_ms: 5m}")), 0);
}
