//! Every way to remove a node gives the same answer to "is anything left?".

use ankusa_actors::model::fleet::Backlog;
use serde_json::{Value, json};

use super::{Fleet, assert_ends, ctl, drain, hurried, post, status_of, until};
use crate::common::http::request;
use crate::common::node::{run, sink};
use crate::common::worker::Worker;
use crate::common::{TestNode, Told};

/// GitHub's documented example of a signature.
const SECRET: &str = "It's a Secret to Everybody";
const BODY: &[u8] = b"Hello, World!";
const SIGNATURE: &str = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";

/// One row of the table. Each gets its own node, which has the row's name.
struct Leftover {
    name: &'static str,
    /// The start of a drain's advice, if the hook is left.
    advice: Option<&'static str>,
}

const TABLE: [Leftover; 6] = [
    Leftover { name: "dead", advice: Some("dead letters") },
    Leftover { name: "dismissed", advice: None },
    Leftover { name: "wrong-secret", advice: Some("quarantined hooks") },
    Leftover { name: "scanner", advice: None },
    Leftover { name: "paused-sink", advice: Some("deliveries to paused sinks") },
    Leftover { name: "paused-replay", advice: Some("a paused replay job") },
];

fn with_signed_source(worker: &Worker) -> Value {
    let verify = json!({"type": "github", "secret": "a-mistyped-secret-0123456789"});
    let signed =
        json!({"verify": verify, "on_verify_failure": "quarantine", "sinks": [sink(worker)]});
    json!({"sources": {"signed": signed}, "health": hurried()["health"]})
}

async fn add_dead_letter(node: &TestNode) {
    post(node, "acme/demo", "dead").await;
    until("a dead letter", async || (node.counter("dead").await == 1).then_some(())).await;
}

async fn dismiss_dead_letters(node: &TestNode) {
    let dismiss =
        async || node.ctl(&["attention", "dismiss", "dead_letters"]).await.code == Some(0);
    until("the dismissal", async || dismiss().await.then_some(())).await;
}

/// Delivers and archives `hooks` hooks, and starts their replay at one hook per second. Returns the job's id.
async fn start_slow_replay(node: &TestNode, hooks: usize) -> String {
    for _ in 0..hooks {
        post(node, "acme/demo", "replayed").await;
    }
    ctl(node, "archive flush").await;
    let start = "--json replays start archive --source demo --since 1h --rate 1 -y";
    let started = node.ctl(&start.split(' ').collect::<Vec<_>>()).await;
    started.value()["id"].as_str().unwrap_or_else(|| panic!("{started:?}")).to_owned()
}

/// Starts the node of a row, gives it the row's hook, and backs it up.
async fn start_with_leftover(fleet: &Fleet, name: &str) -> TestNode {
    let worker = if name == "paused-replay" { &fleet.up } else { &fleet.down };
    let node = fleet.start(name, worker, with_signed_source(worker)).await;
    match name {
        "dead" => add_dead_letter(&node).await,
        "dismissed" => {
            add_dead_letter(&node).await;
            dismiss_dead_letters(&node).await;
        }
        "wrong-secret" => {
            let signature = format!("sha256={}", "0".repeat(64));
            let headers = [("x-hub-signature-256", signature.as_str())];
            let hook = request("POST", "/webhooks/default/signed", &headers, b"{}");
            assert_eq!(node.ask(&hook).await.unwrap().status, 202);
        }
        "scanner" => post(&node, "default/signed", "junk").await,
        "paused-sink" => {
            ctl(&node, "sinks pause --source demo").await;
            post(&node, "acme/demo", "paused").await;
        }
        _paused_replay => {
            let job = start_slow_replay(&node, 60).await;
            ctl(&node, &format!("replays pause {job}")).await;
        }
    }
    ctl(&node, "backup now").await;
    node
}

async fn run_drain(host: &TestNode, args: &[&str]) -> Told {
    let mut command = host.command();
    command.args(["drain", "--config"]).arg(host.config_file()).args(args);
    run(command).await
}

#[track_caller]
fn assert_advice(row: &Leftover, told: &Told) {
    assert_eq!(told.code, Some(row.advice.is_some().into()), "{}: {told:?}", row.name);
    if let Some(advice) = row.advice {
        assert!(told.err.contains(&format!("still has {advice}")), "{}: {told:?}", row.name);
    }
}

/// Checks that `watcher` retires the row's node without force, unless its hook is left.
async fn assert_peer_verdict(watcher: &TestNode, row: &Leftover) {
    let retires = async || watcher.ctl(&["peers", "retire", row.name]).await.code == Some(0);
    if row.advice.is_none() {
        return until(row.name, async || retires().await.then_some(())).await;
    }

    let item = format!("peer_hooks_left:{}", row.name);
    let is_listed = async || watcher.ctl(&["--json", "attention"]).await.out.contains(&item);
    until(&item, async || is_listed().await.then_some(())).await;
    assert!(!retires().await, "{}", row.name);
}

#[tokio::test]
async fn a_rescue_and_a_drain_of_a_lost_node_agree_on_what_is_left() {
    let fleet = Fleet::new().await;
    for row in &TABLE {
        start_with_leftover(&fleet, row.name).await.kill();
    }

    let watcher = fleet.start("watcher", &fleet.up, with_signed_source(&fleet.up)).await;
    for row in &TABLE {
        assert_advice(row, &run_drain(&watcher, &["--node", row.name]).await);
    }
    for row in &TABLE {
        assert_peer_verdict(&watcher, row).await;
    }
}

#[tokio::test]
async fn a_scale_down_and_a_drain_of_its_volume_agree_on_what_is_left() {
    let fleet = Fleet::new().await;
    for row in &TABLE {
        let mut node = start_with_leftover(&fleet, row.name).await;

        // A stop that cannot count in time reports the store's contents, so the stop is repeated.
        until(row.name, async || {
            assert_eq!(node.stop().await, Some(0));
            let is_empty = status_of(&fleet, row.name).0.backlog == Some(Backlog::default());
            if is_empty == row.advice.is_none() {
                return Some(());
            }
            node.boot().await;
            None
        })
        .await;
        assert_advice(row, &run_drain(&node, &[]).await);

        // A dismissed dead letter is sent again, and may fail again.
        if row.name == "dismissed" {
            let told = run_drain(&node, &["--all"]).await;
            assert!(told.code == Some(0) && told.err.contains("1 dead letters"), "{told:?}");
        }
    }
}

#[tokio::test]
async fn many_unsigned_requests_are_left_until_their_source_has_verified_a_hook() {
    let fleet = Fleet::new().await;
    let mut config = with_signed_source(&fleet.up);
    config["sources"]["signed"]["verify"]["secret"] = json!(SECRET);
    let mut node = fleet.start("node-a", &fleet.up, config).await;
    for _ in 0..10 {
        post(&node, "default/signed", "unsigned").await;
    }
    assert_eq!(node.stop().await, Some(0));
    let unproven = Leftover { name: "unproven", advice: Some("quarantined hooks") };
    assert_advice(&unproven, &run_drain(&node, &[]).await);

    node.boot().await;
    let headers = [("x-hub-signature-256", SIGNATURE)];
    let hook = request("POST", "/webhooks/default/signed", &headers, BODY);
    assert_eq!(node.ask(&hook).await.unwrap().status, 201);
    assert_eq!(node.stop().await, Some(0));
    assert_advice(&Leftover { name: "proven", advice: None }, &run_drain(&node, &[]).await);
}

#[tokio::test]
async fn a_signed_request_of_a_stranger_is_left_once_it_verifies() {
    let fleet = Fleet::new().await;
    let mut config = with_signed_source(&fleet.up);
    config["http"] = json!({"trusted_proxies": ["127.0.0.1/32"]});
    let mut node = fleet.start("node-a", &fleet.up, config).await;
    let headers = [("x-hub-signature-256", SIGNATURE), ("x-forwarded-for", "198.51.100.7")];
    let hook = request("POST", "/webhooks/default/signed", &headers, BODY);
    assert_eq!(node.ask(&hook).await.unwrap().status, 202);
    assert_eq!(node.stop().await, Some(0));
    assert_advice(&Leftover { name: "unverified", advice: None }, &run_drain(&node, &[]).await);

    node.configure(json!({"sources": {"signed": {"verify": {"secret": SECRET}}}}));
    let verified = Leftover { name: "verified", advice: Some("quarantined hooks") };
    assert_advice(&verified, &run_drain(&node, &[]).await);
}

#[tokio::test]
async fn a_drain_finishes_a_running_replay_and_with_all_a_paused_one() {
    let fleet = Fleet::new().await;
    let mut node = fleet.start("node-a", &fleet.up, json!({})).await;
    let job = start_slow_replay(&node, 4).await;
    node.ctl(&["replays", "pause", &job]).await;
    assert_eq!(node.stop().await, Some(0));
    assert_eq!(run_drain(&node, &["--all"]).await.code, Some(0));
    assert_eq!(fleet.seen().len(), 2 * 4);

    node.boot().await;
    start_slow_replay(&node, 0).await;
    assert_eq!(node.stop().await, Some(0));
    assert_eq!(run_drain(&node, &[]).await.code, Some(0));
    assert_eq!(fleet.seen().len(), 3 * 4);
}

#[tokio::test]
async fn the_advised_command_sends_the_dead_and_waiting_hooks_of_a_renamed_sink() {
    let named = |name: &str, worker: &Worker| {
        let mut sink = sink(worker);
        sink["name"] = json!(name);
        json!({"sources": {"demo": {"sinks": [sink]}}, "health": hurried()["health"]})
    };
    let fleet = Fleet::new().await;
    let mut lost = fleet.start("node-a", &fleet.down, named("worker", &fleet.down)).await;
    add_dead_letter(&lost).await;
    post(&lost, "acme/demo", "waiting").await;
    ctl(&lost, "backup now").await;
    lost.kill();

    let peer = fleet.start("node-b", &fleet.up, named("billing", &fleet.up)).await;
    until("the advice", async || {
        let items = peer.ctl(&["--json", "attention"]).await.out.replace('\'', "");
        items.contains("drain --node node-a --all --renamed-sink worker=billing").then_some(())
    })
    .await;
    let sent = drain(&peer, &["--all", "--renamed-sink", "worker=billing"]).await;
    assert_ends(&sent, 0, &json!({"delivered": 2}));
    assert_eq!(fleet.seen(), ["dead", "waiting"]);
}

#[tokio::test]
async fn no_rename_is_advised_to_a_sink_that_the_hooks_already_had() {
    let fleet = Fleet::new().await;
    let mut sinks = [sink(&fleet.up), sink(&fleet.down)];
    sinks[0]["name"] = json!("worker");
    sinks[1]["name"] = json!("billing");
    let with_sinks = |sinks: &[Value]| json!({"sources": {"demo": {"sinks": sinks}}});
    let mut node = fleet.start("node-a", &fleet.up, with_sinks(&sinks)).await;
    add_dead_letter(&node).await;
    assert_eq!(node.stop().await, Some(0));

    node.configure(with_sinks(&sinks[..1]));
    let told = run_drain(&node, &[]).await;
    assert!(told.code == Some(1) && told.err.contains("billing=NEW"), "{told:?}");
}

#[tokio::test]
async fn a_stop_fails_for_its_caller_if_undelivered_hooks_are_only_on_the_volume() {
    let fleet = Fleet::new().await;
    let config = json!({"intake": {"when_down": "accept"}, "backup": {"final_timeout_ms": 1_000}});
    let mut node = fleet.start("node-a", &fleet.down, config).await;
    let away = node.path("away");
    std::fs::rename(fleet.bucket.path(), &away).unwrap();
    post(&node, "acme/demo", "only here").await;

    let stopped = node.ctl(&["stop", "--wait"]).await;
    let message = "only on this volume (undelivered: 1)";
    assert!(stopped.code == Some(1) && stopped.err.contains(message), "{stopped:?}");
    assert_eq!(node.exit().await.code(), Some(0));
    assert!(node.log().contains(message));

    std::fs::rename(&away, fleet.bucket.path()).unwrap();
    node.boot().await;
    let backed_up = async || node.ctl(&["backup", "now"]).await.code == Some(0);
    until("a backup", async || backed_up().await.then_some(())).await;
    assert_eq!(node.ctl(&["stop", "--wait"]).await.code, Some(0));
}

#[tokio::test]
async fn a_retirement_advises_a_drain_unless_the_node_has_reported_its_stop() {
    let fleet = Fleet::new().await;
    let config = || json!({"intake": {"when_down": "accept"}, "health": hurried()["health"]});
    let watcher = fleet.start("watcher", &fleet.up, config()).await;

    for (name, is_killed) in [("node-a", false), ("node-b", true)] {
        let mut node = fleet.start(name, &fleet.up, config()).await;
        ctl(&node, "backup now").await;
        let is_known =
            async || watcher.ctl(&["--json", "peers"]).await.out.contains(&format!("\"{name}\""));
        until(name, async || is_known().await.then_some(())).await;
        if is_killed {
            node.kill();
        } else {
            node.stop().await;
        }

        // The watcher may not have read the last status yet.
        until("the retirement", async || {
            let told = watcher.ctl(&["peers", "retire", name, "--force"]).await;
            (told.code == Some(0) && told.out.contains("`ankusa drain`") == is_killed).then_some(())
        })
        .await;
    }
}
