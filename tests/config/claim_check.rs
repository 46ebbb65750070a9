//! The section `claim_check`.

use std::path::Path;
use std::time::Duration;

use ankusa_actors::ports::BlobScope;
use ankusa_node::config::{Config, ConfigErrors, Environment, redacted};

const TOKEN: &str = "a-token-0123456789";

/// Parses a gateway with these keys in its section.
fn gateway(keys: &str, variables: &[(&str, &str)]) -> Result<Config, ConfigErrors> {
    let text = format!("node: {{roles: [claim_check]}}\nclaim_check: {{{keys}}}");
    Config::parse(&text.replace('@', TOKEN), "test.yml", &variables.iter().copied().collect())
}

#[test]
fn an_invalid_key_is_an_error_at_that_key() {
    let s3 = "{type: s3, s3: {bucket: claims, access_key_id: a, secret_access_key: b}}";
    for (keys, start) in [
        ("store: {type: local}, stores: [{type: local}]", "store: cannot be combined"),
        ("store: {s3: {bucket: b}}", "store.type: is required"),
        ("store: {type: local, root: here}", "store.local.root must be an absolute path"),
        (&format!("store: {s3}, retention_days: 7"), "retention_days: requires a local"),
        ("ref_signing_keys: '@,short'", "ref_signing_keys[1] must be at least 16 bytes"),
        ("ref_signing_keys: ''", "ref_signing_keys: must not be empty"),
        ("port: 4002", "port must be different from admin.port"),
        ("ip: 0.0.0.0", "auth: must have a token"),
        ("tls: {cert_file: /nowhere}", "tls."),
        ("auth: {mode: token}", "auth.mode: token requires"),
        ("auth: {mode: none, token: @}", "auth.mode: must be token or auto"),
        ("auth: {mode: mtls}", "auth.mode: mtls requires"),
        ("auth: {token: short}", "auth.token: must be at least 16 bytes"),
        ("auth: {token: Bearer @}", "auth.token: must be printable"),
        ("auth: {tokens: [{id: a, scopes: '*'}]}", "auth.tokens[0]: must have exactly one"),
        ("auth: {tokens: [{id: a, sha256: @, scopes: '*'}]}", "auth.tokens[0].sha256: must be 64"),
        ("auth: {tokens: [{id: a, token: @, scopes: []}]}", "auth.tokens[0].scopes: must name"),
    ] {
        let error = gateway(keys, &[]).unwrap_err().to_string();
        assert!(error.starts_with(&format!("claim_check.{start}")), "{keys}: {error}");
        assert!(!error.contains(TOKEN), "{error}");
    }
}

#[test]
fn a_doubtful_setting_is_a_warning() {
    for (keys, start) in [
        ("", "claim_check: this node only serves claims"),
        ("ip: '::', auth: {allow_insecure: true}", "claim_check.auth: requests to :: are not"),
        ("ref_ttl_ms: 1h", "claim_check.ref_ttl_ms: has no effect"),
        (
            "auth: {tokens: [{id: a, token: @, scopes: [claims:read]}]}",
            "claim_check.auth.tokens[0].scopes: reads no claim",
        ),
    ] {
        let warnings = gateway(keys, &[]).unwrap().warnings();
        assert!(warnings.iter().any(|warning| warning.starts_with(start)), "{keys}: {warnings:?}");
    }
}

#[test]
fn variables_set_the_listener_and_do_not_stop_a_node_without_the_role() {
    let (ip, port) = (("ANKUSA_CLAIM_CHECK_IP", "0.0.0.0"), ("ANKUSA_CLAIM_CHECK_PORT", "5001"));
    let claims = gateway("", &[ip, port, ("ANKUSA_CLAIM_CHECK_TOKEN", TOKEN)]).unwrap().claim_check;
    assert_eq!((claims.ip.is_unspecified(), claims.port), (true, 5001));
    assert_eq!(claims.auth.token.unwrap().reveal(), TOKEN);

    let variables: Environment = [ip, ("ANKUSA_CLAIM_CHECK_PORT", "4000")].into_iter().collect();
    let warnings = Config::parse("", "test.yml", &variables).unwrap().warnings();
    assert!(warnings.iter().any(|it| it.contains("does not include claim_check")), "{warnings:?}");
}

#[test]
fn store_is_the_only_claim_store_and_no_secret_is_shown() {
    let keys = "store: {type: s3, s3: {bucket: claims, access_key_id: a, secret_access_key: @, op_deadline_ms: 9s}}, \
                ref_signing_keys: [@], auth: {token: @, tokens: [{id: a, token: @, scopes: '*'}]}";
    let config = gateway(keys, &[]).unwrap();
    let stores = config.object_stores().into_iter().filter(|of| of.scope == BlobScope::Claims);
    let stores: Vec<_> = stores.map(|of| (of.key, of.name)).collect();
    assert_eq!(stores, [("claim_check.store".to_owned(), "claims".to_owned())]);
    let settings = config.claim_check_settings();
    assert_eq!(settings.write_deadline, Duration::from_secs(9));
    let shown = format!("{} {settings:?}", redacted(&config));
    assert!(shown.contains(r#""bucket":"claims""#) && !shown.contains(TOKEN), "{shown}");
}

#[test]
fn a_reference_lives_for_its_ttl_or_the_retention_or_30_days() {
    for (keys, days) in
        [("ref_ttl_ms: 2d, retention_days: 7", 2), ("retention_days: 7", 7), ("", 30)]
    {
        let lifetime = gateway(keys, &[]).unwrap().claim_check_settings().ref_lifetime();
        assert_eq!(lifetime.as_secs(), days * 86_400, "{keys}");
    }
}

#[test]
fn the_example_passes_check_config_without_a_warning_about_the_section() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("config/examples/claim-gateway.yml");
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_ankusa"));
    command.env_clear().envs(["CLAIM_SIGNING_KEYS", "BILLING_TOKEN"].map(|name| (name, TOKEN)));
    let output = command.args(["check-config", "--config"]).arg(file).output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && !errors.contains("claim_check"), "{errors}");
}
