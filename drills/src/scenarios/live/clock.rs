//! Steps the wall clock under load: back an hour, ahead two hours, ahead thirty days, and back to the correct time. Then
//! restarts the node with a wrong clock, and again with the correct one.
//!
//! Monotonic time is unaffected, as when a real clock is set. After each jump, all pending deliveries from before and
//! after it complete at the usual rate. None is stuck until the clock catches up, no hook is deleted before delivery, and
//! no id or seq is reused.

use std::time::{Duration, Instant};

use ankusa_drills_replay::control::Word;
use serde_json::json;
use tokio::time::sleep;

use crate::disks::faults::Faults;
use crate::harness::drill::{CannotInject, DrillOptions, Report};
use crate::harness::node::Node;
use crate::harness::scratch::Scratch;
use crate::harness::stage::{AGAIN_WITHIN, Stage, on_a_runtime};
use crate::harness::timings::millis;

const CLIENTS: usize = 16;

const HOUR_MS: i64 = 3_600_000;

/// Clock offsets from the correct time, in milliseconds.
const JUMPS_MS: [i64; 4] = [-HOUR_MS, 2 * HOUR_MS, 30 * 24 * HOUR_MS, 0];

/// Clock offset during the restart.
const STARTED_AT_MS: i64 = -HOUR_MS;

/// Duration of the load before and after a jump.
const LOADED: Duration = Duration::from_millis(800);

/// Timeout for pending deliveries after a jump. Without a jump they take a second or two.
const DELIVERED_WITHIN: Duration = Duration::from_secs(20);

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let scratch = Scratch::on_disk()?;
        let data_dir = scratch.subdirectory("data")?;
        let faults = Faults::new(&data_dir, scratch.path().join("page"))?;
        let mut stage = Stage::new("clock", options, scratch, &data_dir, 0..20).await?;
        stage.setup = stage
            .setup
            .clone()
            .with_environment(faults.environment())
            .with_config(&json!({"log": {"level": "warning"}}))?;
        let Some(node) = stage.start("the start").await? else { return Ok(stage.conclude(0)) };
        let mut rounds = 0;
        let mut slowest = Duration::ZERO;
        while stage.goes_on(rounds, 1) {
            rounds += 1;
            for to_ms in JUMPS_MS {
                let place = format!("round {rounds}, the clock jumps to {}", told(to_ms));
                match jump(&mut stage, &node, &faults, to_ms, &place).await? {
                    Some(took) => slowest = slowest.max(took),
                    None => return Ok(stage.conclude(rounds)),
                }
            }
        }
        stage.report.count("slowest_drain_after_jump_ms", millis(slowest));
        restart_in_the_past(&mut stage, node, &faults).await?;
        Ok(stage.conclude(rounds))
    })
}

fn told(shift_ms: i64) -> String {
    match shift_ms / HOUR_MS {
        0 => "the right time".to_owned(),
        hours => format!("{hours:+} h"),
    }
}

/// Steps the clock once under load. Returns the time that the queue took to drain, or `None` if it did not.
async fn jump(
    stage: &mut Stage,
    node: &Node,
    faults: &Faults,
    to_ms: i64,
    place: &str,
) -> Result<Option<Duration>, CannotInject> {
    let load = stage.load(CLIENTS);
    sleep(LOADED).await;
    stage.clock_lead_ms = stage.clock_lead_ms.max(to_ms.try_into().unwrap_or(0));
    let jumped = Instant::now();
    faults.set(Word::WallShiftMs, to_ms.cast_unsigned())?;
    stage.takes_hooks_again(place, jumped).await;
    sleep(LOADED).await;
    load.stop().await;
    let began = Instant::now();
    if !node.drain(DELIVERED_WITHIN).await? {
        let status = node.status().await?;
        stage.report.violated_by(format!(
            "{place}: hooks are stranded: {DELIVERED_WITHIN:?} later the node still owes {}",
            status.get("queue").cloned().unwrap_or_default()
        ));
        // Restore the clock to release any deliveries that wait for it, so that the next jump starts with an empty queue.
        faults.set(Word::WallShiftMs, 0)?;
        return Ok(node.drain(DELIVERED_WITHIN / 2).await?.then(|| began.elapsed()));
    }
    let took = began.elapsed();
    stage.drain_and_judge(node, place).await?;
    Ok(Some(took))
}

/// Stops the node with deliveries pending, starts it with the clock in the past, then restarts it at the correct time.
async fn restart_in_the_past(
    stage: &mut Stage,
    node: Node,
    faults: &Faults,
) -> Result<(), CannotInject> {
    let load = stage.load(CLIENTS);
    stage.acks(Instant::now(), 50, AGAIN_WITHIN).await;
    node.kill()?;
    load.stop().await;
    stage.judge_files("killed before the clock is set back");
    for (shift_ms, place) in
        [(STARTED_AT_MS, "started with the clock an hour back"), (0, "started at the right time")]
    {
        faults.set(Word::WallShiftMs, shift_ms.cast_unsigned())?;
        let Some(node) = stage.start(place).await? else { return Ok(()) };
        if !node.drain(DELIVERED_WITHIN).await? {
            stage.report.violated_by(format!(
                "{place}: hooks are stranded: {DELIVERED_WITHIN:?} later the node still owes some"
            ));
        } else {
            stage.drain_and_judge(&node, place).await?;
        }
        stage.stop(node, place).await?;
    }
    Ok(())
}
