//! `bench endurance`: the memory, descriptors, threads and disk space of one process that runs at half its peak rate.
//!
//! The node delivers, keeps history, archives and takes backups. Every retention is a few minutes, so each resource should
//! level off in the first third of an hour. The thresholds compare the last third of the run with the second.

use std::convert::Infallible;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::blob::peak;
use super::clients::{self, Pace, Plan, on_this_thread};
use super::ingest::round::Fresh;
use super::node::Node;
use super::peers::node::{ALL_ROLES, drain, settings};
use super::queue::sink::Sink;
use super::requests::{Requests, SOURCE};
use super::{Bar, BenchOptions, BenchReport, Side, machine, median};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::usage::disk_bytes;

const SECONDS: u64 = 3_600;
const CONNECTIONS: usize = 256;
const WARM_UP: Duration = Duration::from_secs(1);

/// The duration of the peak measurement, unless the run is shorter.
const PEAK: Duration = Duration::from_secs(20);

/// The interval between samples, and the age at which segments are deleted. A short run samples more often.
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
    let offered = Host::start(&directory, options)?.peak_rate(measured.min(PEAK))? / 2.0;
    let host = Host::start(&directory, options)?;
    let (plan, mut samples) = (host.plan(Pace::PerSecond(offered), measured), Vec::new());
    let answers = on_this_thread(async {
        host.sink.serve()?;
        let answers = tokio::select! {
            answers = clients::drive(plan, &host.requests, || host.node.cpu(), async || Ok(())) => answers?,
            never = host.watch((measured / 20).min(MINUTE), &mut samples) => match never {},
        };
        drain(&host.node).await?;
        Ok(answers)
    })?;
    lines.push(heading());
    lines.extend(samples.iter().map(row));
    lines.push(format!(
        "offered {offered:.0}/s, acked {:.0}/s, {} rejected, p50 {:.1} ms, p99 {:.1} ms, {:.1} us per hook, peak RSS {:.0} MiB",
        answers.per_second(),
        answers.refused,
        answers.latency.percentile_ms(50),
        answers.latency.percentile_ms(99),
        answers.cpu_us(),
        peak::of(host.node.process.pid()).unwrap_or(f64::NAN) / 1_024.0,
    ));
    let log = fs::read_to_string(host.directory.0.join("node.log")).unwrap_or_default();
    lines.extend(log.lines().take(20).map(|line| format!("the node logged: {line}")));
    let mut bars = growth(&samples);
    let delivered = host.sink.taken() as f64 / host.requests.acked() as f64;
    bars.push(Bar::new("acked_of_offered", answers.per_second() / offered, Side::AtLeast, 0.99));
    bars.push(Bar::new("delivered_of_acked", delivered, Side::AtLeast, 1.0));
    Ok(BenchReport { bench: "endurance", bars, lines })
}

impl Host {
    fn start(parent: &Path, options: &BenchOptions) -> Result<Self, CannotInject> {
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
        settings["backup"] = json!({"enabled": true, "store": backups});
        settings["history"] = json!({"max_bytes": HISTORY_BYTES});
        settings["sources"][SOURCE]["dedupe"] =
            json!({"preset": "github", "ttl_seconds": DEDUPE_TTL_SECONDS});
        let node = Node::start_with(&directory.0, options.baseline.as_deref(), settings)?;
        let connections = options.connections.unwrap_or(CONNECTIONS).max(1);
        Ok(Self { node, sink, requests: Rc::new(Requests::new()), connections, directory })
    }

    fn plan(&self, pace: Pace, measured: Duration) -> Plan {
        let (port, connections) = (self.node.http_port, self.connections);
        Plan { port, connections, pace, warm_up: WARM_UP, measured }
    }

    /// Returns the hooks per second of a closed load, from the first request until all are delivered and archived.
    fn peak_rate(self, measured: Duration) -> Result<f64, CannotInject> {
        on_this_thread(async {
            self.sink.serve()?;
            let (plan, began) = (self.plan(Pace::Closed, measured), Instant::now());
            clients::drive(plan, &self.requests, || self.node.cpu(), async || Ok(())).await?;
            drain(&self.node).await?;
            Ok(self.requests.acked() as f64 / began.elapsed().as_secs_f64())
        })
    }

    /// Deletes old segments and appends samples until it is dropped. Also logs each sample to standard error.
    async fn watch(&self, interval: Duration, samples: &mut Vec<Sample>) -> Infallible {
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
