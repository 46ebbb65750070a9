//! Each way in which a hook can end without a 2xx from its handler, against its row in `docs/reference/undelivered.md`.
//!
//! The binary has no sink that panics, so `actors/tests` covers that row. It also covers the attempt that lost writes cancel.

use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::keys::HookKey;
use ankusa_actors::ports::{Engine, Lane};
use ankusa_drills_proxy::free_port;
use ankusa_node::rocks::{RocksEngine, RocksOptions};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::common::node::merge;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, request, until};
use crate::pull::TOKEN;

const PAGE: &str = include_str!("../../docs/reference/undelivered.md");

/// The claims of one row of the page.
#[derive(Debug)]
struct PageRow {
    outcome: Option<&'static str>,
    reason: Option<&'static str>,
    item: Option<&'static str>,
    headline: &'static str,
    command: Option<&'static str>,
}

impl PageRow {
    fn of(way: &str) -> Self {
        let line = PAGE.lines().find(|line| line.starts_with(&format!("| {way} |"))).unwrap();
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [_, _way, _cause, history, status, headline, command, _] = cells[..] else {
            panic!("{line}")
        };
        let code = |cell: &'static str, index| cell.split('`').skip(1).step_by(2).nth(index);
        Self {
            outcome: code(history, 0),
            reason: code(history, 1),
            item: code(status, 0),
            headline,
            command: code(command, 0),
        }
    }
}

/// A node whose source `demo` has the sink `app`. The sink leads to `failing`, and after the repair to `working`.
struct Rig {
    node: TestNode,
    failing: Worker,
    working: Worker,
}

fn sink(name: &str, worker: &Worker) -> Value {
    json!({"type": "http", "name": name, "url": worker.url("/"), "allow_unsigned": true})
}

impl Rig {
    /// `sink_keys` are merged into the sink, and `node_keys` into the configuration.
    async fn start(answer: Answer, sink_keys: Value, node_keys: Value) -> Self {
        let failing = Worker::start(answer).await;
        let working = Worker::start(Answer::status(200)).await;
        let mut app = sink("app", &failing);
        merge(&mut app, sink_keys);

        let source = json!({"verify": {"type": "none"}, "sinks": [app]});
        let mut node = TestNode::new(json!({"sources": {"demo": source}}));
        node.configure(node_keys);
        node.boot().await;
        Self { node, failing, working }
    }

    /// Starts a node whose worker is down, and returns it with the id of a hook that waits.
    async fn with_waiting_hook() -> (Self, String) {
        let rig = Self::start(Answer::status(503), json!({}), json!({})).await;
        let id = rig.node.accepted(b"{}").await;
        (rig, id)
    }

    async fn ctl(&self, command: &str) -> String {
        let told = self.node.ctl(&Vec::from_iter(command.split(' '))).await;
        assert_eq!(told.code, Some(0), "{command}: {told:?}");
        told.out
    }

    async fn reload(&mut self, source_keys: Value) {
        self.node.configure(json!({"sources": {"demo": source_keys}}));
        self.node.config_file();
        self.ctl("reload").await;
    }

    /// Replaces or deletes the stored value of the first hook, after archiving it. Returns the previous value.
    async fn replace_stored_hook(&mut self, value: Option<&[u8]>) -> Vec<u8> {
        self.ctl("archive flush").await;
        self.node.signal(Signal::TERM);
        self.node.exit().await;

        let engine =
            RocksEngine::new(self.node.path("data/default/store"), RocksOptions::default());
        let store = engine.open().await.unwrap();
        let key = HookKey(Seq::FIRST).encode();
        let previous = store.get(Cf::Hooks, &key).unwrap().unwrap();
        let mut batch = Batch::default();
        match value {
            Some(value) => batch.put(Cf::Hooks, &key, value),
            None => batch.delete(Cf::Hooks, &key),
        }
        store.apply(batch, Lane::Commit).await.unwrap();
        engine.close(store).await;

        self.node.boot().await;
        previous
    }

    /// Returns the hook's entry in history, or null.
    async fn history(&self, id: &str) -> Value {
        self.node.ctl(&["search", id, "--json"]).await.value()["hooks"][0].clone()
    }

    /// Checks what history, the status and the console show for the hook.
    async fn shows(&self, row: &PageRow, id: &str) {
        until(&format!("history has {row:?}"), async || {
            (self.history(id).await["outcome"].as_str() == row.outcome).then_some(())
        })
        .await;
        if let Some(reason) = row.reason {
            let listed = self.ctl(&format!("dlq list --reason {reason} --json")).await;
            assert!(listed.contains("dead_lettered_at"), "{reason}: {listed}");
        }

        // The worker's own failure says nothing about the hook, and the disk of the test's host may be nearly full.
        until(&format!("the status has {row:?}"), async || {
            let list = self.node.admin("/v1/attention").await.value();
            let kinds = list["items"].as_array()?.iter().filter_map(|item| item["kind"].as_str());
            let kinds =
                Vec::from_iter(kinds.filter(|kind| !matches!(*kind, "sinks_failing" | "disk_low")));
            row.item.map_or(kinds.is_empty(), |kind| kinds.contains(&kind)).then_some(())
        })
        .await;

        // A hook's page selects its headline by one word of this response.
        let hook = self.node.admin(&format!("/v1/hooks/{id}")).await.value();
        let words = [&hook["error"], &hook["history"]["outcome"], &hook["location"]];
        let word = words.into_iter().find_map(Value::as_str).unwrap();
        let mut scripts = self.node.admin("/ui/views/hook.js").await.text();
        scripts += &self.node.admin("/ui/format.js").await.text();
        let headline = format!("'{}'", row.headline);
        let has_both = |line: &str| line.contains(&headline) && line.contains(word);
        assert!(scripts.lines().any(has_both), "{headline} is not the headline of {hook}");
    }

    /// Checks the row of `way`: what the node shows, and that the command delivers the hook once the source is repaired.
    async fn check(&mut self, way: &str, id: &str) {
        let repaired = json!({"sinks": [sink("app", &self.working)]});
        self.check_with_repair(way, id, repaired).await;
    }

    async fn check_with_repair(&mut self, way: &str, id: &str, source_keys: Value) {
        let row = PageRow::of(way);
        self.shows(&row, id).await;
        self.reload(source_keys).await;

        let Some(command) = row.command else {
            let told = self.node.ctl(&["resend", id]).await;
            return assert_eq!(told.code, Some(1), "{told:?}");
        };
        let command = command.replace("ankusa ctl ", "").replace("NAME", "new").replace("ID", id);
        self.ctl(&command).await;
        until("history shows the delivery", async || {
            let is_delivered = self.history(id).await["outcome"] == "delivered";
            (is_delivered && self.runs(id) > 0).then_some(())
        })
        .await;
        assert_eq!(self.runs(id), 1);
    }

    /// Counts the hook's requests to the working handler.
    fn runs(&self, id: &str) -> usize {
        let seen = self.working.seen();
        seen.iter().filter(|request| request.header("x-ankusa-id").as_deref() == Some(id)).count()
    }
}

/// Checks a way in which the first hook ends by itself.
async fn check_first_hook(way: &str, answer: Answer, sink_keys: Value, node_keys: Value) {
    let mut rig = Rig::start(answer, sink_keys, node_keys).await;
    let id = rig.node.accepted(br#"{"kind": "a"}"#).await;
    rig.check(way, &id).await;
}

fn of_source(keys: Value) -> Value {
    json!({"sources": {"demo": keys}})
}

fn interactive() -> Value {
    of_source(json!({"reply": {"within_ms": "50s", "interactive": {"json.kind": "a"}}}))
}

#[tokio::test]
async fn rejected() {
    check_first_hook("Rejected", Answer::status(410), json!({}), json!({})).await;
}

#[tokio::test]
async fn undecided() {
    let filter = json!({"filter": {"form.ref": "main"}});
    let mut rig = Rig::start(Answer::status(200), filter.clone(), json!({})).await;
    let id = rig.node.accepted(b"{}").await;

    // The command sends the hook although the filter stays.
    let mut app = sink("app", &rig.working);
    merge(&mut app, filter);
    rig.check_with_repair("Undecided", &id, json!({"sinks": [app]})).await;
    assert!(rig.failing.seen().is_empty());
}

#[tokio::test]
async fn out_of_retries() {
    let keys = json!({"retry": {"base_ms": 1, "max_attempts": 2}});
    check_first_hook("Out of retries", Answer::status(500), keys, json!({})).await;
}

#[tokio::test]
async fn timed_out() {
    let keys = json!({"timeout_ms": 50, "retry": {"max_attempts": 1}});
    check_first_hook("Timed out", Answer::never(), keys, json!({})).await;
}

#[tokio::test]
async fn cancelled() {
    let sink_keys = json!({"timeout_ms": "5m", "retry": {"max_attempts": 1}});
    let node_keys = json!({"dispatch": {"attempt_timeout_ms": "5s"}});
    check_first_hook("Cancelled", Answer::never(), sink_keys, node_keys).await;
}

#[tokio::test]
async fn template_failed() {
    let keys = json!({"transform": {"body": "{{ json.absent.field }}"}});
    check_first_hook("Template failed", Answer::status(200), keys, json!({})).await;
}

#[tokio::test]
async fn interactive_hook_failed() {
    let mut rig = Rig::start(Answer::status(500), json!({}), interactive()).await;
    let response = rig.node.post("/webhooks/demo", br#"{"kind": "a"}"#).await;
    assert_eq!(response.status, 502);
    rig.check("Interactive", response.value()["id"].as_str().unwrap()).await;
}

#[tokio::test]
async fn interactive_hook_interrupted() {
    let mut rig = Rig::start(Answer::never(), json!({"timeout_ms": "5m"}), interactive()).await;
    let mut provider = rig.node.client().await;
    provider.send(&request("POST", "/webhooks/demo", &[], br#"{"kind": "a"}"#)).await.unwrap();
    let running = until("the handler runs", async || rig.failing.seen().pop()).await;

    rig.node.kill();
    rig.node.boot().await;
    rig.check("Interactive", &running.header("x-ankusa-id").unwrap()).await;
}

#[tokio::test]
async fn disabled() {
    check_first_hook("Disabled", Answer::status(200), json!({"enabled": false}), json!({})).await;
}

#[tokio::test]
async fn sink_removed() {
    let (mut rig, id) = Rig::with_waiting_hook().await;
    let renamed = json!({"sinks": [sink("new", &rig.working)]});
    rig.reload(renamed.clone()).await;
    rig.check_with_repair("Sink removed", &id, renamed).await;
}

#[tokio::test]
async fn source_removed() {
    let (mut rig, id) = Rig::with_waiting_hook().await;
    let source = json!({"verify": {"type": "none"}, "sinks": [sink("app", &rig.working)]});
    rig.node.forget_source("demo");
    rig.node.configure(json!({"sources": {"renamed": source}}));
    rig.node.config_file();
    rig.ctl("reload").await;
    rig.check_with_repair("Source removed", &id, source).await;
}

#[tokio::test]
async fn damaged() {
    // The store returns a corrupt value as an empty one.
    let (mut rig, id) = Rig::with_waiting_hook().await;
    rig.replace_stored_hook(Some(b"")).await;
    rig.check("Damaged", &id).await;
}

#[tokio::test]
async fn damaged_and_then_restored() {
    let (mut rig, id) = Rig::with_waiting_hook().await;
    let intact = rig.replace_stored_hook(Some(b"")).await;
    rig.node.drained().await;
    rig.replace_stored_hook(Some(&intact)).await;
    rig.check("Damaged", &id).await;
    assert_eq!(rig.node.counter("dead").await, 0);
}

#[tokio::test]
async fn missing() {
    // A store that has deliveries but no hook at all does not open.
    let (mut rig, id) = Rig::with_waiting_hook().await;
    rig.node.accepted(b"another").await;
    rig.replace_stored_hook(None).await;
    rig.check("Missing", &id).await;
}

#[tokio::test]
async fn accepted_response() {
    let keys = json!({"accepted_responses": [{"status": 404, "contains": "no listener"}]});
    let mut rig = Rig::start(Answer::status(404).body("no listener"), keys, json!({})).await;
    let id = rig.node.accepted(b"{}").await;
    rig.check("Accepted response", &id).await;
    assert!(rig.ctl("search --status 404").await.contains(&id));
}

#[tokio::test]
async fn superseded() {
    let latest = json!({"ordered": {"by": {"json": "ref"}, "latest": true}});
    let mut rig = Rig::start(Answer::status(503), latest.clone(), json!({})).await;
    let older = rig.node.accepted(br#"{"ref": "main"}"#).await;
    let newer = rig.node.accepted(br#"{"ref": "main"}"#).await;

    let mut repaired = sink("app", &rig.working);
    merge(&mut repaired, latest);
    rig.check_with_repair("Superseded", &older, json!({"sinks": [repaired]})).await;
    assert_eq!(rig.history(&older).await["deliveries"][0]["superseded_by"], newer);
}

#[tokio::test]
async fn expired() {
    let queue = json!({"type": "pull", "name": "app", "expire_after_ms": 1_000});
    let mut node_keys = of_source(json!({"sinks": [queue]}));
    let tokens = json!([{"name": "ci", "token": TOKEN, "queues": ["demo/*"]}]);
    node_keys["pull"] = json!({"port": free_port(), "tokens": tokens});
    check_first_hook("Expired", Answer::never(), json!({}), node_keys).await;
}

#[tokio::test]
async fn evicted() {
    let node_keys = json!({"queue": {"dlq": {"max_rows": 1}}});
    let mut rig = Rig::start(Answer::status(410), json!({}), node_keys).await;
    let id = rig.node.accepted(b"first").await;
    rig.node.drained().await;
    rig.node.accepted(b"second").await;
    rig.ctl("archive flush").await;
    rig.check("Evicted", &id).await;
}

#[tokio::test]
async fn purged() {
    let (mut rig, id) = Rig::with_waiting_hook().await;
    rig.ctl(&format!("purge --id {id}")).await;
    rig.check("Purged", &id).await;
    assert!(rig.ctl("audit").await.contains("queue.purge"));
}

#[tokio::test]
async fn erased() {
    let mut node_keys = of_source(json!({"trust_url_tenant": true}));
    node_keys["http"] = json!({"routing": "tenant_path"});
    let mut rig = Rig::start(Answer::status(503), json!({}), node_keys).await;
    let id = rig.node.post("/webhooks/acme/demo", b"{}").await.id();
    rig.ctl("archive flush").await;
    rig.ctl("tenants erase acme").await;
    rig.check("Erased", &id).await;
    assert!(rig.ctl("audit").await.contains("tenant.erase"));
}

#[tokio::test]
async fn filtered() {
    let mut rig =
        Rig::start(Answer::never(), json!({"filter": {"json.kind": "b"}}), json!({})).await;
    let id = rig.node.post("/webhooks/demo", br#"{"kind": "a"}"#).await.value()["id"].take();
    rig.check("Filtered", id.as_str().unwrap()).await;
}

#[tokio::test]
async fn discarded() {
    let node_keys = of_source(json!({"unmatched": "discard"}));
    let mut rig =
        Rig::start(Answer::never(), json!({"filter": {"json.kind": "b"}}), node_keys).await;
    let id = rig.node.post("/webhooks/demo", br#"{"kind": "a"}"#).await.value()["id"].take();
    assert!(rig.ctl("status").await.contains("UNMATCHED DISCARDED"));
    rig.check("Discarded", id.as_str().unwrap()).await;
}

#[tokio::test]
async fn quarantined() {
    // The example of GitHub's documentation.
    const SECRET: &str = "It's a Secret to Everybody";
    const SIGNATURE: &str =
        "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";

    let verify = json!({"type": "github", "secret": "a mistyped secret"});
    let node_keys = of_source(json!({"verify": verify, "on_verify_failure": "quarantine"}));
    let mut rig = Rig::start(Answer::never(), json!({}), node_keys).await;
    let headers = [("x-hub-signature-256", SIGNATURE)];
    rig.node.ask(&request("POST", "/webhooks/demo", &headers, b"Hello, World!")).await.unwrap();
    let id = rig.node.admin("/v1/quarantine").await.value()["entries"][0]["id"].take();

    let repaired = json!({"verify": {"secret": SECRET}, "sinks": [sink("app", &rig.working)]});
    rig.check_with_repair("Quarantined", id.as_str().unwrap(), repaired).await;
}
