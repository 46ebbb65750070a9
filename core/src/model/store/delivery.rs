//! The delivery row: the state of one hook's delivery to one sink.

mod pending;
mod response;
mod term;

use super::etf::EtfError;
use crate::model::reason::INTERACTIVE_PREFIX;
use crate::model::selected::SelectedSinks;

pub use pending::PendingRow;
pub use response::{MAX_RESPONSE_TEXT_BYTES, response_text};

/// The stored state of a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RowState {
    #[default]
    Pending,
    Dead,
}

impl RowState {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Dead => "dead",
        }
    }
}

/// The row stored under `(seq, sink)`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveryRow {
    /// The sink's module atom, e.g. `Elixir.Ankusa.Sink.Http`; bound at ack time.
    pub module: Option<String>,
    pub state: RowState,
    pub attempts: u32,
    /// Unix milliseconds: the due time if pending, or the time it was dead-lettered.
    pub at_ms: u64,
    /// The last failure, as human-readable text.
    pub error: Option<String>,
    /// The row's lane, if its sink is ordered.
    pub lane: Option<u128>,
    /// Bytes of the stored hook value.
    pub size: u32,
    pub source_id: Option<String>,
    /// The replay job that requeued it.
    pub replay: Option<String>,
    /// The name that the row's sink had when the hook was acknowledged.
    pub sink_name: Option<String>,
    /// The digest by which [the lineage](crate::model::sink_lineage) of its source recognizes the row's sink.
    pub sink_digest: Option<u16>,
    /// Only in an unrouted row: the sinks that were selected for its hook.
    pub selected_sinks: Option<SelectedSinks>,

    // A replay resets `attempts`, which discards the next four. Read them through their methods.
    /// The start of the response to the last attempt. It is apart from the error, which is logged, because it may have secrets.
    pub response: Option<String>,
    /// The wall-clock time from which `retry.max_elapsed_ms` counts, in Unix milliseconds.
    pub first_failure_ms: Option<u64>,
    /// The number of attempts that may have run the handler. It selects the next wait of `retry.slow_repeats`.
    pub runs: u32,
    /// A row gets one *early run*, which is not counted, when its sink works again. This is the time for which it was scheduled
    /// then, in Unix milliseconds. It stays after it has passed, so that the row gets no second early run.
    pub regular_run_ms: Option<u64>,

    // A replayed row is not delayed, which discards the next two. They are Unix milliseconds by the wall clock.
    /// The end of the delay that the row was given. Without it, a clock that was set back would delay the row again and again.
    pub delay_end_ms: Option<u64>,
    /// The arrival of the first hook of the burst that this row has superseded.
    pub burst_start_ms: Option<u64>,

    /// The arrival of the oldest hook that this row has superseded, or the end of that hook's delay, in Unix milliseconds.
    /// Without it, frequent hooks would hide a worker that is down.
    pub waiting_since_ms: Option<u64>,
    /// An operator has named this hook in a replay, so it runs although it is interactive or superseded.
    pub is_by_hand: bool,
    /// The row was committed with a *copy* of a hook that was accepted earlier, and has not been replayed since. A copy has the
    /// id and the dedupe key of its original, but does not hold that key, so a fence must not delete it.
    pub is_of_copy: bool,
    /// The row is of a recovered hook, whose seq may be higher than those of newer hooks.
    pub is_out_of_order: bool,
    /// The sink's filter was [undecided](crate::model::filter), so the row is attempted only if it selects the hook by then.
    pub is_undecided: bool,
    /// The keys that this release does not know, and those whose values have another form, as encoded `(key, value)` terms.
    /// They are preserved when the row is rewritten. Sorted by name, with the keys that are not atoms last.
    pub unknown: Vec<(Vec<u8>, Vec<u8>)>,
}

/// An error decoding a delivery row.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeliveryRowError {
    #[error("delivery row version {0} is not known to this release")]
    UnsupportedDeliveryRowVersion(u8),
    #[error("undecodable delivery row: {0}")]
    Undecodable(#[from] EtfError),
}

impl DeliveryRowError {
    /// Returns the error code.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::UnsupportedDeliveryRowVersion(_) => "unsupported_delivery_row_version",
            Self::Undecodable(_) => "undecodable",
        }
    }
}

impl DeliveryRow {
    /// Creates a row in its initial state.
    pub fn pending(module: &str, source_id: &str, size: u32, at_ms: u64) -> Self {
        let (module, source_id) = (Some(module.to_owned()), Some(source_id.to_owned()));
        Self { module, source_id, size, at_ms, ..Self::default() }
    }

    pub fn response(&self) -> Option<&str> {
        self.response.as_deref().filter(|_| self.attempts > 0)
    }

    pub fn first_failure_ms(&self) -> Option<u64> {
        self.first_failure_ms.filter(|_| self.attempts > 0)
    }

    pub const fn runs(&self) -> u32 {
        if self.attempts > 0 { self.runs } else { 0 }
    }

    pub fn regular_run_ms(&self) -> Option<u64> {
        self.regular_run_ms.filter(|_| self.attempts > 0)
    }

    pub fn delay_end_ms(&self) -> Option<u64> {
        self.delay_end_ms.filter(|_| self.replay.is_none())
    }

    pub fn burst_start_ms(&self) -> Option<u64> {
        self.burst_start_ms.filter(|_| self.replay.is_none())
    }

    /// Whether the row's seq shows when its hook has arrived, relative to the other rows for which this holds.
    pub const fn is_in_order(&self) -> bool {
        self.replay.is_none() && !self.is_out_of_order
    }

    /// Whether this is the dead letter of an interactive hook.
    pub fn is_dead_interaction(&self) -> bool {
        self.error.as_ref().is_some_and(|reason| reason.starts_with(INTERACTIVE_PREFIX))
    }
}
