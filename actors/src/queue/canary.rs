//! Canaries: builds that deliberately break one rule of the commit path, for a drill to detect. Each is a Cargo feature
//! that is never enabled in a release.

use super::ledger::{Group, Ledger};
use crate::model::batch::Batch;
use crate::ports::{KvError, Lane};
use crate::store::{RowWriter, StoreHandle};

/// Returns the group unchanged. The canary replies to its callers before the group is applied.
pub(super) fn before_apply(mut group: Group) -> Group {
    if cfg!(feature = "canary-ack-before-apply") {
        for caller in group.callers.drain(..) {
            caller.reply.send(caller.answer);
        }
    }
    group
}

/// Whether the Syncer replies before its fsync.
pub(super) fn acks_before_sync() -> bool {
    cfg!(feature = "canary-ack-before-sync")
}

/// Applies a group as one atomic batch. The canary writes the hooks first and their obligations in a second batch.
pub(super) async fn apply(rows: &mut RowWriter, batch: Batch) -> Result<(), KvError> {
    if cfg!(feature = "canary-split-batch") {
        let [hooks, others] = batch.split_off_hooks();
        rows.apply_on(hooks, Lane::Commit).await?;
        return rows.apply_on(others, Lane::Commit).await;
    }
    rows.apply_on(batch, Lane::Commit).await
}

/// Fails until the store has been reopened after the failure. The canary does not wait for the reopen.
pub(super) fn check_reopened(rows: &mut RowWriter) -> Result<(), KvError> {
    if cfg!(feature = "canary-no-reopen-after-eio") {
        rows.settled();
    }
    rows.check_reopened()
}

/// Does nothing. The canary rejects the callers before their groups are deleted.
pub(super) fn before_fence(ledger: &Ledger) {
    if cfg!(feature = "canary-refuse-before-fence") {
        ledger.refuse_unfenced();
    }
}

/// Returns the result of a write or an fsync. The canary always returns success.
pub(super) fn heeded(result: Result<(), KvError>) -> Result<(), KvError> {
    if cfg!(feature = "canary-ignore-error") { Ok(()) } else { result }
}

/// Makes a fence durable with an fsync. The canary skips the fsync.
pub(super) async fn sync_fence(store: &StoreHandle) -> Result<(), KvError> {
    if cfg!(feature = "canary-fence-unsynced") { Ok(()) } else { store.sync().await }
}

/// Whether the Writer trusts a batcher's dedupe lookup and ignores later changes to the key.
pub(super) fn trusts_the_look() -> bool {
    cfg!(feature = "canary-dedupe-unchecked")
}

/// Whether a fence skips its deletes.
pub(super) fn fences_nothing() -> bool {
    cfg!(feature = "canary-no-fence")
}
