//! Numbers every administrative change, and commits it together with its audit row.
//!
//! Invariants:
//!
//! 1. A change to the store and its row share one synced batch, so neither exists without the other. One actor writes
//!    them all, so the order of the seqs is the order of the commits.
//! 2. An action that is not one batch is stored as pending before it starts. The next process turns a leftover pending row
//!    into an `interrupted` one. These actions include the ways to repair a store, so they run even if it is down; their
//!    rows then wait in memory.
//! 3. This actor waits only for store calls, never for a reopen or another actor, so any actor may call it with a lease.
//!
//! * **Owns:** the `audit` column family, `m:audit_seq`, `m:audit_key` and `m:audit_usage`.
//! * **Talks to:** the store.
//! * **Supervised by:** `services`, one_for_one. It starts before every actor that commits through it.

mod actions;
mod config;
mod handle;
mod incarnation;
mod offline;
mod prune;
mod read;
mod trail;

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::sync::watch;
use tracing::warn;

pub use actions::Pending;
pub use config::AuditConfig;
pub use handle::{AuditHandle, AuditStatus};
pub(crate) use offline::commit_without_actor;
pub use read::{AuditPage, StoredRow};

use self::actions::{Finished, WaitingRows};
use self::handle::Commit;
use self::trail::Trail;
use crate::lifetimes::Lifetimes;
use crate::model::audit::{Caller, Entry};
use crate::ports::{Clock, Entropy, Events, KvError};
use crate::store::SOON;
use crate::supervision::{Crash, told_to_crash};

const SWEEP_EVERY: Duration = Duration::from_secs(3_600);

/// The delay before the trail is read again after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// The changes that a restored store repeats by itself, so that they need no early backup.
const AUTOMATIC_ACTIONS: [&str; 2] = ["dlq.evict", "quarantine.retention"];

pub(crate) enum AuditMsg {
    Commit(Box<Commit>),
    /// Store an action as pending, and reply whether that succeeded.
    Begin(Arc<Caller>, Box<Entry>, RpcReplyPort<bool>),
    /// Replace a pending action by its row.
    Finish(Box<Finished>, RpcReplyPort<()>),
    /// Prune for the caps, and reply whether there is room for another change.
    Admit(RpcReplyPort<bool>),
    DeleteEntities(Vec<u64>, RpcReplyPort<Result<u64, KvError>>),
    /// Start pruning, and schedule the next sweep.
    Sweep,
    /// Prune one batch.
    Prune,
    /// Read the trail again after a failure, and write the rows that wait.
    Retry,
    /// Panic, for a drill.
    Crash,
}

impl Crash for AuditMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct AuditArgs {
    pub(crate) config: AuditConfig,
    pub(crate) lifetimes: watch::Receiver<Lifetimes>,
    pub(crate) instance: String,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) events: Arc<dyn Events>,
    pub(crate) handle: AuditHandle,
}

pub(crate) struct AuditState {
    trail: Trail,
    waiting: WaitingRows,
    /// A `Prune` is in the mailbox.
    is_pruning: bool,
    /// A `Retry` is scheduled.
    is_retrying: bool,
}

pub(crate) struct Audit;

impl Actor for Audit {
    type Msg = AuditMsg;
    type State = AuditState;
    type Arguments = AuditArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<AuditMsg>,
        args: AuditArgs,
    ) -> Result<AuditState, ActorProcessingErr> {
        let mut state = AuditState {
            trail: Trail::new(args),
            waiting: WaitingRows::default(),
            is_pruning: false,
            is_retrying: false,
        };
        // Start even if the store is closed: until the trail is read, every change is refused.
        if let Err(error) = state.load_and_flush().await {
            warn!(%error, "cannot read the audit trail; retrying");
        }
        state.retry_if_behind(&myself);
        myself.send_after(SOON, || AuditMsg::Sweep);
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<AuditMsg>,
        message: AuditMsg,
        state: &mut AuditState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            AuditMsg::Commit(commit) => state.commit(*commit).await,
            AuditMsg::Begin(caller, entry, reply) => {
                let _ = reply.send(state.begin(&caller, &entry).await);
            }
            AuditMsg::Finish(finished, reply) => {
                state.finish(*finished).await;
                let _ = reply.send(());
            }
            AuditMsg::Admit(reply) => {
                let _ = reply.send(state.admit(&myself).await);
            }
            AuditMsg::DeleteEntities(seqs, reply) => {
                let _ = reply.send(state.delete_entities(&seqs).await);
            }
            AuditMsg::Sweep => {
                state.prune_later(&myself);
                myself.send_after(SWEEP_EVERY, || AuditMsg::Sweep);
            }
            AuditMsg::Prune => state.prune(&myself).await,
            AuditMsg::Retry => {
                state.is_retrying = false;
                // The store reports its own failures.
                let _ = state.load_and_flush().await;
            }
            AuditMsg::Crash => told_to_crash(),
        }
        state.retry_if_behind(&myself);
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<AuditMsg>,
        state: &mut AuditState,
    ) -> Result<(), ActorProcessingErr> {
        if !state.waiting.is_empty()
            && let Err(error) = state.load_and_flush().await
        {
            warn!(%error, "the latest administrative actions are in the log, but not in the audit trail");
        }
        Ok(())
    }
}

impl AuditState {
    fn retry_if_behind(&mut self, myself: &ActorRef<AuditMsg>) {
        if !self.is_retrying && (!self.trail.is_loaded() || !self.waiting.is_empty()) {
            self.is_retrying = true;
            myself.send_after(RETRY, || AuditMsg::Retry);
        }
    }

    async fn commit(&mut self, commit: Commit) {
        let Commit { caller, batch, entries, started, reply } = commit;
        let result = match self.load_and_flush().await {
            Ok(_lease) => {
                if started.send(()).is_err() {
                    // The owner has stopped, and its successor may already have read the rows.
                    return;
                }
                self.trail.commit(batch, &caller, &entries).await
            }
            Err(error) => Err(error),
        };

        if entries.iter().any(|entry| !AUTOMATIC_ACTIONS.contains(&entry.action())) {
            self.trail.args.handle.changes.send_replace(());
        }
        let _ = reply.send(result);
    }
}
