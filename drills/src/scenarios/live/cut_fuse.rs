//! Repeatedly cuts the power to a running node on a FUSE file system that drops unsynced writes, and restarts the node on
//! the surviving data.
//!
//! The recorded drills see calls through libc and cut between every two operations. This drill sees everything that
//! reaches the kernel and cuts at random times. The test rig is first validated with a control program that is known to
//! be correct: if that lost a record, the results would be meaningless.

use ankusa_drills_replay::Rng;
use tokio::time::sleep;

use crate::disks::forgetful::Forgetful;
use crate::harness::control;
use crate::harness::drill::{CannotInject, DrillOptions, Report};
use crate::harness::scratch::Scratch;
use crate::harness::stage::{Stage, on_a_runtime};

/// Default number of cuts.
const CUTS: u64 = 10;

/// Number of cuts of the control program.
const TRIALS: u64 = 20;

const CLIENTS: usize = 32;

/// Delay from the start of the load to the cut, in milliseconds.
const AFTER_MS: std::ops::Range<u64> = 50..800;

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let scratch = Scratch::on_disk()?;
        let mut disk = Forgetful::mount(&scratch.subdirectory("disk")?)?;
        let tried = try_out(&mut disk, &scratch, options.seed)?;
        let data_dir = disk.path().join("data");
        let mut stage = Stage::new("cut_fuse", options, scratch, &data_dir, 0..1).await?;
        let (mut cuts, mut forgotten, mut syncs) = (0, 0, 0);
        // Stop at the first violation: further cuts of a store that has lost data show nothing new.
        while stage.report.violations_total == 0 && stage.goes_on(cuts, CUTS) {
            cuts += 1;
            let Some(node) = stage.start(&format!("start {cuts}")).await? else { break };
            let load = stage.load(CLIENTS);
            sleep(stage.draw_ms(&AFTER_MS)).await;
            let cut = disk.cut(stage.rng.draw())?;
            node.kill()?;
            load.stop().await;
            disk.power_on()?;
            forgotten += cut.forgotten;
            syncs = cut.syncs;
            stage.judge_files(&format!("after cut {cuts}"));
        }
        if stage.report.violations_total == 0
            && let Some(node) = stage.start("the last start").await?
        {
            stage.drain_and_judge(&node, "after the drain").await?;
            stage.stop(node, "after the drain").await?;
        }
        stage.report.count("control_records_kept", tried);
        stage.report.count("fsyncs", syncs);
        stage.report.count("writes_forgotten", forgotten);
        Ok(stage.conclude(cuts))
    })
}

/// Cuts the power while the control program runs. Returns the number of acked records, all of which survived.
fn try_out(disk: &mut Forgetful, scratch: &Scratch, seed: u64) -> Result<usize, CannotInject> {
    let mut rng = Rng::new(seed.rotate_left(17));
    let mut kept = 0;
    for trial in 0..TRIALS {
        let records = disk.path().join(format!("records-{trial}"));
        let mark = scratch.path().join("control-mark");
        let running = control::start(&records, &mark)?;
        running.wait_for(rng.up_to(control::RECORDS - 1), &mark)?;
        disk.cut(rng.draw())?;
        running.kill()?;
        disk.power_on()?;
        let acknowledged = control::acknowledged(&mark)?;
        control::holds(&records, acknowledged)?;
        kept += acknowledged;
    }
    Ok(kept)
}
