//! Conditions of the host: a log reader that stalls, a low limit on open files, IPv6, and the priority of threads.

use std::io::{ErrorKind, Read, Write};
use std::net::Ipv6Addr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;

use ankusa_drills_proxy::free_port;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::common::collector::Collector;
use crate::common::node::{demo, run};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, in_time, report_skip, request, until};

/// Fills the socket, so that the node's next write blocks.
fn stall(mut log: &UnixStream) {
    // The node shares this flag, and must cope with it too.
    log.set_nonblocking(true).unwrap();
    while log.write(b"\n").is_ok() {}
    log.set_nonblocking(false).unwrap();
}

/// The assertions that a secret is absent from a log depend on this.
#[tokio::test]
async fn a_test_sees_each_line_that_the_node_logged_before_its_response() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = TestNode::demo(&worker).await;
    for reloads in 1..=200 {
        assert_eq!(node.control("POST", "/v1/config/reload").await.unwrap().status, 200);
        assert_eq!(node.log().matches("configuration reloaded").count(), reloads);
    }
}

#[tokio::test]
async fn a_stalled_log_reader_delays_no_hook_delivery_panic_or_stop() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = TestNode::new(json!({"log": {"format": "json"}, "sources": demo(&worker)}));
    let (mut reader, log) = UnixStream::pair().unwrap();
    reader.set_nonblocking(true).unwrap();
    stall(&log);
    let mut command = node.command();
    command.stderr(OwnedFd::from(log.try_clone().unwrap()));
    node.spawn_as(command);
    node.until_ready().await;
    node.ctl(&["crash", "gauges"]).await;
    until("it restarts", async || (node.restarts("gauges").await == 1).then_some(())).await;
    node.accepted(b"{}").await;
    node.drained().await;

    let mut text = String::new();
    until("the buffered lines arrive", async || {
        assert_eq!(reader.read_to_string(&mut text).unwrap_err().kind(), ErrorKind::WouldBlock);
        text.contains(r#""level":"ERROR","message":"a thread panicked"#).then_some(())
    })
    .await;
    assert!(text.trim_start().lines().next().unwrap().starts_with('{'), "{text}");
    assert!(text.contains("starting instance"), "{text}");
    stall(&log);
    assert_eq!(node.stop().await, Some(0));
}

#[tokio::test]
async fn silent_connections_take_neither_the_stores_descriptors_nor_a_providers_turn() {
    let worker = Worker::start(Answer::status(200)).await;
    let queue = json!({"rocksdb": {"max_open_files": 64}});
    let mut node = TestNode::new(json!({"queue": queue, "sources": demo(&worker)}));
    let mut command = Command::new("/bin/sh");
    command.args(["-c", r#"ulimit -n 320 && exec "$0" "$@""#, env!("CARGO_BIN_EXE_ankusa")]);
    command.env_clear().stderr(std::process::Stdio::piped());
    node.spawn_as(command);
    node.until_ready().await;
    let mut crowd = Vec::new();
    for _ in 0..320 {
        crowd.push(node.client().await);
    }
    node.accepted(b"{}").await;
    node.drained().await;
    assert_eq!(crowd.swap_remove(0).rest().await, b"");
    let metrics = node.admin("/metrics").await.text();
    let evicted = r#"listener="ingest",reason="evicted"} "#;
    assert!(metrics.contains(evicted) && !metrics.contains(&format!("{evicted}0")));
    assert!(metrics.contains(r#"name="http.max_connections"} 60"#));
    assert_eq!(node.stop().await, Some(0));
    assert!(!node.log().contains("Too many open files"), "{}", node.log());
}

#[tokio::test]
async fn listeners_sinks_traces_and_commands_work_over_ipv6() {
    let listen = async || TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await;
    let (Ok(worker), Ok(collector)) = (listen().await, listen().await) else {
        return report_skip("ipv6", "this machine has no IPv6 loopback address");
    };
    let worker = Worker::listen(worker, Answer::status(200));
    let collector = Collector(Worker::listen(collector, Answer::status(200)));
    let claims_port = free_port();
    let mut node = TestNode::start(json!({
        "node": {"roles": ["edge", "dispatch", "claim_check"]},
        "http": {"ip": "::1"},
        "admin": {"ip": "::1"},
        "routes": {"enabled": true, "admin": {"ip": "::1"}, "seed": [{"id": "demo", "path": "/webhooks/demo"}]},
        "claim_check": {"ip": "::1", "port": claims_port},
        "tracing": collector.section(),
        "sources": demo(&worker),
    }))
    .await;
    let config = node.config_file().display().to_string();
    let (admin, routes) =
        (format!("http://[::1]:{}", node.admin_port), format!("http://[::1]:{}", node.routes_port));
    for args in [
        &["send", "demo", "--config", &config][..],
        &["healthcheck", "--config", &config],
        &["ctl", "--url", &admin, "status"],
        &["ctl", "--url", &routes, "routes", "list"],
    ] {
        let mut command = node.command();
        command.args(args);
        let told = run(command).await;
        assert_eq!(told.code, Some(0), "{args:?}: {told:?}");
    }
    let mut gateway = TcpStream::connect((Ipv6Addr::LOCALHOST, claims_port)).await.unwrap();
    gateway.write_all(&request("GET", "/health", &[], b"")).await.unwrap();
    let mut status = [0; 12];
    in_time("the gateway responds", gateway.read_exact(&mut status)).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    node.drained().await;
    assert!(worker.last().header("host").unwrap().starts_with("[::1]:"));
    assert_eq!(node.stop().await, Some(0));
    assert_eq!(collector.named("ankusa.dispatch.attempt").len(), 1);
}

#[tokio::test]
async fn only_compaction_and_bulk_work_have_a_lower_priority() {
    let worker = Worker::start(Answer::status(200)).await;
    let node =
        TestNode::start(json!({"storage": {"type": "local"}, "sources": demo(&worker)})).await;
    node.accepted(b"hook").await;
    assert_eq!(node.ctl(&["search", "--filter", "{json.a: b}"]).await.code, Some(0));
    let nice = |id| rustix::process::getpriority_process(id).ok();
    let normal = nice(Some(node.pid())).unwrap();
    let tasks = std::fs::read_dir(format!("/proc/{}/task", node.pid().as_raw_nonzero())).unwrap();
    let lowered = tasks.flatten().filter_map(|task| {
        let id = rustix::process::Pid::from_raw(task.file_name().to_str()?.parse().ok()?);
        let name = std::fs::read_to_string(task.path().join("comm")).ok()?;
        (nice(id)? > normal).then(|| name.trim().to_owned())
    });
    let lowered = Vec::from_iter(lowered.collect::<std::collections::BTreeSet<_>>());
    assert_eq!(lowered, ["ankusa-bulk", "rocksdb:low"]);
}
