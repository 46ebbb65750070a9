//! The `destinations` section, and the sinks that refer to it.

use ankusa_node::config::{Config, Environment, redacted};

const APP: &str = "url: 'https://app.test/k7q2x9', secret: whsec_c2VjcmV0IGZvciB0aGVzZSB0ZXN0cw==";

fn parse(text: &str) -> Result<Config, String> {
    Config::parse(text, "test", &Environment::default()).map_err(|errors| errors.to_string())
}

fn with(destination: &str, reference: &str) -> Result<Config, String> {
    parse(&format!(
        "destinations: {{app: {{{destination}}}}}\n\
         sources: {{a: {{sinks: [{{{reference}}}]}}, b: {{sinks: [{{destination: app}}]}}}}"
    ))
}

#[test]
fn a_reference_gets_the_defaults_of_the_sink_that_it_stands_for() {
    let worker = "url: 'http://127.0.0.1:3000/hooks'";
    for provider in ["provider: stripe", "provider: slack", "provider: hmac"] {
        let source = |sink: &str| {
            let header = if provider.ends_with("hmac") { ", signature_header: x-s" } else { "" };
            let config = parse(&format!(
                "egress: {{allow_http: true, allow: [127.0.0.1]}}\n\
                 destinations: {{app: {{{worker}}}}}\n\
                 sources: {{a: {{{provider}, verify: {{secret: whsec_q7Zk2mV9xT4bN8cR{header}}}, sinks: [{{{sink}}}]}}}}"
            ));
            config.unwrap().sources.remove("a").unwrap()
        };
        let (referring, inline) =
            (source("destination: app"), source(&format!("name: app, {worker}")));
        assert_eq!(*referring.sinks[0].definition(), inline.sinks[0], "{provider}");
        assert_eq!(referring.reply, inline.reply, "{provider}");
    }
}

#[test]
fn a_wrong_destination_or_reference_gets_one_error_at_its_key() {
    let app = "destination: app";
    for (destination, reference, expected) in [
        (
            APP,
            "destination: ap",
            r#"sources.a.sinks[0].destination: the configuration has no destination "ap"; it has app"#,
        ),
        (
            APP,
            "destination: app, url: 'https://b.test/'",
            "sources.a.sinks[0].url: cannot be combined with destination",
        ),
        (
            APP,
            "destination: app, concurrency: 2",
            "sources.a.sinks[0].concurrency: cannot be combined",
        ),
        (APP, "destination: app, filtr: {}", "sources.a.sinks[0].filtr: unknown key"),
        (APP, "destination: app, transform: {body: '{{'}", "sources.a.sinks[0].transform.body"),
        (
            "type: log",
            "destination: app, as_provider: true",
            "sources.a.sinks[0].as_provider: is only for HTTP",
        ),
        (
            "type: log, filter: {tenant: a}",
            app,
            "destinations.app.filter: is not a key of a destination",
        ),
        ("type: pull", app, "destinations.app.type: cannot be pull"),
        ("url: 'http://app.test/', allow_unsigned: true", app, "destinations.app.url: "),
    ] {
        let errors = with(destination, reference).unwrap_err();
        assert!(errors.starts_with(expected) && errors.lines().count() == 1, "{errors}");
    }
}

#[test]
fn direct_mode_rejects_the_limits_that_it_cannot_share() {
    let text = format!("wal: {{type: none}}\ndestinations: {{app: {{{APP}, concurrency: 2}}}}");
    let errors = parse(&text).unwrap_err();
    assert!(errors.starts_with("destinations.app.concurrency: is not supported"), "{errors}");
}

#[test]
fn the_secrets_of_a_destination_are_redacted() {
    let config = with(APP, "destination: app").unwrap();
    let shown = format!("{} {:?}", redacted(&config), config.destinations);
    assert!(
        shown.contains("https://app.test/")
            && !shown.contains("k7q2x9")
            && !shown.contains("whsec_")
    );
}
