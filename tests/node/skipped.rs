//! A return to a snapshot of the whole machine: the node skips deliveries that its worker has lost.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::as_provider::cli;
use crate::common::node::{Told, run};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

const KIND: &str = "deliveries_skipped";

/// A node with backups, and the worker of all its sinks.
struct Machine {
    node: TestNode,
    worker: Worker,
    /// Until it is set, `/app` rejects the hook `dead`, and asks for a later retry of the hook `waiting`.
    is_repaired: Arc<AtomicBool>,
    /// The number of requests that the worker has lost, or that a test has checked.
    known_requests: usize,
    _bucket: tempfile::TempDir,
}

impl Machine {
    async fn start(config: impl FnOnce(&Worker, &Path) -> Value) -> Self {
        let is_repaired = Arc::new(AtomicBool::new(false));
        let accepts_all = Arc::clone(&is_repaired);
        let worker = Worker::deciding(move |seen| match &seen.body[..] {
            _ if seen.target != "/app" || accepts_all.load(Ordering::SeqCst) => Answer::status(200),
            b"dead" => Answer::status(410),
            b"waiting" => Answer::status(503).header("retry-after", "600"),
            _ => Answer::status(200),
        })
        .await;

        let bucket = tempfile::tempdir().unwrap();
        let mut node = TestNode::new(json!({
            "intake": {"node_id": "a"},
            "storage": {"type": "local", "local": {"root": bucket.path()}, "key_prefix": "a/"},
            "backup": {"enabled": true},
            "sources": {"demo": {"sinks": [sink(&worker, "app"), sink(&worker, "audit")]}},
        }));
        node.configure(config(&worker, bucket.path()));
        node.boot().await;
        Self { node, worker, is_repaired, known_requests: 0, _bucket: bucket }
    }

    async fn ctl(&self, command: &str) -> Told {
        let told = self.node.ctl(&Vec::from_iter(command.split(' '))).await;
        assert_eq!(told.code, Some(0), "{command}: {told:?}");
        told
    }

    async fn take_snapshot(&mut self) {
        assert_eq!(self.node.stop().await, Some(0));
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(self.node.path("data")).arg(self.node.path("snapshot"));
        assert_eq!(run(copy).await.code, Some(0));
        self.node.boot().await;
    }

    /// Takes a snapshot in which `/app` lacks a dead and a waiting hook, and delivers both. Returns the id of the dead one.
    async fn deliver_after_snapshot(&mut self) -> String {
        self.node.accepted(b"kept").await;
        let dead_id = self.node.accepted(b"dead").await;
        self.node.accepted(b"waiting").await;
        until("the attempts", async || (self.worker.seen().len() == 6).then_some(())).await;
        self.take_snapshot().await;

        self.is_repaired.store(true, Ordering::SeqCst);
        self.ctl("resend --outcome dead").await;
        self.ctl("resend --outcome retrying").await;
        dead_id
    }

    /// Leaves the node stopped.
    async fn return_to_snapshot(&mut self) {
        self.node.drained().await;
        assert_eq!(self.node.stop().await, Some(0));
        std::fs::remove_dir_all(self.node.path("data")).unwrap();
        std::fs::rename(self.node.path("snapshot"), self.node.path("data")).unwrap();
        self.known_requests = self.worker.seen().len();
    }

    /// Starts a store that may not be current, and therefore not ready.
    async fn start_again(&mut self) {
        self.node.spawn();
        let serves = async || {
            self.node.control("GET", "/v1/status").await.ok().filter(|it| it.status == 200)
        };
        until("the start", serves).await;
    }

    /// The node then finds the later hooks in the archive.
    async fn take_over(&self) {
        self.ctl("backup take-over").await;
        self.ctl("archive reconcile").await;
    }

    /// Returns the item, as the console gets it.
    async fn item(&self) -> Option<Value> {
        let list = self.node.admin("/v1/attention").await.value();
        list["items"].as_array()?.iter().find(|item| item["kind"] == KIND).cloned()
    }

    /// Waits until the item counts these deliveries, and returns the resend that the status prints.
    async fn command_for(&self, deliveries: u64) -> String {
        let item = until("the item", async || {
            self.item().await.filter(|item| item["hooks"] == deliveries)
        })
        .await;
        assert_eq!(item["severity"], "critical");

        let status = self.node.ctl(&["status", "--check"]).await;
        assert_eq!(status.code, Some(1), "{status:?}");
        let mut commands = status.out.split('`').filter_map(|it| it.strip_prefix("ankusa ctl "));
        commands.find(|command| command.starts_with("resend --skipped")).unwrap().to_owned()
    }

    /// Asserts that a search has the same outcome as the hook's page, and returns the sinks that the page marks as skipped.
    async fn open_skips(&self, id: &str) -> Vec<Value> {
        let hook = self.node.admin(&format!("/v1/hooks/{id}")).await.value();
        let outcome = hook["history"]["outcome"].as_str().unwrap();
        let found =
            self.ctl(&format!("search --key {id} --outcome {outcome} --json")).await.value();
        assert_eq!(found["hooks"][0]["id"], id);

        let deliveries = hook["history"]["deliveries"].as_array().unwrap().iter();
        let skips = deliveries.filter(|it| it["skipped"] == true).map(|it| it["sink"].clone());
        let skips = Vec::from_iter(skips);
        assert_eq!(outcome, if skips.is_empty() { "delivered" } else { "skipped" });
        skips
    }

    async fn until_no_item(&self) {
        until("the end of the item", async || self.item().await.is_none().then_some(())).await;
    }

    /// Returns the paths and bodies of the requests since the last call, sorted.
    async fn new_requests(&mut self) -> Vec<String> {
        self.node.drained().await;
        let seen = self.worker.seen().split_off(self.known_requests);
        self.known_requests += seen.len();

        let mut requests: Vec<_> = seen
            .iter()
            .map(|seen| format!("{} {}", seen.target, String::from_utf8_lossy(&seen.body)))
            .collect();
        requests.sort_unstable();
        requests
    }
}

fn sink(worker: &Worker, name: &str) -> Value {
    json!({"type": "http", "name": name, "url": worker.url(&format!("/{name}")), "allow_unsigned": true})
}

fn without_archive(bucket: &Path) -> Value {
    let store = json!({"type": "local", "local": {"root": bucket}});
    json!({
        "node": {"roles": ["edge", "dispatch"]},
        "backup": {"store": store},
        "sources": {"demo": {"tenant": "acme"}},
    })
}

#[tokio::test]
async fn the_printed_command_sends_each_skipped_delivery_once() {
    let mut machine = Machine::start(|_, _| json!({})).await;
    let dead_id = machine.deliver_after_snapshot().await;
    machine.node.accepted(b"later").await;
    machine.ctl("archive flush").await;
    machine.return_to_snapshot().await;

    machine.start_again().await;
    machine.command_for(2).await;
    assert_eq!(machine.open_skips(&dead_id).await, ["app"]);
    let text = machine.ctl(&format!("hook {dead_id}")).await.out;
    let outcomes = text.lines().filter_map(|line| line.strip_prefix("outcome ")).map(str::trim);
    assert_eq!(Vec::from_iter(outcomes), ["skipped", "skipped", "delivered"], "{text}");
    assert!(machine.new_requests().await.is_empty());

    machine.node.kill();
    machine.start_again().await;
    let command = machine.command_for(2).await;
    assert_eq!(command, "resend --skipped --source demo --sink app");
    machine.ctl(&command).await;
    machine.ctl(&command).await;
    assert_eq!(machine.new_requests().await, ["/app dead", "/app waiting"]);
    assert!(machine.open_skips(&dead_id).await.is_empty());
    machine.until_no_item().await;

    machine.take_over().await;
    let command = machine.command_for(2).await;
    machine.ctl(&command).await;
    assert_eq!(machine.new_requests().await, ["/app later", "/audit later"]);
    machine.until_no_item().await;
}

#[tokio::test]
async fn the_command_needs_neither_the_archive_nor_history() {
    let mut machine = Machine::start(|_, bucket| without_archive(bucket)).await;
    machine.deliver_after_snapshot().await;
    machine.return_to_snapshot().await;
    machine.start_again().await;
    machine.command_for(2).await;
    machine.ctl("backup take-over").await;

    assert_eq!(machine.node.stop().await, Some(0));
    machine.node.configure(json!({"history": false}));
    machine.start_again().await;
    let command = machine.command_for(2).await;
    machine.ctl(&command).await;
    machine.ctl(&command).await;
    assert_eq!(machine.new_requests().await, ["/app dead", "/app waiting"]);
}

#[tokio::test]
async fn an_erase_deletes_the_hooks_that_the_skips_keep() {
    let mut machine = Machine::start(|_, bucket| without_archive(bucket)).await;
    machine.deliver_after_snapshot().await;
    machine.return_to_snapshot().await;
    machine.start_again().await;
    machine.command_for(2).await;
    machine.ctl("backup take-over").await;

    assert_eq!(machine.node.stop().await, Some(0));
    machine.node.forget_source("demo");
    machine.node.boot().await;
    machine.ctl("tenants erase acme --yes").await;
    assert_eq!(machine.ctl("resend --skipped --json").await.value()["matched"], 0);
}

#[tokio::test]
async fn the_command_leaves_out_interactive_and_superseded_hooks() {
    let mut machine = Machine::start(|worker, _| {
        let mut deploy = sink(worker, "deploy");
        deploy["ordered"] = json!({"by": {"json": "ref"}, "latest": true});
        let slack = json!({
            "provider": "slack", "verify": {"secret": "s"}, "reply": {"within_ms": "50s"},
            "sinks": [sink(worker, "slack")],
        });
        json!({"sources": {"demo": {"sinks": [deploy]}, "slack": slack}})
    })
    .await;
    machine.take_snapshot().await;

    for push in [r#"{"ref":"main","n":1}"#, r#"{"ref":"main","n":2}"#] {
        machine.node.accepted(push.as_bytes()).await;
        machine.node.drained().await;
    }
    let body = machine.node.file("command.txt", "command=%2Frollback");
    let form = "content-type: application/x-www-form-urlencoded";
    let send = ["send", "slack", "--header", form, "--body", body.to_str().unwrap()];
    assert_eq!(cli(&machine.node, &send).await.code, Some(0));
    machine.ctl("archive flush").await;
    machine.return_to_snapshot().await;

    machine.start_again().await;
    machine.take_over().await;
    let told = machine.ctl(&machine.command_for(3).await).await;
    for reason in ["1 hook: interactive", "1 hook: superseded"] {
        assert!(told.err.contains(reason), "{told:?}");
    }
    assert_eq!(machine.new_requests().await, [r#"/deploy {"ref":"main","n":2}"#]);
    machine.until_no_item().await;
}

#[tokio::test]
async fn a_dismissed_sink_gets_its_skipped_deliveries_only_by_name() {
    let mut machine = Machine::start(|_, _| json!({})).await;
    machine.deliver_after_snapshot().await;
    let later_id = machine.node.accepted(b"later").await;
    machine.ctl("archive flush").await;
    machine.return_to_snapshot().await;
    machine.start_again().await;
    machine.take_over().await;
    machine.command_for(4).await;

    machine.ctl(&format!("attention dismiss {KIND}:demo/audit")).await;
    machine.ctl(&format!("resend {later_id} --sink app")).await;
    assert_eq!(machine.new_requests().await, ["/app later"]);
    machine.ctl(&machine.command_for(2).await).await;
    assert_eq!(machine.new_requests().await, ["/app dead", "/app waiting"]);
    machine.until_no_item().await;

    machine.ctl("resend --skipped --sink audit").await;
    assert_eq!(machine.new_requests().await, ["/audit later"]);

    let narrowed = machine.node.ctl(&["resend", "--skipped", "--outcome", "dead"]).await;
    assert!(narrowed.code != Some(0) && narrowed.err.contains("combined"), "{narrowed:?}");
}

#[tokio::test]
async fn a_later_snapshot_leaves_out_the_skips_that_were_dismissed_before_it() {
    let mut machine = Machine::start(|_, _| json!({})).await;
    machine.deliver_after_snapshot().await;
    machine.return_to_snapshot().await;
    machine.start_again().await;
    machine.take_over().await;
    machine.command_for(2).await;
    machine.ctl(&format!("attention dismiss {KIND}")).await;
    machine.until_no_item().await;

    machine.take_snapshot().await;
    machine.node.accepted(b"later").await;
    machine.ctl("archive flush").await;
    machine.return_to_snapshot().await;
    machine.start_again().await;
    machine.take_over().await;
    machine.ctl(&machine.command_for(2).await).await;
    assert_eq!(machine.new_requests().await, ["/app later", "/audit later"]);
}

#[tokio::test]
async fn the_skips_of_a_drain_are_no_item() {
    let mut machine = Machine::start(|_, _| json!({})).await;
    machine.deliver_after_snapshot().await;
    machine.return_to_snapshot().await;
    let drained = cli(&machine.node, &["drain", "--all", "--json"]).await;
    assert_eq!(drained.value()["skipped_deliveries"], 2, "{drained:?}");

    machine.start_again().await;
    let plan = machine.ctl("resend --skipped --json").await.value();
    assert!(plan["matched"] == 0 && machine.item().await.is_none(), "{plan}");
}
