//! Moves the messages of one node's queue to the worker or the program.
//!
//! * A message is received only when it can be attempted immediately, and its lease is extended until it has a result.
//! * A message is deleted only after the worker's 2xx or the program's exit 0. If this process dies, the lease ends and the message reappears.
//! * If no connection to the worker can be opened, the message is returned and uses no attempt, so the node decides again whether
//!   it may be sent. Every other failure uses one, so that a hook that crashes the worker cannot block the queue.
//! * The node applies the sink's retries and circuit breaker to the results.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use ankusa_actors::model::units::millis;
use ankusa_actors::ports::{Attempted, Clock, Delivery, Outcome, pulled};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::super::{print, print_error, report_write_error};
use super::client::{CallError, LEASE, Message, QueueClient};
use super::handler::{Handler, NotAttempted};
use super::line::AttemptLine;
use super::{ListenArgs, stopped};
use crate::host::HostClock;

/// The interval between tries to reach a worker, or to report to a node.
const RETRY: Duration = Duration::from_secs(1);

/// The number of times that a lease is extended within its duration.
const EXTENSIONS_PER_LEASE: u32 = 4;

/// The longest pause between polls.
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// While the worker is unreachable, a message is received again and again, at no more than this rate.
const IDLE_BYTES_PER_SECOND: usize = 100_000;

/// The time that a request in progress has to finish after a stop.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// A worker that has only ever rejected hooks is probably at another path, or has another secret. This many rejections show that.
const MAX_REJECTIONS: usize = 20;

/// These statuses rarely concern a single hook, so each counts as this many rejections.
const MISDIRECTED: [u16; 3] = [401, 403, 404];
const MISDIRECTED_WEIGHT: usize = 4;

#[derive(Clone, Copy)]
pub(super) struct Relay<'a> {
    pub(super) args: &'a ListenArgs,
    pub(super) queue: &'a QueueClient,
    pub(super) handler: &'a Handler,
    pub(super) stop: &'a watch::Sender<bool>,
    /// Whether the worker has accepted a hook from any node.
    pub(super) has_delivered: &'a Cell<bool>,
}

/// The conclusions about the worker from the messages so far.
#[derive(Default)]
struct WorkerState {
    /// The weight of its rejections.
    rejections: usize,
    has_delivered: bool,
    /// The pause before the next receive, while no connection can be opened.
    unreachable: Option<Duration>,
    /// The reason that `--as-provider` cannot sign.
    unsignable: Option<String>,
}

/// The end of a message: its attempt with the duration, or the reason that it got none.
type RelayEnd = Result<(Attempted, Duration), NotAttempted>;

impl WorkerState {
    fn record(&mut self, message: &Message, ended: RelayEnd) {
        match ended {
            Ok((Attempted { outcome, status, .. }, _)) => {
                self.unreachable = None;
                self.has_delivered |= outcome == Outcome::Ok;
                self.rejections += match status {
                    Some(status) if MISDIRECTED.contains(&status) => MISDIRECTED_WEIGHT,
                    _ if matches!(outcome, Outcome::Permanent(_)) => 1,
                    _ => 0,
                };
            }
            Err(NotAttempted::Unreachable(reason)) => {
                let pause =
                    Duration::from_secs((message.body.len() / IDLE_BYTES_PER_SECOND) as u64);
                let was_reachable = self.unreachable.is_none();
                self.unreachable = Some(pause.clamp(RETRY, MAX_PAUSE));
                if was_reachable {
                    print_error(format_args!("{} is waiting for the worker: {reason}", message.id));
                }
            }
            Err(NotAttempted::Unsignable(reason)) => self.unsignable = Some(reason),
            Err(NotAttempted::Stopped) => {}
        }
    }

    /// Whether continuing would probably turn the whole backlog into dead letters.
    const fn is_misdirected(&self) -> bool {
        !self.has_delivered && self.rejections >= MAX_REJECTIONS
    }

    /// Returns the most messages in flight. Until the worker has accepted a hook, each of them may become a dead letter.
    fn limit(&self, concurrency: usize) -> usize {
        if self.unreachable.is_some() {
            1
        } else if self.has_delivered {
            concurrency
        } else {
            let rejections_left = MAX_REJECTIONS.saturating_sub(self.rejections);
            concurrency.min(rejections_left.div_ceil(MISDIRECTED_WEIGHT))
        }
    }
}

fn backoff(doublings: u32) -> Duration {
    RETRY.saturating_mul(2_u32.saturating_pow(doublings)).min(MAX_PAUSE)
}

impl Relay<'_> {
    /// Runs until a stop. Returns false, and stops the other relays, if the node rejects the first poll or the
    /// worker the first hooks.
    pub(super) async fn run(self) -> bool {
        let mut in_flight = FuturesUnordered::<LocalBoxFuture<'_, (Message, RelayEnd)>>::new();
        let mut worker = WorkerState::default();
        let mut has_connected = false;

        let succeeded = 'polls: loop {
            worker.has_delivered |= self.has_delivered.get();
            if let Some(reason) = self.reason_to_abort(&worker) {
                print_error(reason);
                break false;
            }

            // Without a free slot, wait for a message to end.
            let limit = worker.limit(usize::from(self.args.concurrency));
            let free = limit.saturating_sub(in_flight.len());
            if free == 0 {
                if let Some((message, ended)) = in_flight.next().await {
                    worker.record(&message, ended);
                }
                continue;
            }

            // Receive more, while the messages in flight continue.
            // Only a stop cancels a poll, because the node may already have leased messages to it.
            let mut poll = pin!(self.poll(free, worker.unreachable, has_connected));
            let polled = loop {
                tokio::select! {
                    biased;
                    () = stopped(self.stop) => break 'polls true,
                    polled = &mut poll => break polled,
                    Some((message, ended)) = in_flight.next() => worker.record(&message, ended),
                }
            };
            let Some(messages) = polled else { break false };
            has_connected = true;
            in_flight.extend(messages.into_iter().map(|message| self.relay(message).boxed_local()));
        };

        // Stop the other relays, and let each message in flight end its lease.
        self.stop.send_replace(true);
        while in_flight.next().await.is_some() {}
        succeeded
    }

    fn reason_to_abort(self, worker: &WorkerState) -> Option<String> {
        if let Some(reason) = &worker.unsignable {
            Some(format!("--as-provider: {reason}"))
        } else if worker.is_misdirected() {
            Some(format!(
                "the worker rejects every hook; check --to and {}. Each hook still waits, or is a dead letter",
                self.args.secret_variable()
            ))
        } else {
            None
        }
    }

    /// Polls until the node responds. A rejection ends it only if the node has never accepted a poll: later, the cause may
    /// be a reload or a clock that is being corrected.
    async fn poll(
        self,
        max: usize,
        pause: Option<Duration>,
        has_connected: bool,
    ) -> Option<Vec<Message>> {
        let node = self.queue.node();
        let name = &self.args.queue;
        if let Some(pause) = pause {
            sleep(pause).await;
        }

        let mut failures = 0;
        let mut last_error = None;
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

    /// Delivers a message and ends its lease.
    async fn relay(self, message: Message) -> (Message, RelayEnd) {
        let mut decoded = pulled::decode(&message.body, message.attempt());
        let ended = match &mut decoded {
            Ok(delivery) => tokio::select! {
                biased;
                ended = self.deliver(delivery, &message) => ended,
                () = self.abandoned(&message) => Err(NotAttempted::Stopped),
            },
            // A newer consumer may be able to read it, so the failure is not permanent.
            Err(error) => {
                let outcome = Outcome::Retry(format!("listen cannot read the message: {error}"));
                Ok((Attempted::from((outcome, None)), Duration::ZERO))
            }
        };

        if let Ok((attempted, duration)) = &ended {
            if attempted.outcome == Outcome::Ok {
                self.has_delivered.set(true);
            }
            self.print_attempt(&message, decoded.as_ref().ok(), attempted, *duration);
            self.report(&message, Some(attempted)).await;
        } else {
            // The message is returned, and uses no attempt.
            self.report(&message, None).await;
        }
        (message, ended)
    }

    /// `delivery` is `None` if the message cannot be read. A failure to print stops the command.
    fn print_attempt(
        self,
        message: &Message,
        delivery: Option<&Delivery>,
        attempted: &Attempted,
        duration: Duration,
    ) {
        let line = AttemptLine {
            at_ms: HostClock.now_ms(),
            node: self.queue.node(),
            // The message of a replayed hook has another id.
            id: delivery.map_or(message.id.as_str(), |delivery| delivery.envelope.id.as_str()),
            event_type: delivery.and_then(Delivery::event_type),
            attempt: message.attempt(),
            attempted,
            duration_ms: millis(duration),
        };
        let text = if self.args.json { line.json() } else { line.text() };
        if print(&format!("{text}\n")).inspect_err(report_write_error).is_err() {
            self.stop.send_replace(true);
        }
    }

    /// Makes one attempt, and extends the message's lease meanwhile.
    async fn deliver(self, delivery: &mut Delivery, message: &Message) -> RelayEnd {
        if *self.stop.borrow() {
            return Err(NotAttempted::Stopped);
        }

        let started = Instant::now();
        let mut attempt = pin!(self.handler.attempt(message, delivery));
        let attempted = tokio::select! {
            result = &mut attempt => result,
            // The attempt continues, because a late delete succeeds.
            () = self.keep_lease(&message.receipt_handle) => attempt.await,
        };
        Ok((attempted?, started.elapsed()))
    }

    /// Returns when an attempt in progress is to be abandoned. A program is not, because its hook would run again.
    async fn abandoned(self, message: &Message) {
        stopped(self.stop).await;
        match self.handler {
            Handler::Worker(_) => sleep(STOP_GRACE).await,
            Handler::Program(_) => {
                print_error(format_args!(
                    "waiting for the program of {}; a second signal kills it",
                    message.id
                ));
                std::future::pending().await
            }
        }
    }

    /// Extends a lease until the node rejects the receipt: the lease has ended, or the delivery was purged.
    async fn keep_lease(self, receipt: &str) {
        loop {
            sleep(LEASE / EXTENSIONS_PER_LEASE).await;
            if matches!(self.queue.extend(receipt).await, Err(CallError::Rejected(_))) {
                return;
            }
        }
    }

    /// Reports until the node responds, so that its restart does not repeat a delivery.
    async fn report(self, message: &Message, attempted: Option<&Attempted>) {
        let node = self.queue.node();
        let id = &message.id;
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

    fn record(worker: &mut WorkerState, status: u16) {
        let mut attempted = Attempted::from(match status {
            200 => (Outcome::Ok, None),
            500 => (Outcome::Retry(String::new()), None),
            _ => (Outcome::Permanent(String::new()), None),
        });
        attempted.status = Some(status);
        worker.record(&Message::default(), Ok((attempted, Duration::ZERO)));
    }

    #[test]
    fn a_worker_that_has_only_rejected_hooks_is_misdirected() {
        for (first, status, limit) in
            [(401, 404, Some(5)), (400, 400, Some(20)), (500, 500, None), (200, 404, None)]
        {
            let mut worker = WorkerState::default();
            record(&mut worker, first);
            let found = (2..100).find(|_| {
                record(&mut worker, status);
                worker.is_misdirected()
            });
            assert_eq!(found, limit, "{first} {status}");
        }
    }

    #[test]
    fn at_most_five_hooks_can_be_misdirected_at_any_concurrency() {
        let mut worker = WorkerState::default();
        assert_eq!((worker.limit(2), worker.limit(100)), (2, 5));
        (0..4).for_each(|_| record(&mut worker, 404));
        assert_eq!(worker.limit(100), 1);
        record(&mut worker, 200);
        assert_eq!(worker.limit(100), 100);
    }
}
