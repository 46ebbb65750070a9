//! The life of a claim on a real node: a large body goes to Redis as a reference, and comes back from the gateway.

use ankusa_actors::model::claim::{ClaimRef, KeyLayout};
use ankusa_drills_brokers::{Broker, Redis, free_port};
use serde_json::{Value, json};

use crate::common::node::run;
use crate::common::{Chance, Client, TestNode, until};

const SOURCES: &str = "/v1/tenants/acme/sources";

#[tokio::test(flavor = "multi_thread")]
async fn a_large_body_is_redeemed_at_the_gateway_until_its_tenant_is_erased() {
    let (mut redis, port) = (Redis::start().await.unwrap(), free_port());
    let mut node = TestNode::new(json!({
        "node": {"roles": ["edge", "dispatch", "claim_check"]},
        "source_store": {"type": "persistent"},
    }));
    let root = node.path("packs");
    node.configure(json!({"claim_check": {
        "port": port,
        "store": {"type": "local", "root": root},
        "key_layout": "sharded",
        "ref_signing_keys": ["0123456789abcdef"],
        "bucket_expiry_days": 32,
    }}));
    node.boot().await;
    let mut sink = redis.sink();
    for (base_ms, status) in [(86_400_000, 422), (1_000, 201)] {
        sink["retry"] = json!({"base_ms": base_ms, "max_ms": base_ms, "max_attempts": 60});
        let source = json!({"name": "orders", "sinks": [sink]}).to_string();
        let answer = Client::once(node.admin_port, "POST", SOURCES, &[], &source).await;
        assert_eq!(answer.status, status, "{}", answer.text());
        assert_eq!(answer.value()["error"] == "retry_exceeds_claim_expiry", status == 422);
    }

    let body = Chance::of(1).bytes(300_000);
    let id = node.post("/webhooks/acme.orders", &body).await.id();
    let message = until("the message arrives", async || redis.receive().await.unwrap().pop()).await;
    let message: Value = serde_json::from_slice(&message.payload).unwrap();
    assert_eq!((&message["id"], message.get("body_base64")), (&json!(id), None));
    let reference: ClaimRef = message["claim"].as_str().unwrap().parse().unwrap();
    let redeem = async || Client::once(port, "GET", &reference.path(), &[], "").await;
    let redeemed = redeem().await;
    assert!(redeemed.status == 200 && redeemed.body == body, "{}", redeemed.status);
    assert_eq!(redeemed.header("x-ankusa-sha256"), message["sha256"].as_str());
    node.drained().await;
    let claims = json!({"leases": 1, "uploads": 0, "last_error": null});
    assert_eq!(node.status().await["claims"], claims);

    let mut inspect = node.command();
    inspect.arg("inspect").arg(&root).arg("--json");
    let line = run(inspect).await.value();
    assert_eq!((&line["id"], &line["claim_id"]), (&json!(id), &json!(reference.id)));
    let pack = root.join(KeyLayout::Sharded.key("acme", reference.id.pack()));
    let mut inspect = node.command();
    inspect.arg("inspect").arg(&pack).args(["--id", &id, "--body"]);
    assert!(inspect.output().unwrap().stdout == body);

    let erased = node.ctl(&["tenants", "erase", "acme", "--json"]).await;
    assert_eq!(erased.code, Some(0), "{erased:?}");
    until("the lease is gone", async || {
        (node.status().await["claims"]["leases"] == 0).then_some(())
    })
    .await;
    assert_eq!((redeem().await.status, pack.parent().unwrap().exists()), (404, false));
}
