//! Delivers: claims rows that are due, attempts them, writes what came of them.
//!
//! Attempts run in tasks of their own ([`attempts`]) and never wait for the store; everything the store is asked or told
//! happens here, one call after the other, so nothing this process writes can overtake anything else it wrote. A row is
//! claimed, attempted and settled once per life of this process: what it says of a row is kept until the store has it.
//!
//! * **Owns:** the claimed rows, their attempts and outcomes. What is lost with it is due again at the next start.
//! * **Talks to:** the store, the sinks; receives `Synced` from the Syncer. The batchers look whether it asks them to linger.
//! * **Supervised by:** `services`, one_for_one; drained for as long as an attempt may take. It runs on workers of its
//!   own, where the host has such ([`Cpu::dispatch_workers`]).

mod attempts;
mod backlogs;
mod breaker;
mod canary;
mod claim;
mod commits;
mod config;
pub mod dlq;
mod due;
mod evict;
mod floors;
mod flush;
mod handle;
mod held;
mod lane_reads;
mod lanes;
mod left;
mod load;
mod markers;
mod outcomes;
mod page;
mod pressure;
mod pull;
mod purge;
mod purge_cursor;
mod queues;
mod recover;
mod replay;
mod state;
mod targets;
mod weights;

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

pub use config::{DispatchConfig, RetryConfig, ShareConfig};
pub use evict::{DlqSize, EvictRule, EvictStep};
pub use handle::{DispatchError, DispatchHandle, DispatchSnapshot, TenantsInflight};
pub use pressure::Linger;
pub use pull::{PullStep, Waiting, waiting_of};
pub use purge::{PurgeChunk, PurgeStep, Purged};
pub use purge_cursor::{NoCursor, PurgeCursor, Purgeable};
pub use replay::{ReplayChunk, ReplayCursor, ReplayStep};
pub use state::{DispatchState, TENANTS_SHOWN};

use crate::model::value_version::ValueVersion;
use crate::ports::{Clock, Cpu, Entropy, Events, KvError};
use crate::queue::SyncedMark;
use crate::sources::SourceTable;
use crate::store::StoreHandle;
use crate::supervision::{Crash, told_to_crash};

pub enum DispatchMsg {
    /// There may be rows to claim.
    Wake,
    /// It is time to look, to write or to tidy up.
    Timer,
    /// Attempts have ended. Which and how they ended waits outside the mailbox.
    Finished,
    /// Remove a chunk of a tenant's rows.
    Purge(PurgeStep, RpcReplyPort<Result<PurgeChunk, KvError>>),
    /// Make rows of a source due now that wait for a retry.
    Pull(PullStep, RpcReplyPort<Result<Option<Vec<u8>>, KvError>>),
    /// Make a chunk of dead letters pending again.
    Replay(ReplayStep, RpcReplyPort<Result<ReplayChunk, KvError>>),
    /// Delete dead letters whose hooks are archived.
    Evict(EvictStep, RpcReplyPort<Result<DlqSize, KvError>>),
    /// Panic, for a drill.
    Crash,
}

impl Crash for DispatchMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub struct DispatchArgs {
    pub config: DispatchConfig,
    /// `batcher.busy_delay_ms`.
    pub max_linger: Duration,
    /// Which node this is, for the logs.
    pub instance: String,
    /// What rows are claimed and stamped by; must not go back.
    pub clock: Arc<dyn Clock>,
    pub cpu: Arc<dyn Cpu>,
    pub entropy: Arc<dyn Entropy>,
    pub events: Arc<dyn Events>,
    pub store: StoreHandle,
    /// How far rows may be claimed.
    pub mark: SyncedMark,
    /// Delivered by what they are now, whatever they were when a hook came.
    pub sources: SourceTable,
    /// Whether URLs name tenants: any of them can then have hooks of a shared source.
    pub url_tenants: bool,
    /// How rows are written.
    pub version: ValueVersion,
    pub handle: DispatchHandle,
}

pub struct Dispatch;

impl Actor for Dispatch {
    type Msg = DispatchMsg;
    type State = DispatchState;
    type Arguments = DispatchArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<DispatchMsg>,
        args: DispatchArgs,
    ) -> Result<DispatchState, ActorProcessingErr> {
        args.handle.bell.answered();
        // A store that is closed is no reason not to start: the first turn waits for it.
        myself.cast(DispatchMsg::Timer)?;
        Ok(DispatchState::new(args, myself))
    }

    async fn handle(
        &self,
        _: ActorRef<DispatchMsg>,
        message: DispatchMsg,
        state: &mut DispatchState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            DispatchMsg::Wake => state.woken().await,
            DispatchMsg::Timer => state.timer_fired().await,
            DispatchMsg::Finished => state.turn().await,
            DispatchMsg::Purge(step, reply) => {
                let _ = reply.send(state.purge(&step).await);
                state.turn().await;
            }
            DispatchMsg::Pull(step, reply) => {
                let _ = reply.send(state.pull(&step).await);
                state.turn().await;
            }
            DispatchMsg::Replay(step, reply) => {
                let _ = reply.send(state.replay(&step).await);
                state.turn().await;
            }
            DispatchMsg::Evict(step, reply) => {
                let _ = reply.send(state.evict(&step).await);
                state.turn().await;
            }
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
