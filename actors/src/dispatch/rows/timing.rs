//! Distinguishes events, which must arrive however late, from interactive hooks, such as a command or a ringing call.
//!
//! An interactive hook starts only while the request that brought it is waiting in this process. That needs no clock and no
//! stored state, so it also holds after a restart, a restore, a drain and a rescue, where no request waits.

use super::sink_ref::SinkRef;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::reason::INTERACTIVE_PREFIX;

/// The failure of an interactive hook that gets no attempt. A previous process may have made one without recording it.
pub(crate) const NOT_AWAITED: &str =
    "its provider was no longer waiting; after a kill or a restore, it may already have run";

/// The times at which a row may be attempted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timing {
    /// In its turn, with retries.
    Event,
    /// Once, before any backlog and despite the circuit breaker, if its provider is still waiting.
    Interactive,
    /// Once, in its turn: an interactive hook that an operator has named.
    ByHand,
}

impl Timing {
    pub(crate) fn of(sink: SinkRef<'_>, row: &DeliveryRow, hook: &Envelope) -> Self {
        if sink.source.interactive_sink(hook) != Some(sink.index) {
            Self::Event
        } else if row.is_by_hand {
            Self::ByHand
        } else {
            Self::Interactive
        }
    }

    /// Returns the reason that is stored if this failure makes the row a dead letter.
    pub(crate) fn dead_reason(self, failure: &str) -> String {
        match self {
            Self::Event => failure.to_owned(),
            Self::Interactive | Self::ByHand => format!("{INTERACTIVE_PREFIX}{failure}"),
        }
    }
}
