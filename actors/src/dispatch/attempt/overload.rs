//! Limits the concurrency of a sink whose worker is too small for it. No I/O.
//!
//! Such a worker puts requests into a queue, and runs them even after they have timed out, so each retry lengthens the queue.
//! The node cannot see that queue. It measures when each attempt begins and ends, and counts the worker's responses. From
//! these it infers which attempts are still queued, and whether a timeout was spent waiting behind other requests. If it was,
//! the responses during that attempt are the number of requests that the worker handles within one timeout. The limit drops
//! to half of that, so that a request waits for about half of the timeout. Response times then raise it again (see `limit`),
//! and it ends when it reaches the sink's full concurrency.
//!
//! * A timeout while the worker responds to earlier attempts shows a queue, and sets an [`OverloadLimit`].
//! * Any other timeout may be a hook that hangs, or an outage. It sets no limit.
//! * An attempt is *overtaken* once the worker has responded to a later one. It is not in a queue, so it neither sets nor uses
//!   the limit.
//! * A sink with a *slow start* has a limit before any timeout.
//! * A limit that is not in use expires.
//!
//! Until the worker responds, hooks that hang look like a slow worker with one process. More requests would make that worker
//! time out and repeat them, and a newer hook first would leave it with an older state. A delay does less harm than either, so
//! a new hook passes the waiting ones only after a long silence; see [`OverloadControl::newest_may_start_at`].

mod limit;

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use self::limit::{OverloadLimit, Reduction};
use super::breaker::SinkSignal;
use crate::dispatch::rows::failure::FailureKind;

/// This many timeouts in a row may be hooks that hang.
const MAX_HANGING_TIMEOUTS: usize = 4;

/// A new limit needs this many late attempts: one slow hook can overlap another on any worker.
const MIN_LATE_ATTEMPTS: usize = 3;

/// While the limit is full, an attempt starts anyway after this multiple of the recent response time. That is half the rate
/// that a single process can handle.
const FULL_WAIT_FACTOR: u32 = 2;

/// The shortest such wait.
const MIN_FULL_WAIT: Duration = Duration::from_secs(1);

/// The running attempts may hang once the worker has been silent for the sink's timeout divided by this.
const HANGING_TIMEOUT_DIVISOR: u32 = 4;

/// The longest that a slow start then delays a new hook.
const NEW_HOOK_WAIT: Duration = Duration::from_secs(8);

/// Attempts that begin within this time reach the worker's queue in any order, so neither overtakes the other.
const REORDER_WINDOW: Duration = Duration::from_millis(100);

/// The rows that may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AllowedStarts {
    /// This many rows, > 0.
    Any(usize),
    /// One first attempt, but no retry.
    FirstAttempt,
    /// None until this time, or until an attempt ends.
    NoneUntil(Instant),
}

/// An attempt that may be in the worker's queue: it has not ended, and is not overtaken.
#[derive(Clone, Copy, Debug)]
struct QueuedAttempt {
    /// The position among the sink's attempts, from 1.
    number: usize,
    began: Instant,
    /// It is not a retry.
    is_first: bool,
    /// The number of the sink's responses when it began.
    responses_before: usize,
}

/// The state of the sink at the start of an attempt. The default, for an unknown start, is ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AttemptStart {
    /// The position among the sink's attempts, from 1.
    number: usize,
    /// The number of queued attempts, including this one.
    concurrent: usize,
}

#[derive(Debug)]
pub(super) struct OverloadControl {
    /// The limit with which a slow start begins, if the sink has a slow start.
    slow_start: Option<OverloadLimit>,
    /// It may have expired; see [`Self::effective_limit`].
    limit: Option<OverloadLimit>,
    /// The last time at which the limit was in use.
    used_at: Instant,
    /// Oldest first.
    queued: VecDeque<QueuedAttempt>,
    /// The number of the newest attempt.
    newest_attempt: usize,
    /// The start of the newest attempt that can delay a first attempt.
    last_began_at: Instant,
    /// The number of the worker's responses, and the time of the last.
    responses: usize,
    responded_at: Instant,
    /// Consecutive timeouts of attempts that were not overtaken.
    timeouts: usize,
    /// An attempt has timed out without a sign of a queue, and no retry has had a response since.
    retries_may_hang: bool,
}

impl OverloadControl {
    /// `slow_start_timeout` is the time within which the worker of a sink with a slow start has to respond.
    pub(super) fn new(slow_start_timeout: Option<Duration>, now: Instant) -> Self {
        let slow_start = slow_start_timeout.map(OverloadLimit::slow_start);
        Self {
            slow_start,
            limit: slow_start,
            used_at: now,
            queued: VecDeque::new(),
            newest_attempt: 0,
            last_began_at: now,
            responses: 0,
            responded_at: now,
            timeouts: 0,
            retries_may_hang: false,
        }
    }

    /// The limit whose use is timed. A completed slow start is still timed, so that it is repeated after the sink was idle.
    fn timed_limit(&self) -> Option<OverloadLimit> {
        self.limit.or(self.slow_start)
    }

    /// The limit that applies now. After an unused limit has expired, the sink is like a new one.
    fn effective_limit(&self, now: Instant) -> Option<OverloadLimit> {
        let expires_at = self.used_at + self.timed_limit()?.unused_lifetime();
        if now > expires_at { self.slow_start } else { self.limit }
    }

    /// Applies an expiry that is due, and otherwise postpones it if the limit is in use.
    fn record_use(&mut self, now: Instant) {
        self.limit = self.effective_limit(now);
        if self.timed_limit().is_some_and(|limit| limit.is_used_by(self.queued.len())) {
            self.used_at = now;
        }
    }

    /// The limit, if timeouts have caused it.
    pub(super) fn reduced_concurrency(&self, now: Instant) -> Option<usize> {
        let limit = self.effective_limit(now)?;
        limit.is_reduction().then_some(limit.max_attempts)
    }

    /// The rows that may start in addition to `concurrent` attempts.
    pub(super) fn allowed_starts(&self, concurrent: usize, now: Instant) -> AllowedStarts {
        let Some(limit) = self.effective_limit(now) else {
            return AllowedStarts::Any(usize::MAX);
        };

        let queued = self.queued.len().min(concurrent);
        if queued < limit.max_attempts {
            return AllowedStarts::Any(limit.max_attempts - queued);
        }

        let ahead_of_first =
            self.queued.iter().filter(|attempt| self.delays_first_attempts(attempt)).count();
        if ahead_of_first < limit.max_attempts {
            return AllowedStarts::FirstAttempt;
        }

        // Hooks that hang could fill the limit, so attempts still start, slowly. A response to one overtakes those hooks.
        let until = self.last_began_at + wait_while_full(&limit);
        if now < until { AllowedStarts::NoneUntil(until) } else { AllowedStarts::FirstAttempt }
    }

    /// The time from which the newest hook may pass the waiting ones and the limit, because the running attempts may hang.
    /// `timeout` is the sink's, which can be much longer than the one that a slow start plans for.
    pub(super) fn newest_may_start_at(&self, timeout: Duration, now: Instant) -> Option<Instant> {
        let limit = self.effective_limit(now)?;
        let wait = wait_while_full(&limit);

        let silent_since = self.queued.front()?.began.max(self.responded_at);
        let may_hang_at = silent_since + wait.max(timeout / HANGING_TIMEOUT_DIVISOR);

        // After a reduction the worker is known to be small, and may be silent only because it runs requests that timed out.
        let gap = if limit.is_reduction() { wait } else { wait.min(NEW_HOOK_WAIT) };
        Some(may_hang_at.max(self.last_began_at + gap))
    }

    /// First attempts do not wait for retries that may hang.
    const fn delays_first_attempts(&self, attempt: &QueuedAttempt) -> bool {
        attempt.is_first || !self.retries_may_hang
    }

    /// Records the start of one of `concurrent` attempts.
    pub(super) fn begin(
        &mut self,
        is_first: bool,
        concurrent: usize,
        now: Instant,
    ) -> AttemptStart {
        self.newest_attempt += 1;
        let number = self.newest_attempt;
        let attempt =
            QueuedAttempt { number, began: now, is_first, responses_before: self.responses };
        if self.delays_first_attempts(&attempt) {
            self.last_began_at = now;
        }
        self.queued.push_back(attempt);

        // A purged lease never ends, so drop the oldest attempts beyond the number that is running.
        let never_ended = self.queued.len().saturating_sub(concurrent);
        self.queued.drain(..never_ended);

        self.record_use(now);
        AttemptStart { number, concurrent: self.queued.len() }
    }

    /// Records the end of an attempt. `full_concurrency` is the sink's concurrency without a limit.
    pub(super) fn end(
        &mut self,
        start: AttemptStart,
        signal: SinkSignal,
        took: Duration,
        full_concurrency: usize,
        now: Instant,
    ) {
        // This comes first, so that the attempt still counts as a use.
        self.record_use(now);
        let attempt = self.remove_queued(start.number);

        match signal {
            SinkSignal::Ok | SinkSignal::Permanent => {
                self.count_response(attempt, now);
                if let Some(limit) = &mut self.limit {
                    limit.responded(start, took, self.newest_attempt);
                    if limit.max_attempts >= limit.full_concurrency.unwrap_or(full_concurrency) {
                        self.limit = None;
                    }
                }
            }
            SinkSignal::Failed(kind)
                if kind == FailureKind::TimedOut || self.has_signature_expired(took) =>
            {
                self.timed_out(attempt, took, full_concurrency.max(start.concurrent), now);
            }
            SinkSignal::Failed(_) | SinkSignal::Throttled(_) | SinkSignal::TenantThrottled => {
                self.timeouts = 0;
            }
            SinkSignal::NotSent => {}
        }
    }

    /// Returns `None` if the attempt was overtaken, or its start is unknown.
    fn remove_queued(&mut self, number: usize) -> Option<QueuedAttempt> {
        let index = self.queued.binary_search_by_key(&number, |attempt| attempt.number).ok()?;
        self.queued.remove(index)
    }

    /// A worker rejects a signature that has expired in its queue, so a failure after that time counts as a timeout.
    fn has_signature_expired(&self, took: Duration) -> bool {
        self.slow_start.is_some_and(|slow_start| took >= slow_start.timeout)
    }

    fn count_response(&mut self, attempt: Option<QueuedAttempt>, now: Instant) {
        self.timeouts = 0;
        self.responses += 1;
        self.responded_at = now;

        let Some(attempt) = attempt else { return };
        if !attempt.is_first {
            self.retries_may_hang = false;
        }
        let is_overtaken =
            |earlier: &mut QueuedAttempt| earlier.began + REORDER_WINDOW <= attempt.began;
        while self.queued.pop_front_if(is_overtaken).is_some() {}
    }

    /// Records a timeout, and reduces the limit if the timeouts so far show a queue.
    fn timed_out(
        &mut self,
        attempt: Option<QueuedAttempt>,
        took: Duration,
        full_concurrency: usize,
        now: Instant,
    ) {
        // An overtaken attempt was not waiting in a queue.
        let Some(attempt) = attempt else {
            self.retries_may_hang = true;
            return;
        };
        self.timeouts += 1;

        // A worker with a queue keeps responding. One that was silent for the second half of the attempt may be down instead.
        let responses_meanwhile = self.responses - attempt.responses_before;
        let is_responding = responses_meanwhile > 0 && now <= self.responded_at + took / 2;
        if !is_responding {
            self.retries_may_hang = true;
            return;
        }

        // A few timeouts are not enough, unless the worker has handled no more requests than have timed out.
        if self.timeouts <= MAX_HANGING_TIMEOUTS && self.timeouts < responses_meanwhile {
            return;
        }

        // The worker needs the complete timeout for those responses, so half as many requests take half of it.
        let max_attempts = (responses_meanwhile / 2).max(1);
        let reduces = match &self.limit {
            Some(limit) => max_attempts < limit.max_attempts && limit.applies_to(attempt.number),
            None => {
                max_attempts < full_concurrency && self.late_attempts(&attempt) >= MIN_LATE_ATTEMPTS
            }
        };
        if !reduces {
            return;
        }

        let timeout = match &self.slow_start {
            Some(slow_start) => slow_start.timeout.min(took),
            None => took,
        };
        let newest_attempt = self.newest_attempt;
        let reduction = Reduction { max_attempts, full_concurrency, timeout, newest_attempt };
        self.limit = Some(OverloadLimit::reduced(self.limit, reduction));
        self.used_at = now;
    }

    /// Counts the consecutive timeouts and, if a retry has timed out, the retries that are still queued. The circuit breaker
    /// ignores retries, and those behind this one may time out too late to show the queue.
    fn late_attempts(&self, timed_out: &QueuedAttempt) -> usize {
        if timed_out.is_first {
            return self.timeouts;
        }
        self.timeouts + self.queued.iter().filter(|attempt| !attempt.is_first).count()
    }

    /// Repeats a slow start after an outage. A reduction remains, because the overload may have been the outage.
    pub(super) fn recovered(&mut self) {
        if !self.limit.is_some_and(|limit| limit.is_reduction()) {
            self.limit = self.slow_start;
        }
    }

    /// Ends a reduction on an operator's request. A slow start begins again.
    pub(super) fn reset(&mut self) {
        self.limit = self.slow_start;
        self.timeouts = 0;
    }
}

/// The time between the attempts that start although the limit is full.
fn wait_while_full(limit: &OverloadLimit) -> Duration {
    MIN_FULL_WAIT.max(limit.recent_took * FULL_WAIT_FACTOR)
}

#[cfg(test)]
mod tests;
