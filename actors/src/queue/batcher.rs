//! Collects hooks and encodes them for the Writer.
//!
//! All work that needs no seq happens here, in parallel across partitions: encoding the hook and its delivery rows, and
//! looking up its dedupe key. The Writer corrects that lookup with the changes it has made since.
//! While one batch is handed over the next accumulates, so batches grow with the load and nothing waits at low load.
//!
//! * **Owns:** nothing that must survive: a hook here is not acked, and its [`Reply`] rejects it when dropped.
//! * **Talks to:** the Writer (`commit`) and the store (dedupe keys). Reads the state of the store and of Dispatch.
//! * **Supervised by:** `front`, one_for_one: it keeps rejecting hooks while the core is down.

mod args;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

pub use self::args::BatcherArgs;
use super::admission::{Admission, Permit};
use super::config::BatcherConfig;
use super::inbox::Inbox;
use super::ledger::Ledger;
use super::recent_keys::KeyClaim;
use super::reply::{Refusal, Reply, Waiting, reply};
use super::summary::Commit;
use super::writer_handle::{CommitEntry, Origin, WriterHandle};
use crate::model::cf::Cf;
use crate::model::delivery::PendingRow;
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::history::Record;
use crate::model::ids::DEFAULT_TENANT;
use crate::model::keys::{DedupeKey, Held};
use crate::model::ops::UNROUTED_SINK;
use crate::model::ops::stored_size;
use crate::model::selected::SelectedSinks;
use crate::model::value_version::ValueVersion;
use crate::store::StoreHandle;
use crate::supervision::{Crash, Doorbell, Slot, told_to_crash};

/// The interval at which a waiting batch is checked for being full.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub enum BatcherMsg {
    /// There are hooks in the inbox.
    Flush,
    /// Panic, for a drill.
    Crash,
}

impl Crash for BatcherMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

/// A verified hook and the modules of its sinks, in the order of its source.
#[derive(Debug)]
pub struct NewHook {
    pub envelope: Envelope,
    pub sinks: Arc<[&'static str]>,
    /// The hook's lane for each of `sinks`, in the same order; empty if no sink is ordered.
    pub lanes: Vec<Option<u128>>,
    /// The lifetime of its dedupe key, in milliseconds. With `None` the hook is not deduplicated, even if it has a key.
    pub key_ttl_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct SubmitOptions {
    /// The tenant's share of the capacity that others leave. The default is `batcher.tenant_share_percent`.
    pub(crate) share_percent: Option<u32>,
    /// The names to which the hook's rows are bound, in the order of its sinks.
    pub(crate) sink_names: Vec<Option<String>>,
    /// The sinks that get a row.
    pub(crate) selection: Selection,
    /// The record of those sinks, which is stored with the hook.
    pub(crate) record: Option<SelectedSinks>,
    /// The ids of the sinks that a mismatched filter left out. They are stored with the record.
    pub(crate) misfiltered: Vec<String>,
    /// The hook's row for history.
    pub(crate) summary: Option<Record>,
}

#[derive(Debug)]
struct Buffered {
    hook: NewHook,
    options: SubmitOptions,
    reply: Reply,
    permit: Permit,
    deadline: Instant,
}

/// Reports whether the dead-letter queue is full. Called for every hook, so it must not wait.
type IsDlqFull = Arc<dyn Fn() -> bool + Send + Sync>;

/// The edge's handle to one partition.
#[derive(Clone)]
pub struct BatcherHandle {
    slot: Slot<BatcherMsg>,
    wakeup: Doorbell<BatcherMsg>,
    inbox: Inbox<Buffered>,
    admission: Arc<Admission>,
    tenant_share_percent: u32,
    ledger: Ledger,
    store: StoreHandle,
    is_dlq_full: IsDlqFull,
    archives: bool,
    start_deadline: Duration,
    stall: Duration,
}

impl BatcherHandle {
    pub fn new(config: &BatcherConfig, ledger: &Ledger, store: &StoreHandle) -> Self {
        let slot = Slot::default();
        Self {
            wakeup: Doorbell::new(&slot, || BatcherMsg::Flush),
            slot,
            inbox: Inbox::default(),
            admission: Admission::new(config.max_queue, config.max_queue_bytes),
            tenant_share_percent: config.tenant_share_percent,
            ledger: ledger.clone(),
            store: store.clone(),
            is_dlq_full: Arc::new(|| false),
            archives: false,
            start_deadline: Duration::from_millis(config.start_deadline_ms),
            stall: Duration::from_millis(config.stall_ms),
        }
    }

    /// Rejects hooks while the dead-letter queue is full.
    pub(crate) fn guarded_by(self, is_dlq_full: IsDlqFull) -> Self {
        Self { is_dlq_full, ..self }
    }

    /// Accepts hooks that no sink selects, if the Writer gives them an archive obligation.
    pub(crate) fn archiving(self, archives: bool) -> Self {
        Self { archives, ..self }
    }

    pub(crate) const fn keeps_history(&self) -> bool {
        self.store.keeps_history
    }

    pub fn slot(&self) -> &Slot<BatcherMsg> {
        &self.slot
    }

    /// The load that is buffered or in flight in this partition.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Like [`Self::submit_within`], with the default tenant share.
    ///
    /// # Errors
    /// As [`Self::submit_within`].
    pub fn submit(&self, hook: NewHook) -> Result<(Waiting, Instant), Refusal> {
        self.submit_within(hook, None)
    }

    /// Queues a hook, or rejects it immediately. Its tenant may use `share_percent` of the capacity that others leave;
    /// the default is `batcher.tenant_share_percent`.
    ///
    /// # Errors
    /// `Overload` if the partition is full or the commit path is stalled, so that a stall delays only the requests
    /// already in flight; `TenantOverload` if the tenant has used up its share; `StoreUnavailable` while commits are
    /// impossible or the disk has no space for new hooks; `DlqFull` while the dead-letter queue is full.
    pub fn submit_within(
        &self,
        hook: NewHook,
        share_percent: Option<u32>,
    ) -> Result<(Waiting, Instant), Refusal> {
        // Without the source, the summary lists no sink. Each one appears with its first attempt.
        let summary = self
            .keeps_history()
            .then(|| Commit::default().summary(&hook.envelope, None, |_| false));
        self.submit_with(hook, SubmitOptions { share_percent, summary, ..SubmitOptions::default() })
    }

    pub(crate) const fn archives(&self) -> bool {
        self.archives
    }

    /// Queues a hook, or rejects it as [`Self::submit_within`] describes.
    pub(crate) fn submit_with(
        &self,
        hook: NewHook,
        options: SubmitOptions,
    ) -> Result<(Waiting, Instant), Refusal> {
        if !self.slot.is_running() || !self.store.state().takes_hooks() {
            return Err(Refusal::StoreUnavailable);
        }
        // Nothing would keep the hook. Such a source is refused, but a runtime source can outlive the archive.
        if options.selection.needs_archive() && !self.archives {
            return Err(Refusal::StoreUnavailable);
        }
        if (self.is_dlq_full)() {
            return Err(Refusal::DlqFull);
        }
        let now = Instant::now();
        self.ledger.admits(now, self.stall)?;
        let share = options.share_percent.unwrap_or(self.tenant_share_percent);
        let (tenant, bytes) = (hook.envelope.tenant(), hook.envelope.body.len());
        let permit = self.admission.admit(tenant, bytes, share)?;
        let (reply, waiting) = reply();
        let deadline = now + self.start_deadline;
        self.inbox.push(Buffered { hook, options, reply, permit, deadline });
        self.wakeup.ring();
        Ok((waiting, deadline))
    }
}

/// No state is kept between flushes.
pub struct BatcherState {
    args: BatcherArgs,
}

pub struct Batcher;

impl Actor for Batcher {
    type Msg = BatcherMsg;
    type State = BatcherState;
    type Arguments = BatcherArgs;

    async fn pre_start(
        &self,
        _: ActorRef<BatcherMsg>,
        args: BatcherArgs,
    ) -> Result<BatcherState, ActorProcessingErr> {
        // Hooks left by a crashed predecessor need no cleanup: each caller has its own deadline.
        args.handle.wakeup.answered();
        Ok(BatcherState { args })
    }

    async fn post_start(
        &self,
        _: ActorRef<BatcherMsg>,
        state: &mut BatcherState,
    ) -> Result<(), ActorProcessingErr> {
        state.flush().await;
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<BatcherMsg>,
        message: BatcherMsg,
        state: &mut BatcherState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            BatcherMsg::Flush => state.flush().await,
            BatcherMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl BatcherState {
    /// Hands batches to the Writer until the inbox is empty.
    async fn flush(&self) {
        let BatcherArgs { config, version, handle, writer, .. } = &self.args;
        // Let runnable connections go first: their hooks enlarge this batch. If there are none, the yield costs nothing.
        yield_now().await;
        handle.wakeup.answered();
        let now = Instant::now();
        let until = now + Duration::from_millis(config.max_delay_ms);
        let linger = self.args.linger_until(now);
        if linger > now && handle.inbox.len() < config.max_batch {
            sleep_until(linger).await;
        }
        while handle.inbox.len() < config.max_batch && Instant::now() < until {
            sleep_until(until.min(Instant::now() + POLL_INTERVAL)).await;
        }
        loop {
            let hooks = handle.inbox.take(config.max_batch);
            if hooks.is_empty() {
                return;
            }
            let mut entries: Vec<CommitEntry> =
                hooks.into_iter().map(|hook| encode(hook, *version)).collect();
            prefetch_keys(&mut entries, &handle.store, writer).await;
            writer.commit(entries).await;
        }
    }
}

/// Looks up the dedupe keys of a batch in one read. If the read fails, the hooks with keys are dropped, which rejects
/// them: a hook is never stored without its key.
pub(super) async fn prefetch_keys(
    entries: &mut Vec<CommitEntry>,
    store: &StoreHandle,
    writer: &WriterHandle,
) {
    let claims: Vec<&mut KeyClaim> =
        entries.iter_mut().filter_map(|entry| entry.key.as_deref_mut()).collect();
    if claims.is_empty() {
        return;
    }
    let seen = writer.look_at_keys();
    let wanted = claims.iter().map(|claim| claim.key.to_vec()).collect();
    match store.multi_get(Cf::Index, wanted).await {
        Ok(found) => {
            for (claim, found) in claims.into_iter().zip(found) {
                claim.held = Held::read(found.as_deref());
                claim.seen = seen;
            }
        }
        Err(error) => {
            warn!(%error, "cannot read dedupe keys; rejecting their hooks");
            entries.retain(|entry| entry.key.is_none());
        }
    }
}

fn encode(buffered: Buffered, version: ValueVersion) -> CommitEntry {
    let Buffered { hook, options, reply, permit, deadline } = buffered;
    let SubmitOptions { share_percent: _, sink_names, selection, record, misfiltered, summary } =
        options;
    let NewHook { mut envelope, sinks, lanes, key_ttl_ms } = hook;
    let value = Bytes::from(match &record {
        Some(record) => envelope.encode_with(version, record, &misfiltered),
        None => envelope.encode(version),
    });
    let size = stored_size(&value);
    let row = |(sink, module): (u16, &&'static str)| {
        let lane = lanes.get(usize::from(sink)).copied().flatten();
        let name = sink_names.get(usize::from(sink)).and_then(Option::as_deref);
        (sink, PendingRow::named(name, lane, module, &envelope.source_id, size, version))
    };
    let selected =
        (0..).zip(sinks.iter()).filter(|(sink, _)| selection.contains(usize::from(*sink)));
    let unrouted =
        || (UNROUTED_SINK, PendingRow::unrouted(&envelope.source_id, size, None, version));
    let rows = selected.map(row).chain(selection.is_dead_letter().then(unrouted)).collect();
    let key = key_ttl_ms.and_then(|ttl_ms| claim(&envelope, ttl_ms));
    let tenant = envelope.tenant_id.take().map_or(Cow::Borrowed(DEFAULT_TENANT), Cow::Owned);
    let (origin, received_at_ms) = (Origin::Ingest, envelope.received_at_ms);
    CommitEntry {
        origin,
        tenant,
        received_at_ms,
        value,
        rows,
        key,
        summary,
        reply,
        permit,
        deadline,
    }
}

/// The key claim of a hook that has a dedupe key, before the lookup.
pub(super) fn claim(envelope: &Envelope, ttl_ms: u64) -> Option<Box<KeyClaim>> {
    let key = envelope.dedupe_key.as_deref()?;
    let key = DedupeKey::new(envelope.tenant(), &envelope.source_id, key)?;
    let (key, hook) = (Bytes::from(key.encode()), envelope.id);
    Some(Box::new(KeyClaim { key, hook, ttl_ms, held: Held::Nothing, seen: 0 }))
}
