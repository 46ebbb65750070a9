//! A default of `provider` that would defeat the file's evident purpose is left out, or has a warning that a written key ends.

use ankusa_node::config::{Config, Environment};

use super::assert_warns;

const URL: &str = "url: 'https://worker.example/', allow_unsigned: true";

fn file(sources: &str) -> String {
    format!("{{sources: {{{}}}}}", sources.replace("URL", URL))
}

fn has_subpaths(id: &str, source: &str) -> bool {
    let config = Config::parse(
        &file(&format!("{id}: {{{source}, sinks: [{{URL}}]}}")),
        "test",
        &Environment::default(),
    );
    config.unwrap().sources[id].subpaths == Some(true)
}

#[test]
fn a_stranger_can_choose_the_workers_path_only_if_the_file_says_so() {
    for (source, expected) in [
        ("provider: none", false),
        ("provider: none, subpaths: true", true),
        ("provider: github, verify: {type: none}", false),
        ("provider: github, verify: {secret: s}", true),
        ("provider: github, verify: {secret: s}, on_verify_failure: accept_flag", false),
    ] {
        assert_eq!(has_subpaths("shop", source), expected, "{source}");
    }
    assert!(has_subpaths("shop_4f9a1c07d2be6358", "provider: none"));
}

#[test]
fn a_disabled_sink_that_keeps_the_handlers_role_is_reported() {
    for (sinks, wrong, right) in [
        ("{name: worker, URL, enabled: @}, {name: new, URL}", "false", "true"),
        ("{name: worker, URL, enabled: false, @}, {name: new, URL}", "", "as_provider: true"),
        ("{name: worker, URL, enabled: false}, {name: new, URL, @}", "", "as_provider: true"),
        ("{name: worker, URL, enabled: false}, {name: new, URL, @}", "", "transform: {body: '{}'}"),
    ] {
        let template =
            file(&format!("a: {{provider: gitlab, verify: {{secret: s}}, sinks: [{sinks}]}}"));
        assert_warns("sources.a.sinks[0].as_provider", &template, wrong, right);
    }
}

#[test]
fn an_attempt_timeout_that_no_http_sink_reaches_is_reported() {
    assert_warns("dispatch.attempt_timeout_ms", "dispatch: {attempt_timeout_ms: @}", "11m", "10m");
}
