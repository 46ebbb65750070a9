//! Deletes quarantined hooks that are older than `quarantine.retention_days`. Without that key it deletes only those whose
//! senders got 401: no sender repeats an acknowledged hook, so the quarantine has its only copy.
//!
//! A sweep, soon after the start and then hourly, begins at the oldest hook and deletes chunk after chunk until no expired hook is left. It skips
//! the hooks that a running or paused replay job has yet to examine.
//!
//! * **Owns:** nothing. Killing it at any point loses nothing; the next sweep finds what is left.
//! * **Talks to:** the quarantine, which deletes.
//! * **Supervised by:** `services`, one_for_one.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::edge::{PenSize, QuarantineHandle};
use crate::lifetimes::Lifetimes;
use crate::model::bulk::Selection;
use crate::model::quarantine::UNACKNOWLEDGED_DAYS;
use crate::model::units::DAY_MS;
use crate::ports::{Clock, Event, Events, QuarantineDeletion};
use crate::store::SOON;
use crate::supervision::{Crash, told_to_crash};

/// The time from the end of one sweep to the next.
const EVERY: Duration = Duration::from_secs(3_600);

/// The delay after a failed sweep.
const RETRY: Duration = Duration::from_secs(60);

/// Hooks deleted per request.
const CHUNK_HOOKS: usize = 1_000;

pub enum QuarantineReaperMsg {
    /// Sweep one chunk, then continue: immediately if it was full, otherwise after the interval.
    Sweep,
    /// Panic, for a drill.
    Crash,
}

impl Crash for QuarantineReaperMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct QuarantineReaperArgs {
    pub lifetimes: watch::Receiver<Lifetimes>,
    pub clock: Arc<dyn Clock>,
    pub events: Arc<dyn Events>,
    pub quarantine: QuarantineHandle,
}

pub(crate) struct QuarantineReaperState {
    args: QuarantineReaperArgs,
    /// The receive time at which the sweep continues, so that each chunk does not read the hooks that stay again.
    since_ms: Option<u64>,
}

pub(crate) struct QuarantineReaper;

impl Actor for QuarantineReaper {
    type Msg = QuarantineReaperMsg;
    type State = QuarantineReaperState;
    type Arguments = QuarantineReaperArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<QuarantineReaperMsg>,
        args: QuarantineReaperArgs,
    ) -> Result<QuarantineReaperState, ActorProcessingErr> {
        myself.send_after(SOON, || QuarantineReaperMsg::Sweep);
        Ok(QuarantineReaperState { args, since_ms: None })
    }

    async fn handle(
        &self,
        myself: ActorRef<QuarantineReaperMsg>,
        message: QuarantineReaperMsg,
        state: &mut QuarantineReaperState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            QuarantineReaperMsg::Sweep => {
                let delay = state.sweep().await;
                myself.send_after(delay, || QuarantineReaperMsg::Sweep);
            }
            QuarantineReaperMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl QuarantineReaperState {
    /// Sweeps one chunk, and returns the delay before the next.
    async fn sweep(&mut self) -> Duration {
        let days = self.args.lifetimes.borrow().quarantine_days;
        let keeps_acknowledged = days.is_none();
        let days = days.unwrap_or(UNACKNOWLEDGED_DAYS);
        let kept_ms = days.saturating_mul(DAY_MS);
        // If the retention period reaches back before the epoch, nothing has expired.
        let Some(until_ms) = self.args.clock.retention_ms().checked_sub(kept_ms) else {
            return EVERY;
        };

        let since_ms = self.since_ms.take().filter(|since_ms| *since_ms <= until_ms);
        let expired = Selection { since_ms, until_ms: Some(until_ms), ..Selection::default() };
        match self.args.quarantine.expire(expired, CHUNK_HOOKS, keeps_acknowledged).await {
            Ok((PenSize { entries, bytes }, next_ms)) => {
                if entries > 0 {
                    info!(entries, bytes, days, "deleted expired quarantined hooks");
                    let reason = QuarantineDeletion::Retention;
                    self.args.events.emit(&Event::QuarantineDeleted { reason, entries });
                }
                self.since_ms = next_ms;
                if next_ms.is_some() { Duration::ZERO } else { EVERY }
            }
            Err(error) => {
                warn!(%error, "cannot delete expired quarantined hooks; retrying");
                RETRY
            }
        }
    }
}
