//! Publishes a checkpoint to one target: the files, the manifest, the record and `LATEST`. A purge follows.

use bytes::Bytes;
use tokio::time::Instant;
use tracing::warn;

use super::commit::AdmittedTarget;
use super::head::TargetHead;
use super::retention::{Mark, MarkedBackups, Marks};
use super::run::{RunPurpose, Uploader};
use super::standing::{RecordKind, StoreIdentity, behind, could_have_written};
use super::target::{ObjectSizes, backup_ids, manifest_key};
use super::upload::put;
use super::{BackupError, Target, TargetAccess, TargetName};
use crate::model::backup::lineage::Fork;
use crate::model::backup::{BackupId, Manifest, ManifestError};
use crate::model::cf::Cf;
use crate::model::keys::meta::META_SALVAGED;
use crate::model::units::millis;
use crate::ports::{BackupEvent, Checkpoint, Event};

/// The backup that a run publishes to each target.
#[derive(Clone, Copy)]
pub(super) struct NewBackup<'a> {
    /// Its files have no keys yet, because those differ between the targets.
    pub(super) manifest: &'a Manifest,
    pub(super) checkpoint: &'a Checkpoint,
    pub(super) purpose: RunPurpose,
    pub(super) run_number: u64,
}

/// The result of a publication.
pub(super) struct Publication {
    pub(super) uploaded_bytes: u64,
    /// The backup counts as a scheduled one, not as an extra one.
    pub(super) is_scheduled: bool,
    /// The hour and the day of this backup each have their marked backup.
    pub(super) has_periods: bool,
}

impl Uploader {
    /// Compares the checkpoint with a latest backup that no record covers.
    pub(super) async fn prove(
        &mut self,
        identity: &mut StoreIdentity,
        target: &Target,
        admitted: &AdmittedTarget,
        ours: &Manifest,
        is_forced: bool,
    ) -> Result<(), BackupError> {
        let Some(theirs) = &admitted.unproven else { return Ok(()) };
        let first_seq = *self.first_seq.get_or_insert(ours.next_seq.unwrap_or(1));
        if could_have_written(theirs, ours, first_seq) {
            return self.adopt(identity, target, &admitted.head).await;
        }
        if !is_forced {
            return Err(behind(target, theirs.id));
        }
        Ok(self.record_take_over(identity, target).await?)
    }

    /// `before` is the state of the target when it admitted the store.
    pub(super) async fn publish(
        &mut self,
        identity: &mut StoreIdentity,
        target: &Target,
        before: &TargetHead,
        backup: NewBackup<'_>,
    ) -> Result<Publication, BackupError> {
        let args = &self.args.clone();
        let mut manifest = backup.manifest.clone();
        let id = manifest.id;

        // A failed listing prevents the purge, but not the backup.
        let objects = target.objects().await;
        let listed = objects.as_ref().ok();
        let began = Instant::now();
        let mut own = self.own_backups(identity, target, listed).await?;
        self.read_previous(target, before.latest(), identity).await?;
        let marks =
            self.prepare(identity, target, &objects, &own, &mut manifest, backup.purpose)?;

        // The files and the marks precede the manifest, which makes the backup visible.
        let destination = self.destinations.entry(target.name).or_default();
        let upload = destination
            .upload(args, target, listed, &mut manifest, backup.checkpoint, &mut self.files)
            .await?;
        for mark in &marks {
            target.put(&mark.key(id), Bytes::new().into()).await?;
        }
        let head = self.put_manifest(identity, target, before, id, upload.encoded_manifest).await?;

        // The record publishes the backup. Without a record, LATEST does.
        let head = self.commit(identity, target, head, id, RecordKind::Backup, false).await?;
        let is_recorded = head.record.is_some_and(|record| record.token == id);
        if !is_recorded {
            target.put_latest(id).await?;
            self.become_current(identity, target).await?;
        }

        let is_scheduled = !marks.contains(&Mark::Extra);
        let destination = self.destination(target.name);
        destination.published(&manifest);
        if is_scheduled {
            destination.scheduled_at = Some(began);
        }
        self.move_base(identity, target, &manifest).await?;

        // A recorded backup counts without LATEST, so a failure of this write is returned only after the purge.
        let latest_written = if is_recorded { target.put_latest(id).await } else { Ok(()) };
        args.publisher.published_in(target.name, backup.run_number, marks.contains(&Mark::Damaged));
        self.has_published = true;

        own.marks.insert(id, marks);
        self.purge(identity, target, objects, &own, &manifest).await;
        latest_written?;

        let has_periods = own.new_periods(manifest.created_at_ms).next().is_none();
        Ok(Publication { uploaded_bytes: upload.bytes, is_scheduled, has_periods })
    }

    /// Writes the manifest if the store is still current. Returns the present state of the target.
    async fn put_manifest(
        &mut self,
        identity: &mut StoreIdentity,
        target: &Target,
        before: &TargetHead,
        id: BackupId,
        encoded_manifest: Vec<u8>,
    ) -> Result<TargetHead, BackupError> {
        // The upload may have taken long. Without this check, a store that has lost would leave a manifest behind.
        let head = self.head(target).await?;
        identity.check_record(target, &head)?;
        if head.unrecorded().is_some() && head.pointer != before.pointer {
            return Err(BackupError::Interrupted("another node has published during the upload"));
        }

        // Before the manifest, which would count as diverged after a crash.
        identity.lineage.ancestors.extend([id]);
        identity.save(&self.args.source.store).await?;

        put(&self.args, target, &manifest_key(id), encoded_manifest.into()).await?;
        Ok(head)
    }

    /// Records that a replacement of this store would now continue from this backup.
    async fn move_base(
        &self,
        identity: &mut StoreIdentity,
        target: &Target,
        manifest: &Manifest,
    ) -> Result<(), BackupError> {
        let base = Fork {
            backup: Some(manifest.id),
            at_ms: Some(manifest.created_at_ms),
            next_seq: manifest.next_seq.unwrap_or(1),
        };
        let all_targets = self.args.handle.targets().iter().map(|target| target.name.as_str());
        identity.lineage.published(base, target.name.as_str(), all_targets);
        if target.name == TargetName::Primary {
            identity.lineage.follows_secondary = false;
        }
        Ok(identity.save(&self.args.source.store).await?)
    }

    /// Reads the latest manifest. Without it every file is uploaded again, so one failed read only fails the run.
    async fn read_previous(
        &mut self,
        target: &Target,
        latest: Option<BackupId>,
        identity: &StoreIdentity,
    ) -> Result<(), BackupError> {
        let destination = self.destinations.entry(target.name).or_default();
        let Some(latest) = latest else { return Ok(()) };
        let is_known = destination.previous.as_ref().is_some_and(|previous| previous.id == latest);
        if is_known || identity.lineage.distrusts(latest) {
            return Ok(());
        }

        let read = target.manifest(latest).await;
        // The first purge may delete this backup without reading it. After a take-over it is another node's.
        if let Ok(parsed) = &read
            && identity.lineage.ancestors.contains(latest)
            && matches!(parsed.check_signature(&target.keys), Err(ManifestError::BadSignature))
        {
            self.args.publisher.found_bad_signatures([latest]);
            warn!(
                target = target.name.as_str(),
                id = %latest,
                "no key in backup.signing_key verifies the previous backup. If the key was replaced, list the old \
                 key second, and copy the new key off this host"
            );
        }

        // A second failure continues without the manifest, unless that must name the intact copies of corrupt files.
        let is_needed = !destination.has_missed_previous || !self.files.corrupt.is_empty();
        let is_unreachable = matches!(read, Err(BackupError::Unreachable { .. }));
        destination.has_missed_previous = is_unreachable;
        destination.previous = match read {
            Ok(parsed) => Some(parsed.manifest),
            Err(error) if is_unreachable && is_needed => return Err(error),
            Err(_) => None,
        };
        Ok(())
    }

    /// Returns the backups that a purge may delete, and marks the diverged ones that no record shows.
    async fn own_backups(
        &self,
        identity: &StoreIdentity,
        target: &Target,
        objects: Option<&ObjectSizes>,
    ) -> Result<MarkedBackups, BackupError> {
        let row = self.args.source.store.get(Cf::Default, META_SALVAGED)?;
        let salvaged = row.and_then(|row| str::from_utf8(&row).ok()?.parse::<BackupId>().ok());
        let has_records = !self.args.handle.is_denied(target.name, TargetAccess::Records);

        let mut own = MarkedBackups::default();
        for (id, marks) in objects.map(MarkedBackups::of).unwrap_or_default().marks {
            let is_ancestor =
                identity.lineage.ancestors.contains(id) || crate::canary::STALE_PUBLISHES.is_on();
            let is_known_as_diverged =
                marks.contains(&Mark::Diverged) || (!is_ancestor && has_records);
            if is_known_as_diverged {
                continue;
            }

            // A backup from before a salvage may have hooks that the store has lost.
            let precedes_salvage = salvaged.is_some_and(|salvaged| id <= salvaged);
            if is_ancestor && !precedes_salvage {
                own.marks.insert(id, marks);
            } else {
                target.put(&Mark::Diverged.key(id), Bytes::new().into()).await?;
            }
        }
        Ok(own)
    }

    /// Keeps corrupt files out of `manifest` where the target has intact ones, and returns the marks of the backup.
    fn prepare(
        &mut self,
        identity: &StoreIdentity,
        target: &Target,
        objects: &Result<ObjectSizes, BackupError>,
        own: &MarkedBackups,
        manifest: &mut Manifest,
        purpose: RunPurpose,
    ) -> Result<Marks, BackupError> {
        // The comparison can find more corrupt files, on which the marks depend.
        if let Some(destination) = self.destinations.get(&target.name)
            && let Some(previous) = &destination.previous
            && identity.lineage.ancestors.contains(previous.id)
        {
            self.files.compare(previous, manifest);
        }
        let listed_own = if objects.is_ok() { Some(own) } else { None };
        let mut marks = self.marks(target, listed_own, manifest, purpose);
        if self.files.corrupt.is_empty() {
            return Ok(marks);
        }

        // Only the listing shows which copies the target has.
        let objects = objects.as_ref().map_err(Clone::clone)?;
        let destination = self.destinations.entry(target.name).or_default();
        let is_intact = destination.replace_corrupt(objects, own, &self.files.corrupt, manifest)?;
        if !is_intact {
            marks.insert(Mark::Damaged);
        }
        Ok(marks)
    }

    /// Returns the marks of a new backup. `own` is `None` if the listing failed.
    fn marks(
        &self,
        target: &Target,
        own: Option<&MarkedBackups>,
        manifest: &Manifest,
        purpose: RunPurpose,
    ) -> Marks {
        let now_ms = manifest.created_at_ms;
        let mut marks = Marks::new();
        if let Some(keep) = self.keep {
            marks.insert(Mark::Until(now_ms.saturating_add(millis(keep))));
        }

        // While the store is corrupt, no backup replaces a scheduled, hourly or daily one.
        let is_due = self.is_scheduled_backup_due(target, own, now_ms);
        let is_sound = (self.files.corrupt.is_empty()
            && self.args.source.store.corruption().is_none())
            || crate::canary::PUBLISHES_CORRUPT.is_on();
        let is_scheduled = is_sound && (is_due || purpose >= RunPurpose::Requested);
        if !is_scheduled {
            marks.insert(Mark::Extra);
        }
        if let Some(own) = own
            && is_sound
            && self.retention().days.is_some()
        {
            marks.extend(own.new_periods(now_ms));
        }
        marks
    }

    /// Whether about one interval has passed since the last scheduled backup in `target`.
    fn is_scheduled_backup_due(
        &self,
        target: &Target,
        own: Option<&MarkedBackups>,
        now_ms: u64,
    ) -> bool {
        // Less than the interval, because the timer of the next run starts before this run's checkpoint.
        let spacing = self.args.settings.interval / 10 * 9;
        if let Some(destination) = self.destinations.get(&target.name)
            && let Some(scheduled_at) = destination.scheduled_at
        {
            return scheduled_at.elapsed() >= spacing;
        }

        // This process has published none yet.
        let Some(own) = own else { return false };
        own.scheduled()
            .next()
            .is_none_or(|newest| newest.at_ms().abs_diff(now_ms) >= millis(spacing))
    }

    /// Deletes the expired backups among `own`. A failure is only reported.
    async fn purge(
        &mut self,
        identity: &StoreIdentity,
        target: &Target,
        objects: Result<ObjectSizes, BackupError>,
        own: &MarkedBackups,
        published: &Manifest,
    ) {
        let now_ms = self.args.clock.retention_ms();
        let expired = own.expired(self.retention(), now_ms);
        let publisher = &self.args.publisher;
        let destination = self.destinations.entry(target.name).or_default();
        destination.held_until_ms = own.holds_ms().filter(|until_ms| *until_ms > now_ms).min();

        let purged = match objects {
            Ok(objects) => {
                destination.backups = backup_ids(&objects).chain([published.id]).collect();
                let diverged = destination.backups.iter().filter(|id| !own.contains(**id)).count();
                publisher.found_diverged(target.name, diverged);

                let purged = destination.purger.purge(target, &objects, published, &expired).await;
                let is_relevant =
                    |id: &BackupId| own.contains(*id) && !identity.lineage.distrusts(*id);
                publisher.found_bad_signatures(
                    destination.purger.bad_signatures.drain(..).filter(is_relevant),
                );
                purged
            }
            Err(error) => Err(error),
        };

        if let Err(error) = purged {
            let target = target.name.as_str();
            warn!(%error, target, "cannot purge every old backup; the next backup tries again");
            self.args.events.emit(&Event::Backup(BackupEvent::PurgeFailed { target }));
        }
    }
}
