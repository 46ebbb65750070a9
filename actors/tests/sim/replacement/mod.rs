//! Generated sequences of failures on two or three hosts that share two buckets and a log. The package
//! `ankusa-drills-replacement` draws and checks them, as it does for the drill `takeover`.
//!
//! * The test `no_sequence_of_replacements…` has a Kafka topic in dual mode, and `no_sequence_with_a_bucket_log…` repeats those
//!   seeds with a log in the primary bucket.
//! * `no_sequence_around_copies…` has `confirm_replacement` and `skip_delivered`, a copied file, and old volumes.
//! * `ANKUSA_SEED=7` runs one seed and prints its journal. With `ANKUSA_STEPS=0,4,9`, it runs only those steps.
//! * `ANKUSA_SEEDS=0..5000` runs a range of seeds, and continues after a failure. `ANKUSA_NO_SHRINK=1` only lists them.
#![allow(clippy::print_stdout)]

pub mod boot;
pub mod clock;
pub mod cluster;
mod control;
pub mod links;
pub mod logging;
mod pinned;
mod sources;

use std::collections::BTreeMap;

use ankusa_drills_replacement::{Coverage, Log, Sequence, SharedLedger, Verdict};

use self::cluster::SimCluster;
use crate::common::seeds;

const SEEDS: u64 = 48;

/// The situations that a range of seeds must reach.
const COVERED: &[&str] = &[
    "acked",
    "back_filled",
    "backups_deleted",
    "backups_purged",
    "diverged_backups",
    "drains",
    "duplicates",
    "early_drains",
    "erases_finished",
    "fallbacks",
    "fenced_stores",
    "filtered_discarded",
    "filtered_selected",
    "filtered_unmatched",
    "flips_in_buckets",
    "flips_in_volumes",
    "gaps_accepted",
    "intact_backups_kept",
    "lanes_in_order",
    "local_hooks_need_drain",
    "local_lost_in_reported_window",
    "lost_in_reported_window",
    "older_restores",
    "rejected",
    "replays",
    "restarts_in_outages",
    "restores",
    "rollbacks",
    "sources_changed",
    "take_overs",
    "unanswered",
];

const COVERED_IN_BUCKET: &[&str] = &[
    "acked",
    "back_filled",
    "local_lost_in_reported_window",
    "log_trims",
    "logs_damaged",
    "restores",
    "unanswered",
];

const COVERED_BY_COPIES: &[&str] =
    &["copies_restarted", "done_before_old_drain", "done_before_old_start"];

fn run(sequence: &Sequence) -> (Verdict, SharedLedger) {
    let mut cluster = SimCluster::new(sequence);
    let ledger = cluster.ledger();
    (ankusa_drills_replacement::run(sequence, &mut cluster, &ledger).unwrap(), ledger)
}

/// Shrinks a sequence that breaks `rule`, and describes it.
fn report(sequence: Sequence, rule: &str) -> String {
    let finding = |it: &Sequence| run(it).0.findings.into_iter().find(|it| it.rule == rule);
    let shrunk = sequence.shrink(|shorter| finding(shorter).is_some());
    let (seed, steps) = (shrunk.seed, shrunk.indexes());
    let test = match shrunk.setup.log {
        _ if shrunk.setup.skips_delivered => "around",
        Log::Kafka => "of",
        Log::Bucket => "with",
    };
    format!(
        "{shrunk}\n{}\nANKUSA_SEED={seed} ANKUSA_STEPS={steps} cargo test --test sim replacement::no_sequence_{test} -- --nocapture\n",
        finding(&shrunk).unwrap()
    )
}

#[test]
fn no_sequence_of_replacements_loses_a_hook() {
    check_seeds(|seed| Sequence::generate_with(seed, Log::Kafka), COVERED);
}

#[test]
fn no_sequence_with_a_bucket_log_loses_a_hook() {
    check_seeds(|seed| Sequence::generate_with(seed, Log::Bucket), COVERED_IN_BUCKET);
}

#[test]
fn no_sequence_around_copies_loses_or_repeats_a_hook() {
    check_seeds(Sequence::generate_copies, COVERED_BY_COPIES);
}

fn check_seeds(generate: fn(u64) -> Sequence, covered: &[&str]) {
    let variable = |name| std::env::var(name).ok();
    if let Some(seed) = seeds::single() {
        let mut sequence = generate(seed);
        if let Some(steps) = variable("ANKUSA_STEPS") {
            sequence =
                sequence.only(&steps.split(',').map(|it| it.parse().unwrap()).collect::<Vec<_>>());
        }
        let (verdict, ledger) = run(&sequence);
        println!("{sequence}\n{}\n{:?}", ledger.enter().journal(), verdict.coverage);
        let shrinks = variable("ANKUSA_STEPS").or(variable("ANKUSA_NO_SHRINK")).is_none();
        if let Some(finding) = verdict.findings.first().filter(|_| shrinks) {
            println!("{}", report(sequence, finding.rule));
        }
        return assert_eq!(verdict.findings, []);
    }
    let (mut coverage, mut failed) = (Coverage::default(), BTreeMap::<_, Vec<u64>>::new());
    for seed in seeds::range(SEEDS) {
        let sequence = generate(seed);
        // In disk mode, the test with Kafka has the same sequence.
        let setup = sequence.setup;
        if setup.log == Log::Bucket && !setup.is_dual && !setup.skips_delivered {
            continue;
        }
        let verdict = run(&sequence).0;
        coverage.add(&verdict.coverage);
        if let Some(finding) = verdict.findings.first() {
            println!("seed {seed}: {finding}");
            failed.entry(finding.rule).or_default().push(seed);
        }
    }
    println!("{coverage:?}");
    // Shrinking costs dozens of runs, so only the first failure of each rule is shrunk.
    for (rule, seeds) in failed.iter().filter(|_| variable("ANKUSA_NO_SHRINK").is_none()) {
        println!("{}", report(generate(seeds[0]), rule));
    }
    assert!(failed.is_empty(), "the seeds that failed: {failed:?}");
    let missed: Vec<_> = covered.iter().filter(|name| coverage.get(name) == 0).collect();
    assert!(missed.is_empty() || !seeds::is_full(SEEDS), "no sequence reached {missed:?}");
}

#[test]
fn a_reconcile_right_after_a_take_over_hides_no_archived_hook() {
    // The other store has used the same seqs, and its clock was behind.
    let sequence = Sequence::generate(3_425).only(&[0, 1, 2, 6, 7, 13]);
    assert_eq!(run(&sequence).0.findings, []);
}

#[test]
fn a_clock_that_is_a_year_ahead_or_a_corrupt_hook_breaks_no_rule() {
    // Segments are in the directory of a future day; recovered dedupe keys look expired; an adopted erase meets the hook.
    for (seed, steps) in [
        (420, &[4, 14, 15, 16, 17, 19, 23, 24, 25][..]),
        (558, &[0, 2, 3, 4, 5, 6, 17]),
        (424, &[0, 1, 2, 5, 15, 16, 17, 20, 23, 24]),
    ] {
        assert_eq!(run(&Sequence::generate(seed).only(steps)).0.findings, [], "seed {seed}");
    }
}

#[test]
fn a_seed_determines_its_journal() {
    for seed in 0..4 {
        let journal = || run(&Sequence::generate_with(seed, Log::Kafka)).1.enter().journal();
        assert_eq!(journal(), journal(), "seed {seed}");
    }
}
