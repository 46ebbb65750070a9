//! The steps of a run that change which store is current in a target: the check, the takeover and the publication.

use std::time::Duration;

use tokio::time::timeout;
use tracing::{info, warn};

use super::access::is_forbidden;
use super::head::Head;
use super::run::Uploader;
use super::standing::{Identity, behind, read_lineage};
use super::target::{backup_ids, manifest_key};
use super::{Access, BackupError, Target, TargetName};
use crate::model::backup::lineage::LineageRecord;
use crate::model::backup::{BackupId, LATEST_KEY, Manifest};
use crate::ports::BlobError;

/// The attempts to create a record. One can lose to a late write of a cancelled run of this process.
const MAX_ATTEMPTS: usize = 3;

/// The most backups of a release without lineage that become ancestors. Older ones count as diverged.
const MAX_ADOPTED: usize = 1_000;

/// A target in which this store may publish.
pub(super) struct Admitted {
    pub(super) head: Head,
    /// A backup that the store must first be compared with.
    pub(super) unproven: Option<Manifest>,
}

impl Uploader {
    /// Returns the targets from the first one that admits the store, and that admission.
    pub(super) async fn first_admitted<'a>(
        &mut self,
        identity: &mut Identity,
        targets: &'a [&'a Target],
        is_forced: bool,
        outage: &mut Option<BackupError>,
    ) -> Result<(&'a [&'a Target], Admitted), BackupError> {
        for (at, target) in targets.iter().enumerate() {
            let patience = self.patience.filter(|_| at + 1 < targets.len());
            let admitted =
                timeout(patience.unwrap_or(Duration::MAX), self.admit(identity, target, is_forced))
                    .await;
            match admitted
                .unwrap_or_else(|_| Err(target.unreachable(LATEST_KEY, BlobError::Deadline)))
            {
                Ok(admitted) => return Ok((&targets[at..], admitted)),
                Err(error) => {
                    self.pass_outage(identity, target, (error, is_forced), outage).await?
                }
            }
        }
        Err(outage.take().unwrap_or(BackupError::Interrupted("backups are disabled")))
    }

    /// Checks that the store is current in `target`, and takes it over if the store was restored or `is_forced`.
    pub(super) async fn admit(
        &mut self,
        identity: &mut Identity,
        target: &Target,
        is_forced: bool,
    ) -> Result<Admitted, BackupError> {
        let mut head = self.head(target).await?;
        let checked = identity.check(target, &head).await;
        let is_refused = !matches!(checked, Ok(_) | Err(BackupError::Unreachable { .. }));
        let is_behind = matches!(checked, Err(BackupError::PrefixShared { .. }));
        let mut unproven = if is_refused && is_forced { None } else { checked? };
        // A backup that has appeared since this process's last record is not from this store.
        let is_denied = self.args.handle.is_denied(target.name, Access::Records);
        let has_recorded = head.record.as_ref().filter(|_| !is_denied).is_some_and(|it| {
            Some(it.token) <= self.last_id
                && Some(it.token.writer_bits()) == self.last_id.map(BackupId::writer_bits)
        });
        if let Some(other) = unproven.take_if(|_| has_recorded) {
            warn!(id = %other.id, "another copy of this store has taken a backup with an earlier release, which cannot be fenced; stop that node");
        }
        let ancestors = &mut identity.lineage.ancestors;
        if let Some(record) = head.record.as_ref().filter(|it| ancestors.contains(it.token)) {
            ancestors.extend(Vec::from(record.ancestors.clone()));
        }
        // A store that was restored from a backup without lineage knows only that one.
        if ancestors.writers() == 1
            && head.unrecorded() == ancestors.newest()
            && identity.is_taking_over(target)
        {
            self.adopt(identity, target, &head).await?;
        }
        // A new store that takes over another store's prefix has no copy.
        let has_past =
            identity.lineage.base.is_some_and(|it| it.backup.is_some() || it.next_seq > 1);
        if is_refused && (is_behind || (has_past && target.name == identity.home())) {
            self.record_take_over(identity, target).await?;
        }
        if is_refused {
            // A machine that was reverted with its memory has the bits of the backups that it is about to abandon.
            self.writer_bits = self.args.entropy.bits() ^ u128::from(self.args.clock.now_ms());
        }
        let takes_over = is_refused || (unproven.is_none() && identity.is_taking_over(target));
        let rejects_records = self.destinations.entry(target.name).or_default().rejects_records;
        if takes_over || (rejects_records && unproven.is_none()) {
            let token = self.next_id(identity, &head);
            head = self.commit(identity, target, head, (token, false), is_forced).await?;
        }
        if takes_over && !self.args.handle.is_denied(target.name, Access::Records) {
            let (target, latest) = (target.name.as_str(), head.latest().map(|id| id.to_string()));
            info!(target, latest, "took over the backups; no other store can publish here");
        }
        Ok(Admitted { head, unproven })
    }

    /// Records the error of a target. The run continues after an outage, and the first one is kept in `outage`. A store that
    /// is behind stays so across a restart, even if the target is down by then.
    pub(super) async fn pass_outage(
        &self,
        identity: &mut Identity,
        target: &Target,
        (error, is_forced): (BackupError, bool),
        outage: &mut Option<BackupError>,
    ) -> Result<(), BackupError> {
        if matches!(error, BackupError::PrefixShared { .. }) {
            identity.lineage.behind_in.insert(target.name.as_str().to_owned());
            // The store reports its own failures.
            let _ = identity.save(&self.args.source.store).await;
        }
        self.args.handle.failed_in(target.name, &error);
        let is_down = matches!(
            error,
            BackupError::Unreachable { .. }
                | BackupError::Upload { .. }
                | BackupError::NoSpace { .. }
        );
        let may_continue =
            is_down && !is_forced && !identity.lineage.behind_in.contains(target.name.as_str());
        let first = outage.get_or_insert(match target.name {
            TargetName::Primary => error,
            TargetName::Secondary => BackupError::Secondary(error.into()),
        });
        if may_continue { Ok(()) } else { Err(first.clone()) }
    }

    pub(super) async fn head(&mut self, target: &Target) -> Result<Head, BackupError> {
        if self.unresponsive.contains(&target.name) {
            return Err(target.unreachable(LATEST_KEY, BlobError::Deadline));
        }
        let destination = self.destinations.entry(target.name).or_default();
        let mut head = target.head(destination.number).await?;
        destination.number = head.number;
        // A fallback passes a corrupt `LATEST`. In a record or among the ancestors, its id would stand for real backups.
        if let Some(id) = head.unrecorded().filter(|_| head.record.is_some())
            && read_lineage(&self.args.source.store)?.fallback.is_some()
            && target.is_stray(id).await?
        {
            head.pointer = None;
        }
        Ok(head)
    }

    /// Returns an id of this writer that is higher than every known one.
    pub(super) fn next_id(&mut self, identity: &Identity, head: &Head) -> BackupId {
        let known = head.newest().max(identity.lineage.ancestors.newest()).max(self.last_id);
        *self.last_id.insert(BackupId::after(known, self.args.clock.now_ms(), self.writer_bits))
    }

    /// Makes this store's backups that no record covers its ancestors. The store must descend from the latest of them.
    pub(super) async fn adopt(
        &self,
        identity: &mut Identity,
        target: &Target,
        head: &Head,
    ) -> Result<(), BackupError> {
        let recorded = head.record.as_ref().map(|record| record.newest);
        let objects = target.objects().await?;
        let earlier = backup_ids(&objects)
            .rev()
            .filter(|id| recorded < Some(*id) && Some(*id) <= head.pointer);
        for id in earlier.take(MAX_ADOPTED).collect::<Vec<_>>() {
            match target.manifest(id).await.map(|parsed| parsed.manifest.store_id) {
                Ok(Some(store_id)) if store_id != identity.store_id => {}
                Ok(_) => identity.lineage.ancestors.extend([id]),
                Err(error) if error.is_outage() && !is_forbidden(&error) => return Err(error),
                Err(error) => warn!(%error, "cannot read an earlier backup; it counts as diverged"),
            }
        }
        Ok(())
    }

    /// Creates the next record, which publishes the backup `token` or only takes over. Returns the new state, which
    /// is unchanged if the policy denies records.
    ///
    /// # Errors
    /// `prefix_shared` or `foreign_backup` if another store was first, unless `is_forced`.
    pub(super) async fn commit(
        &mut self,
        identity: &mut Identity,
        target: &Target,
        mut head: Head,
        (token, is_backup): (BackupId, bool),
        is_forced: bool,
    ) -> Result<Head, BackupError> {
        identity.lineage.ancestors.extend([token]);
        identity.save(&self.args.source.store).await?;
        for _ in 0..MAX_ATTEMPTS {
            let mut record = identity.record(&head, token, is_backup);
            record.summary = target.summarize(&self.args.source.store, token).await;
            let appended =
                if head.is_denied { None } else { Some(target.append(&head, &record).await) };
            // Only a record can end another store's claim.
            let needs_record = is_forced && head.record.is_some();
            let appended =
                appended.filter(|it| needs_record || !it.as_ref().is_err_and(is_forbidden));
            self.destinations.entry(target.name).or_default().rejects_records =
                matches!(appended, Some(Err(_)));
            let Some(appended) = appended else {
                // Credentials that have just become invalid fail here.
                target.read(LATEST_KEY, 1).await?;
                self.args.handle.note_access(target, Access::Records, true);
                return Ok(head);
            };
            let is_highest;
            (head, is_highest) = appended?;
            if is_highest {
                self.destinations.entry(target.name).or_default().number = head.number;
                self.args.handle.note_access(target, Access::Records, false);
                self.become_current(identity, target).await?;
                return Ok(head);
            }
            if !is_forced {
                let checked = identity.check_record(target, &head);
                let is_used =
                    |it: &LineageRecord| it.backup == Some(token) || it.ancestors.contains(token);
                if is_backup
                    && checked.is_err()
                    && head.record.as_ref().is_some_and(|it| !is_used(it))
                {
                    // The winner may have purged its files. If this fails too, it is listed as diverged.
                    let _ = target.delete(&manifest_key(token)).await;
                }
                checked?;
                if head.record.is_none() {
                    return Err(behind(target, head.latest().unwrap_or(token)));
                }
            }
        }
        Err(BackupError::Interrupted("the target's records kept changing"))
    }

    pub(super) async fn become_current(
        &self,
        identity: &mut Identity,
        target: &Target,
    ) -> Result<(), BackupError> {
        self.args.handle.became_current_in(target.name);
        identity.lineage.taking_over.remove(target.name.as_str());
        identity.lineage.behind_in.remove(target.name.as_str());
        Ok(identity.save(&self.args.source.store).await?)
    }
}
