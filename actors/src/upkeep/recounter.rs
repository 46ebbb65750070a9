//! Compares the counters with the rows in the store on an operator's request, and optionally repairs them.
//!
//! The node keeps running: rows and counters are read from one snapshot, and a repair adds the difference found in it. Two
//! repairs of the same error would add it twice, so repairs run one at a time, each from its own count, and a failed repair
//! is not retried.
//!
//! * **Owns:** nothing. A crash leaves each counter either unchanged or correct.
//! * **Talks to:** the store.
//! * **Supervised by:** `services`, one_for_one.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::time::Instant;
use tracing::{info, warn};

use super::recount_handle::RecountReport;
use crate::ports::{Event, Events, KvError};
use crate::store::StoreHandle;
use crate::supervision::{Crash, told_to_crash};

pub(crate) enum RecounterMsg {
    /// Count the rows, and with `repair` correct the counters.
    Recount { repair: bool, reply: RpcReplyPort<Result<RecountReport, KvError>> },
    /// Panic, for a drill.
    Crash,
}

impl Crash for RecounterMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct RecounterArgs {
    pub events: Arc<dyn Events>,
    pub store: StoreHandle,
}

/// Nothing is remembered between counts.
pub(crate) struct RecounterState {
    args: RecounterArgs,
}

pub(crate) struct Recounter;

impl Actor for Recounter {
    type Msg = RecounterMsg;
    type State = RecounterState;
    type Arguments = RecounterArgs;

    async fn pre_start(
        &self,
        _: ActorRef<RecounterMsg>,
        args: RecounterArgs,
    ) -> Result<RecounterState, ActorProcessingErr> {
        Ok(RecounterState { args })
    }

    async fn handle(
        &self,
        _: ActorRef<RecounterMsg>,
        message: RecounterMsg,
        state: &mut RecounterState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            RecounterMsg::Recount { repair, reply } => {
                // The caller may have disconnected during earlier recounts.
                if !reply.is_closed() {
                    let _ = reply.send(state.recount(repair).await);
                }
            }
            RecounterMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl RecounterState {
    async fn recount(&self, repair: bool) -> Result<RecountReport, KvError> {
        let began = Instant::now();
        let counted = self.args.store.recount().await?;
        let repaired = repair && !counted.wrong.is_empty();
        if repaired {
            self.args.store.correct(&counted.wrong).await?;
            let counters = u64::try_from(counted.wrong.len()).unwrap_or(u64::MAX);
            warn!(counters, rows = counted.rows, "repaired counters at an operator's request");
            self.args.events.emit(&Event::CountersRepaired { counters });
        }
        let took: Duration = began.elapsed();
        info!(rows = counted.rows, took_ms = took.as_millis(), "recount complete");
        Ok(RecountReport { counted, repaired, took })
    }
}
