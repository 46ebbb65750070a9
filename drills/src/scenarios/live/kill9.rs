//! Repeatedly sends SIGKILL at a random time under load and restarts on the same store and ports.
//!
//! After every kill, the store's files are checked as they were left: every acked hook is delivered or stored, the
//! counters match the rows, and the rows are consistent. At the end the node drains its queue and is checked again: every
//! hook that got a 201 was delivered with its exact bytes, and no rejected hook was delivered.
//!
//! The load also covers these features:
//!
//! * Ordering, verified at every check: one source uses lanes named by its clients, and another has one lane for each of
//!   fifty tenants.
//! * Deduplication, on two other sources, one of them with fifty tenants. Many events are sent four times concurrently,
//!   and some again later, across kills and restarts. Each event must become one hook, whose id every duplicate receives.
//! * Quarantine: one request in sixteen is forged, and must stay in the pen.
//! * Rate limits: one tenant exceeds its limit, and its rejected hooks must not be stored.
//! * Filters, on two sources with two sinks each, one of them ordered. A hook must reach exactly the sinks that select it.
//!   A hook that neither selects is archived by one source and discarded by the other.
//! * Pull: the source with lanes named by its clients, and the one that deduplicates for fifty tenants, have pull sinks. Their
//!   consumers crash, stall past their leases and delete late, also with receipts from before a kill.
//!
//! The node runs all three roles. Its bucket is checked with the store: every acked hook is in a catalogued segment or
//! still has its archive obligation, and no refused or quarantined hook is in any segment.
//!
//! The queue is also drained every [`DRAIN_EVERY`] kills. Hooks that are acked, delivered and reclaimed by then are
//! settled: they are removed from the evidence, so that the 200th kill costs no more to check than the 10th. This hides
//! no violation: a settled hook that reappears counts as one that no client sent, and reuse of a settled id or seq is
//! still detected.
//!
//! SIGKILL cannot detect a missing fsync, because written data stays in the page cache. `cut_every_op` covers that.

use std::time::{Duration, Instant};

use ankusa_drills_replay::Rng;
use tokio::time::sleep;

use crate::harness::archive::{self, BucketReader};
use crate::harness::consumers::Consumers;
use crate::harness::drill::{CannotInject, DrillOptions, Report};
use crate::harness::load::LoadPlan;
use crate::harness::mixed::MixedStage;
use crate::harness::node::limits;
use crate::harness::scratch::Scratch;
use crate::harness::stage::{on_a_runtime, stop};

/// Default number of cycles.
const CYCLES: u64 = 20;

/// Concurrent clients.
const CLIENTS: usize = 32;

/// Delay from the start of the load to the kill, in milliseconds.
const KILL_AFTER_MS: std::ops::Range<u64> = 50..800;

/// Kills between two drains: a backlog builds up over them, and what is drained is settled.
const DRAIN_EVERY: u64 = 8;

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let (started, scratch) = (Instant::now(), Scratch::on_disk()?);
        let (data_dir, bucket) = (scratch.subdirectory("data")?, scratch.subdirectory("bucket")?);
        let plan = LoadPlan::with_repeats(options.seed).with_forgeries().with_filters();
        let reader = BucketReader::of_directory(&bucket);
        let mut stage = MixedStage::new("kill9", plan, &scratch, &data_dir, reader).await?;
        stage.setup =
            stage.setup.with_config(&limits())?.with_config(&archive::in_directory(&bucket))?;
        let consumers = Consumers::start(options.seed, &stage.journal)?;
        stage.setup = stage.setup.with_config(&consumers.config())?;
        let mut rng = Rng::new(options.seed);
        let mut cycles = 0;
        while goes_on(options, cycles, started) {
            cycles += 1;
            let Some(node) = stage.start(&format!("start {cycles}")).await? else { break };
            if cycles % DRAIN_EVERY == 0 {
                let place = format!("drained after kill {}", cycles - 1);
                stage.drain_and_settle(&node, &place).await?;
            }
            let load = stage.load(CLIENTS);
            let after_ms = KILL_AFTER_MS.start + rng.below(KILL_AFTER_MS.end - KILL_AFTER_MS.start);
            sleep(Duration::from_millis(after_ms)).await;
            node.kill()?;
            load.stop().await;
            stage.archive.read().await?;
            stage.judge_files(&format!("after kill {cycles}"));
        }
        if let Some(node) = stage.start("the last start").await? {
            stage.drain_and_settle(&node, "after the drain").await?;
            stop(node, &mut stage.report, "at the end").await?;
        }
        consumers.stop(&mut stage.report).await?;
        stage.report.count("held", stage.journal.tally().held);
        stage.report.count("claimed_when_killed", stage.claimed);
        let mut report = stage.conclude(cycles);
        scratch.keep_evidence(options, &mut report);
        Ok(report)
    })
}

fn goes_on(options: &DrillOptions, cycles: u64, started: Instant) -> bool {
    match (options.cycles, options.lasting) {
        (Some(wanted), _) => cycles < wanted,
        (None, Some(lasting)) => started.elapsed() < lasting,
        (None, None) => cycles < CYCLES,
    }
}
