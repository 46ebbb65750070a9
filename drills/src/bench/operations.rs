//! `bench operations`: the commands that handle many hooks, each compared with a floor from the same node.
//!
//! Every time runs from the start of `ankusa ctl` until the command has ended and the queue is empty again.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hyper::StatusCode;
use serde_json::{Value, json};

use super::clients::{self, Pace, Plan, on_this_thread};
use super::protocol::Protocol;
use super::requests::{BODY_BYTES, EVENT_PREFIX, Requests, SOURCE, event};
use super::{Bar, BenchOptions, BenchReport, Side, machine};
use crate::harness::archive;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::load::SECRET;
use crate::harness::node::{Node, NodeSetup};
use crate::harness::worker::Worker;

const HOOKS: u64 = 200_000;

const FINISHED_WITHIN: Duration = Duration::from_hours(1);

/// No body has this text.
const ABSENT_TEXT: &str = "absent@example.com";

pub(super) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let scratch = tempfile::Builder::new().prefix("bench-operations-").tempdir_in(&base);
    let scratch = scratch.or_cannot(format_args!("create a directory in {}", base.display()))?;
    let directory = scratch.path().canonicalize().or_cannot("resolve the scratch directory")?;

    let report = BenchReport {
        bench: "operations",
        bars: Vec::new(),
        lines: machine::describe(&directory)?,
    };
    let mut bench = Operations { directory, hooks: options.rows.unwrap_or(HOOKS), report };
    on_this_thread(async {
        let unordered = bench.backlog_and_archive().await?;
        bench.ordered_delivery(unordered).await?;
        bench.dead_letters().await?;
        bench.quarantine().await
    })?;
    Ok(bench.report)
}

struct Operations {
    directory: PathBuf,
    hooks: u64,
    report: BenchReport,
}

/// An operation or its floor, and the time that it took.
struct Timed(&'static str, Duration);

impl Operations {
    /// Returns the time in which the backlog was delivered.
    async fn backlog_and_archive(&mut self) -> Result<Duration, CannotInject> {
        let host = Host::start(&self.directory.join("archive"), &json!({})).await?;
        host.ctl(&format!("sinks pause --source {SOURCE}")).await?;
        host.fill(self.hooks).await?;

        let search = host.ctl("search --outcome dead").await?;
        let walk = host.ctl("deliveries --state dead").await?;
        self.compare(Timed("search_by_outcome", search), Timed("walking the queue", walk), 2.0);
        let delivery = host.deliver("sinks resume").await?;

        let export = host.ctl("export").await?;
        let mut cp = Command::new("cp");
        cp.arg("--reflink=never").arg(host.output()).arg(host.directory.join("copy"));
        self.compare(Timed("export", export), Timed("cp", time(cp, 0).await?), 8.0);

        let search = host.ctl(&format!("search --text {ABSENT_TEXT}")).await?;
        let mut grep = Command::new("grep");
        grep.env("LC_ALL", "C").args(["-raiqF", ABSENT_TEXT]).arg(host.directory.join("bucket"));
        self.compare(Timed("search_by_text", search), Timed("grep -i", time(grep, 1).await?), 3.0);

        let replay = host
            .deliver("replays start archive --since 1d --until 0s --rate 100000 --watch")
            .await?;
        let resend = host.deliver("resend --since 1d --rate 100000 --yes").await?;
        self.compare(Timed("resend", resend), Timed("an archive replay", replay), 2.0);

        host.node.stop().await?;
        Ok(delivery)
    }

    /// The bodies have 256 distinct numbers.
    async fn ordered_delivery(&mut self, unordered: Duration) -> Result<(), CannotInject> {
        let ordered = json!({"ordered": {"by": {"json": "number"}}});
        let host = Host::start(&self.directory.join("ordered"), &ordered).await?;
        host.ctl(&format!("sinks pause --source {SOURCE}")).await?;
        host.fill(self.hooks).await?;

        let delivery = host.deliver("sinks resume").await?;
        self.compare(Timed("ordered_delivery", delivery), Timed("unordered", unordered), 1.3);
        host.node.stop().await.map(drop)
    }

    async fn dead_letters(&mut self) -> Result<(), CannotInject> {
        let mut times = Vec::new();
        for command in ["resend --outcome dead --rate 100000 --yes", "dlq replay"] {
            let host =
                Host::start(&self.directory.join(format!("dead-{}", times.len())), &json!({}))
                    .await?;
            host.is_gone.store(true, Ordering::Relaxed);
            host.fill(self.hooks / 4).await?;
            host.drain().await?;

            host.is_gone.store(false, Ordering::Relaxed);
            times.push(host.deliver(command).await?);
            host.node.stop().await?;
        }
        if let [resend, replay] = times[..] {
            self.compare(Timed("resend_of_dead_letters", resend), Timed("dlq replay", replay), 2.0);
        }
        Ok(())
    }

    /// Searches for the oldest hook, which is read last.
    async fn quarantine(&mut self) -> Result<(), CannotInject> {
        let host = Host::start(&self.directory.join("quarantine"), &json!({})).await?;
        let source =
            json!({"verify": {"secret": "another secret"}, "on_verify_failure": "quarantine"});
        let limits = json!({"burst": self.hooks, "rate": self.hooks});
        let host =
            host.restart_with(&json!({"quarantine": limits, "sources": {SOURCE: source}})).await?;
        host.fill(self.hooks / 4).await?;

        let oldest = format!("{EVENT_PREFIX}{}", String::from_utf8_lossy(&event(0)));
        let search = host.ctl(&format!("quarantine list --key {oldest}")).await?;
        if !std::fs::read_to_string(host.output()).is_ok_and(|list| list.contains(&oldest)) {
            return Err(CannotInject(
                "cannot measure the quarantine: its oldest hook was not found".into(),
            ));
        }
        let count = host.ctl("quarantine release --dry-run").await?;
        self.compare(Timed("quarantine_by_key", search), Timed("counting its hooks", count), 10.0);
        host.node.stop().await.map(drop)
    }

    fn compare(&mut self, Timed(name, took): Timed, Timed(floor_name, floor): Timed, bar: f64) {
        self.report.lines.push(format!("{name}: {took:.2?}; {floor_name}: {floor:.2?}"));
        self.report.bars.push(Bar::new(name, took.div_duration_f64(floor), Side::AtMost, bar));
    }
}

/// A node with history, an archive on the same disk, and one HTTP sink.
struct Host {
    directory: PathBuf,
    setup: NodeSetup,
    node: Node,
    _worker: Worker,
    /// The worker responds with 410, which makes a dead letter.
    is_gone: Arc<AtomicBool>,
}

impl Host {
    /// `sink_keys` are added to the sink.
    async fn start(directory: &Path, sink_keys: &Value) -> Result<Self, CannotInject> {
        std::fs::create_dir(directory).or_cannot("create a node's directory")?;
        let is_gone = Arc::<AtomicBool>::default();
        let is_gone_now = Arc::clone(&is_gone);
        let respond = move |_: &_, _: &_| {
            if is_gone_now.load(Ordering::Relaxed) { StatusCode::GONE } else { StatusCode::OK }
        };
        let worker = Worker::scripted(respond).await?;

        let mut sink = sink_keys.clone();
        sink["type"] = json!("http");
        sink["url"] = json!(worker.url());
        sink["allow_unsigned"] = json!(true);
        let source = json!({"verify": {"type": "github", "secret": SECRET}, "dedupe": "github", "sinks": [sink]});
        let config = json!({
            "node": {"roles": ["edge", "dispatch", "storage"]},
            "storage": {"roll_ms": 1_000, "interval_ms": 250},
            "sources": {SOURCE: source},
        });

        let setup = NodeSetup::new(directory, &directory.join("data"), &worker.url())?
            .with_config(&config)?
            .with_config(&archive::in_directory(&directory.join("bucket")))?;
        let node = setup.start().await.or_cannot("start the node")?;
        Ok(Self { directory: directory.to_owned(), setup, node, _worker: worker, is_gone })
    }

    async fn restart_with(self, patch: &Value) -> Result<Self, CannotInject> {
        self.node.stop().await?;
        let setup = self.setup.with_config(patch)?;
        let node = setup.start().await.or_cannot("start the node")?;
        Ok(Self { setup, node, ..self })
    }

    /// Sends about this many hooks, and archives them.
    async fn fill(&self, hooks: u64) -> Result<(), CannotInject> {
        let plan = Plan {
            port: self.setup.http_port(),
            connections: 256,
            pace: Pace::Closed,
            warm_up: Duration::ZERO,
            measured: FINISHED_WITHIN,
        };
        let requests =
            Rc::new(Requests::of(Protocol::Webhook, BODY_BYTES, hooks * BODY_BYTES as u64));
        clients::drive(plan, &requests, || Ok(Duration::ZERO), async || Ok(())).await?;
        self.ctl("archive flush").await.map(drop)
    }

    /// The file with the output of the last command.
    fn output(&self) -> PathBuf {
        self.directory.join("output")
    }

    async fn ctl(&self, words: &str) -> Result<Duration, CannotInject> {
        let mut command = self.setup.command(&["ctl"]).or_cannot("run ctl")?;
        let output = File::create(self.output()).or_cannot("create the output of ctl")?;
        command.args(words.split(' ')).stdout(output);
        time(command, 0).await
    }

    /// Runs a command for the source, and waits for the deliveries that it starts.
    async fn deliver(&self, words: &str) -> Result<Duration, CannotInject> {
        let began = Instant::now();
        self.ctl(&format!("{words} --source {SOURCE}")).await?;
        self.drain().await?;
        Ok(began.elapsed())
    }

    async fn drain(&self) -> Result<(), CannotInject> {
        let is_drained = self.node.drain(FINISHED_WITHIN).await?;
        is_drained.then_some(()).ok_or_else(|| CannotInject("the queue does not drain".into()))
    }
}

/// Runs a command that must exit with `code`. The worker keeps running meanwhile.
async fn time(command: Command, code: i32) -> Result<Duration, CannotInject> {
    let began = Instant::now();
    let description = format!("{command:?}");
    let mut command = tokio::process::Command::from(command);
    let child =
        command.stderr(Stdio::piped()).spawn().or_cannot(format_args!("run {description}"))?;
    let output =
        child.wait_with_output().await.or_cannot(format_args!("wait for {description}"))?;
    if output.status.code() != Some(code) {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(CannotInject(format!("{description} ended with {}: {error}", output.status)));
    }
    Ok(began.elapsed())
}
