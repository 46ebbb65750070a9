//! The command line as operators use it: from another shell, another host, a terminal, or as root.

mod as_root;
mod destructive;
mod offline;
mod progress;
mod remote;
mod selection;
mod terminal;

use std::process::Stdio;

use base64::Engine;
use rustix::process::Signal;
use serde_json::json;
use tokio::io::AsyncWriteExt;

use crate::common::node::run;
use crate::common::{TestNode, Told, in_time};

async fn ankusa(node: &TestNode, args: &[&str], environment: &[(&str, &str)]) -> Told {
    let mut command = node.command();
    command.args(args).envs(environment.iter().copied()).current_dir(node.path(""));
    run(command).await
}

/// Runs `ankusa` on a pseudo-terminal and types `reply`. Returns the exit code and the bytes that the terminal received.
async fn on_terminal(node: &TestNode, args: &str, reply: &str) -> (Option<i32>, String) {
    let mut child = spawn_on_terminal(node, args);
    let mut keyboard = child.stdin.take().unwrap();
    keyboard.write_all(reply.as_bytes()).await.unwrap();
    let output = in_time(args, child.wait_with_output()).await.unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap().replace("\r\n", "\n"))
}

fn spawn_on_terminal(node: &TestNode, args: &str) -> tokio::process::Child {
    let line = format!("'{}' {args}", env!("CARGO_BIN_EXE_ankusa"));
    let mut command = tokio::process::Command::new("script");
    command.args(["-qec", &line, "/dev/null"]).env("ANKUSA_CONFIG", node.config_file());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

async fn edge_node() -> TestNode {
    let sources = json!({"demo": {"sinks": [{"type": "log"}]}});
    TestNode::start(json!({"node": {"roles": ["edge"]}, "sources": sources})).await
}

#[tokio::test]
async fn the_status_has_colour_on_a_terminal_unless_no_color_is_set() {
    let node = edge_node().await;
    for (variable, has_colour) in [("CLICOLOR=1", true), ("NO_COLOR=1", false)] {
        let (program, file) = (env!("CARGO_BIN_EXE_ankusa"), node.config_file());
        let line = format!("env -i TERM=xterm {variable} '{program}' ctl --config {file:?} status");
        let mut script = tokio::process::Command::new("script");
        let output = script.args(["-qec", &line, "/dev/null"]).output().await.unwrap();
        assert_eq!((output.status.code(), output.stdout.contains(&0x1b)), (Some(0), has_colour));
    }
}

#[tokio::test]
async fn a_result_that_cannot_be_written_fails_and_says_why_unless_the_reader_has_left() {
    let node = edge_node().await;
    let no_space = "cannot write to standard output: No space left on device (os error 28)\n";

    // The first command prints a text, and the second streams a response.
    for args in [["secret", "new"], ["ctl", "metrics"]] {
        let full_disk = Stdio::from(std::fs::File::create("/dev/full").unwrap());
        let (_, closed_pipe) = std::io::pipe().unwrap();

        for (output, message) in [(full_disk, no_space), (closed_pipe.into(), "")] {
            let mut command = node.command();
            command.args(args).env("ANKUSA_CONFIG", node.config_file()).stdout(output);
            let ended = run(command).await;
            assert_eq!((ended.code, ended.err.as_str()), (Some(1), message), "{args:?}");
        }
    }
}

#[tokio::test]
async fn send_takes_a_header_with_letters_outside_ascii() {
    let node = edge_node().await;
    let args = ["send", "demo", "--config", "ankusa.yml", "--header", "x-shop: Café"];
    let sent = ankusa(&node, &args, &[]).await;
    assert_eq!(sent.code, Some(0), "{sent:?}");
}

#[tokio::test]
async fn ctl_and_healthcheck_find_the_node_without_its_secrets_and_with_flags_anywhere() {
    let mut node = edge_node().await;
    let verify = json!({"type": "github", "secret": "${ONLY_THE_SERVICE_HAS_THIS}"});
    node.configure(json!({"sources": {"demo": {"verify": verify}}}));
    node.config_file();
    for args in [
        &["ctl", "--config", "ankusa.yml", "dlq", "--help"][..],
        &["ctl", "--config", "ankusa.yml", "quarantine", "list"],
        &["ctl", "quarantine", "--config", "ankusa.yml", "list"],
        &["ctl", "quarantine", "list", "--config=ankusa.yml"],
        &["--json", "--config", "ankusa.yml", "ctl", "status"],
        &["--config=ankusa.yml", "healthcheck"],
        &["healthcheck", "--socket", "data/default/control.sock"],
    ] {
        let result = ankusa(&node, args, &[("ANKUSA_CONFIG", "other.yml")]).await;
        assert_eq!((result.code, result.err.as_str()), (Some(0), ""), "{args:?}");
    }
}

#[tokio::test]
async fn a_typing_error_hides_no_running_node_and_selects_no_other() {
    let mut node = edge_node().await;
    let data = node.path("data").display().to_string();
    let codes = async |node: &TestNode, name: &str, text: &str, data_dir: &str| {
        let (file, mut codes) = (node.file(name, text), Vec::new());
        for args in [&["healthcheck"][..], &["ctl", "status"]] {
            let mut command = node.command();
            command.args(args).arg("--config").arg(&file).current_dir("/");
            command.envs((!data_dir.is_empty()).then_some(("ANKUSA_DATA_DIR", data_dir)));
            codes.extend(run(command).await.code);
        }
        codes
    };
    for (text, data_dir) in [
        (format!("node: {{data_dir: '{data}'}}\nhistroy: true"), ""),
        (format!("node:\n  data_dri: {data} # the store\n sources: ["), ""),
        ("{".to_owned(), data.as_str()),
    ] {
        assert_eq!(codes(&node, "ankusa.yml", &text, data_dir).await, [0, 0], "{text}");
        assert_eq!(codes(&node, "other.yml", &text, data_dir).await, [78, 1], "{text}");
    }
    let moved = "http: {proxy_protocol: true}\ncontrol: {socket: /missing}";
    assert_eq!(codes(&node, "ankusa.yml", moved, &data).await[0], 0);
    node.kill();
    assert_eq!(codes(&node, "ankusa.yml", "{", &data).await, [1, 1]);
}

#[tokio::test]
async fn a_missing_configuration_file_never_selects_the_node_in_the_working_directory() {
    let node = edge_node().await;
    for (command, code) in [(&["ctl", "stop"][..], 1), (&["healthcheck"], 78), (&["recount"], 78)] {
        let by_flag = ankusa(&node, &[command, &["--config", "typo.yml"]].concat(), &[]).await;
        let by_variable = ankusa(&node, command, &[("ANKUSA_CONFIG", "typo.yml")]).await;
        for result in [by_flag, by_variable] {
            assert!(result.code == Some(code) && result.err.contains("typo.yml"), "{result:?}");
        }
    }
    assert_eq!(node.status().await["draining"], false);
    if !std::path::Path::new("/etc/ankusa/ankusa.yml").exists() {
        assert_eq!(ankusa(&node, &["ctl", "status"], &[]).await.code, Some(0));
        let moved = ankusa(&node, &["ctl", "status"], &[("ANKUSA_DATA_DIR", "moved")]).await;
        assert!(moved.err.starts_with("no control socket at moved/default/"), "{moved:?}");
    }
}

#[tokio::test]
async fn stop_with_wait_returns_after_the_process_has_exited() {
    let mut node = edge_node().await;
    node.configure(json!({"shutdown": {"drain_ms": 60_000}}));
    node.stop().await;
    node.boot().await;
    // An unfinished request keeps the node draining.
    let mut slow = tokio::net::TcpStream::connect(("127.0.0.1", node.http_port)).await.unwrap();
    let head = "POST /webhooks/demo HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\n{";
    slow.write_all(head.as_bytes()).await.unwrap();
    node.accepted(b"{}").await;
    let late = node.ctl(&["stop", "--wait", "--timeout", "100ms"]).await;
    assert_eq!(
        (late.code, late.err.as_str()),
        (Some(1), "the node is still stopping after 100 ms\n")
    );
    node.signal(Signal::KILL);
    node.exit().await;

    node.boot().await;
    let stopped = node.ctl(&["stop", "--wait", "--json"]).await;
    assert_eq!(stopped.value(), json!({"status": "stopped"}));
    // A recount fails while a node has the store open.
    assert_eq!(ankusa(&node, &["recount", "--config", "ankusa.yml"], &[]).await.code, Some(0));
    assert_eq!(node.exit().await.code(), Some(0));
}

#[tokio::test]
async fn control_characters_never_reach_a_terminal_and_a_pipe_gets_exact_bytes() {
    let mut node = edge_node().await;
    let text = "a\u{1b}[2J\u{9b}\u{7f}\r\u{202e}é";
    let (exact, invalid) =
        (node.accepted(text.as_bytes()).await, node.accepted(b"\x9bx\xc3").await);
    assert_eq!(node.ctl(&["hook", &exact, "--body"]).await.out, text);
    let shown = r"a\u001b[2J\u009b\u007f\u000d\u202eé";
    assert_eq!(on_terminal(&node, &format!("ctl hook {exact} --body"), "").await.1, shown);
    assert_eq!(on_terminal(&node, &format!("ctl hook {invalid} --body"), "").await.1, r"\x9bx\xc3");
    node.stop().await;
    let inspected = on_terminal(&node, &format!("inspect --id {exact} --body"), "").await.1;
    assert_eq!(inspected.lines().last(), Some(shown));
    for args in [&[text][..], &["ctl", "--socket", text, "status"], &["start", "--config", text]] {
        let error = ankusa(&node, args, &[]).await.err;
        assert!(error.contains('é'), "{error:?}");
        assert!(!error.contains(|c: char| c.is_control() && c != '\n'), "{error:?}");
    }
}

#[tokio::test]
async fn the_version_completions_and_new_secrets_need_no_node() {
    let node = TestNode::new(json!({}));
    assert_eq!(ankusa(&node, &["--version"], &[]).await, ankusa(&node, &["version"], &[]).await);
    for shell in ["bash", "zsh", "fish"] {
        let script = ankusa(&node, &["completions", shell], &[]).await.out;
        assert!(script.contains("quarantine") && script.contains("dry-run"), "{shell}");
    }
    let secret = ankusa(&node, &["secret", "new"], &[]).await.out;
    let encoded = secret.strip_prefix("whsec_").unwrap().trim_end();
    assert_eq!(base64::engine::general_purpose::STANDARD.decode(encoded).unwrap().len(), 32);
    assert_ne!(secret, ankusa(&node, &["secret", "new"], &[]).await.out);
}
