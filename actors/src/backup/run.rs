//! One backup run.
//!
//! 1. Check that the store is current in its home target, which is normally the primary.
//! 2. End here if the store is idle and every target still has the last backup. A store is idle once all kept backups have
//!    its present data, so that deleted hooks and replaced secrets leave the targets as they do on a busy node.
//! 3. Take a checkpoint, and check and hash its new [files](super::files).
//! 4. For each target, home first: upload the files that it lacks and the manifest, create the record, write `LATEST`, and
//!    purge.
//!
//! The outage of one target fails the run, but only after the other has its backup.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::actor::BackupArgs;
use super::clock::record_known_time;
use super::commit::Admitted;
use super::files::Files;
use super::publish::Published;
use super::retention::{HOUR_MS, Retention};
use super::standing::Identity;
use super::upload::Destination;
use super::{Access, BackupError, Progress, RunReport, Target, TargetName};
use crate::model::backup::{BackupId, Manifest};
use crate::model::ops::STORE_FORMAT;
use crate::ports::Checkpoint;
use crate::spans;
use crate::store::Changes;

/// The most consecutive backups without a flush. Each uploads the entire WAL again.
const MAX_UNFLUSHED: usize = 9;

/// The reason for a run. A later one includes the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// Uploads nothing if the store is idle.
    #[default]
    Scheduled,
    /// The node needs a backup of its present state.
    Needed,
    /// The backup counts as a scheduled one.
    Requested,
    /// Makes the store current, whichever store is current now.
    TakeOver,
}

/// Performs runs, and remembers what makes the next one cheaper. A run can be cancelled at any await.
pub(super) struct Uploader {
    pub(super) args: BackupArgs,
    /// The random bits of all its ids.
    pub(super) writer_bits: u128,
    pub(super) last_id: Option<BackupId>,
    pub(super) destinations: BTreeMap<TargetName, Destination>,
    pub(super) files: Files,
    /// The least time for which the backup of this run is kept.
    pub(super) keep: Option<Duration>,
    /// The longest wait for a target's state while another target follows.
    pub(super) patience: Option<Duration>,
    /// The targets that count as unreachable without an attempt.
    pub(super) unresponsive: Vec<TargetName>,
    /// Whether this run has reached a target.
    pub(super) has_published: bool,
    /// The store's next seq before the first run.
    pub(super) first_seq: Option<u64>,
    complete: Option<Complete>,
}

/// The last backup that reached every target.
#[derive(Clone, Copy)]
struct Complete {
    report: RunReport,
    created_at_ms: u64,
    /// The state of the store before its checkpoint, and the number of consecutive scheduled, flushed backups of that state.
    changes: Changes,
    repeats: usize,
    next_seq: u64,
    /// The number of consecutive backups that did not require a flush.
    unflushed: usize,
    /// See [`Published::has_periods`].
    has_periods: bool,
    /// The size of the store's files. A compaction frees space without a write.
    disk_bytes: u64,
}

impl Complete {
    /// Whether the store has shrunk by a quarter.
    const fn exceeds(&self, disk_bytes: u64) -> bool {
        disk_bytes < self.disk_bytes / 4 * 3
    }

    const fn is_in_hour_of(&self, at_ms: u64) -> bool {
        self.created_at_ms / HOUR_MS == at_ms / HOUR_MS
    }
}

impl Uploader {
    pub(super) fn new(args: BackupArgs) -> Self {
        Self {
            writer_bits: args.entropy.bits(),
            last_id: None,
            destinations: BTreeMap::new(),
            files: Files::default(),
            keep: None,
            patience: None,
            unresponsive: Vec::new(),
            has_published: false,
            first_seq: args.source.next_seq().ok(),
            complete: None,
            args,
        }
    }

    pub(super) async fn run(&mut self, purpose: Purpose) -> Result<RunReport, BackupError> {
        self.has_published = false;
        let result = spans::run(spans::backup(), self.back_up(purpose)).await;
        self.args.handle.standing.send_modify(|it| it.corrupt.clone_from(&self.files.corrupt));
        result
    }

    pub(super) fn retention(&self) -> Retention {
        let at_boot = Retention { keep: self.args.settings.keep, days: self.args.handle.keep_days };
        self.args
            .source
            .store
            .lifetime(at_boot, |it| Retention { keep: it.backup_count, days: it.backup_days })
    }

    async fn back_up(&mut self, purpose: Purpose) -> Result<RunReport, BackupError> {
        let BackupArgs { source, entropy, clock, handle, .. } = self.args.clone();
        handle.progress.send_replace(Progress::default());
        let run = handle.begin_run();
        let mut identity = Identity::read(&source.store, source.store_id(&*entropy).await?)?;
        let mut targets: Vec<_> = handle.targets().iter().collect();
        targets.sort_by_key(|target| target.name != identity.home());
        if targets.is_empty() {
            return Err(BackupError::Interrupted("backups are disabled"));
        }
        handle.resume(&identity.lineage);
        self.find_base(&mut identity).await?;
        let (began, began_ms) = (Instant::now(), clock.now_ms());
        let idle = if purpose == Purpose::Scheduled { self.idle_since().await } else { None };
        let report = match idle {
            Some(last) if self.is_everywhere(last.id, &targets).await => {
                RunReport { uploaded_bytes: 0, taken_at: began, took: began.elapsed(), ..last }
            }
            Some(_) | None => self.publish_all(&mut identity, &targets, purpose, run).await?,
        };
        source.record_success(began_ms).await;
        spans::describe(|span| {
            span.text("ankusa.backup.id", report.id);
            span.count("ankusa.bytes", report.uploaded_bytes);
        });
        Ok(report)
    }

    /// Returns the last backup if another one would add nothing, and let the purge remove nothing of note.
    async fn idle_since(&self) -> Option<RunReport> {
        let (last, store) = (self.complete?, &self.args.source.store);
        let has_shrunk = last.exceeds(store.stats().await.ok()?.disk_bytes);
        let is_unchanged = last.changes == store.changes() && !has_shrunk;
        // Only a new hourly or daily backup expires an old one.
        let is_new_hour =
            self.retention().days.is_some() && !last.is_in_hour_of(self.args.clock.now_ms());
        (is_unchanged && !is_new_hour && last.repeats >= self.retention().keep)
            .then_some(last.report)
    }

    /// Whether the backup after `last` may upload the WAL, which is one object, in place of a new table per column family.
    ///
    /// A WAL still has the deleted hooks, so only a backup that soon expires may: hooks keep arriving, and the hourly
    /// and daily backups exist already.
    fn may_skip_flush(&self, last: &Complete, purpose: Purpose, now_ms: u64) -> bool {
        purpose == Purpose::Scheduled
            && !*self.args.stopping.borrow()
            && self.args.source.next_seq().is_ok_and(|seq| seq != last.next_seq)
            && last.repeats <= 1
            && last.has_periods
            && last.is_in_hour_of(now_ms)
            && last.unflushed < MAX_UNFLUSHED
    }

    /// Whether `id` is complete and the latest in every target, and no other store has taken over.
    async fn is_everywhere(&mut self, id: BackupId, targets: &[&Target]) -> bool {
        for target in targets {
            let Ok(head) = self.head(target).await else { return false };
            let is_recorded = head.record.as_ref().is_some_and(|it| it.token == id);
            let is_unrecorded = head.unrecorded().is_some()
                && self.args.handle.is_denied(target.name, Access::Records);
            let (destination, now_ms) =
                (&self.destinations[&target.name], self.args.clock.retention_ms());
            let is_latest = head.pointer == Some(id)
                && (is_recorded || is_unrecorded)
                && destination.held_until_ms.is_none_or(|until_ms| now_ms < until_ms);
            let is_intact = |objects| destination.is_intact(id, &objects);
            if !is_latest || !target.objects().await.is_ok_and(is_intact) {
                return false;
            }
        }
        true
    }

    async fn publish_all(
        &mut self,
        identity: &mut Identity,
        targets: &[&Target],
        purpose: Purpose,
        run: u64,
    ) -> Result<RunReport, BackupError> {
        let BackupArgs { source, clock, archive_node, writer, .. } = self.args.clone();
        let (is_forced, earlier) = (purpose == Purpose::TakeOver, self.complete.take());
        let mut outage = None;
        let (targets, admitted) =
            self.first_admitted(identity, targets, is_forced, &mut outage).await?;
        record_known_time(&source.store, &*clock).await?;
        let (taken_at, created_at_ms) = (Instant::now(), clock.now_ms());
        let (changes, intake_offset) = (source.store.changes(), source.intake_offset()?);
        let recent = earlier.filter(|last| self.may_skip_flush(last, purpose, created_at_ms));
        let unflushed = recent.map_or(0, |last| last.unflushed + 1);
        let (checkpoint, next_seq) = source.take(unflushed == 0).await?;
        let disk_bytes = source.store.stats().await.map_or(0, |stats| stats.disk_bytes);
        let mut manifest = Manifest {
            id: self.next_id(identity, &admitted.head),
            created_at_ms,
            store_id: Some(identity.store_id.clone()),
            writer: Some(writer),
            format_version: Some(STORE_FORMAT),
            intake_offset,
            next_seq: Some(next_seq),
            archive_node,
            files: Vec::new(),
        };
        let checkpoint_bytes = checkpoint.values().map(|file| file.bytes()).sum();
        let upload = async {
            manifest.files = self.files.describe(&*targets[0].cpu, &checkpoint).await?;
            self.publish_each(
                identity,
                (targets, admitted),
                (&manifest, &checkpoint),
                (purpose, run),
                outage,
            )
            .await
        };
        let Published { bytes: uploaded_bytes, is_scheduled, has_periods } = tokio::select! {
            biased;
            uploaded = upload => uploaded,
            () = source.must_release(checkpoint_bytes) => Err(BackupError::Interrupted(
                "the store's disk is nearly full, so the checkpoint was released",
            )),
        }?;
        let listed = self.destinations.values().flat_map(|it| it.backups.iter().copied());
        identity.lineage.ancestors.forget_unlisted(listed);
        identity.save(&source.store).await?;
        let (id, files, bytes) = (manifest.id, manifest.files.len(), manifest.bytes());
        let took = taken_at.elapsed();
        let report = RunReport { id, files, bytes, uploaded_bytes, taken_at, took };
        let earlier = earlier.filter(|it| it.changes == changes && !it.exceeds(disk_bytes));
        let repeats = earlier.map_or(0, |earlier| earlier.repeats)
            + usize::from(is_scheduled && unflushed == 0);
        self.complete = Some(Complete {
            report,
            created_at_ms,
            changes,
            repeats,
            next_seq,
            unflushed,
            has_periods,
            disk_bytes,
        });
        Ok(report)
    }

    /// `admitted` is of the first target. `outage` is the error of a target that the run has passed.
    async fn publish_each(
        &mut self,
        identity: &mut Identity,
        (targets, admitted): (&[&Target], Admitted),
        backup: (&Manifest, &Checkpoint),
        (purpose, run): (Purpose, u64),
        mut outage: Option<BackupError>,
    ) -> Result<Published, BackupError> {
        let (mut admitted, is_forced) = (Some(admitted), purpose == Purpose::TakeOver);
        let mut all = Published { bytes: 0, is_scheduled: true, has_periods: true };
        for target in targets {
            let published = async {
                let admitted = match admitted.take() {
                    Some(admitted) => admitted,
                    None => self.admit(identity, target, is_forced).await?,
                };
                self.prove(identity, target, &admitted, backup.0, is_forced).await?;
                self.publish(identity, target, admitted, backup, (purpose, run)).await
            };
            match published.await {
                Ok(Published { bytes, is_scheduled, has_periods }) => {
                    all.bytes += bytes;
                    all.is_scheduled &= is_scheduled;
                    all.has_periods &= has_periods;
                }
                Err(error) => {
                    self.pass_outage(identity, target, (error, is_forced), &mut outage).await?
                }
            }
        }
        outage.map_or(Ok(all), Err)
    }
}
