//! What other users, web pages and terminals can get from a node, and RFC 9110 on the operators' listeners.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::json;

use crate::common::http::head;
use crate::common::node::run;
use crate::common::{Client, TestNode, in_time, request, require_root, until};

const TOKEN: &str = "token-0123456789abcdef";

/// Sends a request with exactly these header lines, and returns its status.
async fn status(port: u16, line: &str, headers: &str) -> u16 {
    let bytes = format!("{line} HTTP/1.1\r\n{}\r\n\r\n", headers.replace('|', "\r\n"));
    Client::tcp(port).await.ask(bytes.as_bytes()).await.unwrap().status
}

#[tokio::test]
async fn without_tokens_only_loopback_and_listed_sites_are_served() {
    let allowed = ["Ankusa.Internal", "localhost:3000", "proxy.test:443"];
    let config = json!({"admin": {"allowed_hosts": allowed}, "routes": {"enabled": true}});
    let node = TestNode::start(config).await;
    for (port, line) in
        [(node.admin_port, "POST /v1/dlq/replay"), (node.routes_port, "GET /admin/routes")]
    {
        for (headers, expected) in [
            ("host: localhost", 200),
            ("host: LOCALHOST.:1", 200),
            ("host: 127.0.0.2:1", 200),
            ("host: [::1]:1", 200),
            ("host: ankusa.internal:8", 200),
            ("host: proxy.test", 200),
            ("host: 127.0.0.1:1|origin: http://localhost:1", 200),
            ("host: 127.0.0.1:1|origin: http://localhost:3000", 200),
            ("host: 127.0.0.1:1|origin: https://ankusa.internal", 200),
            ("host: other.test:1", 403),
            ("host: other.test:1|origin: http://other.test:1", 403),
            ("host: proxy.test:8", 403),
            ("host: localhost.other.test", 403),
            ("host: 127.0.0.1.other.test", 403),
            ("host: other.test@localhost", 403),
            ("host: localhost|host: other.test", 403),
            ("host: localhost:1|origin: https://other.test:1", 403),
            ("host: localhost:1|origin: http://localhost:2", 403),
            ("host: localhost:1|origin: null", 403),
        ] {
            assert_eq!(status(port, line, headers).await, expected, "{line} {headers}");
        }
    }
    for line in ["GET /health", "GET /ready", "GET /metrics"] {
        assert_eq!(status(node.admin_port, line, "host: other.test").await, 200, "{line}");
    }
    assert_eq!(node.admin("/v1/config").await.value()["error"], "forbidden_host");
    assert_eq!(node.control("GET", "/v1/config").await.unwrap().status, 200);
}

#[tokio::test]
async fn with_tokens_any_host_is_served_until_hosts_are_listed() {
    let tokens = json!([{"name": "t", "token": TOKEN, "scopes": ["*"]}]);
    let mut node = TestNode::start(json!({"admin": {"tokens": tokens, "allowed_hosts": []}})).await;
    let service = format!("host: ankusa.svc:4002|authorization: bEARER  {TOKEN}");
    let page = format!("{service}|origin: https://other.test");
    for (admin, expected) in [
        (json!({}), [200, 403]),
        (json!({"allowed_hosts": ["proxy.test"]}), [403, 403]),
        (json!({"allowed_hosts": ["*"]}), [200, 403]),
        (json!({"allowed_hosts": [], "tokens": []}), [403, 403]),
    ] {
        node.configure(json!({"admin": admin}));
        node.config_file();
        assert_eq!(node.ctl(&["reload"]).await.code, Some(0));
        let get = async |headers: &str| status(node.admin_port, "GET /v1/wal", headers).await;
        assert_eq!([get(&service).await, get(&page).await], expected, "{admin}");
    }
    for entry in ["https://proxy.test", "*.test", "proxy.test/", "proxy.test:x", ""] {
        node.configure(json!({"admin": {"allowed_hosts": [entry]}}));
        node.config_file();
        let failed = node.ctl(&["reload"]).await;
        assert!(failed.err.contains("admin.allowed_hosts[0]"), "{entry}: {failed:?}");
    }
}

#[tokio::test]
async fn behind_a_proxy_that_adds_the_token_only_the_consoles_own_page_is_served() {
    let tokens = json!([{"name": "t", "token": TOKEN, "scopes": ["*"]}]);
    let node = TestNode::start(json!({"admin": {"tokens": tokens, "allowed_hosts": []}})).await;
    for (headers, expected) in [
        ("host: a.test|origin: http://a.test", 200),
        ("host: 127.0.0.1:1|origin: https://a.test|sec-fetch-site: same-origin", 200),
        ("host: 127.0.0.1:1|origin: http://a.test|x-forwarded-host: a.test", 200),
        ("host: a.test|sec-fetch-site: none", 200),
        ("host: a.test|origin: http://b.test", 403),
        ("host: a.test|origin: https://b.a.test|sec-fetch-site: same-site", 403),
        ("host: a.test|sec-fetch-site: cross-site", 403),
    ] {
        let headers = format!("{headers}|authorization: Bearer {TOKEN}");
        assert_eq!(
            status(node.admin_port, "POST /v1/dlq/replay", &headers).await,
            expected,
            "{headers}"
        );
    }
}

/// Sends a request from a socket of the user `nobody`, and returns the response.
async fn as_another_user(port: u16, target: &'static str) -> String {
    // The thread ends afterwards, so no other test runs as that user.
    let exchange = move || {
        rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(65_534)).unwrap();
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.write_all(&request("GET", target, &[("connection", "close")], b"")).unwrap();
        std::io::read_to_string(stream).unwrap()
    };
    tokio::task::spawn_blocking(move || std::thread::spawn(exchange).join().unwrap()).await.unwrap()
}

#[tokio::test]
async fn without_tokens_another_user_gets_only_health_and_metrics() {
    if !require_root() {
        return;
    }
    let node = TestNode::start(json!({"routes": {"enabled": true}})).await;
    for (port, target, expected) in [
        (node.admin_port, "/v1/queue", "401"),
        (node.routes_port, "/admin/routes", "401"),
        (node.admin_port, "/ready", "200"),
        (node.admin_port, "/metrics", "200"),
    ] {
        let response = as_another_user(port, target).await;
        assert_eq!(response.split(' ').nth(1), Some(expected), "{target}: {response}");
        assert_eq!(status(port, &format!("GET {target}"), "host: localhost").await, 200);
    }
}

#[tokio::test]
async fn a_reload_ends_only_the_streams_of_the_tokens_that_it_revokes() {
    let token =
        |name: &str| json!({"name": name, "token": format!("{name}-{TOKEN}"), "scopes": ["*"]});
    let sources = json!({"demo": {"sinks": [{"type": "log"}]}});
    let mut node = TestNode::start(
        json!({"admin": {"tokens": [token("kept"), token("revoked")]}, "sources": sources}),
    )
    .await;
    let watch = async |name: &str| {
        let bearer = format!("Bearer {name}-{TOKEN}");
        let headers = [("authorization", bearer.as_str()), ("connection", "close")];
        let mut client = Client::tcp(node.admin_port).await;
        client.send(&request("GET", "/v1/tail", &headers, b"")).await.unwrap();
        client.more().await.unwrap();
        client
    };
    let (mut kept, revoked) = (watch("kept").await, watch("revoked").await);

    node.configure(json!({"admin": {"tokens": [token("kept")]}}));
    node.config_file();
    assert_eq!(node.ctl(&["reload"]).await.code, Some(0));
    let id = node.accepted(b"{}").await;

    let has_hook = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(&id);
    assert!(!has_hook(&in_time("the stream ends", revoked.rest()).await));
    while !has_hook(kept.unread()) {
        kept.more().await.unwrap();
    }
}

#[tokio::test]
async fn head_has_the_status_of_get_on_every_listener() {
    let scopes = ["sources:read", "routes:read", "rate_limits:read"];
    let tokens = json!([{"name": "t", "token": TOKEN, "scopes": scopes}]);
    let node =
        TestNode::start(json!({"admin": {"tokens": tokens}, "routes": {"enabled": true}})).await;
    let bearer = format!("Bearer {TOKEN}");
    for port in [node.admin_port, node.routes_port] {
        let document = Client::once(port, "GET", "/openapi.json", &[], "").await.value();
        for path in document["paths"].as_object().unwrap().keys() {
            let target = path.replace(['{', '}'], "");
            for headers in [&[("authorization", bearer.as_str())][..], &[]] {
                let get = Client::once(port, "GET", &target, headers, "").await;
                let head = Client::once(port, "HEAD", &target, headers, "").await;
                assert_eq!(get.status, head.status, "{path}");
                assert_eq!(head.header("www-authenticate").is_some(), head.status == 401, "{path}");
            }
        }
    }
    for target in ["/v1/status", "/v1/dump", "/v1/blob/list?store=segments", "/admin/routes"] {
        let mut client = Client::try_unix(&node.socket()).await.unwrap();
        client.send(&request("HEAD", target, &[], b"")).await.unwrap();
        assert_eq!(client.answer_to("HEAD").await.unwrap().status, 200, "{target}");
    }
}

#[tokio::test]
async fn a_request_that_its_head_condemns_gets_no_100_continue() {
    let config = json!({"source_store": {"type": "persistent"}, "routes": {"enabled": true}});
    let node = TestNode::start(config).await;
    let source = r#"{"name": "s", "sinks": [{"type": "log"}]}"#;
    let sources = "/v1/tenants/acme/sources";
    assert_eq!(Client::once(node.admin_port, "POST", sources, &[], source).await.status, 201);
    for (method, target, length, expected) in [
        ("POST", sources, "10", 100),
        ("POST", sources, "70000", 413),
        ("PUT", "/v1/tenants/acme/sources/absent", "10", 404),
        ("PUT", "/v1/tenants/acme/sources/s", "10", 412),
        ("PUT", "/v1/tenants/a.b/rate-limit", "10", 400),
        ("PUT", "/v1/tenants/acme/rate-limit", "70000", 400),
        ("PUT", "/admin/ip-rules", "70000", 413),
        ("PUT", "/v1/blob/object?store=absent&key=k", "10", 400),
        ("POST", "/absent", "10", 404),
    ] {
        let headers =
            [("expect", "100-continue"), ("content-length", length), ("if-match", "\"7\"")];
        let bytes = [head(method, target, &headers), b"\r\n".to_vec()].concat();
        let answer = Client::try_unix(&node.socket()).await.unwrap().ask(&bytes).await.unwrap();
        assert_eq!(answer.status, expected, "{method} {target}");
    }
}

fn assert_private(directory: &Path) {
    let mode = directory.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, 0o700, "{}", directory.display());
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.is_dir()).for_each(|path| assert_private(&path));
}

#[tokio::test]
async fn new_directories_are_private_and_an_existing_public_store_becomes_private() {
    let sources = json!({"demo": {"sinks": [{"type": "log"}]}});
    let mut node = TestNode::new(json!({"sources": sources, "backup": {"enabled": true}}));
    let (archive, backups) = (node.path("archive"), node.path("backups"));
    let local = |root: &Path| json!({"type": "local", "local": {"root": root}});
    node.configure(json!({"storage": local(&archive), "backup": {"store": local(&backups)}}));
    let base = node.path("");
    let publish = |name: &str| {
        fs::create_dir_all(base.join(name)).unwrap();
        fs::set_permissions(base.join(name), fs::Permissions::from_mode(0o755)).unwrap();
    };
    publish("backups");
    node.boot().await;
    node.accepted(b"secret").await;
    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
    assert_eq!(node.stop().await, Some(0));
    for verb in ["salvage", "restore"] {
        publish(verb);
        let mut command = node.command();
        command.args([verb, "--to"]).arg(node.path(verb)).arg("--config").arg(node.config_file());
        assert_eq!(run(command).await.code, Some(0), "{verb}");
    }
    ["data", "archive", "backups/backup", "salvage", "restore"]
        .iter()
        .for_each(|name| assert_private(&node.path(name)));

    ["data", "data/default", "data/default/store"].into_iter().for_each(publish);
    node.boot().await;
    let mode = |name| node.path(name).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!([mode("data"), mode("data/default")], [0o755, 0o750]);
    assert_eq!(mode("data/default/origin.v1.json") & 0o007, 0, "a new file");
}

#[tokio::test]
async fn no_control_character_reaches_the_log() {
    for format in ["text", "json"] {
        let mut node = TestNode::new(json!({"log": {"format": format}}));
        let data_dir = node.path("a\u{1}b\u{1b}[2J\u{7f}\u{9b}\u{202e}\té");
        // YAML allows these characters only as escapes, so they come from a file.
        fs::write(node.path("name"), data_dir.to_str().unwrap()).unwrap();
        node.configure(
            json!({"node": {"data_dir": format!("${{file:{}}}", node.path("name").display())}}),
        );
        node.spawn();
        until("the banner", async || node.log().contains("Durable to power loss").then_some(()))
            .await;
        let log = node.log();
        assert!(log.contains(r"a\u0001b") && log.contains(r"\u202e\té"), "{log:?}");
        assert!(log.lines().all(|line| !line.contains(char::is_control)), "{log:?}");
        let is_json = |line: &str| serde_json::from_str::<serde_json::Value>(line).is_ok();
        assert_eq!(log.lines().all(is_json), format == "json");
    }
}
