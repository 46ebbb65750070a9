//! A Slack app behind `provider: slack`. The timing of interactive hooks is simulated in `actors/tests/sim/replies`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::json;

use crate::as_provider::cli;
use crate::common::node::Told;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

async fn slack_node(worker: &Worker) -> TestNode {
    // A busy machine must not make a command late.
    let slack = json!({
        "provider": "slack", "verify": {"secret": "s"}, "reply": {"within_ms": "50s"},
        "sinks": [{"name": "app", "url": worker.url("/slack")}],
    });
    TestNode::start(json!({"sources": {"slack": slack}})).await
}

async fn send_command(node: &TestNode) -> Told {
    let body = node.file("command.txt", "command=%2Frollback");
    let form = "content-type: application/x-www-form-urlencoded";
    cli(node, &["send", "slack", "--header", form, "--body", body.to_str().unwrap()]).await
}

#[tokio::test]
async fn a_command_that_has_failed_runs_only_if_a_replay_names_it() {
    let status = Arc::new(AtomicU16::new(500));
    let current = Arc::clone(&status);
    let worker = Worker::deciding(move |_| Answer::status(current.load(Ordering::SeqCst))).await;
    let node = slack_node(&worker).await;

    let sent = send_command(&node).await;
    assert!(sent.code == Some(1) && sent.out.starts_with("502"), "{}{}", sent.out, sent.err);
    let id = worker.last().header("x-ankusa-id").unwrap();
    status.store(200, Ordering::SeqCst);

    let runs_after = async |command: &str| {
        let told = node.ctl(&Vec::from_iter(command.split(' '))).await;
        node.drained().await;
        (worker.seen().len() - 1, told.err)
    };
    let in_bulk = [
        "replays start search --source slack --sink app --yes",
        "replays start search --source slack --sink app --yes --job --watch",
        "replays start archive --source slack --since 1h --yes --watch",
    ];

    node.drained().await;
    for command in in_bulk.into_iter().chain(["dlq replay"]) {
        let (runs, notes) = runs_after(command).await;
        assert!(runs == 0 && notes.contains("interactive"), "{command}: {runs} {notes}");
    }
    assert_eq!(runs_after(&format!("dlq replay --id {id}")).await.0, 1);

    // The same holds for the copies of a command that has run.
    for command in in_bulk {
        let (runs, notes) = runs_after(command).await;
        assert!(runs == 1 && notes.contains("interactive"), "{command}: {runs} {notes}");
    }
    assert_eq!(runs_after(&format!("hook {id} --redeliver")).await.0, 2);
}

#[tokio::test]
async fn a_hook_that_bolt_declines_ends_quietly_and_send_shows_any_other_404() {
    let worker = Worker::deciding(|seen| match String::from_utf8_lossy(&seen.body) {
        body if body.contains("proxy") => Answer::status(404).body("no such site"),
        _ => Answer::status(404).body(r#"{"error": "unhandled request"}"#),
    })
    .await;
    let node = slack_node(&worker).await;

    // Slack would repeat an event after an error, whereas the user of a command should see one.
    assert!(cli(&node, &["send", "slack"]).await.out.starts_with("200"));
    assert!(send_command(&node).await.out.starts_with("502"));
    node.drained().await;
    assert_eq!((worker.seen().len(), node.counter("dead").await), (2, 0));
    // On the idle connection of the event, a command would fail if the handler closed it.
    assert_eq!(worker.connections(), 2);

    until("send shows the rejection", async || {
        let sent = cli(&node, &["send", "slack", "--body", r#"{"to": "proxy"}"#]).await;
        sent.err.contains("will retry: worker answered 404: no such site").then_some(())
    })
    .await;
}
