//! A sink's `name` and `tls`, `egress.proxy` and header forwarding, on a running node.

use serde_json::json;

use crate::common::node::{run, sink};
use crate::common::tls::Authority;
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, request, until};

const SOURCES: &str = "/v1/tenants/acme/sources";

async fn received(worker: &Worker, count: usize) {
    until("the worker has its requests", async || (worker.seen().len() >= count).then_some(()))
        .await;
}

/// Returns the standard error of `check-config`, run with these environment variables.
async fn check_config(node: &TestNode, variables: &[(&str, &str)]) -> String {
    let mut command = node.command();
    command.args(["check-config", "--config"]).arg(node.config_file());
    command.envs(variables.iter().copied());
    run(command).await.err
}

#[tokio::test]
async fn an_api_source_can_use_only_tls_files_that_the_operator_allows() {
    let (worker, authority) = (Worker::start(Answer::status(200)).await, Authority::new("ca"));
    let url = format!("https://localhost:{}/", authority.terminate(worker.address, true).await);
    let mut node = TestNode::new(json!({"source_store": {"type": "persistent"}}));
    std::fs::create_dir(node.path("tls")).unwrap();
    node.configure(json!({"egress": {"api_tls_dir": node.path("tls")}}));
    node.boot().await;
    let client = authority.sign("node");
    let source = |ca_file: &str| {
        let tls = json!({"ca_file": node.file(ca_file, &authority.pem),
            "cert_file": node.file("tls/node.pem", &client.certificate),
            "key_file": node.file("tls/node.key", &client.key)});
        let sink = json!({"type": "http", "url": url, "allow_unsigned": true, "tls": tls});
        json!({"name": "s", "sinks": [sink]}).to_string()
    };

    let outside = Client::once(node.admin_port, "POST", SOURCES, &[], &source("ca.pem")).await;
    let message =
        "sinks[0].tls.ca_file: must be an absolute path below egress.api_tls_dir, without `..`";
    assert_eq!((outside.status, &outside.value()["message"]), (400, &json!(message)));
    let inside = Client::once(node.admin_port, "POST", SOURCES, &[], &source("tls/ca.pem")).await;
    assert_eq!(inside.status, 201);
    node.post("/webhooks/acme.s", b"1").await.id();
    received(&worker, 1).await;

    // Withdrawing the permission also applies to sources that are already stored.
    node.stop().await;
    node.configure(json!({"egress": {"api_tls_dir": null}}));
    node.boot().await;
    let reason = &node.admin(SOURCES).await.value()["unreadable"][0]["reason"];
    assert!(reason.as_str().unwrap().ends_with("only if egress.api_tls_dir is set"), "{reason}");
}

#[tokio::test]
async fn deliveries_use_the_configured_proxy_and_an_ignored_variable_causes_a_warning() {
    let (proxy, worker) =
        (Worker::start(Answer::status(200)).await, Worker::start(Answer::status(200)).await);
    let mut node = TestNode::new(json!({"sources": {"demo": {"sinks": [sink(&worker)]}}}));
    let url = format!("http://user:hunter2@{}", proxy.address);
    let (variables, warning) = ([("https_proxy", url.as_str())], "egress: https_proxy is ignored");
    assert!(check_config(&node, &variables).await.contains(warning));
    for configured in ["", &url] {
        node.configure(json!({"egress": {"proxy": configured}}));
        assert!(!check_config(&node, &variables).await.contains(warning));
    }

    node.boot().await;
    node.accepted(b"1").await;
    received(&proxy, 1).await;
    assert_eq!((proxy.last().target, worker.connections()), (worker.url("/hooks"), 0));
    let shown = node.admin("/v1/config").await.text();
    assert!(shown.contains(&format!("http://[REDACTED]@{}", proxy.address)), "{shown}");
}

#[tokio::test]
async fn content_encoding_survives_every_setting_and_each_dropped_header_is_counted() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut sink = sink(&worker);
    sink["headers"] = json!({"content-encoding": "identity", "x-own": "sink"});
    let source = json!({"sinks": [sink], "forward_headers": ["x-hop", "x-own"],
        "store_headers": {"drop": ["Content-Encoding", "x-secret"], "hash": ["connection"]}});
    let node = TestNode::start(json!({"sources": {"demo": source}})).await;
    let names = ["X-Hop", "X-Own", "X-Secret", "X-Unlisted", "Cookie"].map(|name| (name, "1"));
    let headers = [&names[..], &[("Content-Encoding", "gzip"), ("Connection", "X-Hop")]].concat();
    node.ask(&request("POST", "/webhooks/demo", &headers, b"1")).await.unwrap().id();
    received(&worker, 1).await;

    let seen = worker.last();
    assert_eq!(
        (seen.header("content-encoding").unwrap().as_str(), seen.header("x-hop")),
        ("gzip", None)
    );
    let metrics = node.admin("/metrics").await.text();
    for (reason, count) in
        [("hop_by_hop", 2), ("replaced", 1), ("not_stored", 1), ("policy", 1), ("credential", 1)]
    {
        let mut lines =
            metrics.lines().filter(|line| line.starts_with("ankusa_sink_headers_dropped_total"));
        let line = lines.find(|line| line.contains(reason)).unwrap();
        assert!(line.ends_with(&format!(" {count}")), "{line}");
    }
}

#[tokio::test]
async fn invalid_names_and_egress_settings_are_reported_by_key() {
    let named = |names: &[&str]| {
        let sinks: Vec<_> = names.iter().map(|name| json!({"type": "log", "name": name})).collect();
        json!({"sources": {"s": {"sinks": sinks}}})
    };
    for (config, expected) in [
        (named(&["a", "a"]), r#"sources.s.sinks[1].name: "a" is the name of two sinks"#),
        (named(&["a b"]), "sources.s.sinks[0].name must be 1 to 64 of"),
        (
            json!({"egress": {"proxy": "socks5://u:hunter2@p"}}),
            "egress.proxy: must be http://host:port",
        ),
        (json!({"egress": {"api_tls_dir": ""}}), "egress.api_tls_dir must be an absolute path"),
    ] {
        let errors = check_config(&TestNode::new(config), &[]).await;
        assert!(errors.contains(expected) && !errors.contains("hunter2"), "{errors}");
    }
}
