//! The table of benchmarks, and their options and report.
//!
//! A benchmark alternates between the node and its baselines (floors) in one process tree, and compares their ratios with
//! thresholds (bars). Run it on its own, in a release build. Benchmarks are never part of a test.

mod backup;
#[doc(hidden)]
pub mod bill;
mod blob;
mod brokers;
mod bucket_log;
mod clients;
pub mod cost;
mod dedupe;
mod endurance;
mod erase;
pub mod floor;
mod growth;
mod histogram;
mod history;
mod ingest;
mod machine;
mod meanwhile;
mod node;
mod operations;
pub mod peers;
mod process;
mod protocol;
mod pull;
pub mod queue;
mod replay;
mod requests;
mod scrapes;
mod threads;
mod tracing;
#[doc(hidden)]
pub mod week;

use std::fmt;
use std::path::PathBuf;

use serde::Serialize;

use crate::harness::drill::CannotInject;

/// A benchmark, as listed and run by name.
#[derive(Clone, Copy)]
pub struct Bench {
    pub name: &'static str,
    /// The measurement and its baseline.
    pub what: &'static str,
    pub run: fn(&BenchOptions) -> Result<BenchReport, CannotInject>,
}

/// All benchmarks.
pub const BENCHES: [Bench; 24] = [
    Bench {
        name: "archive",
        what: "draining a backlog to the local disk compared with cp and fsync, its memory use, and fetching a hook by id from a large catalogue and a large store",
        run: queue::archive::run,
    },
    Bench {
        name: "backup",
        what: "ack rate with and without a running backup, the upload size of an idle store, and the time and memory of a restore compared with cp and fsync",
        run: backup::run,
    },
    Bench {
        name: bill::NAME,
        what: "the file of `init --store` at four loads and with a peer, on a bucket that adds 60 ms to each request: the monthly cost on S3, and the time to the ack and to the worker",
        run: |options| bill::run(options, &[]),
    },
    Bench {
        name: "blob",
        what: "the local object store compared with cp and fsync, the S3 adapter compared with the object_store crate on a real server, and the memory use of a large upload",
        run: blob::run,
    },
    Bench {
        name: "brokers",
        what: "delivery to Kafka and NATS compared with HTTP, acks with an intake log on Kafka compared with disk mode, and the speed of a recovery",
        run: brokers::run,
    },
    Bench {
        name: "bucket-log",
        what: "an intake log in a bucket that adds 60 ms to each request: latency, requests, the peak rate compared with disk mode, and a recovery",
        run: bucket_log::run,
    },
    Bench {
        name: cost::NAME,
        what: "CPU per hook, saturated and at a fixed rate, and ack latency on a busy core, compared with a minimal durable server",
        run: |options| cost::run(options, &cost::CostOptions::default(), &[]),
    },
    Bench {
        name: "dedupe",
        what: "lookup and durable commit of new dedupe keys among 100 million others, with and without Bloom filters and with small and large caches, compared with an empty store",
        run: dedupe::run,
    },
    Bench {
        name: "delivery",
        what: "the last part of `queue` only: whether HTTP delivery keeps up with 60% of the peak ack rate",
        run: queue::run_delivery,
    },
    Bench {
        name: "endurance",
        what: "the memory, descriptors, threads, disk space and causes of slow acks of one process over an hour at half its peak rate, with delivery, history, archive and backups",
        run: endurance::run,
    },
    Bench {
        name: "erase",
        what: "the time and memory to erase a tenant with a million delivery rows, and another tenant's ack latency before and during it",
        run: erase::run,
    },
    Bench {
        name: "erase-hooks",
        what: "the time, memory and disk space to erase 100 hooks among a million that are queued and archived, and the ack latency before and during it",
        run: erase::hooks::run,
    },
    Bench {
        name: "filters",
        what: "the ack rate for 16 KiB bodies with five JSON tests, compared with no filter",
        run: ingest::filters::run,
    },
    Bench {
        name: "growth",
        what: "the CPU time to create runtime sources and archive segments, to change one source and to fetch another node's hook, at one size and at a tenth of it",
        run: growth::run,
    },
    Bench {
        name: "history",
        what: "ack and delivery rates with history compared with none, the time to search a million hooks in history, their size, and the speed of a payload search",
        run: history::run,
    },
    Bench {
        name: "ingest",
        what: "acking hooks compared with bare HTTP, a bare store and a bare fsync: CPU per hook, throughput, latency and fsyncs",
        run: ingest::run,
    },
    Bench {
        name: "operations",
        what: "the commands for many hooks, each compared with a floor: resend, export, searches by outcome, text and key, and ordered delivery",
        run: operations::run,
    },
    Bench {
        name: peers::NAME,
        what: "durable acks, alone and with delivery and archiving, compared with Redis, PostgreSQL and Restate at three body sizes",
        run: |options| Ok(peers::run(options, &peers::PeersOptions::default())?.report),
    },
    Bench {
        name: "pull",
        what: "hooks acked, pulled and deleted compared with an HTTP sink, the time from an ack to a waiting consumer, and the CPU time of idle long polls",
        run: pull::run,
    },
    Bench {
        name: "queue",
        what: "a store with millions of rows compared with an empty one: CPU per hook, scan times, dead-letter listing and memory",
        run: queue::run,
    },
    Bench {
        name: "replay",
        what: "the rate and memory of an archive replay, and the delivery latency of live hooks during it compared with before it",
        run: replay::run,
    },
    Bench {
        name: "tracing",
        what: "CPU per hook and the ack rate with tracing at 1% and 100% sampling, compared with tracing off",
        run: tracing::run,
    },
    Bench {
        name: "traffic",
        what: "the time and memory to count a million hooks of history by day and type, and the ack latency before and during it",
        run: history::traffic::run,
    },
    Bench {
        name: week::NAME,
        what: "a search, an export and a replay of a quiet week's small segments, in a bucket that adds 60 ms to each request",
        run: |options| week::run(options, &[]),
    },
];

/// The options of a run. Unset fields use the benchmark's defaults.
#[derive(Clone, Debug, Default)]
pub struct BenchOptions {
    /// The number of rounds, each of which measures the floors and the node.
    pub rounds: Option<usize>,
    /// The duration of each load, in seconds.
    pub seconds: Option<u64>,
    /// The number of client connections.
    pub connections: Option<usize>,
    /// The number of rows in the large store, of sources and segments, or of hooks to replay, to keep in history or to leave in a pull queue.
    pub rows: Option<u64>,
    /// The number of keys to prefill: dedupe keys for `dedupe`, objects to list for `blob` or to recover for `bucket-log`.
    pub keys: Option<u64>,
    /// The size of the store that is restored, in MiB.
    pub store_mib: Option<u64>,
    /// The directory for the stores, on the disk to measure. Unset: the working directory.
    pub directory: Option<PathBuf>,
    /// Another `ankusa` binary, which `filters` also measures without a filter, and `endurance` and `traffic` run instead of their own.
    pub baseline: Option<PathBuf>,
}

/// The side of its threshold on which a value passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    AtMost,
    AtLeast,
}

/// A measured value and its threshold.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Bar {
    pub name: String,
    pub value: f64,
    pub bar: f64,
    pub pass: bool,
    #[serde(skip)]
    side: Side,
}

impl Bar {
    /// Compares a value with its threshold. NaN always fails.
    #[must_use]
    pub fn new(name: impl Into<String>, value: f64, side: Side, bar: f64) -> Self {
        let pass = match side {
            Side::AtMost => value <= bar,
            Side::AtLeast => value >= bar,
        };
        Self { name: name.into(), value, bar, pass, side }
    }
}

/// A benchmark's results.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct BenchReport {
    pub bench: &'static str,
    pub bars: Vec<Bar>,
    /// Human-readable details: the machine, each round, and the medians.
    #[serde(skip)]
    pub lines: Vec<String>,
}

impl BenchReport {
    /// Formats the report as one line of JSON.
    #[must_use]
    pub fn json(&self) -> String {
        // Serializing numbers and text cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Returns whether every threshold was met.
    #[must_use]
    pub fn passes(&self) -> bool {
        self.bars.iter().all(|bar| bar.pass)
    }
}

impl fmt::Display for BenchReport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_text(out)?;
        out.write_str(&self.json())
    }
}

impl BenchReport {
    /// Writes the lines and the bars.
    fn write_text(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.lines {
            writeln!(out, "{line}")?;
        }
        for Bar { name, value, bar, pass, side } in &self.bars {
            let (word, side) = (
                if *pass { "pass" } else { "MISS" },
                if *side == Side::AtMost { "at most" } else { "at least" },
            );
            writeln!(out, "{word}  {name}: {value:.3}, {side} {bar}")?;
        }
        Ok(())
    }
}

/// Returns the median, or NaN if there are no values.
fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    let middle = values.len() / 2;
    let upper = values.get(middle).copied().unwrap_or(f64::NAN);
    if values.len() % 2 == 1 {
        return upper;
    }
    values.get(middle.wrapping_sub(1)).map_or(upper, |lower| f64::midpoint(*lower, upper))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), 2.5);
        assert!(median(Vec::new()).is_nan());
    }

    #[test]
    fn a_report_is_text_and_then_one_line_of_json() {
        let bars = vec![
            Bar::new("cpu", 1.25, Side::AtMost, 1.3),
            Bar::new("rate", 0.7, Side::AtLeast, 0.8),
        ];
        let report = BenchReport { bench: "ingest", bars, lines: vec!["2 cores".into()] };
        assert!(!report.passes());
        assert_eq!(
            report.to_string(),
            "2 cores\npass  cpu: 1.250, at most 1.3\nMISS  rate: 0.700, at least 0.8\n\
             {\"bench\":\"ingest\",\"bars\":[{\"name\":\"cpu\",\"value\":1.25,\"bar\":1.3,\"pass\":true},\
             {\"name\":\"rate\",\"value\":0.7,\"bar\":0.8,\"pass\":false}]}"
        );
    }

    #[test]
    fn a_value_at_its_bar_passes_and_no_number_does_not() {
        assert!(
            Bar::new("x", 1.0, Side::AtMost, 1.0).pass
                && Bar::new("x", 1.0, Side::AtLeast, 1.0).pass
        );
        assert!(
            !Bar::new("x", f64::NAN, Side::AtMost, 1.0).pass
                && !Bar::new("x", f64::NAN, Side::AtLeast, 1.0).pass
        );
    }
}
