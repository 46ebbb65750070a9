//! The log in a bucket, health rows, overflow queues and unfit hooks that release 0189cf43 stored. `tests/fixtures/README.md` lists
//! the content.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use ankusa_actors::model::digest::sha256_hex;
use serde_json::{Value, json};

use crate::common::node::{Told, run};
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, until};
use crate::pull::TOKEN;
use crate::released_queues::{CENTURY_DAYS, KEK, assert_contains, text, unpack};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/log-0189cf43.tar.gz");
const OLDEST_BACKUP: &str = "01MB4R52TTF0HJJYW5MD1EJ000";
const LATEST_BACKUP: &str = "01MB4R59WB3BZTQXW8DPGN4000";

/// The Unix time of a day before the first hook.
const SINCE_S: u64 = 1_798_590_000;
pub const DEDUPE_S: u64 = 366 * 86_400;

/// The kinds of item that report data which is missing or unreadable.
const ALARMS: &str = "intake_gap restore_needs_resend restore_unsure store_replaced archive_missing backup_key_missing \
                      hooks_missing hooks_damaged health_unknown source_unreadable";

/// Runs a command that must succeed, with the node's configuration.
pub async fn ankusa(node: &TestNode, words: &str) -> Told {
    let mut command = node.command();
    command.args(words.split(' ')).env("ANKUSA_CONFIG", node.config_file());
    let result = run(command).await;
    assert_eq!(result.code, Some(0), "{words}: {result:?}");
    result
}

/// Asserts that the node can archive its data and back it up, and reports none as missing.
pub async fn assert_intact(node: &TestNode) {
    for command in ["recount", "archive flush", "archive verify", "backup now", "backup verify"] {
        ankusa(node, &format!("ctl {command}")).await;
    }
    for item in node.admin("/v1/attention").await.value()["items"].as_array().unwrap() {
        assert!(ALARMS.split(' ').all(|kind| item["kind"] != kind), "{item}");
    }
}

/// The release's configuration, with the filters and the provider's secret corrected.
fn configuration(node: &TestNode, worker: &Worker) -> Value {
    let sink = |name: &str| json!({"type": "http", "name": name, "url": worker.url(&format!("/{name}")), "allow_unsigned": true});
    let with = |name: &str, key: &str, value: Value| {
        let mut sink = sink(name);
        sink[key] = value;
        sink
    };
    let bugs = |name| with(name, "filter", json!({"json.labels[*].name": "bug"}));
    let side = |name, side: u8| with(name, "filter", json!({"json.side": side}));
    let (github, retained) = (
        json!({"type": "github", "secret": "fixture-provider-secret"}),
        json!({"retention_days": CENTURY_DAYS}),
    );
    let sources = json!({
        "plain": {"dedupe": {"header": "x-event", "ttl_seconds": DEDUPE_S}, "sinks": [sink("plain")]},
        "slow": {"sinks": [with("slow", "concurrency", json!(1))]},
        "lanes": {"sinks": [with("lanes", "ordered", json!({"by": {"header": "x-lane"}}))]},
        // Each filter now selects the hooks of the other sink. A stored hook must keep its selection.
        "chosen": {"sinks": [side("right", 0), side("left", 1)]},
        "shapes": {"sinks": [sink("every"), bugs("bugs")]},
        "strict": {"unmatched": "discard", "sinks": [bugs("strict")]},
        "signed": {"verify": github, "on_verify_failure": "quarantine", "sinks": [sink("signed")]},
        "locked": {"verify": {"type": "github", "secret": "fixture-next-secret"}, "sinks": [sink("locked")]},
        "laptop": {"sinks": [{"type": "pull", "name": "queue", "expire_after_ms": 1000}]},
        "done": {"sinks": [sink("done")]}, "dead": {"sinks": [sink("dead")]}, "dismissed": {"sinks": [sink("dismissed")]},
    });
    let keys = ["fixture-next-signing-key-0123456789", "fixture-backup-signing-key-0123456789"];
    json!({
        "node": {"roles": ["edge", "dispatch", "storage"]},
        "wal": {"type": "dual"},
        "intake": {"type": "bucket", "node_id": "fixture", "publish_timeout_ms": 14_000},
        "source_store": {"type": "persistent"},
        "secrets": {"kek": KEK},
        "dispatch": {"max_inflight": 64},
        "storage": {
            "type": "local", "local": {"root": node.path("bucket")}, "key_prefix": "fixture/",
            "catalogue_retention_days": CENTURY_DAYS,
        },
        "backup": {"enabled": true, "interval_ms": "1d", "keep": 1, "keep_days": 7, "signing_key": keys},
        "queue": {"dlq": retained}, "audit": retained, "history": retained, "quarantine": retained,
        "pull": {"port": node.routes_port, "tokens": [{"name": "ci", "token": TOKEN, "queues": ["*"]}]},
        "sources": sources,
    })
}

/// A node on a copy of the fixture, and a worker with a path for each sink.
struct Released {
    node: TestNode,
    worker: Worker,
    expected: Value,
}

impl Released {
    async fn unpack(members: &[&str]) -> Self {
        let (mut node, worker) =
            (TestNode::new(json!({})), Worker::deciding(|_| Answer::status(204)).await);
        let expected = unpack(FIXTURE, members, &node);
        node.configure(configuration(&node, &worker));
        Self { node, worker, expected }
    }

    fn hooks(&self) -> impl Iterator<Item = &Value> {
        self.expected["hooks"].as_array().unwrap().iter()
    }

    async fn list(&self, target: &str, member: &str) -> Vec<Value> {
        self.node.admin(target).await.value()[member].as_array().unwrap().clone()
    }

    async fn post(&self, target: &str, body: &str) {
        let response = Client::once(self.node.admin_port, "POST", target, &[], body).await;
        assert!(response.status < 300, "{}", response.text());
    }

    /// Waits until each hook for which `sink_of` names a sink has reached it.
    async fn until_delivered(&self, what: &str, sink_of: impl Fn(&Value) -> Option<&str>) {
        let wanted =
            |hook: &Value| Some((format!("/{}", sink_of(hook)?), text(&hook["headers"]["x-mark"])));
        let wanted: BTreeSet<_> = self.hooks().filter_map(wanted).collect();
        assert!(!wanted.is_empty());
        until(what, async || {
            let seen = self
                .worker
                .seen()
                .into_iter()
                .map(|it| (it.target.clone(), it.header("x-mark").unwrap()));
            wanted.is_subset(&seen.collect()).then_some(())
        })
        .await;
    }

    async fn assert_reports(&self) {
        let history = self.list("/v1/history?limit=1000", "hooks").await;
        for hook in self.hooks().filter(|hook| hook["source"] != "signed") {
            assert!(history.iter().any(|row| row["id"] == hook["id"]), "{hook}");
        }
        until("the losses and the rejected requests are reported", async || {
            let items = self.list("/v1/attention", "items").await;
            // An item has its number of hooks only in its title.
            let count = |item: &Value| {
                text(&item["title"]).split(' ').find_map(|it| it.parse::<u64>().ok())
            };
            let losses = ["hooks_expired", "hooks_misfiltered", "dead_letters"].map(|kind| {
                items.iter().filter(|it| it["kind"] == kind).filter_map(count).sum::<u64>()
            });
            let is_locked =
                |it: &Value| it["kind"] == "source_accepting_none" && it["source_id"] == "locked";
            (json!(losses) == self.expected["losses"] && items.iter().any(is_locked)).then_some(())
        })
        .await;
    }

    async fn assert_deliveries(&self) {
        let timed_out = self.expected["timed_out"].as_array().unwrap();
        self.until_delivered("the overflow queue drains", |hook| {
            (hook["owed"] == "slow" && !timed_out.contains(&hook["id"])).then_some("slow")
        })
        .await;
        assert!(self.worker.seen().iter().all(|it| it.target != "/signed"));
        ankusa(&self.node, "ctl retry").await;
        ankusa(&self.node, "ctl quarantine release --source signed").await;
        for source in ["dead", "dismissed"] {
            self.post(&format!("/v1/dlq/replay?source_id={source}"), "").await;
        }
        self.until_delivered("the backlog arrives", |hook| hook["owed"].as_str()).await;
        let mut lane = Vec::new();
        for seen in self.worker.seen() {
            let hook = self
                .hooks()
                .find(|it| it["headers"]["x-mark"] == seen.header("x-mark").unwrap())
                .unwrap();
            assert_contains(
                hook,
                &json!({"owed": seen.target[1..], "sha256": sha256_hex(&seen.body)}),
            );
            assert!(hook["id"].is_null() || hook["id"] == seen.header("x-ankusa-id").unwrap());
            lane.extend((seen.target == "/lanes").then_some(hook));
        }
        assert!(self.hooks().filter(|hook| hook["source"] == "lanes").eq(lane));

        ankusa(&self.node, "ctl archive flush").await;
        for (source, sink) in [("shapes", "bugs"), ("strict", "strict")] {
            let job = json!({"kind": "archive", "source_id": source, "sinks": [sink], "from": SINCE_S * 1000, "to": "now"});
            self.post("/v1/replays", &job.to_string()).await;
            self.until_delivered("the unfit hooks are replayed", |it| {
                (it["source"] == source).then_some(sink)
            })
            .await;
        }
    }

    async fn assert_new_hooks(&self) {
        let has_keys = UNIX_EPOCH.elapsed().unwrap().as_secs() < SINCE_S + DEDUPE_S;
        for hook in self.hooks().filter(|hook| has_keys && hook["source"] == "plain") {
            let key = [("x-event", hook["headers"]["x-event"].as_str().unwrap())];
            let duplicate =
                Client::once(self.node.http_port, "POST", "/webhooks/plain", &key, "again").await;
            assert_eq!(duplicate.value()["id"], hook["id"]);
        }
        for (path, outcome) in [("docs/a.txt", "pending"), ("src/a.rs", "filtered")] {
            let body = json!({"paths": ["x", path]}).to_string();
            let accepted = self.node.post("/webhooks/acme.pushes", body.as_bytes()).await.value();
            until("the stored source applies its filter", async || {
                let history = self.list("/v1/history?source_id=acme.pushes", "hooks").await;
                history
                    .into_iter()
                    .find(|it| it["id"] == accepted["id"] && it["outcome"] == outcome)
            })
            .await;
        }
    }

    /// Starts the node, which must report the restore of `backup` and have every hook.
    async fn assert_complete(mut self, backup: Option<&str>) {
        self.node.boot().await;
        let restore = backup.map(|id| json!({"backup_id": id, "log": "replayed", "resend": null}));
        assert_contains(&self.node.admin("/v1/backup").await.value()["restore"], &json!(restore));
        self.assert_reports().await;
        self.assert_deliveries().await;
        self.assert_new_hooks().await;
        assert_intact(&self.node).await;
    }
}

#[tokio::test]
async fn the_store_opens_with_every_hook_and_loss() {
    let released = Released::unpack(&["data", "bucket"]).await;
    let listed = ankusa(&released.node, "backup list --json").await.value();
    let kept = listed["backups"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| (text(&it["id"]), it["kept_as"].clone()));
    assert_eq!(kept.collect::<Value>(), released.expected["backups"]);
    released.assert_complete(None).await;
}

#[tokio::test]
async fn an_empty_volume_restores_the_latest_backup_and_replays_the_log() {
    Released::unpack(&["bucket"]).await.assert_complete(Some(LATEST_BACKUP)).await;
}

#[tokio::test]
async fn the_oldest_backup_and_the_log_from_its_floor_have_every_hook() {
    let released = Released::unpack(&["bucket"]).await;
    ankusa(&released.node, &format!("restore --backup {OLDEST_BACKUP}")).await;
    released.assert_complete(Some(OLDEST_BACKUP)).await;
}
