//! Kills and power cuts between the steps of archiving a segment, on one store and one bucket.
//!
//! Each round starts the node under load and lets it archive. In every second round an fsync then fails, so that some
//! hooks get a 503. The bucket stops the node at one of [`POINTS`], where it is killed. For a power cut, its data
//! directory is then rebuilt from the recorder's log without the writes that no fsync covered.
//!
//! After each crash, every acked hook is in a catalogued segment or still has its archive obligation, and no refused hook
//! is in the bucket. A segment or index that is sent again has the same key and bytes. At the end, all acked hooks are
//! archived exactly once, `verify` finds no bad object, and the first and last hook of each segment can be fetched.

use std::time::{Duration, Instant};

use ankusa_drills_check::archive::MANIFEST;
use ankusa_drills_replay::control::Word;
use ankusa_drills_replay::{Disk, Mirror, Policy, decode};
use tokio::time::{sleep, timeout};

use crate::harness::archive::memory_s3::{MemoryS3, Step};
use crate::harness::archive::routes::{Fetched, bad_objects, fetch, job};
use crate::harness::archive::{self, BucketReader};
use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::node::Node;
use crate::harness::recorded::images::NAME_RULE;
use crate::harness::recorded::recorder::Recorder;
use crate::harness::scratch::Scratch;
use crate::harness::stage::{AGAIN_WITHIN, Stage, on_a_runtime};

/// The crash points, each a step of the PUT of a key with this suffix. After the last, the node writes the catalogue row
/// and clears the obligations, and the crash follows within [`AFTER_MANIFEST_MS`].
const POINTS: [(&str, Step); 7] = [
    (".seg", Step::Received),
    (".seg", Step::Stored),
    (".idx", Step::Received),
    (".idx", Step::Stored),
    (MANIFEST, Step::Received),
    (MANIFEST, Step::Stored),
    (MANIFEST, Step::Acknowledged),
];

/// The default number of crashes: every point, with and without a failed fsync, twice.
const CRASHES: u64 = 28;

const CLIENTS: usize = 16;

/// The duration of an fsync, in microseconds. It is long so that a crash usually finds unsynced writes.
const SYNC_DELAY_US: u64 = 10_000;

const AFTER_MANIFEST_MS: std::ops::Range<u64> = 0..25;

const EIO: u64 = 5;

/// Runs the drill.
///
/// # Errors
/// The drill could not inject its faults.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let scratch = Scratch::in_memory()?;
        let recorder = Recorder::new(&scratch)?;
        recorder.set(Word::SyncDelayUs, SYNC_DELAY_US)?;
        recorder.set(Word::SyncErrno, EIO)?;
        let s3 = MemoryS3::start().await?;
        let mut stage =
            Stage::new("archive_crash", options, scratch, recorder.root(), 0..1).await?;
        let setup = stage.setup.clone().with_environment(recorder.environment());
        stage.setup = setup.with_config(&archive::rolling())?.with_config(&s3.config())?;
        stage.archive = Some(BucketReader::of_memory(s3.objects.clone()));
        let mut disk = Disk::new(&recorder.root().display().to_string(), NAME_RULE);
        let (mut crashes, mut power_cuts) = (0, 0);
        for point in POINTS.into_iter().cycle() {
            if !stage.goes_on(crashes, CRASHES) {
                break;
            }
            crashes += 1;
            let policy = if stage.rng.coin() { Policy::KeepAll } else { Policy::DropUnsynced };
            power_cuts += u64::from(policy == Policy::DropUnsynced);
            let place = format!("crash {crashes} at {point:?}, {}", policy.name());
            let Some(node) = stage.start(&place).await? else { return Ok(stage.conclude(crashes)) };
            let failing = (crashes % 2 == 0).then_some(&recorder);
            if !crash(&mut stage, node, &s3, point, failing).await? {
                let stall = format!("{place}: the node did not get there within {AGAIN_WITHIN:?}");
                stage.report.violated_by(stall);
                return Ok(stage.conclude(crashes));
            }
            disk = leave_image(&mut stage, &recorder, disk, policy)?;
            stage.read_bucket().await?;
            stage.judge_files(&place);
        }
        if let Some(node) = stage.start("the last start").await? {
            stage.drain_and_judge(&node, "at the end").await?;
            read_back(&mut stage, &node).await?;
            stage.stop(node, "at the end").await?;
        }
        stage.report.count("power_cuts", power_cuts);
        stage.report.count("objects_sent_again", s3.repeated_puts());
        Ok(stage.conclude(crashes))
    })
}

/// Loads the node and kills it at a point. Returns whether it reached the point.
async fn crash(
    stage: &mut Stage,
    node: Node,
    s3: &MemoryS3,
    (suffix, step): (&'static str, Step),
    failing: Option<&Recorder>,
) -> Result<bool, CannotInject> {
    let reaches = async |suffix, step| timeout(AGAIN_WITHIN, s3.trap(suffix, step)).await.is_ok();
    let load = stage.load(CLIENTS);
    // The segment that the previous crash interrupted is completed first.
    let mut reached = reaches(MANIFEST, Step::Acknowledged).await;
    if let Some(recorder) = failing {
        recorder.set(Word::FailSync, 1)?;
        reached &= stage.acks(Instant::now(), 4 * CLIENTS, AGAIN_WITHIN).await;
    }
    reached = reached && reaches(suffix, step).await;
    let delay =
        if step == Step::Acknowledged { stage.draw_ms(&AFTER_MANIFEST_MS) } else { Duration::ZERO };
    sleep(delay).await;
    node.kill()?;
    load.stop().await;
    Ok(reached)
}

/// Replaces the data directory with what the crash leaves of it, and starts a new log. Returns the new disk.
fn leave_image(
    stage: &mut Stage,
    recorder: &Recorder,
    mut disk: Disk,
    policy: Policy,
) -> Result<Disk, CannotInject> {
    let log = recorder.read_log()?;
    std::fs::remove_file(recorder.log()).or_cannot("remove the operation log")?;
    for op in decode(&log).or_cannot("read the operation log")? {
        disk.apply(&op).or_cannot("replay the recording")?;
    }
    let image = disk.image(policy, &mut stage.rng);
    let shown = Mirror::new(recorder.root()).and_then(|mut mirror| mirror.show(&image));
    shown.or_cannot("build an image")?;
    Ok(Disk::holding(&image, &recorder.root().display().to_string(), NAME_RULE))
}

/// Checks that the node itself can read what it archived.
async fn read_back(stage: &mut Stage, node: &Node) -> Result<(), CannotInject> {
    let Stage { archive: Some(BucketReader { bucket, .. }), report, .. } = stage else {
        return Ok(());
    };
    let verified = job(node, "verify").await?;
    if !verified.as_ref().is_ok_and(|verified| bad_objects(verified).is_empty()) {
        report.violated_as("I8", format!("verify returned {verified:?}"));
    }
    for (id, body) in bucket.segments.keys().flat_map(|stem| archive::ends(bucket, stem)) {
        let fetched = fetch(node, &id).await?;
        if fetched != Fetched::Body(body) {
            report.violated_as("I8", format!("fetching hook {id} returned {fetched:?}"));
        }
    }
    Ok(())
}
