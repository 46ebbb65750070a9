//! Runs one measurement in its own process, to isolate its CPU time and memory.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ankusa_actors::dispatch::dlq::dead;
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::reason::ReasonClass;
use ankusa_actors::node::Roles;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::fill::{Past, fill};
use super::node::{HANGING, OLD_TENANT, QUICK, Tree};
use super::timed::ScanTime;
use crate::bench::process::{Process, our_cpu};
use crate::harness::drill::{CannotInject, OrCannot};

/// The hidden subcommand that runs this binary as one measurement.
pub const COMMAND: &str = "bench-queue";

/// The number of hooks in flight.
const IN_FLIGHT: usize = 256;

/// Hooks per turn of a load. A delivering load drains by the end of each turn, so an empty store stays empty.
const HOOKS_A_TURN: u64 = 10_000;

/// The line that a load prints before each turn.
const WAITING: &str = "waiting";

/// Polling interval.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// Longer than dispatch's pause between two scans.
const SCANNED_WITHIN: Duration = Duration::from_millis(4);

/// Timeout for compaction, or for the last delivery.
const PATIENCE: Duration = Duration::from_secs(600);

/// Dead letters on a page.
const PAGE: usize = 100;

/// The measurement to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Part {
    Fill { past: String, rows: u64 },
    Acks(Acks),
    Scans { hooks: u64 },
    DeadLetters { times: u64 },
}

/// A closed load of hooks.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Acks {
    pub(super) hooks: u64,
    /// The number of tenants, used round-robin.
    pub(super) tenants: u64,
    /// Whether the hooks are also delivered, to a sink that accepts them immediately.
    pub(super) delivered: bool,
}

/// The result of a measurement.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Figures {
    Filled {
        took_s: f64,
        disk_bytes: u64,
    },
    Acks {
        cpu_us_a_hook: f64,
        per_second: f64,
        rss_bytes: u64,
    },
    /// The times of claim scans, and of the scans that run once after a start.
    Scans {
        first_us: Vec<f64>,
        warm_us: f64,
        once_us: Vec<f64>,
    },
    DeadLetters {
        total: u64,
        page_ms: Vec<f64>,
        filtered_ms: Vec<f64>,
    },
}

impl Part {
    /// Runs the measurement in a child process, on the store in `directory`.
    pub(super) fn run(&self, directory: &Path, log: &Path) -> Result<Figures, CannotInject> {
        let mut process = self.start(directory, log)?;
        figures(&said(&mut process, log)?)
    }

    fn start(&self, directory: &Path, log: &Path) -> Result<Process, CannotInject> {
        let part = serde_json::to_string(self).or_cannot("write down what to measure")?;
        let arguments = [COMMAND.to_owned(), directory.display().to_string(), part];
        Process::start("a part of the bench", arguments, log)
    }
}

/// Runs two loads of equal size, each on its own store and in its own process. They alternate in sub-second turns,
/// because the speed of a shared machine varies more within a minute than the thresholds allow.
pub(super) fn in_turns(
    loads: [(&Path, Acks); 2],
    log: &Path,
) -> Result<[Figures; 2], CannotInject> {
    let [one, other] = loads.map(|(directory, load)| Part::Acks(load).start(directory, log));
    let (mut one, mut other) = (one?, other?);
    let mut lines = [said(&mut one, log)?, said(&mut other, log)?];
    while lines == [WAITING; 2] {
        for (process, line) in [&mut one, &mut other].into_iter().zip(&mut lines) {
            process.go_on()?;
            *line = said(process, log)?;
        }
    }
    let [one, other] = lines;
    Ok([figures(&one)?, figures(&other)?])
}

fn said(process: &mut Process, log: &Path) -> Result<String, CannotInject> {
    process.line().map_err(|CannotInject(why)| {
        let said = std::fs::read_to_string(log).unwrap_or_default();
        CannotInject(format!("{why}; it said:\n{said}"))
    })
}

fn figures(line: &str) -> Result<Figures, CannotInject> {
    serde_json::from_str(line).or_cannot("read what a part of the bench said")
}

/// Blocks the thread that entered the runtime, which runs none of the tree's tasks.
fn wait_for_turn() -> Result<(), CannotInject> {
    writeln!(io::stdout(), "{WAITING}").or_cannot("ask for a turn")?;
    io::stdin().read_line(&mut String::new()).or_cannot("wait for a turn").map(drop)
}

/// The child process's entry point. Takes a directory and a [`Part`].
pub fn run(arguments: &[String]) -> ExitCode {
    let figures = match arguments {
        [directory, part] => measure(PathBuf::from(directory), part),
        _ => Err(CannotInject("a part is given a directory and what to do".to_owned())),
    };
    let said = figures.and_then(|figures| {
        let line = serde_json::to_string(&figures).or_cannot("write down what was measured")?;
        writeln!(io::stdout(), "{line}").or_cannot("say what was measured")
    });
    match said {
        Ok(()) => ExitCode::SUCCESS,
        Err(CannotInject(why)) => {
            let _ = writeln!(io::stderr(), "{COMMAND}: {why}");
            ExitCode::FAILURE
        }
    }
}

fn measure(directory: PathBuf, part: &str) -> Result<Figures, CannotInject> {
    let part: Part = serde_json::from_str(part).or_cannot("read what to measure")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.or_cannot("start a runtime")?.block_on(async move {
        match part {
            Part::Fill { past, rows } => filled(&directory, past.parse()?, rows).await,
            Part::Acks(load) => acks(&directory, load).await,
            Part::Scans { hooks } => scans(&directory, hooks).await,
            Part::DeadLetters { times } => dead_letters(&directory, times).await,
        }
    })
}

async fn filled(directory: &Path, past: Past, rows: u64) -> Result<Figures, CannotInject> {
    let begun = Instant::now();
    let disk_bytes = fill(directory, past, rows).await?;
    let took_s = begun.elapsed().as_secs_f64();
    // Finish the fill's compactions so that they are not measured, except where a restart must replay the whole WAL.
    if !matches!(past, Past::Passed | Past::Empty) {
        let roles = Roles { edge: false, dispatch: false, storage: false };
        let tree = Tree::start(directory, roles).await?;
        quiet(&tree).await?;
        tree.stop().await?;
    }
    Ok(Figures::Filled { took_s, disk_bytes })
}

/// Waits until no flush or compaction is running.
async fn quiet(tree: &Tree) -> Result<(), CannotInject> {
    let mut quiet = 0;
    until("compaction", async || {
        sleep(Duration::from_millis(50)).await;
        let stats = tree.store().stats().await.or_cannot("look at the store")?;
        let is_quiet = stats.running_compactions == 0 && stats.running_flushes == 0;
        quiet = if is_quiet { quiet + 1 } else { 0 };
        Ok(quiet >= 10)
    })
    .await
}

async fn until(
    what: &str,
    mut is_so: impl AsyncFnMut() -> Result<bool, CannotInject>,
) -> Result<(), CannotInject> {
    let begun = Instant::now();
    while !is_so().await? {
        if begun.elapsed() > PATIENCE {
            return Err(CannotInject(format!("cannot see the end of {what} in {PATIENCE:?}")));
        }
    }
    Ok(())
}

async fn acks(directory: &Path, load: Acks) -> Result<Figures, CannotInject> {
    let roles = Roles { edge: true, dispatch: load.delivered, storage: false };
    let tree = Arc::new(Tree::start(directory, roles).await?);
    let source = if load.delivered { QUICK } else { HANGING };
    // Warm up with a tenth of the load: files are opened, the WAL grows, and rows due for a hanging sink are claimed.
    send(&tree, source, load, load.hooks / 10).await?;
    quiet(&tree).await?;
    wait_for_turn()?;
    let (cpu_before, mut lasted, mut left) = (our_cpu()?, Duration::ZERO, load.hooks);
    while left > 0 {
        wait_for_turn()?;
        let (hooks, begun) = (left.min(HOOKS_A_TURN), Instant::now());
        send(&tree, source, load, hooks).await?;
        lasted += begun.elapsed();
        left -= hooks;
    }
    // Charge the resulting compaction to this load and not to the next.
    quiet(&tree).await?;
    let spent = our_cpu()?.saturating_sub(cpu_before);
    let rss_bytes = peak_rss_bytes()?;
    let tree = Arc::into_inner(tree).ok_or_else(|| CannotInject("a client is left".to_owned()))?;
    tree.stop().await?;
    let hooks = load.hooks as f64;
    Ok(Figures::Acks {
        cpu_us_a_hook: spent.as_secs_f64() * 1e6 / hooks,
        per_second: hooks / lasted.as_secs_f64(),
        rss_bytes,
    })
}

/// Submits `hooks` hooks and waits until they are acked and, if the load delivers, delivered.
async fn send(
    tree: &Arc<Tree>,
    source: &'static str,
    load: Acks,
    hooks: u64,
) -> Result<(), CannotInject> {
    let taken = tree.quick.taken();
    // Use separate tenants per source, so that rows for the hanging sink do not block deliveries.
    let names: Arc<[String]> = (0..load.tenants).map(|ix| format!("{source}-{ix}")).collect();
    let next = Arc::new(AtomicU64::new(0));
    let clients: Vec<_> = (0..IN_FLIGHT)
        .map(|_| {
            let (tree, names, next) = (Arc::clone(tree), Arc::clone(&names), Arc::clone(&next));
            tokio::spawn(async move {
                let mut refused = 0_u64;
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    let at = usize::try_from(number % load.tenants.max(1)).unwrap_or(0);
                    let Some(name) = names.get(at).filter(|_| number < hooks) else {
                        return refused;
                    };
                    refused += u64::from(!tree.ack(source, name).await);
                }
            })
        })
        .collect();
    let mut refused = 0;
    for client in clients {
        refused += client.await.or_cannot("run a client")?;
    }
    if refused > 0 {
        return Err(CannotInject(format!("cannot have {refused} of {hooks} hooks acked")));
    }
    if load.delivered {
        until("the deliveries", async || {
            sleep(LOOK_AGAIN).await;
            Ok(tree.quick.taken() >= taken + hooks)
        })
        .await?;
    }
    Ok(())
}

/// Returns this process's peak resident memory.
fn peak_rss_bytes() -> Result<u64, CannotInject> {
    let status = std::fs::read_to_string("/proc/self/status").or_cannot("read the memory")?;
    let kib =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    let kib = kib.and_then(|kib| kib.parse::<u64>().ok());
    kib.map(|kib| kib << 10).ok_or_else(|| CannotInject("cannot read the memory".to_owned()))
}

/// Sends hooks one at a time, and times the index scans that dispatch runs for each.
async fn scans(directory: &Path, hooks: u64) -> Result<Figures, CannotInject> {
    let roles = Roles { edge: true, dispatch: true, storage: false };
    let tree = Tree::start(directory, roles).await?;
    let mut times = Vec::new();
    for number in 0..=hooks {
        if !tree.ack(QUICK, OLD_TENANT).await {
            return Err(CannotInject("cannot have a hook acked".to_owned()));
        }
        until("a delivery", async || {
            sleep(LOOK_AGAIN).await;
            Ok(tree.quick.taken() > number)
        })
        .await?;
        // A single hook is claimed without a scan.
        tree.wake_dispatch();
        sleep(SCANNED_WITHIN).await;
        times.push(tree.scans.take());
    }
    tree.stop().await?;
    let us = |of_claim: bool, times: &[Vec<ScanTime>]| -> Vec<f64> {
        let times = times.iter().flatten().filter(|time| time.is_of_claim == of_claim);
        times.map(|time| time.took.as_secs_f64() * 1e6).collect()
    };
    // The first entry covers everything from the start to the scan after the first delivery.
    let (first, later) = times.split_at(times.len().min(1));
    let warm_us = super::median(us(true, later));
    Ok(Figures::Scans { first_us: us(true, first), warm_us, once_us: us(false, first) })
}

async fn dead_letters(directory: &Path, times: u64) -> Result<Figures, CannotInject> {
    let roles = Roles { edge: false, dispatch: false, storage: false };
    let tree = Tree::start(directory, roles).await?;
    let (mut page_ms, mut filtered_ms, mut total) = (Vec::new(), Vec::new(), 0);
    // No dead letter matches this filter, so each page scans the maximum number of rows.
    let filtered =
        Selection { reason: Some(ReasonClass::Panicked.as_str()), ..Selection::default() };
    for _ in 0..times {
        for (filter, into) in
            [(Selection::default(), &mut page_ms), (filtered.clone(), &mut filtered_ms)]
        {
            let begun = Instant::now();
            let page = dead(tree.store(), &filter, None, PAGE).await;
            total = page.or_cannot("list the dead letters")?.total;
            into.push(begun.elapsed().as_secs_f64() * 1e3);
        }
    }
    tree.stop().await?;
    Ok(Figures::DeadLetters { total, page_ms, filtered_ms })
}
