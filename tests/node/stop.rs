//! Graceful shutdown: the node responds to the requests that it has read, loses no acked hook, and always
//! exits with 0 within its time limit.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

use crate::common::http::head;
use crate::common::load::{Load, Outcome};
use crate::common::node::demo;
use crate::common::worker::{self, Worker};
use crate::common::{Answer, Client, TestNode, report_skip, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;

async fn taking() -> Worker {
    Worker::start(worker::Answer::status(200)).await
}

fn ids(worker: &Worker) -> BTreeSet<String> {
    worker.seen().iter().map(|seen| seen.header("x-ankusa-id").unwrap()).collect()
}

/// Returns a client for whose body of eight bytes the node is waiting.
async fn awaiting_body(node: &TestNode) -> Client {
    let headers = [("content-length", "8"), ("expect", "100-continue")];
    let begun = [&head("POST", "/webhooks/demo", &headers)[..], b"\r\n"].concat();
    let mut client = node.client().await;
    assert_eq!(client.ask(&begun).await.unwrap().status, 100);
    client
}

/// Waits until the admin port reports that the node is draining.
async fn draining(node: &TestNode) {
    let expected = Answer::json(
        503,
        r#"{"status":"draining","instance":"default","store":"ok","disk":"ok"}"#,
        &[("retry-after", "1")],
    );
    until("the node is draining", async || {
        let answer = node.admin("/ready").await.sorted();
        if answer.status == 200 {
            return None;
        }
        assert_eq!(answer, expected);
        Some(())
    })
    .await;
}

#[tokio::test]
async fn a_lame_duck_reports_draining_and_serves_until_its_time_or_a_second_signal() {
    let worker = taking().await;
    let config = json!({"sources": demo(&worker), "shutdown": {"lame_duck_ms": 3_600_000}});
    let mut node = TestNode::start(config).await;
    // The control socket is ready shortly before the end of the startup, during which a signal has no lame duck.
    node.logged("started took_ms").await;
    node.signal(Signal::TERM);
    draining(&node).await;
    assert_eq!(node.get("/ready").await.status, 503);
    let id = node.accepted(b"late").await;
    until("the hook is delivered", async || ids(&worker).contains(&id).then_some(())).await;
    node.signal(Signal::TERM);
    assert_eq!(node.exit().await.signal(), Some(9));

    node.configure(json!({"shutdown": {"lame_duck_ms": 50}}));
    node.boot().await;
    assert_eq!(node.stop().await, Some(0));
}

#[tokio::test]
async fn a_single_node_stays_ready_while_its_stop_waits_for_a_slow_handler() {
    let worker = Worker::start(worker::Answer::never()).await;
    let mut sources = demo(&worker);
    sources["demo"]["sinks"][0]["timeout_ms"] = json!("5m");
    let node = TestNode::start(json!({"sources": sources})).await;
    node.accepted(b"slow").await;
    until("it is at the worker", async || (!worker.seen().is_empty()).then_some(())).await;
    // Dispatch responds to this request after it has published the running attempt.
    node.admin("/v1/sinks").await;

    node.signal(Signal::TERM);
    node.logged("running deliveries").await;
    assert_eq!(node.get("/ready").await.status, 200);
    node.accepted(b"meanwhile").await;
    until("the status reports the stop", async || {
        node.admin("/v1/attention").await.text().contains("The node is stopping").then_some(())
    })
    .await;
}

#[tokio::test]
async fn what_was_read_is_answered_and_idle_connections_are_closed() {
    let worker = taking().await;
    let mut node =
        TestNode::start(json!({"sources": demo(&worker), "shutdown": {"drain_ms": 60_000}})).await;
    let mut idle = node.client().await;
    idle.ask(&crate::common::request("POST", "/webhooks/demo", &[], b"before")).await.unwrap().id();
    let mut sending = awaiting_body(&node).await;
    sending.send(b"half").await.unwrap();
    node.accepted(b"meanwhile").await;

    node.signal(Signal::TERM);
    draining(&node).await;
    assert_eq!(node.status().await["draining"], true);
    assert_eq!(node.admin("/health").await.status, 200);
    assert_eq!(idle.rest().await, b"");
    let answer = sending.ask(b"half").await.unwrap();
    assert_eq!((answer.status, answer.header("connection")), (201, Some("close")));
    assert_eq!(answer.header("ankusa-durability"), Some("fsync"));
    assert_eq!(sending.rest().await, b"");
    assert_eq!(node.exit().await.code(), Some(0));
    assert!(!node.socket().exists(), "the control socket is left behind");

    node.boot().await;
    node.drained().await;
    let bodies: BTreeSet<_> = worker.seen().into_iter().map(|seen| seen.body).collect();
    assert_eq!(bodies, ["before", "meanwhile", "halfhalf"].map(Into::into).into());
    node.assert_sound().await;
}

#[tokio::test]
async fn stops_under_load_end_with_0_and_lose_nothing_that_was_acked() {
    let worker = taking().await;
    let mut node = TestNode::new(json!({"sources": demo(&worker)}));
    let mut acked = BTreeSet::new();
    for cycle in 0..4_u8 {
        node.boot().await;
        let load = Load::start(node.http_port, "/webhooks/demo", 8, u64::from(cycle));
        load.acked(60).await;
        node.signal(if cycle % 2 == 0 { Signal::TERM } else { Signal::INT });
        assert_eq!(node.exit().await.code(), Some(0), "{}", node.log());
        for (_, outcome) in load.stop().await {
            match outcome {
                Outcome::Acked(id) => drop(acked.insert(id)),
                // The request was in transit when the connection closed.
                Outcome::Unanswered => {}
                Outcome::Refused(status) => panic!("a stop answered {status}"),
            }
        }
    }
    node.boot().await;
    node.drained().await;
    let delivered = ids(&worker);
    let lost: Vec<_> = acked.difference(&delivered).collect();
    assert_eq!(lost, Vec::<&String>::new());
    assert!(acked.len() >= 240);
    node.assert_sound().await;
    assert_eq!(node.stop().await, Some(0));
    assert!(!node.log().contains("panicked"), "{}", node.log());
}

#[tokio::test]
async fn nodes_with_nothing_to_do_stop_again_and_again() {
    let worker = taking().await;
    let mut node = TestNode::new(json!({"sources": demo(&worker)}));
    for _ in 0..5 {
        node.boot().await;
        assert_eq!(node.stop().await, Some(0), "{}", node.log());
    }
}

#[tokio::test]
async fn ctl_stop_is_a_stop() {
    let worker = taking().await;
    let mut node = TestNode::demo(&worker).await;
    let id = node.accepted(b"acked").await;
    let told = node.ctl(&["stop", "--json"]).await;
    assert_eq!((told.code, told.out.as_str()), (Some(0), "{\"status\":\"stopping\"}\n"));
    assert_eq!(node.exit().await.code(), Some(0));
    assert!(!node.socket().exists());
    node.boot().await;
    node.drained().await;
    assert_eq!(ids(&worker), [id].into());
}

/// Uses clients and a worker that never finish.
#[tokio::test]
async fn nobody_holds_a_stop_up_for_longer_than_its_bound() {
    let worker = Worker::start(worker::Answer::never()).await;
    let config = json!({
        "sources": demo(&worker),
        "dispatch": {"attempt_timeout_ms": 700},
        "shutdown": {"drain_ms": 300},
    });
    let mut node = TestNode::start(config).await;
    let id = node.accepted(b"held").await;
    until("it is at the worker", async || (!worker.seen().is_empty()).then_some(())).await;
    let mut clients = Vec::new();
    for begun in ["", "POST /webh", "POST /webhooks/demo HTTP/1.1\r\ncontent-length: 5\r\n\r\nhal"]
    {
        let mut client = node.client().await;
        client.send(begun.as_bytes()).await.unwrap();
        let mut at_control = Client::try_unix(&node.socket()).await.unwrap();
        at_control.send(&begun.as_bytes()[..begun.len().min(4)]).await.unwrap();
        clients.extend([client, at_control]);
    }
    assert_eq!(node.stop().await, Some(0), "{}", node.log());
    for client in clients {
        assert_eq!(client.rest().await, b"");
    }
    let before = worker.seen().len();
    node.configure(json!({"dispatch": {"attempt_timeout_ms": 30_000}}));
    node.boot().await;
    until("it is tried again", async || (worker.seen().len() > before).then_some(())).await;
    assert_eq!(ids(&worker), [id].into());
}

#[tokio::test]
async fn a_second_signal_ends_it_at_once_and_loses_nothing() {
    let worker = taking().await;
    let config = json!({"sources": demo(&worker), "shutdown": {"drain_ms": 3_600_000}});
    let mut node = TestNode::new(config);
    let mut accepted = BTreeSet::new();
    for (first, second) in [
        (Signal::TERM, Signal::TERM),
        (Signal::INT, Signal::TERM),
        (Signal::TERM, Signal::INT),
        (Signal::INT, Signal::INT),
    ] {
        node.boot().await;
        let endless = awaiting_body(&node).await;
        for number in 0..10 {
            accepted.insert(node.accepted(format!("{first:?} {number}").as_bytes()).await);
        }
        node.signal(first);
        draining(&node).await;
        node.signal(second);
        let status = node.exit().await;
        assert_eq!(status.signal(), Some(9), "{status}: {}", node.log());
        assert_eq!(endless.rest().await, b"");
    }
    node.boot().await;
    node.drained().await;
    assert_eq!(ids(&worker), accepted);
    node.assert_sound().await;
}

/// The hook keeps a drain from ending by itself.
async fn killed_with_waiting_hook() -> (TestNode, Worker) {
    let worker = Worker::start(worker::Answer::status(503).header("retry-after", "600")).await;
    let mut node = TestNode::demo(&worker).await;
    node.accepted(b"waiting").await;
    node.kill();
    (node, worker)
}

/// Whether the kernel has a handler of the node for `signal`.
fn has_handler(node: &TestNode, signal: Signal) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid().as_raw_nonzero()));
    let status = status.unwrap();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:\t")).unwrap();
    let mask = u64::from_str_radix(mask, 16).unwrap();
    status.starts_with("Name:\tankusa") && mask & (1 << (signal.as_raw() - 1)) != 0
}

#[tokio::test]
async fn a_signal_during_the_installation_of_its_handler_stops_a_node_and_a_drain() {
    let (mut node, _worker) = killed_with_waiting_hook().await;
    for (verb, code) in [("start", 0), ("drain", 1)] {
        // strace suspends the main thread after each `sigaction`. With `-D`, the child process is the node itself.
        let mut command = Command::new("strace");
        command.args(["-D", "--trace=rt_sigaction", "--inject=rt_sigaction:delay_exit=300ms"]);
        command.args([env!("CARGO_BIN_EXE_ankusa"), verb, "--config"]).arg(node.config_file());
        command.env_clear().stderr(Stdio::piped());
        node.spawn_exactly(command);

        until("the handler exists", async || has_handler(&node, Signal::TERM).then_some(())).await;
        node.signal(Signal::TERM);
        assert_eq!(node.exit().await.code(), Some(code), "{verb}: {}", node.log());
    }

    let log = node.log();
    assert!(log.contains("run the command again to continue") && !log.contains("salvage"), "{log}");
}

#[tokio::test]
async fn process_1_keeps_a_signal_that_arrives_while_it_reads_its_configuration() {
    let as_process_1 = |program: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-current-user", "--pid", "--kill-child", program]);
        command.env_clear().stderr(Stdio::piped());
        command
    };
    if !as_process_1("true").output().unwrap().status.success() {
        return report_skip("user-namespaces", "the test of process 1 needs `unshare --pid`");
    }

    let (mut node, _worker) = killed_with_waiting_hook().await;
    let pipe = node.path("pipe.yml");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());

    for (verb, signals, code) in [
        ("start", &[Signal::TERM][..], 0),
        ("start", &[Signal::TERM, Signal::INT], 137),
        ("drain", &[Signal::INT], 1),
    ] {
        let mut command = as_process_1(env!("CARGO_BIN_EXE_ankusa"));
        command.args([verb, "--config"]).arg(&pipe);
        node.spawn_exactly(command);

        // The pipe opens only once the node reads it.
        let open = async || pipe::OpenOptions::new().open_sender(&pipe).ok();
        let mut writer = until("the node reads its configuration", open).await;
        let children = format!("/proc/{0}/task/{0}/children", node.pid().as_raw_nonzero());
        let child = std::fs::read_to_string(children).unwrap().trim().parse().unwrap();
        for signal in signals {
            kill_process(Pid::from_raw(child).unwrap(), *signal).unwrap();
        }

        writer.write_all(&std::fs::read(node.config_file()).unwrap()).await.unwrap();
        drop(writer);
        assert_eq!(node.exit().await.code(), Some(code), "{verb} {signals:?}: {}", node.log());
    }
}

#[tokio::test]
async fn a_signal_during_the_start_is_heard() {
    let worker = taking().await;
    let mut node = TestNode::demo(&worker).await;
    let id = node.accepted(b"acked").await;
    node.kill();
    for lines in 0..6 {
        let so_far = node.log().lines().count();
        node.spawn();
        until("it has begun", async || {
            (node.log().lines().count() >= so_far + lines).then_some(())
        })
        .await;
        node.signal(Signal::TERM);
        let status = node.exit().await;
        // Until the node has installed its signal handler, SIGTERM terminates it.
        let ended = status.code() == Some(0) || (lines == 0 && status.signal() == Some(15));
        assert!(ended, "{status} after {lines} lines: {}", node.log());
    }
    node.boot().await;
    node.drained().await;
    assert_eq!(ids(&worker), [id].into());
    node.assert_sound().await;
}
