//! Server-side encryption: every object that a node creates is written with its own store's `sse`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::common::{TestNode, until};
use crate::support::relay::{Act, Relay};
use crate::support::s3_servers::{seaweedfs, spec};

const SSE: &str = "x-amz-server-side-encryption";

#[tokio::test(flavor = "multi_thread")]
async fn segments_backups_and_claims_are_written_with_sse() {
    let relay = Relay::before(seaweedfs().port, |_| Act::Forward).await;
    let store = async |bucket: &str| -> Value {
        seaweedfs().spec(bucket).await;
        let mut s3 = json!(spec(relay.port, bucket));
        s3["sse"] = json!({"type": "aes256"});
        json!({"type": "s3", "s3": s3})
    };
    // The body is checked in before the first attempt, so the broker need not respond.
    let broker = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", broker.local_addr().unwrap());
    let sink = json!({"type": "redis", "url": url, "channel": "hooks", "inline_max_bytes": 1});
    let node = TestNode::start(json!({
        "sources": {"demo": {"sinks": [sink]}},
        "storage": store("sse-segments").await,
        "backup": {"enabled": true, "store": store("sse-backups").await},
        "claim_check": {"stores": [store("sse-claims").await]},
    }))
    .await;
    node.accepted(b"a hook").await;
    let is_leased = async || (node.status().await["claims"]["leases"] == 1).then_some(());
    until("the body is checked in", is_leased).await;
    for args in [&["archive", "flush"], &["backup", "now"]] {
        let told = node.ctl(args).await;
        assert_eq!(told.code, Some(0), "{told:?}");
    }

    let mut written = BTreeSet::new();
    for heard in relay.heard() {
        // A multipart upload sets its encryption when it is created, and not in its parts.
        let is_write = heard.method == "PUT" || heard.method == "POST";
        if !is_write || heard.target.contains("uploadId=") {
            continue;
        }
        assert_eq!(heard.headers.get(SSE).map(String::as_str), Some("AES256"), "{}", heard.target);
        assert!(heard.headers["authorization"].contains(SSE), "the header is not signed");
        written.insert(heard.target);
    }
    for (bucket, end) in [("segments", ".seg"), ("backups", ".sst"), ("claims", "000")] {
        let bucket = format!("/sse-{bucket}/");
        let is_written = written.iter().any(|key| key.starts_with(&bucket) && key.ends_with(end));
        assert!(is_written, "no {end} in {written:?}");
    }
}
