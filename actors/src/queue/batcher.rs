//! Collects hooks and encodes them for the Writer.
//!
//! All work that needs no seq happens here, in parallel across partitions: encoding the hook and its delivery rows, and
//! looking up its dedupe key. The Writer corrects that lookup with the changes it has made since.
//! While one batch is handed over the next accumulates, so batches grow with the load and nothing waits at low load.
//!
//! * **Owns:** nothing that must survive: a hook here is not acked, and its [`Reply`] rejects it when dropped.
//! * **Talks to:** the Writer (`commit`) and the store (dedupe keys). Reads the state of the store and of Dispatch.
//! * **Supervised by:** `front`, one_for_one: it keeps rejecting hooks while the core is down.

mod encode;

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use self::encode::HookEncoder;
use super::admission::{Admission, Permit};
use super::config::BatcherConfig;
use super::key_claim::{KeyClaim, look_up};
use super::ledger::Ledger;
use super::reply::{Refusal, Reply, Waiting, reply};
use super::summary::summary_row;
use super::writer_handle::{CommitEntry, WriterHandle};
use crate::model::dedupe::KeyAliases;
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::history::Record;
use crate::model::value_version::ValueVersion;
use crate::sources::Source;
use crate::store::StoreHandle;
use crate::supervision::{Crash, Doorbell, Inbox, Slot, told_to_crash};

/// The interval at which a waiting batch is checked for being full.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(crate) enum BatcherMsg {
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

#[derive(Clone)]
pub(crate) struct BatcherArgs {
    pub(crate) config: BatcherConfig,
    pub(crate) version: ValueVersion,
    pub(crate) handle: BatcherHandle,
    /// Returns the time at which a batch that starts now is submitted: later than now while deliveries lack CPU.
    pub(crate) linger_until: Arc<dyn Fn(Instant) -> Instant + Send + Sync>,
    pub(crate) writer: WriterHandle,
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

#[derive(Default)]
pub(crate) struct SubmitOptions {
    /// The tenant's share of the capacity that others leave. The default is `batcher.tenant_share_percent`.
    pub(crate) share_percent: Option<u32>,
    /// The source that admitted the hook. It names the hook's rows, and the sinks that are recorded with the hook.
    pub(crate) source: Option<Arc<Source>>,
    /// The sinks that get a row.
    pub(crate) selection: Selection,
    /// The hook's row for history.
    pub(crate) summary: Option<Record>,
    pub(crate) aliases: KeyAliases,
}

struct BufferedHook {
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
    inbox: Inbox<BufferedHook>,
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

    pub(crate) fn slot(&self) -> &Slot<BatcherMsg> {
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
    pub(crate) fn submit_within(
        &self,
        hook: NewHook,
        share_percent: Option<u32>,
    ) -> Result<(Waiting, Instant), Refusal> {
        // Without the source, the summary lists no sink. Each one appears with its first attempt.
        let summary =
            self.keeps_history().then(|| summary_row(&hook.envelope, None, None, |_| false));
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
        let needs_archive = options.selection.needs_archive()
            || options.source.as_deref().is_some_and(Source::only_archives);
        if needs_archive && !self.archives {
            return Err(Refusal::StoreUnavailable);
        }
        if (self.is_dlq_full)() {
            return Err(Refusal::DlqFull);
        }

        let now = Instant::now();
        self.ledger.admits(now, self.stall)?;
        let share = options.share_percent.unwrap_or(self.tenant_share_percent);
        let permit =
            self.admission.admit(hook.envelope.tenant(), hook.envelope.body.len(), share)?;

        let (reply, waiting) = reply();
        let deadline = now + self.start_deadline;
        self.inbox.push(BufferedHook { hook, options, reply, permit, deadline });
        self.wakeup.ring();
        Ok((waiting, deadline))
    }
}

/// No state is kept between flushes.
pub(crate) struct BatcherState {
    args: BatcherArgs,
}

pub(crate) struct Batcher;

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
        // Rearm the signal before the inbox is read, so that no later hook goes unannounced.
        handle.wakeup.answered();

        // Unless the batch is full, wait for more hooks: first while deliveries lack CPU, and then until `max_delay_ms` is over.
        let now = Instant::now();
        let until = now + Duration::from_millis(config.max_delay_ms);
        let linger = (self.args.linger_until)(now);
        if linger > now && handle.inbox.len() < config.max_batch {
            sleep_until(linger).await;
        }
        while handle.inbox.len() < config.max_batch && Instant::now() < until {
            sleep_until(until.min(Instant::now() + POLL_INTERVAL)).await;
        }

        let mut encoder = HookEncoder::new(*version);
        loop {
            let hooks = handle.inbox.take(config.max_batch);
            if hooks.is_empty() {
                return;
            }
            let mut entries: Vec<CommitEntry> =
                hooks.into_iter().map(|hook| encoder.encode(hook)).collect();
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
    let mut claims: Vec<&mut KeyClaim> =
        entries.iter_mut().filter_map(|entry| entry.key.as_deref_mut()).collect();
    if claims.is_empty() {
        return;
    }

    // The epoch must precede the read, so that the Writer can add every change that the read may have missed.
    let seen = writer.look_at_keys();
    for claim in &mut claims {
        claim.seen = seen;
    }
    if let Err(error) = look_up(&mut claims, store).await {
        warn!(%error, "cannot read dedupe keys; rejecting their hooks");
        entries.retain(|entry| entry.key.is_none());
    }
}
