//! The section `secrets`.

use ankusa_node::config::{Config, Environment, redacted};

const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const OTHER: &str = "AQECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

fn parse(secrets: &str) -> Result<Config, String> {
    let text = format!("secrets: {{{secrets}}}").replace("KEY", KEY).replace("OTHER", OTHER);
    Config::parse(&text, "test", &Environment::default()).map_err(|errors| errors.to_string())
}

#[test]
fn an_invalid_key_is_named_and_never_shown() {
    for (secrets, start) in [
        ("kek: ''", "secrets.kek: must decode to 32 bytes, got 0"),
        ("kek: 'KEY,OTHER'", "secrets.kek: is not a key"),
        ("kek: [KEY]", "secrets.kek must be a string, got a list"),
        ("kek: 'a/b:KEY'", "secrets.kek: has an invalid id"),
        ("kek: KEY, kek_previous: 'OTHER, KEY!'", "secrets.kek_previous[1]: is not a key"),
        ("kek: 'a:KEY', kek_previous: ['a:OTHER']", "secrets.kek_previous[0]: has the same id"),
        ("kek_previous: [KEY]", "secrets.kek_previous: requires secrets.kek"),
        ("kek: KEY, kek_provider: echo OTHER", "secrets.kek_provider: cannot be combined"),
        ("kek_provider: []", "secrets.kek_provider: must not be empty"),
    ] {
        let error = parse(secrets).unwrap_err();
        assert!(error.starts_with(start) && !error.contains("ECAwQF"), "{secrets}: {error}");
    }
}

#[test]
fn keys_and_the_provider_are_redacted() {
    for secrets in [
        "kek: KEY, kek_previous: ['${OLD:-}']",
        "kek: KEY, kek_previous: 'OTHER,KEY'",
        "kek_provider: [echo, KEY], kek_previous: [OTHER]",
    ] {
        let config = parse(secrets).unwrap();
        let shown = format!("{} {config:?}", redacted(&config));
        assert!(!shown.contains("ECAwQF"), "{shown}");
    }
}

#[test]
fn a_configured_source_cannot_use_an_envelope_as_its_secret() {
    let secret = "AENC:QUVOQwECazEAAQIDBAUGBwgJCgspqiNrjBn3B2xjvCMaKD04MGqlfqa6tn7+NQ==";
    let text = format!(
        "sources: {{a: {{verify: {{type: github, secret: '{secret}'}}, sinks: [{{type: log}}]}}}}"
    );
    let error = Config::parse(&text, "test", &Environment::default()).unwrap_err().to_string();
    assert!(error.starts_with("sources.a.verify.secret: is an encrypted value"), "{error}");
}
