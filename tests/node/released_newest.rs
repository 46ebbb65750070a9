//! The newest hooks of a sink with `latest`, interactive dead letters, resend job, sink addresses and proofs of delivery that release
//! 13f83275 stored. `tests/fixtures/README.md` lists the content.
//!
//! No assertion depends on the date: the fixture's waiting hooks may or may not be late.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::delivery::DeliveryRow;
use ankusa_actors::model::keys::{DeliveryKey, is_sentinel};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::as_provider::raw_worker;
use crate::common::worker::RawWorker;
use crate::common::{Client, TestNode, until};
use crate::providers::hmac_sha256;
use crate::released_fleet::{RELEASED_NODE, SECRET, fleet_member};
use crate::released_log::{ankusa, assert_intact};
use crate::released_queues::{CENTURY_DAYS, KEK, assert_contains, text, unpack};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/newest-13f83275.tar.gz");
const LATEST_BACKUP: &str = "01MBGPVZEVYSJEZ54K30WQW000";

/// The contents of `expected.json`.
#[derive(Deserialize)]
struct Expected {
    /// The port in the stored addresses of the sinks, and in the URL of the stored source.
    worker_port: u16,
    /// The history of the sources `deploy` and `slack`, by id.
    history: BTreeMap<String, Value>,
    deploy: Pushes,
    slack: Commands,
    job: ResendJob,
    /// The stored source, as the admin API showed it.
    source: Value,
    snapshot: Snapshot,
}

/// The hooks of the sink with `latest`, which has a series for each branch.
#[derive(Deserialize)]
struct Pushes {
    /// The newest hook of one branch, and an old hook of another that was resent as a rollback.
    waiting: Vec<String>,
    /// The newest hooks of the branches that have nothing to deliver.
    done: Vec<String>,
    /// A dead letter whose branch has a newer, delivered hook.
    dead: String,
    /// The waiting hook of the branch `overtaken`.
    overtaken: String,
    /// When the first hook of that branch arrived, in Unix milliseconds.
    waiting_since: u64,
}

/// The Slack commands that arrived while their sink was paused.
#[derive(Deserialize)]
struct Commands {
    /// The command that was resent by its id, and waits.
    by_hand: String,
    /// The dead letters of the others, by id.
    dead: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
struct ResendJob {
    id: String,
    /// The sorted ids of the matches that it has not sent.
    left: Vec<String>,
}

/// The result of a drain of `old/` or `compared/`.
#[derive(Deserialize)]
struct Snapshot {
    /// The sorted ids of the hooks that are dead in the latest backup.
    orders: Vec<String>,
    /// The sorted ids of the hooks that the latest backup shows as sent to another URL.
    moved: Vec<String>,
    skipped: u64,
}

/// A node on a copy of the fixture, and its worker.
struct ReleasedNewest {
    node: TestNode,
    /// Has a path for each source, and keeps the spelling of the headers.
    worker: RawWorker,
    expected: Expected,
}

impl ReleasedNewest {
    /// Unpacks these members, and configures a node without starting it. The source `moved` delivers to `moved_path`.
    async fn unpack(members: &[&str], moved_path: &str) -> Self {
        let (mut node, worker) = (TestNode::new(json!({})), raw_worker().await);
        let expected: Expected = serde_json::from_value(unpack(FIXTURE, members, &node)).unwrap();
        node.configure(configuration(&node, proxy_to(worker.address).await));
        node.configure(json!({"sources": sources(expected.worker_port, moved_path)}));
        Self { node, worker, expected }
    }

    async fn start(members: &[&str]) -> Self {
        let mut released = Self::unpack(members, "/staging").await;
        released.node.boot().await;
        released
    }

    /// Makes the snapshot `volume` the node's data directory.
    async fn on_snapshot(volume: &str) -> Self {
        let released = Self::unpack(&[volume, "bucket"], "/moved").await;
        fs::rename(released.node.path(volume), released.node.path("data")).unwrap();
        released
    }

    fn received(&self, path: &str) -> Vec<String> {
        let line_end = format!("{path} HTTP/1.1\r\n");
        let requests = self.worker.requests().into_iter();
        let requests = requests.map(|request| String::from_utf8(request).unwrap());
        requests.filter(|request| request.contains(&line_end)).collect()
    }

    /// Asserts that `path` has received these hooks and no others, each as often as it is listed.
    fn assert_received<'a>(&self, path: &str, ids: impl IntoIterator<Item = &'a String>) {
        let requests = self.received(path);
        let lines = requests.iter().flat_map(|request| request.lines());
        let mut sent: Vec<_> = lines.filter_map(|it| it.strip_prefix("x-ankusa-id: ")).collect();
        let mut wanted: Vec<_> = ids.into_iter().map(String::as_str).collect();
        sent.sort_unstable();
        wanted.sort_unstable();
        assert_eq!(sent, wanted, "{path}");
    }

    /// Sends a request that must succeed to the admin API, and returns the response's body.
    async fn call(&self, method: &str, target: &str, body: &str) -> Value {
        let response = Client::once(self.node.admin_port, method, target, &[], body).await;
        assert!(response.status < 300, "{target}: {}", response.text());
        response.value()
    }

    /// Returns the rows of the list `member`, by id.
    async fn rows(&self, target: &str, member: &str) -> Value {
        let page = self.call("GET", target, "").await;
        page[member].as_array().unwrap().iter().map(|row| (text(&row["id"]), row.clone())).collect()
    }

    async fn history(&self) -> Value {
        self.rows("/v1/history?limit=1000", "hooks").await
    }

    /// Waits for this outcome of the hook, and returns its history.
    async fn until_outcome(&self, id: &str, outcome: &str) -> Value {
        until(&format!("hook {id} is {outcome}"), async || {
            self.history().await.get(id).filter(|row| row["outcome"] == outcome).cloned()
        })
        .await
    }

    /// Like [`TestNode::drained`] for one source, since others have paused sinks.
    async fn until_idle(&self, source: &str) {
        for state in ["scheduled", "pending", "inflight"] {
            let target = format!("/v1/deliveries?source_id={source}&state={state}");
            until(&format!("{source} has no {state} delivery"), async || {
                (self.call("GET", &target, "").await["deliveries"] == json!([])).then_some(())
            })
            .await;
        }
    }

    async fn resume(&self, source: &str) {
        self.call("POST", &format!("/v1/sinks/resume?source_id={source}&sink=worker"), "").await;
        self.until_idle(source).await;
    }

    /// Waits for the end of a job and of its deliveries.
    async fn until_done(&self, job_id: &str, source: &str) {
        until("the job ends", async || {
            let job = self.call("GET", &format!("/v1/replays/{job_id}"), "").await;
            (job["state"] == "done").then_some(())
        })
        .await;
        self.until_idle(source).await;
    }

    async fn run_job(&self, job: Value) {
        let created = self.call("POST", "/v1/replays", &job.to_string()).await;
        self.until_done(&text(&created["id"]), &text(&job["source_id"])).await;
    }

    /// Sends GitHub's event for a push to `branch`, and returns the hook's id. Each branch has one delivery id.
    async fn push(&self, target: &str, branch: &str) -> String {
        let body = json!({"ref": branch}).to_string();
        let signature = github_signature(&body);
        let headers = [
            ("Content-Type", "application/json"),
            ("X-GitHub-Event", "push"),
            ("X-GitHub-Delivery", branch),
            ("X-Hub-Signature-256", signature.as_str()),
        ];
        let response = Client::once(self.node.http_port, "POST", target, &headers, &body).await;
        assert!(response.status < 300, "{target}: {}", response.text());
        text(&response.value()["id"])
    }

    /// Reads the waiting time that the hook's delivery has inherited. No report shows it once every hook is late.
    async fn waiting_since_ms(&self, id: &str) -> Option<u64> {
        let seq = self.history().await[id]["seq"].as_u64()?;
        let (_, _, row) = self.node.dump().await.rows.into_iter().find(|(cf, key, value)| {
            let is_delivery = *cf == Cf::Deliveries && !is_sentinel(*cf, key, value);
            is_delivery && DeliveryKey::decode(key).unwrap().seq.0 == seq
        })?;
        DeliveryRow::decode(&row).unwrap().waiting_since_ms
    }

    async fn assert_resend_job(&self) {
        let ResendJob { id, left } = &self.expected.job;
        let job = format!("/v1/replays/{id}");
        assert_eq!(self.call("GET", &job, "").await["state"], "paused");
        self.assert_received("/resent", []);

        self.call("PATCH", &job, r#"{"state": "running", "rate": 1000}"#).await;
        self.until_done(id, "resent").await;
        self.assert_received("/resent", left);
    }

    /// An interactive hook runs again only if an operator names it.
    async fn assert_commands(&self) {
        let Commands { by_hand, dead } = &self.expected.slack;
        assert_contains(&self.rows("/v1/dlq?source_id=slack", "entries").await, &json!(dead));

        self.resume("slack").await;
        self.run_job(json!({"kind": "resend", "source_id": "slack", "outcome": "dead"})).await;
        self.assert_received("/slack", [by_hand]);

        // Only one: the node forgets the newest hooks after 90 days, unless an older dead letter exists.
        let named = dead.keys().next().unwrap();
        self.call("POST", &format!("/v1/hooks/{named}/resend"), "").await;
        self.until_idle("slack").await;
        self.assert_received("/slack", [by_hand, named]);
    }

    /// The source has the settings that `provider` stood for when it was written.
    async fn assert_stored_source(&self) {
        let source = self.call("GET", "/v1/tenants/acme/sources/repo", "").await;
        assert_contains(&source, &self.expected.source);

        let id = self.push("/webhooks/acme.repo/events", "main").await;
        self.until_outcome(&id, "delivered").await;
        assert_eq!(self.push("/webhooks/acme.repo/events", "main").await, id);
        self.assert_received("/repo/events", [&id]);

        let request = &self.received("/repo/events")[0];
        let signature = github_signature(request.split_once("\r\n\r\n").unwrap().1);
        for header in ["X-GitHub-Event: push".into(), format!("X-Hub-Signature-256: {signature}")] {
            assert!(request.lines().any(|line| line == header), "{header}: {request}");
        }
    }

    async fn assert_newest_hooks_win(&self) {
        let Pushes { waiting, done, dead, overtaken, waiting_since } = &self.expected.deploy;
        let successor = self.push("/webhooks/deploy", "overtaken").await;
        let superseded = self.until_outcome(overtaken, "superseded").await;
        assert_eq!(superseded["deliveries"][0]["superseded_by"], successor);
        let inherited = until("the successor inherits a waiting time", async || {
            self.waiting_since_ms(&successor).await
        });
        assert_eq!(inherited.await, *waiting_since);

        self.resume("deploy").await;
        let resumed = || waiting.iter().chain([&successor]);
        self.assert_received("/deploy", resumed());

        self.run_job(json!({"kind": "dlq", "source_id": "deploy"})).await;
        self.until_outcome(dead, "superseded").await;
        self.assert_received("/deploy", resumed());

        // Each branch gets its newest hook once more. After a rollback, that is the hook that was resent.
        ankusa(&self.node, "ctl archive flush").await;
        self.run_job(json!({"kind": "archive", "source_id": "deploy", "from": 0, "to": "now"}))
            .await;
        self.assert_received("/deploy", resumed().chain(resumed()).chain(done));
    }

    /// Asserts that the node has all that the released node had in its store and its bucket.
    async fn assert_complete(&self) {
        // The later steps change the history.
        assert_contains(&self.history().await, &json!(self.expected.history));

        self.assert_resend_job().await;
        self.assert_commands().await;
        self.assert_stored_source().await;
        self.assert_newest_hooks_win().await;

        assert_intact(&self.node).await;
    }

    async fn assert_drain_skips_done_deliveries(&self) {
        let Snapshot { orders, moved, skipped } = &self.expected.snapshot;
        let report = ankusa(&self.node, "drain --all --json").await.value();
        self.assert_received("/orders", orders);
        self.assert_received("/moved", moved);
        assert_eq!(report["skipped_deliveries"], *skipped);
    }
}

/// The release's configuration, without sources. The node has the bucket of a fleet's node, but no peers and no intake log.
fn configuration(node: &TestNode, proxy: SocketAddr) -> Value {
    let member = fleet_member(RELEASED_NODE, node);
    json!({
        "edition": 2027,
        "node": member["node"], "storage": member["storage"], "backup": member["backup"],
        "audit": member["audit"], "history": member["history"],
        "queue": {"dlq": {"retention_days": CENTURY_DAYS}},
        "intake": {"node_id": RELEASED_NODE},
        "source_store": {"type": "persistent"},
        "secrets": {"kek": KEK},
        // The store knows the sinks by URLs with a fixed port. The proxy takes their requests to the worker instead.
        "egress": {"proxy": format!("http://{proxy}")},
    })
}

fn sources(released_port: u16, moved_path: &str) -> Value {
    let sink = |path: &str| {
        let url = format!("http://127.0.0.1:{released_port}{path}");
        json!({"type": "http", "name": "worker", "url": url, "allow_unsigned": true})
    };
    let mut latest = sink("/deploy");
    latest["ordered"] = json!({"by": {"json": "ref"}, "latest": true});
    json!({
        "deploy": {"provider": "github", "verify": {"secret": SECRET}, "sinks": [latest]},
        "slack": {"provider": "slack", "verify": {"secret": SECRET}, "sinks": [sink("/slack")]},
        "resent": {"sinks": [sink("/resent")]},
        "orders": {"sinks": [sink("/orders")]},
        "moved": {"sinks": [sink(moved_path)]},
    })
}

/// Starts a proxy that joins every connection to `worker`. Only the sinks with `keep_host` ask for a tunnel first.
async fn proxy_to(worker: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, worker));
        }
    });
    address
}

async fn relay(mut client: TcpStream, worker: SocketAddr) -> std::io::Result<(u64, u64)> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }

    let mut server = TcpStream::connect(worker).await?;
    if head.starts_with(b"CONNECT ") {
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    } else {
        server.write_all(&head).await?;
    }
    copy_bidirectional(&mut client, &mut server).await
}

pub fn github_signature(body: &str) -> String {
    format!("sha256={}", hex::encode(hmac_sha256(SECRET.as_bytes(), body.as_bytes())))
}

#[tokio::test]
async fn the_store_opens_with_its_newest_hooks_commands_and_resend_job() {
    let released = ReleasedNewest::start(&["data", "bucket"]).await;
    assert_eq!(released.node.admin("/v1/backup").await.value()["restore"], Value::Null);
    released.assert_complete().await;
}

#[tokio::test]
async fn an_empty_volume_restores_the_newest_hooks_commands_and_resend_job() {
    let released = ReleasedNewest::start(&["bucket"]).await;
    let backup = released.node.admin("/v1/backup").await.value();
    assert_eq!(backup["restore"]["backup_id"], LATEST_BACKUP);

    // Without an intake log, every restore asks for the hooks since the backup.
    until("the restore is reported", async || {
        released.rows("/v1/attention", "items").await.get("restore_needs_resend").cloned()
    })
    .await;
    ankusa(&released.node, "ctl attention dismiss restore_needs_resend").await;

    released.assert_complete().await;
}

#[tokio::test]
async fn an_old_volume_skips_what_the_backup_shows_as_delivered_to_the_same_address() {
    ReleasedNewest::on_snapshot("old").await.assert_drain_skips_done_deliveries().await;
}

#[tokio::test]
async fn a_compared_volume_skips_the_same_deliveries_without_the_backup() {
    let released = ReleasedNewest::on_snapshot("compared").await;
    // A new comparison would fail, so only the stored proofs can skip a delivery.
    fs::remove_dir_all(released.node.path("bucket/fixture/backup/sst")).unwrap();
    released.assert_drain_skips_done_deliveries().await;
}
