//! A sink's `name` and `tls`, `egress.proxy` and header forwarding, on a running node.

use serde_json::{Value, json};

use crate::common::node::{run, sink};
use crate::common::tls::Authority;
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, request, until};

const SOURCES: &str = "/v1/tenants/acme/sources";

fn named(name: &str, worker: &Worker) -> Value {
    let mut sink = sink(worker);
    sink["name"] = json!(name);
    sink
}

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

/// Creates or replaces the source `acme.s` with `ctl`, and returns its warnings.
async fn put(node: &TestNode, sinks: &[Value]) -> Value {
    let file = node.file("source.json", &json!({"sinks": sinks}).to_string());
    let put = node.ctl(&["--json", "sources", "put", "acme", "s", file.to_str().unwrap()]).await;
    put.value()["warnings"].clone()
}

#[tokio::test]
async fn a_backlog_follows_its_named_sink_across_a_restart_and_keeps_its_order() {
    let down = Worker::start(Answer::status(503)).await;
    let (billing, mail) =
        (Worker::start(Answer::status(200)).await, Worker::start(Answer::status(200)).await);
    let ordered = |worker| {
        let mut sink = named("billing", worker);
        sink["ordered"] = json!(true);
        sink
    };
    let sinks = |sinks: [Value; 2]| json!({"sources": {"demo": {"sinks": sinks}}});
    let mut node = TestNode::new(json!({"dispatch": {"retry": {"max_attempts": 100_000}}}));
    node.configure(sinks([ordered(&down), named("mail", &mail)]));
    node.boot().await;
    node.accepted(b"1").await;
    received(&mail, 1).await;
    node.stop().await;

    node.configure(sinks([named("mail", &mail), ordered(&down)]));
    assert!(!check_config(&node, &[]).await.contains("pending deliveries"));
    node.boot().await;
    node.accepted(b"2").await;
    received(&mail, 2).await;
    assert_eq!(node.counter("lane_members").await, 1, "hook 2 waits behind hook 1");
    node.stop().await;

    node.configure(sinks([named("mail", &mail), ordered(&billing)]));
    node.boot().await;
    node.drained().await;
    let bodies = |worker: &Worker| {
        let mut bodies: Vec<_> = worker.seen().into_iter().map(|seen| seen.body).collect();
        // A delivery that a stop interrupts is repeated.
        bodies.dedup();
        bodies
    };
    assert_eq!([bodies(&billing), bodies(&mail)], [["1", "2"]; 2]);
}

#[tokio::test]
async fn check_config_and_the_next_start_warn_that_a_removal_redirects_deliveries() {
    let (a, b) =
        (Worker::start(Answer::status(200)).await, Worker::start(Answer::status(200)).await);
    let mut node =
        TestNode::start(json!({"sources": {"demo": {"sinks": [sink(&a), sink(&b)]}}})).await;
    node.stop().await;
    node.configure(json!({"sources": {"demo": {"sinks": [sink(&b)]}}}));
    let warning =
        "sources.demo.sinks: this change redirects any pending deliveries of the previous sinks[0]";
    assert!(check_config(&node, &[]).await.contains(warning));
    node.boot().await;
    until("the warning is logged", async || node.log().contains(warning).then_some(())).await;
    node.stop().await;
    assert!(!check_config(&node, &[]).await.contains(warning));
}

#[tokio::test]
async fn replacing_an_api_source_warns_about_the_pending_deliveries_that_it_affects() {
    let (a, b) =
        (Worker::start(Answer::status(503)).await, Worker::start(Answer::status(503)).await);
    let retry = json!({"max_attempts": 100_000});
    let config = json!({"source_store": {"type": "persistent"}, "dispatch": {"retry": retry}});
    let node = TestNode::start(config).await;
    put(&node, &[sink(&b), sink(&a)]).await;
    assert_eq!(put(&node, &[sink(&a), named("b", &b)]).await, Value::Null, "nothing is pending");
    for body in [b"1", b"2"] {
        node.post("/webhooks/acme.s", body).await.id();
    }

    let warnings = put(&node, &[sink(&b)]).await;

    let expected = [
        "this change redirects 2 pending deliveries of the previous sinks[0] to a different sink",
        "this change moves 2 pending deliveries of the sink b to the dead-letter queue",
    ];
    assert_eq!(warnings.as_array().unwrap().len(), 2, "{warnings}");
    for (at, start) in expected.iter().enumerate() {
        assert!(warnings[at].as_str().unwrap().starts_with(start), "{warnings}");
    }
    until("the named rows are dead", async || (node.counter("dead").await == 2).then_some(()))
        .await;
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
