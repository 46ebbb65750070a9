//! `bench queue`: what a hook costs as the queue grows, against what it costs on an empty store.
//!
//! Stores with a past of millions of rows are written with the node's own builders, and hooks then handed to the node's
//! own tree over them, in turns with the same over an empty store. Every measurement is a process of its own. CPU time a
//! hook includes what makes the hook and waits for its ack, the same on both sides, and no HTTP.
//!
//! The one part of the drills that uses pieces of the node directly: it judges what they cost, and nothing they promise.

pub(super) mod archive;
mod delivery;
mod fill;
mod node;
pub mod part;
mod report;
mod sink;
mod timed;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::{BenchOptions, BenchReport, machine, median};
use crate::harness::drill::{CannotInject, OrCannot};
use fill::Past;
use part::{Acks, Figures, Part};
use report::{Cost, Measured, Scans, Times};

/// What a queue is called large from on.
const ROWS: u64 = 10_000_000;

/// Turns of an empty store and one with a past.
const ROUNDS: usize = 3;

/// Hooks of one load: so many that compaction has begun in an empty store too, which costs a third of an ack.
const HOOKS: u64 = 600_000;

/// Hooks sent one after the other, to time the scans of each.
const SINGLE_HOOKS: u64 = 100;

/// Starts a round whose first scans are timed: each has a handful, of microseconds.
const STARTS: usize = 7;

/// Pages of dead letters read.
const PAGES: u64 = 21;

/// Tenants that take turns in one load.
const INTERLEAVED: u64 = 1_000;

/// A tenant that is idle for so many rows of the other stores.
const ROWS_AN_IDLE_TENANT: u64 = 1_000;

/// Where the parts say what went wrong.
const LOG: &str = "part.log";

/// Runs it.
///
/// # Errors
/// When a part cannot be run.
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

/// Runs its last part alone: `bench delivery`.
///
/// # Errors
/// When it cannot be run.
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

    /// A run takes half an hour: whoever waits may watch.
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
        // Those that stay come last: they would be part of the past of the others.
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

    /// Against a store that was started as often and has never held a hook.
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

    /// Over a copy: what one start compacts, the next would not meet.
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
        // Hundreds of megabytes of nothing, which the node makes again.
        if file.file_name() != "reserve" {
            std::fs::copy(file.path(), to.join(file.file_name()))?;
        }
    }
    Ok(())
}

fn not_asked() -> CannotInject {
    CannotInject("cannot read a part of the bench: it answered something else".to_owned())
}
