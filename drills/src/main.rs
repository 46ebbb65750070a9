//! The drills' command line.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::slice;
use std::time::{SystemTime, UNIX_EPOCH};

use ankusa_drills::bench::cost::{self, CostOptions};
use ankusa_drills::bench::peers::{self, Format, PeersOptions};
use ankusa_drills::bench::{BENCHES, BenchOptions, bill, floor, queue, week};
use ankusa_drills::canary;
use ankusa_drills::ci::{self, Line, Overall};
use ankusa_drills::disks::forgetful;
use ankusa_drills::harness::drill::{CannotInject, Drill, DrillOptions, Form, Verdict};
use ankusa_drills::harness::{control, node};
use ankusa_drills::table::{self, DRILLS};
use clap::{Parser, Subcommand};
use time::UtcDateTime;

/// Exit status: the drill found a violation, or a benchmark missed a threshold.
const VIOLATED: u8 = 1;
/// Exit status: the drill could not inject its fault.
const CANNOT_INJECT: u8 = 2;

/// The maximum number of runs with `--expect-violation`.
const CANARY_RUNS_MOST: u64 = 10;

/// Crash drills and benchmarks for Ankusa node. Exit status: 0 passed, 1 violation found, 2 could not inject the fault.
#[derive(Parser)]
#[command(name = "ankusa-drills", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the drills and benchmarks.
    List,
    /// Run the short form of the drills, within 25 minutes in total, and print one line of JSON. Exits 2 if a drill that
    /// this machine supports did not complete.
    Ci {
        /// Random seed. Default: today's UTC date, such as 20260131.
        #[arg(long)]
        seed: Option<u64>,
        /// Drills to run. Default: every drill that has a short form.
        #[arg(value_name = "DRILL")]
        drills: Vec<String>,
    },
    /// List the canaries, one per line: the name, the drill that must detect it or `simulation`, and the drill's
    /// arguments.
    Canaries,
    /// Run a drill.
    Run {
        name: String,
        /// Random seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Number of faults to inject. `list` shows the unit for each drill.
        #[arg(long, conflicts_with = "seconds")]
        cycles: Option<u64>,
        /// Inject faults for this many seconds.
        #[arg(long)]
        seconds: Option<u64>,
        /// Check only every Nth cut, in drills that check cuts.
        #[arg(long)]
        stride: Option<u64>,
        /// Backlog size in rows, in drills that build a backlog.
        #[arg(long)]
        rows: Option<u64>,
        /// Print the report as one line of JSON.
        #[arg(long)]
        json: bool,
        /// Pass only if the drill finds a violated invariant, for canary builds. Tries up to ten consecutive seeds.
        #[arg(long)]
        expect_violation: bool,
    },
    /// Run a benchmark.
    Bench {
        name: String,
        /// Exit 0 even if a threshold is missed.
        #[arg(long)]
        report: bool,
        /// Number of rounds, each of which measures the baselines and the node.
        #[arg(long)]
        rounds: Option<usize>,
        /// Duration of each load, in seconds.
        #[arg(long)]
        seconds: Option<u64>,
        /// Number of client connections.
        #[arg(long)]
        connections: Option<usize>,
        /// Number of rows in the large store.
        #[arg(long)]
        rows: Option<u64>,
        /// Number of keys to prefill: dedupe keys for `dedupe`, objects to list for `blob`.
        #[arg(long)]
        keys: Option<u64>,
        /// Size of the store that `backup` restores, in MiB. Default: 2048.
        #[arg(long)]
        store_mib: Option<u64>,
        /// Print only the line of JSON.
        #[arg(long)]
        json: bool,
        /// Directory for the stores, on the disk to measure. Default: the working directory; /var/tmp for `peers`.
        #[arg(long)]
        dir: Option<PathBuf>,
        /// Another `ankusa` binary, which `filters` also measures without a filter, and `endurance` and `traffic` run instead of their own.
        #[arg(long, value_name = "FILE")]
        baseline: Option<PathBuf>,
        #[command(flatten)]
        peers: PeersOptions,
        #[command(flatten)]
        cost: Box<CostOptions>,
    },
    /// Print the results of `bench peers` as a chart or as tables.
    Render {
        format: Format,
        /// A file whose last line is the JSON output of `bench peers`.
        file: PathBuf,
    },
    /// The program that calibrates the recorder.
    #[command(name = control::COMMAND, hide = true)]
    Control { file: PathBuf, mark: PathBuf },
    /// The FUSE file system that drops unsynced data.
    #[command(name = forgetful::COMMAND, hide = true)]
    Forgetful { at: PathBuf },
}

fn main() -> ExitCode {
    let mut arguments = std::env::args();
    // To rescue a peer, a node executes its own binary under this name.
    if arguments.next().as_deref() == Some("ankusa") {
        return ankusa_node::run_built_from(None, arguments);
    }
    match arguments.next().as_deref() {
        // The node parses its own arguments.
        Some(node::COMMAND) => return ankusa_node::run_built_from(None, arguments),
        Some(queue::part::COMMAND) => return queue::part::run(&arguments.collect::<Vec<_>>()),
        Some(floor::COMMAND) => return floor::run(&arguments.collect::<Vec<_>>()),
        Some(_) | None => {}
    }
    match Arguments::parse().command {
        Command::List => list(),
        Command::Ci { seed, drills } => run_ci(seed.unwrap_or_else(seed_of_the_day), &drills),
        Command::Canaries => canaries(),
        Command::Run { name, seed, cycles, seconds, stride, rows, json, expect_violation } => {
            let keeps_evidence = !expect_violation;
            let form = Form { cycles, seconds, stride, rows };
            let options = DrillOptions { seed, keeps_evidence, ..form.options() };
            run(&name, &options, json, expect_violation)
        }
        Command::Bench {
            name,
            report,
            rounds,
            seconds,
            connections,
            rows,
            keys,
            store_mib,
            json,
            dir,
            baseline,
            peers,
            cost,
        } => {
            let directory = dir;
            let options = BenchOptions {
                rounds,
                seconds,
                connections,
                rows,
                keys,
                store_mib,
                directory,
                baseline,
            };
            bench(&name, &options, &peers, &cost, report, json)
        }
        Command::Render { format, file } => render(format, &file),
        Command::Forgetful { at } => match forgetful::run(&at) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => complain(&CannotInject(error.to_string())),
        },
        Command::Control { file, mark } => match control::run(&file, &mark) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => complain(&CannotInject(error.to_string())),
        },
    }
}

fn list() -> ExitCode {
    if let Some(refusal) = canary_refusal() {
        return complain(&refusal);
    }
    for drill in DRILLS {
        say(&format!("run {}: {}", drill.name, drill.what));
        say(&format!(
            "    needs {}; --cycles counts {}; {}",
            drill.needs.name(),
            drill.cycles_are,
            ci_form(drill)
        ));
        if !drill.canaries.is_empty() {
            say(&format!("    must catch {}", drill.canaries.join(", ")));
        }
    }
    for bench in BENCHES {
        say(&format!("bench {}: {}", bench.name, bench.what));
    }
    ExitCode::SUCCESS
}

fn ci_form(drill: &Drill) -> String {
    match drill.ci {
        None => "not in ci".to_owned(),
        Some(ci) if ci.form == Form::DEFAULT => format!("in ci as it is, {} s", ci.budget_s),
        Some(ci) => format!("in ci with {}, {} s", ci.form, ci.budget_s),
    }
}

fn canaries() -> ExitCode {
    let mut lines: Vec<String> = DRILLS
        .iter()
        // Omit drills that this machine cannot run.
        .filter(|drill| drill.needs.missing().is_none())
        .flat_map(|drill| drill.canaries.iter().map(move |canary| (canary, drill)))
        .map(|(canary, drill)| format!("{canary} {} {}", drill.name, drill.canary_form))
        .chain(canary::SIMULATED.map(|canary| format!("{canary} simulation")))
        .collect();
    lines.sort();
    lines.iter().for_each(|line| say(line.trim_end()));
    ExitCode::SUCCESS
}

/// Returns an error in a canary build, whose results must not be mistaken for those of a normal build.
fn canary_refusal() -> Option<CannotInject> {
    let carried = canary::carried();
    (!carried.is_empty()).then(|| {
        CannotInject(format!(
            "this build carries {}: it breaks a rule on purpose; build it without features",
            carried.join(", ")
        ))
    })
}

fn run_ci(seed: u64, names: &[String]) -> ExitCode {
    tell_seed(seed);
    if let Some(refusal) = canary_refusal() {
        return complain(&refusal);
    }
    let result = if names.is_empty() { Ok(ci::run(seed)) } else { ci::run_named(seed, names) };
    let report = match result {
        Ok(report) => report,
        Err(error) => return complain(&error),
    };
    say(&serde_json::to_string(&report).unwrap_or_default());
    // Repeated last, so that the end of a truncated log names the cause.
    for line in
        report.drills.iter().filter(|line| Overall::of(slice::from_ref(line)) != Overall::Pass)
    {
        let _ = writeln!(io::stderr().lock(), "FAILED: {line}");
    }
    match report.verdict {
        Overall::Pass => ExitCode::SUCCESS,
        Overall::Violated => ExitCode::from(VIOLATED),
        Overall::Incomplete => ExitCode::from(CANNOT_INJECT),
    }
}

/// Returns today's UTC date as a number, like `date -u +%Y%m%d`.
fn seed_of_the_day() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    date_number(since.as_secs() / 86_400)
}

/// Converts days since 1970-01-01 to the number YYYYMMDD.
fn date_number(day: u64) -> u64 {
    let time = UtcDateTime::from_unix_timestamp((day * 86_400).cast_signed());
    let (year, month, day) = time.unwrap_or(UtcDateTime::MAX).to_calendar_date();
    u64::from(year.unsigned_abs()) * 10_000 + u64::from(u8::from(month)) * 100 + u64::from(day)
}

/// Prints the seed. Called first, so that even a run that hangs can be reproduced.
fn tell_seed(seed: u64) {
    let _ = writeln!(io::stderr().lock(), "seed {seed}");
}

fn run(name: &str, options: &DrillOptions, json: bool, expect_violation: bool) -> ExitCode {
    tell_seed(options.seed);
    let drill = match table::find(name) {
        Ok(drill) => drill,
        Err(error) => return complain(&error),
    };
    let carried = canary::carried();
    if !carried.is_empty() {
        let _ = writeln!(io::stderr().lock(), "this build carries {}", carried.join(", "));
    }
    if let Some(reason) = drill.needs.missing() {
        let skipped = Line::Skipped { drill: drill.name, reason, expected: true };
        let _ = writeln!(io::stderr().lock(), "{skipped}");
        return ExitCode::from(CANNOT_INJECT);
    }
    for nth in 0..if expect_violation { CANARY_RUNS_MOST } else { 1 } {
        let options = DrillOptions { seed: options.seed.wrapping_add(nth), ..options.clone() };
        let report = match drill.execute(&options) {
            Ok(report) => report,
            Err(error) => return complain(&error),
        };
        if json {
            say(&serde_json::to_string(&report).unwrap_or_default());
        } else {
            say(&report.to_string());
        }
        // A canary counts as detected only if the checker reports a violated invariant, not on any other failure.
        let as_wanted = if expect_violation {
            !report.invariants_violated.is_empty()
        } else {
            report.verdict == Verdict::Pass
        };
        if as_wanted {
            return ExitCode::SUCCESS;
        }
    }
    ExitCode::from(VIOLATED)
}

fn bench(
    name: &str,
    options: &BenchOptions,
    peers: &PeersOptions,
    cost: &CostOptions,
    report_only: bool,
    json: bool,
) -> ExitCode {
    let reject = |owner: &str| {
        complain(&CannotInject(format!("bench {name} does not accept the options of `{owner}`")))
    };
    if name != cost::NAME && *cost != CostOptions::default() {
        return reject(cost::NAME);
    }
    if name == peers::NAME {
        return bench_peers(options, peers, report_only, json);
    }
    // `bill`, `cost` and `week` share `--node` with `peers`.
    let node = if [bill::NAME, cost::NAME, week::NAME].contains(&name) {
        peers.node.clone()
    } else {
        Vec::new()
    };
    let accepted = PeersOptions { node, ..PeersOptions::default() };
    if *peers != accepted {
        return reject(peers::NAME);
    }
    let Some(bench) = BENCHES.into_iter().find(|bench| bench.name == name) else {
        return complain(&CannotInject(format!("there is no bench {name}: `list` names them")));
    };
    let result = match name {
        bill::NAME => bill::run(options, &peers.node),
        cost::NAME => cost::run(options, cost, &peers.node),
        week::NAME => week::run(options, &peers.node),
        _ => (bench.run)(options),
    };
    match result {
        Ok(report) => {
            say(&if json { report.json() } else { report.to_string() });
            bench_status(report.passes() || report_only)
        }
        Err(error) => complain(&error),
    }
}

fn bench_peers(
    options: &BenchOptions,
    peers: &PeersOptions,
    report_only: bool,
    json: bool,
) -> ExitCode {
    match peers::run(options, peers) {
        Ok(outcome) => {
            say(&if json { outcome.json() } else { outcome.to_string() });
            match outcome.failures() {
                [] => bench_status(outcome.report.passes() || report_only),
                failures => complain(&CannotInject(failures.join("\n"))),
            }
        }
        Err(error) => complain(&error),
    }
}

fn bench_status(passed: bool) -> ExitCode {
    if passed { ExitCode::SUCCESS } else { ExitCode::from(VIOLATED) }
}

fn render(format: Format, file: &Path) -> ExitCode {
    match peers::render(format, file) {
        Ok(text) => {
            say(&text);
            ExitCode::SUCCESS
        }
        Err(error) => complain(&error),
    }
}

/// Prints a line to standard output, ignoring a closed pipe.
fn say(line: &str) {
    let _ = writeln!(io::stdout().lock(), "{line}");
}

fn complain(error: &CannotInject) -> ExitCode {
    let _ = writeln!(io::stderr().lock(), "ankusa-drills: {error}");
    ExitCode::from(CANNOT_INJECT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_of_a_day_is_its_date() {
        let dates = [(0, 19_700_101), (59, 19_700_301), (11_016, 20_000_229), (11_017, 20_000_301)];
        for (day, number) in dates {
            assert_eq!(date_number(day), number, "day {day}");
        }
        assert_eq!(date_number(20_484), 20_260_131);
    }
}
