//! Common incidents on a node with the file of `ankusa init`. Each is one entry, whose printed step ends it after the repair.

use std::collections::BTreeSet;
use std::fs;

use ankusa_drills_proxy::free_port;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;
use tokio::net::TcpListener;

use crate::common::node::run;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, Told, request, until};

const PATH: &str = "/webhooks/github";
const SECRET_FILE: &str = "ankusa.secrets/provider-secret";

/// A node with its bucket, its worker, and a provider that resends only on request.
struct Site {
    node: TestNode,
    worker: Option<Worker>,
    worker_port: u16,
    /// The provider signs with this secret.
    secret: String,
    sent: usize,
    /// The last output of `ctl status --check`.
    printed: String,
}

impl Site {
    /// Starts the node. Besides `changes`, the file differs only in its ports and in shorter waits.
    async fn without_worker(has_bucket: bool, changes: Value) -> Self {
        let (node, worker_port) = (TestNode::new(json!({})), free_port());
        let (worker, secret, sent, printed) = Default::default();
        let mut site = Self { node, worker, worker_port, secret, sent, printed };
        let store = if has_bucket {
            format!("--store {}", site.node.path("bucket").display())
        } else {
            String::new()
        };
        site.succeeds(&format!(
            "ankusa init --provider github --worker http://127.0.0.1:{worker_port}/hooks {store}"
        ))
        .await;
        let node = &mut site.node;
        site.secret = fs::read_to_string(node.path(SECRET_FILE)).unwrap().trim().to_owned();
        let file = fs::read_to_string(node.path("ankusa.yml")).unwrap();
        node.configure(serde_saphyr::from_str(&file).unwrap());
        node.configure(json!({
            "http": {"port": node.http_port},
            "admin": {"port": node.admin_port},
            "health": {"late_after_ms": "1s"},
        }));
        node.configure(changes);
        node.boot().await;
        if has_bucket {
            site.succeeds("ankusa ctl backup now").await;
        }
        until("the intake log is in use", async || {
            (!site.succeeds("ankusa ctl --json attention").await.contains("hooks_only_local"))
                .then_some(())
        })
        .await;
        site
    }

    /// Starts the node and the worker, and delivers one hook.
    async fn start(has_bucket: bool, changes: Value) -> Self {
        let mut site = Self::without_worker(has_bucket, changes).await;
        site.start_worker().await;
        assert_eq!(site.post(PATH).await, 201);
        site.ends_after(&[]).await;
        site
    }

    async fn start_worker(&mut self) {
        let listener = TcpListener::bind(("127.0.0.1", self.worker_port)).await.unwrap();
        self.worker = Some(Worker::listen(listener, Answer::status(200)));
    }

    async fn run(&self, line: &str) -> Told {
        let mut command = self.node.command();
        command.current_dir(self.node.path("")).env("ANKUSA_CONFIG", "ankusa.yml");
        command.args(line.split_whitespace().skip(1));
        run(command).await
    }

    async fn succeeds(&self, line: &str) -> String {
        let told = self.run(line).await;
        assert_eq!(told.code, Some(0), "{line}: {told:?}");
        told.out
    }

    async fn post(&mut self, path: &str) -> u16 {
        self.sent += 1;
        self.post_event(path, self.sent).await
    }

    async fn post_event(&self, path: &str, number: usize) -> u16 {
        let (id, body) = (format!("event-{number}"), json!({"n": number}).to_string());
        let mac = Hmac::<Sha256>::new_from_slice(self.secret.as_bytes()).unwrap();
        let signature =
            format!("sha256={}", hex::encode(mac.chain_update(&body).finalize().into_bytes()));
        let headers = [("x-github-delivery", id.as_str()), ("x-hub-signature-256", &signature)];
        // A write with an unknown outcome closes the connection, and a proxy then responds with an error.
        let answer = self.node.ask(&request("POST", path, &headers, body.as_bytes())).await;
        answer.map_or(503, |it| it.status)
    }

    async fn post_three(&mut self, path: &str, status: u16) {
        for _ in 0..3 {
            assert_eq!(self.post(path).await, status);
        }
    }

    async fn passes(&mut self) -> bool {
        let told = self.run("ankusa ctl status --check").await;
        self.printed = told.out;
        told.code == Some(0)
    }

    /// Waits until the only entry has items of these kinds. Asserts that it names `cause`, and returns its printed commands.
    async fn one_entry(&mut self, kinds: &[&str], cause: &str) -> Vec<String> {
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let entries = until("the incident is one entry", async || {
            let passes = self.passes().await;
            let list = self.run("ankusa ctl --json attention").await.value();
            let items = list["items"].as_array().unwrap();
            let mut entries = list["incidents"].as_array().unwrap().clone();
            // The disk of the test's host may be nearly full.
            entries.retain(|it| it["items"] != json!(["disk_low"]));
            let is_printed =
                words(&self.printed).contains(&words(entries.first()?["next"].as_str()?));
            let is_listed = kinds.iter().all(|kind| items.iter().any(|it| it["kind"] == *kind));
            let owes = items.iter().any(|it| it["hooks"] != 0);
            (is_printed && is_listed && entries.len() == 1 && !(owes && passes)).then_some(entries)
        })
        .await;
        let text = format!("{} {}", entries[0]["title"], entries[0]["effects"]);
        assert!(text.contains(cause), "{entries:#?}");
        let quoted = entries[0]["next"].as_str().unwrap().split('`').skip(1).step_by(2);
        let commands: Vec<_> =
            quoted.filter(|it| it.starts_with("ankusa ")).map(str::to_owned).collect();
        assert!(!commands.is_empty(), "{entries:#?}");
        assert!(commands.iter().all(|it| self.printed.contains(it)), "a command spans lines");
        commands
    }

    /// Runs the commands, and resends the hooks that they list. Waits until the worker has every hook and the check passes.
    async fn ends_after(&mut self, commands: &[String]) {
        self.node.until_ready().await;
        // A dismissal is the step for the hooks that cannot be recovered.
        for command in commands.iter().filter(|command| !command.contains("attention dismiss")) {
            let output = self.succeeds(command).await;
            for number in (1..=self.sent).filter(|_| command.contains("rejections")) {
                if output.contains(&format!("event-{number}")) {
                    // A hook is refused while the commit of its first copy is unfinished.
                    let resend = async || (self.post_event(PATH, number).await < 300).then_some(());
                    until("the hook is accepted", resend).await;
                }
            }
        }
        until("every hook is delivered, and the check passes", async || {
            let seen = self.worker.as_ref().unwrap().seen();
            let delivered: BTreeSet<_> = seen.iter().map(|it| it.body.to_vec()).collect();
            (self.passes().await && delivered.len() == self.sent).then_some(())
        })
        .await;
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the last status:\n{}", self.printed);
        }
    }
}

async fn bucket_outage(changes: Value, status: u16, kind: &str) {
    let mut site = Site::start(true, changes).await;
    let [bucket, away] = ["bucket", "away"].map(|it| site.node.path(it));
    fs::rename(&bucket, &away).unwrap();
    fs::write(&bucket, "").unwrap();
    site.post_three(PATH, status).await;
    for command in ["ankusa ctl backup now", "ankusa ctl archive flush"] {
        assert_ne!(site.run(command).await.code, Some(0));
    }
    let kinds = [kind, "backup_failing", "archive_failing"];
    let commands = site.one_entry(&kinds, bucket.to_str().unwrap()).await;
    fs::remove_file(&bucket).unwrap();
    fs::rename(&away, &bucket).unwrap();
    if status == 503 {
        // A running node repeats a publish only a minute after a permanent error.
        site.node.stop().await;
        site.node.boot().await;
    }
    site.ends_after(&commands).await;
}

#[tokio::test]
async fn a_bucket_outage() {
    bucket_outage(json!({}), 201, "hooks_only_local").await;
}

#[tokio::test]
async fn a_bucket_outage_that_refuses_hooks() {
    bucket_outage(json!({"intake": {"when_down": "reject"}}), 503, "not_ready").await;
}

/// A file size limit stands in for the disk, because a mount needs privileges. It would also break a bucket in a directory.
#[tokio::test]
async fn a_full_disk() {
    let mut site = Site::start(false, json!({})).await;
    site.node.limit_file_size(Some(0));
    site.post_three(PATH, 503).await;
    let commands = site.one_entry(&["not_ready"], "disk").await;
    site.node.limit_file_size(None);
    site.ends_after(&commands).await;
}

#[tokio::test]
async fn a_dead_worker() {
    let mut site = Site::without_worker(true, json!({})).await;
    site.post_three(PATH, 201).await;
    let commands = site.one_entry(&["sinks_late", "sinks_failing"], "worker").await;
    site.start_worker().await;
    site.ends_after(&commands).await;
}

#[tokio::test]
async fn a_wrong_secret() {
    let mut site = Site::start(true, json!({})).await;
    site.secret = "changed-at-the-provider".to_owned();
    site.post_three(PATH, 202).await;
    let commands = site.one_entry(&["quarantined_hooks"], "secret").await;
    fs::write(site.node.path(SECRET_FILE), &site.secret).unwrap();
    site.ends_after(&commands).await;
}

#[tokio::test]
async fn a_wrong_path() {
    let mut site = Site::start(true, json!({})).await;
    site.post_three("/github", 404).await;
    let commands = site.one_entry(&["path_rejecting"], "/github").await;
    assert_eq!(site.post(PATH).await, 201);
    assert!(!site.passes().await, "another hook does not replace the refused hooks");
    site.ends_after(&commands).await;
}
