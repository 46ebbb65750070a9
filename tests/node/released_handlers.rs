//! The header spelling, subpaths, endpoint keys, failing sink, search job and notifier state that release e324e27b stored.
//! `tests/fixtures/README.md` lists the content.
//!
//! No assertion depends on the date: the fixture's retry may or may not be due, and its dedupe keys may have expired.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::as_provider::raw_worker;
use crate::common::worker::{Answer, RawWorker, Seen, Worker};
use crate::common::{Client, TestNode, until};
use crate::released_fleet::{RELEASED_NODE, SECRET, fleet_member};
use crate::released_log::{DEDUPE_S, assert_intact};
use crate::released_queues::{KEK, assert_contains, unpack};

const FIXTURE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/handlers-e324e27b.tar.gz");
const LATEST_BACKUP: &str = "01MBCXS18F0TGCB04BTNB2C000";
const REPLY: &str = "<Say>Hello</Say>";

/// The number of runs that the hook of the source `failing` has had.
const STORED_RUNS: u64 = 5;

/// The wait after one more run exceeds this only if the stored runs count.
const LONG_WAIT_MS: u64 = 15 * 60_000;

/// The contents of `expected.json`.
#[derive(Deserialize)]
struct Expected {
    /// The port in the URLs of the stored source and of the notifier's target.
    worker_port: u16,
    hooks: Vec<GithubHook>,
    /// The history of some delivered hooks, by id.
    history: BTreeMap<String, Value>,
    /// The id of the hook of the source `failing`.
    failing: String,
    job: SearchJob,
    /// The members that identify the message about the silent source.
    message: Value,
    /// The digests of the sources in the node's status.
    digests: Value,
}

/// The copy of an event that GitHub sent to one endpoint.
#[derive(Deserialize)]
struct GithubHook {
    id: String,
    /// The subpath or the query.
    rest: String,
    /// With the names as they were spelled.
    headers: BTreeMap<String, String>,
    body: String,
    /// If not, the hook was delivered, and only the archive has it.
    is_waiting: bool,
    /// The idempotency key.
    key: String,
}

#[derive(Deserialize)]
struct SearchJob {
    id: String,
    /// The sorted ids of the matches that it has not sent.
    left: Vec<String>,
}

/// A running node on a copy of the fixture, and its workers.
struct ReleasedHandlers {
    node: TestNode,
    /// Has a path for each source except `github`, and one for messages.
    worker: Worker,
    /// Keeps the spelling of the headers.
    github_worker: RawWorker,
    /// Whether the handler of the source `failing` succeeds.
    is_repaired: Arc<AtomicBool>,
    /// The status object of the released node.
    released_status: Value,
    expected: Expected,
}

impl ReleasedHandlers {
    async fn start(members: &[&str]) -> Self {
        let is_repaired = Arc::<AtomicBool>::default();
        let succeeds = Arc::clone(&is_repaired);
        let worker = Worker::deciding(move |request| {
            let fails = request.target.ends_with("/failing") && !succeeds.load(Ordering::Relaxed);
            if fails { Answer::status(500) } else { Answer::status(200).body(REPLY) }
        })
        .await;
        let github_worker = raw_worker().await;

        let mut node = TestNode::new(json!({}));
        let expected: Expected = serde_json::from_value(unpack(FIXTURE, members, &node)).unwrap();
        let released_status = fleet_status(&node);
        node.configure(fleet_member(RELEASED_NODE, &node));
        node.configure(configuration(expected.worker_port, &worker, &github_worker));
        node.boot().await;

        Self { node, worker, github_worker, is_repaired, released_status, expected }
    }

    fn received(&self, path: &str) -> impl Iterator<Item = Seen> {
        self.worker.seen().into_iter().filter(move |request| request.target.ends_with(path))
    }

    fn received_ids(&self, path: &str) -> Vec<String> {
        self.received(path).map(|request| request.header("x-ankusa-id").unwrap()).collect()
    }

    /// Sends a request that must succeed to the admin API.
    async fn change(&self, method: &str, target: &str, body: &str) {
        let response = Client::once(self.node.admin_port, method, target, &[], body).await;
        assert!(response.status < 300, "{target}: {}", response.text());
    }

    async fn history_of(&self, id: &str) -> Value {
        until("history has the hook", async || {
            let history = self.node.admin("/v1/history?limit=1000").await.value();
            history["hooks"].as_array()?.iter().find(|row| row["id"] == id).cloned()
        })
        .await
    }

    /// Other digests of the same sources would page during every rolling upgrade.
    async fn assert_digests(&self) {
        let sources = until("this node's status has the digests of its sources", async || {
            let status = fleet_status(&self.node);
            let is_new = status["written_ms"] != self.released_status["written_ms"];
            let is_complete = status["is_ready"] == true && !status["sources"].is_null();
            (is_new && is_complete).then(|| status["sources"].clone())
        })
        .await;
        assert_eq!(sources["key_id"], self.expected.digests["key_id"]);
        assert_eq!(sources["groups"], self.expected.digests["groups"]);
    }

    async fn assert_history(&self) {
        for (id, row) in &self.expected.history {
            assert_contains(&self.history_of(id).await, row);
        }
    }

    /// Returns the wait of the failing hook, once it has failed again.
    async fn wait_after_another_run_ms(&self) -> Option<u64> {
        let scheduled = "/v1/deliveries?source_id=failing&state=scheduled";
        let delivery = self.node.admin(scheduled).await.value()["deliveries"][0].clone();
        if delivery["attempts"].as_u64()? == STORED_RUNS {
            self.change("POST", "/v1/deliveries/retry?source_id=failing", "").await;
            return None;
        }

        let history = self.history_of(&self.expected.failing).await;
        let attempts = history["deliveries"][0]["attempts"].as_array()?;
        let last = attempts.iter().find(|attempt| attempt["number"] == delivery["attempts"])?;
        delivery["next_attempt_at"].as_u64()?.checked_sub(last["at"].as_u64()?)
    }

    async fn assert_failing_sink(&self) {
        until("the failing hook has a long wait", async || {
            self.wait_after_another_run_ms().await.filter(|wait_ms| *wait_ms > LONG_WAIT_MS)
        })
        .await;

        // A success ends that wait only if the node knows from the store that the sink has only failed.
        self.is_repaired.store(true, Ordering::Relaxed);
        self.node.post("/webhooks/failing", b"{}").await.id();
        until("the failing hook runs early", async || {
            let history = self.history_of(&self.expected.failing).await;
            (history["outcome"] == "delivered").then_some(())
        })
        .await;
    }

    async fn assert_requests(&self) {
        assert_eq!(self.expected.hooks.len(), 15);
        self.change("POST", "/v1/sinks/resume?source_id=github&sink=worker", "").await;

        for hook in &self.expected.hooks {
            if !hook.is_waiting {
                self.change("POST", &format!("/v1/hooks/{}/redeliver", hook.id), "").await;
            }
            let id_line = format!("\r\nx-ankusa-id: {}\r\n", hook.id);
            let request = until("the hook arrives", async || {
                let mut requests = self.github_worker.requests().into_iter().map(String::from_utf8);
                requests.find_map(|request| request.ok().filter(|text| text.contains(&id_line)))
            })
            .await;

            assert!(request.starts_with(&format!("POST /app{} HTTP", hook.rest)), "{request}");
            assert!(request.ends_with(&format!("\r\n\r\n{}", hook.body)), "{request}");
            for (name, value) in &hook.headers {
                assert!(request.contains(&format!("\r\n{name}: {value}\r\n")), "{name}: {request}");
            }
        }
    }

    /// Repeats each request of GitHub, which must get the key of its endpoint again.
    async fn assert_endpoint_keys(&self) {
        for hook in &self.expected.hooks {
            let target = format!("/webhooks/github{}", hook.rest);
            let headers: Vec<_> =
                hook.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            let response =
                Client::once(self.node.http_port, "POST", &target, &headers, &hook.body).await;

            let original = self.history_of(&hook.id).await;
            let repeat = self.history_of(response.value()["id"].as_str().unwrap()).await;
            assert_eq!(original["idempotency_key"], hook.key);
            assert_eq!(repeat["idempotency_key"], hook.key);

            let received_ms = |row: &Value| row["received_at"].as_u64().unwrap();
            let has_expired = received_ms(&repeat) >= received_ms(&original) + DEDUPE_S * 1000;
            assert!(repeat["id"] == hook.id || has_expired, "no duplicate of {}", hook.id);
        }
    }

    async fn assert_search_job(&self) {
        let SearchJob { id, left } = &self.expected.job;
        let job = format!("/v1/replays/{id}");
        assert_eq!(self.node.admin(&job).await.value()["state"], "paused");
        assert_eq!(self.received("/searched").count(), 0);

        self.change("PATCH", &job, r#"{"state": "running", "rate": 1000}"#).await;
        until("the search job ends", async || {
            (self.node.admin(&job).await.value()["state"] == "done").then_some(())
        })
        .await;
        self.node.drained().await;

        let mut sent = self.received_ids("/searched");
        sent.sort();
        assert_eq!(&sent, left);
    }

    /// Asserts that the node has all that the released node had in its store and its bucket.
    async fn assert_complete(&self) {
        // The later steps change the history and resume a sink, whose pause is part of the digests.
        self.assert_digests().await;
        self.assert_history().await;

        self.assert_failing_sink().await;
        self.assert_requests().await;
        self.assert_endpoint_keys().await;
        self.assert_search_job().await;

        let reply = self.node.post("/webhooks/acme.voice/calls/new", b"{}").await;
        assert_eq!((reply.status, reply.text().as_str()), (200, REPLY));

        assert_intact(&self.node).await;
    }
}

/// The release's additions to the configuration of a fleet's node. The source `quiet` no longer expects hooks.
fn configuration(released_port: u16, worker: &Worker, github_worker: &RawWorker) -> Value {
    let source = |path: &str| json!({"sinks": [{"type": "http", "name": "worker", "url": worker.url(path), "allow_unsigned": true}]});
    let github_url = format!("http://localhost:{}/app", github_worker.address.port());
    json!({
        // The stored source and the notifier's target name a fixed port. As their proxy, the worker gets their requests instead.
        "egress": {"proxy": worker.url(""), "no_proxy": "localhost"},
        "source_store": {"type": "persistent"},
        "secrets": {"kek": KEK},
        "dispatch": {"retry": {"slow_repeats": true, "jitter": false, "base_ms": 100, "max_ms": 300_000}},
        // A short `late_after_ms` shortens the notifier's waits.
        "health": {"late_after_ms": 2_000, "notify": [{"url": format!("http://127.0.0.1:{released_port}/chat")}]},
        "sources": {
            "github": {
                "verify": {"type": "github", "secret": SECRET}, "keep_header_case": true, "subpaths": true,
                "dedupe": {"preset": "github", "ttl_seconds": DEDUPE_S}, "dedupe_per_endpoint": true,
                "sinks": [{"type": "http", "name": "worker", "url": github_url, "as_provider": true}],
            },
            "failing": source("/failing"), "searched": source("/searched"), "quiet": source("/quiet"),
        },
    })
}

/// Reads the status that the node's peers would read.
fn fleet_status(node: &TestNode) -> Value {
    let object = std::fs::read(node.path("bucket/fixture/nodes/status.json")).unwrap();
    serde_json::from_slice::<Value>(&object).unwrap()["status"].take()
}

#[tokio::test]
async fn the_store_opens_with_every_request_and_resolves_the_reported_entry() {
    let released = ReleasedHandlers::start(&["data", "bucket"]).await;
    assert_eq!(released.node.admin("/v1/backup").await.value()["restore"], Value::Null);
    released.assert_complete().await;

    // Backups omit the notifier's file, so only this test has it.
    let reported = &released.expected.message;
    let resolved = until("the reported entry is resolved", async || {
        let mut messages = released
            .received("/chat")
            .map(|request| serde_json::from_slice::<Value>(&request.body).unwrap());
        messages.find(|message| message["id"] == reported["id"] && message["event"] == "resolved")
    })
    .await;
    assert_contains(&resolved, reported);
}

#[tokio::test]
async fn an_empty_volume_restores_the_backup_and_replays_the_log_with_spelling_and_subpaths() {
    let released = ReleasedHandlers::start(&["bucket"]).await;
    let restore = json!({"backup_id": LATEST_BACKUP, "log": "replayed", "resend": null});
    assert_contains(&released.node.admin("/v1/backup").await.value()["restore"], &restore);
    released.assert_complete().await;
}
