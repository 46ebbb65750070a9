//! `bench replay`: the rate and memory of an archive replay, and its effect on live deliveries.
//!
//! The node is a real process with its archive on the same disk. Replayed and live hooks share one source and its HTTP
//! sink. A live hook's latency runs from the start of its request to its arrival at the worker.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hyper::{Method, StatusCode};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{interval, sleep};

use super::clients::{self, Pace, Plan, on_this_thread};
use super::histogram::Histogram;
use super::requests::{Requests, SOURCE};
use super::{Bar, BenchOptions, BenchReport, Side, machine};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::Connection;
use crate::harness::load::{PATIENCE, PREFIX, SECRET, sign};
use crate::harness::node::{Node, NodeSetup};
use crate::harness::worker::Worker;
use crate::harness::{archive, replays};

const HOOKS: u64 = 1_000_000;

/// The duration of each latency measurement, in seconds.
const SECONDS: u64 = 10;

/// The time between two live hooks.
const LIVE_INTERVAL: Duration = Duration::from_millis(10);

/// The default and the maximum rate of a job, in hooks per second.
const DEFAULT_RATE: u64 = 1_000;
const MAX_RATE: u64 = 100_000;

const FINISHED_WITHIN: Duration = Duration::from_hours(1);

pub(super) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let scratch = tempfile::Builder::new().prefix("bench-replay-").tempdir_in(&base);
    let scratch = scratch.or_cannot(format_args!("create a directory in {}", base.display()))?;
    let directory = scratch.path().canonicalize().or_cannot("resolve the scratch directory")?;
    let mut report =
        BenchReport { bench: "replay", bars: Vec::new(), lines: machine::describe(&directory)? };
    on_this_thread(async { Host::new(&directory).await?.measure(options, &mut report).await })?;
    Ok(report)
}

struct Host {
    setup: NodeSetup,
    _worker: Worker,
    replayed: Arc<AtomicU64>,
    /// The arrival times of live hooks.
    arrivals: mpsc::UnboundedReceiver<Instant>,
}

impl Host {
    async fn new(directory: &Path) -> Result<Self, CannotInject> {
        let (replayed, (arrived, arrivals)) =
            (Arc::<AtomicU64>::default(), mpsc::unbounded_channel());
        let counted = Arc::clone(&replayed);
        let worker = Worker::scripted(move |headers, body| {
            if headers.contains_key(replays::ID_HEADER) {
                counted.fetch_add(1, Ordering::Relaxed);
            } else if body == b"live" {
                let _ = arrived.send(Instant::now());
            }
            StatusCode::OK
        })
        .await?;
        let sinks = json!([{"type": "http", "url": worker.url(), "allow_unsigned": true}]);
        let config = json!({
            "node": {"roles": ["edge", "dispatch", "storage"]},
            "storage": {"roll_ms": 1_000, "interval_ms": 250},
            "sources": {
                SOURCE: {"verify": {"type": "github", "secret": SECRET}, "sinks": sinks},
            },
        });
        let setup = NodeSetup::new(directory, &directory.join("data"), &worker.url())?
            .without_history()?
            .with_config(&config)?
            .with_config(&archive::in_directory(&directory.join("bucket")))?;
        Ok(Self { setup, _worker: worker, replayed, arrivals })
    }

    async fn measure(
        mut self,
        options: &BenchOptions,
        report: &mut BenchReport,
    ) -> Result<(), CannotInject> {
        let (from, lasting) = (replays::now_ms(), options.seconds.unwrap_or(SECONDS).max(1));
        let lasting = Duration::from_secs(lasting);
        self.fill(options.rows.unwrap_or(HOOKS)).await?;
        let to = replays::now_ms();
        replays::wait_until_replayable(to).await;
        // A new process, so that its peak memory is that of the replay.
        let node = self.setup.start().await.or_cannot("start the node")?;
        let alone = self.live_p99_ms(lasting).await?;
        let idle_mib = peak_mib(&node)?;
        let job = json!({"kind": "archive", "source_id": SOURCE, "from": from, "to": to, "rate": DEFAULT_RATE});
        let path = format!("/v1/replays/{}", replays::start(&node, &job).await?);
        let paced = self.live_p99_ms(lasting).await?;
        let (began, before) = (Instant::now(), self.replayed.load(Ordering::Relaxed));
        let faster = node.send(Method::PATCH, &path, &json!({"rate": MAX_RATE})).await;
        faster.or_cannot("change the job's rate")?;
        let unpaced = self.live_p99_ms(lasting).await?;
        if !replays::finish(&node, FINISHED_WITHIN).await? || !node.drain(FINISHED_WITHIN).await? {
            return Err(CannotInject("cannot measure the replay: it does not finish".to_owned()));
        }
        let hooks = self.replayed.load(Ordering::Relaxed);
        report.lines.push(format!(
            "replayed {hooks} hooks, {:.0} per second at the maximum rate; peak memory {:.0} MiB, {idle_mib:.0} MiB before the job",
            (hooks - before) as f64 / began.elapsed().as_secs_f64(),
            peak_mib(&node)?,
        ));
        report.lines.push(format!(
            "live delivery p99: {alone:.1} ms without a job, {paced:.1} ms at the default rate, {unpaced:.1} ms at the maximum rate"
        ));
        report.bars.push(Bar::new("live_p99_default_rate", paced / alone, Side::AtMost, 1.5));
        report.bars.push(Bar::new("live_p99_maximum_rate", unpaced / alone, Side::AtMost, 5.0));
        Ok(())
    }

    /// Delivers and archives at least `hooks` hooks.
    async fn fill(&self, hooks: u64) -> Result<(), CannotInject> {
        let node = self.setup.start().await.or_cannot("start the node")?;
        let plan = Plan {
            port: self.setup.http_port(),
            connections: 256,
            pace: Pace::Closed,
            warm_up: Duration::ZERO,
            measured: Duration::ZERO,
        };
        // The load generator calls this while its clients run.
        let until_filled = async || {
            let committed = "ankusa_wal_commit_batch_size";
            while node.series().await?.sum(committed, &[]).unwrap_or(0.0) < hooks as f64 {
                sleep(Duration::from_millis(250)).await;
            }
            Ok(())
        };
        clients::drive(plan, &Rc::new(Requests::new()), || Ok(Duration::ZERO), until_filled)
            .await?;
        if !node.drain(FINISHED_WITHIN).await? {
            return Err(CannotInject("cannot fill the archive: the queue does not drain".into()));
        }
        node.stop().await.map(drop)
    }

    /// Sends live hooks one at a time, each after the previous one has arrived.
    async fn live_p99_ms(&mut self, lasting: Duration) -> Result<f64, CannotInject> {
        let mut connection =
            Connection::to_port(self.setup.http_port()).await.or_cannot("connect")?;
        let (mut latency, mut ticks) = (Histogram::default(), interval(LIVE_INTERVAL));
        let (began, path) = (Instant::now(), format!("{PREFIX}/{SOURCE}"));
        let signature = sign(b"live");
        let headers = [("x-hub-signature-256", &*signature)];
        while began.elapsed() < lasting {
            ticks.tick().await;
            let sent = Instant::now();
            let answer =
                connection.send(Method::POST, &path, &headers, "live".into(), PATIENCE).await;
            if answer.or_cannot("send a live hook")?.status == StatusCode::CREATED
                && let Some(arrived) = self.arrivals.recv().await
            {
                latency.record(arrived.duration_since(sent));
            }
        }
        Ok(latency.percentile_ms(99))
    }
}

fn peak_mib(node: &Node) -> Result<f64, CannotInject> {
    Ok(super::blob::peak::of(node.pid()?.as_raw_nonzero()).unwrap_or(f64::NAN) / 1_024.0)
}
