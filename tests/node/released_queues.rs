//! History, pull queues, catch-up and lineage that release 678bb6fb stored. `tests/fixtures/README.md` lists the content.
//!
//! No assertion depends on the date: the fixture's leases may or may not have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::model::keys::is_sentinel;
use ankusa_actors::model::keys::meta::MetaRow;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::common::node::run;
use crate::common::worker::{Answer, Seen, Worker};
use crate::common::{Client, TestNode, until};
use crate::pull::{DELETE, RECEIVE, TOKEN, call, ok};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/queues-678bb6fb.tar.gz");
pub const CENTURY_DAYS: u64 = 36_500;
pub const KEK: &str = "new:EVB6Di9eadXfpApiob17buV+a82FxnybhDGzb/8hxDc=";

/// A node on a copy of the fixture, and a worker with a path for each sink.
struct Released {
    node: TestNode,
    worker: Worker,
    expected: Value,
}

impl Released {
    fn configuration(node: &TestNode, worker: &Worker) -> Value {
        let sink = |name: &str| json!({"type": "http", "name": name, "url": worker.url(&format!("/{name}")), "allow_unsigned": true});
        let queue = json!({"type": "pull", "name": "queue"});
        let mut lanes = queue.clone();
        lanes["ordered"] = json!({"by": {"header": "x-lane"}});
        let mut billing = sink("billing");
        billing["filter"] = json!({"event_type": ["paid", "refunded"]});
        let github = json!({"type": "github", "secret": "fixture-provider-secret"});
        let retained = json!({"retention_days": CENTURY_DAYS});
        json!({
            "node": {"roles": ["edge", "dispatch", "storage"]},
            // The stored sources name a fixed port. As their proxy, the worker gets their requests instead.
            "egress": {"proxy": worker.url("")},
            "intake": {"node_id": "fixture"},
            "source_store": {"type": "persistent"},
            "secrets": {"kek": KEK},
            "storage": {
                "type": "local", "local": {"root": node.path("bucket")}, "key_prefix": "fixture/",
                "catalogue_retention_days": CENTURY_DAYS,
            },
            "backup": {"enabled": true, "keep": 3, "signing_key": "fixture-backup-signing-key-0123456789"},
            "queue": {"dlq": retained}, "audit": retained, "history": retained,
            "pull": {"port": node.routes_port, "tokens": [{"name": "ci", "token": TOKEN, "queues": ["*"]}]},
            "sources": {
                // The release had these two sinks in the other order. Its rows must follow the names.
                "shop": {"event_type": {"json": "type"}, "expect_every_ms": "365d", "sinks": [sink("large"), billing]},
                "plain": {"sinks": [sink("plain")]},
                "limited": {"sinks": [sink("limited")]},
                "gone": {"sinks": [sink("gone-a"), sink("gone-b")]},
                "jobs": {"sinks": [queue]},
                "lanes": {"sinks": [lanes]},
                "github": {
                    "verify": github, "dedupe": "github", "sinks": [sink("github")],
                    "catch_up": {
                        "type": "github", "hook": "repos/acme/shop/hooks/123", "token": "fixture-github-token",
                        "api_url": worker.url("/github"),
                    },
                },
            },
        })
    }

    /// Unpacks these members, and configures a node without starting it.
    async fn unpack(members: &[&str]) -> Self {
        let worker = Worker::deciding(|seen| match seen.target.rsplit('/').next() {
            _ if seen.target.contains("/github/") => Answer::status(503),
            Some("token") => {
                Answer::status(200).body(r#"{"access_token": "issued", "token_type": "bearer"}"#)
            }
            _ => Answer::status(204),
        })
        .await;
        let mut node = TestNode::new(json!({}));
        let expected = unpack(FIXTURE, members, &node);
        node.configure(Self::configuration(&node, &worker));
        Self { node, worker, expected }
    }

    fn hooks(&self, is_wanted: impl Fn(&Value) -> bool) -> Vec<&Value> {
        self.expected["hooks"].as_array().unwrap().iter().filter(|hook| is_wanted(hook)).collect()
    }

    async fn post(&self, target: &str) {
        let response = self.node.admin_with("POST", target, &[]).await;
        assert_eq!(response.status, 200, "{}", response.text());
    }

    fn received(&self, sink: &str) -> Vec<Seen> {
        let path = format!("/{sink}");
        self.worker.seen().into_iter().filter(|it| it.target.ends_with(&path)).collect()
    }

    /// Waits until the sink has received exactly these hooks, unchanged.
    async fn until_delivered(&self, sink: &str, hooks: &[&Value]) {
        assert!(!hooks.is_empty());
        let wanted: BTreeSet<_> =
            hooks.iter().map(|it| (text(&it["id"]), text(&it["sha256"]))).collect();
        until(sink, async || {
            let seen = self.received(sink).into_iter();
            let seen = seen.map(|it| (it.header("x-ankusa-id").unwrap(), sha256_hex(&it.body)));
            (seen.collect::<BTreeSet<_>>() == wanted).then_some(())
        })
        .await;
    }

    async fn assert_reports(&self, hooks: &[&Value]) {
        let Self { node, expected, .. } = self;
        let history = node.admin("/v1/history?limit=1000").await.value();
        let rows = history["hooks"].as_array().unwrap().iter().map(|row| (text(&row["id"]), row));
        let rows: BTreeMap<_, _> = rows.collect();
        for hook in hooks {
            assert_eq!(rows.contains_key(&text(&hook["id"])), hook["erased"] != true, "{hook}");
        }
        for (id, row) in expected["history"].as_object().unwrap() {
            let mut row = row.as_object().unwrap().clone();
            if row["outcome"] == "pending" || row["outcome"] == "retrying" {
                row.retain(|key, _| key != "outcome" && key != "deliveries");
            }
            if let Some(key) = row["dedupe_key"].as_str() {
                let search = format!(
                    "/v1/history?source_id=shop&key={key}&event_type={}",
                    text(&row["event_type"])
                );
                assert_eq!(node.admin(&search).await.value()["hooks"][0]["id"], **id);
            }
            assert_contains(rows[id], &row.into());
        }
        let source = async |target: &str, id: &str| {
            let sources = node.admin(target).await.value();
            sources["sources"].as_array()?.iter().find(|it| it["source_id"] == id).cloned()
        };
        let health = until("the expected source has its times", async || {
            source("/v1/source-health", "shop").await.filter(|it| !it["last_accepted_at"].is_null())
        });
        assert_contains(&health.await, &expected["health"]);
        // GitHub is down, so only the stored rows can name the missing hooks.
        let catch_up = until("catch-up has queried GitHub", async || {
            source("/v1/catch-up", "github").await.filter(|it| it["state"] == "failing")
        });
        let listed_at = &expected["catch_up"]["listed_at"];
        assert_contains(&catch_up.await, &json!({"listed_at": listed_at, "missing": 2}));
        let backups = node.admin("/v1/backup/list").await.value();
        let diverged =
            backups["backups"].as_array().unwrap().iter().filter(|it| it["diverged"] == true);
        assert_eq!(diverged.map(|it| it["id"].clone()).collect::<Value>(), expected["diverged"]);

        for (cf, key, value) in node.dump().await.rows {
            let is_singleton =
                cf == Cf::Default && key.starts_with(b"m:") && !is_sentinel(cf, &key, &value);
            assert!(!is_singleton || MetaRow::of(&key).is_some(), "{}", key.escape_ascii());
        }
    }

    /// Consumes the queue of `source`, which must have exactly `hooks`.
    async fn consume(&self, source: &str, hooks: &[&Value]) {
        let request = async |target, mut members: Value| {
            members["QueueUrl"] = format!("http://node.test/{source}/queue").into();
            call(&self.node, target, members).await
        };
        let mut hooks = hooks.to_vec();
        // A receipt deletes its message even after the lease has ended.
        if source == "jobs" {
            let deleted =
                hooks.remove(hooks.iter().position(|it| it["receipt"].is_string()).unwrap());
            ok(&request(DELETE, json!({"ReceiptHandle": deleted["receipt"]})).await);
        }
        for hook in hooks.iter().filter(|hook| hook["receipt"].is_string()) {
            // This fails if the lease has ended, and the message is then visible already.
            let release = json!({"ReceiptHandle": hook["receipt"], "VisibilityTimeout": 0});
            request("AmazonSQS.ChangeMessageVisibility", release).await;
        }
        let (mut received, alive) =
            (Vec::new(), hooks.iter().filter(|it| it["dead"] != true).count());
        while received.len() < hooks.len() {
            if received.len() == alive {
                assert_eq!(ok(&request(RECEIVE, json!({})).await), json!({}));
                self.post(&format!("/v1/dlq/replay?source_id={source}")).await;
            }
            let members =
                json!({"WaitTimeSeconds": 20, "VisibilityTimeout": 600, "AttributeNames": ["All"]});
            let message = ok(&request(RECEIVE, members).await)["Messages"][0].clone();
            ok(&request(DELETE, json!({"ReceiptHandle": message["ReceiptHandle"]})).await);
            let body: Value = serde_json::from_str(&text(&message["Body"])).unwrap();
            let hook = *hooks.iter().find(|hook| hook["id"] == body["id"]).unwrap();
            let bytes = BASE64_STANDARD.decode(text(&body["body_base64"])).unwrap();
            assert_eq!(
                (&json!(sha256_hex(&bytes)), &body["query"]),
                (&hook["sha256"], &hook["query"])
            );
            assert_eq!(hook["dead"] == true, received.len() >= alive);
            if hook["dead"] != true {
                let count = hook["receives"].as_u64().unwrap_or(0) + 1;
                assert_eq!(message["Attributes"]["ApproximateReceiveCount"], count.to_string());
            }
            assert!(!received.contains(&hook));
            received.push(hook);
        }
        assert_eq!(ok(&request(RECEIVE, json!({})).await), json!({}));
        for lane in ["lane-0", "lane-1", "lane-2"] {
            let is_member = |hook: &&&Value| hook["headers"]["x-lane"] == lane;
            assert!(received.iter().filter(is_member).eq(hooks.iter().filter(is_member)), "{lane}");
        }
    }

    /// The source's sink is paused, and has a template and an encrypted client secret.
    async fn assert_stored_source_delivers(&self, hooks: &[&Value]) {
        assert_eq!(self.received("chat"), []);
        self.post("/v1/sinks/resume?source_id=acme.orders&sink=chat").await;
        let wanted: BTreeMap<_, _> =
            hooks.iter().map(|it| (text(&it["id"]), json!({"text": it["text"]}))).collect();
        until("the stored source renders its hooks", async || {
            let rendered = self.received("chat").into_iter().map(|it| {
                assert_eq!(it.header("authorization").unwrap(), "Bearer issued");
                (it.header("x-ankusa-id").unwrap(), serde_json::from_slice(&it.body).unwrap())
            });
            (rendered.collect::<BTreeMap<_, Value>>() == wanted).then_some(())
        })
        .await;
        let credentials = format!("Basic {}", BASE64_STANDARD.encode("node:fixture-client-secret"));
        assert_eq!(self.received("token")[0].header("authorization"), Some(credentials));
    }

    /// Checks the reports, then delivers what the store has of the hooks for which `is_stored` holds.
    async fn assert_complete(&self, is_stored: impl Fn(&Value) -> bool) {
        let is_stored = |hook: &Value| is_stored(hook) && hook["only_old"] != true;
        self.assert_reports(&self.hooks(is_stored)).await;
        let pending = |source: &str| {
            self.hooks(|hook| {
                is_stored(hook) && hook["source"] == source && !hook["owed"].is_null()
            })
        };
        for source in ["jobs", "lanes"] {
            self.consume(source, &pending(source)).await;
        }
        self.post("/v1/dlq/replay?source_id=gone").await;
        self.post("/v1/dlq/replay?source_id=shop").await;
        self.post("/v1/deliveries/retry?source_id=limited").await;
        for (sink, source) in
            [("gone-a", "gone"), ("gone-b", "gone"), ("billing", "shop"), ("limited", "limited")]
        {
            self.until_delivered(sink, &pending(source)).await;
        }

        // The paused job keeps its filter, its sink and its position.
        let job = &self.expected["replay"];
        let (target, resume) =
            (format!("/v1/replays/{}", text(&job["id"])), r#"{"state": "running", "rate": 1000}"#);
        assert_eq!(
            Client::once(self.node.admin_port, "PATCH", &target, &[], resume).await.status,
            200
        );
        let mut billed = self.hooks(|it| it["replayed"] == true && it["id"] != job["sent"][0]);
        billed.extend(pending("shop"));
        self.until_delivered("billing", &billed).await;
        assert!(self.received("large").is_empty());

        self.assert_stored_source_delivers(&pending("acme.orders")).await;
        for command in ["recount", "archive flush", "archive verify", "backup now", "backup verify"]
        {
            let result = self.node.ctl(&command.split(' ').collect::<Vec<_>>()).await;
            assert_eq!(result.code, Some(0), "{result:?}");
        }
    }
}

/// Unpacks these members into the node's directory, and returns `expected.json`.
pub fn unpack(fixture: &str, members: &[&str], node: &TestNode) -> Value {
    let mut tar = Command::new("tar");
    tar.args(["xzf", fixture, "-C"]).arg(node.path("")).arg("expected.json").args(members);
    assert!(tar.status().unwrap().success());
    serde_json::from_slice(&std::fs::read(node.path("expected.json")).unwrap()).unwrap()
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// Asserts that `actual` is `wanted`, apart from members that a later release adds, and paths of URLs that it shows.
pub fn assert_contains(actual: &Value, wanted: &Value) {
    match (actual, wanted) {
        (Value::Object(actual), Value::Object(wanted)) => {
            wanted.iter().for_each(|(key, wanted)| assert_contains(&actual[key], wanted));
        }
        (Value::Array(actual), Value::Array(wanted)) if actual.len() == wanted.len() => {
            actual.iter().zip(wanted).for_each(|(actual, wanted)| assert_contains(actual, wanted));
        }
        (Value::String(actual), Value::String(wanted)) if wanted.ends_with("/[REDACTED]") => {
            assert!(actual.starts_with(wanted.trim_end_matches("[REDACTED]")), "{actual}");
        }
        _ => assert_eq!(actual, wanted),
    }
}

#[tokio::test]
async fn the_store_opens_with_every_hook_and_record() {
    let mut released = Released::unpack(&["data", "bucket"]).await;
    released.node.boot().await;
    let backup = released.node.admin("/v1/backup").await.value();
    assert_contains(&backup["restore"], &released.expected["restore"]);
    released.assert_complete(|_| true).await;
}

#[tokio::test]
async fn an_empty_volume_restores_the_backup_of_the_last_lineage_record() {
    let mut released = Released::unpack(&["bucket"]).await;
    // As after a crash between the lineage record and LATEST.
    let backups = released.expected["backups"].clone();
    std::fs::write(released.node.path("bucket/fixture/backup/LATEST"), text(&backups[2])).unwrap();
    released.node.boot().await;
    let backup = released.node.admin("/v1/backup").await.value();
    assert_eq!(backup["restore"]["backup_id"], backups[3]);
    assert_contains(&backup["restore"]["earlier"][0], &released.expected["restore"]["resend"]);
    released.assert_complete(|hook| hook["after_backup"] != true || hook["archived"] == true).await;
}

#[tokio::test]
async fn the_replaced_volume_is_not_current_and_adopts_the_erase() {
    let mut released = Released::unpack(&["old", "bucket"]).await;
    std::fs::rename(released.node.path("old"), released.node.path("data")).unwrap();
    released.node.spawn();
    released.until_delivered("plain", &released.hooks(|hook| hook["only_old"] == true)).await;
    until("the node is not current and has erased the tenant", async || {
        let ready = released.node.control("GET", "/ready").await.ok()?.text();
        let stored = released.node.hooks().await;
        let is_erased = stored.iter().all(|hook| hook["source_id"] != "leaving.orders");
        (ready.contains("not_current") && is_erased).then_some(())
    })
    .await;
    assert_eq!(released.received("leaving"), []);
}

#[tokio::test]
async fn the_diverged_backup_is_drained() {
    let released = Released::unpack(&["bucket"]).await;
    let mut drain = released.node.command();
    drain.args(["drain", "--backup", &text(&released.expected["diverged"][0]), "--config"]);
    drain.arg(released.node.config_file());
    let drained = run(drain).await;
    assert_eq!(drained.code, Some(0), "{drained:?}");
    released.until_delivered("plain", &released.hooks(|hook| hook["only_old"] == true)).await;
    assert_eq!(released.received("leaving"), []);
}
