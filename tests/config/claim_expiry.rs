//! The rule of `claim_check.bucket_expiry_days`.

use ankusa_node::config::{Config, Environment};

fn error(days: u32, rest: &str) -> Option<String> {
    let text = format!("claim_check: {{bucket_expiry_days: {days}}}\n{rest}");
    Config::parse(&text, "test", &Environment::default()).err().map(|errors| errors.to_string())
}

#[test]
fn the_expiry_covers_retries_and_the_grace_period() {
    assert_eq!(error(5, ""), None);
    assert_eq!(
        error(4, "").unwrap(),
        "claim_check.bucket_expiry_days must be >= 5 (4 for retries, 1 for \
         claim_check.redeem_grace_ms), got 4"
    );
    assert_eq!(error(1, "node: {roles: [claim_check]}"), None);
    assert_eq!(error(2, "dispatch: {retry: {max_elapsed_ms: 1h}}"), None);
}

#[test]
fn only_a_sink_that_uses_claims_is_limited_in_its_own_retries() {
    let source = |sink: &str| {
        let retry = "retry: {max_elapsed_ms: 7d}";
        format!("sources: {{a: {{sinks: [{{{sink}, {retry}}}]}}}}")
    };
    let http = source("type: http, url: 'https://worker.example', allow_unsigned: true");
    let redis = source("type: redis, url: 'redis://redis.example', channel: hooks");
    assert_eq!((error(8, &http), error(9, &redis)), (None, None));
    let error = error(8, &redis).unwrap();
    assert!(error.starts_with("sources.a.sinks[0].retry: outlasts"), "{error}");
}
