//! Moves the messages of one node's queue to the worker.
//!
//! * A message is received only when it can be attempted immediately, and its lease is extended until it has a result.
//! * A message is deleted only after the worker's 2xx. If this process dies, the lease ends and the message reappears.
//! * While no connection to the worker can be opened, the message is kept and uses no attempt. Every other failure uses one,
//!   so that a hook that crashes the worker cannot block the queue.

use std::collections::BTreeSet;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::model::units::millis;
use ankusa_actors::ports::{Attempted, Clock, Delivery, Outcome, pulled};
use futures_util::FutureExt;
use futures_util::future::{FusedFuture, LocalBoxFuture};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::super::{print, print_error};
use super::client::{CallError, LEASE, Message, Queue};
use super::line::Line;
use super::{ListenArgs, stopped};
use crate::host::HostClock;
use crate::sinks::HttpSink;

/// The interval between tries to reach a worker, or to report to a node.
const RETRY: Duration = Duration::from_secs(1);

/// The longest pause between polls.
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// The time after which a kept message is returned and received again, because a lease cannot be extended indefinitely.
const MAX_KEPT: Duration = Duration::from_secs(3_600);

/// The time that an attempt in progress has to finish after a stop.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// The number of hooks whose consecutive failures open the circuit breaker.
const BREAKER_HOOKS: usize = 5;

/// A worker that has only ever returned these statuses is probably at another path, or has another secret.
const MISDIRECTED: [u16; 3] = [401, 403, 404];

#[derive(Clone, Copy)]
pub(super) struct Relay<'a> {
    pub(super) args: &'a ListenArgs,
    pub(super) queue: &'a Queue,
    pub(super) worker: &'a HttpSink,
    pub(super) stop: &'a watch::Sender<bool>,
}

/// The circuit breaker. While it is open, one message at a time is received, after a pause.
#[derive(Default)]
struct Breaker {
    /// The hooks that have failed since the last success. One hook that keeps failing must not delay the others.
    failed: BTreeSet<String>,
    /// The failures since it opened.
    probes: u32,
    /// The responses with a status in [`MISDIRECTED`].
    misdirected: usize,
    has_delivered: bool,
}

/// The id of a message, and the result of its attempt.
type Ended = (String, Attempted);

impl Breaker {
    fn record(&mut self, ended: Option<Ended>) {
        let Some((id, Attempted { outcome, status, .. })) = ended else { return };
        self.misdirected += usize::from(status.is_some_and(|it| MISDIRECTED.contains(&it)));
        self.has_delivered |= outcome == Outcome::Ok;
        if matches!(outcome, Outcome::Ok | Outcome::Permanent(_)) {
            (self.failed, self.probes) = (BTreeSet::new(), 0);
        } else if self.pause().is_some() {
            self.probes = self.probes.saturating_add(1);
        } else {
            self.failed.insert(id);
        }
    }

    /// Whether going on would probably turn the whole backlog into dead letters.
    const fn is_misdirected(&self) -> bool {
        !self.has_delivered && self.misdirected >= BREAKER_HOOKS
    }

    /// Returns the most messages in flight. Until the worker has accepted a hook, each of them may become a dead letter.
    fn limit(&self, concurrency: usize) -> usize {
        if self.pause().is_some() {
            1
        } else if self.has_delivered {
            concurrency
        } else {
            concurrency.min(BREAKER_HOOKS.saturating_sub(self.misdirected))
        }
    }

    /// Returns the pause before the next receive, or `None` if the breaker is closed.
    fn pause(&self) -> Option<Duration> {
        (self.failed.len() >= BREAKER_HOOKS).then(|| backoff(self.probes))
    }
}

fn backoff(doublings: u32) -> Duration {
    RETRY.saturating_mul(2_u32.saturating_pow(doublings)).min(MAX_PAUSE)
}

impl Relay<'_> {
    /// Runs until a stop. Returns false, and stops the other relays, if the node rejects the first poll or the
    /// worker the first hooks.
    pub(super) async fn run(self) -> bool {
        let mut in_flight = FuturesUnordered::<LocalBoxFuture<'_, Option<Ended>>>::new();
        let (mut breaker, mut has_connected) = (Breaker::default(), false);
        let succeeded = 'polls: loop {
            if breaker.is_misdirected() {
                print_error(
                    "the worker rejects every hook; check --to and ANKUSA_SINK_SECRET. The rejected \
                     hooks are dead letters, and the others still wait",
                );
                break false;
            }
            let pause = breaker.pause();
            let limit = breaker.limit(usize::from(self.args.concurrency));
            let free = limit.saturating_sub(in_flight.len());
            if free == 0 {
                breaker.record(in_flight.next().await.flatten());
                continue;
            }
            // Only a stop cancels a poll, because the node may already have leased messages to it.
            let mut poll = pin!(self.poll(free, pause, has_connected));
            let polled = loop {
                tokio::select! {
                    biased;
                    () = stopped(self.stop) => break 'polls true,
                    polled = &mut poll => break polled,
                    Some(ended) = in_flight.next() => breaker.record(ended),
                }
            };
            let Some(messages) = polled else { break false };
            has_connected = true;
            in_flight.extend(messages.into_iter().map(|message| self.relay(message).boxed_local()));
        };
        self.stop.send_replace(true);
        while in_flight.next().await.is_some() {}
        succeeded
    }

    /// Polls until the node responds. A rejection ends it only if the node has never accepted a poll: later, the cause may
    /// be a reload or a clock that is being corrected.
    async fn poll(
        self,
        max: usize,
        pause: Option<Duration>,
        has_connected: bool,
    ) -> Option<Vec<Message>> {
        let (node, name) = (self.queue.node(), &self.args.queue);
        if let Some(pause) = pause {
            let seconds = pause.as_secs();
            print_error(format_args!(
                "{node}: the worker keeps failing; receiving pauses for {seconds} s"
            ));
            sleep(pause).await;
        }
        let (mut failures, mut last_error) = (0, None);
        loop {
            // A short poll confirms a new connection immediately.
            let is_connected = has_connected && last_error.is_none();
            match self.queue.receive(max, is_connected).await {
                Ok(messages) => {
                    if !is_connected {
                        print_error(format_args!("{node}: listening to {name}"));
                    }
                    return Some(messages);
                }
                Err(CallError::Rejected(error)) if !has_connected => {
                    print_error(format_args!("{node}: cannot receive from {name}: {error}"));
                    return None;
                }
                Err(error) => {
                    if last_error.as_ref() != Some(&error) {
                        print_error(format_args!("{node}: {error}; retrying"));
                    }
                    last_error = Some(error);
                }
            }
            sleep(backoff(failures)).await;
            failures = failures.saturating_add(1);
        }
    }

    /// Delivers a message and ends its lease. Returns `None` if it used no attempt.
    async fn relay(self, message: Message) -> Option<Ended> {
        let decoded = pulled::decode(&message.body, message.attempt());
        let result = match &decoded {
            Ok(delivery) => tokio::select! {
                biased;
                result = self.deliver(delivery, &message.receipt_handle) => result,
                () = stopped(self.stop).then(|()| sleep(STOP_GRACE)) => None,
            },
            // A newer consumer may be able to read it, so the failure is not permanent.
            Err(error) => {
                let outcome = Outcome::Retry(format!("listen cannot read the message: {error}"));
                Some((Attempted::from((outcome, None)), Duration::ZERO))
            }
        };
        if let Some((attempted, duration)) = &result {
            let line = Line {
                at_ms: HostClock.now_ms(),
                node: self.queue.node(),
                // The message of a replayed hook has another id.
                id: decoded.as_ref().map_or(message.id.as_str(), |it| it.envelope.id.as_str()),
                event_type: decoded.as_ref().ok().and_then(Delivery::event_type),
                attempt: message.attempt(),
                attempted,
                duration_ms: millis(*duration),
            };
            let text = if self.args.json { line.json() } else { line.text() };
            if print(&format!("{text}\n")) != ExitCode::SUCCESS {
                self.stop.send_replace(true);
            }
        }
        let attempted = result.map(|(attempted, _)| attempted);
        self.report(&message, attempted.as_ref()).await;
        attempted.map(|attempted| (message.id, attempted))
    }

    /// Makes one attempt that reaches the worker, and returns its result and duration. Returns `None` if the message should
    /// go back to the queue instead.
    async fn deliver(self, delivery: &Delivery, receipt: &str) -> Option<(Attempted, Duration)> {
        let mut lease = pin!(self.keep_lease(receipt).fuse());
        let (since, mut has_waited) = (Instant::now(), false);
        while !*self.stop.borrow() && !lease.is_terminated() && since.elapsed() < MAX_KEPT {
            let started = Instant::now();
            let mut attempt = pin!(self.worker.attempt_and_reach(delivery));
            let (attempted, is_reached) = tokio::select! {
                result = &mut attempt => result,
                // The attempt continues, because a late delete succeeds.
                () = &mut lease => attempt.await,
            };
            if is_reached {
                return Some((attempted, started.elapsed()));
            }
            if !has_waited && let Outcome::Retry(reason) = &attempted.outcome {
                let id = delivery.envelope.id.as_str();
                print_error(format_args!("{id} is waiting for the worker: {reason}"));
            }
            has_waited = true;
            tokio::select! {
                () = sleep(RETRY) => {}
                () = &mut lease => {}
                () = stopped(self.stop) => {}
            }
        }
        None
    }

    /// Extends a lease until the node rejects the receipt: the lease has ended, or the delivery was purged.
    async fn keep_lease(self, receipt: &str) {
        loop {
            sleep(LEASE / 4).await;
            if matches!(self.queue.extend(receipt).await, Err(CallError::Rejected(_))) {
                return;
            }
        }
    }

    /// Reports until the node responds, so that its restart does not repeat a delivery.
    async fn report(self, message: &Message, attempted: Option<&Attempted>) {
        let (node, id) = (self.queue.node(), &message.id);
        let mut has_failed = false;
        while let Err(error) = self.queue.report(&message.receipt_handle, attempted).await {
            if matches!(error, CallError::Rejected(_)) {
                print_error(format_args!("{node}: cannot end the lease of {id}: {error}"));
                return;
            }
            if !has_failed {
                print_error(format_args!(
                    "{node}: cannot end the lease of {id}: {error}; retrying"
                ));
            }
            has_failed = true;
            sleep(RETRY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(breaker: &mut Breaker, id: u8, status: u16) {
        let mut attempted = Attempted::from(match status {
            200 => (Outcome::Ok, None),
            500 => (Outcome::Retry(String::new()), None),
            _ => (Outcome::Permanent(String::new()), None),
        });
        attempted.status = Some(status);
        breaker.record(Some((id.to_string(), attempted)));
    }

    #[test]
    fn a_worker_that_has_only_rejected_hooks_is_misdirected() {
        for (first, is_misdirected) in [(401, true), (200, false), (422, false)] {
            let mut breaker = Breaker::default();
            record(&mut breaker, 0, first);
            (1..5).for_each(|id| record(&mut breaker, id, 404));
            assert_eq!(breaker.is_misdirected(), is_misdirected, "{first}");
        }
    }

    #[test]
    fn at_most_five_hooks_can_be_misdirected_at_any_concurrency() {
        let mut breaker = Breaker::default();
        assert_eq!((breaker.limit(2), breaker.limit(100)), (2, 5));
        (0..4).for_each(|id| record(&mut breaker, id, 404));
        assert_eq!(breaker.limit(100), 1);
        record(&mut breaker, 4, 200);
        assert_eq!(breaker.limit(100), 100);
    }

    #[test]
    fn the_breaker_opens_after_five_hooks_have_failed_and_closes_at_a_success() {
        let (mut breaker, mut pauses) = (Breaker::default(), Vec::new());
        (0..10).for_each(|_| record(&mut breaker, 0, 500));
        for id in 0..10 {
            record(&mut breaker, id, 500);
            breaker.record(None);
            pauses.push(breaker.pause().map_or(0, |pause| pause.as_secs()));
        }
        assert_eq!(pauses, [0, 0, 0, 0, 1, 2, 4, 8, 15, 15]);
        record(&mut breaker, 0, 200);
        assert_eq!(breaker.pause(), None);
    }
}
