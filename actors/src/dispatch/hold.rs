//! Every reason for which a delivery waits. No I/O.
//!
//! Each rule that holds a row back returns one of these, or is described by one. A hold is computed from the state of those
//! rules whenever it is needed, so nothing stores it: `inspect::waits` reads the store, `state::waits` reads the memory of
//! dispatch, and `admin::waits` has the sentence for each hold.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The reason that a delivery is not being attempted, in the order in which a row meets the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    // No row of the node moves.
    /// The node lacks the role `dispatch`.
    NoDispatchRole,
    /// Dispatch is restarting, or cannot use the store.
    DispatchUnavailable,
    /// The node is stopping, and starts no attempt.
    Stopping,

    // Before its claim, the row is only in the store.
    /// The hook is above the synced mark, so a fence may still roll it back.
    Unsynced,
    /// An earlier row of its lane is unfinished. See `lanes`.
    Lane,
    /// The sink's `delay_ms` has not passed since the hook's arrival. See `rows::delay`.
    Delay,
    /// An attempt has failed, and the retry is not due. See `rows::outcome`.
    Retry,
    /// The sink has returned a deferral, because a broker's client or the templates are at their limit of memory.
    Deferred,
    /// Its source cannot be read, which may pass.
    UnreadableSource,
    /// The configuration lacks the destination that its sink refers to.
    MissingDestination,
    /// Its sink is removed or disabled. It becomes a dead letter at its due time, unless the sink is back by then.
    SinkGone,
    /// The node has `max_inflight` rows or `max_inflight_bytes` in flight. This bounds the memory of dispatch.
    NodeInflight,
    /// Its tenant is being erased. See `claim::closed`.
    Erase,
    /// Its tenant has its share of the rows in flight. This keeps capacity for the other tenants. See `shares`.
    TenantInflight,

    // The claim parks the row, or files it into a queue of its sink. See `claim::filing`.
    /// An operator has paused the sink.
    Paused,
    /// The sink is a pull sink, so a consumer makes the attempt. See `pull`.
    Consumer,
    /// The sink has an outage, and only probes are sent. See `attempt::breaker`.
    Breaker,
    /// The sink has its share of the tenant's rows in flight. This lets a claim reach the other sinks. See `shares`.
    SinkInflight,
    /// The body is too large for the sink, and is not in a claim store yet. See `check_ins`.
    CheckIn,

    // The row is in flight, and the state of its sink lets no attempt start. See `attempt::scheduler::sink_state`.
    /// The sink runs as many attempts as the node allows any one sink.
    SinkConcurrency,
    /// The circuit breaker is open, and lets only a few new hooks pass together.
    OpenBreakerConcurrency,
    /// The worker has requested a pause, with 429 or `Retry-After`. See `attempt::pacer`, also for the next four.
    Throttled,
    /// The concurrency is still rising after a throttle or an outage.
    RampUp,
    /// The attempts of a backlog start slightly apart, so that they reach the worker in order.
    BacklogSpacing,
    /// The sink's own `concurrency`.
    Concurrency,
    /// The sink's own `rate_limit`.
    RateLimit,
    /// The worker has as many requests as it handles in time. See `attempt::overload`.
    Overload,
    /// The previous hook is running, and arrived long enough before this one to be handled alone. See `attempt::arrival_gaps`.
    ArrivalGap,

    // The sink could start an attempt, and needs a slot. See `attempt::scheduler`.
    /// All slots are in use.
    Slots,
    /// The sink has its share of the slots. This keeps slots for the other sinks.
    SinkSlots,
    /// The sink may be hanging, and runs as many attempts as can stall.
    StalledLimit,
    /// Its tenant has its share of the slots.
    TenantSlots,
}

impl Hold {
    /// The label `reason` of `ankusa_dispatch_limited_total`, if that metric counts the hold.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the values are released, so a new hold has none"
    )]
    pub(crate) const fn metric_label(self) -> Option<&'static str> {
        match self {
            Self::Deferred | Self::SinkInflight => Some("deferred"),
            Self::Throttled => Some("throttled"),
            Self::RampUp | Self::BacklogSpacing | Self::Overload | Self::ArrivalGap => {
                Some("ramp_up")
            }
            Self::Concurrency => Some("concurrency"),
            Self::RateLimit => Some("rate_limit"),
            _ => None,
        }
    }

    /// The field `held_by` of a delivery.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the values are released, so a new hold has none"
    )]
    pub(crate) const fn held_by(self) -> Option<HeldBy> {
        match self {
            Self::Paused => Some(HeldBy::Pause),
            Self::Lane => Some(HeldBy::Lane),
            Self::Consumer => Some(HeldBy::Consumer),
            _ => None,
        }
    }

    pub(crate) const fn until(self, end: Instant) -> Wait {
        Wait { hold: self, until: Some(end) }
    }
}

/// The reason that the next attempt of a waiting delivery has no time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HeldBy {
    Pause,
    Lane,
    Consumer,
}

impl std::fmt::Display for HeldBy {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(formatter)
    }
}

/// A hold, and its end if that is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    pub(crate) hold: Hold,
    /// `None` if an event ends the hold, such as the end of another attempt.
    pub(crate) until: Option<Instant>,
}

impl From<Hold> for Wait {
    fn from(hold: Hold) -> Self {
        Self { hold, until: None }
    }
}
