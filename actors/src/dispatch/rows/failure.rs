//! Classifies a failed attempt. The next attempt, the order of the backlog and the circuit breaker's probes all follow from it.

use std::time::Duration;

use crate::model::failure_cause::FailureCause;

/// A proxy that returns 502, 503 or 504 sooner has not waited for the worker.
const PROXY_WAIT: Duration = Duration::from_secs(1);

/// The evidence that a failed attempt gives about its cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The sink's failure: the request was not sent.
    Unreachable,
    /// Probably the sink's failure: a quick 502 or 503. A hook that crashes the handler behind a proxy gets these too.
    Gateway,
    /// Possibly the hook's failure: the handler returned another status, or closed the connection.
    Handler,
    /// Possibly the hook's failure: the handler got the request, and may still be running it.
    TimedOut,
    /// No evidence, as from a broker or a pull consumer.
    Unknown,
}

impl FailureKind {
    /// Classifies the cause of an attempt that `took` this long.
    pub(crate) fn of(cause: FailureCause, took: Duration) -> Self {
        let has_waited = took >= PROXY_WAIT;
        match cause {
            FailureCause::Unreachable(_) => Self::Unreachable,
            FailureCause::Response { status: 429, .. } => Self::Gateway,
            FailureCause::Response { status: 502 | 503, .. } if !has_waited => Self::Gateway,
            FailureCause::Response { status: 504, .. } if has_waited => Self::TimedOut,
            FailureCause::Response { .. }
            | FailureCause::BrokenResponse
            | FailureCause::ProgramFailed => Self::Handler,
            FailureCause::TimedOut => Self::TimedOut,
            FailureCause::Template
            | FailureCause::Filter
            | FailureCause::Disabled
            | FailureCause::Suspected(_)
            | FailureCause::Unknown => Self::Unknown,
        }
    }

    /// Whether the handler did not run, so that another attempt repeats nothing.
    pub(crate) const fn is_of_sink(self) -> bool {
        matches!(self, Self::Unreachable | Self::Gateway)
    }

    /// Whether the handler may have done its work, so that another attempt may repeat it.
    pub(crate) const fn may_have_run(self) -> bool {
        matches!(self, Self::Handler | Self::TimedOut)
    }
}

/// The way in which a failed row waits for its next attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RetryPlan {
    /// By its backoff.
    #[default]
    Backoff,
    /// The same, but the handler may have run, so `retry.slow_repeats` applies.
    Repeat,
    /// In the queue. The sink's next probe follows the row's backoff, unless the breaker is open.
    Queue,
    /// In the queue, without using an attempt. Otherwise the probes of an outage would use up those of the oldest hook.
    QueueWithoutAttempt,
}

impl RetryPlan {
    pub(crate) const fn is_queued(self) -> bool {
        matches!(self, Self::Queue | Self::QueueWithoutAttempt)
    }
}

#[cfg(test)]
#[test]
fn a_status_and_its_delay_show_whether_the_handler_may_have_run() {
    use FailureKind::{Gateway, Handler, TimedOut};

    for (status, quick_and_slow) in [
        (429, [Gateway, Gateway]),
        (502, [Gateway, Handler]),
        (503, [Gateway, Handler]),
        (504, [Handler, TimedOut]),
        (500, [Handler, Handler]),
        (302, [Handler, Handler]),
        (200, [Handler, Handler]),
    ] {
        let kind = |took| FailureKind::of(FailureCause::of_status(status), took);
        assert_eq!([Duration::from_millis(999), PROXY_WAIT].map(kind), quick_and_slow, "{status}");
    }
}
