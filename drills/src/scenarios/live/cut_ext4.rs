//! Simulates power cuts on a real ext4: clones the disk of a running node and restarts the node on the clone, whose
//! journal the kernel replays.
//!
//! Every hook acked before the cloning began must be on the clone. Later responses count as not received, because they
//! postdate that disk. The test rig is first validated with a control program that is known to be correct.

use ankusa_drills_replay::Rng;
use tokio::time::sleep;

use crate::disks::snapshots::Snapshots;
use crate::harness::control;
use crate::harness::drill::{CannotInject, DrillOptions, Report};
use crate::harness::scratch::Scratch;
use crate::harness::stage::{Stage, on_a_runtime};

/// Default number of cuts.
const CUTS: u64 = 8;

/// Number of cuts of the control program.
const TRIALS: u64 = 5;

const CLIENTS: usize = 32;

/// Delay from the start of the load to the cut, in milliseconds.
const AFTER_MS: std::ops::Range<u64> = 50..800;

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let scratch = Scratch::in_memory()?;
        let mut disk = Snapshots::mount(&scratch.subdirectory("disk")?)?;
        let tried = try_out(&mut disk, &scratch, options.seed)?;
        let data_dir = disk.path().join("data");
        let mut stage = Stage::new("cut_ext4", options, scratch, &data_dir, 0..1).await?;
        let mut cuts = 0;
        // Stop at the first violation: further cuts of a store that has lost data show nothing new.
        while stage.report.violations_total == 0 && stage.goes_on(cuts, CUTS) {
            cuts += 1;
            let Some(node) = stage.start(&format!("start {cuts}")).await? else { break };
            let load = stage.load(CLIENTS);
            sleep(stage.draw_ms(&AFTER_MS)).await;
            let told = stage.journal.answers();
            let snapshot = disk.take()?;
            node.kill()?;
            load.stop().await;
            stage.journal.back_to(&told);
            disk.put(snapshot)?;
            stage.judge_files(&format!("after cut {cuts}"));
        }
        if stage.report.violations_total == 0
            && let Some(node) = stage.start("the last start").await?
        {
            stage.drain_and_judge(&node, "after the drain").await?;
            stage.stop(node, "after the drain").await?;
        }
        stage.report.count("control_records_kept", tried);
        Ok(stage.conclude(cuts))
    })
}

/// Clones the disk while the control program runs. Returns the number of acked records, all of which survived.
fn try_out(disk: &mut Snapshots, scratch: &Scratch, seed: u64) -> Result<usize, CannotInject> {
    let mut rng = Rng::new(seed.rotate_left(17));
    let mut kept = 0;
    for trial in 0..TRIALS {
        let records = disk.path().join(format!("records-{trial}"));
        let mark = scratch.path().join("control-mark");
        let running = control::start(&records, &mark)?;
        running.wait_for(rng.up_to(control::RECORDS - 1), &mark)?;
        let acknowledged = control::acknowledged(&mark)?;
        let snapshot = disk.take()?;
        running.kill()?;
        disk.put(snapshot)?;
        control::holds(&records, acknowledged)?;
        kept += acknowledged;
    }
    Ok(kept)
}
