//! Publishes a checkpoint to one target: the files, the manifest, the record and `LATEST`. A purge follows.

use bytes::Bytes;
use tokio::time::Instant;
use tracing::warn;

use super::commit::Admitted;
use super::retention::{Backups, Mark, Marks};
use super::run::{Purpose, Uploader};
use super::standing::{Identity, behind, could_have_written};
use super::target::{Objects, backup_ids, manifest_key};
use super::upload::{Destination, put};
use super::{Access, BackupError, Target, TargetName};
use crate::model::backup::lineage::Fork;
use crate::model::backup::{BackupId, LATEST_KEY, Manifest, ManifestError};
use crate::model::cf::Cf;
use crate::model::keys::meta::META_SALVAGED;
use crate::model::units::millis;
use crate::ports::{BackupEvent, Checkpoint, Event};

/// The result of a publication.
pub(super) struct Published {
    pub(super) bytes: u64,
    pub(super) is_scheduled: bool,
    /// The hour and the day of this backup each have their marked backup.
    pub(super) has_periods: bool,
}

impl Uploader {
    /// Compares the checkpoint with a latest backup that no record covers.
    pub(super) async fn prove(
        &mut self,
        identity: &mut Identity,
        target: &Target,
        Admitted { head, unproven }: &Admitted,
        ours: &Manifest,
        is_forced: bool,
    ) -> Result<(), BackupError> {
        let Some(theirs) = unproven else { return Ok(()) };
        if could_have_written(
            theirs,
            ours,
            *self.first_seq.get_or_insert(ours.next_seq.unwrap_or(1)),
        ) {
            return self.adopt(identity, target, head).await;
        }
        if !is_forced {
            return Err(behind(target, theirs.id));
        }
        Ok(self.record_take_over(identity, target).await?)
    }

    pub(super) async fn publish(
        &mut self,
        identity: &mut Identity,
        target: &Target,
        Admitted { head: before, .. }: Admitted,
        (manifest, checkpoint): (&Manifest, &Checkpoint),
        (purpose, run): (Purpose, u64),
    ) -> Result<Published, BackupError> {
        let (args, mut manifest, id) = (&self.args.clone(), manifest.clone(), manifest.id);
        // A failed listing prevents the purge, but not the backup.
        let (objects, began) = (target.objects().await, Instant::now());
        let mut own = self.own_backups(identity, target, objects.as_ref().ok()).await?;
        self.read_previous(target, before.latest(), identity).await?;
        let marks = self.prepare(identity, target, (&objects, &own), &mut manifest, purpose)?;
        let destination = self.destinations.entry(target.name).or_default();
        let (object, bytes) = destination
            .upload(
                (args, target),
                objects.as_ref().ok(),
                &mut manifest,
                (checkpoint, &mut self.files),
            )
            .await?;
        for mark in &marks {
            target.put(&mark.key(id), Bytes::new().into()).await?;
        }

        // The upload may have taken long. Without this check, a store that has lost would leave a manifest behind.
        let head = self.head(target).await?;
        identity.check_record(target, &head)?;
        if head.unrecorded().is_some_and(|id| Some(id) != before.pointer) {
            return Err(BackupError::Interrupted("another node has published during the upload"));
        }
        // Before the manifest, which would count as diverged after a crash.
        identity.lineage.ancestors.extend([id]);
        identity.save(&args.source.store).await?;
        put(args, target, &manifest_key(id), object.into()).await?;
        let head = self.commit(identity, target, head, (id, true), false).await?;
        let point = async || target.put(LATEST_KEY, id.to_string().into_bytes().into()).await;
        // Without a record, LATEST publishes the backup.
        let is_recorded = head.record.is_some_and(|record| record.token == id);
        if !is_recorded {
            point().await?;
            self.become_current(identity, target).await?;
        }
        let is_scheduled = !marks.contains(&Mark::Extra);
        self.destinations
            .entry(target.name)
            .or_default()
            .published(&manifest, is_scheduled.then_some(began));
        self.move_base(identity, target, &manifest).await?;
        let pointed = if is_recorded { point().await } else { Ok(()) };
        args.handle.published_in(target.name, run, marks.contains(&Mark::Damaged));
        self.has_published = true;
        own.0.insert(id, marks);
        self.purge(identity, target, objects, &own, &manifest).await;
        let has_periods = own.new_periods(manifest.created_at_ms).next().is_none();
        pointed.map(|()| Published { bytes, is_scheduled, has_periods })
    }

    async fn move_base(
        &self,
        identity: &mut Identity,
        target: &Target,
        manifest: &Manifest,
    ) -> Result<(), BackupError> {
        let (at_ms, next_seq) = (Some(manifest.created_at_ms), manifest.next_seq.unwrap_or(1));
        let base = Fork { backup: Some(manifest.id), at_ms, next_seq };
        let all = self.args.handle.targets().iter().map(|it| it.name.as_str());
        identity.lineage.published(base, target.name.as_str(), all);
        identity.lineage.follows_secondary &= target.name != TargetName::Primary;
        Ok(identity.save(&self.args.source.store).await?)
    }

    /// Reads the latest manifest. Without it every file is uploaded again, so one failed read only fails the run.
    async fn read_previous(
        &mut self,
        target: &Target,
        latest: Option<BackupId>,
        identity: &Identity,
    ) -> Result<(), BackupError> {
        let destination = self.destinations.entry(target.name).or_default();
        if let Some(latest) = latest.filter(|id| !identity.lineage.distrusts(*id))
            && destination.previous.as_ref().is_none_or(|previous| previous.id != latest)
        {
            let read = target.manifest(latest).await;
            // The first purge may delete this backup without reading it. After a take-over it is another node's.
            if let Ok(parsed) = &read
                && identity.lineage.ancestors.contains(latest)
                && matches!(parsed.check_signature(&target.keys), Err(ManifestError::BadSignature))
            {
                self.args.handle.found_bad_signatures([latest]);
                warn!(
                    target = target.name.as_str(),
                    id = %latest,
                    "no key in backup.signing_key verifies the previous backup. If the key was replaced, list the old \
                     key second, and copy the new key off this host"
                );
            }
            let is_unreachable = matches!(read, Err(BackupError::Unreachable { .. }));
            let is_first = !std::mem::replace(&mut destination.has_missed_previous, is_unreachable);
            // It also names the intact copies of corrupt files.
            let is_needed = is_first || !self.files.corrupt.is_empty();
            destination.previous = match read {
                Err(error) if is_unreachable && is_needed => return Err(error),
                read => read.ok().map(|it| it.manifest),
            };
        }
        Ok(())
    }

    /// Returns the backups that a purge may delete, and marks the diverged ones that no record shows.
    async fn own_backups(
        &self,
        identity: &Identity,
        target: &Target,
        objects: Option<&Objects>,
    ) -> Result<Backups, BackupError> {
        let row = self.args.source.store.get(Cf::Default, META_SALVAGED)?;
        let salvaged = row.and_then(|row| str::from_utf8(&row).ok()?.parse::<BackupId>().ok());
        let (mut own, has_records) =
            (Backups::default(), !self.args.handle.is_denied(target.name, Access::Records));
        for (id, marks) in objects.map(Backups::of).unwrap_or_default().0 {
            let is_ancestor =
                identity.lineage.ancestors.contains(id) || crate::canary::STALE_PUBLISHES.is_on();
            if marks.contains(&Mark::Diverged) || (!is_ancestor && has_records) {
                continue;
            }
            if is_ancestor && Some(id) > salvaged {
                own.0.insert(id, marks);
            } else {
                target.put(&Mark::Diverged.key(id), Bytes::new().into()).await?;
            }
        }
        Ok(own)
    }

    /// Keeps corrupt files out of `manifest` where the target has intact ones, and returns the marks of the backup.
    fn prepare(
        &mut self,
        identity: &Identity,
        target: &Target,
        (objects, own): (&Result<Objects, BackupError>, &Backups),
        manifest: &mut Manifest,
        purpose: Purpose,
    ) -> Result<Marks, BackupError> {
        let previous = self.destinations.get(&target.name).and_then(|it| it.previous.as_ref());
        if let Some(previous) = previous.filter(|it| identity.lineage.ancestors.contains(it.id)) {
            self.files.compare(previous, manifest);
        }
        let mut marks = self.marks(target, objects.is_ok().then_some(own), manifest, purpose);
        if !self.files.corrupt.is_empty() {
            let (listed, destination) = (
                (objects.as_ref().map_err(Clone::clone)?, own),
                self.destinations.entry(target.name).or_default(),
            );
            let is_intact = destination.replace_corrupt(listed, &self.files.corrupt, manifest)?;
            marks.extend((!is_intact).then_some(Mark::Damaged));
        }
        Ok(marks)
    }

    /// Returns the marks of a new backup. `own` is `None` if the listing failed.
    fn marks(
        &self,
        target: &Target,
        own: Option<&Backups>,
        manifest: &Manifest,
        purpose: Purpose,
    ) -> Marks {
        // The timer of the next run starts before this run's checkpoint.
        let (now_ms, spacing) = (manifest.created_at_ms, self.args.settings.interval / 10 * 9);
        let is_due = match self.destinations.get(&target.name).and_then(|it| it.scheduled_at) {
            Some(at) => at.elapsed() >= spacing,
            None => own.is_some_and(|own| {
                own.scheduled()
                    .next()
                    .is_none_or(|id| id.at_ms().abs_diff(now_ms) >= millis(spacing))
            }),
        };
        let mut marks: Marks = self
            .keep
            .iter()
            .map(|keep| Mark::Until(now_ms.saturating_add(millis(*keep))))
            .collect();
        // While the store is corrupt, no backup replaces a scheduled, hourly or daily one.
        let is_sound = self.files.corrupt.is_empty()
            && self.args.source.store.corruption().is_none()
            || crate::canary::PUBLISHES_CORRUPT.is_on();
        if !is_sound || !(is_due || purpose >= Purpose::Requested) {
            marks.insert(Mark::Extra);
        }
        if let Some(own) = own.filter(|_| is_sound && self.retention().days.is_some()) {
            marks.extend(own.new_periods(now_ms));
        }
        marks
    }

    async fn purge(
        &mut self,
        identity: &Identity,
        target: &Target,
        objects: Result<Objects, BackupError>,
        own: &Backups,
        published: &Manifest,
    ) {
        let (now_ms, args) = (self.args.clock.retention_ms(), &self.args);
        let expired = own.expired(self.retention(), now_ms);
        let Destination { backups, purger, held_until_ms, .. } =
            self.destinations.entry(target.name).or_default();
        *held_until_ms = own.holds_ms().filter(|until_ms| *until_ms > now_ms).min();
        let purged = async {
            let objects = objects?;
            *backups = backup_ids(&objects).chain([published.id]).collect();
            let diverged = backups.iter().filter(|id| !own.0.contains_key(id)).count();
            args.handle.found_diverged(target.name, diverged);
            let result = purger.purge(target, &objects, published, &expired).await;
            let bad = purger.bad_signatures.drain(..).filter(|id| own.0.contains_key(id));
            args.handle.found_bad_signatures(bad.filter(|id| !identity.lineage.distrusts(*id)));
            result
        };
        if let Err(error) = purged.await {
            let target = target.name.as_str();
            warn!(%error, target, "cannot purge every old backup; the next backup tries again");
            args.events.emit(&Event::Backup(BackupEvent::PurgeFailed { target }));
        }
    }
}
