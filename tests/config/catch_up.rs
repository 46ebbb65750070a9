//! The key `catch_up` of a source.

use ankusa_node::config::{Config, Environment, redacted};
use serde_json::json;

const HOOK: &str = "hook: repos/acme/shop/hooks/1, token: ghp_q7Zk2mV9xT4b";

fn parse(text: &str) -> Result<Config, String> {
    Config::parse(text, "test.yml", &Environment::default()).map_err(|errors| errors.to_string())
}

fn source(dedupe: &str, keys: &str) -> String {
    format!("sources: {{a: {{dedupe: {dedupe}, catch_up: {{{keys}}}, sinks: [{{type: log}}]}}}}")
}

#[test]
fn only_the_credentials_are_redacted() {
    let keys = format!("{HOOK}, api_url: 'https://git.example/api/v3', node_id: n1");
    let expected = json!({"type": "github", "hook": "repos/acme/shop/hooks/1", "token": "[REDACTED]",
        "api_url": "https://git.example/api/v3", "node_id": "n1"});
    let config = parse(&source("github", &keys)).unwrap();
    assert_eq!(redacted(&config)["sources"]["a"]["catch_up"], expected);
    assert!(!format!("{config:?}").contains("ghp_"));
}

#[test]
fn an_invalid_key_is_an_error_at_that_key() {
    for (keys, start) in [
        ("token: t", "hook: must be repos/OWNER/REPO/hooks/ID or orgs/ORG/hooks/ID"),
        ("hook: repos/../b/hooks/1, token: t", "hook: must be"),
        ("hook: orgs/acme/hooks/1", "token: must be"),
        ("hook: orgs/acme/hooks/1, app_id: 1, private_key: k", "hook: cannot be used"),
        ("app_id: 1", "private_key: is required"),
        ("private_key: k", "app_id: must be"),
        ("app_id: 1, private_key: k", "private_key: must be a private key in PEM"),
        ("hook: orgs/a/hooks/1, token: t, api_url: git.example", "api_url: must be"),
        ("hook: orgs/a/hooks/1, token: t, api_url: 'https://127.0.0.1'", "api_url: egress denied"),
    ] {
        let error = parse(&source("github", keys)).unwrap_err();
        assert!(error.starts_with(&format!("sources.a.catch_up.{start}")), "{keys}: {error}");
    }
}

#[test]
fn it_cannot_be_combined_with_latest() {
    let sink = "type: log, ordered: {by: source, latest: true}";
    let error = parse(&source("github", HOOK).replace("type: log", sink)).unwrap_err();
    assert!(error.starts_with("sources.a.catch_up: cannot be combined with a sink's"), "{error}");
}

#[test]
fn it_needs_dedupe_keys_for_three_days() {
    let error = parse(&source("stripe", HOOK)).unwrap_err();
    assert!(error.starts_with("sources.a.dedupe: must be github with catch_up"), "{error}");
    let error = parse(&format!("wal: {{type: none}}\n{}", source("github", HOOK))).unwrap_err();
    assert!(error.contains("sources.a.catch_up: is not supported with wal.type none"), "{error}");
    let config = parse(&source("{header: X-GitHub-Delivery, ttl_seconds: 60}", HOOK)).unwrap();
    let start = "sources.a.dedupe.ttl_seconds: is less than the 3 days";
    assert!(config.warnings().iter().any(|warning| warning.starts_with(start)));
}
