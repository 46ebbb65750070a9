//! The fleet status, unlogged periods, refused hooks and signing evidence that release 97b1fa59 stored. `tests/fixtures/README.md`
//! lists the content.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use ankusa_actors::model::digest::sha256_hex;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;

use crate::common::worker::{Answer, Seen, Worker};
use crate::common::{TestNode, until};
use crate::released_log::{ankusa, assert_intact};
use crate::released_queues::{CENTURY_DAYS, assert_contains, text, unpack};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/fleet-97b1fa59.tar.gz");
pub const RELEASED_NODE: &str = "fixture";
const LATEST_BACKUP: &str = "01MB7CSSC607X0QXVFRF0EJ000";
pub const SECRET: &str = "fixture-provider-secret";
const TOKEN: &str = "fixture-token-0123456789";

/// The age up to which Stripe's libraries accept a signature.
const STRIPE_TOLERANCE_S: u64 = 300;

/// The release's configuration for the node `name`, without sources.
pub fn fleet_member(name: &str, node: &TestNode) -> Value {
    let retained = json!({"retention_days": CENTURY_DAYS});
    json!({
        "node": {"roles": ["edge", "dispatch", "storage"]},
        "health": {"critical_from": 1},
        "wal": {"type": "dual"},
        "intake": {"type": "bucket", "node_id": name, "peers": true, "when_down": "accept"},
        "storage": {
            "type": "local", "local": {"root": node.path("bucket")}, "key_prefix": format!("{name}/"),
            "catalogue_retention_days": CENTURY_DAYS,
        },
        "backup": {"enabled": true, "interval_ms": "1d", "signing_key": "fixture-backup-signing-key-0123456789"},
        "audit": retained, "history": retained, "quarantine": retained,
    })
}

/// The release's sources, with the token of `bearer` corrected.
fn sources(worker: &Worker) -> Value {
    let mut sources = json!({
        "stripe": {"verify": {"type": "stripe", "secret": SECRET}},
        "flagged": {"verify": {"type": "stripe", "secret": SECRET}, "on_verify_failure": "accept_flag"},
        "covers": {"verify": {
            "type": "hmac", "secret": SECRET, "signature_header": "x-signature", "hash": "sha256", "encoding": "hex",
            "signed": "{header:x-kind}.{body}",
        }},
        "bearer": {"verify": {"type": "bearer", "secret": TOKEN, "token_header": "x-token"}, "on_verify_failure": "quarantine"},
        "locked": {"verify": {"type": "github", "secret": "fixture-next-secret"}, "dedupe": "github"},
    });
    for (id, source) in sources.as_object_mut().unwrap() {
        let url = worker.url(&format!("/{id}"));
        source["sinks"] =
            json!([{"type": "http", "name": "worker", "url": url, "as_provider": true}]);
    }
    sources
}

/// The provider's signature of `prefix` and the body.
fn signature(prefix: &str, body: &[u8]) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(SECRET.as_bytes()).unwrap();
    hex::encode(
        mac.chain_update(prefix).chain_update(".").chain_update(body).finalize().into_bytes(),
    )
}

/// Returns whether a handler's own check of the provider accepts the request now.
fn handler_accepts(request: &Seen) -> bool {
    let header = |name| request.header(name).unwrap_or_default();
    match request.target.as_str() {
        "/bearer" => header("x-token") == TOKEN,
        "/covers" => header("x-signature") == signature(&header("x-kind"), &request.body),
        _ => {
            let value = header("stripe-signature");
            let mut pairs = value.split(',');
            let time = pairs.next().and_then(|pair| pair.strip_prefix("t=")).unwrap_or("0");
            let age_s = UNIX_EPOCH.elapsed().unwrap().as_secs().abs_diff(time.parse().unwrap());
            let expected = format!("v1={}", signature(time, &request.body));
            age_s < STRIPE_TOLERANCE_S && pairs.any(|pair| pair == expected)
        }
    }
}

/// A running node on a copy of the fixture, and a worker with a path for each source.
struct ReleasedFleet {
    node: TestNode,
    worker: Worker,
    acknowledged: Value,
}

impl ReleasedFleet {
    async fn start(name: &str, members: &[&str]) -> Self {
        let worker = Worker::start(Answer::status(204)).await;
        let mut node = TestNode::new(json!({}));
        let acknowledged = unpack(FIXTURE, members, &node);
        node.configure(fleet_member(name, &node));
        node.configure(json!({"sources": sources(&worker)}));
        node.boot().await;
        Self { node, worker, acknowledged }
    }

    async fn attention(&self) -> Vec<Value> {
        self.node.admin("/v1/attention").await.value()["items"].as_array().unwrap().clone()
    }

    /// Waits for every acknowledged hook. All but the flagged ones must pass the handler's check.
    async fn assert_deliveries(&self) {
        let hooks = self.acknowledged.as_array().unwrap().iter();
        let wanted: BTreeSet<_> = hooks
            .map(|hook| (format!("/{}", text(&hook["source"])), text(&hook["sha256"])))
            .collect();
        assert_eq!(wanted.len(), 24);

        until("every hook arrives unchanged", async || {
            let requests = self.worker.seen().into_iter();
            let arrived = requests.map(|request| (request.target, sha256_hex(&request.body)));
            (arrived.collect::<BTreeSet<_>>() == wanted).then_some(())
        })
        .await;
        for request in self.worker.seen() {
            assert_eq!(handler_accepts(&request), request.target != "/flagged", "{request:?}");
        }
    }

    /// Asserts that the node has all that the released node had, and can archive it and back it up.
    async fn assert_complete(&self) {
        until("the refused hook is reported", async || {
            self.attention().await.into_iter().find(|item| item["source_id"] == "locked")
        })
        .await;

        ankusa(&self.node, "ctl retry").await;
        ankusa(&self.node, "ctl quarantine release --source bearer").await;
        self.assert_deliveries().await;

        assert_intact(&self.node).await;
    }
}

#[tokio::test]
async fn the_store_opens_with_its_refused_hook_and_signs_only_verified_hooks() {
    let released = ReleasedFleet::start(RELEASED_NODE, &["data", "bucket"]).await;
    assert_eq!(released.node.admin("/v1/backup").await.value()["restore"], Value::Null);
    released.assert_complete().await;
}

#[tokio::test]
async fn an_empty_volume_restores_the_backup_and_replays_the_log_past_an_unlogged_period() {
    let released = ReleasedFleet::start(RELEASED_NODE, &["bucket"]).await;
    let restore = json!({"backup_id": LATEST_BACKUP, "log": "replayed", "resend": null});
    assert_contains(&released.node.admin("/v1/backup").await.value()["restore"], &restore);
    released.assert_complete().await;
}

#[tokio::test]
async fn a_peer_reads_the_status_of_the_released_node_and_rescues_its_hooks() {
    let released = ReleasedFleet::start("peer", &["bucket"]).await;
    until("the peer lists the released node", async || {
        let peers = released.node.ctl(&["--json", "peers"]).await.out;
        peers.contains(&format!("\"{RELEASED_NODE}\"")).then_some(())
    })
    .await;

    ankusa(&released.node, &format!("drain --node {RELEASED_NODE} --all")).await;
    released.assert_deliveries().await;
}
