//! The section `backup`.

use ankusa_node::config::{Config, Environment, redacted};

const KEY: &str = "0123456789abcdef0123456789abcdef";

fn parse(backup: &str) -> Result<Config, String> {
    let parsed = Config::parse(&format!("backup: {{{backup}}}"), "test", &Environment::default());
    parsed.map_err(|errors| errors.to_string())
}

#[test]
fn the_environment_enables_backups() {
    let environment = Environment::from_iter([("ANKUSA_BACKUP_ENABLED", "true")]);
    assert!(Config::parse("", "test", &environment).unwrap().backup.enabled);
}

#[test]
fn keys_that_contradict_each_other_are_errors() {
    for (backup, error) in [
        ("max_age_ms: 1000", "backup.max_age_ms must be >= backup.interval_ms (60000), got 1000"),
        ("require_fresh: true", "backup.require_fresh: requires backup.max_age_ms"),
        ("signing_key: short", "backup.signing_key must be at least 32 bytes long, got 5 bytes"),
        ("signing_key: []", "backup.signing_key: must not be an empty list"),
        ("secondary: {type: local}", "backup.secondary: must differ from the primary backup store"),
    ] {
        assert_eq!(parse(backup).unwrap_err(), error);
    }
}

#[test]
fn secrets_are_redacted() {
    let secondary = format!("{{type: gcs, gcs: {{bucket: b, auth: token, token: {KEY}}}}}");
    let config = parse(&format!("signing_key: [{KEY}], secondary: {secondary}")).unwrap();
    let shown = format!(
        "{} {:?} {:?}",
        redacted(&config),
        config.backup.signing_key,
        config.backup_settings()
    );
    assert!(!shown.contains(KEY), "{shown}");
}
