//! The steps of a run that change which store is current in a target: the check, the takeover and the publication.

use std::time::Duration;

use tokio::time::timeout;
use tracing::{info, warn};

use super::access::is_forbidden;
use super::head::{AppendOutcome, TargetHead};
use super::run::Uploader;
use super::standing::{RecordKind, StoreIdentity, behind, read_lineage};
use super::target::{backup_ids, manifest_key};
use super::{BackupError, Target, TargetAccess, TargetName};
use crate::model::backup::lineage::LineageRecord;
use crate::model::backup::{BackupId, LATEST_KEY, Manifest};
use crate::ports::BlobError;

/// The attempts to create a record. One can lose to a late write of a cancelled run of this process.
const MAX_ATTEMPTS: usize = 3;

/// The most backups of a release without lineage that become ancestors. Older ones count as diverged.
const MAX_ADOPTED: usize = 1_000;

/// A target in which this store may publish.
pub(super) struct AdmittedTarget {
    pub(super) head: TargetHead,
    /// A backup that the store must first be compared with.
    pub(super) unproven: Option<Manifest>,
}

impl Uploader {
    /// Returns the targets from the first one that admits the store, and that admission.
    pub(super) async fn first_admitted<'a>(
        &mut self,
        identity: &mut StoreIdentity,
        targets: &'a [&'a Target],
        is_forced: bool,
        outage: &mut Option<BackupError>,
    ) -> Result<(&'a [&'a Target], AdmittedTarget), BackupError> {
        for (index, target) in targets.iter().enumerate() {
            let is_last = index + 1 == targets.len();
            let limit = match self.admit_timeout {
                Some(limit) if !is_last => limit,
                Some(_) | None => Duration::MAX,
            };
            let error = match timeout(limit, self.admit(identity, target, is_forced)).await {
                Ok(Ok(admitted)) => return Ok((&targets[index..], admitted)),
                Ok(Err(error)) => error,
                Err(_elapsed) => target.unreachable(LATEST_KEY, BlobError::Deadline),
            };
            self.continue_after(error, identity, target, is_forced, outage).await?;
        }
        Err(outage.take().unwrap_or(BackupError::Interrupted("backups are disabled")))
    }

    /// Checks that the store is current in `target`, and takes it over if the store was restored or `is_forced`.
    pub(super) async fn admit(
        &mut self,
        identity: &mut StoreIdentity,
        target: &Target,
        is_forced: bool,
    ) -> Result<AdmittedTarget, BackupError> {
        let mut head = self.head(target).await?;
        let checked = identity.check(target, &head).await;

        // A forced run overrules a refusal, but not an outage.
        let is_refused = !matches!(checked, Ok(_) | Err(BackupError::Unreachable { .. }));
        let is_overruled = is_refused && is_forced;
        let is_behind = matches!(checked, Err(BackupError::PrefixShared { .. }));
        let mut unproven = if is_overruled { None } else { checked? };

        // A backup that has appeared since this process's last record is not from this store.
        if self.wrote_highest_record(target, &head)
            && let Some(other) = unproven.take()
        {
            warn!(id = %other.id, "another copy of this store has taken a backup with an earlier release, which cannot be fenced; stop that node");
        }

        self.learn_ancestors(identity, target, &head).await?;
        if is_overruled {
            self.prepare_forced_take_over(identity, target, is_behind).await?;
        }

        // A record without a backup takes over. It also tests, before an upload, whether the target accepts records again.
        let takes_over = is_overruled || (unproven.is_none() && identity.is_taking_over(target));
        let retries_record = self.destination(target.name).rejects_records && unproven.is_none();
        if takes_over || retries_record {
            let token = self.next_id(identity, &head);
            head =
                self.commit(identity, target, head, token, RecordKind::TakeOver, is_forced).await?;
        }
        if takes_over && !self.args.handle.is_denied(target.name, TargetAccess::Records) {
            let latest = head.latest().map(|id| id.to_string());
            let target = target.name.as_str();
            info!(target, latest, "took over the backups; no other store can publish here");
        }
        Ok(AdmittedTarget { head, unproven })
    }

    /// Whether this process has created the highest record, and may still create records.
    fn wrote_highest_record(&self, target: &Target, head: &TargetHead) -> bool {
        let Some(record) = &head.record else { return false };
        let Some(last_id) = self.last_id else { return false };
        !self.args.handle.is_denied(target.name, TargetAccess::Records)
            && record.token <= last_id
            && record.token.writer_bits() == last_id.writer_bits()
    }

    /// Adds the ancestors that only the target knows.
    async fn learn_ancestors(
        &self,
        identity: &mut StoreIdentity,
        target: &Target,
        head: &TargetHead,
    ) -> Result<(), BackupError> {
        let ancestors = &mut identity.lineage.ancestors;
        if let Some(record) = &head.record
            && ancestors.contains(record.token)
        {
            ancestors.extend(Vec::from(record.ancestors.clone()));
        }

        // A store that was restored from a backup without lineage knows only that one.
        if ancestors.writers() == 1
            && head.unrecorded() == ancestors.newest()
            && identity.is_taking_over(target)
        {
            self.adopt(identity, target, head).await?;
        }
        Ok(())
    }

    /// Stores the fork from which another copy may have continued, and makes this process a new writer.
    async fn prepare_forced_take_over(
        &mut self,
        identity: &StoreIdentity,
        target: &Target,
        is_behind: bool,
    ) -> Result<(), BackupError> {
        // A new store that takes over another store's prefix has no copy.
        let has_past =
            identity.lineage.base.is_some_and(|base| base.backup.is_some() || base.next_seq > 1);
        if is_behind || (has_past && target.name == identity.home()) {
            self.record_take_over(identity, target).await?;
        }

        // A machine that was reverted with its memory has the bits of the backups that it is about to abandon.
        self.writer_bits = self.args.entropy.bits() ^ u128::from(self.args.clock.now_ms());
        Ok(())
    }

    /// Records the `error` of a target, and keeps the first error of the run in `outage`.
    ///
    /// # Errors
    /// The run must end, because it continues only after an outage. The error is the first of the run.
    pub(super) async fn continue_after(
        &self,
        error: BackupError,
        identity: &mut StoreIdentity,
        target: &Target,
        is_forced: bool,
        outage: &mut Option<BackupError>,
    ) -> Result<(), BackupError> {
        // A store that is behind stays so across a restart, even if the target is down by then.
        if matches!(error, BackupError::PrefixShared { .. }) {
            identity.lineage.behind_in.insert(target.name.as_str().to_owned());
            // The store reports its own failures.
            let _ = identity.save(&self.args.source.store).await;
        }
        self.args.publisher.failed_in(target.name, &error);

        let is_down = matches!(
            error,
            BackupError::Unreachable { .. }
                | BackupError::Upload { .. }
                | BackupError::NoSpace { .. }
        );
        let is_behind = identity.lineage.behind_in.contains(target.name.as_str());
        let first_error = outage.get_or_insert(match target.name {
            TargetName::Primary => error,
            TargetName::Secondary => BackupError::Secondary(error.into()),
        });
        if is_down && !is_forced && !is_behind { Ok(()) } else { Err(first_error.clone()) }
    }

    /// Reads the highest record and `LATEST`.
    pub(super) async fn head(&mut self, target: &Target) -> Result<TargetHead, BackupError> {
        if self.unresponsive.contains(&target.name) {
            return Err(target.unreachable(LATEST_KEY, BlobError::Deadline));
        }
        let destination = self.destination(target.name);
        let mut head = target.head(destination.record_number).await?;
        destination.record_number = head.number;

        // A fallback passes a corrupt `LATEST`. In a record or among the ancestors, its id would stand for real backups.
        if head.record.is_some()
            && let Some(id) = head.unrecorded()
            && read_lineage(&self.args.source.store)?.fallback.is_some()
            && target.is_stray(id).await?
        {
            head.pointer = None;
        }
        Ok(head)
    }

    /// Returns an id of this writer that is higher than every known one.
    pub(super) fn next_id(&mut self, identity: &StoreIdentity, head: &TargetHead) -> BackupId {
        let known = head.newest().max(identity.lineage.ancestors.newest()).max(self.last_id);
        *self.last_id.insert(BackupId::after(known, self.args.clock.now_ms(), self.writer_bits))
    }

    /// Makes this store's backups that no record covers its ancestors. The store must descend from the latest of them.
    pub(super) async fn adopt(
        &self,
        identity: &mut StoreIdentity,
        target: &Target,
        head: &TargetHead,
    ) -> Result<(), BackupError> {
        let recorded = head.record.as_ref().map(|record| record.newest);
        let objects = target.objects().await?;
        let unrecorded: Vec<BackupId> = backup_ids(&objects)
            .rev()
            .filter(|id| recorded < Some(*id) && Some(*id) <= head.pointer)
            .take(MAX_ADOPTED)
            .collect();

        for id in unrecorded {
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
        identity: &mut StoreIdentity,
        target: &Target,
        mut head: TargetHead,
        token: BackupId,
        kind: RecordKind,
        is_forced: bool,
    ) -> Result<TargetHead, BackupError> {
        // Before the record, so that a crash after it leaves the store with the proof that it is current.
        identity.lineage.ancestors.extend([token]);
        identity.save(&self.args.source.store).await?;

        for _ in 0..MAX_ATTEMPTS {
            let mut record = identity.record(&head, token, kind);
            record.summary = target.summarize(&self.args.source.store, token).await;

            let appended = append_unless_denied(target, &head, &record, is_forced).await;
            self.destination(target.name).rejects_records = appended.is_err();
            match appended? {
                AppendOutcome::Highest(new_head) => {
                    self.destination(target.name).record_number = new_head.number;
                    self.args.handle.note_access(target, TargetAccess::Records, false);
                    self.become_current(identity, target).await?;
                    return Ok(new_head);
                }
                AppendOutcome::Denied => {
                    // Credentials that have just become invalid fail here.
                    target.read(LATEST_KEY, 1).await?;
                    self.args.handle.note_access(target, TargetAccess::Records, true);
                    return Ok(head);
                }
                AppendOutcome::Overtaken(new_head) => head = new_head,
            }

            if !is_forced {
                check_winner(identity, target, &head, token, kind).await?;
            }
        }
        Err(BackupError::Interrupted("the target's records kept changing"))
    }

    pub(super) async fn become_current(
        &self,
        identity: &mut StoreIdentity,
        target: &Target,
    ) -> Result<(), BackupError> {
        self.args.publisher.became_current_in(target.name);
        identity.lineage.taking_over.remove(target.name.as_str());
        identity.lineage.behind_in.remove(target.name.as_str());
        Ok(identity.save(&self.args.source.store).await?)
    }
}

async fn append_unless_denied(
    target: &Target,
    head: &TargetHead,
    record: &LineageRecord,
    is_forced: bool,
) -> Result<AppendOutcome, BackupError> {
    if head.is_denied {
        return Ok(AppendOutcome::Denied);
    }
    // Only a record can end another store's claim.
    let needs_record = is_forced && head.record.is_some();
    match target.append(head, record).await {
        Err(error) if is_forbidden(&error) && !needs_record => Ok(AppendOutcome::Denied),
        appended => appended,
    }
}

/// Checks that the store is still current, although the record in `head` has won against the one for `token`.
async fn check_winner(
    identity: &StoreIdentity,
    target: &Target,
    head: &TargetHead,
    token: BackupId,
    kind: RecordKind,
) -> Result<(), BackupError> {
    let Some(winner) = &head.record else {
        return Err(behind(target, head.latest().unwrap_or(token)));
    };
    let Err(error) = identity.check_record(target, head) else { return Ok(()) };

    let uses_backup = winner.backup == Some(token) || winner.ancestors.contains(token);
    if kind == RecordKind::Backup && !uses_backup {
        // The winner may have purged its files. If this fails too, it is listed as diverged.
        let _ = target.delete(&manifest_key(token)).await;
    }
    Err(error)
}
