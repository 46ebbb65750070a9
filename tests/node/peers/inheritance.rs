//! The segments that the heir of a peer includes, and the end of that.

use serde_json::json;

use super::{Fleet, ctl, post, until};
use crate::common::TestNode;

/// So many that a job at one hook per second is still running when it is paused.
const OWN_HOOKS: usize = 60;

async fn until_exported(node: &TestNode, hooks: usize) {
    until("the export has the expected hooks", async || {
        let export = node.ctl(&["export"]).await;
        (export.code == Some(0) && export.out.lines().count() == hooks).then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_heir_has_the_hooks_from_before_the_fleet_until_their_node_returns() {
    let fleet = Fleet::new().await;
    let hurried = json!({"health": {"late_after_ms": 9_000}});

    // A single node has no prefix and no intake log, and archives under the name of its host.
    let mut b = fleet.node("node-b", &fleet.up);
    b.configure(hurried.clone());
    b.configure(json!({"wal": {"type": "disk"}, "storage": {"key_prefix": ""}}));
    b.configure(json!({"intake": {"node_id": "host", "peers": false}}));
    b.boot().await;
    post(&b, "acme/demo", "single").await;
    ctl(&b, "archive flush").await;
    b.stop().await;

    b.configure(json!({"wal": {"type": "dual"}, "storage": {"key_prefix": "node-b/"}}));
    b.configure(json!({"intake": {"node_id": "node-b", "peers": true}}));
    b.boot().await;
    let a = fleet.start("node-a", &fleet.up, hurried).await;
    post(&b, "acme/demo", "joined").await;
    for _ in 0..OWN_HOOKS {
        post(&a, "acme/demo", "own").await;
    }
    fleet.sees("joined").await;
    b.stop().await;
    until_exported(&a, OWN_HOOKS + 2).await;

    // A paused job keeps the inherited rows in the catalogue, and no export or later job uses them.
    let job =
        a.ctl(&["--json", "replays", "start", "archive", "--since", "1h", "--rate", "1"]).await;
    let id = job.value()["id"].as_str().unwrap().to_owned();
    ctl(&a, &format!("replays pause {id}")).await;
    b.boot().await;
    until_exported(&a, OWN_HOOKS).await;

    let later = a.ctl(&["--json", "replays", "start", "archive", "--since", "2h", "--watch"]).await;
    assert_eq!(later.value()["total"], OWN_HOOKS, "{later:?}");
    let earlier = a.ctl(&["--json", "replays", "resume", &id, "--rate", "1000", "--watch"]).await;
    assert_eq!(earlier.value()["scanned"], OWN_HOOKS + 2, "{earlier:?}");
}
