//! A default of `provider` that defeats the file's evident purpose has a warning, which a written key ends.

use super::{assert_warns, warnings};

const URL: &str = "url: 'https://worker.example/', allow_unsigned: true";

fn file(sources: &str) -> String {
    format!("{{sources: {{{}}}}}", sources.replace("URL", URL))
}

#[test]
fn a_source_that_lets_strangers_choose_the_workers_path_is_reported() {
    for (source, wrong, right) in [
        ("provider: none, sinks: [{URL}], @", "", "subpaths: false"),
        ("provider: none, sinks: [{URL}], @", "", "subpaths: true"),
        ("provider: none, sinks: [{URL}], @", "", "enabled: false"),
        ("provider: none, sinks: [{URL, @}]", "", "as_provider: false"),
        ("provider: none, sinks: [@]", "{URL}", "{type: log}"),
        ("provider: github, sinks: [{URL}], verify: {@}", "type: none", "secret: s"),
        (
            "provider: github, sinks: [{URL}], verify: {secret: s}, on_verify_failure: @",
            "accept_flag",
            "reject",
        ),
    ] {
        let template = file(&format!("shop: {{{source}}}"));
        assert_warns("sources.shop.subpaths", &template, &wrong.replace("URL", URL), right);
    }
}

#[test]
fn only_a_long_random_id_cannot_be_guessed() {
    for (id, count) in [
        ("orders_of_the_shop_in_production", 1),
        ("shopordersv2production", 1),
        ("shop_2027_4f9a", 1),
        ("shopify2026orders", 1),
        ("shopify2026ordersv2", 1),
        ("shopify260105orders", 1),
        ("shopify26orderhooks", 1),
        ("shop_20260105_20270105", 1),
        ("shop_4f9a1c07d2be6358", 0),
        ("shop_2026918273645abc", 0),
        ("shop_x7kq2026mz4wplr9t", 0),
        ("3f2a9c1e-7b4d-4e8a-9c21-5d6e7f8a9b0c", 0),
    ] {
        let text = file(&format!("{id}: {{provider: none, sinks: [{{URL}}]}}"));
        assert_eq!(warnings(&text, &[], &format!("sources.{id}.subpaths")).len(), count, "{id}");
    }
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
