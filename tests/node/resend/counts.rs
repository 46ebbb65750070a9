//! The counts of a job, which its dry run must predict.

use std::sync::Arc;

use ankusa_drills_proxy::free_port;
use serde_json::{Value, json};

use super::{Handlers, ctl, settle, start};
use crate::common::node::merge;
use crate::common::{TestNode, request, until};
use crate::pull::TOKEN;

/// Starts a node whose source `demo` has the sink `app`, which responds with `status` until the repair.
async fn with_sink(status: u16, keys: Value) -> (TestNode, Handlers) {
    let handlers = Handlers::start(Arc::default()).await;
    let mut sink = handlers.sink("demo", "app", status);
    merge(&mut sink, keys);
    (start(json!({"demo": {"sinks": [sink]}}), true).await, handlers)
}

/// Posts each body once the previous one is a dead letter, and returns their ids.
async fn dead_letters(node: &TestNode, bodies: &[&str]) -> Vec<String> {
    let mut ids = Vec::new();
    for body in bodies {
        let hook = request("POST", "/webhooks/demo", &[], body.as_bytes());
        ids.push(node.ask(&hook).await.unwrap().value()["id"].as_str().unwrap().to_owned());
        let dead = i64::try_from(ids.len()).unwrap();
        until("the dead letter", async || (node.counter("dead").await == dead).then_some(())).await;
    }
    ids
}

/// Runs a resend, checks that its dry run has had the same counts, and returns the job.
async fn resend(node: &TestNode, options: &str) -> Value {
    let plan = ctl(node, &format!("--json resend {options} --dry-run")).await.value();
    let told = ctl(node, &format!("--json resend {options}")).await;
    let job: Value = serde_json::from_str(&told.out).unwrap();

    let queued = plan["replay"].as_u64().unwrap() + plan["copy"].as_u64().unwrap();
    assert_eq!(
        [
            &json!(queued),
            &plan["queued_deliveries"],
            &plan["retry"],
            &plan["skipped_by"],
            &plan["still_waiting"]
        ],
        [
            &job["moved"],
            &job["queued_deliveries"],
            &job["retried"],
            &job["skipped_by"],
            &job["still_waiting"]
        ],
    );
    job
}

fn sent(job: &Value) -> Value {
    json!([job["moved"], job["retried"], job["skipped_by"]])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_purged_hook_is_neither_sent_nor_counted() {
    let (node, handlers) = with_sink(422, json!({})).await;
    let ids = dead_letters(&node, &["1", "2"]).await;
    assert_eq!(ctl(&node, &format!("purge --id {}", ids[0])).await.code, Some(0));
    handlers.repair();

    assert_eq!(sent(&resend(&node, "--since 1h").await), json!([1, 0, {"purged": 1}]));
    settle(&node).await;
    assert_eq!(handlers.runs("demo", "app"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn superseded_dead_letters_end_without_being_counted() {
    let (node, handlers) =
        with_sink(422, json!({"ordered": {"by": "source", "latest": true}})).await;
    dead_letters(&node, &["1", "2", "3"]).await;
    handlers.repair();

    assert_eq!(sent(&resend(&node, "--outcome dead").await), json!([1, 0, {"superseded": 2}]));
    node.drained().await;
    assert_eq!((handlers.runs("demo", "app"), node.counter("dead").await), (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_says_how_many_hooks_still_wait() {
    let waits = |delay, pause, rate_limit| json!({"delay": delay, "pause": pause, "rate_limit": rate_limit});

    let (node, _handlers) = with_sink(200, json!({"delay_ms": "1h"})).await;
    node.accepted(b"{}").await;
    let job = resend(&node, "--since 1h").await;
    assert_eq!(
        (sent(&job), &job["still_waiting"]),
        (json!([0, 0, {"delayed": 1}]), &waits(1, 0, 0))
    );

    let (mut node, handlers) = with_sink(422, json!({})).await;
    dead_letters(&node, &["1", "2", "3"]).await;
    ctl(&node, "sinks pause --source demo").await;
    assert_eq!(resend(&node, "--outcome dead").await["still_waiting"], waits(0, 3, 0));
    ctl(&node, "sinks resume --source demo").await;
    until("the dead letters", async || (node.counter("dead").await == 3).then_some(())).await;

    let mut limited = handlers.sink("demo", "app", 200);
    limited["rate_limit"] = json!({"rate": 0.001, "burst": 1});
    node.configure(json!({"sources": {"demo": {"sinks": [limited]}}}));
    node.config_file();
    assert_eq!(ctl(&node, "reload").await.code, Some(0));
    assert_eq!(resend(&node, "--outcome dead").await["still_waiting"], waits(0, 0, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_undecided_hook_supersedes_nothing_and_a_job_evaluates_its_filter_again() {
    let keys = json!({"filter": {"json.ref": "main"}, "ordered": {"by": "source", "latest": true}});
    let (mut node, handlers) = with_sink(422, keys).await;
    dead_letters(&node, &[r#"{"ref": "main"}"#, "<ref>wip</ref>"]).await;
    handlers.repair();

    assert_eq!(sent(&resend(&node, "--outcome dead").await), json!([1, 0, {"filter": 1}]));
    settle(&node).await;
    assert_eq!((handlers.runs("demo", "app"), node.counter("dead").await), (1, 1));

    node.configure(json!({"sources": {"demo": {"sinks": [handlers.sink("demo", "app", 200)]}}}));
    node.config_file();
    assert_eq!(ctl(&node, "reload").await.code, Some(0));
    assert_eq!(sent(&resend(&node, "--outcome dead").await), json!([1, 0, {}]));
    until("the delivery", async || (handlers.runs("demo", "app") == 2).then_some(())).await;
}

#[tokio::test]
async fn an_undecided_hook_never_enters_a_pull_queue() {
    let sink = json!({"type": "pull", "name": "queue", "filter": {"json.ref": "main"}});
    let tokens = json!([{"name": "ci", "token": TOKEN, "queues": ["demo/*"]}]);
    let pull = json!({"port": free_port(), "tokens": tokens});
    let node = TestNode::start(json!({"pull": pull, "sources": {"demo": {"sinks": [sink]}}})).await;
    dead_letters(&node, &["<ref>wip</ref>"]).await;
    assert_eq!(node.admin("/v1/dlq").await.value()["entries"][0]["reason_class"], "filter");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_counts_the_deliveries_of_two_sinks_and_those_that_a_pause_still_holds() {
    let handlers = Handlers::start(Arc::default()).await;
    let sinks = || ["app", "audit"].map(|name| handlers.sink("demo", name, 422));
    let node = start(json!({"demo": {"sinks": sinks()}}), true).await;

    // Two hooks have dead letters, and the third gets copies.
    node.accepted(b"1").await;
    node.accepted(b"2").await;
    until("the dead letters", async || (node.counter("dead").await == 4).then_some(())).await;
    handlers.repair();
    node.accepted(b"3").await;
    settle(&node).await;

    ctl(&node, "sinks pause --source demo --sink audit").await;
    let path = format!("/v1/replays/{}", resend(&node, "--since 1h").await["id"].as_str().unwrap());
    let counts_after = async |delivered: u64| {
        let read = async || {
            Some(node.admin(&path).await.value()).filter(|it| it["delivered"] == delivered)
        };
        let job = until("the deliveries", read).await;
        json!([
            job["moved"],
            job["still_waiting"]["pause"],
            job["queued_deliveries"],
            job["paused_deliveries"]
        ])
    };
    assert_eq!(counts_after(3).await, json!([3, 3, 6, 3]));

    // The pause has ended, although its deliveries fail again.
    handlers.sink("demo", "audit", 500);
    ctl(&node, "sinks resume --source demo --sink audit").await;
    assert_eq!(counts_after(3).await, json!([3, 0, 6, 0]));
}
