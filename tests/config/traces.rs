//! The section `tracing`.

use ankusa_node::config::{Config, Environment};

fn parse(keys: &str) -> Result<Config, String> {
    let parsed =
        Config::parse(&format!("tracing: {{{keys}}}"), "test.yml", &Environment::default());
    parsed.map_err(|errors| errors.to_string())
}

#[test]
fn the_sample_ratio_is_a_share_or_a_percentage() {
    let ratio = |text| parse(&format!("sample_ratio: {text}")).map(|it| it.tracing.sample_ratio);
    for (text, expected) in
        [("0", 0.0), ("1", 1.0), ("0.25", 0.25), ("'0.25'", 0.25), ("25 %", 0.25)]
    {
        assert_eq!(ratio(text), Ok(expected), "{text}");
    }
    for text in ["5", "-0.1", "101%", "NaN", "'0,25'", "1/min", "true"] {
        assert!(ratio(text).unwrap_err().contains("tracing.sample_ratio must be"), "{text}");
    }
}

#[test]
fn the_endpoint_is_a_url_without_credentials_and_needs_enabled() {
    for url in ["collector:4318", "http://user:private@host", "http://host?key=private", ""] {
        let error = parse(&format!("enabled: true, otlp_endpoint: '{url}'")).unwrap_err();
        assert!(error.contains("tracing.otlp_endpoint") && !error.contains("private"), "{error}");
    }
    let warnings = parse("otlp_endpoint: 'https://collector.example'").unwrap().warnings();
    assert!(warnings.iter().any(|warning| warning.contains("tracing.enabled is false")));
}
