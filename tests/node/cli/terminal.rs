//! `ankusa start` on a terminal.

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStdout};

use super::spawn_on_terminal;
use crate::common::{TestNode, in_time, request};

/// A node whose terminal is read only on request. Dropping it closes the terminal, which stops the node.
struct NodeOnTerminal {
    script: Child,
    screen: BufReader<ChildStdout>,
}

impl NodeOnTerminal {
    fn start(node: &TestNode, args: &str) -> Self {
        let mut script = spawn_on_terminal(node, args);
        let screen = BufReader::new(script.stdout.take().unwrap());
        Self { script, screen }
    }

    /// Returns the next lines, up to one that contains `text`.
    async fn read_until(&mut self, text: &str) -> String {
        let mut lines = String::new();
        while !lines.contains(text) {
            let read = in_time(text, self.screen.read_line(&mut lines)).await;
            assert_ne!(read.unwrap(), 0, "no {text} in {lines}");
        }
        lines
    }

    /// Returns the rest of the output.
    async fn stop(mut self, node: &TestNode) -> String {
        assert_eq!(node.ctl(&["stop"]).await.code, Some(0));
        let mut rest = String::new();
        in_time("the exit", self.screen.read_to_string(&mut rest)).await.unwrap();
        assert!(self.script.wait().await.unwrap().success(), "{rest}");
        rest
    }
}

impl Drop for NodeOnTerminal {
    fn drop(&mut self) {
        let _ = self.script.start_kill();
    }
}

fn node() -> TestNode {
    let source = json!({"event_type": {"header": "x-event"}, "sinks": [{"type": "log"}]});
    TestNode::new(json!({"sources": {"demo": source}}))
}

#[tokio::test]
async fn a_terminal_gets_the_urls_the_warnings_and_the_hooks_and_cannot_block_the_node() {
    let node = node();
    let mut terminal = NodeOnTerminal::start(&node, "start");
    let mut screen = terminal.read_until("Hooks appear below").await;
    assert!(
        screen.contains(&format!("http://127.0.0.1:{}/webhooks/demo", node.http_port)),
        "{screen}"
    );

    let hook =
        |event_type: &str| request("POST", "/webhooks/demo", &[("x-event", event_type)], b"{}");
    let id = node.ask(&hook("paid")).await.unwrap().id();
    screen += &terminal.read_until(&format!("delivered    demo  {id}  paid")).await;

    // These lines are several times the size of the pipe and of the terminal's buffer, and are not read meanwhile.
    let (mut client, long) = (node.client().await, hook(&"x".repeat(120)));
    for _ in 0..800 {
        assert_eq!(client.ask(&long).await.unwrap().status, 201);
    }
    node.drained().await;

    screen += &terminal.stop(&node).await;
    assert!(screen.contains("control.allow_crash is on") && screen.contains("shutdown requested"));
    assert!(!screen.contains("port listening") && !screen.contains("delivered to the log"));
}

#[tokio::test]
async fn only_a_node_in_the_foreground_offers_ctrl_c() {
    // The command line must begin with the program. `set -m` gives a background job its own process group.
    let program = env!("CARGO_BIN_EXE_ankusa");
    let in_background = format!("version; set -m; '{program}' start & wait");
    for (args, way) in [("start", "Ctrl-C stops"), (&in_background, "`ankusa ctl stop` stops")] {
        let node = node();
        let mut terminal = NodeOnTerminal::start(&node, args);
        let screen = terminal.read_until("Hooks appear below").await + &terminal.stop(&node).await;
        assert!(screen.contains(way), "{screen}");
    }
}

#[tokio::test]
async fn a_pipe_or_a_configured_log_keeps_the_log() {
    for (config, args) in [(json!({}), "start | cat"), (json!({"log": {"level": "info"}}), "start")]
    {
        let mut node = node();
        node.configure(config);
        let mut terminal = NodeOnTerminal::start(&node, args);
        let screen = terminal.read_until("started took_ms").await + &terminal.stop(&node).await;
        assert!(screen.contains("port listening") && !screen.contains("is running."), "{screen}");
    }
}
