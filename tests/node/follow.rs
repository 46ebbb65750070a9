//! `ctl export --follow` on a running node.

use std::fs::{self, File};
use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::common::node::{TestNode, demo, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{in_time, until};

/// More than a pipe holds, so that one such hook blocks a command whose output is not read.
const LARGE_BYTES: usize = 300_000;

const METRICS_TOKEN: &str = "metrics-token-0123456789";

/// A running `ctl export --follow`. Its standard error is the node's file `errors`.
struct Reader {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Reader {
    /// Returns once the command waits for new hooks.
    async fn start(node: &TestNode, options: &[&str]) -> Self {
        let mut command = Command::from(node.command());
        command.args(["ctl", "export", "--follow"]).args(options);
        if !options.contains(&"--url") {
            command.arg("--socket").arg(node.socket());
        }
        command.stdout(Stdio::piped()).stderr(File::create(node.path("errors")).unwrap());

        let mut child = command.kill_on_drop(true).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        reported(node, "waiting for new hooks").await;
        Self { child, lines }
    }

    async fn next(&mut self) -> Value {
        let line = in_time("a hook is printed", self.lines.next_line()).await;
        serde_json::from_str(&line.unwrap().unwrap()).unwrap()
    }

    async fn expect(&mut self, ids: &[String]) {
        for id in ids {
            assert_eq!(self.next().await["id"], *id);
        }
    }

    /// Sends a hook that blocks the command.
    async fn stall(&mut self, node: &TestNode) -> String {
        let id = node.accepted(&vec![b'x'; LARGE_BYTES]).await;
        in_time("the line begins", self.lines.get_mut().fill_buf()).await.unwrap();
        id
    }
}

fn errors(node: &TestNode) -> String {
    fs::read_to_string(node.path("errors")).unwrap()
}

async fn reported(node: &TestNode, text: &str) {
    until(text, async || errors(node).contains(text).then_some(())).await;
}

async fn has_tail_readers(node: &TestNode, count: usize) {
    let line = format!("ankusa_tail_readers{{instance=\"default\"}} {count}\n");
    let authorization = format!("Bearer {METRICS_TOKEN}");
    until(&line, async || {
        let metrics =
            node.admin_with("GET", "/metrics", &[("authorization", &authorization)]).await;
        metrics.text().contains(&line).then_some(())
    })
    .await;
}

async fn until_store_is_empty(node: &TestNode) {
    until("no hook is local", async || node.hooks().await.is_empty().then_some(())).await;
}

#[tokio::test]
async fn follow_prints_past_and_new_hooks_once_across_a_restart_and_ends_with_its_output() {
    let worker = Worker::start(Answer::status(200)).await;
    let source = json!({"event_type": {"json": "type"}, "sinks": [sink(&worker)]});
    let config =
        json!({"history": true, "storage": {"type": "local"}, "sources": {"demo": source}});
    let mut node = TestNode::start(config).await;
    let paid = br#"{"type": "paid"}"#;
    let mut past = [node.accepted(paid).await, node.accepted(paid).await];
    past.sort();
    node.drained().await;

    // Each line is that of an ordinary export, with one more member.
    let mut reader = Reader::start(&node, &["--since", "1h", "--type", "paid"]).await;
    let mut exported = node.ctl(&["export", "--key", &past[0]]).await.value();
    exported["follow"] = json!(true);
    assert_eq!(reader.next().await, exported);
    reader.expect(&past[1..]).await;

    // Neither another type nor a resent copy is printed. The pause keeps the copy in the store.
    node.accepted(br#"{"type": "void"}"#).await;
    assert_eq!(node.ctl(&["sinks", "pause", "--source", "demo"]).await.code, Some(0));
    node.ctl(&["resend", &past[0]]).await;
    assert!(node.hooks().await.iter().filter(|hook| hook["id"] == past[0]).count() > 1);
    reader.expect(&[node.accepted(paid).await]).await;

    assert_eq!(node.stop().await, Some(0));
    reported(&node, "waiting for the node").await;
    node.boot().await;
    reader.expect(&[node.accepted(paid).await]).await;
    assert!(!errors(&node).contains("incomplete"), "{}", errors(&node));

    has_tail_readers(&node, 1).await;
    drop(reader.lines);
    assert_eq!(in_time("the command ends", reader.child.wait()).await.unwrap().code(), Some(1));
    has_tail_readers(&node, 0).await;
}

#[tokio::test]
async fn a_stalled_reader_holds_nothing_and_catches_up_from_the_archive() {
    let worker = Worker::start(Answer::status(200)).await;
    let token = "reader-token-0123456789";
    let tokens = json!([
        {"name": "reader", "token": token, "scopes": ["payloads:read", "hooks:read"]},
        {"name": "metrics", "token": METRICS_TOKEN, "scopes": ["metrics:read"]},
    ]);
    let storage = json!({"roll_ms": 0, "interval_ms": 20});
    let node = TestNode::start(
        json!({"storage": storage, "admin": {"tokens": tokens}, "sources": demo(&worker)}),
    )
    .await;
    node.accepted(b"before").await;

    let token_file = node.path("token");
    fs::write(&token_file, token).unwrap();
    let url = format!("http://127.0.0.1:{}", node.admin_port);
    let mut reader =
        Reader::start(&node, &["--url", &url, "--token-file", token_file.to_str().unwrap()]).await;

    let mut ids = vec![reader.stall(&node).await];
    for _ in 0..20 {
        ids.push(node.accepted(b"{}").await);
    }
    until_store_is_empty(&node).await;
    has_tail_readers(&node, 0).await;

    reader.expect(&ids).await;
    reader.expect(&[node.accepted(b"after").await]).await;
    assert_eq!(errors(&node), "waiting for new hooks\n");
}

#[tokio::test]
async fn without_an_archive_a_stalled_reader_reports_the_hooks_that_it_has_missed() {
    // The large hook and the last one stay in the store.
    let worker =
        Worker::deciding(|seen| Answer::status(if seen.body == b"missed"[..] { 200 } else { 500 }))
            .await;
    let node = TestNode::start(
        json!({"archive": false, "history": false, "sources": crate::common::node::demo(&worker)}),
    )
    .await;
    let mut reader = Reader::start(&node, &[]).await;
    assert!(errors(&node).contains("this node has no archive"), "{}", errors(&node));

    let large = reader.stall(&node).await;
    node.accepted(b"missed").await;
    until("it is deleted", async || (node.hooks().await.len() == 1).then_some(())).await;
    assert!(!errors(&node).contains("may be missing"), "{}", errors(&node));

    reader.expect(&[large, node.accepted(b"kept").await]).await;
    reported(&node, "may be missing: they are not archived").await;
}

#[tokio::test]
async fn a_page_ends_at_its_limit_and_a_position_of_another_store_is_a_gap() {
    let worker = Worker::start(Answer::status(200)).await;
    let node =
        TestNode::start(json!({"storage": {"type": "local"}, "sources": demo(&worker)})).await;
    let page = async |after: &Value| {
        node.admin(&format!("/v1/export?limit=1&after={}", after.as_str().unwrap())).await.value()
    };
    let start = page(&json!("now")).await;
    let ids = [node.accepted(b"1").await, node.accepted(b"2").await];

    let first = page(&start["position"]).await;
    assert_eq!((&first["hooks"][0]["id"], &first["has_more"]), (&json!(ids[0]), &json!(true)));
    let second = page(&first["position"]).await;
    assert_eq!((&second["hooks"][0]["id"], &second["has_more"]), (&json!(ids[1]), &json!(false)));

    let foreign = page(&json!("f1.1.1")).await;
    assert_eq!((&foreign["missing"][0]["lost"], &foreign["hooks"]), (&json!(true), &json!([])));
    assert_eq!(page(&json!("yesterday")).await["field"], "after");
    assert_eq!(page(&json!("now&archived_only=true")).await["field"], "archived_only");

    for option in ["--outcome=dead", "--status=500", "--until=1h"] {
        assert_eq!(node.ctl(&["export", "--follow", option]).await.code, Some(2), "{option}");
    }
}
