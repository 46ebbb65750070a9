//! The filters of the verbs that send hooks again, unknown names, the warnings for commands that match nothing, and the width of tables.

use ankusa_actors::model::input::format_instant;
use serde_json::json;

use super::on_terminal;
use crate::common::node::sink;
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, Told, until};

/// Starts a node whose source `demo` has two hooks, each dead for both sinks, and whose source `pen` has a quarantined one.
async fn filled(billing: &Worker, search: &Worker) -> (TestNode, String) {
    let named = |worker: &Worker, name: &str| {
        let mut sink = sink(worker);
        sink["name"] = json!(name);
        sink
    };
    let node = TestNode::start(json!({
        "sources": {
            "demo": {"sinks": [named(billing, "billing"), named(search, "search")]},
            "pen": {"verify": {"type": "github", "secret": "key"}, "on_verify_failure": "quarantine",
                "sinks": [{"type": "log"}]},
            "shop": {"tenant": "acme", "sinks": [{"type": "log"}]},
        },
        "source_store": {"type": "persistent"},
        "storage": {"type": "local", "roll_ms": 3_600_000},
    }))
    .await;
    node.accepted(b"{}").await;
    let id = node.accepted(b"{}").await;
    assert_eq!(node.post("/webhooks/pen", b"{}").await.status, 202);
    until("all are dead", async || (node.counter("dead").await == 4).then_some(())).await;
    (node, id)
}

async fn ctl(node: &TestNode, line: &str) -> Told {
    node.ctl(&line.split(' ').collect::<Vec<_>>()).await
}

#[tokio::test]
async fn every_replay_selects_a_sink_by_name_and_a_dry_run_counts() {
    let billing = Worker::start(Answer::status(422)).await;
    let search = Worker::start(Answer::status(422)).await;
    let (node, id) = filled(&billing, &search).await;
    for (line, matched) in [
        ("dlq replay".to_owned(), 4),
        ("dlq replay --sink http:1 --from 1h --to now".to_owned(), 2),
        (format!("dlq replay --sink search --id {id}"), 1),
        ("replays start dlq --source demo --sinks 0".to_owned(), 2),
        ("replays start archive --source demo --from 1h".to_owned(), 2),
        ("replays start archive --source shop --from 1h".to_owned(), 0),
        ("quarantine release".to_owned(), 1),
    ] {
        let plan = ctl(&node, &format!("{line} --dry-run --json")).await;
        assert_eq!((&plan.value()["matched"], plan.err.as_str()), (&json!(matched), ""), "{line}");
    }
    for (line, field) in [
        ("replays start archive", "from"),
        ("replays start dlq --tenant acme", "tenant"),
        ("replays start dlq --source demo --sinks serch", "sinks"),
    ] {
        let plan = ctl(&node, &format!("{line} --dry-run")).await;
        let warning = format!("would reject this: invalid_filter (field={field}");
        assert!(plan.code == Some(0) && plan.err.contains(&warning), "{plan:?}");
    }
    assert_eq!(ctl(&node, "replays start dlq --sinks 70000").await.code, Some(2));
    assert_eq!(node.admin("/v1/replays").await.value(), json!({"replays": []}));
    let now = ctl(&node, "replays start archive --from 1h --to now --dry-run --json").await;
    assert_eq!(now.value()["to"], "now", "the node's clock decides");
    let (mut attempts, mut dead) = (2, 4);
    for (line, sent, copies) in [
        ("dlq replay --sink search".to_owned(), 2, 0),
        ("replays start dlq --source demo --sink search --rate 6000/min".to_owned(), 2, 0),
        ("replays start archive --source demo --sink search --from 1h --to now".to_owned(), 2, 2),
        (format!("hook {id} --redeliver --sink search"), 1, 1),
    ] {
        let result = ctl(&node, &line).await;
        assert_eq!((result.code, result.err.as_str()), (Some(0), ""), "{line}");
        attempts += sent;
        dead += copies;
        until("they are dead again", async || {
            (search.seen().len() == attempts && node.counter("dead").await == dead).then_some(())
        })
        .await;
    }
    assert_eq!(billing.seen().len(), 2);
}

#[tokio::test]
async fn a_repeated_request_names_the_existing_job_and_its_end() {
    let worker = Worker::start(Answer::status(422)).await;
    let (node, _) = filled(&worker, &worker).await;
    // The job would take a minute.
    for _ in 0..60 {
        node.accepted(b"{}").await;
    }
    let line = "replays start archive --from 0 --rate 1 --json";
    let job = ctl(&node, line).await.value();
    ctl(&node, &format!("replays pause {}", job["id"].as_str().unwrap())).await;
    let again = ctl(&node, line).await;
    let end = format_instant(job["created_at"].as_u64().unwrap());
    assert!(again.err.contains(&format!("It is paused, and its range ends at {end}")), "{again:?}");
    assert_eq!((again.code, &again.value()["id"]), (Some(0), &job["id"]));
}

#[tokio::test]
async fn a_command_that_matches_nothing_warns_and_keeps_its_exit_code() {
    let worker = Worker::start(Answer::status(422)).await;
    let (node, _) = filled(&worker, &worker).await;
    let at = node.admin("/v1/dlq").await.value()["entries"][0]["received_at"].clone();
    let day = format_instant(at.as_u64().unwrap())[..10].to_owned();
    let file = node.file("source.yml", "tenant: acme\nsinks: [{type: log}]");
    let (one_day, put) = (
        format!("audit --since {day} --until {day}"),
        format!("sources put blue orders {}", file.display()),
    );
    for (line, code, warning) in [
        ("dlq replay --source shop", 0, "no dead letter matched"),
        ("dlq purge --source pen", 0, "no dead letter matched"),
        ("retry --source shop", 0, "no waiting delivery matched"),
        ("purge default --state inflight", 0, "no delivery matched"),
        ("quarantine purge --source demo", 0, "no quarantined hook matched"),
        ("quarantine release", 0, "every hook was skipped, so nothing was sent"),
        ("tenants erase Acme", 0, r#"unknown tenant "Acme"; known tenants: acme, "#),
        (one_day.as_str(), 0, "this range is one millisecond"),
        ("audit --action SOURCE.CREATED", 0, r#"the nearest name is "source.create""#),
        ("audit --actor sytem", 0, r#"the nearest name is "system""#),
        ("audit --tenant acne", 0, r#"no audit row of the tenant "acne""#),
        (put.as_str(), 0, "`tenant: acme` is ignored"),
        ("sources get blue order", 1, "known sources: blue.orders, "),
    ] {
        let result = ctl(&node, line).await;
        assert!(result.code == Some(code) && result.err.contains(warning), "{line}: {result:?}");
    }
    assert_eq!(ctl(&node, "audit --action route.delete").await.err, "");
    assert_eq!(ctl(&node, "tenants erase blue").await.err, "");
    assert_eq!(node.counter("dead").await, 4);
}

#[tokio::test]
async fn an_unknown_name_is_an_error_that_lists_the_known_ones() {
    const SOURCE: &str = r#"unknown source "dmeo"; known sources: demo, pen, shop"#;
    const SINK: &str = r#"unknown sink "serch"; known sinks: search, billing"#;
    const TENANT: &str = r#"unknown tenant "acne"; known tenants: acme, default"#;

    let worker = Worker::start(Answer::status(422)).await;
    let (node, id) = filled(&worker, &worker).await;
    for (line, error) in [
        ("search --source dmeo", SOURCE),
        ("export --tenant acne", TENANT),
        ("resend --source demo --outcome dead --to-sink serch", SINK),
        ("dlq replay --source demo --sink serch --dry-run", SINK),
        ("purge --source demo --sink serch --state dead", SINK),
        ("quarantine release --source dmeo", SOURCE),
        ("sinks pause --source dmeo", "known sources: demo"),
        // An index needs --sinks, because a name can consist of digits.
        ("replays start dlq --source demo --sink 0", r#"unknown sink "0""#),
    ] {
        let result = ctl(&node, line).await;
        assert!(result.code == Some(1) && result.err.contains(error), "{line}: {result:?}");
    }

    let of_hook = format!("/v1/hooks/{id}/resend?sink=serch&to_sink=billing");
    let job = r#"{"kind": "dlq", "source_id": "dmeo"}"#;
    for (method, target, body, error) in [
        ("GET", "/v1/history?text=a&source_id=dmeo", "", SOURCE),
        ("GET", "/v1/export?tenant_id=acne", "", TENANT),
        ("GET", "/v1/deliveries?source_id=demo&sink=serch", "", SINK),
        ("GET", "/v1/sinks?tenant_id=acne", "", TENANT),
        ("GET", "/v1/dlq?source_id=dmeo", "", SOURCE),
        ("DELETE", "/v1/dlq?tenant=acne", "", TENANT),
        ("POST", "/v1/dlq/replay?source_id=demo&sink=serch", "", SINK),
        ("POST", "/v1/tenants/default/purge?state=dead&source_id=dmeo", "", SOURCE),
        ("GET", "/v1/quarantine?source_id=dmeo", "", SOURCE),
        ("DELETE", "/v1/quarantine?source_id=dmeo", "", SOURCE),
        ("POST", "/v1/replays", job, SOURCE),
        ("POST", of_hook.as_str(), "", SINK),
    ] {
        let response = Client::once(node.admin_port, method, target, &[], body).await;
        assert_eq!(
            (response.status, &response.value()["message"]),
            (400, &json!(error)),
            "{target}"
        );
    }

    let lenient = [("prefer", "wait=1, handling=lenient")];
    let listed = Client::once(node.admin_port, "GET", "/v1/dlq?source_id=dmeo", &lenient, "").await;
    assert_eq!(listed.value()["entries"], json!([]));
}

#[tokio::test]
async fn a_removed_name_is_known_while_a_stored_hook_has_it() {
    let worker = Worker::start(Answer::status(200)).await;
    let rejecting = Worker::start(Answer::status(422)).await;
    let forged = json!({"type": "github", "secret": "key"});
    for (place, source, node_keys) in [
        ("queue", json!({"sinks": [sink(&rejecting)]}), json!({})),
        ("history", json!({"sinks": [sink(&worker)]}), json!({"history": true})),
        ("archive", json!({"sinks": [sink(&worker)]}), json!({"storage": {"type": "local"}})),
        (
            "quarantine",
            json!({"verify": forged, "on_verify_failure": "quarantine", "sinks": [sink(&worker)]}),
            json!({}),
        ),
    ] {
        let mut node = TestNode::new(json!({"history": false, "sources": {"old": source}}));
        node.configure(node_keys);
        node.boot().await;
        node.post("/webhooks/old", b"{}").await;
        until("the attempt", async || {
            (node.counter("pending").await + node.counter("inflight").await == 0).then_some(())
        })
        .await;
        ctl(&node, "archive flush").await;

        node.configure(json!({"sources": {"old": null, "new": {"sinks": [{"type": "log"}]}}}));
        node.config_file();
        assert_eq!(ctl(&node, "reload").await.code, Some(0));
        assert_eq!(node.admin("/v1/dlq?source_id=old").await.status, 200, "{place}");

        let has_sinks = matches!(place, "queue" | "history");
        let of_sink = node.admin("/v1/deliveries?sink=http:0").await;
        assert!(!has_sinks || of_sink.status == 200, "{place}");
    }
}

#[tokio::test]
async fn a_table_fits_a_terminal_and_a_pipe_gets_all_of_it() {
    let worker = Worker::start(Answer::status(422)).await;
    let (node, id) = filled(&worker, &worker).await;
    let line =
        format!("version; stty rows 24 cols 80; '{}' ctl dlq list", env!("CARGO_BIN_EXE_ankusa"));
    let (_, screen) = on_terminal(&node, &line, "").await;
    assert!(screen.lines().all(|line| line.chars().count() <= 80), "{screen}");
    assert!(screen.contains(&id) && screen.contains("REASON"), "{screen}");
    assert!(ctl(&node, "dlq list").await.out.contains("CONTENT TYPE"));
}

/// Starts a node with history, whose only hook has the event id `evt_1` and waits for the delay of the sink `billing`.
async fn with_delayed_hook(worker: &Worker) -> TestNode {
    let mut delayed = sink(worker);
    delayed["name"] = json!("billing");
    delayed["delay_ms"] = json!(3_600_000);
    let source = json!({"dedupe": "stripe", "sinks": [delayed]});
    let node = TestNode::start(json!({"history": {}, "sources": {"demo": source}})).await;
    node.accepted(br#"{"id": "evt_1"}"#).await;
    node
}

#[tokio::test]
async fn a_resend_mentions_the_delay_that_only_a_retry_by_any_id_ends() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = with_delayed_hook(&worker).await;
    let resent = ctl(&node, "resend --outcome pending").await;
    assert!(resent.out.contains("Still waiting: 1 hook for a sink's delay_ms."), "{resent:?}");

    let unknown = ctl(&node, "retry --id evt_2 --json").await;
    assert_eq!((unknown.code, &unknown.value()["error"]), (Some(1), &json!("hook_not_found")));
    assert_eq!(ctl(&node, "retry --id evt_1 --json").await.value()["made_due"], 1);
    node.drained().await;
}

#[tokio::test]
async fn a_lookup_gets_no_false_warning() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = with_delayed_hook(&worker).await;
    let found = ctl(&node, "search evt_1").await;
    assert!(found.err.starts_with("the search has stopped at the first match"), "{found:?}");
}

#[tokio::test]
async fn a_resend_reports_that_the_source_has_no_sinks() {
    let config = json!({"storage": {"type": "local"}, "sources": {"demo": {"sinks": []}}});
    let node = TestNode::start(config).await;
    let id = node.accepted(b"{}").await;
    let resent = ctl(&node, &format!("resend {id}")).await;
    assert!(resent.code == Some(1) && resent.out.contains("source has no sinks"), "{resent:?}");
}
