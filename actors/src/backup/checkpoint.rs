//! Takes a checkpoint that is safe to publish.
//!
//! A checkpoint includes writes that are applied but not yet synced. If such a write then fails, a fence deletes it from
//! the live store and its sender gets 503, but the checkpoint would still restore it. A checkpoint is therefore used only
//! if no fence was in progress when it began, and every write that it may include has since succeeded.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{BackupError, TargetName};
use crate::edge::QuarantineHandle;
use crate::model::backup::lineage::META_BACKED_UP_AT;
use crate::model::backup::random_token;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::intake::META_INTAKE_OFFSET;
use crate::model::keys::{META_NEXT_SEQ, META_STORE_ID, read_u64, u64_value};
use crate::ports::{Checkpoint, Entropy, Lane};
use crate::queue::Ledger;
use crate::store::{Demand, StoreHandle};

/// The longest wait for the writes in flight.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const SETTLE_POLL: Duration = Duration::from_millis(5);

/// The interval at which a run checks whether its checkpoint keeps the disk full.
const SPACE_POLL: Duration = Duration::from_secs(1);

/// The store, and the two writers that can roll back a hook.
#[derive(Clone)]
pub(crate) struct CheckpointSource {
    pub store: StoreHandle,
    pub ledger: Ledger,
    pub quarantine: QuarantineHandle,
}

impl CheckpointSource {
    /// Returns `m:store_id`, and creates it on the first backup.
    pub(super) async fn store_id(&self, entropy: &dyn Entropy) -> Result<String, BackupError> {
        if let Some(id) = self.store.get(Cf::Default, META_STORE_ID)? {
            return Ok(String::from_utf8_lossy(&id).into_owned());
        }
        let id = random_token(entropy.bits());
        let mut batch = Batch::default();
        batch.put(Cf::Default, META_STORE_ID, id.as_bytes());
        self.store.apply_synced(batch, Lane::Background).await?;
        Ok(id)
    }

    /// Returns `m:intake_offset`. Read before a checkpoint, it is a lower bound of the checkpoint's.
    pub(super) fn intake_offset(&self) -> Result<Option<u64>, BackupError> {
        Ok(self.store.get(Cf::Default, META_INTAKE_OFFSET)?.as_deref().and_then(read_u64))
    }

    pub(super) fn next_seq(&self) -> Result<u64, BackupError> {
        Ok(self.store.get(Cf::Default, META_NEXT_SEQ)?.as_deref().and_then(read_u64).unwrap_or(1))
    }

    /// Returns the time of the last success. A store without one counts from this call.
    pub(super) async fn last_success(&self, now_ms: u64) -> Result<u64, BackupError> {
        let stored = self.store.get(Cf::Default, META_BACKED_UP_AT)?.as_deref().and_then(read_u64);
        if let Some(at_ms) = stored {
            return Ok(at_ms);
        }
        self.record_success(now_ms).await;
        Ok(now_ms)
    }

    /// If the write is lost, the next process only overstates the age. The store reports its own failures.
    pub(super) async fn record_success(&self, at_ms: u64) {
        let mut batch = Batch::default();
        batch.put(Cf::Default, META_BACKED_UP_AT, &u64_value(at_ms));
        let _ = self.store.apply(batch, Lane::Background).await;
    }

    /// Returns a checkpoint, and a lower bound of its next seq.
    pub(super) async fn take(&self, must_flush: bool) -> Result<(Checkpoint, u64), BackupError> {
        let failed = |why: &str| BackupError::Checkpoint(why.to_owned());
        let before = self.store.state();
        if !before.accepting && !self.can_replace_local_backup().await {
            // The flush could use up the space that deliveries need.
            return Err(failed("the store's disk is nearly full"));
        }

        let fences = self.ledger.totals().fences;
        if !self.is_settled(before.generation, fences).await {
            return Err(failed("the store is recovering from a failed write"));
        }

        let next_seq = self.next_seq()?;
        let checkpoint = self.store.take_checkpoint(must_flush).await?;

        // The checkpoint may include writes that are still in flight.
        if !self.is_settled(before.generation, fences).await {
            return Err(failed(
                "a write failed or stalled during the checkpoint, which was discarded",
            ));
        }
        Ok((checkpoint, next_seq))
    }

    /// Whether old backups may be what fills the volume, and the smallest new one fits. Only a new backup purges them.
    async fn can_replace_local_backup(&self) -> bool {
        let shared = self.store.shared_volume;
        (shared.primary_backup || shared.secondary_backup)
            && self.store.has_space_for(Demand::Backup(1)).await
    }

    /// Checks that `bytes` more can be written to `target` without taking the space that the store needs.
    pub(super) async fn check_space(
        &self,
        target: TargetName,
        bytes: u64,
    ) -> Result<(), BackupError> {
        let is_shared = match target {
            TargetName::Primary => self.store.shared_volume.primary_backup,
            TargetName::Secondary => self.store.shared_volume.secondary_backup,
        };
        if is_shared && !self.store.has_space_for(Demand::Backup(bytes)).await {
            return Err(BackupError::NoSpace { bytes });
        }
        Ok(())
    }

    /// Returns when a checkpoint of `bytes` must be released: hooks are being rejected, and either its hard links keep a
    /// quarter of it from being freed, or the store has no space left for a flush.
    pub(super) async fn must_release(&self, bytes: u64) {
        loop {
            sleep(SPACE_POLL).await;
            let state = self.store.state();
            if state.accepting {
                continue;
            }

            let stats = self.store.stats().await;
            let pins_deleted_files = stats.is_ok_and(|stats| stats.disk_bytes < bytes - bytes / 4);
            let cannot_flush = state.room.is_some_and(|space| {
                space.free_bytes < space.recovery_bytes() + space.memtable_bytes
            });
            if pins_deleted_files || cannot_flush {
                return;
            }
        }
    }

    /// Waits for the writes in flight. Returns whether they succeeded without a reopen or another fence.
    async fn is_settled(&self, generation: u64, fences: u64) -> bool {
        let entered = self.ledger.totals().entered;
        let writes = self.await_writes(entered, fences);
        let have_succeeded = timeout(SETTLE_TIMEOUT, writes).await.unwrap_or(false);

        let state = self.store.state();
        have_succeeded && state.open && state.failing.is_none() && state.generation == generation
    }

    /// Waits for the first `entered` groups of the ledger, and then for the quarantine.
    /// Returns false at a failure or a new fence.
    async fn await_writes(&self, entered: u64, fences: u64) -> bool {
        loop {
            let totals = self.ledger.totals();
            if totals.is_failed || totals.fences != fences {
                return false;
            }
            if totals.resolved >= entered {
                return self.quarantine.barrier().await;
            }
            sleep(SETTLE_POLL).await;
        }
    }
}
