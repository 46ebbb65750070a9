//! Runs the short form of the CI drills with one seed, within [`LIMIT`], and produces one report.

use std::io::{self, Write};
use std::panic::resume_unwind;
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::harness::drill::{CannotInject, Ci, Drill, DrillOptions, Report, Verdict};
use crate::table::{self, DRILLS};

/// The time limit of a run. A drill that would start later is skipped, which fails the run.
pub const LIMIT: Duration = Duration::from_secs(1_500);

/// Drills that run concurrently, because at least one of each pair mostly waits. The others run alone: they keep the cores busy,
/// start several servers (`takeover`), or have a verdict that depends on latency (`noisy_neighbour`, `bucket_faults`, `starve`,
/// `drain`).
const PAIRS: [[&str; 2]; 4] = [
    ["broker_faults", "clock"],
    ["lose_host", "dead_disk"],
    ["catch_up", "restore_crash"],
    // `pause` ends before the stall of `slow_disk` does, around which the latter needs a responsive machine.
    ["slow_disk", "pause"],
];

/// The result of one drill.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum Line {
    Pass(Timed),
    Violated(Timed),
    /// The drill has no result. `expected` is true if this machine lacks a requirement listed in the table.
    Skipped {
        drill: &'static str,
        reason: String,
        expected: bool,
    },
}

/// A drill that ran. Its report repeats the verdict, with the same field name and value.
#[derive(Clone, Debug, Serialize)]
pub struct Timed {
    pub drill: &'static str,
    pub budget_s: u64,
    pub elapsed_s: f64,
    pub report: Report,
}

/// The result of the run, serialized as one line of JSON.
#[derive(Clone, Debug, Serialize)]
pub struct CiReport {
    pub seed: u64,
    pub verdict: Overall,
    pub elapsed_s: f64,
    pub drills: Vec<Line>,
}

/// The verdict of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Overall {
    Pass,
    Violated,
    /// No violation was found, but a drill that should have run did not.
    Incomplete,
}

impl Overall {
    /// Computes the verdict. A violation takes precedence over a skipped drill.
    #[must_use]
    pub fn of(lines: &[Line]) -> Self {
        let mut overall = Self::Pass;
        for line in lines {
            match line {
                Line::Violated(_) => return Self::Violated,
                Line::Skipped { expected: false, .. } => overall = Self::Incomplete,
                Line::Pass(_) | Line::Skipped { expected: true, .. } => {}
            }
        }
        overall
    }
}

/// Runs every drill that has a short form, and logs progress to standard error. The report lists them in the order of the table.
#[must_use]
pub fn run(seed: u64) -> CiReport {
    run_groups(seed, groups(|_| true))
}

/// Like [`run`], with only the named drills.
///
/// # Errors
/// A name is unknown, or its drill has no short form. No drill runs then.
pub fn run_named(seed: u64, names: &[String]) -> Result<CiReport, CannotInject> {
    for name in names {
        if table::find(name)?.ci.is_none() {
            return Err(CannotInject(format!(
                "the drill {name} has no short form: use `run {name}`"
            )));
        }
    }
    Ok(run_groups(seed, groups(|drill| names.iter().any(|name| name == drill.name))))
}

/// Drills that run concurrently, each with its row in the table.
type DrillGroup = Vec<(usize, &'static Drill, Ci)>;

fn run_groups(seed: u64, groups: Vec<DrillGroup>) -> CiReport {
    let started = Instant::now();
    let mut lines = Vec::new();
    for group in groups {
        thread::scope(|scope| {
            let start =
                |(row, drill, ci)| (row, scope.spawn(move || run_one(drill, ci, seed, started)));
            let running: Vec<_> = group.into_iter().map(start).collect();
            for (row, thread) in running {
                lines.push((row, thread.join().unwrap_or_else(|panic| resume_unwind(panic))));
            }
        });
    }
    lines.sort_by_key(|(row, _)| *row);
    let lines: Vec<Line> = lines.into_iter().map(|(_, line)| line).collect();
    let (verdict, elapsed_s) = (Overall::of(&lines), started.elapsed().as_secs_f64());
    CiReport { seed, verdict, elapsed_s, drills: lines }
}

/// Groups the selected drills: the pairs, then every other drill alone.
fn groups(is_selected: impl Fn(&Drill) -> bool) -> Vec<DrillGroup> {
    let mut groups = vec![Vec::new(); PAIRS.len()];
    for (row, drill) in DRILLS.iter().enumerate() {
        let Some(ci) = drill.ci.filter(|_| is_selected(drill)) else { continue };
        match PAIRS.iter().position(|pair| pair.contains(&drill.name)) {
            Some(pair) => groups[pair].push((row, drill, ci)),
            None => groups.push(vec![(row, drill, ci)]),
        }
    }
    groups
}

fn run_one(drill: &Drill, ci: Ci, seed: u64, started: Instant) -> Line {
    let skipped = |reason, expected| Line::Skipped { drill: drill.name, reason, expected };
    let line = if let Some(reason) = drill.needs.missing() {
        skipped(reason, true)
    } else if started.elapsed() > LIMIT {
        skipped(format!("the {LIMIT:?} of the run were over"), false)
    } else {
        tell(&format!("{} (budget {} s)", drill.name, ci.budget_s));
        let began = Instant::now();
        let options = DrillOptions { seed, keeps_evidence: true, ..ci.form.options() };
        match drill.execute(&options) {
            Err(error) => skipped(error.to_string(), false),
            Ok(report) => {
                let elapsed_s = began.elapsed().as_secs_f64();
                let verdict = report.verdict;
                let timed = Timed { drill: drill.name, budget_s: ci.budget_s, elapsed_s, report };
                match verdict {
                    Verdict::Pass => Line::Pass(timed),
                    Verdict::Violated => Line::Violated(timed),
                }
            }
        }
    };
    tell(&line.to_string());
    line
}

/// Writes under the lock of standard error, so that the reports of a pair do not interleave.
fn tell(line: &str) {
    // Ignore a closed standard error.
    let _ = writeln!(io::stderr().lock(), "{line}");
}

impl std::fmt::Display for Line {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Pass(timed) | Self::Violated(timed) => {
                let late = timed.elapsed_s > f64::from(u32::try_from(timed.budget_s).unwrap_or(0));
                let over = if late { ", over its budget" } else { "" };
                write!(out, "{}{over}", timed.report)
            }
            Self::Skipped { drill, reason, expected: true } => {
                // Scripts match this line, to distinguish a skip from a failure.
                write!(out, "SKIPPED drill-{drill}: {}", reason.replace('\n', " "))
            }
            Self::Skipped { drill, reason, expected: false } => {
                write!(out, "{drill}: NOT COMPLETED: {reason}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_drill_of_ci_runs_once_and_every_pair_is_complete() {
        let groups = groups(|_| true);
        assert!(groups[..PAIRS.len()].iter().all(|pair| pair.len() == 2));
        let in_ci = DRILLS.iter().filter(|drill| drill.ci.is_some()).count();
        assert_eq!(groups.concat().len(), in_ci);
    }

    #[test]
    fn a_violation_outweighs_a_drill_that_was_not_run_which_outweighs_a_pass() {
        let ran = |verdict: fn(Timed) -> Line| {
            let report = Report::new("a drill", 7);
            verdict(Timed { drill: "a drill", budget_s: 1, elapsed_s: 0.5, report })
        };
        let skipped = |expected| Line::Skipped { drill: "b", reason: "no root".into(), expected };
        assert_eq!(Overall::of(&[ran(Line::Pass), skipped(true)]), Overall::Pass);
        assert_eq!(Overall::of(&[skipped(false), ran(Line::Pass)]), Overall::Incomplete);
        assert_eq!(Overall::of(&[skipped(false), ran(Line::Violated)]), Overall::Violated);
    }
}
