//! A power cut at every file operation of a restore and its archive reconcile.
//!
//! The backup is behind the archive, and has obligations that later segments settle. Two boots are recorded: one on an empty
//! volume, and one on an interrupted download, which it must clear first. Every distinct image of every cut is checked:
//!
//! * With `CURRENT`, the database opens and contains the backup. Without the marker, it is also reconciled.
//! * Without `CURRENT`, there are no database files unless there is a marker.
//!
//! A real node then boots on each image, or on a sample of `--cycles`, and must end with a complete, reconciled store.

use std::collections::BTreeSet;
use std::time::Instant;

use ankusa_drills_check::{Bucket, Digest};
use ankusa_drills_replay::{Disk, Image, Mirror, Op, Policy, decode};
use serde_json::json;

use crate::harness::archive::routes::job;
use crate::harness::archive::{self, BucketReader};
use crate::harness::backup::restored::Backup;
use crate::harness::backup::target::Target;
use crate::harness::backup::{self, MARKER};
use crate::harness::control;
use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report, Verdict};
use crate::harness::node::store_below;
use crate::harness::reader::Reader;
use crate::harness::recorded::images::{NAME_RULE, Shot};
use crate::harness::recorded::recorder::Recorder;
use crate::harness::recorded::timeline::Cut;
use crate::harness::scratch::Scratch;
use crate::harness::stage::{Stage, on_a_runtime};

/// The hooks in each step of filling the store.
const HOOKS: u64 = 40;

/// The store directory, relative to an image.
const STORE: &str = "default/store/";

struct Drill {
    stage: Stage,
    recorder: Recorder,
    backup: Backup,
    bucket: Bucket,
}

/// A recorded boot, up to the last operation that is cut.
struct Recording<'a> {
    name: &'static str,
    base: Disk,
    ops: Vec<Op<'a>>,
}

/// Runs the drill.
///
/// # Errors
/// The drill could not inject its faults.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    control::calibrate(options.seed)?;
    on_a_runtime(async {
        let mut drill = Drill::fill(options).await?;
        let root = drill.recorder.root().display().to_string();
        let base = Disk::new(&root, NAME_RULE);
        let log = drill.record(&base).await?;
        let ops = decode(&log).or_cannot("read the operation log")?;
        let first = Recording { name: "first restore", base, ops };

        let disk = first.disk_at(downloaded_at(&first.ops)?)?;
        let interrupted = disk.image(Policy::KeepAll, &mut drill.stage.rng);
        let base = Disk::holding(&interrupted, &root, NAME_RULE);
        let log = drill.record(&base).await?;
        let mut ops = decode(&log).or_cannot("read the operation log")?;
        // The remaining operations repeat those of the first restore.
        ops.truncate(downloaded_at(&ops)? + 1);
        let second = Recording { name: "second restore", base, ops };

        let mut images = Vec::new();
        for recording in [&first, &second] {
            images.extend(drill.check_images(recording)?.into_iter().map(|shot| (recording, shot)));
        }
        drill.stage.report.count("operations", first.ops.len() + second.ops.len());
        drill.stage.report.count("images", images.len());
        let (began, mut boots) = (Instant::now(), 0);
        while !images.is_empty()
            && drill.stage.report.verdict == Verdict::Pass
            && options.cycles.is_none_or(|cycles| boots < cycles)
            && options.lasting.is_none_or(|lasting| began.elapsed() < lasting)
        {
            let (recording, shot) = images.swap_remove(drill.stage.rng.up_to(images.len() - 1));
            drill.boot(recording, shot).await?;
            boots += 1;
        }
        Ok(drill.stage.conclude(boots))
    })
}

/// Returns the position of the operation that first gives the store a `CURRENT`.
fn downloaded_at(ops: &[Op<'_>]) -> Result<usize, CannotInject> {
    let position = ops.iter().position(|op| {
        matches!(op, Op::Create { path, .. } | Op::Rename { to: path, .. } if path.ends_with("/CURRENT"))
    });
    position.ok_or_else(|| CannotInject("the recorder did not see the restore".to_owned()))
}

impl Recording<'_> {
    fn disk_at(&self, end: usize) -> Result<Disk, CannotInject> {
        let mut disk = self.base.clone();
        let replayed = self.ops.iter().take(end).try_for_each(|op| disk.apply(op));
        replayed.or_cannot("replay the recording")?;
        Ok(disk)
    }
}

impl Drill {
    /// Creates the backup and the archive. No node delivers, and none archives unless requested, so that the archive
    /// stays unchanged while nodes restore.
    async fn fill(options: &DrillOptions) -> Result<Self, CannotInject> {
        let scratch = Scratch::in_memory()?;
        let recorder = Recorder::new(&scratch)?;
        let mut stage =
            Stage::new("restore_crash", options, scratch, recorder.root(), 0..1).await?;
        let (segments, backups) = (stage.subdirectory("bucket")?, stage.subdirectory("backups")?);
        let config = json!({
            "node": {"roles": ["edge", "storage"]},
            "intake": {"node_id": archive::NODE},
            "storage": {"interval_ms": 0},
        });
        for patch in [config, archive::in_directory(&segments), backup::on_request(&backups)] {
            stage.setup = stage.setup.clone().with_config(&patch)?;
        }
        let node = stage.setup.start().await.or_cannot("start the node")?;
        for (flushes, backs_up) in [(true, true), (false, true), (true, false), (true, false)] {
            stage.send(4, HOOKS).await;
            if flushes {
                job(&node, "flush").await?.or_cannot("flush the archive")?;
            }
            if backs_up {
                backup::take(&node).await?;
            }
        }
        node.kill()?;
        backup::copy_directory(&backups, &stage.subdirectory("genuine")?)
            .or_cannot("copy the backups")?;
        let target = Target::of_directory(&backups)?;
        let backup = Backup::of(target.dump(&target.latest().await?).await?);
        let mut archive = BucketReader::of_directory(&segments);
        archive.read().await?;
        Ok(Self { stage, recorder, backup, bucket: archive.bucket })
    }

    /// Records a boot on a disk until the node is ready. Returns the operation log.
    async fn record(&mut self, base: &Disk) -> Result<Vec<u8>, CannotInject> {
        let image = base.image(Policy::KeepAll, &mut self.stage.rng);
        self.show(&image)?;
        self.reset_backups()?;
        let setup = self.stage.setup.clone().with_environment(self.recorder.environment());
        backup::boot(&setup).await?.or_cannot("restore under the recorder")?.kill()?;
        let log = self.recorder.read_log()?;
        std::fs::remove_file(self.recorder.log()).or_cannot("remove the operation log")?;
        Ok(log)
    }

    /// Undoes the takeover and the backups of the previous boot.
    fn reset_backups(&self) -> Result<(), CannotInject> {
        let (genuine, backups) =
            (self.stage.subdirectory("genuine")?, self.stage.subdirectory("backups")?);
        backup::copy_directory(&genuine, &backups).or_cannot("reset the backups")
    }

    /// Replaces the node's volume with an image.
    fn show(&self, image: &Image<'_>) -> Result<usize, CannotInject> {
        let shown = Mirror::new(self.recorder.root()).and_then(|mut mirror| mirror.show(image));
        shown.or_cannot("build an image")
    }

    /// Checks the distinct images of a recording without a node, and returns them.
    fn check_images(&mut self, recording: &Recording<'_>) -> Result<Vec<Shot>, CannotInject> {
        let DrillOptions { seed, stride, .. } = self.stage.options;
        let stride = stride.and_then(|stride| usize::try_from(stride).ok()).unwrap_or(1).max(1);
        let reader = Reader::new(&self.stage.subdirectory("logs")?);
        let mut disk = recording.base.clone();
        let (mut seen, mut shots) = (BTreeSet::new(), Vec::new());
        for (end, op) in (1_usize..).zip(&recording.ops) {
            disk.apply(op).or_cannot("replay the recording")?;
            for policy in Policy::ALL.into_iter().filter(|_| end.is_multiple_of(stride)) {
                let shot = Shot { cut: Cut { begin: end, end }, policy, draw: 0 };
                let image = disk.image(policy, &mut shot.rng(seed));
                let files =
                    image.paths().map(|path| (path.to_owned(), image.file(path).map(Digest::of)));
                if seen.insert(Vec::from_iter(files)) {
                    self.check_image(&image, &reader, &place(recording, shot))?;
                    shots.push(shot);
                }
            }
        }
        Ok(shots)
    }

    fn check_image(
        &mut self,
        image: &Image<'_>,
        reader: &Reader,
        place: &str,
    ) -> Result<(), CannotInject> {
        let names: Vec<&str> = image.paths().filter_map(|path| path.strip_prefix(STORE)).collect();
        if !names.contains(&"CURRENT") {
            let of_database = |name: &&&str| {
                name.starts_with("MANIFEST-")
                    || [".sst", ".blob", ".log"].iter().any(|suffix| name.ends_with(suffix))
            };
            if let Some(name) = names.iter().find(of_database).filter(|_| !names.contains(&MARKER))
            {
                let finding = format!("{place}: {name} without CURRENT or {MARKER}");
                self.stage.report.violated_as("I9", finding);
            }
            return Ok(());
        }
        self.show(image)?;
        let report = &mut self.stage.report;
        match reader.dump_to_damage(&store_below(self.recorder.root())) {
            Ok(dump) => {
                self.backup.check_contained(&dump, &[], place, report);
                if !names.contains(&MARKER) {
                    self.backup.check_reconciled(&dump, &self.bucket, place, report);
                }
            }
            Err(error) => report.violated_as("I9", format!("{place}: {error}")),
        }
        Ok(())
    }

    /// Boots a node on an image and checks the store that it serves.
    async fn boot(&mut self, recording: &Recording<'_>, shot: Shot) -> Result<(), CannotInject> {
        let disk = recording.disk_at(shot.cut.end)?;
        self.show(&disk.image(shot.policy, &mut shot.rng(self.stage.options.seed)))?;
        self.reset_backups()?;
        let place = format!("{}, node restarted", place(recording, shot));
        let Stage { setup, report, .. } = &mut self.stage;
        match backup::boot(setup).await? {
            Ok(node) => {
                let dump = node.dump().await?;
                self.backup.check_contained(&dump, &[], &place, report);
                self.backup.check_reconciled(&dump, &self.bucket, &place, report);
                if setup.store().join(MARKER).exists() {
                    report.violated_as("I9", format!("{place}: ready with {MARKER} in place"));
                }
            }
            Err(reason) => report.violated_as("I9", format!("{place}: {reason}")),
        }
        Ok(())
    }
}

fn place(recording: &Recording<'_>, shot: Shot) -> String {
    format!("{}, {}", recording.name, shot.place())
}
