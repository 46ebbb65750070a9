//! The filters of the verbs that send hooks again, the warnings for those that match nothing, and the width of tables.

use ankusa_actors::model::input::format_instant;
use serde_json::json;

use super::on_terminal;
use crate::common::node::sink;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, Told, until};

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
        ("replays start dlq --source demo --sink serch", "sinks"),
        // An index needs --sinks, because a name can consist of digits.
        ("replays start dlq --source demo --sink 0", "sinks"),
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
        ("dlq replay --source dmeo", 0, "no dead letter matched"),
        ("dlq replay --sink serch --json", 0, r#"no sink "serch"; the nearest name is "search""#),
        ("dlq purge --source pen", 0, "no dead letter matched"),
        ("dlq list --source dmeo", 0, r#"no source "dmeo"; the nearest name is "demo""#),
        ("replays start dlq --source dmeo", 0, r#"the nearest name is "demo""#),
        ("retry --source dmeo", 1, r#"the nearest name is "demo""#),
        ("retry --source shop", 0, "no waiting delivery matched"),
        ("purge default --state inflight", 0, "no delivery matched"),
        ("quarantine purge --source demo", 0, "no quarantined hook matched"),
        ("quarantine release", 0, "every hook was skipped, so nothing was sent"),
        ("tenants erase Acme", 0, r#"tenant "Acme"; the nearest name is "acme""#),
        (one_day.as_str(), 0, "this range is one millisecond"),
        ("audit --action SOURCE.CREATED", 0, r#"the nearest name is "source.create""#),
        ("audit --actor sytem", 0, r#"the nearest name is "system""#),
        ("audit --tenant acne", 0, r#"no audit row of the tenant "acne""#),
        (put.as_str(), 0, "`tenant: acme` is ignored"),
        ("sources get blue order", 1, r#"the nearest name is "blue.orders""#),
    ] {
        let result = ctl(&node, line).await;
        assert!(result.code == Some(code) && result.err.contains(warning), "{line}: {result:?}");
    }
    assert_eq!(ctl(&node, "audit --action route.delete").await.err, "");
    assert_eq!(ctl(&node, "tenants erase blue").await.err, "");
    assert_eq!(node.counter("dead").await, 4);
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
    let source = json!({"dedupe": {"json": "id"}, "sinks": [delayed]});
    let node = TestNode::start(json!({"history": {}, "sources": {"demo": source}})).await;
    node.accepted(br#"{"id": "evt_1"}"#).await;
    node
}

#[tokio::test]
async fn a_resend_mentions_the_delay_that_only_a_retry_by_any_id_ends() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = with_delayed_hook(&worker).await;
    until("the resend mentions the delay", async || {
        let resent = ctl(&node, "resend --outcome pending").await;
        resent.out.contains("now, or when their sink's delay_ms ends").then_some(())
    })
    .await;

    let unknown = ctl(&node, "retry --id evt_2 --json").await;
    assert_eq!((unknown.code, &unknown.value()["error"]), (Some(1), &json!("hook_not_found")));
    assert_eq!(ctl(&node, "retry --id evt_1 --json").await.value()["made_due"], 1);
    node.drained().await;
}

#[tokio::test]
async fn a_lookup_and_the_former_name_of_a_sink_get_no_false_warning() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = with_delayed_hook(&worker).await;
    let found = ctl(&node, "search evt_1").await;
    assert!(found.err.starts_with("the search has stopped at the first match"), "{found:?}");

    let resent = ctl(&node, "resend --outcome dead --sink worker --to-sink billing").await;
    assert_eq!((resent.code, resent.err.as_str()), (Some(0), ""));
}

#[tokio::test]
async fn a_resend_reports_that_the_source_has_no_sinks() {
    let config = json!({"storage": {"type": "local"}, "sources": {"demo": {"sinks": []}}});
    let node = TestNode::start(config).await;
    let id = node.accepted(b"{}").await;
    let resent = ctl(&node, &format!("resend {id}")).await;
    assert!(resent.code == Some(1) && resent.out.contains("source has no sinks"), "{resent:?}");
}
