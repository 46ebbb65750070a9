//! Opens the database, keeps it open, and reopens it when a write has failed.
//!
//! A full, slow or failing disk does not crash this actor: it stays alive with its database closed, reports that in its
//! state, and retries. Only a reopen clears a latched write error, and a fence depends on it.
//!
//! A reopen that has [lost writes](lost_writes) is the one exception. The actor then ends without publishing the database,
//! which restarts every actor that could remember those writes. Its successor publishes the database.
//!
//! * **Owns:** the lifecycle of the database: opens, closes, generations. The open database itself is kept in
//!   [`StoreHandle`], which outlives this actor.
//! * **Talks to:** the engine port. Every other actor reports failed writes to it (`WriteFailed`), and actors that write
//!   much data check for disk space first (`Space`).
//! * **Supervised by:** `core`, rest_for_one: everything that uses the store restarts after it.

mod boot;
mod budget;
mod changes;
mod checkpoint;
mod config;
pub(crate) mod damage;
pub(crate) mod delivered;
mod disk_monitor;
mod disk_space;
mod format;
pub(crate) mod gaps;
mod handle;
pub(crate) mod losses;
mod lost_writes;
pub(crate) mod new_store;
pub(crate) mod newest;
mod not_open;
mod offline;
pub(crate) mod only_archived;
mod paging;
mod read_ahead;
pub mod ready;
mod recount;
mod reopen;
mod replay_jobs;
pub(crate) mod undelivered;
// Public only for a fuzz target.
pub mod restore_record;
mod restore_report;
mod rewrite;
mod row_writer;
mod schedule;
pub(crate) mod skipped;
mod state;
mod unarchived;
pub(crate) mod uptime;

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

pub use boot::BootError;
pub(crate) use budget::SpaceBudget;
pub(crate) use changes::Changes;
pub use config::StoreConfig;
pub use damage::{salvage_history_gap, salvage_loss};
pub use disk_space::{Demand, RoomLimits};
pub use format::check_current;
pub(crate) use format::check_families;
pub(crate) use format::format_of;
pub use handle::{Lease, OpenNotes, StoreFailure, StoreHandle, StoreState};
pub(crate) use lost_writes::LostWrites;
pub use new_store::NewStoreReport;
pub(crate) use offline::next_seq_offline;
pub use offline::{OfflineError, OfflineRecount, recount_offline};
pub use paging::{after, scan};
pub(crate) use read_ahead::ReadAhead;
pub use recount::{RECOUNT_ROWS_MAX, Recount, Recounted};
pub(crate) use recount::{count_all, undisturbed};
pub use reopen::PROBE_RETRY;
pub use restore_report::{RestoreArchiveState, RestoreLogState, RestoreReport, RestoreWindow};
pub(crate) use rewrite::{close_offline, open_offline};
pub use row_writer::RowWriter;
pub(crate) use row_writer::not_settled;
pub(crate) use schedule::{SOON, Schedule};
pub use state::StoreActorState;

use crate::model::failure::FailureClass;
use crate::ports::{Engine, Entropy, Events};
use crate::supervision::{Crash, RestartRequest, told_to_crash};

pub enum StoreMsg {
    /// A write by any actor failed in this generation.
    WriteFailed { class: FailureClass, op: &'static str, generation: u64 },
    /// A readiness probe timed out.
    ProbeTimedOut,
    /// Try to reopen the store. Only the newest timer counts.
    Wake { turn: u64 },
    /// Poll the free disk space.
    Look,
    /// Measure the disk, and reply with the bytes of `demand` that fit.
    Space { demand: Demand, reply: RpcReplyPort<u64> },
    /// Close and reopen now, at an operator's request.
    Reopen(RpcReplyPort<Result<(), String>>),
    /// Panic, for a drill.
    Crash,
}

impl Crash for StoreMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub struct StoreArgs {
    pub config: StoreConfig,
    pub engine: Arc<dyn Engine>,
    pub entropy: Arc<dyn Entropy>,
    pub events: Arc<dyn Events>,
    pub handle: StoreHandle,
}

/// Opens, closes and reopens the database. Other actors read and write through [`StoreHandle`], not through this mailbox.
///
/// * **State:** [`StoreActorState`] has the schedule of the next reopen and the measurements of the disk. The handle has the
///   open database, and publishes its [`StoreState`].
/// * **Messages:** [`StoreMsg`] has reports of failed writes, requests for disk space or for a reopen, and two timers.
/// * **Restart:** rest_for_one, as the first child of `core`, so `queue` and `services` restart too. After a crash, the successor
///   closes the database and opens it again.
pub struct Store;

impl Actor for Store {
    type Msg = StoreMsg;
    type State = StoreActorState;
    type Arguments = StoreArgs;

    /// Opens the database. A failure of the first open fails the boot, unless the disk is full. In that case, and after
    /// any later failure, the store stays closed and the open is retried.
    async fn pre_start(
        &self,
        myself: ActorRef<StoreMsg>,
        args: StoreArgs,
    ) -> Result<StoreActorState, ActorProcessingErr> {
        let mut state = StoreActorState::new(args);
        state.boot(&myself).await?;
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<StoreMsg>,
        message: StoreMsg,
        state: &mut StoreActorState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            StoreMsg::WriteFailed { class, op, generation } => {
                state.write_failed(class, op, generation, &myself);
            }
            StoreMsg::ProbeTimedOut => state.probe_timed_out(),
            StoreMsg::Wake { turn } => state.wake(turn, &myself).await,
            StoreMsg::Look => state.poll_disk(&myself).await,
            StoreMsg::Space { demand, reply } => {
                let _ = reply.send(state.disk.grant(demand).await);
            }
            StoreMsg::Reopen(reply) => {
                let reopened = state.reopen(&myself).await;
                let _ = reply.send(reopened);
            }
            StoreMsg::Crash => told_to_crash(),
        }

        if state.has_unpublished_database() {
            return Err(RestartRequest("the disk has lost writes").into());
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<StoreMsg>,
        state: &mut StoreActorState,
    ) -> Result<(), ActorProcessingErr> {
        state.close().await;
        Ok(())
    }
}
