//! Decides whether this store is *current* in a target, which means that it may publish there.
//!
//! A store is current if it descends from the target's highest record. It adds an id to its ancestors after the checkpoint
//! and before the record, with an fsync. A copy of the volume that has the id therefore has all the data of that backup,
//! and a crash after the record cannot leave the store without its proof.

use tracing::warn;

use super::head::Head;
use super::{BackupError, Target, TargetName};
use crate::model::backup::lineage::{Lineage, LineageRecord, META_LINEAGE};
use crate::model::backup::{BackupId, FileKind, Manifest};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::ports::{KvError, Lane};
use crate::store::StoreHandle;

/// This store, as its backups know it.
pub(super) struct Identity {
    pub(super) store_id: String,
    pub(super) lineage: Lineage,
    /// The row as it is in the store.
    saved: Lineage,
}

/// A row that cannot be decoded proves nothing, so the operator has to take over.
pub(super) fn read_lineage(store: &StoreHandle) -> Result<Lineage, KvError> {
    let Some(row) = store.get(Cf::Default, META_LINEAGE)? else { return Ok(Lineage::default()) };
    Ok(Lineage::decode(&row).unwrap_or_else(|| {
        warn!("cannot decode the store's list of its backups; starting a new one");
        Lineage::default()
    }))
}

impl Identity {
    pub(super) fn read(store: &StoreHandle, store_id: String) -> Result<Self, KvError> {
        let lineage = read_lineage(store)?;
        Ok(Self { store_id, saved: lineage.clone(), lineage })
    }

    /// Makes the changes of the lineage durable.
    pub(super) async fn save(&mut self, store: &StoreHandle) -> Result<(), KvError> {
        if self.lineage != self.saved {
            let mut batch = Batch::default();
            batch.put(Cf::Default, META_LINEAGE, &self.lineage.encode());
            store.apply_synced(batch, Lane::Background).await?;
            self.saved = self.lineage.clone();
        }
        Ok(())
    }

    pub(super) const fn home(&self) -> TargetName {
        self.lineage.home()
    }

    pub(super) fn is_taking_over(&self, target: &Target) -> bool {
        self.lineage.taking_over.contains(target.name.as_str())
    }

    /// Checks the highest record of a target. A target without a backup belongs to no store.
    ///
    /// # Errors
    /// `foreign_backup` or `prefix_shared`.
    pub(super) fn check_record(&self, target: &Target, head: &Head) -> Result<(), BackupError> {
        let (Some(record), Some(latest)) = (&head.record, head.latest()) else { return Ok(()) };
        let Lineage { ancestors, is_chosen, .. } = &self.lineage;
        if ancestors.contains(record.token) {
            return Ok(());
        }
        self.check_store_id(target, Some(&record.store_id))?;
        // A release without records has published since, so its backup decides.
        if head.unrecorded().is_some() {
            return Ok(());
        }
        let may_take_over = self.is_taking_over(target)
            && (*is_chosen || record.backup.is_none_or(|id| ancestors.contains(id)));
        if may_take_over || crate::canary::STALE_PUBLISHES.is_on() {
            Ok(())
        } else {
            Err(behind(target, latest))
        }
    }

    /// Checks a target. Returns the latest manifest if no record covers it and the ancestors lack it: the caller must then
    /// pass it to [`could_have_written`].
    ///
    /// # Errors
    /// As [`Self::check_record`]. The check fails closed: a latest backup of unknown origin is also an error.
    pub(super) async fn check(
        &self,
        target: &Target,
        head: &Head,
    ) -> Result<Option<Manifest>, BackupError> {
        let unknown = |error| {
            let is_invalid = matches!(error, BackupError::ManifestInvalid { .. });
            if is_invalid { BackupError::OwnerUnknown(Box::new(error)) } else { error }
        };
        if let Some(error) = head.bad_pointer.clone().filter(|_| head.record.is_none()) {
            return Err(unknown(error));
        }
        self.check_record(target, head)?;
        // A record that cannot be decoded may be another store's takeover.
        if let Some(latest) = head.latest().filter(|_| head.is_undecodable) {
            return Err(behind(target, latest));
        }
        let Some(id) = head.unrecorded().filter(|id| !self.lineage.ancestors.contains(*id)) else {
            return Ok(None);
        };
        let manifest = target.manifest(id).await.map_err(unknown)?.manifest;
        self.check_store_id(target, manifest.store_id.as_deref())?;
        let is_restored = self.is_taking_over(target);
        if is_restored && self.lineage.is_chosen {
            return Ok(None);
        }
        // In the target that a store was restored from, a backup that it does not know was published later.
        // Without records, so was one that follows this store's own.
        let own = self.lineage.base.and_then(|base| base.backup);
        if (is_restored && target.name == self.home())
            || (head.record.is_none() && own.is_some_and(|own| own < id))
            || self.lineage.behind_in.contains(target.name.as_str())
        {
            return Err(behind(target, id));
        }
        Ok(Some(manifest))
    }

    fn check_store_id(&self, target: &Target, theirs: Option<&str>) -> Result<(), BackupError> {
        let Some(theirs) = theirs.filter(|theirs| *theirs != self.store_id) else { return Ok(()) };
        let (root, ours) = (target.root.clone(), self.store_id.clone());
        Err(BackupError::Foreign { root, theirs: theirs.to_owned(), ours })
    }

    /// Builds the record that follows `head`. Without `is_backup`, it is a takeover.
    pub(super) fn record(&self, head: &Head, token: BackupId, is_backup: bool) -> LineageRecord {
        LineageRecord {
            store_id: self.store_id.clone(),
            token,
            backup: if is_backup { Some(token) } else { head.latest() },
            newest: head.newest().map_or(token, |newest| newest.max(token)),
            ancestors: self.lineage.ancestors.clone(),
            summary: None,
        }
    }
}

pub(super) fn behind(target: &Target, latest: BackupId) -> BackupError {
    BackupError::PrefixShared { root: target.root.clone(), latest }
}

/// Compares a backup of a release that kept no lineage with a checkpoint of this store, whose next seq was `next_seq` when
/// the node started. A store's seqs and file numbers only rise, and its files never change.
pub(super) fn could_have_written(theirs: &Manifest, ours: &Manifest, next_seq: u64) -> bool {
    let highest_number = |manifest: &Manifest| {
        let private = manifest.files.iter().filter(|file| file.kind == FileKind::Private);
        let numbers = private.flat_map(|file| file.name.split(['-', '.']));
        numbers.filter_map(|number| number.parse::<u64>().ok()).max()
    };
    let is_changed = |name: &str, sha256: &str| {
        ours.files.iter().any(|file| file.name == name && file.sha256 != sha256)
    };
    let mut shared = theirs.files.iter().filter(|file| file.kind == FileKind::Shared);
    theirs.next_seq.is_none_or(|theirs| theirs <= next_seq)
        && highest_number(theirs) <= highest_number(ours)
        && !shared.any(|file| is_changed(&file.name, &file.sha256))
}
