//! Runs replay jobs: sends dead letters, archived, searched or quarantined hooks, or lifecycle events to their sinks, at a limited pace.
//!
//! A job advances in *steps*, each a small chunk of hooks. Steps and operator requests run one at a time, so a job sends
//! nothing after the response to its pause. Only searches and reads from the object store run in the background.
//!
//! Invariants:
//!
//! 1. A stored cursor is never ahead of its effects. Dispatch stores it in the batch that revives the dead letters; for the
//!    other kinds it is stored after the commit is synced. A crash therefore repeats at most one step, and skips nothing.
//! 2. A hook leaves the quarantine only after its commit is synced, so a fence cannot lose it.
//! 3. A reopen of the store can lose unsynced writes, so the jobs are read again after each one.
//!
//! To add a kind, add a [`JobKind`](crate::model::replay::JobKind), a module for its step, and its arms in `kinds`.
//!
//! * **Owns:** the job rows (`j:`), and the next segments of each running archive job.
//! * **Talks to:** the store, Dispatch, the Writer, the Quarantine, the archive, the lifecycle Publisher, the key fetcher and
//!   the keeper of the missing hooks.
//! * **Supervised by:** `services`, one_for_one. Running jobs continue from their stored cursors.

mod commit;
mod deliveries;
mod handle;
mod jobs;
mod kinds;
mod pace;
mod redrive;
mod release;
mod repair;
mod republish;
mod resend;
mod running;
mod search;

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

pub(crate) use commit::{Exclusion, source_of};
pub(crate) use deliveries::JobDeliveries;
pub(crate) use handle::Created;
pub(crate) use handle::draft_job;
pub use handle::{JobView, ReplayError, ReplayHandle};
pub(crate) use repair::repair_dead_letters;
pub(crate) use resend::{
    CheckedCopy, CopyError, CopyRequest, CopySender, KnownDeliveries, ResendInputs, plan_resend,
    take_retried,
};
pub(crate) use resend::{CheckedRedelivery, HookResend};
pub use resend::{ResendOptions, ResendPlan, ResendReport, SinkAction, SinkResult, StillWaiting};
pub(crate) use running::ReplayerState;
pub(crate) use search::{HookSearch, MatchVisitor, SearchCriteria, SearchFailed};

use crate::archive::ArchiveHandle;
use crate::audit::AuditHandle;
use crate::dispatch::DispatchHandle;
use crate::edge::{KeysHandle, QuarantineHandle};
use crate::lifecycle::LifecycleHandle;
use crate::model::ids::HookId;
use crate::model::replay::{JobPatch, ReplayJob};
use crate::model::value_version::ValueVersion;
use crate::ports::{Clock, Cpu, Entropy, Events};
use crate::queue::ReplayCommitter;
use crate::sources::SourceTable;
use crate::store::StoreHandle;
use crate::supervision::{Crash, told_to_crash};
use crate::upkeep::DlqHandle;

pub(crate) enum ReplayerMsg {
    /// Collect the outcomes of deliveries, and advance the running jobs.
    Tick,
    /// Create a job like this draft, with a new id and the current time.
    Create(Box<ReplayJob>, Option<AuditHandle>, RpcReplyPort<Result<Created, ReplayError>>),
    Update(HookId, JobPatch, Option<AuditHandle>, RpcReplyPort<Result<ReplayJob, ReplayError>>),
    /// Send one hook again.
    Resend(Box<HookResend>, Option<AuditHandle>, RpcReplyPort<Result<ResendReport, ReplayError>>),
    /// Copy one hook, unless it has a delivery that the caller has not seen.
    Redeliver(Box<CheckedRedelivery>),
    /// Delete the jobs that name this tenant or one of its sources. Replies with their number.
    Forget(String, RpcReplyPort<Result<u64, ReplayError>>),
    /// Panic, for a drill.
    Crash,
}

impl Crash for ReplayerMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct ReplayerArgs {
    /// Whether the roles `edge` and `storage` run.
    pub(crate) has_edge: bool,
    pub(crate) has_compactor: bool,
    /// `http.max_body_bytes`.
    pub(crate) max_body_bytes: usize,
    /// `dispatch.concurrency` and `dispatch.max_inflight`.
    pub(crate) concurrency: usize,
    pub(crate) max_inflight: usize,
    pub(crate) version: ValueVersion,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) cpu: Arc<dyn Cpu>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) events: Arc<dyn Events>,
    pub(crate) store: StoreHandle,
    pub(crate) sources: SourceTable,
    pub(crate) committer: ReplayCommitter,
    pub(crate) dispatch: DispatchHandle,
    pub(crate) dlq: DlqHandle,
    pub(crate) archive: ArchiveHandle,
    pub(crate) quarantine: QuarantineHandle,
    pub(crate) keys: KeysHandle,
    pub(crate) audit: AuditHandle,
    pub(crate) lifecycle: LifecycleHandle,
    pub(crate) search: Arc<dyn HookSearch>,
    pub(crate) handle: ReplayHandle,
}

pub(crate) struct Replayer;

impl Actor for Replayer {
    type Msg = ReplayerMsg;
    type State = ReplayerState;
    type Arguments = ReplayerArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<ReplayerMsg>,
        args: ReplayerArgs,
    ) -> Result<ReplayerState, ActorProcessingErr> {
        myself.cast(ReplayerMsg::Tick)?;
        Ok(ReplayerState::start(args, myself).await)
    }

    async fn handle(
        &self,
        _: ActorRef<ReplayerMsg>,
        message: ReplayerMsg,
        state: &mut ReplayerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ReplayerMsg::Tick => state.tick().await,
            ReplayerMsg::Create(draft, audit, reply) => {
                drop(reply.send(state.create(*draft, audit.as_ref()).await));
            }
            ReplayerMsg::Update(id, patch, audit, reply) => {
                drop(reply.send(state.update(id, patch, audit.as_ref()).await))
            }
            ReplayerMsg::Resend(request, audit, reply) => {
                drop(reply.send(state.resend(*request, audit.as_ref()).await));
            }
            ReplayerMsg::Redeliver(request) => state.redeliver(*request).await,
            ReplayerMsg::Forget(tenant, reply) => drop(reply.send(state.forget(&tenant).await)),
            ReplayerMsg::Crash => told_to_crash(),
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<ReplayerMsg>,
        state: &mut ReplayerState,
    ) -> Result<(), ActorProcessingErr> {
        state.stop().await;
        Ok(())
    }
}
