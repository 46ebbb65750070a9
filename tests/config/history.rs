//! The `history` section.

use ankusa_node::config::{Config, Environment};

/// Returns the limits of history, and the warnings about it.
fn load(text: &str, variables: &[(&str, &str)]) -> (Option<(u32, u64)>, Vec<String>) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let environment: Environment = variables.iter().copied().collect();
    let (config, mut warnings) = Config::load_with_warnings(file.path(), &environment).unwrap();
    warnings.extend(config.warnings());
    warnings.retain(|warning| warning.to_lowercase().contains("history"));
    (config.history.map(|it| (it.retention_days, it.max_bytes)), warnings)
}

#[test]
fn history_is_on_unless_the_section_is_false() {
    let defaults = Some((30, 2 << 30));
    for (text, limits) in [
        ("", defaults),
        ("history: false", None),
        ("history: off", None),
        ("history: '${UNSET:-no}'", None),
        ("history:\n  # retention_days: 3\n", defaults),
        ("history: {}", defaults),
        ("history: true", defaults),
        ("history: '${UNSET:-on}'", defaults),
        ("history: {retention_days: 48h}", Some((2, 2 << 30))),
        ("history: {max_bytes: 500MB}", Some((30, 500_000_000))),
    ] {
        assert_eq!(load(text, &[]), (limits, Vec::new()), "{text}");
    }
}

#[test]
fn an_invalid_value_is_an_error_at_its_key() {
    for (value, start) in [
        ("7d", "history must be true, false or a mapping"),
        ("{enabled: true}", "history.enabled: unknown key"),
        ("{retention_days: 0}", "history.retention_days must be > 0"),
        (
            "{retention_days: 12h}",
            "history.retention_days: \"12h\" is not a whole number of days; write a number of days, such as 1",
        ),
        ("{max_bytes: 2}", "history.max_bytes must be >= 1048576"),
    ] {
        let parsed = Config::parse(&format!("history: {value}"), "test", &Environment::default());
        let error = parsed.unwrap_err().to_string();
        assert!(error.starts_with(start), "{value}: {error}");
    }
}

#[test]
fn a_setting_without_effect_is_reported() {
    for other in ["wal: {type: none}", "node: {roles: [claim_check]}"] {
        let warnings = load(&format!("history: true\n{other}"), &[]).1;
        assert!(warnings.concat().starts_with("history: has no effect"), "{other}: {warnings:?}");
    }
    for name in ["ANKUSA_HISTORY", "ANKUSA_HISTORY_RETENTION_DAYS"] {
        let (limits, warnings) = load("history: false", &[(name, "1")]);
        assert_eq!(limits, None);
        assert!(warnings.concat().starts_with(&format!("{name}: is not read")), "{warnings:?}");
    }
}
