//! The edge's handle to the quarantine: its rate limit, its capacity, and the queue to the actor that writes it.
//!
//! Each source has a bucket for unverified hooks. A token is reserved before anything is written, and consumed only once
//! the hook is stored, so a request that gets 503 has consumed nothing. Space in the quarantine is reserved in the same way. Both
//! reservations are guards that release what is unused on drop.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::Instant;

use super::config::QuarantineConfig;
use super::quarantine::QuarantineMsg;
use super::quarantine_usage::{PenSize, QuarantineShare, QuarantineUsage};
use crate::audit::AuditHandle;
use crate::model::audit::Entry;
use crate::model::envelope::Envelope;
use crate::model::failure::FailureClass;
use crate::model::gcra::{Bucket, Gcra, retry_after_s};
use crate::model::intake::QuarantinedRecord;
use crate::model::quarantine::{HeldKey, RequestFacts, Summary};
use crate::model::value_version::ValueVersion;
use crate::ports::KvError;
use crate::ports::lock;
use crate::queue::{CommitAnswer, Refusal, Reply, Waiting, closed_through, reply};
use crate::store::StoreHandle;
use crate::supervision::{Doorbell, Inbox, Slot};

/// The number of buckets from which refilled ones are evicted.
const SWEEP_FROM: usize = 1_024;

/// The most hooks that may wait to be written to the quarantine, across all sources.
const MAX_WAITING: usize = 1_000;

/// The reason that a hook is not put into the quarantine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PenRefusal {
    /// The hook does not fit into its share of `quarantine.max_bytes`, or of the free disk space.
    Full,
    /// The quarantine cannot be written now.
    Unavailable(Refusal),
}

/// Cheap to clone; survives restarts.
#[derive(Clone)]
pub struct QuarantineHandle {
    slot: Slot<QuarantineMsg>,
    wakeup: Doorbell<QuarantineMsg>,
    pub(super) inbox: Inbox<PendingHook>,
    shared: Arc<SharedQuarantine>,
    pub(super) store: StoreHandle,
    version: ValueVersion,
    start_deadline: Duration,
    audit: Option<AuditHandle>,
}

impl QuarantineHandle {
    /// An invalid limit, which config validation rules out, falls back to the minimum rate.
    pub fn new(
        config: &QuarantineConfig,
        start_deadline: Duration,
        version: ValueVersion,
        store: &StoreHandle,
    ) -> Self {
        let slot = Slot::default();
        let shared = SharedQuarantine {
            limit: config.limit(),
            max_bytes: config.max_bytes,
            buckets: Mutex::default(),
            space: Mutex::default(),
            status: watch::Sender::default(),
            since: Instant::now(),
        };
        Self {
            wakeup: Doorbell::new(&slot, || QuarantineMsg::Flush),
            slot,
            inbox: Inbox::default(),
            shared: Arc::new(shared),
            store: store.clone(),
            version,
            start_deadline,
            audit: None,
        }
    }

    /// Returns a handle whose changes are recorded in `audit`, in the name of its caller.
    #[must_use]
    pub(crate) fn on_behalf_of(&self, audit: &AuditHandle) -> Self {
        Self { audit: Some(audit.clone()), ..self.clone() }
    }

    pub(crate) fn slot(&self) -> &Slot<QuarantineMsg> {
        &self.slot
    }

    /// The size of the quarantine; `None` while it is being counted.
    pub fn size(&self) -> Option<PenSize> {
        let space = self.shared.space();
        space.is_counted.then_some(space.stored.total)
    }

    /// Returns a number that changes after the quarantine's hooks have; `None` if the quarantine is known to be empty.
    pub(crate) fn version(&self) -> Option<u64> {
        let space = self.shared.space();
        let is_empty = space.is_counted && space.stored.total.entries == 0;
        if is_empty { None } else { Some(space.changes) }
    }

    /// Reserves a token in the bucket of `source_id`, for an unverified hook that will be quarantined or flagged.
    ///
    /// # Errors
    /// The bucket is empty. The error is the wait in seconds, at least one.
    pub(crate) fn promise(&self, source_id: &str) -> Result<Promise, u32> {
        let shared = &self.shared;
        let now_ns = shared.now_ns();
        let mut buckets = shared.buckets();
        if !buckets.contains_key(source_id) && buckets.len() >= SWEEP_FROM {
            buckets.retain(|_, bucket| !bucket.is_idle(now_ns));
        }

        // `entry` alone would allocate the key for every hook.
        let bucket = match buckets.get_mut(source_id) {
            Some(bucket) => bucket,
            None => buckets.entry(source_id.to_owned()).or_default(),
        };
        bucket.promise(&shared.limit, now_ns).map_err(retry_after_s)?;
        let shared = Arc::clone(shared);
        Ok(Promise { shared, source_id: source_id.to_owned(), is_open: true })
    }

    /// Queues a hook for the quarantine, or rejects it immediately. The reply is `Committed` once the hook is durable.
    ///
    /// # Errors
    /// See [`PenRefusal`]. No token or space is consumed.
    pub(super) fn submit(
        &self,
        envelope: &Envelope,
        reason: &'static str,
        facts: RequestFacts,
        promise: Promise,
    ) -> Result<(Waiting, Instant), PenRefusal> {
        let can_write = self.slot.is_running()
            && self.store.state().takes_hooks()
            && !self.shared.status.borrow().is_blocked;
        if !can_write {
            return Err(PenRefusal::Unavailable(Refusal::StoreUnavailable));
        }

        let summary = Summary::of_hook(envelope, reason);
        let value = self.encode(envelope);
        let (stored, bytes) = summary.encode_judged(reason, facts, value.len());
        let source_id = summary.source_id.clone();
        let share = QuarantineShare { source_id, is_plausible: facts.is_plausible };
        let space = self.reserve_space(share, bytes)?;

        let (reply, waiting) = reply();
        let key = summary.key();
        self.inbox.push(PendingHook {
            key,
            tenant_id: summary.tenant_id,
            summary: stored,
            envelope: value,
            reply,
            promise,
            space,
        });
        self.wakeup.ring();
        Ok((waiting, Instant::now() + self.start_deadline))
    }

    /// Returns a hook's stored form.
    pub(super) fn encode(&self, envelope: &Envelope) -> Bytes {
        envelope.encode(self.version).into()
    }

    fn reserve_space(
        &self,
        share: QuarantineShare,
        bytes: u64,
    ) -> Result<SpaceReservation, PenRefusal> {
        // Strangers must not take the disk space that verified hooks need.
        let capacity_bytes = self.shared.max_bytes.min(self.store.unverified_capacity_bytes());

        let mut space = self.shared.space();
        if !space.is_counted {
            return Err(PenRefusal::Unavailable(Refusal::StoreUnavailable));
        }
        if space.reserved.total.entries >= MAX_WAITING as u64 {
            return Err(PenRefusal::Unavailable(Refusal::Overload));
        }
        if !space.stored.admits(&space.reserved, &share, bytes, capacity_bytes) {
            return Err(PenRefusal::Full);
        }

        let usage = QuarantineUsage::of_hook(share, bytes);
        space.reserved.add(&usage);
        drop(space);
        Ok(SpaceReservation { shared: Arc::clone(&self.shared), usage })
    }

    /// Recounts the quarantine and adopts the result. Returns the previous size and the counted one.
    ///
    /// # Errors
    /// The store's error, or `not_running`.
    pub(crate) async fn recount(&self) -> Result<(PenSize, PenSize), KvError> {
        self.slot.call(|reply| QuarantineMsg::Recount { reply }).await.ok_or_else(restarting)?
    }

    /// Waits for the batch being written, and returns false if a failed one is still being rolled back. If the actor is not
    /// running, none of its writes can still get a 503.
    pub(crate) async fn barrier(&self) -> bool {
        !self.slot.is_running() || self.slot.call(QuarantineMsg::Barrier).await == Some(true)
    }

    /// Durably adds the hooks that another store of this node has quarantined, unless they are present or erased.
    pub(crate) async fn adopt(&self, hooks: Vec<QuarantinedRecord>) -> Result<(), KvError> {
        self.slot.call(|reply| QuarantineMsg::Adopt(hooks, reply)).await.ok_or_else(restarting)?
    }

    /// Durably deletes these hooks, and returns the number and size of those that existed.
    pub(crate) async fn remove(&self, keys: Vec<HeldKey>) -> Result<PenSize, KvError> {
        self.remove_recorded(keys, None).await
    }

    pub(super) async fn remove_recorded(
        &self,
        keys: Vec<HeldKey>,
        entry: Option<&Entry>,
    ) -> Result<PenSize, KvError> {
        let message = |reply| match self.audit.clone().zip(entry.cloned()) {
            Some(recorded) => QuarantineMsg::AuditedRemove(keys, Box::new(recorded), reply),
            None => QuarantineMsg::Remove { keys, reply },
        };
        self.slot.call(message).await.ok_or_else(restarting)?
    }

    /// Starts the write of a queued hook, unless its caller has cancelled or its tenant is erased. The actor calls this, so
    /// that an erase which has had a reply from it finds every hook that passed.
    pub(super) fn start(&self, hook: PendingHook) -> Option<PendingHook> {
        let closed = match &hook.tenant_id {
            Some(tenant) => closed_through(&self.store, tenant),
            None => Ok(None),
        };
        let refusal = match closed {
            Ok(Some(through_ms)) if hook.key.received_at_ms <= through_ms => Refusal::TenantErasing,
            Ok(_) => return if hook.reply.start() { Some(hook) } else { None },
            Err(_) => Refusal::StoreUnavailable,
        };
        hook.reply.send(CommitAnswer::Refused(refusal));
        None
    }

    /// Rearms the wake-up signal when the actor starts. Returns whether the actor has run before.
    pub(super) fn record_start(&self) -> bool {
        self.wakeup.answered();
        let has_run = self.shared.status.borrow().has_run;
        self.shared.status.send_modify(|status| status.has_run = true);
        has_run
    }

    pub(super) fn rearm_wakeup(&self) {
        self.wakeup.answered();
    }

    pub(super) fn wake(&self) {
        self.wakeup.ring();
    }

    pub(super) fn set_blocked(&self, is_blocked: bool) {
        self.shared.status.send_modify(|status| status.is_blocked = is_blocked);
    }

    /// Marks the quarantine's size as unknown.
    pub(super) fn forget_size(&self) {
        self.shared.space().is_counted = false;
    }

    pub(super) fn set_size(&self, counted: QuarantineUsage) {
        let mut space = self.shared.space();
        space.stored = counted;
        space.is_counted = true;
        space.changes += 1;
    }

    pub(super) fn add_to_size(&self, added: &QuarantineUsage) {
        let mut space = self.shared.space();
        space.stored.add(added);
        space.changes += 1;
    }

    pub(super) fn take_from_size(&self, gone: &QuarantineUsage) {
        let mut space = self.shared.space();
        space.stored.subtract(gone);
        space.changes += 1;
    }

    /// Drops every queued hook, which rejects it.
    pub(super) fn refuse_waiting(&self) {
        while !self.inbox.is_empty() {
            drop(self.inbox.take(MAX_WAITING));
        }
    }
}

fn restarting() -> KvError {
    KvError {
        class: FailureClass::NotRunning,
        op: "quarantine",
        detail: "the Quarantine actor is restarting".to_owned(),
    }
}

#[derive(Debug, Default)]
struct QuarantineSpace {
    stored: QuarantineUsage,
    /// The hooks that are not written yet.
    reserved: QuarantineUsage,
    /// Whether `stored` is known.
    is_counted: bool,
    /// Counts the changes of `stored`.
    changes: u64,
}

/// Published by the Quarantine actor. It survives the actor's restarts.
#[derive(Clone, Copy, Default)]
struct QuarantineStatus {
    /// A write has failed, and its fence is not complete.
    is_blocked: bool,
    /// The actor has started at least once.
    has_run: bool,
}

struct SharedQuarantine {
    limit: Gcra,
    max_bytes: u64,
    buckets: Mutex<BTreeMap<String, Bucket>>,
    space: Mutex<QuarantineSpace>,
    status: watch::Sender<QuarantineStatus>,
    since: Instant,
}

impl SharedQuarantine {
    fn space(&self) -> MutexGuard<'_, QuarantineSpace> {
        lock(&self.space)
    }

    fn buckets(&self) -> MutexGuard<'_, BTreeMap<String, Bucket>> {
        lock(&self.buckets)
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.since.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// A reserved token in a source's bucket. Dropping it releases the token.
pub(crate) struct Promise {
    shared: Arc<SharedQuarantine>,
    source_id: String,
    /// The token has not been consumed.
    is_open: bool,
}

impl Promise {
    /// Consumes the token: the hook is quarantined or stored.
    pub(crate) fn keep(mut self) {
        self.is_open = false;
        let now_ns = self.shared.now_ns();
        if let Some(bucket) = self.shared.buckets().get_mut(&self.source_id) {
            bucket.keep(&self.shared.limit, now_ns);
        }
    }
}

impl Drop for Promise {
    fn drop(&mut self) {
        if self.is_open
            && let Some(bucket) = self.shared.buckets().get_mut(&self.source_id)
        {
            bucket.release();
        }
    }
}

/// Space reserved for one hook. Dropping it releases the reservation.
struct SpaceReservation {
    shared: Arc<SharedQuarantine>,
    usage: QuarantineUsage,
}

impl SpaceReservation {
    /// Adds the written hook to the quarantine's size.
    fn fill(self) {
        let mut space = self.shared.space();
        space.stored.add(&self.usage);
        space.changes += 1;
    }
}

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        self.shared.space().reserved.subtract(&self.usage);
    }
}

/// A hook on its way into the quarantine.
pub(super) struct PendingHook {
    pub(super) key: HeldKey,
    tenant_id: Option<String>,
    pub(super) summary: Vec<u8>,
    pub(super) envelope: Bytes,
    pub(super) reply: Reply,
    promise: Promise,
    space: SpaceReservation,
}

impl PendingHook {
    /// Consumes the reservations once the hook is durable, and returns its reply.
    pub(super) fn into_reply(self) -> Reply {
        self.space.fill();
        self.promise.keep();
        self.reply
    }
}
