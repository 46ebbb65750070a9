//! The measurements as they appear in the JSON line, and their comparison with the targets.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::contender::{Contender, Kind};
use crate::bench::{Bar, Side, median};

/// A ratio of the node's median to a peer's, at one body size.
struct Target {
    name: &'static str,
    kib: u16,
    node: Kind,
    peer: Kind,
    figure: fn(&Figures) -> f64,
    side: Side,
    bar: f64,
}

impl Target {
    const fn rate(name: &'static str, kib: u16, node: Kind, peer: Kind, bar: f64) -> Self {
        Self { name, kib, node, peer, figure: |turn| turn.per_second, side: Side::AtLeast, bar }
    }
}

const TARGETS: [Target; 5] = [
    Target::rate("acks_16kib_vs_redis", 16, Kind::Ack, Kind::Redis, 1.0),
    Target {
        figure: |turn| turn.p99_ms,
        side: Side::AtMost,
        ..Target::rate("ack_p99_16kib_vs_redis", 16, Kind::Ack, Kind::Redis, 1.5)
    },
    Target::rate("acks_1kib_vs_redis", 1, Kind::Ack, Kind::Redis, 0.8),
    Target::rate("acks_1kib_vs_restate", 1, Kind::Ack, Kind::Restate, 3.3),
    Target::rate("delivered_and_archived_1kib_vs_postgres", 1, Kind::Full, Kind::Postgres, 1.3),
];

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Results {
    pub(super) machine: Vec<String>,
    pub(super) rounds: usize,
    /// The measured duration of a turn.
    pub(super) seconds: u64,
    /// The version and durability settings of each contender.
    pub(super) settings: BTreeMap<String, String>,
    pub(super) skipped: Vec<String>,
    pub(super) failures: Vec<String>,
    pub(super) rows: Vec<Row>,
    pub(super) long_runs: Vec<LongRun>,
}

/// The turns of one contender at one body size.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Row {
    pub(super) kind: Kind,
    pub(super) label: String,
    /// See [`Contender::binary`].
    pub(super) binary: usize,
    pub(super) kib: u16,
    pub(super) turns: Vec<Figures>,
}

/// The figures of one turn. Latencies are those of acks, and rejections count toward no other figure.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Figures {
    pub(super) per_second: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    /// The server's CPU time per hook.
    pub(super) cpu_us: Option<f64>,
    pub(super) peak_rss_mib: Option<f64>,
    /// The CPU time per hook of the load generator and the sink.
    pub(super) generator_cpu_us: f64,
    pub(super) rejected: u64,
    pub(super) connections: usize,
    /// Whether the load ended early at its byte limit.
    pub(super) cut_short: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LongRun {
    pub(super) kind: Kind,
    pub(super) label: String,
    pub(super) kib: u16,
    pub(super) figures: Figures,
    pub(super) samples: Vec<Sample>,
}

/// The rates in the interval that ends at `second`, and the memory at its end.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Sample {
    pub(super) second: f64,
    pub(super) acks_per_second: f64,
    pub(super) deliveries_per_second: f64,
    /// CPU seconds per second in RocksDB's compaction threads.
    pub(super) compaction_cores: f64,
    pub(super) rss_mib: f64,
}

impl Row {
    pub(super) fn median(&self, figure: impl Fn(&Figures) -> f64) -> f64 {
        median(self.turns.iter().map(figure).collect())
    }

    pub(super) fn rate(&self) -> f64 {
        self.median(|turn| turn.per_second)
    }

    /// The lowest and the highest rate of a turn.
    pub(super) fn range(&self) -> (f64, f64) {
        let rates = self.turns.iter().map(|turn| turn.per_second);
        (rates.clone().fold(f64::NAN, f64::min), rates.fold(f64::NAN, f64::max))
    }
}

impl Results {
    pub(super) fn add(&mut self, contender: &Contender, kib: u16, figures: Figures) {
        let Contender { kind, binary, .. } = *contender;
        match self
            .rows
            .iter_mut()
            .find(|row| (row.kind, row.binary, row.kib) == (kind, binary, kib))
        {
            Some(row) => row.turns.push(figures),
            None => {
                let label = contender.label.clone();
                self.rows.push(Row { kind, label, binary, kib, turns: vec![figures] });
            }
        }
    }

    /// Returns the row of a peer, or of the first node binary.
    pub(super) fn row(&self, kind: Kind, kib: u16) -> Option<&Row> {
        self.rows.iter().find(|row| (row.kind, row.binary, row.kib) == (kind, 0, kib))
    }

    /// Groups the rows by body size, in ascending order.
    pub(super) fn by_size(&self) -> BTreeMap<u16, Vec<&Row>> {
        let mut sizes = BTreeMap::<u16, Vec<&Row>>::new();
        self.rows.iter().for_each(|row| sizes.entry(row.kib).or_default().push(row));
        sizes
    }

    /// Returns a bar for each target of which both sides were measured.
    pub(super) fn bars(&self) -> Vec<Bar> {
        TARGETS.iter().filter_map(|target| self.bar(target)).collect()
    }

    /// Returns the names of the other targets.
    pub(super) fn unmeasured(&self) -> Vec<&'static str> {
        TARGETS
            .iter()
            .filter(|target| self.bar(target).is_none())
            .map(|target| target.name)
            .collect()
    }

    fn bar(&self, target: &Target) -> Option<Bar> {
        let of = |kind| Some(self.row(kind, target.kib)?.median(target.figure));
        Some(Bar::new(target.name, of(target.node)? / of(target.peer)?, target.side, target.bar))
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { per_second, p50_ms, p99_ms, generator_cpu_us, rejected, connections, .. } = self;
        write!(
            out,
            "{per_second:.0}/s on {connections} connections, p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms"
        )?;
        if let (Some(cpu_us), Some(rss_mib)) = (self.cpu_us, self.peak_rss_mib) {
            write!(out, ", {cpu_us:.1} us per hook, peak RSS {rss_mib:.0} MiB")?;
        }
        write!(out, ", generator {generator_cpu_us:.1} us per hook, {rejected} rejected")?;
        if self.cut_short {
            out.write_str(", ended early at the byte limit")?;
        }
        Ok(())
    }
}

/// Formats a number with thousands separators and no fraction.
pub(super) fn grouped(number: f64) -> String {
    let digits = format!("{number:.0}");
    let groups = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Three rounds at 16 KiB, with a second node binary, after a round trip through JSON.
    pub(in crate::bench::peers) fn example() -> Results {
        let mut results = Results { rounds: 3, seconds: 4, ..Results::default() };
        let contenders = [
            (Kind::Ack, 1, [1_000.0; 3], 10.0),
            (Kind::Ack, 0, [9_000.0, 30_000.0, 12_000.0], 80.0),
            (Kind::Redis, 0, [10_000.0; 3], 40.0),
        ];
        for (kind, binary, rates, p99_ms) in contenders {
            for per_second in rates {
                let figures = Figures { per_second, p99_ms, rejected: 2, ..Figures::default() };
                results.add(&Contender::new(kind, binary, None), 16, figures);
            }
        }
        serde_json::from_str(&serde_json::to_string(&results).unwrap()).unwrap()
    }

    #[test]
    fn bars_compare_the_medians_of_the_first_binary_and_omit_what_was_not_measured() {
        let results = example();
        let bars: Vec<_> =
            results.bars().into_iter().map(|bar| (bar.name, bar.value, bar.pass)).collect();
        assert_eq!(
            bars,
            [
                ("acks_16kib_vs_redis".into(), 1.2, true),
                ("ack_p99_16kib_vs_redis".into(), 2.0, false)
            ]
        );
        assert_eq!(results.unmeasured().len(), 3);
    }
}
