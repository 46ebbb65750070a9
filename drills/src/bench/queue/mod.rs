//! `bench queue`: the cost of a hook on a large queue, compared with an empty store.
//!
//! Stores are prefilled with millions of rows using the node's batch builders. Hooks are then submitted to the node's
//! supervision tree, alternating between the prefilled store and an empty one. Each measurement runs in its own process.
//! CPU time per hook includes building the hook and waiting for its ack, equally on both sides, and excludes HTTP.
//!
//! Unlike the drills, this uses the node's components directly: it measures their cost and checks none of their
//! guarantees.

pub(super) mod archive;
mod delivery;
mod fill;
mod node;
pub mod part;
mod report;
pub(super) mod sink;
mod timed;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::{BenchOptions, BenchReport, machine, median};
use crate::harness::drill::{CannotInject, OrCannot};
use fill::Past;
use part::{Acks, Figures, Part};
use report::{Cost, Measured, Scans, Times};

/// The default number of rows in a large queue.
const ROWS: u64 = 10_000_000;

/// The default number of rounds, each with an empty and a prefilled store.
const ROUNDS: usize = 3;

/// Hooks per load: enough for compaction, which is a third of an ack's cost, to start in the empty store too.
const HOOKS: u64 = 600_000;

/// Hooks sent one at a time, to time the scans for each.
const SINGLE_HOOKS: u64 = 100;

/// Starts per round whose first scans are timed. Each start has only a few, lasting microseconds.
const STARTS: usize = 7;

/// Pages of dead letters read.
const PAGES: u64 = 21;

/// The number of tenants interleaved in one load.
const INTERLEAVED: u64 = 1_000;

/// The idle-tenant store has one tenant per this many rows of the other stores.
const ROWS_AN_IDLE_TENANT: u64 = 1_000;

/// The error log of the child processes.
const LOG: &str = "part.log";

/// Runs the benchmark.
///
/// # Errors
/// A part cannot be run.
pub(super) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let mut bench = Bench::new(options)?;
    bench.tell(format!(
        "{} rows; loads of {HOOKS} hooks; medians of {} rounds",
        bench.rows, bench.rounds
    ));
    bench.interleaved()?;
    for past in [Past::Tenants, Past::Pending, Past::Dead, Past::Passed] {
        bench.with_past(past)?;
    }
    bench.deliveries(options)?;
    Ok(BenchReport { bench: "queue", bars: bench.measured.bars(), lines: bench.lines })
}

/// Runs only the last part: `bench delivery`.
///
/// # Errors
/// The part cannot be run.
pub(super) fn run_delivery(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let mut bench = Bench::new(options)?;
    bench.deliveries(options)?;
    let bars = delivery::bars(&bench.measured.kept_up);
    Ok(BenchReport { bench: "delivery", bars, lines: bench.lines })
}

struct Bench {
    _scratch: tempfile::TempDir,
    rows: u64,
    rounds: usize,
    directory: PathBuf,
    lines: Vec<String>,
    measured: Measured,
}

impl Bench {
    fn new(options: &BenchOptions) -> Result<Self, CannotInject> {
        let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
        let scratch = tempfile::Builder::new().prefix("bench-queue-").tempdir_in(&base);
        let scratch = scratch.or_cannot(format_args!("make a directory in {}", base.display()))?;
        let mut bench = Self {
            rows: options.rows.unwrap_or(ROWS).max(ROWS_AN_IDLE_TENANT),
            rounds: options.rounds.unwrap_or(ROUNDS).max(1),
            directory: scratch.path().canonicalize().or_cannot("resolve the scratch directory")?,
            _scratch: scratch,
            lines: Vec::new(),
            measured: Measured::default(),
        };
        machine::describe(&bench.directory)?.into_iter().for_each(|line| bench.tell(line));
        Ok(bench)
    }

    fn deliveries(&mut self, options: &BenchOptions) -> Result<(), CannotInject> {
        for _ in 0..self.rounds {
            let round = delivery::measure(&self.directory, options)?;
            self.tell(round.to_string());
            self.measured.kept_up.push(round);
        }
        Ok(())
    }

    /// Adds a line to the report and prints it as progress, since a run takes half an hour.
    fn tell(&mut self, line: String) {
        let _ = writeln!(io::stderr(), "{line}");
        self.lines.push(line);
    }

    fn run(&self, store: &Path, part: &Part) -> Result<Figures, CannotInject> {
        part.run(store, &self.directory.join(LOG))
    }

    /// Adds a round: a load over an empty store, and one over `store`.
    fn round(
        &self,
        without: Acks,
        store: &Path,
        with: Acks,
        times: &mut Times,
    ) -> Result<(), CannotInject> {
        let empty = self.scratch()?;
        let loads = [(empty.path(), without), (store, with)];
        let [without, with] = part::in_turns(loads, &self.directory.join(LOG))?;
        times.without.push(Self::cost(without)?);
        times.with.push(Self::cost(with)?);
        Ok(())
    }

    fn scratch(&self) -> Result<tempfile::TempDir, CannotInject> {
        tempfile::tempdir_in(&self.directory).or_cannot("make a directory for a store")
    }

    fn cost(figures: Figures) -> Result<Cost, CannotInject> {
        match figures {
            Figures::Acks { cpu_us_a_hook, per_second, rss_bytes } => {
                Ok(Cost { cpu_us: cpu_us_a_hook, per_second, rss_bytes })
            }
            Figures::Filled { .. } | Figures::Scans { .. } | Figures::DeadLetters { .. } => {
                Err(not_asked())
            }
        }
    }

    fn interleaved(&mut self) -> Result<(), CannotInject> {
        let load = |tenants| Acks { hooks: HOOKS, tenants, delivered: false };
        let mut times = Times::default();
        for _ in 0..self.rounds {
            self.round(load(1), self.scratch()?.path(), load(INTERLEAVED), &mut times)?;
        }
        self.tell(format!("acks, {INTERLEAVED} tenants against one: {times}"));
        self.measured.interleaved = times;
        Ok(())
    }

    fn with_past(&mut self, past: Past) -> Result<(), CannotInject> {
        let store = self.directory.join(past.word());
        let rows = match past {
            Past::Tenants => self.rows / ROWS_AN_IDLE_TENANT,
            Past::Empty | Past::Pending | Past::Dead | Past::Passed => self.rows,
        };
        let filled = self.run(&store, &Part::Fill { past: past.word().to_owned(), rows })?;
        if let Figures::Filled { took_s, disk_bytes } = filled {
            let mib = disk_bytes >> 20;
            self.tell(format!("{}: {rows} rows written in {took_s:.0} s, {mib} MiB", past.word()));
        }
        match past {
            Past::Passed => self.scans(&store)?,
            Past::Dead => {
                self.dead_letters(&store)?;
                self.costs(past, &store)?;
            }
            Past::Empty | Past::Pending | Past::Tenants => self.costs(past, &store)?,
        }
        let _ = std::fs::remove_dir_all(&store);
        Ok(())
    }

    fn costs(&mut self, past: Past, store: &Path) -> Result<(), CannotInject> {
        // Run the undelivered load last: its hooks stay in the store and would affect the other load.
        for delivered in [true, false] {
            let load = Acks { hooks: HOOKS, tenants: 1, delivered };
            let mut times = Times::default();
            for _ in 0..self.rounds {
                self.round(load, store, load, &mut times)?;
            }
            let what = if delivered { "acks and deliveries" } else { "acks" };
            self.tell(format!("{what}, {} against empty: {times}", past.word()));
            self.measured.costs.push((past.word(), delivered, times));
        }
        Ok(())
    }

    /// Compares claim scans with those of a store that was started equally often but never held a hook.
    fn scans(&mut self, store: &Path) -> Result<(), CannotInject> {
        let empty = self.scratch()?;
        self.run(empty.path(), &Part::Fill { past: Past::Empty.word().to_owned(), rows: 0 })?;
        let mut times = Times::default();
        for _ in 0..self.rounds * STARTS {
            times.without.push(self.restarted(empty.path())?);
            times.with.push(self.restarted(store)?);
        }
        self.tell(format!("claim scans, passed against empty: {times}"));
        self.measured.scans = times;
        Ok(())
    }

    /// Times the scans after a start. Uses a copy of the store, because a start compacts data that the next one should
    /// see.
    fn restarted(&self, store: &Path) -> Result<Scans, CannotInject> {
        let copy = self.scratch()?;
        copy_files(store, copy.path()).or_cannot("copy a store")?;
        let figures = self.run(copy.path(), &Part::Scans { hooks: SINGLE_HOOKS })?;
        let Figures::Scans { first_us, warm_us, once_us } = figures else {
            return Err(not_asked());
        };
        Ok(Scans { first_us: first_us.iter().sum(), warm_us, once_us: once_us.iter().sum() })
    }

    fn dead_letters(&mut self, store: &Path) -> Result<(), CannotInject> {
        let figures = self.run(store, &Part::DeadLetters { times: PAGES })?;
        let Figures::DeadLetters { total, page_ms, filtered_ms } = figures else {
            return Err(not_asked());
        };
        let first = page_ms.first().copied().unwrap_or(f64::NAN);
        let (page, filtered) = (median(page_ms), median(filtered_ms));
        self.tell(format!(
            "dead letters: {total} counted, first page {page:.2} ms, the first one after a start {first:.2} ms, with a \
             filter that none passes {filtered:.2} ms"
        ));
        self.measured.dead_page_ms = page;
        self.measured.dead_filtered_ms = filtered;
        Ok(())
    }
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    for file in std::fs::read_dir(from)? {
        let file = file?;
        // Skip the reserve file: it is hundreds of megabytes, and the node recreates it.
        if file.file_name() != "reserve" {
            std::fs::copy(file.path(), to.join(file.file_name()))?;
        }
    }
    Ok(())
}

fn not_asked() -> CannotInject {
    CannotInject("cannot read a part of the bench: it answered something else".to_owned())
}
