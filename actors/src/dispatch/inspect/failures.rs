//! Finds the cause of a sink's failed deliveries in the oldest of their rows. Unlike the results of the latest attempts, that
//! survives a restart and the success of other hooks.

use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::envelope::Envelope;
use crate::model::failure_cause::FailureCause;
use crate::model::public_host::host_of;
use crate::sources::SourceSet;

/// The most failed rows of one sink that are compared.
const SAMPLED: u64 = 10;

/// The failure of the oldest failed row, and what the next rows have in common with it.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailureSample {
    /// The number of rows in the sample.
    pub(crate) rows: u64,
    pub(crate) error: Option<String>,
    pub(crate) response: Option<String>,
    pub(crate) has_other_errors: bool,
    /// The time at which its hook was received, if that hook was read.
    pub(crate) received_ms: Option<u64>,
    /// That hook was read, and has no public name in `Host`.
    pub(crate) lacks_public_host: bool,
    /// The event type, if the worker has responded to each of these hooks and all have the same.
    pub(crate) event_type: Option<String>,
}

impl FailureSample {
    pub(super) const fn is_full(&self) -> bool {
        self.rows >= SAMPLED
    }

    /// Whether [`Self::add`] would use the row's hook.
    pub(super) fn needs_hook(&self, row: &DeliveryRow) -> bool {
        let may_have_one_type = self.rows == 0 || self.event_type.is_some();
        let cause = row.error.as_deref().map(FailureCause::of_reason);
        let has_response = matches!(cause, Some(FailureCause::Response { .. }));
        !self.is_full() && may_have_one_type && has_response
    }

    /// Adds the next oldest row, if it has failed.
    pub(super) fn add(
        &mut self,
        row: &DeliveryRow,
        hook: Option<&Envelope>,
        sources: Option<&SourceSet>,
    ) {
        // The error of a row without an attempt only explains its wait.
        let has_failed = row.attempts > 0 || row.state == RowState::Dead;
        if !has_failed || self.is_full() {
            return;
        }

        let event_type = hook
            .filter(|_| self.needs_hook(row))
            .and_then(|hook| sources?.sources.get(&hook.source_id)?.selector().event_type(hook));
        if self.rows == 0 {
            self.error.clone_from(&row.error);
            self.received_ms = hook.map(|hook| hook.received_at_ms);
            self.lacks_public_host = hook.is_some_and(|hook| host_of(hook).is_none());
            self.response = row.response().map(str::to_owned);
            self.event_type = event_type;
        } else if self.event_type != event_type {
            self.event_type = None;
        }
        self.has_other_errors |= self.error != row.error;
        self.rows += 1;
    }
}

/// The samples of one sink.
#[derive(Clone, Debug, Default)]
pub(crate) struct SinkFailures {
    pub(crate) waiting: FailureSample,
    pub(crate) dead: FailureSample,
}
