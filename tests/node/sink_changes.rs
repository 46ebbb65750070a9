//! Deliveries, dead letters, lanes and pauses follow their sinks when the list of sinks changes.

use serde_json::{Value, json};

use crate::common::node::{Told, merge, run, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, until};

async fn worker(status: u16) -> Worker {
    Worker::start(Answer::status(status)).await
}

fn with(worker: &Worker, keys: Value) -> Value {
    let mut sink = sink(worker);
    merge(&mut sink, keys);
    sink
}

fn sinks(sinks: &[Value]) -> Value {
    json!({"sources": {"demo": {"sinks": sinks}}, "dispatch": {"retry": {"max_attempts": 100_000}}})
}

/// The bodies that a worker has received. A delivery that a stop interrupts is repeated, and counts once.
fn bodies(worker: &Worker) -> Vec<String> {
    let text = |body: &[u8]| String::from_utf8_lossy(body).into_owned();
    let mut bodies: Vec<_> = worker.seen().iter().map(|seen| text(&seen.body)).collect();
    bodies.dedup();
    bodies
}

async fn until_received(worker: &Worker, count: usize) {
    until("the worker has its hooks", async || (bodies(worker).len() >= count).then_some(())).await;
}

async fn until_dead(node: &TestNode, count: i64) {
    until("the dead letters", async || (node.counter("dead").await == count).then_some(())).await;
}

async fn ctl(node: &TestNode, command: &str) {
    let told = node.ctl(&command.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(told.code, Some(0), "{told:?}");
}

async fn restart(node: &mut TestNode, list: &[Value]) {
    node.stop().await;
    node.configure(sinks(list));
    node.boot().await;
}

async fn reload(node: &mut TestNode, list: &[Value]) {
    node.configure(sinks(list));
    node.config_file();
    ctl(node, "reload").await;
}

/// Creates or replaces the source `acme.s`.
async fn put(node: &TestNode, sinks: &[Value], options: &[&str]) -> Told {
    let file = node.file("source.json", &json!({"sinks": sinks}).to_string());
    node.ctl(&[&["sources", "put", "acme", "s", file.to_str().unwrap()], options].concat()).await
}

#[tokio::test]
async fn a_backlog_keeps_its_sink_and_its_order_across_restarts_that_move_name_and_correct_it() {
    let (down, billing, mail) = (worker(503).await, worker(200).await, worker(200).await);
    let unnamed = with(&down, json!({"ordered": true}));
    let named = |worker, name| with(worker, json!({"ordered": true, "name": name}));
    let mut node = TestNode::start(sinks(&[unnamed.clone(), sink(&mail)])).await;
    node.accepted(b"1").await;
    until_received(&mail, 1).await;

    restart(&mut node, &[sink(&mail), unnamed]).await;
    node.accepted(b"2").await;
    until_received(&mail, 2).await;
    restart(&mut node, &[named(&down, "old"), sink(&mail)]).await;
    node.accepted(b"3").await;
    until_received(&mail, 3).await;
    assert_eq!(node.counter("lane_members").await, 2, "the later hooks wait behind the first");

    restart(&mut node, &[sink(&mail), named(&down, "new")]).await;
    restart(&mut node, &[sink(&mail), named(&billing, "new")]).await;
    node.drained().await;
    assert_eq!([bodies(&billing), bodies(&mail)], [["1", "2", "3"]; 2]);
}

#[tokio::test]
async fn a_pause_follows_its_sink_through_reloads_and_restarts() {
    let (paused, other) = (worker(200).await, worker(200).await);
    let named = |name| with(&paused, json!({"name": name}));
    let mut node = TestNode::start(sinks(&[sink(&paused), sink(&other)])).await;
    ctl(&node, "sinks pause --source demo --sink http:0").await;
    node.accepted(b"1").await;
    until_received(&other, 1).await;

    reload(&mut node, &[sink(&other), sink(&paused)]).await;
    node.accepted(b"2").await;
    until_received(&other, 2).await;
    restart(&mut node, &[named("old"), sink(&other)]).await;
    node.accepted(b"3").await;
    until_received(&other, 3).await;
    reload(&mut node, &[named("new"), sink(&other)]).await;
    node.accepted(b"4").await;
    until_received(&other, 4).await;
    assert_eq!(paused.seen().len(), 0);

    ctl(&node, "sinks resume --source demo --sink new").await;
    node.drained().await;
    assert_eq!((paused.seen().len(), bodies(&other).len()), (4, 4));
}

#[tokio::test]
async fn a_resend_after_a_move_repeats_only_the_delivery_that_failed() {
    let (rejecting, repaired, mail) = (worker(410).await, worker(200).await, worker(200).await);
    let mut node = TestNode::start(sinks(&[sink(&rejecting), sink(&mail)])).await;
    let id = node.accepted(b"1").await;
    until_dead(&node, 1).await;
    node.drained().await;

    reload(&mut node, &[sink(&mail), sink(&rejecting)]).await;
    reload(&mut node, &[sink(&mail), sink(&repaired)]).await;
    for (sink, outcome) in [("http:0", "delivered"), ("http:1", "dead")] {
        let found = node.ctl(&["search", "--sink", sink, "--outcome", outcome]).await;
        assert!(found.out.contains(&id), "{sink} is not {outcome}: {found:?}");
    }

    let resent = node.ctl(&["resend", &id]).await;
    assert!(
        resent.out.contains("http:0: nothing is sent, because the sink has the hook"),
        "{resent:?}"
    );
    until_received(&repaired, 1).await;
    node.drained().await;
    assert_eq!(mail.seen().len(), 1);
}

#[tokio::test]
async fn the_paused_delayed_and_retried_deliveries_of_removed_sinks_become_dead_letters() {
    const HOUR_MS: u64 = 3_600_000;
    let (kept, paused, delayed) = (worker(200).await, worker(200).await, worker(200).await);
    let failing = worker(500).await;
    let mut node = TestNode::start(sinks(&[
        sink(&paused),
        with(&delayed, json!({"delay_ms": HOUR_MS})),
        with(
            &failing,
            json!({"name": "failing", "retry": {"base_ms": HOUR_MS, "max_ms": HOUR_MS}}),
        ),
        sink(&kept),
    ]))
    .await;
    ctl(&node, "sinks pause --source demo --sink http:0").await;
    node.accepted(b"1").await;
    until_received(&failing, 1).await;
    until_received(&kept, 1).await;
    node.stop().await;

    node.configure(sinks(&[sink(&kept)]));
    let mut check = node.command();
    check.args(["check-config", "--config"]).arg(node.config_file());
    let warning = "deliveries of the previous sinks[0] to the dead-letter queue";
    assert!(run(check).await.err.contains(warning));
    node.boot().await;

    until_dead(&node, 3).await;
    until("the node needs attention", async || {
        node.admin("/v1/attention").await.text().contains("dead_letters").then_some(())
    })
    .await;
    node.accepted(b"2").await;
    node.drained().await;
    assert_eq!(bodies(&kept), ["1", "2"], "the pause has not passed to the next sink at http:0");
}

#[tokio::test]
async fn a_put_keeps_a_backlog_with_its_sink_and_needs_force_for_an_ambiguous_change() {
    let (down, mail, new) = (worker(503).await, worker(200).await, worker(200).await);
    let mut node = TestNode::new(sinks(&[sink(&mail)]));
    node.configure(json!({"source_store": {"type": "persistent"}}));
    node.boot().await;
    put(&node, &[sink(&down), sink(&mail)], &[]).await;
    node.post("/webhooks/acme.s", b"1").await.id();
    until_received(&mail, 1).await;
    assert_eq!(put(&node, &[sink(&mail), sink(&down)], &[]).await.code, Some(0));
    node.stop().await;
    node.boot().await;

    let ambiguous = [sink(&new), sink(&mail)];
    let refused = put(&node, &ambiguous, &[]).await;
    let rows = "1 pending delivery of the previous sinks[1]";
    assert!(refused.code == Some(1) && refused.err.contains(rows), "{refused:?}");

    assert_eq!(put(&node, &ambiguous, &["--force"]).await.code, Some(0));
    until_dead(&node, 1).await;
    assert_eq!((bodies(&mail).len(), new.seen().len()), (1, 0));
}

#[tokio::test]
async fn the_results_of_a_sink_move_with_it() {
    let (gone, mail) = (worker(410).await, worker(200).await);
    let mut node = TestNode::start(sinks(&[sink(&gone), sink(&mail)])).await;
    let has_failed = async |node: &TestNode| {
        let listed = node.admin("/v1/sinks").await.value();
        [0, 1].map(|at| !listed["sinks"][at]["last_error"].is_null())
    };
    node.accepted(b"1").await;
    until("the first fails", async || (has_failed(&node).await == [true, false]).then_some(()))
        .await;

    reload(&mut node, &[sink(&mail), sink(&gone)]).await;

    until("it is the second", async || (has_failed(&node).await == [false, true]).then_some(()))
        .await;
}

#[tokio::test]
async fn a_dry_run_counts_the_deliveries_that_a_change_would_end_and_changes_nothing() {
    const SOURCE: &str = "/v1/tenants/acme/sources/s";
    let (down, mail, new) = (worker(503).await, worker(200).await, worker(200).await);
    let mut node = TestNode::new(sinks(&[sink(&mail)]));
    node.configure(json!({"source_store": {"type": "persistent"}}));
    node.boot().await;

    // The fragment causes a warning for as long as the source has it.
    let mail_sink = with(&mail, json!({"url": mail.url("/hooks#part")}));
    let list = [sink(&down), mail_sink.clone()];
    let unborn = put(&node, &list, &["--dry-run"]).await;
    assert!(unborn.code == Some(0) && unborn.err.contains("is not sent"), "{unborn:?}");
    assert_eq!(node.admin(SOURCE).await.status, 404);
    put(&node, &list, &[]).await;
    for body in [b"1", b"2"] {
        node.post("/webhooks/acme.s", body).await.id();
    }
    let state = async || [node.admin(SOURCE).await.value(), node.admin("/v1/audit").await.value()];
    let before = state().await;

    let try_patch = async |patch: &Value, revision: &str| {
        let target = format!("{SOURCE}?dry_run=true");
        let headers = [("if-match", revision)];
        Client::once(node.admin_port, "PATCH", &target, &headers, &patch.to_string()).await
    };
    let ends =
        "this change moves 2 pending deliveries of the previous sinks[0] to the dead-letter queue";
    let disabled = with(&down, json!({"enabled": false}));
    for patch in [
        json!({"enabled": false}),
        json!({"sinks": [disabled, mail_sink]}),
        json!({"sinks": [mail_sink]}),
    ] {
        let source = try_patch(&patch, "\"1\"").await.value();
        assert!(source["warnings"].to_string().contains(ends), "{source}");
    }
    let harmless = json!({"expect_every_ms": 60_000});
    let mut expected = before[0].clone();
    merge(&mut expected, harmless.clone());
    assert_eq!(try_patch(&harmless, "\"1\"").await.value(), expected);
    assert_eq!(try_patch(&harmless, "\"2\"").await.status, 412);

    let ambiguous = [mail_sink, sink(&new)];
    let rejected = put(&node, &ambiguous, &["--dry-run"]).await;
    assert!(rejected.code == Some(1) && rejected.err.contains("or force"), "{rejected:?}");
    let forced = put(&node, &ambiguous, &["--dry-run", "--force"]).await;
    assert!(forced.code == Some(0) && forced.err.contains(ends), "{forced:?}");

    assert_eq!(state().await, before);
    assert_eq!(node.counter("dead").await, 0);
}
