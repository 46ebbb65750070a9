//! The delays, skips, runtime sources, unnamed sinks and unfinished move of the archive that release 27dcef0a stored.
//! `tests/fixtures/README.md` lists the content.
//!
//! Every delay and retry of the fixture is due by now. The rest does not depend on the date.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::delivery::DeliveryRow;
use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::model::keys::is_sentinel;
use serde_json::{Value, json};

use crate::common::bucket::{Bucket, Conditions};
use crate::common::worker::{Answer, Seen, Worker};
use crate::common::{Client, TestNode, until};
use crate::released_fleet::fleet_member;
use crate::released_log::{DEDUPE_S, ankusa, assert_intact};
use crate::released_newest::github_signature;
use crate::released_queues::{CENTURY_DAYS, KEK, assert_contains, text, unpack};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/delays-27dcef0a.tar.gz");

/// The id of each hook with the SHA-256 of its body, in the order of arrival.
type Hooks = Vec<(String, String)>;

/// Joins objects of `expected.json` that map ids to digests.
fn hooks<const N: usize>(objects: [&Value; N]) -> Hooks {
    let pairs = objects.into_iter().flat_map(|object| object.as_object().unwrap());
    pairs.map(|(id, digest)| (id.clone(), text(digest))).collect()
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

/// Converts the Unix seconds of `expected.json`.
fn to_ms(seconds: &Value) -> u64 {
    format!("{:.0}", seconds.as_f64().unwrap() * 1000.0).parse().unwrap()
}

/// A node on a copy of one volume, and its worker, which has a path for each sink.
struct ReleasedVolume {
    node: TestNode,
    worker: Worker,
    /// The port in the stored addresses of the sinks, and in the URLs of the runtime sources.
    released_port: u64,
    /// The volume's part of `expected.json`.
    expected: Value,
}

impl ReleasedVolume {
    /// Makes `volume` the data directory of a node, and configures the node without starting it.
    async fn unpack(volume: &str) -> Self {
        let node = TestNode::new(json!({}));
        let mut expected = unpack(FIXTURE, &[volume, "bucket", "s3"], &node);
        fs::rename(node.path(volume), node.path("data")).unwrap();

        let mut released = Self {
            node,
            worker: Worker::start(Answer::status(204)).await,
            released_port: expected["worker_port"].as_u64().unwrap(),
            expected: expected[volume].take(),
        };
        let retained = json!({"retention_days": CENTURY_DAYS});
        released.node.configure(json!({
            // The store knows the sinks by URLs with a fixed port. As their proxy, the worker gets their requests instead.
            "egress": {"proxy": released.worker.url("")},
            "source_store": {"type": "persistent"},
            "secrets": {"kek": KEK},
            "queue": {"dlq": retained}, "quarantine": retained,
        }));
        released
    }

    /// Like [`Self::unpack`], for a volume whose archive and backups are in `bucket/`.
    async fn with_backups(volume: &str) -> Self {
        let mut released = Self::unpack(volume).await;
        let member = fleet_member(volume, &released.node);
        let skips = ["skips-0", "skips-1"].map(|path| released.named_sink(path, json!({})));
        released.node.configure(json!({
            "edition": 2027,
            "intake": {"node_id": volume},
            "storage": member["storage"], "backup": member["backup"], "history": member["history"],
            "sources": {"skips": {"sinks": skips}},
        }));
        released
    }

    /// The volume `data`. The delay of `short` was ten minutes, and raising it must not move the hooks that wait.
    async fn with_delays() -> Self {
        let mut released = Self::with_backups("data").await;
        let sink = |path, keys| released.named_sink(path, keys);
        let latest = json!({"by": {"header": "x-lane"}, "latest": true});
        let sources = json!({
            "early": {"sinks": [sink("early", json!({}))]},
            "delayed": {"sinks": [
                sink("at-once", json!({})),
                sink("short", json!({"delay_ms": "1h"})),
                sink("long", json!({"delay_ms": "1h"})),
                sink("lane", json!({"delay_ms": "1h", "ordered": true})),
            ]},
            "burst": {"sinks": [sink("burst", json!({"delay_ms": "1h", "ordered": latest}))]},
            "sites": {"sinks": [sink("sites", json!({"ordered": latest}))]},
            "recovered": {"sinks": [sink("recovered", json!({"ordered": latest}))]},
        });
        released.node.configure(json!({"sources": sources}));
        released
    }

    fn sink(&self, path: &str, mut keys: Value) -> Value {
        keys["type"] = json!("http");
        keys["url"] = json!(format!("http://127.0.0.1:{}/{path}", self.released_port));
        keys["allow_unsigned"] = json!(true);
        keys
    }

    fn named_sink(&self, path: &str, mut keys: Value) -> Value {
        keys["name"] = json!(path);
        self.sink(path, keys)
    }

    /// Gives each of these sources two sinks without names, which have the further `keys`.
    fn add_unnamed_sinks(&mut self, sources: &[&str], keys: &Value) {
        for &source in sources {
            let sinks = [0, 1].map(|index| self.sink(&format!("{source}-{index}"), keys.clone()));
            self.node.configure(json!({"sources": {source: {"sinks": sinks}}}));
        }
    }

    fn requests(&self, path: &str) -> Vec<Seen> {
        let url_end = format!(":{}/{path}", self.released_port);
        let is_for_path = |seen: &Seen| seen.target.split('?').next().unwrap().ends_with(&url_end);
        self.worker.seen().into_iter().filter(is_for_path).collect()
    }

    fn received(&self, path: &str) -> Hooks {
        let requests = self.requests(path).into_iter();
        requests.map(|seen| (seen.header("x-ankusa-id").unwrap(), sha256_hex(&seen.body))).collect()
    }

    /// Waits until `path` has received these hooks and no others, each as often as it is listed.
    async fn until_received(&self, path: &str, mut wanted: Hooks) {
        let mut received = until(&format!("{path} has {} hooks", wanted.len()), async || {
            Some(self.received(path)).filter(|received| received.len() >= wanted.len())
        })
        .await;
        received.sort();
        wanted.sort();
        assert_eq!(received, wanted, "{path}");
    }

    fn assert_unused(&self, paths: &[&str]) {
        for path in paths {
            assert_eq!(self.received(path), [], "{path}");
        }
    }

    /// Sends a request that must succeed to the admin API, and returns the response's body.
    async fn call(&self, method: &str, target: &str, body: &str) -> Value {
        let response = Client::once(self.node.admin_port, method, target, &[], body).await;
        assert!(response.status < 300, "{target}: {}", response.text());
        response.value()
    }

    /// Sends a hook that must be accepted. Returns it in the form of `expected.json`.
    async fn send(&self, source: &str, headers: &[(&str, &str)]) -> Value {
        let target = format!("/webhooks/{source}");
        let response = Client::once(self.node.http_port, "POST", &target, headers, "new").await;
        assert!(response.status < 300, "{target}: {}", response.text());
        json!({text(&response.value()["id"]): sha256_hex(b"new")})
    }

    async fn outcomes(&self) -> BTreeMap<String, Value> {
        let history = self.call("GET", "/v1/history?limit=1000", "").await;
        let rows = history["hooks"].as_array().unwrap().iter();
        rows.map(|row| (text(&row["id"]), row["outcome"].clone())).collect()
    }

    async fn until_outcome(&self, hooks: &[(String, String)], outcome: &str) {
        for (id, _) in hooks {
            until(&format!("hook {id} is {outcome}"), async || {
                (self.outcomes().await.get(id)? == outcome).then_some(())
            })
            .await;
        }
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
        self.call("POST", &format!("/v1/sinks/resume?source_id={source}"), "").await;
        self.until_idle(source).await;
    }

    /// Waits for the end of a job and of its deliveries.
    async fn until_done(&self, job_id: &Value, source: &str) {
        let target = format!("/v1/replays/{}", text(job_id));
        until("the job ends", async || {
            (self.call("GET", &target, "").await["state"] == "done").then_some(())
        })
        .await;
        self.until_idle(source).await;
    }

    async fn run_job(&self, job: Value) {
        let created = self.call("POST", "/v1/replays", &job.to_string()).await;
        self.until_done(&created["id"], &text(&job["source_id"])).await;
    }

    async fn assert_paused_job_continues(&self, job: &Value) {
        let path = text(&job["path"]);
        self.assert_unused(&[&path]);

        let target = format!("/v1/replays/{}", text(&job["id"]));
        self.call("PATCH", &target, r#"{"state": "running", "rate": 1000}"#).await;
        self.until_done(&job["id"], &text(&job["source"])).await;
        self.until_received(&path, hooks([&job["left"]])).await;
    }

    async fn until_open_skips(&self, count: usize) {
        until(&format!("{count} skips are reported"), async || {
            let attention = self.call("GET", "/v1/attention", "").await;
            let items = attention["items"].as_array().unwrap().iter();
            let skips = items.filter(|item| item["kind"] == "deliveries_skipped");
            let reported: u64 = skips.map(|item| item["hooks"].as_u64().unwrap()).sum();
            (reported == count as u64).then_some(())
        })
        .await;
    }

    /// `skips` has the open skips of each sink. One more was resent, and must stay settled.
    async fn assert_skips(&self, skips: &Value) {
        self.until_open_skips(hooks([&skips["skips-0"], &skips["skips-1"]]).len()).await;
        self.assert_unused(&["skips-0", "skips-1"]);

        self.run_job(json!({"kind": "resend", "source_id": "skips", "skipped": true})).await;
        for path in ["skips-0", "skips-1"] {
            self.until_received(path, hooks([&skips[path]])).await;
        }
        self.until_open_skips(0).await;
    }

    /// A delay that has ended does not start again.
    async fn assert_delays_have_ended(&self) {
        let delayed = hooks([&self.expected["delayed"]]);
        for path in ["short", "long", "lane"] {
            self.until_received(path, delayed.clone()).await;
        }
        assert_eq!(self.received("lane"), delayed);
        self.assert_unused(&["at-once"]);

        self.until_received("burst", hooks([&self.expected["burst"]])).await;
        self.until_received("later", hooks([&self.expected["later"]])).await;
        self.until_received("early", hooks([&self.expected["early"]["hook"]])).await;
    }

    /// A hook that was recovered out of order is superseded only by a hook of its own lane.
    async fn assert_recovered_hooks(&self) {
        let [overtaken, waiting] = hooks([&self.expected["recovered"]]).try_into().unwrap();
        let new = self.send("recovered", &[("x-lane", "main")]).await;
        self.until_outcome(&[overtaken], "superseded").await;

        self.resume("recovered").await;
        self.until_received("recovered", [hooks([&new]), vec![waiting]].concat()).await;
    }

    /// Each query has its own newest hook.
    async fn assert_newest_hooks_of_queries(&self) {
        let sites = &self.expected["sites"];
        let waiting = &sites["waiting"];
        let new = self.send("sites?site=a", &[("x-lane", "waiting")]).await;
        self.until_outcome(&hooks([&waiting["?site=a"]]), "superseded").await;

        self.resume("sites").await;
        let newest = hooks([&new, &waiting[""], &waiting["?site=b"]]);
        self.until_received("sites", newest.clone()).await;

        self.run_job(json!({"kind": "dlq", "source_id": "sites"})).await;
        self.until_outcome(&hooks([&sites["dead"]]), "superseded").await;
        self.until_received("sites", newest.clone()).await;

        ankusa(&self.node, "ctl archive flush").await;
        self.run_job(json!({"kind": "archive", "source_id": "sites", "from": 0, "to": "now"}))
            .await;
        self.until_received("sites", [newest.clone(), newest, hooks([&sites["done"]])].concat())
            .await;
    }

    async fn assert_source(&self, stored: &Value) {
        let target = format!("/v1/tenants/acme/sources/{}", text(&stored["name"]));
        assert_contains(&self.call("GET", &target, "").await, stored);
    }

    async fn assert_source_with_delay(&self) {
        self.assert_source(&self.expected["sources"]["later"]).await;

        let in_50_minutes = now_ms() + 3_000_000;
        self.send("acme.later", &[]).await;
        until("the new hook is delayed", async || {
            let page = self.call("GET", "/v1/deliveries?source_id=acme.later", "").await;
            page["deliveries"][0]["next_attempt_at"].as_u64().filter(|&at_ms| at_ms > in_50_minutes)
        })
        .await;
    }

    /// The hooks of a source without sinks can be sent to its first sink.
    async fn assert_source_without_sinks(&self) {
        self.assert_source(&self.expected["sources"]["inbox"]).await;

        let inbox = hooks([&self.expected["inbox"], &self.send("acme.inbox", &[]).await]);
        ankusa(&self.node, "ctl archive flush").await;
        let spec = json!({"sinks": [self.named_sink("inbox", json!({}))]});
        self.call("PUT", "/v1/tenants/acme/sources/inbox", &spec.to_string()).await;
        self.until_outcome(&inbox, "filtered").await;

        self.run_job(json!({"kind": "resend", "source_id": "acme.inbox", "outcome": "filtered"}))
            .await;
        self.until_received("inbox", inbox).await;
    }

    /// Asserts that the node has all that the released node had in the volume `data`.
    async fn assert_complete(&self) {
        // The later steps change the history.
        let outcomes = self.outcomes().await;
        let skipped = self.expected["skips"]["skips-1"].as_object().unwrap();
        for (id, outcome) in self.expected["outcomes"].as_object().unwrap() {
            // The release reported a skipped delivery as `delivered`.
            let may_differ =
                outcome == "pending" || outcome == "retrying" || skipped.contains_key(id);
            assert!(outcomes.get(id).is_some_and(|now| may_differ || now == outcome), "{id}");
        }

        self.assert_delays_have_ended().await;
        self.assert_skips(&self.expected["skips"]).await;
        self.assert_recovered_hooks().await;
        self.assert_newest_hooks_of_queries().await;
        self.assert_source_with_delay().await;
        self.assert_source_without_sinks().await;

        // Without an intake log, the return to the snapshot has asked for the hooks since then, and so does every restore.
        ankusa(&self.node, "ctl attention dismiss restore_needs_resend").await;
        assert_intact(&self.node).await;
    }

    /// The job was killed between a delivery and its record, so it may repeat a hook.
    async fn assert_running_job_continues(&self) {
        let job = &self.expected["running"];
        until("the job continues", async || self.received("running-job-1").pop()).await;

        // The job may have ended by now.
        let target = format!("/v1/replays/{}", text(&job["id"]));
        Client::once(self.node.admin_port, "PATCH", &target, &[], r#"{"rate": 1000}"#).await;
        self.until_done(&job["id"], "running-job").await;

        let (received, all) =
            (self.received("running-job-1"), hooks([&self.expected["running-job"]]));
        assert!(hooks([&job["left"]]).iter().all(|hook| received.contains(hook)));
        assert!(received.iter().all(|hook| all.contains(hook)));
    }

    /// Only the second sink of each source has waiting, retrying or dead deliveries.
    async fn assert_backlog_of_unnamed_sinks(&self) {
        let waiting = hooks([&self.expected["waiting"]]);
        if now_ms() < to_ms(&self.expected["made_at"]) + (DEDUPE_S - 86_400) * 1000 {
            for (number, (id, _)) in waiting.iter().enumerate() {
                let repeat = self.send("waiting", &[("x-event", &format!("event-{number}"))]).await;
                assert!(repeat.get(id).is_some(), "a repeat of hook {id} is no duplicate");
            }
        }

        self.assert_unused(&["waiting-1", "dead-1"]);
        self.call("POST", "/v1/sinks/resume?source_id=waiting&sink=http:1", "").await;
        self.call("POST", "/v1/dlq/replay?source_id=dead", "").await;
        for source in ["waiting", "retrying", "dead"] {
            self.until_received(&format!("{source}-1"), hooks([&self.expected[source]])).await;
        }
        assert_eq!(self.received("waiting-1"), waiting);
    }

    async fn assert_paused_source_with_secrets(&self) {
        self.assert_source(&self.expected["source"]).await;
        self.assert_unused(&["orders-0", "orders-1"]);

        assert_eq!(self.node.post("/webhooks/acme.orders", b"unsigned").await.status, 401);
        let signature = github_signature("new");
        let new = self.send("acme.orders", &[("x-hub-signature-256", &signature)]).await;
        self.resume("acme.orders").await;

        for path in ["orders-0", "orders-1"] {
            self.until_received(path, hooks([&self.expected["orders"], &new])).await;
            for request in self.requests(path) {
                assert_eq!(request.header("x-token").unwrap(), "fixture-worker-token");
            }
        }
    }

    /// The corrected secret verifies one of the two quarantined hooks.
    async fn assert_quarantine(&self) {
        let quarantine = self.call("GET", "/v1/quarantine", "").await;
        assert_eq!(quarantine["entries"].as_array().unwrap().len(), 2);
        self.assert_unused(&["signed-0", "signed-1"]);

        self.node.ctl(&["quarantine", "release", "--source", "signed", "--yes"]).await;
        self.until_idle("signed").await;
        for path in ["signed-0", "signed-1"] {
            let digests: Value =
                self.received(path).into_iter().map(|(_, digest)| digest).collect();
            assert_eq!(digests, json!([self.expected["released"]]));
        }
    }

    async fn assert_bodies_are_readable(&self) {
        for (id, digest) in hooks([&self.expected["hooks"]]) {
            let response = self.node.admin(&format!("/v1/hooks/{id}/body")).await;
            assert_eq!((response.status, sha256_hex(&response.body)), (200, digest), "{id}");
        }
    }

    async fn is_moving(&self) -> bool {
        self.node.status().await.get("archive_move").is_some()
    }
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

#[tokio::test]
async fn the_store_opens_with_its_delays_skips_and_runtime_sources() {
    let mut released = ReleasedVolume::with_delays().await;
    released.node.boot().await;
    released.assert_complete().await;
}

#[tokio::test]
async fn an_empty_volume_restores_the_delays_skips_and_runtime_sources() {
    let mut released = ReleasedVolume::with_delays().await;
    fs::remove_dir_all(released.node.path("data")).unwrap();
    released.node.boot().await;
    released.assert_complete().await;
}

/// A running node no longer shows these times, because they have passed.
#[tokio::test]
async fn the_rows_keep_the_end_of_a_delay_the_start_of_a_burst_and_the_regular_run() {
    let ReleasedVolume { node, expected, .. } = ReleasedVolume::unpack("data").await;
    let rows: Vec<_> = (node.rows_on_disk().await.into_iter())
        .filter(|(cf, key, value)| *cf == Cf::Deliveries && !is_sentinel(*cf, key, value))
        .map(|(_, _, value)| DeliveryRow::decode(&value).unwrap())
        .collect();
    let stored_times = |sink: &str, time: fn(&DeliveryRow) -> Option<u64>| -> Vec<u64> {
        rows.iter()
            .filter(|row| row.sink_name.as_deref().is_some_and(|name| name == sink))
            .filter_map(time)
            .collect()
    };
    let times = |by_id: &Value| by_id.as_object().unwrap().values().map(to_ms).collect::<Vec<_>>();

    assert_eq!(stored_times("long", DeliveryRow::delay_end_ms), times(&expected["due"]));
    assert_eq!(
        stored_times("early", DeliveryRow::regular_run_ms),
        times(&expected["early"]["due"])
    );
    assert_eq!(
        json!(stored_times("burst", DeliveryRow::burst_start_ms)),
        json!([expected["burst_start"]])
    );
}

#[tokio::test]
async fn a_store_without_an_archive_resends_its_skips() {
    let mut released = ReleasedVolume::with_backups("kept").await;
    released.node.configure(json!({"node": {"roles": ["edge", "dispatch"]}}));
    released.node.boot().await;
    released.assert_skips(&released.expected).await;
}

#[tokio::test]
async fn a_store_without_an_edition_sends_each_hook_to_its_unnamed_sink() {
    let mut released = ReleasedVolume::unpack("bare").await;
    released.add_unnamed_sinks(
        &["retrying", "dead", "paused-job", "running-job", "signed"],
        &json!({}),
    );
    released.add_unnamed_sinks(&["waiting"], &json!({"ordered": true}));
    released.node.configure(json!({"sources": {
        "waiting": {"dedupe": {"header": "x-event", "ttl_seconds": DEDUPE_S}},
        "signed": {"verify": {"type": "github", "secret": "fixture-next-secret"}, "on_verify_failure": "quarantine"},
    }}));
    released.node.boot().await;

    released.assert_running_job_continues().await;
    released.assert_paused_job_continues(&released.expected["job"]).await;
    released.assert_backlog_of_unnamed_sinks().await;
    released.assert_paused_source_with_secrets().await;
    released.assert_quarantine().await;
    released.assert_unused(&["waiting-0", "retrying-0", "dead-0", "paused-job-0", "running-job-0"]);

    // The paused job selected only the second sink's dead letters.
    released.call("POST", "/v1/dlq/replay?source_id=paused-job", "").await;
    released.until_received("paused-job-0", hooks([&released.expected["paused-job"]])).await;
    ankusa(&released.node, "ctl recount").await;
}

#[tokio::test]
async fn a_move_of_the_archive_continues_and_its_jobs_read_both_places() {
    let mut released = ReleasedVolume::unpack("moving").await;
    let (bucket, root) = (Bucket::start(Conditions::Enforced).await, released.node.path("s3"));
    for file in files_below(&root) {
        let key = file.strip_prefix(&root).unwrap().to_str().unwrap().to_owned();
        bucket.contents().objects.insert(key, fs::read(file).unwrap().into());
    }
    bucket.contents().rejects_segments = true;

    released.add_unnamed_sinks(&["resent", "replayed"], &json!({}));
    released.node.configure(json!({"storage": bucket.storage("moved/")}));
    released.node.configure(json!({
        "intake": {"node_id": "moving"},
        "storage": {"catalogue_retention_days": CENTURY_DAYS},
        "history": {"retention_days": CENTURY_DAYS},
    }));
    released.node.boot().await;

    assert!(released.is_moving().await);
    released.assert_bodies_are_readable().await;
    released.assert_paused_job_continues(&released.expected["jobs"][0]).await;

    bucket.contents().rejects_segments = false;
    until("the move ends", async || (!released.is_moving().await).then_some(())).await;
    assert_eq!(
        files_below(&released.node.path("data/default/segments/moving")),
        [] as [PathBuf; 0]
    );
    released.assert_bodies_are_readable().await;
    released.assert_paused_job_continues(&released.expected["jobs"][1]).await;

    released.assert_unused(&["resent-0", "replayed-0"]);
    for command in ["recount", "archive flush", "archive verify"] {
        ankusa(&released.node, &format!("ctl {command}")).await;
    }
}
