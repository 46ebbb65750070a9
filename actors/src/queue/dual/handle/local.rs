//! `intake.when_down: accept`: hooks that are acked on their fsync alone. There are two kinds:
//!
//! | The hook | Its second copy | A crash does not forget it, because |
//! | --- | --- | --- |
//! | Its publish has failed, or is overdue | Its record, which the reconciler publishes | It is above the watermark |
//! | It has *bypassed* a log that was known to be unusable | The [back-fill](crate::intake::back_fill) | Its batch has the row [`Unlogged`] |

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{DualState, IntakeHandle, RecordHold};
use crate::model::batch::Batch;
use crate::model::ids::Seq;
use crate::model::intake::Unlogged;

/// The longest time for which a hook waits for the log. The strictest providers allow three seconds.
pub(crate) const LOG_WAIT: Duration = Duration::from_secs(2);

const GATE_POLL: Duration = Duration::from_millis(10);

impl DualState {
    /// Whether a hook may be acked without its record.
    pub(super) fn accepts_local(&self) -> bool {
        self.gate.is_optional && self.position.replay_end.is_none()
    }

    /// The period for which a back-fill is due.
    pub(super) fn unlogged(&self) -> Option<Unlogged> {
        let period = self.position.unlogged;
        if period.count > self.position.log.unlogged_backed_up { Some(period) } else { None }
    }
}

impl IntakeHandle {
    pub(crate) fn accepts_local(&self) -> bool {
        self.state().accepts_local()
    }

    /// Whether new hooks bypass the log.
    pub(crate) fn is_bypassed(&self) -> bool {
        let state = self.state();
        state.accepts_local() && !state.is_usable(self.settings())
    }

    /// The receive time of the oldest acked hook that may have no copy off this host, in Unix milliseconds.
    pub fn only_local_since_ms(&self) -> Option<u64> {
        let state = self.state();
        let bypassed_ms = state.unlogged().map(|period| period.from_ms);
        if !state.gate.is_optional {
            return bypassed_ms;
        }
        let times_ms =
            [state.pending.oldest_late_ms(), state.position.log.unpublished_ms, bypassed_ms];
        times_ms.into_iter().flatten().min()
    }

    /// Lets the first hooks of a process wait for a log that is about to become usable, for at most `limit`.
    pub async fn await_gate(&self, limit: Duration) {
        let is_over = || {
            let state = self.state();
            state.is_usable(self.settings())
                || (state.accepts_local() && state.hold() == Some(RecordHold::Unchecked))
        };
        let waiting = async {
            while !is_over() {
                sleep(GATE_POLL).await;
            }
        };
        let limit = if self.accepts_local() { limit.min(LOG_WAIT) } else { limit };
        let _ = timeout(limit, waiting).await;
    }

    /// Stops the callers of the group `first` from waiting for its publish.
    pub(in crate::queue::dual) fn overdue(&self, first: Seq) {
        self.change_and_ack(|state, acks| state.pending.overdue(first, acks));
    }

    /// Records in `batch` that hooks with these receive times have no record. They must be in the ledger or durable, so that
    /// every later checkpoint has them.
    pub(crate) fn note_unlogged(&self, times_ms: &[u64], batch: &mut Batch) {
        let position = &mut self.state().position;
        for at_ms in times_ms {
            position.unlogged.add(*at_ms, position.log.unlogged_backed_up);
        }
        position.unlogged.write(batch);
    }

    pub(crate) fn unlogged(&self) -> Option<Unlogged> {
        self.state().unlogged()
    }

    /// Records that the store has the hooks of `period`, so that its record is no gap here. Returns the record's writer.
    pub(crate) fn will_record(&self, period: Unlogged) -> String {
        let writer = format!("{}-unlogged", self.writer());
        self.state().position.log.add_writer(&writer, Seq(period.count));
        writer
    }

    /// Records that the log has the record of `period`, and so works.
    pub(crate) fn recorded(&self, period: Unlogged) {
        let mut state = self.state();
        state.position.log.unlogged_recorded = period.count;
        state.gate.confirmed(self.settings());
    }

    /// Records that a backup has the hooks of `period`.
    pub(crate) fn back_filled(&self, period: Unlogged) {
        let position = &mut self.state().position;
        position.log.unlogged_backed_up = period.count;
        // A later period continues from there, unless the clock was set back.
        if position.unlogged.from_ms == period.from_ms {
            position.unlogged.from_ms = period.to_ms;
        }
    }
}
