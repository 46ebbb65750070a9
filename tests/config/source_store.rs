//! The Redis keys of the section `source_store`.

use ankusa_node::config::{Config, Environment, SourceStoreType, redacted};

fn parse(section: &str, environment: &Environment) -> Result<Config, String> {
    let text = format!("source_store: {{{section}}}").replace("URL", "redis://:hunter2@db.example");
    Config::parse(&text, "test", environment).map_err(|errors| errors.to_string())
}

#[test]
fn a_url_selects_redis_and_is_redacted() {
    let variable = [("ANKUSA_SOURCE_STORE_URL", "redis://:hunter2@db.example/3")];
    for (section, environment) in
        [("url: 'URL'", Environment::default()), ("tick_ms: 5s", variable.into_iter().collect())]
    {
        let config = parse(section, &environment).unwrap();
        assert_eq!(config.source_store.kind, SourceStoreType::Redis);
        assert!(!format!("{} {config:?}", redacted(&config)).contains("hunter2"));
    }
}

#[test]
fn an_invalid_key_is_named_and_the_url_is_never_shown() {
    for (section, start) in [
        ("type: redis", "source_store.url: is required"),
        ("type: persistent, url: 'URL'", "source_store.url: requires source_store.type: redis"),
        ("namespace: a", "source_store.namespace: requires source_store.type: redis"),
        ("url: 'http://:hunter2@db.example'", "source_store.url: must be redis://"),
        ("url: 'URL/first'", "source_store.url: must be redis://"),
        ("url: 'URL', namespace: 'a b'", "source_store.namespace: must be 1 to 256"),
        ("url: 'URL', tls: {ca_file: /dev/null}", "source_store.tls: requires a rediss:// URL"),
        (
            "url: 'rediss://db.example', tls: {ca_file: /dev/null}",
            "source_store.tls.ca_file: /dev/null is not PEM",
        ),
    ] {
        let error = parse(section, &Environment::default()).unwrap_err();
        assert!(error.starts_with(start) && !error.contains("hunter2"), "{section}: {error}");
    }
}
