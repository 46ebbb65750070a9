//! A sink's `keep_host`. Django and Twilio's library are in `tests/clients/differential`.

use serde_json::{Value, json};

use crate::as_provider::cli;
use crate::common::node::{merge, run};
use crate::common::tls::Authority;
use crate::common::worker::{Answer, Worker, nobody};
use crate::common::{Client, TestNode, request, until};

fn config(worker: &Worker, sink_keys: Value) -> Value {
    let mut sink =
        json!({"type": "http", "url": worker.url("/in"), "as_provider": true, "keep_host": true});
    merge(&mut sink, sink_keys);
    json!({"sources": {"demo": {"sinks": [sink], "forward_headers": []}}})
}

#[tokio::test]
async fn the_worker_gets_a_public_host_and_the_scheme_unless_the_sink_decides_otherwise() {
    let worker = Worker::start(Answer::status(200)).await;
    let own = worker.address.to_string();
    let mut node = TestNode::start(config(&worker, json!({}))).await;

    for (keys, sent, host, scheme) in [
        (json!({}), "shop.example:8443", "shop.example:8443", Some("https")),
        (json!({}), "127.0.0.1:4000", &own, Some("https")),
        (json!({}), "shop.example/other?", &own, Some("https")),
        (json!({"keep_host": false}), "shop.example", &own, None),
        (
            json!({"headers": {"host": "a.example", "x-forwarded-proto": "http"}}),
            "shop.example",
            "a.example",
            Some("http"),
        ),
    ] {
        node.configure(config(&worker, keys));
        assert_eq!(cli(&node, &["ctl", "reload"]).await.code, Some(0));
        let header = format!("Host: {sent}");
        let told = cli(
            &node,
            &["send", "demo", "--header", &header, "--header", "X-Forwarded-Proto: https"],
        )
        .await;
        assert_eq!(told.code, Some(0), "{}{}", told.out, told.err);

        node.drained().await;
        let seen = ["host", "x-forwarded-proto"].map(|name| worker.last().header(name));
        assert_eq!(seen.each_ref().map(Option::as_deref), [Some(host), scheme], "{sent}");
    }
}

#[tokio::test]
async fn a_test_hook_has_the_public_host_if_the_configuration_names_it() {
    let worker = Worker::start(Answer::status(200)).await;
    let own = worker.address.to_string();
    let mut node = TestNode::start(config(&worker, json!({}))).await;
    let socket = node.socket().display().to_string();

    // Only the command reads this file, because a node would check its public URL.
    let mut file: Value =
        serde_json::from_slice(&std::fs::read(node.config_file()).unwrap()).unwrap();
    file["http"]["public_url"] = json!("https://hooks.invalid:8443");
    let mut send = node.command();
    send.args(["send", "demo", "--config"]).arg(node.file("public.yml", &file.to_string()));
    assert_eq!(run(send).await.code, Some(0));
    node.drained().await;
    assert_eq!(worker.last().header("host").as_deref(), Some("hooks.invalid:8443"));

    let verify = json!({"type": "twilio", "secret": "s", "url": "https://shop.invalid/sms"});
    let signed_url = json!({"sources": {"demo": {"verify": verify}}});
    for (change, host, scheme) in [
        (json!({}), own.as_str(), None),
        (signed_url, "shop.invalid", Some("https")),
        (config(&worker, json!({"keep_host": false})), &own, None),
    ] {
        node.configure(change);
        assert_eq!(cli(&node, &["ctl", "reload"]).await.code, Some(0));

        // The file signs the first hook, and the node the second.
        for command in [&["send", "demo"][..], &["send", "demo", "--socket", &socket]] {
            let told = cli(&node, command).await;
            assert!(told.code == Some(0) && !told.err.contains("keep_host"), "{told:?}");

            node.drained().await;
            let seen = ["host", "x-forwarded-proto"].map(|name| worker.last().header(name));
            assert_eq!(seen.each_ref().map(Option::as_deref), [Some(host), scheme]);
        }
    }
}

#[tokio::test]
async fn a_node_that_ends_tls_passes_that_scheme_on() {
    let worker = Worker::start(Answer::status(200)).await;
    let authority = Authority::new("authority");
    let pair = authority.sign("node");
    let mut node = TestNode::new(config(&worker, json!({})));
    let tls = json!({"cert_file": node.file("node.pem", &pair.certificate), "key_file": node.file("node.key", &pair.key)});
    node.configure(json!({"http": {"tls": tls}}));
    node.boot().await;

    let mut client = Client::try_tls(node.http_port, authority.client(None, &[])).await.unwrap();
    client.ask(&request("POST", "/webhooks/demo", &[], b"{}")).await.unwrap();
    let seen = until("the hook arrives", async || worker.seen().pop()).await;
    assert_eq!(seen.header("x-forwarded-proto").as_deref(), Some("https"));
}

#[tokio::test]
async fn the_step_for_a_redirect_names_the_missing_header() {
    for (location, step) in [
        ("https://shop.example/in", "`x-forwarded-proto: https`"),
        ("http://shop.example/in", "as `host`"),
        ("https://shop.example/in/", "unless your proxy routes that URL"),
    ] {
        let worker = Worker::start(Answer::status(301).header("location", location)).await;
        let node = TestNode::start(config(&worker, json!({}))).await;
        node.accepted(b"{}").await;
        until(step, async || {
            node.ctl(&["--json", "attention"]).await.out.contains(step).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn send_explains_that_a_rejected_hook_lacks_the_public_host() {
    let worker = Worker::start(Answer::status(400)).await;
    let mut config = config(&worker, json!({}));
    merge(&mut config, json!({"history": {"retention_days": 1}}));
    let mut node = TestNode::start(config).await;

    until("send names the header", async || {
        cli(&node, &["send", "demo"]).await.err.contains("--header 'Host: ").then_some(())
    })
    .await;

    let down = nobody();
    node.configure(self::config(&worker, json!({"url": format!("http://{}/in", down.address)})));
    assert_eq!(cli(&node, &["ctl", "reload"]).await.code, Some(0));
    let told = until("send reports the refused connection", async || {
        Some(cli(&node, &["send", "demo"]).await.err).filter(|told| told.contains("refused"))
    })
    .await;
    assert!(!told.contains("public host"), "{told}");
}

#[tokio::test]
async fn a_worker_that_does_not_serve_the_public_host_is_no_success_and_the_step_names_the_key() {
    let of_caddy = || Answer::status(200).header("server", "Caddy");
    for (for_public_host, step) in [
        (Answer::status(404), "If it accepts only its own name"),
        (of_caddy(), "the worker's site in Caddy"),
    ] {
        let worker = Worker::deciding(move |seen| match seen.header("host").as_deref() {
            Some("shop.example") => for_public_host.clone(),
            Some("php.example") => of_caddy().header("content-type", "text/html"),
            _ => of_caddy(),
        })
        .await;
        let mut config = config(&worker, json!({"permanent_statuses": [404]}));
        merge(&mut config, json!({"history": {"retention_days": 1}}));
        let node = TestNode::start(config).await;

        // The successes of the test hooks must not suggest that the worker ignores the provider's hook on purpose.
        let hook =
            b"POST /webhooks/demo HTTP/1.1\r\nhost: shop.example\r\ncontent-length: 0\r\n\r\n";
        node.ask(hook).await.unwrap();
        for header in ["Host: php.example", "Host: localhost"] {
            cli(&node, &["send", "demo", "--header", header]).await;
        }
        node.drained().await;

        assert_eq!(node.counter("dead").await, 1);
        until(step, async || {
            node.ctl(&["--json", "attention"]).await.out.contains(step).then_some(())
        })
        .await;
    }
}
