//! Delivers hooks: claims due rows, attempts them, and settles the results.
//!
//! A *row* is one delivery: one hook bound for one sink. It is *due* once the time of its first attempt or next retry has
//! come. Each row goes through three steps:
//!
//! * **Claim** (`claim`): one batch moves a *page* of due rows, split fairly among tenants, to the claimed index.
//!   Only rows at or below the synced mark are claimed. A claimed row is *in flight* until its outcome is written, and is
//!   due again after a crash, so delivery is at least once.
//! * **Attempt** (`attempt`): a task sends the hook to the sink while it holds one of `concurrency` *slots*. A
//!   slow attempt is *stalled*: it releases its slot and keeps running.
//! * **Settle** (`settle`): the result becomes an *outcome*, and outcomes are written in batches. A delivered
//!   row is deleted; a failed one is scheduled for a retry or dead-lettered. If the sink is paused, the row is
//!   *parked*: rescheduled without using an attempt.
//!
//! Claims find rows through *active markers*, index keys that record that a tenant may have rows due in a given second. A
//! *watermark* is an in-memory lower bound that lets a scan skip the tombstones of finished rows.
//!
//! A row whose body is too large for its sink waits in `check_ins` before its attempt, until the body is in a claim store.
//! A row of a pull sink waits in `pull` until a consumer makes the attempt. A row that exceeds its sink's share of the claims
//! waits in an *overflow queue* (`overflow`), and so does a row that the sink's circuit breaker *holds*. An *interactive* hook waits
//! nowhere; see `rows::timing`. **`hold` lists every reason for which a row waits.**
//!
//! `rows` has the types that all three steps use, `lanes` orders the rows that share an ordering key, `operator` serves
//! requests such as purge and replay, `inspect` reads rows for operators, `health` tracks and logs the results of each sink,
//! `replies` passes a worker's response to the request that waits for it, and `state` is the actor's loop.
//!
//! Attempts run in their own tasks and never wait for the store. The actor itself reads and writes the
//! store, one step at a time, so its writes cannot overtake each other. It keeps each outcome until the store has it, so a
//! failed write does not repeat the attempt.
//!
//! * **Owns:** the claimed rows, their attempts and outcomes. Rows whose state is lost with it are due at the next start.
//! * **Talks to:** the store, the sinks and the claim stores; receives `Synced` and copies of the hooks from the Syncer,
//!   which also fsyncs the outcomes. The batchers read its linger request.
//! * **Supervised by:** `services`, one_for_one; drained for up to the attempt timeout. It runs on dedicated workers if the
//!   host has them ([`Cpu::dispatch_workers`]).

pub(crate) mod addresses;
mod attempt;
mod backpressure;
mod canary;
mod check_ins;
mod claim;
mod commits;
mod config;
mod consumer;
mod handle;
mod health;
pub(crate) mod hold;
pub(crate) mod inspect;
mod lanes;
mod operator;
mod overflow;
mod pull;
pub(crate) mod replies;
pub(crate) mod rows;
mod settle;
mod shares;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::sync::watch;

pub use backpressure::Linger;
pub use config::{DispatchConfig, RetryConfig, ShareConfig};
pub use handle::WaitRequest;
pub use handle::{DispatchError, DispatchHandle, DispatchSnapshot, TenantsInflight};
pub use health::RecentSummary;
pub use health::{SinkFailure, SinkHealth};
pub use hold::HeldBy;
pub use inspect::deliveries::{DeliveryEntry, DeliveryFilter, DeliveryStatus};
pub use operator::dlq;
pub(crate) use operator::evict::dead_sizes;
pub use operator::evict::{DlqSize, EvictRule, EvictStep};
pub use operator::expedite::PullStep;
pub(crate) use operator::expedite::rows_by_sink;
pub(crate) use operator::purge::purge_without_dispatch;
pub use operator::purge::{PurgeChunk, PurgeOptions, PurgeStep};
pub use operator::purge_cursor::{NoCursor, PurgeCursor};
pub use operator::replay::{
    ReplayChunk, ReplayCursor, ReplayOptions, ReplayRequest, ReplayStep, RowDecisions, RowReplay,
};
pub use operator::retry::{RetryChunk, RetryOptions, RetryStep};
pub use operator::tally::{ReplayOutcomes, ReplayReport};
pub use pull::requests::{
    Budget, LeaseError, PullError, PullRequest, Pulled, QueueStatus, Received, Report, Verdict,
};
pub(crate) use rows::failure::FailureKind;
pub(crate) use rows::pauses::Pauses;
pub use rows::sink_ref::SinkSelection;
pub(crate) use rows::sink_ref::{SinkChoice, SinkRef, describe_sink};
pub use rows::stored::RowCursor;
pub use shares::RESERVED_PART;
pub(crate) use state::DispatchState;
pub use state::TENANTS_SHOWN;
// Public only for a fuzz target.
pub use state::{decode_failing_sinks, encode_failing_sinks};

use crate::audit::AuditHandle;
use crate::claim_check::CheckIn;
use crate::lifetimes::Lifetimes;
use crate::model::ids::HookId;
use crate::model::value_version::ValueVersion;
use crate::ports::{Clock, Cpu, Entropy, Events, KvError};
use crate::queue::{SyncedMark, SyncerHandle};
use crate::sources::SourceTable;
use crate::store::StoreHandle;
use crate::store::skipped::SkipListing;
use crate::supervision::{Crash, told_to_crash};

/// The health of each sink, by source id and sink id.
type HealthBySink = BTreeMap<(String, String), SinkHealth>;

pub enum DispatchMsg {
    /// There may be rows to claim.
    Wake,
    /// A claim, a write or housekeeping is due.
    Timer,
    /// Attempts or check-ins have ended. Their results are buffered outside the mailbox.
    Finished,
    /// Remove a chunk of a tenant's rows.
    Purge(Box<PurgeStep>, RpcReplyPort<Result<PurgeChunk, KvError>>),
    /// End the jobs of these erased hooks that have not started, and forget the workers' responses to them.
    Withdraw(BTreeSet<HookId>, RpcReplyPort<Result<(), KvError>>),
    /// Make a source's scheduled retries due now.
    Pull(PullStep, RpcReplyPort<Result<Option<Vec<u8>>, KvError>>),
    /// Make a chunk of dead letters pending again.
    Replay(Box<ReplayStep>, RpcReplyPort<Result<ReplayChunk, KvError>>),
    /// Serve the Replayer.
    ForReplay(ReplayRequest),
    /// Delete dead letters whose hooks are archived.
    Evict(EvictStep, RpcReplyPort<Result<DlqSize, KvError>>),
    /// Make a chunk of waiting rows due now.
    Retry(Box<RetryStep>, RpcReplyPort<Result<RetryChunk, KvError>>),
    /// Pause sinks, or with `false` resume them.
    SetPaused(SinkSelection, bool, RpcReplyPort<Result<(), KvError>>),
    /// Serve the consumer of a pull queue.
    Consumer(PullRequest),
    /// Return the health of every sink.
    Health(RpcReplyPort<Result<HealthBySink, KvError>>),
    /// Return whether a sink of the source with this id is being sent this hook.
    IsDelivering(String, HookId, RpcReplyPort<Result<bool, KvError>>),
    /// Return the reason for which a row that is due or claimed is not being attempted.
    Wait(Box<WaitRequest>),
    /// Start no more attempts of events, because the node is about to stop. Returns the number that are running.
    StopAttempts(RpcReplyPort<Result<usize, KvError>>),
    /// A request whose changes get audit rows.
    Audited(AuditHandle, Box<Self>),
    /// Panic, for a drill.
    Crash,
}

impl Crash for DispatchMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct DispatchArgs {
    pub config: DispatchConfig,
    pub lifetimes: watch::Receiver<Lifetimes>,
    /// The limit up to which an HTTP sink's own timeout can exceed `attempt_timeout_ms`.
    pub longest_attempt: Duration,
    /// The most requests that may wait for a reply.
    pub max_waiting_requests: usize,
    /// `batcher.busy_delay_ms`.
    pub max_linger: Duration,
    /// The node's name, for the logs.
    pub instance: String,
    /// The clock for due times and timestamps. It must never go backwards.
    pub clock: Arc<dyn Clock>,
    /// The clock for `retry.max_elapsed_ms`, whose start is stored and so must follow a correction.
    pub wall_clock: Arc<dyn Clock>,
    pub cpu: Arc<dyn Cpu>,
    pub entropy: Arc<dyn Entropy>,
    pub events: Arc<dyn Events>,
    pub store: StoreHandle,
    /// Only rows up to this mark may be claimed.
    pub mark: SyncedMark,
    /// Makes the written outcomes of attempts durable.
    pub syncer: SyncerHandle,
    /// Rows are delivered with the current definition of their source, not the one at the time of ingest.
    pub sources: SourceTable,
    /// Whether ingest URLs name tenants. Any tenant can then have hooks of a shared source.
    pub url_tenants: bool,
    /// The format in which rows are written.
    pub version: ValueVersion,
    pub handle: DispatchHandle,
    /// Without it, sinks get no claims.
    pub check_in: Option<CheckIn>,
    pub skip_listing: SkipListing,
}

/// Claims due deliveries, attempts them, and settles the results.
///
/// * **State:** [`DispatchState`] has the claimed rows, their attempts, the outcomes that are not yet written, the ordering lanes,
///   the pull queues and the health of each sink.
/// * **Messages:** `Wake`, `Timer` and `Finished` of [`DispatchMsg`] drive the deliveries. The other variants are requests, such as
///   those of operators, the Replayer, the DlqReaper and the consumers of pull queues.
/// * **Restart:** one_for_one in `services`. The successor makes the claimed rows due again, so an attempt whose outcome was lost
///   is repeated.
pub(crate) struct Dispatch;

impl Actor for Dispatch {
    type Msg = DispatchMsg;
    type State = DispatchState;
    type Arguments = DispatchArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<DispatchMsg>,
        args: DispatchArgs,
    ) -> Result<DispatchState, ActorProcessingErr> {
        args.handle.wakeup.answered();

        // Ingest starts after this actor, and derives the lanes of new hooks from the lineages.
        if let Ok(stored) = state::read_lineages(&args.store).await {
            args.sources.restore_lineages(&stored);
        }

        // Start even if the store is closed: the first turn waits for it.
        myself.cast(DispatchMsg::Timer)?;
        Ok(DispatchState::new(args, myself))
    }

    async fn handle(
        &self,
        _: ActorRef<DispatchMsg>,
        message: DispatchMsg,
        state: &mut DispatchState,
    ) -> Result<(), ActorProcessingErr> {
        let (audit, message) = if let DispatchMsg::Audited(audit, request) = message {
            (Some(audit), *request)
        } else {
            (None, message)
        };
        state.audit = audit;

        // A request that changes rows is followed by a turn, because it may have made rows due or freed capacity.
        match message {
            // A handle wraps a request only once.
            DispatchMsg::Audited(..) => {}
            DispatchMsg::Wake => state.woken().await,
            DispatchMsg::Timer => state.timer_fired().await,
            DispatchMsg::Finished => state.turn().await,
            DispatchMsg::Purge(step, reply) => {
                let _ = reply.send(state.purge(&step).await);
                state.turn().await;
            }
            DispatchMsg::Withdraw(hooks, reply) => {
                let _ = reply.send(state.withdraw(&hooks).await);
                state.turn().await;
            }
            DispatchMsg::Pull(step, reply) => {
                let _ = reply.send(state.expedite(&step).await);
                state.turn().await;
            }
            DispatchMsg::Replay(step, reply) => {
                let _ = reply.send(state.replay(&step).await);
                state.turn().await;
            }
            DispatchMsg::ForReplay(request) => state.serve_replay(request).await,
            DispatchMsg::Evict(step, reply) => {
                let _ = reply.send(state.evict(&step).await);
                state.turn().await;
            }
            DispatchMsg::Retry(step, reply) => {
                let _ = reply.send(state.retry(&step).await);
                state.turn().await;
            }
            DispatchMsg::SetPaused(sinks, is_paused, reply) => {
                let _ = reply.send(state.set_paused(&sinks, is_paused).await);
                state.turn().await;
            }
            DispatchMsg::Consumer(PullRequest(request)) => state.serve_consumer(request).await,
            DispatchMsg::Health(reply) => _ = reply.send(Ok(state.sink_health())),
            DispatchMsg::IsDelivering(source_id, hook, reply) => {
                let _ = reply.send(Ok(state.is_delivering(&source_id, hook)));
            }
            DispatchMsg::Wait(request) => {
                _ = request.reply.send(Ok(state.wait_of(&request.pending)))
            }
            DispatchMsg::StopAttempts(reply) => _ = reply.send(Ok(state.stop_attempts())),
            DispatchMsg::Crash => told_to_crash(),
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<DispatchMsg>,
        state: &mut DispatchState,
    ) -> Result<(), ActorProcessingErr> {
        state.drain().await;
        Ok(())
    }
}
