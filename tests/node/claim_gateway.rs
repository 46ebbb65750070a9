//! The claim gateway of the real binary, alone and in a full node.

use std::fs;

use ankusa_actors::model::claim::pack::{Item, Pack};
use ankusa_actors::model::claim::{KeyLayout, PackId, RefKeys};
use ankusa_actors::model::digest::sha256_hex;
use ankusa_sdk::{ClaimCheckClient, ClaimCheckError, ClientBuilder};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::common::node::{merge, run};
use crate::common::tls::Authority;
use crate::common::{Answer, Client, TestNode, request, until};

const PAGE: &[u8] = b"<html><script>alert(1)</script>";
const KEYS: [&str; 2] = ["the-current-signing-key", "the-previous-signing-key"];
const ACME_TOKEN: &str = "token-of-acme-0123456789";
const FAR_S: u64 = 99_999_999_999;

fn id() -> PackId {
    PackId::new(1_700_000_000_000, 7)
}

fn path(position: u16) -> String {
    format!("/v1/claims/acme/{}", id().claim(position))
}

fn urn(position: u16) -> String {
    format!("urn:ankusa:claim:v1:acme:{}", id().claim(position))
}

/// Creates a gateway on the node's spare port, with a local store in `claims`.
fn prepared(roles: &[&str], more: Value) -> TestNode {
    let mut node = TestNode::new(json!({"node": {"roles": roles}}));
    let store = json!({"type": "local", "root": node.path("claims")});
    let mut section = json!({"port": node.routes_port, "store": store});
    merge(&mut section, more);
    node.configure(json!({"claim_check": section}));
    node
}

/// Writes a pack of the tenant `acme`, and returns its file.
fn plant(node: &TestNode, bodies: &[&[u8]]) -> std::path::PathBuf {
    let item = |body: &&[u8]| Item {
        id: "hook".to_owned(),
        body: body.to_vec().into(),
        content_type: Some("text/html".to_owned()),
        received_at: None,
    };
    let pack = Pack::build(id(), &bodies.iter().map(item).collect::<Vec<_>>()).unwrap();
    let file = node.path("claims").join(KeyLayout::Flat.key("acme", id()));
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, pack.pieces.concat()).unwrap();
    file
}

async fn get(node: &TestNode, target: &str, headers: &[(&str, &str)]) -> Answer {
    Client::once(node.routes_port, "GET", target, headers, "").await
}

#[track_caller]
fn assert_error(answer: &Answer, status: u16, code: &str) {
    assert_eq!((answer.status, answer.value()["error"].as_str()), (status, Some(code)));
    assert_eq!(answer.header("cache-control"), Some("no-store"));
}

fn url(node: &TestNode) -> String {
    format!("http://127.0.0.1:{}", node.routes_port)
}

#[tokio::test]
async fn a_gateway_alone_serves_claims_and_ranges_without_a_store() {
    let mut node = prepared(&["claim_check"], json!({}));
    node.boot().await;
    // A directory that is missing may be a volume that is not mounted.
    let unmounted = get(&node, &path(0), &[]).await;
    assert_error(&unmounted, 503, "store_unavailable");
    assert!(matches!(unmounted.header("retry-after"), Some("1" | "2" | "3")));
    assert!(!node.path("claims").exists());

    let large = b"0123456789".repeat(300_000);
    plant(&node, &[PAGE, b"0123456789", b"", &large]);
    let page = get(&node, &path(0), &[]).await;
    assert_eq!((page.status, &page.body[..]), (200, PAGE));
    for (name, value) in [
        ("content-type", "application/octet-stream"),
        ("content-disposition", "attachment"),
        ("x-content-type-options", "nosniff"),
        ("content-security-policy", "default-src 'none'; sandbox"),
        ("cache-control", "private, max-age=31536000, immutable"),
        ("accept-ranges", "bytes"),
        ("x-ankusa-sha256", &sha256_hex(PAGE)),
    ] {
        assert_eq!(page.header(name), Some(value), "{name}");
    }
    let head =
        Client::once(node.routes_port, "HEAD", &path(3), &[("range", "bytes=0-1")], "").await;
    assert_eq!((head.status, head.header("content-length")), (200, Some("3000000")));

    for (position, range, status, content_range, body) in [
        (1, "bytes=2-4", 206, Some("bytes 2-4/10"), "234"),
        (1, "bytes=7-", 206, Some("bytes 7-9/10"), "789"),
        (1, "bytes=-2", 206, Some("bytes 8-9/10"), "89"),
        (1, "Bytes=-99", 206, Some("bytes 0-9/10"), "0123456789"),
        (1, "bytes=9-99999999999999999999999", 206, Some("bytes 9-9/10"), "9"),
        (3, "bytes=2999998-", 206, Some("bytes 2999998-2999999/3000000"), "89"),
        (1, "bytes=10-", 416, Some("bytes */10"), ""),
        (1, "bytes=11-12", 416, Some("bytes */10"), ""),
        (1, "bytes=-0", 416, Some("bytes */10"), ""),
        (2, "bytes=-1", 416, Some("bytes */0"), ""),
        (2, "none", 200, None, ""),
        (1, "bytes=4-2", 200, None, "0123456789"),
        (1, "bytes=0-1,3-4", 200, None, "0123456789"),
        (1, "bytes=+1-2", 200, None, "0123456789"),
        (1, "items=0-1", 200, None, "0123456789"),
    ] {
        let got = get(&node, &path(position), &[("range", range)]).await;
        let got = (got.status, got.header("content-range"), got.text());
        assert_eq!(got, (status, content_range, body.to_owned()), "{range}");
    }
    let conditional = [("range", "bytes=0-1"), ("if-range", "\"x\"")];
    assert_eq!(get(&node, &path(1), &conditional).await.status, 200);

    for (target, status, code) in [
        (path(4), 404, "not_found"),
        (path(0).replace("acme", "other"), 404, "not_found"),
        (path(0).replace("acme", "..%2Facme"), 400, "invalid_tenant"),
        (path(0).replace("acme", "%FF"), 400, "invalid_tenant"),
        (path(0).to_lowercase(), 400, "invalid_id"),
        ("/v1/claims/acme".to_owned(), 404, "not_found"),
    ] {
        assert_error(&get(&node, &target, &[]).await, status, code);
    }
    let delete = Client::once(node.routes_port, "DELETE", &path(0), &[], "").await;
    assert_error(&delete, 404, "not_found");

    let client = ClaimCheckClient::new(url(&node)).unwrap();
    assert_eq!(client.health().await.unwrap().status, "ok");
    assert!(client.redeem(&urn(3), &sha256_hex(&large)).await.unwrap() == large);
    let missing = client.redeem(&urn(4), &sha256_hex(b"")).await;
    assert!(matches!(missing, Err(ClaimCheckError::NotFound)), "{missing:?}");
    assert_eq!(get(&node, "/ready", &[]).await.status, 200);
    assert_eq!(
        get(&node, "/openapi.json", &[]).await.value()["info"]["version"],
        env!("CARGO_PKG_VERSION")
    );
    let metrics = node.admin("/metrics").await.text();
    let series = r#"ankusa_claim_gateway_requests_total{instance="default",status="206"} 6"#;
    assert!(metrics.contains(series), "{metrics}");

    let mut check = node.command();
    check.args(["blob-check", "--config"]).arg(node.config_file());
    let checked = run(check).await;
    assert!(checked.code == Some(0) && checked.out.starts_with("claims: local"), "{checked:?}");

    node.signal(Signal::TERM);
    assert_eq!(node.exit().await.code(), Some(0));
    assert!(
        ["store", "segments"].iter().all(|name| !node.path("data/default").join(name).exists())
    );
}

#[tokio::test]
async fn a_full_node_checks_the_token_then_its_scopes_then_the_signature() {
    let tokens = json!([
        {"id": "acme", "token": ACME_TOKEN, "scopes": ["claims:read", "tenant:acme"]},
        {"id": "all", "sha256": sha256_hex(b"hashed"), "scopes": ["claims:read", "tenant:*"]},
        {"id": "none", "token": "token-without-the-scope", "scopes": ["tenant:*"]},
    ]);
    let section = json!({"auth": {"tokens": tokens}, "ref_signing_keys": KEYS.join(",")});
    let mut node = prepared(&["edge", "dispatch", "claim_check"], section);
    node.configure(json!({"sources": {"demo": {"sinks": [{"type": "log"}]}}}));
    plant(&node, &[PAGE]);
    node.boot().await;
    let signed = |key: &str, exp_s| RefKeys::new([key]).reference("acme", id().claim(0), exp_s);
    let valid = signed(KEYS[0], FAR_S).path();
    let as_token = async |token: &str, target: &str| {
        get(&node, target, &[("authorization", &format!("Bearer {token}"))]).await
    };

    let anonymous = get(&node, &valid, &[]).await;
    assert_error(&anonymous, 401, "unauthenticated");
    assert_eq!(anonymous.header("www-authenticate"), Some(r#"Bearer realm="ankusa""#));
    assert_error(&as_token(&sha256_hex(b"hashed"), &valid).await, 401, "unauthenticated");
    let other = valid.replace("acme", "acme2");
    for (token, target, scope) in
        [(ACME_TOKEN, &other, "tenant:acme2"), ("token-without-the-scope", &valid, "claims:read")]
    {
        let answer = as_token(token, target).await;
        assert_eq!(
            (answer.status, answer.value()),
            (403, json!({"error": "forbidden", "scope": scope}))
        );
    }
    for (target, status, code) in [
        (path(0), 400, "unsigned_ref"),
        (other, 400, "bad_signature"),
        (format!("{}?exp={FAR_S}", path(0)), 400, "bad_signature"),
        (format!("{valid}&exp=1"), 400, "bad_signature"),
        (valid.replace("exp=9", "exp=8"), 400, "bad_signature"),
        (signed("a-key-that-is-not-listed", 1).path(), 400, "bad_signature"),
        (signed(KEYS[0], 1).path(), 410, "ref_expired"),
    ] {
        assert_error(&as_token("hashed", &target).await, status, code);
    }

    let bearer = format!("Bearer {ACME_TOKEN}");
    let client = ClientBuilder::new(url(&node)).header("authorization", &bearer);
    let client = client.claim_check().unwrap();
    for key in KEYS {
        let reference = signed(key, FAR_S).to_string();
        assert_eq!(client.redeem(&reference, &sha256_hex(PAGE)).await.unwrap(), PAGE);
    }
    assert_eq!(get(&node, "/health", &[]).await.value(), json!({"status": "ok"}));
    node.accepted(b"hook").await;

    for child in ["claim_reader", "claim_check"] {
        assert_eq!(node.ctl(&["crash", child]).await.code, Some(0));
        until("the child restarts", async || (node.restarts(child).await == 1).then_some(())).await;
    }
    node.configure(
        json!({"claim_check": {"auth": {"tokens": [], "token": "the-next-token-0123"}}}),
    );
    node.config_file();
    assert_eq!(
        node.ctl(&["reload", "--json"]).await.value()["changed"],
        json!(["claim_check.auth"])
    );
    assert_eq!(get(&node, &valid, &[("authorization", &bearer)]).await.status, 401);
    let next = [("authorization", "Bearer the-next-token-0123")];
    assert_eq!(get(&node, &valid, &next).await.body, PAGE);
    assert!(![ACME_TOKEN, KEYS[0], "sig="].iter().any(|secret| node.log().contains(secret)));
    assert_eq!(node.stop().await, Some(0));
}

#[tokio::test]
async fn a_corrupt_claim_is_not_served_and_a_slow_client_counts_against_the_limit() {
    let mut node = prepared(&["claim_check"], json!({"max_concurrent_reads": 1}));
    // Larger than the buffers of a socket.
    let large = vec![7; 24 << 20];
    let file = plant(&node, &[PAGE, &large]);
    let mut bytes = fs::read(&file).unwrap();
    bytes[111] ^= 1;
    fs::write(&file, bytes).unwrap();
    node.configure(json!({"claim_check": {"read_deadline_ms": 60_000, "read_timeout_ms": 60_000}}));
    node.boot().await;
    assert_error(&get(&node, &path(0), &[]).await, 502, "integrity_mismatch");
    until("the log line", async || node.log().contains("the pack is corrupt").then_some(())).await;

    let mut slow = Client::tcp(node.routes_port).await;
    slow.send(&request("GET", &path(1), &[], b"")).await.unwrap();
    slow.more().await.unwrap();
    assert_error(&get(&node, &path(2), &[]).await, 503, "overloaded");
    drop(slow);
    until("the request ends", async || {
        (get(&node, &path(2), &[]).await.status == 404).then_some(())
    })
    .await;
}

#[tokio::test]
async fn mode_mtls_requires_a_certificate_for_claims_but_not_for_health() {
    let authority = Authority::new("authority");
    let (server, consumer) = (authority.sign("node"), authority.sign("consumer"));
    let mut node = prepared(&["claim_check"], json!({"auth": {"mode": "mtls"}}));
    let tls = json!({
        "cert_file": node.file("node.pem", &server.certificate),
        "key_file": node.file("node.key", &server.key),
        "client_ca_file": node.file("ca.pem", &authority.pem),
        "client_auth": "optional",
    });
    node.configure(json!({"claim_check": {"tls": tls}}));
    plant(&node, &[PAGE]);
    node.boot().await;
    for (pair, target, status) in
        [(None, "/health", 200), (None, &*path(0), 401), (Some(&consumer), &*path(0), 200)]
    {
        let client = Client::try_tls(node.routes_port, authority.client(pair, &[])).await;
        let answer = client.unwrap().ask(&request("GET", target, &[], b"")).await.unwrap();
        assert_eq!(answer.status, status, "{target}");
    }
}

#[tokio::test]
async fn the_port_needs_the_role_and_a_read_creates_no_directory() {
    let mut node = TestNode::new(json!({"archive": false}));
    node.configure(json!({"claim_check": {"port": node.routes_port}}));
    node.boot().await;
    assert!(Client::try_tcp(node.routes_port).await.is_err());
    node.kill();

    node.configure(json!({"node": {"roles": ["edge", "claim_check"]}}));
    node.boot().await;
    assert_error(&get(&node, &path(0), &[]).await, 404, "not_found");
    assert!(!node.path("data/default/segments").exists());
}
