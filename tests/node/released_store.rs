//! A data directory written by a released build opens with nothing lost. `tests/fixtures/README.md` lists its content.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::ports::Clock;
use ankusa_node::host::HostClock;
use serde::Deserialize;
use serde_json::json;

use crate::common::node::sink;
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, request, until};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/data-9bb1919.tar.gz");
const STORED_SOURCE: &str = "/v1/tenants/acme/sources/orders";
const DEDUPE_TTL_S: u64 = 366 * 86_400;

/// An entry of `expected.json`.
#[derive(Deserialize)]
struct Acked {
    id: String,
    source: String,
    sha256: String,
    headers: BTreeMap<String, String>,
}

/// A node on a copy of the fixture, and a worker for all its sinks.
struct Released {
    node: TestNode,
    worker: Worker,
    acked: Vec<Acked>,
}

impl Released {
    /// Starts with the edge role alone, which changes no hook.
    async fn open() -> Self {
        let worker = Worker::start(Answer::status(204)).await;
        let sinks = [sink(&worker)];
        let mut ordered = sink(&worker);
        ordered["ordered"] = json!({"by": {"header": "x-lane"}});
        let mut node = TestNode::new(json!({
            "node": {"roles": ["edge"]},
            "routes": {"enabled": true},
            "source_store": {"type": "persistent"},
            "quarantine": {"retention_days": 3650},
            "sources": {
                "plain": {"dedupe": {"header": "x-event", "ttl_seconds": DEDUPE_TTL_S}, "sinks": sinks},
                "lanes": {"sinks": [ordered]},
                "dead": {"sinks": sinks},
            },
        }));
        let unpacked = Command::new("tar").args(["xzf", FIXTURE, "-C"]).arg(node.path("")).status();
        assert!(unpacked.unwrap().success());
        let expected = std::fs::read(node.path("expected.json")).unwrap();
        let acked: Vec<Acked> = serde_json::from_slice(&expected).unwrap();
        assert_eq!(acked.len(), 325);
        node.boot().await;
        Self { node, worker, acked }
    }

    async fn restart_with(&mut self, roles: &[&str]) {
        assert_eq!(self.node.stop().await, Some(0));
        self.node.configure(json!({"node": {"roles": roles}}));
        self.node.boot().await;
    }

    /// Restarts with `roles`, replays the dead letters, and checks every body and the order of every lane.
    async fn deliver_everything(&mut self, roles: &[&str]) {
        // The stored source names a fixed port, which this test may not be able to bind.
        let source = json!({"sinks": [sink(&self.worker)]}).to_string();
        let replaced = Client::once(self.node.admin_port, "PUT", STORED_SOURCE, &[], &source).await;
        assert_eq!(replaced.status, 200, "{}", replaced.text());
        self.restart_with(roles).await;
        assert_eq!(self.node.admin_with("POST", "/v1/dlq/replay", &[]).await.status, 200);
        until("every hook is delivered", async || (self.worker.seen().len() >= 325).then_some(()))
            .await;
        self.node.drained().await;

        let seen = self.worker.seen();
        let delivered =
            seen.iter().map(|it| (it.header("x-ankusa-id").unwrap(), sha256_hex(&it.body)));
        let acked = self.acked.iter().map(|hook| (hook.id.clone(), hook.sha256.clone()));
        assert_eq!(delivered.collect::<BTreeSet<_>>(), acked.collect());
        for lane in (0..5).map(|n| format!("lane-{n}")) {
            let delivered = seen.iter().filter(|it| it.header("x-lane").as_ref() == Some(&lane));
            let delivered: Vec<_> = delivered.map(|it| it.header("x-ankusa-id").unwrap()).collect();
            let sent = self.acked.iter().filter(|hook| hook.headers.get("x-lane") == Some(&lane));
            assert_eq!(delivered, sent.map(|hook| &*hook.id).collect::<Vec<_>>(), "{lane}");
            assert_eq!(delivered.len(), 20);
        }
    }

    async fn flush_archive(&self) {
        let flushed = self.node.ctl(&["archive", "flush"]).await;
        assert_eq!(flushed.code, Some(0), "{flushed:?}");
        assert_eq!(self.node.counter("archive_pending").await, 0);
    }

    /// Waits until the local store is empty, then fetches every hook that had an archive obligation.
    async fn assert_archived_and_deleted(mut self) {
        until("every hook is deleted", async || self.node.hooks().await.is_empty().then_some(()))
            .await;
        for hook in self.acked.iter().filter(|hook| hook.source != "dead") {
            let body = self.node.admin(&format!("/v1/hooks/{}/body", hook.id)).await;
            assert_eq!((body.status, &sha256_hex(&body.body)), (200, &hook.sha256), "{}", hook.id);
        }
        for command in [&["archive", "verify"][..], &["recount"]] {
            let result = self.node.ctl(command).await;
            assert_eq!(result.code, Some(0), "{result:?}");
        }
        assert_eq!(self.node.stop().await, Some(0));
    }
}

#[tokio::test]
async fn every_kind_of_row_is_read() {
    let Released { node, acked, worker: _worker } = Released::open().await;
    let stored = node.dump().await.envelopes().into_values();
    let stored: Vec<_> = stored.map(|hook| (hook.id.to_string(), sha256_hex(&hook.body))).collect();
    let sent: Vec<_> = acked.iter().map(|hook| (hook.id.clone(), hook.sha256.clone())).collect();
    assert_eq!(stored, sent);
    assert_eq!(node.counter("archive_pending").await, 300);
    assert_eq!(node.counter("dead").await, 25);
    assert_eq!(node.admin("/v1/tenants/acme/rate-limit").await.value()["burst"], 900);
    assert_eq!(node.admin(STORED_SOURCE).await.value()["sinks"][0]["type"], "http");
    let route = Client::once(node.routes_port, "GET", "/admin/routes/all", &[], "").await;
    assert_eq!(route.value()["path"], "/webhooks/*");
    assert_eq!(node.ctl(&["recount"]).await.code, Some(0));

    // The quarantined hook and the dedupe keys expire by the wall clock, as the fixture ages.
    let first = acked.iter().find(|hook| hook.source == "plain").unwrap();
    let age_s =
        HostClock.now_ms().saturating_sub(HookId::parse(&first.id).unwrap().at_ms()) / 1_000;
    if age_s < 3_649 * 86_400 {
        assert_eq!(node.admin("/v1/quarantine").await.value()["entries"][0]["source_id"], "signed");
    }
    if age_s < DEDUPE_TTL_S - 3_600 {
        let repeat =
            request("POST", "/webhooks/plain", &[("x-event", &first.headers["x-event"])], b"");
        let response = node.ask(&repeat).await.unwrap().value();
        assert_eq!((&response["duplicate"], &response["id"]), (&json!(true), &json!(first.id)));
    }
}

#[tokio::test]
async fn hooks_are_delivered_then_archived_and_deleted() {
    let mut released = Released::open().await;
    released.deliver_everything(&["edge", "dispatch"]).await;
    until("only archive obligations keep hooks", async || {
        (released.node.hooks().await.len() == 300).then_some(())
    })
    .await;
    released.restart_with(&["edge", "storage"]).await;
    released.flush_archive().await;
    released.assert_archived_and_deleted().await;
}

#[tokio::test]
async fn hooks_are_archived_then_delivered_and_deleted() {
    let mut released = Released::open().await;
    released.restart_with(&["edge", "storage"]).await;
    released.flush_archive().await;
    assert_eq!(released.node.hooks().await.len(), 325, "undelivered hooks stay");
    released.deliver_everything(&["edge", "dispatch"]).await;
    released.assert_archived_and_deleted().await;
}

#[tokio::test]
async fn a_released_store_and_its_restored_backup_are_current_without_any_action() {
    let tiers = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tiers-be13d78f.tar.gz");
    for members in [&["bucket", "data"][..], &["bucket"]] {
        let mut node = TestNode::new(json!({"node": {"roles": ["edge"]}}));
        node.configure(json!({
            "storage": {"type": "local", "local": {"root": node.path("bucket")}, "key_prefix": "fixture/"},
            "backup": {"enabled": true, "keep": 1, "signing_key": "fixture-backup-signing-key-0123456789"},
        }));
        let mut tar = Command::new("tar");
        assert!(
            tar.args(["xzf", tiers, "-C"])
                .arg(node.path(""))
                .args(members)
                .status()
                .unwrap()
                .success()
        );
        node.boot().await;
        assert!(!node.hooks().await.is_empty());
        let taken = node.ctl(&["--json", "backup", "now"]).await.value();
        let listed = node.ctl(&["--json", "backup", "list"]).await.value();
        let ids: Vec<_> =
            listed["backups"].as_array().unwrap().iter().map(|it| &it["id"]).collect();
        assert_eq!(ids, [&taken["id"]], "the release's backups are ancestors");
        assert_eq!(node.ctl(&["backup", "verify"]).await.code, Some(0));
    }
}

#[tokio::test]
async fn the_paths_of_an_older_store_are_known_before_their_next_hook() {
    let Released { mut node, .. } = Released::open().await;
    node.forget_source("plain");
    node.config_file();
    assert_eq!(node.ctl(&["reload"]).await.code, Some(0));
    assert_eq!(node.post("/webhooks/plain", b"{}").await.status, 404);
    assert!(node.ctl(&["attention"]).await.out.contains("path_rejecting:/webhooks/plain"));
}
