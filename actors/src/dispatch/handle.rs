//! The handle through which other components call Dispatch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ractor::RpcReplyPort;
use tokio::sync::{broadcast, watch};

use super::hold::Wait;
use super::inspect::waits::PendingDelivery;
use super::replies::{MAX_WAITING, ReplyRequest};
use super::rows::inherited::InheritedOutcomes;
use super::{
    DispatchMsg, DlqSize, EvictStep, Linger, PullStep, PurgeChunk, PurgeStep, ReplayChunk,
    ReplayStep, RetryChunk, RetryStep, SinkHealth, SinkSelection,
};
use super::{ReplayReport, ReplayRequest, RowDecisions, RowReplay};
use crate::audit::AuditHandle;
use crate::model::ids::{HookId, TenantOrd};
use crate::model::replay::ReplayJob;
use crate::ports::KvError;
use crate::queue::{HookFeed, Synced};
use crate::supervision::{Doorbell, Inbox, Slot};

/// [`Synced`] messages queued for a dispatch that is stuck. Beyond this the oldest are dropped, and it scans instead.
const MAX_SYNCED: usize = 512;

/// The recent state of dispatch, for the gauges and the batchers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DispatchSnapshot {
    /// Attempts in progress.
    pub running: usize,
    /// Rows claimed and not finished.
    pub claimed: usize,
    /// Bytes of their hooks.
    pub claimed_bytes: u64,
    /// Claimed rows that wait for an attempt.
    pub runnable: usize,
    /// Sinks whose circuit breaker is open.
    pub breakers_open: usize,
    /// Backlogs that a circuit breaker holds, counted for each sink and tenant.
    pub resting: usize,
    /// The due time of the oldest row that is due but not claimed, in Unix milliseconds; `None` while dispatch keeps up.
    pub oldest_due_at_ms: Option<u64>,
    /// The delay that dispatch requests from the batchers while it is behind for lack of CPU.
    pub linger: Option<Linger>,
}

/// Tenants with their numbers of claimed, unfinished rows, largest first.
pub type TenantsInflight = Arc<[(TenantOrd, usize)]>;

/// The reason that a chunk of work failed, or has an unknown result.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DispatchError {
    /// Dispatch is not running, is restarting, or stopped during the call.
    #[error("dispatch is not running")]
    NotRunning,
    #[error(transparent)]
    Store(#[from] KvError),
}

/// The contents of [`DispatchMsg::Wait`].
pub struct WaitRequest {
    pub(super) pending: PendingDelivery,
    pub(super) reply: RpcReplyPort<Result<Option<Wait>, KvError>>,
}

/// Cheap to clone; survives restarts.
#[derive(Clone)]
pub struct DispatchHandle {
    slot: Slot<DispatchMsg>,
    pub(super) wakeup: Doorbell<DispatchMsg>,
    pub(super) synced: broadcast::Sender<Arc<Synced>>,
    pub(crate) feed: HookFeed,
    /// Not in the mailbox, because a turn that has already begun can claim the hook.
    pub(super) reply_requests: broadcast::Sender<Arc<ReplyRequest>>,
    /// Sent by an actor that ends because the store has lost writes, and received by its successor.
    pub(super) inherited: Inbox<InheritedOutcomes>,
    pub(super) snapshot: Arc<watch::Sender<DispatchSnapshot>>,
    pub(super) tenants: Arc<watch::Sender<TenantsInflight>>,
    /// Published by a stop: no further attempt starts.
    has_stopped: Arc<watch::Sender<bool>>,
    /// Published by the Eraser: the tenants whose rows must not be claimed.
    closed: Arc<watch::Sender<BTreeSet<TenantOrd>>>,
    audit: Option<AuditHandle>,
}

impl Default for DispatchHandle {
    fn default() -> Self {
        let slot = Slot::default();
        Self {
            wakeup: Doorbell::new(&slot, || DispatchMsg::Wake),
            slot,
            synced: broadcast::Sender::new(MAX_SYNCED),
            feed: HookFeed::default(),
            reply_requests: broadcast::Sender::new(MAX_WAITING),
            inherited: Inbox::default(),
            snapshot: Arc::new(watch::channel(DispatchSnapshot::default()).0),
            tenants: Arc::new(watch::channel(TenantsInflight::default()).0),
            has_stopped: Arc::default(),
            closed: Arc::default(),
            audit: None,
        }
    }
}

impl DispatchHandle {
    /// Returns a handle whose changes are recorded in `audit`, in the name of its caller. They are then synced too.
    #[must_use]
    pub(crate) fn on_behalf_of(&self, audit: &AuditHandle) -> Self {
        Self { audit: Some(audit.clone()), ..self.clone() }
    }

    pub fn slot(&self) -> &Slot<DispatchMsg> {
        &self.slot
    }

    /// Signals that there may be rows to claim. Sends nothing if a wake-up is already pending or dispatch is not running.
    pub fn wake(&self) {
        self.wakeup.ring();
    }

    /// Queues the Syncer's message and wakes dispatch. Never waits; without a running dispatch the message is dropped.
    pub fn synced(&self, synced: &Arc<Synced>) {
        let _ = self.synced.send(Arc::clone(synced));
        self.wake();
    }

    /// Requests the reply to a hook that is about to be committed. Without a running dispatch, the wait ends immediately.
    pub(crate) fn request_reply(&self, request: ReplyRequest) {
        let _ = self.reply_requests.send(Arc::new(request));
    }

    /// Updated every second, and limited to the 32 tenants with the most rows, because tenants are unbounded.
    pub fn tenants_inflight(&self) -> TenantsInflight {
        Arc::clone(&self.tenants.borrow())
    }

    /// Stops the claims of exactly these tenants. It lasts across restarts of the actor.
    pub(crate) fn close_tenants(&self, tenants: BTreeSet<TenantOrd>) {
        if *self.closed.borrow() != tenants {
            self.closed.send_replace(tenants);
            // A tenant that reopens may have rows that are due.
            self.wake();
        }
    }

    /// The current set counts as a change.
    pub(super) fn watch_closed(&self) -> watch::Receiver<BTreeSet<TenantOrd>> {
        let mut closed = self.closed.subscribe();
        closed.mark_changed();
        closed
    }

    /// Removes a chunk of a tenant's rows. [`PurgeChunk`] contains the cursor of the next chunk.
    ///
    /// # Errors
    /// The chunk may have been removed. Repeating the step removes whatever remains of it.
    pub async fn purge(&self, step: PurgeStep) -> Result<PurgeChunk, DispatchError> {
        self.call(|reply| DispatchMsg::Purge(Box::new(step), reply)).await
    }

    /// See [`DispatchMsg::Withdraw`].
    pub(crate) async fn withdraw(&self, hooks: BTreeSet<HookId>) -> Result<(), DispatchError> {
        self.call(|reply| DispatchMsg::Withdraw(hooks, reply)).await
    }

    /// Makes a chunk of a source's rows due now, and returns the start of the next chunk.
    ///
    /// # Errors
    /// The rows may have been made due.
    pub(crate) async fn pull(&self, step: PullStep) -> Result<Option<Vec<u8>>, DispatchError> {
        self.call(|reply| DispatchMsg::Pull(step, reply)).await
    }

    /// Makes a chunk of dead letters pending again. [`ReplayChunk`] contains the cursor of the next chunk.
    ///
    /// # Errors
    /// The rows may have been made pending.
    pub async fn replay(&self, step: ReplayStep) -> Result<ReplayChunk, DispatchError> {
        self.call(|reply| DispatchMsg::Replay(Box::new(step), reply)).await
    }

    /// Makes up to `limit` of a job's dead letters pending again, and returns the job as it was stored with them.
    pub(crate) async fn advance_job(
        &self,
        job: ReplayJob,
        limit: usize,
    ) -> Result<ReplayJob, DispatchError> {
        let job = Box::new(job);
        self.call(|reply| DispatchMsg::ForReplay(ReplayRequest::Job(job, limit, reply))).await
    }

    /// Makes these dead letters pending again. After an error they may be.
    pub(crate) async fn replay_rows(
        &self,
        request: RowReplay,
    ) -> Result<RowDecisions, DispatchError> {
        self.call(|reply| DispatchMsg::ForReplay(ReplayRequest::Rows(Box::new(request), reply)))
            .await
    }

    /// Returns the current load, and the outcomes of replayed deliveries since the last call.
    pub(crate) async fn replay_report(&self) -> Result<ReplayReport, DispatchError> {
        self.call(|reply| DispatchMsg::ForReplay(ReplayRequest::Report(reply))).await
    }

    /// Deletes dead letters, without an fsync, and returns what was deleted.
    ///
    /// # Errors
    /// They may have been deleted. Repeating the step is safe.
    pub(crate) async fn evict(&self, step: EvictStep) -> Result<DlqSize, DispatchError> {
        self.call(|reply| DispatchMsg::Evict(step, reply)).await
    }

    /// Makes a chunk of waiting rows due now. [`RetryChunk`] contains the cursor of the next chunk.
    ///
    /// # Errors
    /// The rows may have been made due.
    pub async fn retry(&self, step: RetryStep) -> Result<RetryChunk, DispatchError> {
        self.call(|reply| DispatchMsg::Retry(Box::new(step), reply)).await
    }

    /// Pauses or resumes sinks, without an fsync.
    ///
    /// # Errors
    /// The change may have been applied. Repeating it is safe.
    pub async fn set_paused(
        &self,
        sinks: SinkSelection,
        is_paused: bool,
    ) -> Result<(), DispatchError> {
        self.call(|reply| DispatchMsg::SetPaused(sinks, is_paused, reply)).await
    }

    /// The health of every sink, by source id and sink id.
    pub(crate) async fn health(
        &self,
    ) -> Result<BTreeMap<(String, String), SinkHealth>, DispatchError> {
        self.call(DispatchMsg::Health).await
    }

    /// See [`DispatchMsg::IsDelivering`]. Attempts end with the actor, so without it the result is false.
    pub(crate) async fn is_delivering(&self, source_id: &str, hook: HookId) -> bool {
        let source_id = source_id.to_owned();
        self.call(|reply| DispatchMsg::IsDelivering(source_id, hook, reply)).await.unwrap_or(false)
    }

    /// See [`DispatchMsg::Wait`].
    pub(crate) async fn wait_of(
        &self,
        pending: PendingDelivery,
    ) -> Result<Option<Wait>, DispatchError> {
        self.call(|reply| DispatchMsg::Wait(Box::new(WaitRequest { pending, reply }))).await
    }

    /// See [`DispatchMsg::StopAttempts`].
    pub(crate) async fn stop_attempts(&self) -> Result<usize, DispatchError> {
        self.has_stopped.send_replace(true);
        self.call(DispatchMsg::StopAttempts).await
    }

    pub(crate) fn has_stopped_attempts(&self) -> bool {
        *self.has_stopped.borrow()
    }

    async fn call<T: Send + 'static>(
        &self,
        message: impl FnOnce(RpcReplyPort<Result<T, KvError>>) -> DispatchMsg,
    ) -> Result<T, DispatchError> {
        let message = |reply| match self.audit.clone() {
            Some(audit) => DispatchMsg::Audited(audit, Box::new(message(reply))),
            None => message(reply),
        };
        Ok(self.slot.call(message).await.ok_or(DispatchError::NotRunning)??)
    }

    /// Never waits for dispatch. If dispatch is not running, returns its last snapshot.
    pub fn snapshot(&self) -> DispatchSnapshot {
        *self.snapshot.borrow()
    }
}
