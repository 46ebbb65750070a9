//! `bench endurance`: the memory, descriptors, threads and disk space of one process that runs at half its peak rate.
//!
//! The node delivers, keeps history, archives and takes backups. Every retention is a few minutes, so each resource should
//! level off in the first third of an hour. The thresholds compare the last third of the run with the second.
//!
//! The report also locates slow acks: in the load generator's queue, the node's WAL, a thread's wait for a core, or the
//! machine. For the last, a *control* (the log floor) serves a light load from the same generator on the same disk.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::blob::peak;
use super::clients::{self, Answers, Pace, Plan, on_this_thread};
use super::floor::LogFloor;
use super::ingest::round::Fresh;
use super::node::Node;
use super::peers::node::{ALL_ROLES, drain, settings};
use super::queue::sink::Sink;
use super::requests::{Requests, SOURCE};
use super::scrapes::Scrapes;
use super::threads::Threads;
use super::{Bar, BenchOptions, BenchReport, Side, machine, median};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::usage::disk_bytes;

const SECONDS: u64 = 3_600;
const CONNECTIONS: usize = 256;
const WARM_UP: Duration = Duration::from_secs(1);

/// The lifetime of dedupe keys while the peak is measured. Sweeps delete keys as fast as they arrive whatever the lifetime,
/// and a short one makes them begin early.
const PEAK_DEDUPE_TTL_SECONDS: u64 = 5;

/// The load before the peak measurement lasts one backup interval and this long, which covers that lifetime and a sweep
/// interval.
const PEAK_LEAD: Duration = Duration::from_secs(15);

/// The load of the control, which is light so that it takes little from the node.
const CONTROL_PACE: Pace = Pace::PerSecond(50.0);
const CONTROL_CONNECTIONS: usize = 32;

/// The interval between samples of the threads. It is shorter than the time for which Tokio keeps an idle thread.
const THREADS_INTERVAL: Duration = Duration::from_secs(1);

/// The node's histograms of the stages of an ack.
const HISTOGRAMS: [(&str, &str); 3] = [
    ("request to response", "ankusa_ingest_duration_seconds"),
    ("commit", "ankusa_wal_commit_duration_seconds"),
    ("fsync", "ankusa_wal_sync_duration_seconds"),
];

/// The interval between samples and between backups, the duration of the peak measurement, and the age at which segments
/// are deleted. A short run samples more often, and measures the peak for no longer than it runs.
const MINUTE: Duration = Duration::from_secs(60);

const DEDUPE_TTL_SECONDS: u64 = 300;
const HISTORY_BYTES: u64 = 128 << 20;

/// The columns of a sample, and the factor by which each resource may grow.
const COLUMNS: [(&str, Option<f64>); 9] = [
    ("second", None),
    ("acked", None),
    ("undelivered", None),
    ("rss_mib", Some(1.1)),
    ("descriptors", Some(1.1)),
    ("threads", Some(1.25)),
    ("store_mib", Some(1.25)),
    ("backups_mib", Some(1.25)),
    ("archive_mib", None),
];

type Sample = [f64; COLUMNS.len()];

/// A node and its surroundings. The node is first, so that it ends before its directory is deleted.
struct Host {
    node: Node,
    sink: Sink,
    requests: Rc<Requests>,
    connections: usize,
    directory: Fresh,
}

pub(super) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let scratch = tempfile::Builder::new().prefix("bench-").tempdir_in(&base);
    let scratch = scratch.or_cannot(format_args!("create a directory in {}", base.display()))?;
    let directory = scratch.path().canonicalize().or_cannot("resolve the scratch directory")?;
    let mut lines = machine::describe(&directory)?;
    let measured = Duration::from_secs(options.seconds.unwrap_or(SECONDS).max(10));
    let interval = measured.min(MINUTE);
    let (peak_rate, peak_line) =
        Host::start(&directory, options, PEAK_DEDUPE_TTL_SECONDS, interval)?.peak(interval)?;
    let offered = peak_rate / 2.0;
    let host = Host::start(&directory, options, DEDUPE_TTL_SECONDS, MINUTE)?;
    let (control, mut samples) = (LogFloor::start(&directory, None)?, Vec::new());
    let plan = host.plan(Pace::PerSecond(offered), measured);
    let (answers, causes) = host.endure(plan, &control, &mut samples)?;
    lines.push(heading());
    lines.extend(samples.iter().map(row));
    lines.push(peak_line);
    lines.push(format!(
        "offered {offered:.0}/s, acked {:.0}/s, {} rejected, {:.1} us per hook, peak RSS {:.0} MiB",
        answers.per_second(),
        answers.refused,
        answers.cpu_us(),
        peak::of(host.node.process.pid()).unwrap_or(f64::NAN) / 1_024.0,
    ));
    lines.extend(causes);
    let log = fs::read_to_string(host.directory.0.join("node.log")).unwrap_or_default();
    lines.extend(log.lines().take(20).map(|line| format!("the node logged: {line}")));
    let mut bars = growth(&samples);
    let delivered = host.sink.taken() as f64 / host.requests.acked() as f64;
    bars.push(Bar::new("acked_of_offered", answers.per_second() / offered, Side::AtLeast, 0.99));
    bars.push(Bar::new("delivered_of_acked", delivered, Side::AtLeast, 1.0));
    Ok(BenchReport { bench: "endurance", bars, lines })
}

impl Host {
    fn start(
        parent: &Path,
        options: &BenchOptions,
        dedupe_ttl_seconds: u64,
        backup_interval: Duration,
    ) -> Result<Self, CannotInject> {
        let (directory, sink) = (Fresh::below(parent, "node")?, Sink::bind()?);
        let local = |name: &str| {
            let root = directory.0.join(name);
            fs::create_dir(&root).or_cannot(format_args!("create {}", root.display()))?;
            Ok::<_, CannotInject>(json!({"type": "local", "local": {"root": root}}))
        };
        let (archive, backups) = (local("segments")?, local("backups")?);
        let mut settings = settings(ALL_ROLES, sink.port);
        settings["log"] = json!({"level": "warning"});
        settings["storage"] = archive;
        let interval_ms = backup_interval.as_secs() * 1_000;
        settings["backup"] = json!({"enabled": true, "interval_ms": interval_ms, "store": backups});
        settings["history"] = json!({"max_bytes": HISTORY_BYTES});
        settings["sources"][SOURCE]["dedupe"] =
            json!({"preset": "github", "ttl_seconds": dedupe_ttl_seconds});
        let node = Node::start_with(&directory.0, options.baseline.as_deref(), settings)?;
        let connections = options.connections.unwrap_or(CONNECTIONS).max(1);
        Ok(Self { node, sink, requests: Rc::new(Requests::new()), connections, directory })
    }

    fn plan(&self, pace: Pace, measured: Duration) -> Plan {
        let (port, connections) = (self.node.http_port, self.connections);
        Plan { port, connections, pace, warm_up: WARM_UP, measured }
    }

    /// Measures the peak rate for one backup interval, after sweeps and backups have begun. Also returns a line for the
    /// report.
    fn peak(self, interval: Duration) -> Result<(f64, String), CannotInject> {
        let mut samples = Vec::new();
        let measure = async {
            self.saturate(interval + PEAK_LEAD).await?;
            let before = self.node.metrics().await?;
            let rate = self.saturate(interval).await?;
            let after = self.node.metrics().await?;
            let background = background(&Scrapes { before: &before, after: &after });
            Ok::<_, CannotInject>((rate, format!("peak {rate:.0}/s, with {background}")))
        };
        on_this_thread(async {
            self.sink.serve()?;
            tokio::select! {
                measured = measure => measured,
                never = self.watch(interval / 4, &mut samples) => match never {},
            }
        })
    }

    /// Returns the hooks per second of a closed load, from the first request until all are delivered and archived.
    async fn saturate(&self, measured: Duration) -> Result<f64, CannotInject> {
        let plan = self.plan(Pace::Closed, measured);
        let (began, acked) = (Instant::now(), self.requests.acked());
        clients::drive(plan, &self.requests, || self.node.cpu(), async || Ok(())).await?;
        drain(&self.node).await?;
        Ok((self.requests.acked() - acked) as f64 / began.elapsed().as_secs_f64())
    }

    /// Runs the loads of the node and of the control concurrently. Returns the node's result, with its metrics before and
    /// after, and the lines that locate slow acks.
    fn endure(
        &self,
        plan: Plan,
        control: &LogFloor,
        samples: &mut Vec<Sample>,
    ) -> Result<(Answers<String>, Vec<String>), CannotInject> {
        let light = Plan {
            port: control.port,
            connections: CONTROL_CONNECTIONS,
            pace: CONTROL_PACE,
            ..plan
        };
        let light_requests = Rc::new(Requests::new());
        let mut threads = [self.node.process.pid(), std::process::id()].map(Threads::start);
        let loads = async {
            let scrape = async || self.node.metrics().await;
            let node = clients::drive(plan, &self.requests, || self.node.cpu(), scrape);
            let floor =
                clients::drive(light, &light_requests, || control.process.cpu(), async || Ok(()));
            tokio::try_join!(node, floor)
        };
        let (answers, controls) = on_this_thread(async {
            self.sink.serve()?;
            let both = tokio::select! {
                both = loads => both?,
                never = self.watch((plan.measured / 20).min(MINUTE), samples) => match never {},
                never = watch_threads(&mut threads) => match never {},
            };
            drain(&self.node).await?;
            Ok(both)
        })?;
        let lines = causes(&answers, &controls, &threads);
        Ok((answers, lines))
    }

    /// Deletes old segments and appends samples until it is dropped. Also logs each sample to standard error.
    async fn watch(&self, interval: Duration, samples: &mut Vec<Sample>) -> ! {
        let (pid, began) = (self.node.process.pid(), Instant::now());
        let count = |name: &str| {
            fs::read_dir(format!("/proc/{pid}/{name}")).map_or(f64::NAN, |all| all.count() as f64)
        };
        let mib = |name: &str| disk_bytes(&self.directory.0.join(name)) as f64 / f64::from(1 << 20);
        let _ = writeln!(io::stderr(), "{}", heading());
        loop {
            sleep(interval).await;
            let segments = self.directory.0.join("segments/archive/v1");
            let _ = spawn_blocking(move || expire(&segments)).await;
            let sample = [
                began.elapsed().as_secs_f64(),
                self.requests.acked() as f64,
                self.requests.acked().saturating_sub(self.sink.taken()) as f64,
                peak::current(pid).unwrap_or(f64::NAN) / 1_024.0,
                count("fd"),
                count("task"),
                mib("data"),
                mib("backups"),
                mib("segments"),
            ];
            let _ = writeln!(io::stderr(), "{}", row(&sample));
            samples.push(sample);
        }
    }
}

/// Samples the threads until it is dropped.
async fn watch_threads(processes: &mut [Threads; 2]) -> ! {
    loop {
        sleep(THREADS_INTERVAL).await;
        processes.iter_mut().for_each(Threads::sample);
    }
}

/// Formats the latencies and their possible causes. `threads` has those of the node and of the load generator.
fn causes(node: &Answers<String>, control: &Answers<()>, threads: &[Threads; 2]) -> Vec<String> {
    let scrapes = Scrapes { before: &node.seen.0, after: &node.seen.1 };
    let mut lines = vec![
        format!("ack, from when it was due: {}", node.latency.summary()),
        format!("ack, from when it was sent: {}", node.from_send.summary()),
        format!("control, from when it was due: {}", control.latency.summary()),
        format!(
            "control, from when it was sent: {}; {} rejected",
            control.from_send.summary(),
            control.refused
        ),
        format!("outcomes: {}", scrapes.counts("ankusa_ingest_requests_total", "outcome")),
        format!("background work: {}", background(&scrapes)),
    ];
    for (stage, name) in HISTOGRAMS {
        lines.push(format!(
            "{stage}, counts by upper bound in seconds: {}",
            scrapes.histogram(name)
        ));
    }
    for (process, threads) in ["node", "load generator"].into_iter().zip(threads) {
        lines.push(format!("threads of the {process}:"));
        lines.extend(threads.lines());
    }
    lines
}

/// Formats the work of sweeps and backups.
fn background(scrapes: &Scrapes<'_>) -> String {
    format!(
        "{:.0} dedupe keys swept, and backups ({})",
        scrapes.total("ankusa_dedupe_pruned_total"),
        scrapes.counts("ankusa_backup_runs_total", "result")
    )
}

/// Deletes old files as a bucket's lifecycle rule would. The node's own retention is at least a day, which no disk holds.
fn expire(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            expire(&entry.path());
        } else if metadata.modified().is_ok_and(|at| at.elapsed().is_ok_and(|age| age > MINUTE)) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn heading() -> String {
    COLUMNS.map(|(name, _)| format!("{name:>12}")).concat()
}

fn row(sample: &Sample) -> String {
    sample.map(|value| format!("{value:>12.0}")).concat()
}

/// Divides each resource's median in the last third of the samples by its median in the second third.
fn growth(samples: &[Sample]) -> Vec<Bar> {
    let third = samples.len() / 3;
    let bar = |(column, (name, limit)): (usize, (&str, Option<f64>))| {
        let [last, second] = [0, third].map(|skipped| {
            median(samples.iter().rev().skip(skipped).take(third).map(|it| it[column]).collect())
        });
        Some(Bar::new(format!("{name}_growth"), last / second, Side::AtMost, limit?))
    };
    COLUMNS.into_iter().enumerate().filter_map(bar).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_counts_only_after_the_first_third() {
        let passes = |values: [f64; 6]| -> Vec<bool> {
            let samples = values.map(|value| [value; COLUMNS.len()]);
            growth(&samples).iter().map(|bar| bar.pass).collect()
        };
        assert_eq!(passes([1.0, 2.0, 9.0, 9.0, 9.0, 9.0]), [true; 5]);
        assert_eq!(passes([1.0, 2.0, 3.0, 4.0, 5.0, 6.0]), [false; 5]);
    }
}
