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
use super::commit::AdmittedTarget;
use super::files::FileChecks;
use super::publish::{NewBackup, Publication};
use super::retention::{BackupRetention, HOUR_MS};
use super::standing::StoreIdentity;
use super::upload::Destination;
use super::{BackupError, CheckpointSource, Progress, RunReport, Target, TargetAccess, TargetName};
use crate::model::backup::{BackupId, Manifest};
use crate::model::ops::STORE_FORMAT;
use crate::ports::Checkpoint;
use crate::spans;
use crate::store::Changes;

/// The most consecutive backups without a flush. Each uploads the entire WAL again.
const MAX_UNFLUSHED: usize = 9;

/// The reason for a run. A later one includes the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RunPurpose {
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

impl RunPurpose {
    fn is_forced(self) -> bool {
        self == Self::TakeOver
    }
}

/// Performs runs, and remembers what makes the next one cheaper. A run can be cancelled at any await.
pub(super) struct Uploader {
    pub(super) args: BackupArgs,
    /// The random bits of all its ids.
    pub(super) writer_bits: u128,
    pub(super) last_id: Option<BackupId>,
    pub(super) destinations: BTreeMap<TargetName, Destination>,
    pub(super) files: FileChecks,
    /// The least time for which the backup of this run is kept.
    pub(super) keep: Option<Duration>,
    /// The longest wait for a target's state while another target follows.
    pub(super) admit_timeout: Option<Duration>,
    /// The targets that count as unreachable without an attempt.
    pub(super) unresponsive: Vec<TargetName>,
    /// Whether this run has reached a target.
    pub(super) has_published: bool,
    /// The store's next seq before the first run.
    pub(super) first_seq: Option<u64>,
    complete: Option<CompleteBackup>,
}

/// The last backup that reached every target.
#[derive(Clone, Copy)]
struct CompleteBackup {
    report: RunReport,
    created_at_ms: u64,
    /// The state of the store before its checkpoint.
    changes: Changes,
    /// The number of consecutive scheduled, flushed backups of that state.
    repeats: usize,
    next_seq: u64,
    /// The number of consecutive backups that did not require a flush.
    unflushed: usize,
    /// See [`Publication::has_periods`].
    has_periods: bool,
    /// The size of the store's files. A compaction frees space without a write.
    disk_bytes: u64,
}

impl CompleteBackup {
    /// Whether the store has had no write since this backup, and has not shrunk by a quarter.
    fn is_up_to_date(&self, changes: Changes, disk_bytes: u64) -> bool {
        self.changes == changes && disk_bytes >= self.disk_bytes / 4 * 3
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
            files: FileChecks::default(),
            keep: None,
            admit_timeout: None,
            unresponsive: Vec::new(),
            has_published: false,
            first_seq: args.source.next_seq().ok(),
            complete: None,
            args,
        }
    }

    pub(super) async fn run(&mut self, purpose: RunPurpose) -> Result<RunReport, BackupError> {
        self.has_published = false;
        let result = spans::run(spans::backup(), self.back_up(purpose)).await;
        self.args
            .publisher
            .standing
            .send_modify(|standing| standing.corrupt.clone_from(&self.files.corrupt));
        result
    }

    pub(super) fn retention(&self) -> BackupRetention {
        let lifetimes = self.args.lifetimes.borrow();
        BackupRetention { keep: lifetimes.backup_count, days: lifetimes.backup_days }
    }

    pub(super) fn destination(&mut self, target: TargetName) -> &mut Destination {
        self.destinations.entry(target).or_default()
    }

    async fn back_up(&mut self, purpose: RunPurpose) -> Result<RunReport, BackupError> {
        let BackupArgs { source, entropy, clock, handle, publisher, .. } = self.args.clone();
        publisher.progress.send_replace(Progress::default());
        let run_number = publisher.begin_run();

        let store_id = source.store_id(&*entropy).await?;
        let mut identity = StoreIdentity::read(&source.store, store_id)?;
        // The home target first: `false` sorts before `true`.
        let mut targets: Vec<_> = handle.targets().iter().collect();
        targets.sort_by_key(|target| target.name != identity.home());
        if targets.is_empty() {
            return Err(BackupError::Interrupted("backups are disabled"));
        }
        publisher.resume(&identity.lineage, handle.targets());
        self.find_base(&mut identity).await?;

        let began = Instant::now();
        let began_ms = clock.now_ms();
        let report = if purpose == RunPurpose::Scheduled
            && let Some(last) = self.last_if_idle().await
            && self.is_everywhere(last.id, &targets).await
        {
            RunReport { uploaded_bytes: 0, taken_at: began, took: began.elapsed(), ..last }
        } else {
            self.publish_all(&mut identity, &targets, purpose, run_number).await?
        };

        source.record_success(began_ms).await;
        spans::describe(|span| {
            span.text("ankusa.backup.id", report.id);
            span.count("ankusa.bytes", report.uploaded_bytes);
        });
        Ok(report)
    }

    /// Returns the last backup if another one would add nothing, and let the purge remove nothing of note.
    async fn last_if_idle(&self) -> Option<RunReport> {
        let last = self.complete?;
        let store = &self.args.source.store;
        let disk_bytes = store.stats().await.ok()?.disk_bytes;
        let is_unchanged = last.is_up_to_date(store.changes(), disk_bytes);
        // Only a new hourly or daily backup expires an old one.
        let is_new_hour =
            self.retention().days.is_some() && !last.is_in_hour_of(self.args.clock.now_ms());

        let is_idle = is_unchanged && !is_new_hour && last.repeats >= self.retention().keep;
        if is_idle { Some(last.report) } else { None }
    }

    /// Whether the backup after `last` may upload the WAL, which is one object, in place of a new table per column family.
    ///
    /// A WAL still has the deleted hooks, so only a backup that soon expires may: hooks keep arriving, and the hourly
    /// and daily backups exist already.
    fn may_skip_flush(&self, last: &CompleteBackup, purpose: RunPurpose, now_ms: u64) -> bool {
        purpose == RunPurpose::Scheduled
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
            let is_recorded = head.record.as_ref().is_some_and(|record| record.token == id);
            let cannot_be_recorded = head.unrecorded().is_some()
                && self.args.handle.is_denied(target.name, TargetAccess::Records);
            let is_latest = head.pointer == Some(id) && (is_recorded || cannot_be_recorded);

            // Only the purge after a new backup deletes one whose hold has ended.
            let destination = &self.destinations[&target.name];
            let now_ms = self.args.clock.retention_ms();
            let has_hold_ended =
                destination.held_until_ms.is_some_and(|until_ms| now_ms >= until_ms);
            if !is_latest || has_hold_ended {
                return false;
            }

            let Ok(objects) = target.objects().await else { return false };
            if !destination.is_intact(id, &objects) {
                return false;
            }
        }
        true
    }

    /// Takes a checkpoint, and publishes it to every target.
    async fn publish_all(
        &mut self,
        identity: &mut StoreIdentity,
        targets: &[&Target],
        purpose: RunPurpose,
        run_number: u64,
    ) -> Result<RunReport, BackupError> {
        let BackupArgs { source, clock, archive_node, writer, .. } = self.args.clone();
        // If this run fails, the next one must not count as idle.
        let previous = self.complete.take();

        // A store that no target admits takes no checkpoint.
        let mut outage = None;
        let (targets, admitted) =
            self.first_admitted(identity, targets, purpose.is_forced(), &mut outage).await?;

        // These values are read first, so that the checkpoint has at least what they describe.
        record_known_time(&source.store, &*clock).await?;
        let taken_at = Instant::now();
        let created_at_ms = clock.now_ms();
        let changes = source.store.changes();
        let intake_offset = source.intake_offset()?;

        let unflushed = match &previous {
            Some(last) if self.may_skip_flush(last, purpose, created_at_ms) => last.unflushed + 1,
            Some(_) | None => 0,
        };
        let must_flush = unflushed == 0;
        let (checkpoint, next_seq) = source.take(must_flush).await?;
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

        let upload = async {
            manifest.files = self.files.describe(&*targets[0].cpu, &checkpoint).await?;
            let backup =
                NewBackup { manifest: &manifest, checkpoint: &checkpoint, purpose, run_number };
            self.publish_each(identity, targets, admitted, backup, outage).await
        };
        let published = tokio::select! {
            biased;
            published = upload => published?,
            error = await_full_disk(&source, &checkpoint) => return Err(error),
        };
        self.forget_purged_ancestors(identity).await?;

        let report = report_of(&manifest, published.uploaded_bytes, taken_at);
        let mut repeats = match previous {
            Some(last) if last.is_up_to_date(changes, disk_bytes) => last.repeats,
            Some(_) | None => 0,
        };
        if published.is_scheduled && must_flush {
            repeats += 1;
        }
        self.complete = Some(CompleteBackup {
            report,
            created_at_ms,
            changes,
            repeats,
            next_seq,
            unflushed,
            has_periods: published.has_periods,
            disk_bytes,
        });
        Ok(report)
    }

    async fn forget_purged_ancestors(
        &mut self,
        identity: &mut StoreIdentity,
    ) -> Result<(), BackupError> {
        let listed =
            self.destinations.values().flat_map(|destination| destination.backups.iter().copied());
        identity.lineage.ancestors.forget_unlisted(listed);
        Ok(identity.save(&self.args.source.store).await?)
    }

    /// `first_admitted` is of the first target. `outage` is the error of a target that the run has skipped.
    async fn publish_each(
        &mut self,
        identity: &mut StoreIdentity,
        targets: &[&Target],
        first_admitted: AdmittedTarget,
        backup: NewBackup<'_>,
        mut outage: Option<BackupError>,
    ) -> Result<Publication, BackupError> {
        let is_forced = backup.purpose.is_forced();
        let mut admitted = Some(first_admitted);
        let mut total = Publication { uploaded_bytes: 0, is_scheduled: true, has_periods: true };
        for target in targets {
            match self.admit_and_publish(identity, target, admitted.take(), backup).await {
                Ok(published) => {
                    total.uploaded_bytes += published.uploaded_bytes;
                    total.is_scheduled &= published.is_scheduled;
                    total.has_periods &= published.has_periods;
                }
                Err(error) => {
                    self.continue_after(error, identity, target, is_forced, &mut outage).await?
                }
            }
        }

        match outage {
            Some(error) => Err(error),
            None => Ok(total),
        }
    }

    async fn admit_and_publish(
        &mut self,
        identity: &mut StoreIdentity,
        target: &Target,
        admitted: Option<AdmittedTarget>,
        backup: NewBackup<'_>,
    ) -> Result<Publication, BackupError> {
        let is_forced = backup.purpose.is_forced();
        let admitted = match admitted {
            Some(admitted) => admitted,
            None => self.admit(identity, target, is_forced).await?,
        };
        self.prove(identity, target, &admitted, backup.manifest, is_forced).await?;
        self.publish(identity, target, &admitted.head, backup).await
    }
}

/// Waits until the store needs the space of `checkpoint`, and returns the error that ends the run.
async fn await_full_disk(source: &CheckpointSource, checkpoint: &Checkpoint) -> BackupError {
    source.must_release(checkpoint.values().map(|file| file.bytes()).sum()).await;
    BackupError::Interrupted("the store's disk is nearly full, so the checkpoint was released")
}

fn report_of(manifest: &Manifest, uploaded_bytes: u64, taken_at: Instant) -> RunReport {
    RunReport {
        id: manifest.id,
        files: manifest.files.len(),
        bytes: manifest.bytes(),
        uploaded_bytes,
        taken_at,
        took: taken_at.elapsed(),
    }
}
