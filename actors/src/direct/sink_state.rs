//! One sink's concurrency limit, circuit breaker and health.

use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

use super::DirectArgs;
use super::handle::NotPublished;
use super::publish::{PublishFailure, SinkAttempt};
use crate::dispatch::{SinkFailure, SinkHealth, SinkRef};
use crate::model::units::millis;
use crate::ports::{DirectFailure, Event, HookEvent, HookStep};
use crate::spans;

/// One failure that takes this long opens the breaker, if the sink has responded to nothing else meanwhile. Otherwise
/// several requests in a row would wait for the deadline.
const SILENCE: Duration = Duration::from_secs(1);

/// A sink logs at most one failure and one recovery in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Breaker {
    Closed,
    /// Rejects hooks until this time. The next hook after it is a probe.
    Open(Instant),
    /// A probe is in flight.
    HalfOpen,
}

impl Breaker {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Open(_) => "open",
            Self::HalfOpen => "half_open",
        }
    }
}

pub(super) struct SinkState {
    source_id: String,
    id: String,
    kind: &'static str,
    inflight: usize,
    max_inflight: usize,
    breaker: Breaker,
    /// Failures since the receiver last showed that it is up.
    unreachable: u32,
    reachable_at: Option<Instant>,
    /// The end of the last attempt that was sent, if it failed.
    failed_at: Option<Instant>,
    health: SinkHealth,
    /// No failure is logged before this time.
    quiet_until: Option<Instant>,
    is_failure_logged: bool,
}

impl SinkState {
    pub(super) fn new(sink: SinkRef<'_>, args: &DirectArgs) -> Self {
        let concurrency = sink.sink.policy().concurrency;
        Self {
            source_id: sink.source.id.clone(),
            id: sink.id(),
            kind: sink.sink.kind(),
            inflight: 0,
            max_inflight: concurrency.unwrap_or(args.handle.config().sink_concurrency),
            breaker: Breaker::Closed,
            unreachable: 0,
            reachable_at: None,
            failed_at: None,
            health: SinkHealth::default(),
            quiet_until: None,
            is_failure_logged: false,
        }
    }

    pub(super) fn admits(&self, now: Instant) -> Result<(), NotPublished> {
        match self.breaker {
            Breaker::Open(until) if now < until => Err(NotPublished {
                reason: DirectFailure::BreakerOpen,
                retry_after_ms: millis(until - now),
            }),
            Breaker::HalfOpen => Err(DirectFailure::BreakerOpen.into()),
            Breaker::Closed | Breaker::Open(_) if self.inflight < self.max_inflight => Ok(()),
            Breaker::Closed | Breaker::Open(_) => Err(DirectFailure::SinkConcurrency.into()),
        }
    }

    /// Reserves a slot for a hook that [`Self::admits`] accepted. Returns whether the hook is a probe.
    pub(super) fn begin(&mut self, args: &DirectArgs) -> bool {
        self.inflight += 1;
        let is_probe = self.breaker != Breaker::Closed;
        if is_probe {
            self.set_breaker(Breaker::HalfOpen, args);
        }
        is_probe
    }

    /// Releases the slot. `attempt` is `None` if the sink was not called.
    pub(super) fn end(&mut self, attempt: Option<SinkAttempt>, is_probe: bool, args: &DirectArgs) {
        self.inflight = self.inflight.saturating_sub(1);

        // Another attempt may have closed the breaker since this probe began.
        let is_probe = is_probe && self.breaker == Breaker::HalfOpen;
        if let Some(sent) = &attempt
            && sent.was_sent()
        {
            self.move_breaker(sent, is_probe, args);
            self.failed_at = sent.failure.is_some().then(Instant::now);
        } else if is_probe {
            // This probe has shown nothing, so the next hook is one.
            self.set_breaker(Breaker::Open(Instant::now()), args);
        }

        if let Some(attempt) = attempt {
            self.record(attempt, args);
        }
    }

    fn move_breaker(&mut self, attempt: &SinkAttempt, is_probe: bool, args: &DirectArgs) {
        let config = args.handle.config();
        let now = Instant::now();
        if attempt.failure.as_ref().is_none_or(|failure| failure.is_reachable) {
            self.unreachable = 0;
            self.reachable_at = Some(now);
            return self.set_breaker(Breaker::Closed, args);
        }

        self.unreachable = self.unreachable.saturating_add(1);
        let is_silent =
            attempt.took >= SILENCE && self.reachable_at.is_none_or(|at| at <= attempt.started);
        let is_dead = is_silent || self.unreachable >= config.breaker_failures;
        let is_enabled = config.breaker_failures > 0;
        if is_probe || (is_enabled && is_dead && self.breaker == Breaker::Closed) {
            let until = now + Duration::from_millis(config.breaker_open_ms);
            self.set_breaker(Breaker::Open(until), args);
        }
    }

    fn set_breaker(&mut self, to: Breaker, args: &DirectArgs) {
        let from = std::mem::replace(&mut self.breaker, to);
        if from.as_str() != to.as_str() {
            args.events.emit(&Event::BreakerMoved { sink: self.kind, state: to.as_str() });
        }
    }

    /// Updates the health, the log and the live events.
    fn record(&mut self, attempt: SinkAttempt, args: &DirectArgs) {
        let SinkAttempt { hook, failure, trace, took, reply, details, .. } = attempt;
        let _trace = spans::resume(trace.as_ref());
        let source = self.source_id.as_str();
        let sink_id = self.id.as_str();
        let now = Instant::now();

        let event = HookEvent {
            step: if failure.is_some() { HookStep::Failed } else { HookStep::Delivered },
            source_id: source,
            id: Some(hook),
            attempt: Some((sink_id, 1)),
            reason: failure.as_ref().map(|failure| failure.error.as_str()),
        };
        args.events.hook_with_details(&event, details.as_deref());

        let health = &mut self.health;
        let at_ms = args.clock.now_ms();
        health.recent.add(failure.is_none(), millis(took));
        let Some(PublishFailure { error, cause, response, .. }) = failure else {
            health.succeeded += 1;
            health.last_success_ms = Some(at_ms);
            if let Some(report) = reply {
                health.dropped_replies.record(report, at_ms);
                args.events.emit(&Event::Replied(report.outcome));
            }
            let failures = std::mem::take(&mut health.consecutive_failures);
            if std::mem::take(&mut self.is_failure_logged) {
                info!(%source, %sink_id, failures, "sink recovered; publishes succeed again");
            }
            return;
        };

        health.failed += 1;
        health.consecutive_failures += 1;
        if self.quiet_until.is_none_or(|until| now >= until) {
            let failures = health.consecutive_failures;
            warn!(%source, %sink_id, %hook, failures, %error, "publish failed; the provider gets 503");
            self.quiet_until = Some(now + LOG_INTERVAL);
            self.is_failure_logged = true;
        }
        health.last_failure = Some(SinkFailure { at_ms, hook, error, cause, response });
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.inflight > 0
    }

    pub(super) fn failed_within(&self, window: Duration) -> bool {
        self.failed_at.is_some_and(|at| at.elapsed() < window)
    }

    pub(super) fn health(&self) -> SinkHealth {
        SinkHealth { breaker: self.breaker.as_str(), ..self.health.clone() }
    }
}
