//! The handle through which changes are committed, in the name of a caller.

use std::sync::Arc;
use std::time::Duration;

use ractor::RpcReplyPort;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::AuditMsg;
use crate::model::audit::{Caller, Entry};
use crate::model::batch::Batch;
use crate::model::failure::FailureClass;
use crate::ports::{KvError, Lane};
use crate::store::{RowWriter, StoreHandle};
use crate::supervision::Slot;

/// The longest wait for the trail by a request that can proceed without it, so that a hung disk does not block a `stop`.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The trail's status. It survives restarts of the actor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditStatus {
    /// Whether this process has read the trail and closed the pending rows of its predecessor.
    pub is_loaded: bool,
    /// The last seq that is durable. A row above it may still be lost.
    pub last_seq: u64,
    pub rows: u64,
    pub bytes: u64,
    /// Whether the last pruning kept a row only because the lifecycle publisher has not passed it.
    pub is_blocked_by_cursor: bool,
}

/// A batch, and the changes that it makes.
pub(crate) struct Commit {
    pub(super) caller: Arc<Caller>,
    pub(super) batch: Batch,
    pub(super) entries: Vec<Entry>,
    /// Sent just before the write. If it is dropped instead, nothing was written.
    pub(super) started: oneshot::Sender<()>,
    pub(super) reply: oneshot::Sender<Result<(), KvError>>,
}

/// A commit that failed.
enum CommitFailure {
    NotWritten(KvError),
    /// The batch may have landed. The store is being reopened.
    InDoubt(KvError),
}

/// Cheap to clone; survives restarts.
#[derive(Clone)]
pub struct AuditHandle {
    slot: Slot<AuditMsg>,
    pub(super) store: StoreHandle,
    pub(super) status: Arc<watch::Sender<AuditStatus>>,
    pub(super) changes: watch::Sender<()>,
    pub(super) caller: Arc<Caller>,
    publishes: bool,
}

pub(super) fn not_running() -> KvError {
    let detail = "the audit trail is starting or restarting".to_owned();
    KvError { class: FailureClass::NotRunning, op: "audit", detail }
}

impl AuditHandle {
    /// Returns a handle that acts as `system`. With `publishes`, changes are also written to the lifecycle outbox.
    pub fn new(store: &StoreHandle, publishes: bool) -> Self {
        Self {
            slot: Slot::default(),
            store: store.clone(),
            status: Arc::default(),
            changes: watch::Sender::default(),
            caller: Arc::new(Caller::system()),
            publishes,
        }
    }

    pub(crate) fn slot(&self) -> &Slot<AuditMsg> {
        &self.slot
    }

    /// Returns a handle whose rows name `caller`.
    #[must_use]
    pub fn on_behalf_of(&self, caller: Caller) -> Self {
        Self { caller: Arc::new(caller), ..self.clone() }
    }

    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Whether lifecycle events are enabled.
    pub(crate) fn publishes(&self) -> bool {
        self.publishes
    }

    pub fn status(&self) -> AuditStatus {
        *self.status.borrow()
    }

    /// The receiver is notified after every commit.
    pub(crate) fn subscribe(&self) -> watch::Receiver<AuditStatus> {
        self.status.subscribe()
    }

    /// The receiver is notified after each change that a restore must not undo.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Whether there is room for another requested change. [`Self::commit`] does not check it, so that work which has begun,
    /// and the node's own, is never refused. True while the store is down: the change then fails for that reason.
    pub async fn admits(&self) -> bool {
        self.call_with_timeout(AuditMsg::Admit).await.unwrap_or(true)
    }

    /// Writes `batch` and a row for each entry, atomically and with an fsync.
    ///
    /// # Errors
    /// The batch may have landed. An actor that keeps rows in memory uses [`RowWriter::commit`].
    pub async fn commit(
        &self,
        batch: Batch,
        entries: impl IntoIterator<Item = Entry>,
    ) -> Result<(), KvError> {
        RowWriter::new(self.store.clone()).commit(self, batch, entries).await
    }

    /// Durably deletes the outbox entities of these rows, and returns how many existed.
    ///
    /// # Errors
    /// They may have been deleted. Repeating the call is safe.
    pub async fn delete_entities(&self, seqs: Vec<u64>) -> Result<u64, KvError> {
        let message = |reply| AuditMsg::DeleteEntities(seqs, reply);
        self.slot.call(message).await.ok_or_else(not_running)?
    }

    /// Returns `None` if the actor is not running or does not reply in time. The message may still be handled.
    pub(super) async fn call_with_timeout<T: Send + 'static>(
        &self,
        message: impl FnOnce(RpcReplyPort<T>) -> AuditMsg,
    ) -> Option<T> {
        timeout(CALL_TIMEOUT, self.slot.call(message)).await.ok()?
    }

    /// The caller holds a lease of `generation`.
    async fn send(
        &self,
        batch: Batch,
        entries: Vec<Entry>,
        generation: u64,
    ) -> Result<(), CommitFailure> {
        let (started, has_started) = oneshot::channel();
        let (reply, result) = oneshot::channel();
        let commit = Commit { caller: Arc::clone(&self.caller), batch, entries, started, reply };
        self.slot.cast(AuditMsg::Commit(Box::new(commit)));

        let has_started = has_started.await.is_ok();
        match result.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) if has_started => Err(CommitFailure::InDoubt(error)),
            Ok(Err(error)) => Err(CommitFailure::NotWritten(error)),
            Err(_) if has_started => {
                // The actor died with the write in flight. Only a reopen makes its outcome final.
                let _ = self.store.report_result(generation, Err(not_running()));
                Err(CommitFailure::InDoubt(not_running()))
            }
            Err(_) => Err(CommitFailure::NotWritten(not_running())),
        }
    }
}

impl RowWriter {
    /// Like [`RowWriter::apply_synced`], with an audit row for each entry in the same batch.
    ///
    /// # Errors
    /// As [`RowWriter::apply`]. If the trail is unavailable, nothing is written and the writer is unsettled, but can be
    /// settled without a reopen.
    pub(crate) async fn commit(
        &mut self,
        audit: &AuditHandle,
        batch: Batch,
        entries: impl IntoIterator<Item = Entry>,
    ) -> Result<(), KvError> {
        let entries = entries.into_iter().collect();
        // The lease keeps the write in this generation.
        let lease = self.store().lease()?;
        match audit.send(batch, entries, lease.generation()).await {
            Ok(()) => Ok(()),
            Err(CommitFailure::InDoubt(error)) => {
                self.failed_in(lease.generation());
                Err(error)
            }
            Err(CommitFailure::NotWritten(error)) => {
                // The owner may have changed its memory ahead of the write.
                if self.is_settled() {
                    *self = Self::new(self.store().clone());
                }
                Err(error)
            }
        }
    }

    /// [`RowWriter::commit`] if there is a trail, and otherwise [`RowWriter::apply_synced`] on `lane`.
    pub(crate) async fn commit_or_sync(
        &mut self,
        audit: Option<&AuditHandle>,
        batch: Batch,
        entries: Vec<Entry>,
        lane: Lane,
    ) -> Result<(), KvError> {
        match audit {
            Some(audit) => self.commit(audit, batch, entries).await,
            None => self.apply_synced(batch, lane).await,
        }
    }

    /// [`RowWriter::commit`] if there is a trail and an entry, and otherwise [`RowWriter::apply`].
    pub(crate) async fn commit_or_apply(
        &mut self,
        audit: Option<&AuditHandle>,
        batch: Batch,
        entries: Vec<Entry>,
    ) -> Result<(), KvError> {
        match audit {
            Some(audit) if !entries.is_empty() => self.commit(audit, batch, entries).await,
            Some(_) | None => self.apply(batch).await,
        }
    }
}
