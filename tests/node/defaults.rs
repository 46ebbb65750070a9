//! The defaults on a running node. `tests/config` has their rules.

mod changes;

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};

use crate::common::node::run;
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, request, until};

/// Makes `file` the node's file, and reloads it.
async fn reload(node: &TestNode, file: &Value) -> Value {
    node.file("ankusa.yml", &file.to_string());
    node.control("POST", "/v1/config/reload").await.unwrap().value()
}

#[tokio::test]
async fn a_backlog_survives_a_reload_that_adds_provider_and_one_that_removes_it() {
    let status = Arc::new(AtomicU16::new(503));
    let current = Arc::clone(&status);
    let worker = Worker::deciding(move |_| Answer::status(current.load(Ordering::SeqCst))).await;

    let node = TestNode::demo(&worker).await;
    let plain: Value =
        serde_saphyr::from_str(&std::fs::read_to_string(node.config_file()).unwrap()).unwrap();
    let mut with_provider = plain.clone();
    with_provider["sources"]["demo"]["provider"] = json!("none");

    node.accepted(b"before").await;
    for (file, body) in [(&with_provider, "with"), (&plain, "after")] {
        assert_eq!(reload(&node, file).await["changed"], json!(["sources.demo"]));
        node.accepted(body.as_bytes()).await;
    }

    let failed = worker.seen().len();
    status.store(200, Ordering::SeqCst);
    node.drained().await;
    let seen = worker.seen().split_off(failed);
    for body in ["before", "with", "after"] {
        assert!(seen.iter().any(|request| request.body == body), "{body}");
    }
    assert_eq!(node.admin("/v1/dlq").await.value()["entries"], json!([]));
}

#[tokio::test]
async fn a_provider_that_is_not_listed_reads_the_word_of_its_handler() {
    let worker = Worker::start(Answer::status(200).body("TSOK")).await;
    // A busy machine must not make the reply late.
    let shop = json!({"provider": "none", "reply": {"within_ms": "60s"}, "sinks": [{"url": worker.url("/in")}]});
    let mut quick = shop.clone();
    quick.as_object_mut().unwrap().remove("reply");
    let node = TestNode::start(json!({"sources": {"shop": shop, "quick": quick}})).await;

    let answer = node.post("/webhooks/shop", b"txaction=paid").await;
    assert_eq!((answer.status, answer.text().as_str()), (200, "TSOK"));

    let checked = node.get("/webhooks/quick").await;
    assert_eq!(checked.status, 404);
    assert!(checked.text().contains("methods: [POST, GET] and reply"), "{checked:?}");
    assert_eq!(worker.seen().len(), 1);
}

#[tokio::test]
async fn a_runtime_source_is_stored_with_its_defaults_and_they_reveal_no_stored_secret() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = TestNode::start(json!({"source_store": {"type": "persistent"}})).await;
    let admin = async |method: &str, name: &str, body: Value| {
        let target = format!("/v1/tenants/acme/sources{name}");
        Client::once(node.admin_port, method, &target, &[], &body.to_string()).await
    };
    let gitlab = |verify: Value, path: &str| json!({"name": "ci", "provider": "gitlab", "verify": verify, "sinks": [{"url": worker.url(path)}]});

    let created = admin("POST", "", gitlab(json!({"secret": "the-token"}), "/in")).await;
    assert_eq!(created.status, 201, "{created:?}");
    let shown = created.value();
    assert_eq!(
        (&shown["provider"], &shown["on_verify_failure"]),
        (&Value::Null, &json!("quarantine"))
    );

    let hook = request("POST", "/webhooks/acme.ci", &[("x-gitlab-token", "the-token")], b"{}");
    assert_eq!(node.ask(&hook).await.unwrap().status, 201);
    let seen = until("the hook is delivered", async || worker.seen().pop()).await;
    assert_eq!(seen.header("x-gitlab-token").as_deref(), Some("the-token"));

    // The default `as_provider` would send the token to a server that the caller has chosen.
    let stolen = admin("PUT", "/ci", gitlab(shown["verify"].clone(), "/elsewhere")).await;
    assert!(stolen.status == 400 && stolen.text().contains("verify.secret"), "{stolen:?}");
}

#[tokio::test]
async fn the_steps_for_a_new_source_have_its_provider_and_the_missing_egress_rules() {
    let target = "/v1/providers?provider=github&worker=https://10.1.2.3/in";
    let rules = json!(r#"egress: {allow: ["10.1.2.3"]}"#);

    let node = TestNode::start(json!({"egress": {"allow_private": false}})).await;
    let source = node.admin(target).await.value()["source"].take();
    assert!(source["text"].as_str().unwrap().contains("provider: github"), "{source}");
    assert_eq!(source["egress"], rules);
}

#[tokio::test]
async fn a_mail_above_the_limit_of_the_port_reaches_the_handler() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = TestNode::demo(&worker).await;
    let mail = vec![b'm'; 29_000_000];

    node.accepted(&mail).await;

    let seen = until("the mail is delivered", async || worker.seen().pop()).await;
    assert!(seen.body == mail);
}

#[tokio::test]
async fn the_data_directory_follows_the_file_unless_only_the_working_directory_has_its_store() {
    let node = TestNode::new(json!({}));
    let root = node.path("").canonicalize().unwrap();
    let create = |path: &str| std::fs::create_dir_all(root.join(path)).unwrap();
    create("own");
    create("shell");
    node.file("own/ankusa.yml", "");
    let load = async || {
        let mut command = node.command();
        command.current_dir(root.join("shell")).args([
            "print-config",
            "--config",
            "../own/ankusa.yml",
        ]);
        run(command).await
    };
    let data_dir = async || load().await.value()["node"]["data_dir"].take();
    assert_eq!(data_dir().await, json!(root.join("own/data")));

    // An earlier release has left its store in the working directory.
    create("shell/data/default/store");
    assert_eq!(data_dir().await, "./data");

    create("own/data/default/store");
    let refused = load().await;
    assert!(refused.code == Some(78) && refused.err.contains("node.data_dir: both"), "{refused:?}");

    // The store of another node is never taken.
    node.file("shell/other.yml", "");
    let origin = json!({"file": root.join("shell/other.yml")});
    node.file("shell/data/default/origin.v1.json", &origin.to_string());
    assert_eq!(data_dir().await, json!(root.join("own/data")));
}

#[tokio::test]
async fn a_start_and_a_command_find_the_store_from_any_directory() {
    let mut node = TestNode::new(
        json!({"node": {"data_dir": "data"}, "sources": {"demo": {"sinks": [{"type": "log"}]}}}),
    );
    let elsewhere = tempfile::tempdir().unwrap();
    let from_elsewhere = |node: &TestNode| {
        let mut command = node.command();
        command.current_dir(elsewhere.path());
        command
    };

    node.spawn_as(from_elsewhere(&node));
    node.until_ready().await;

    let mut status = from_elsewhere(&node);
    status.args(["ctl", "--config"]).arg(node.config_file()).arg("status");
    assert_eq!(run(status).await.code, Some(0));
    assert!(node.path("data/default/store/CURRENT").exists());
    assert_eq!(std::fs::read_dir(elsewhere.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_store_under_an_earlier_working_directory_is_found_from_any_other_after_one_start() {
    let mut node = TestNode::new(
        json!({"node": {"data_dir": "data"}, "sources": {"demo": {"sinks": [{"type": "log"}]}}}),
    );
    let [earlier, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let instance_dir = earlier.path().canonicalize().unwrap().join("data/default");
    std::fs::create_dir_all(instance_dir.join("store")).unwrap();

    for directory in [&earlier, &other, &earlier] {
        let mut command = node.command();
        command.current_dir(directory.path());
        node.spawn_as(command);
        node.until_ready().await;
        assert_eq!(node.path("data/default").canonicalize().unwrap(), instance_dir);

        let reloaded = node.ctl(&["reload"]).await;
        assert_eq!(reloaded.code, Some(0), "{reloaded:?}");
        node.stop().await;
    }
}
