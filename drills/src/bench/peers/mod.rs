//! `bench peers`: the node compared with other servers that sync before they acknowledge.
//!
//! In a *turn*, one contender starts on an empty directory, receives a closed load of one body size, and is deleted. A round
//! has one turn per contender and size. One load generator sends the same bodies and event ids to every contender. After the
//! rounds, the node has a *long run*, which shows its rate and memory over time.

mod chart;
mod contender;
mod floor;
pub(super) mod node;
mod results;
mod servers;
mod table;
pub(super) mod turn;

use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Serialize;

use super::floor::fsync;
use super::{BenchOptions, BenchReport, machine};
use crate::harness::drill::{CannotInject, OrCannot};
use contender::Contender;
pub use contender::Kind;
use results::{LongRun, Results};
use turn::Turn;

pub const NAME: &str = "peers";

const ROUNDS: usize = 3;
const SECONDS: u64 = 4;
const SIZES_KIB: [u16; 3] = [1, 16, 256];
const CONNECTIONS: usize = 256;

/// The length of the long run, in turns.
const LONG_RUN_TURNS: u32 = 10;

/// The default parent of the data directories. It is on a disk, and PostgreSQL's unprivileged user can reach it.
const DIRECTORY: &str = "/var/tmp";

/// The options that only this benchmark has.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
#[command(next_help_heading = "Options of `peers`")]
pub struct PeersOptions {
    /// Body sizes in KiB, separated by commas. Default: 1,16,256.
    #[arg(long, value_name = "KIB", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub sizes: Vec<u16>,
    /// Contenders, separated by commas. Default: all that are installed.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub only: Vec<Kind>,
    /// An `ankusa` binary to measure instead of the built-in node. Repeat it to compare binaries; the thresholds apply to
    /// the first. `bill`, `cost` and `week` accept it too.
    #[arg(long, value_name = "FILE")]
    pub node: Vec<PathBuf>,
    /// The directory in which npm installed Restate's server and SDK. Default: the one that scripts/restate.sh creates.
    #[arg(long, value_name = "DIR")]
    pub restate: Option<PathBuf>,
    /// Body size of the long run in KiB. Default: the first of --sizes.
    #[arg(long, value_name = "KIB", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub long_run_size: Option<u16>,
    /// Skip the long run.
    #[arg(long, conflicts_with = "long_run_size")]
    pub no_long_run: bool,
}

/// The report of a run, with the measurements behind it.
#[derive(Debug, Serialize)]
pub struct Outcome {
    #[serde(flatten)]
    pub report: BenchReport,
    #[serde(flatten)]
    results: Results,
}

impl Outcome {
    /// Formats the outcome as one line of JSON, which [`render`] reads.
    #[must_use]
    pub fn json(&self) -> String {
        // Serializing numbers and text cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// The errors of the turns that failed. The other turns were still measured.
    #[must_use]
    pub fn failures(&self) -> &[String] {
        &self.results.failures
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.report.write_text(out)?;
        out.write_str(&self.json())
    }
}

/// Runs the benchmark, and logs each turn to standard error.
///
/// # Errors
/// The directory is unusable, or no contender is available.
pub fn run(options: &BenchOptions, peers: &PeersOptions) -> Result<Outcome, CannotInject> {
    let base = options.directory.as_deref().unwrap_or(Path::new(DIRECTORY));
    let base = base.canonicalize().or_cannot(format_args!("resolve {}", base.display()))?;
    let (contenders, skipped) = contender::select(peers)?;
    skipped.iter().for_each(|line| progress(line));
    if contenders.is_empty() {
        return Err(CannotInject("none of the selected contenders is installed".to_owned()));
    }
    let mut results = Results {
        machine: describe_machine(&base)?,
        rounds: options.rounds.unwrap_or(ROUNDS).max(1),
        seconds: options.seconds.unwrap_or(SECONDS).max(1),
        skipped,
        ..Results::default()
    };
    let sizes = if peers.sizes.is_empty() { &SIZES_KIB[..] } else { &peers.sizes };
    let turn = Turn {
        base: &base,
        kib: peers.long_run_size.or(sizes.first().copied()).unwrap_or(1),
        connections: options.connections.unwrap_or(CONNECTIONS).max(1),
        measured: Duration::from_secs(results.seconds),
    };
    for round in 1..=results.rounds {
        for &kib in sizes {
            for contender in &contenders {
                let name = format!("round {round}, {kib} KiB, {}", contender.name);
                take_turn(&name, contender, Turn { kib, ..turn }, &mut results);
            }
        }
    }
    if !peers.no_long_run {
        let turn = Turn { measured: turn.measured.saturating_mul(LONG_RUN_TURNS), ..turn };
        for contender in contenders.iter().filter(|contender| contender.kind.is_node()) {
            long_run(contender, turn, &mut results);
        }
    }
    let report = BenchReport { bench: NAME, bars: results.bars(), lines: table::text(&results) };
    Ok(Outcome { report, results })
}

fn take_turn(name: &str, contender: &Contender, turn: Turn<'_>, results: &mut Results) {
    match turn.run(contender) {
        Ok(measured) => {
            progress(&format!("{name}: {}", measured.figures));
            results.settings.insert(contender.name.clone(), measured.settings);
            results.add(contender, turn.kib, measured.figures);
        }
        Err(error) => fail(name, &error, results),
    }
}

fn long_run(contender: &Contender, turn: Turn<'_>, results: &mut Results) {
    let name = format!("long run, {} KiB, {}", turn.kib, contender.name);
    match turn.run(contender) {
        Ok(turn::Measured { figures, samples, .. }) => {
            progress(&format!("{name}: {figures}"));
            let (kind, label) = (contender.kind, contender.label.clone());
            results.long_runs.push(LongRun { kind, label, kib: turn.kib, figures, samples });
        }
        Err(error) => fail(&name, &error, results),
    }
}

fn fail(name: &str, error: &CannotInject, results: &mut Results) {
    let line = format!("{name} failed: {error}");
    progress(&line);
    results.failures.push(line);
}

fn describe_machine(base: &Path) -> Result<Vec<String>, CannotInject> {
    let mut lines = machine::describe(base)?;
    let directory = turn::scratch(base)?;
    let fsync =
        fsync::measure(directory.path(), Duration::from_secs(1)).or_cannot("sync a file")?;
    let [p50, p99] = [50, 99].map(|percent| fsync.percentile_ms(percent));
    lines.push(format!("4 KiB append and fdatasync: p50 {p50:.2} ms, p99 {p99:.2} ms"));
    Ok(lines)
}

fn progress(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// An output format of [`render`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// An SVG chart.
    Chart,
    /// Markdown tables.
    Table,
}

/// Renders the results in the last line of a file.
///
/// # Errors
/// The file cannot be read, or does not end with the JSON line of this benchmark.
pub fn render(format: Format, file: &Path) -> Result<String, CannotInject> {
    let what = format!("read the results of `bench peers` from {}", file.display());
    let text = std::fs::read_to_string(file).or_cannot(&what)?;
    let line = text.trim_end().lines().last().unwrap_or_default();
    let results: Results = serde_json::from_str(line).or_cannot(&what)?;
    Ok(match format {
        Format::Chart => chart::svg(&results),
        Format::Table => table::markdown(&results).join("\n"),
    })
}
