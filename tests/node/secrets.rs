//! Encrypted secrets on a real store: the key provider, a rotation, and the bytes in the store's files.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::common::node::run;
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, Told, until};

const K1: &str = "k1:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const K2: &str = "k2:AQECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// The start of every secret in these tests.
const SECRET: &str = "hunter2";
/// The start of every envelope. The next character also encodes two bits of the random IV, so each key has four.
const ENVELOPE: &str = "AENC:QUVOQwECaz";
const UNDER_K1: &str = "EFGH";
const UNDER_K2: &str = "IJKL";

fn node(secrets: Value) -> TestNode {
    TestNode::new(json!({"source_store": {"type": "persistent"}, "secrets": secrets}))
}

async fn create(node: &TestNode, worker: &Worker, name: &str) {
    let sink = json!({"type": "http", "url": worker.url("/hunter2-path"), "allow_unsigned": true,
        "headers": {"x-key": "hunter2-header"}});
    let verify = json!({"type": "bearer", "secret": "hunter2-token-of-the-sender"});
    let body = json!({"name": name, "verify": verify, "sinks": [sink]}).to_string();
    let created =
        Client::once(node.admin_port, "POST", "/v1/tenants/acme/sources", &[], &body).await;
    assert_eq!(created.status, 201, "{}", created.text());
}

/// Sends a hook that needs the source's secret, and checks that its delivery has the sink's secrets.
async fn assert_works(node: &TestNode, worker: &Worker) {
    let (before, token) = (worker.seen().len(), "Bearer hunter2-token-of-the-sender");
    let headers = [("authorization", token)];
    let answer = Client::once(node.http_port, "POST", "/webhooks/acme.a", &headers, "hook").await;
    assert_eq!(answer.status, 201, "{}", answer.text());
    let seen = until("the delivery", async || worker.seen().get(before).cloned()).await;
    assert_eq!(seen.target, "/hunter2-path");
    assert_eq!(seen.header("x-key").as_deref(), Some("hunter2-header"));
    node.drained().await;
}

/// Lists the files below `path` that contain `text`.
fn files_with(path: &Path, text: &str) -> Vec<PathBuf> {
    if let Ok(entries) = path.read_dir() {
        return entries.flat_map(|entry| files_with(&entry.unwrap().path(), text)).collect();
    }
    // The control socket cannot be read, and a running node may have deleted the file.
    let bytes = std::fs::read(path).unwrap_or_default();
    // The first test is fast, and excludes the zeros of the disk reserve.
    let has_text = bytes.contains(&text.as_bytes()[0])
        && bytes.windows(text.len()).any(|window| window == text.as_bytes());
    has_text.then(|| path.to_owned()).into_iter().collect()
}

/// Lists the kinds of files in the data directory that contain `text`.
fn kinds_with(node: &TestNode, text: &str) -> Vec<String> {
    let kind = |path: PathBuf| path.extension().unwrap_or(path.as_os_str()).display().to_string();
    let mut kinds: Vec<_> = files_with(&node.path("data"), text).into_iter().map(kind).collect();
    kinds.sort();
    kinds.dedup();
    kinds
}

fn kinds_under(node: &TestNode, key: &str) -> Vec<String> {
    let kinds = key.chars().flat_map(|next| kinds_with(node, &format!("{ENVELOPE}{next}")));
    kinds.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

async fn offline(node: &TestNode, options: &[&str], variables: &[(&str, &str)]) -> Told {
    let mut command = node.command();
    command.args(["secrets", "rewrap", "--config"]).arg(node.config_file()).args(options);
    command.envs(variables.iter().copied());
    run(command).await
}

/// Starts a node that must fail, and returns its log.
async fn failed_start(node: &TestNode) -> String {
    let mut command = node.command();
    command.args(["start", "--config"]).arg(node.config_file());
    let told = run(command).await;
    assert_eq!(told.code, Some(1), "{told:?}");
    told.err + &told.out
}

#[tokio::test]
async fn a_start_removes_plaintext_and_a_rewrap_old_keys_from_every_file_of_the_store() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = node(json!({}));
    node.boot().await;
    node.logged("secrets are stored in plaintext (no secrets.kek is configured)").await;
    create(&node, &worker, "a").await;
    create(&node, &worker, "deleted").await;
    assert!(node.ctl(&["secrets", "rewrap"]).await.err.contains("no_kek"));
    assert_eq!(node.stop().await, Some(0));

    node.configure(json!({"secrets": {"kek": K1}}));
    node.boot().await;
    node.logged("secrets envelope-encrypted with key k1").await;
    assert_eq!(kinds_with(&node, SECRET), [""; 0]);
    assert_eq!(node.ctl(&["sources", "delete", "acme", "deleted"]).await.code, Some(0));
    create(&node, &worker, "b").await;
    let busy = offline(&node, &[], &[]).await;
    assert!(busy.code == Some(1) && busy.err.contains("stop it first"), "{busy:?}");
    assert_works(&node, &worker).await;
    assert_eq!(node.stop().await, Some(0));

    node.configure(json!({"secrets": {"kek": K2, "kek_previous": [K1]}}));
    node.boot().await;
    let stale = async |node: &TestNode, count: u32| {
        let line = format!("ankusa_sources_needing_rewrap{{instance=\"default\"}} {count}\n");
        assert!(node.admin("/metrics").await.text().contains(&line), "{line}");
    };
    stale(&node, 2).await;
    let dry_run = node.ctl(&["secrets", "rewrap", "--dry-run"]).await;
    assert_eq!(dry_run.out, "would rewrap=2 current=0 key=k2\n", "{dry_run:?}");

    let done = node.ctl(&["secrets", "rewrap"]).await;
    assert_eq!(done.out, "rewrapped=2 current=0 key=k2\n", "{done:?}");
    assert_eq!(kinds_under(&node, UNDER_K1), [""; 0]);
    assert_eq!(kinds_under(&node, UNDER_K2), ["sst"]);
    stale(&node, 0).await;
    assert_eq!(node.admin("/v1/tenants/acme/sources/a").await.value()["revision"], 1);
    assert!(node.admin("/v1/audit").await.text().contains("secrets.rewrap"));
    assert_works(&node, &worker).await;
    node.kill();

    node.configure(json!({"secrets": {"kek": K1, "kek_previous": []}}));
    assert!(failed_start(&node).await.contains("stored source acme.a: unknown_key"));
    let stopped = offline(&node, &[], &[]).await;
    assert!(stopped.code == Some(1) && stopped.err.contains("source acme.a"), "{stopped:?}");
    let previous = [("ANKUSA_KEK_PREVIOUS", K2)];
    let dry_run = offline(&node, &["--dry-run", "--json"], &previous).await;
    assert_eq!(dry_run.value()["rewrapped"], 2);
    assert_eq!(kinds_under(&node, UNDER_K1), [""; 0]);
    for expected in ["rewrapped=2 current=0 key=k1\n", "rewrapped=0 current=2 key=k1\n"] {
        let done = offline(&node, &[], &previous).await;
        assert_eq!(done.out, expected, "{done:?}");
        assert_eq!(kinds_under(&node, UNDER_K2), [""; 0]);
    }
    node.boot().await;
    assert_works(&node, &worker).await;
    assert!(!node.log().contains("ECAwQF") && !node.log().contains(SECRET), "{}", node.log());
}

#[tokio::test]
async fn only_a_start_runs_the_provider() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = node(json!({"kek": K1}));
    node.boot().await;
    create(&node, &worker, "a").await;
    assert_eq!(node.stop().await, Some(0));

    let runs = node.path("runs");
    let script = format!("echo ran >> {}; echo {K2}; echo {K1}; echo {K1} >&2", runs.display());
    node.configure(json!({"secrets": {"kek": null, "kek_provider": script}}));
    node.boot().await;
    node.logged("envelope-encrypted with key k2 from secrets.kek_provider").await;
    assert_works(&node, &worker).await;
    let mut printed = node.log() + &node.admin("/v1/config").await.text();
    for words in ["healthcheck", "check-config", "print-config", "ctl reload", "ctl secrets rewrap"]
    {
        let mut command = node.command();
        command.args(words.split(' ')).arg("--config").arg(node.config_file());
        let told = run(command).await;
        assert_eq!(told.code, Some(0), "{words}: {told:?}");
        printed.extend([told.out, told.err]);
    }
    assert_eq!(std::fs::read_to_string(runs).unwrap(), "ran\n");
    assert!(!printed.contains("ECAwQF"), "{printed}");
}

#[tokio::test]
async fn a_failing_provider_fails_the_start_without_showing_its_output() {
    for (provider, timeout_ms, error) in [
        (json!("echo hunter2; echo hunter2 >&2; exit 3"), 60_000, "failed (exit status: 3)"),
        (json!(["/bin/echo", "hunter2!"]), 60_000, "key 1 of its output: is not a key"),
        (json!("exit 0"), 60_000, "printed no key"),
        (json!(["/nonexistent/hunter2"]), 60_000, "cannot start the command"),
        (json!("while :; do echo hunter2; done"), 60_000, "printed more than 65536 bytes"),
        (json!("echo hunter2; /bin/sleep 600; true"), 100, "did not finish within"),
    ] {
        let node = node(json!({"kek_provider": provider, "kek_provider_timeout_ms": timeout_ms}));
        let log = failed_start(&node).await;
        let is_reported = log.contains(&format!("secrets.kek_provider: {error}"));
        assert!(is_reported && !log.contains(SECRET), "{log}");
        assert!(!node.path("data").exists());
    }
}

#[tokio::test]
async fn a_rehearsal_fails_without_the_key_that_a_replacement_needs() {
    let (worker, mut node) = (Worker::start(Answer::status(200)).await, node(json!({"kek": K1})));
    node.configure(json!({"backup": {"enabled": true}}));
    node.boot().await;
    create(&node, &worker, "a").await;
    assert_eq!(node.stop().await, Some(0));
    let objects = || files_with(&node.path("data/default/segments"), "a");
    let before = objects();
    let rehearse = async |kek: &str| {
        let mut command = node.command();
        command
            .args(["backup", "rehearse", "--config"])
            .arg(node.config_file())
            .env("ANKUSA_KEK", kek);
        run(command).await
    };
    let failed = rehearse(K2).await;
    assert!(failed.code == Some(1) && failed.err.contains("would not start"), "{failed:?}");
    assert_eq!((rehearse(K1).await.code, objects()), (Some(0), before));
}
