//! The state of the Publisher: selects the next event, and keeps each sink within its rate limit.

use std::collections::VecDeque;
use std::time::Duration;

use ractor::ActorRef;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::flight::EventInFlight;
use super::outbox::{Outbox, OutboxPoll, OutgoingEvent, ReplayedEvent};
use super::{PublisherArgs, PublisherMsg, Resend, Resent};
use crate::model::ids::HookId;
use crate::ports::{KvError, Outcome};
use crate::supervision::Tasks;

/// The longest time between two polls of the outbox, and so the delay after an error of the store.
const POLL: Duration = Duration::from_secs(1);

pub(crate) struct PublisherState {
    args: PublisherArgs,
    myself: ActorRef<PublisherMsg>,
    outbox: Outbox,
    flight: Option<EventInFlight>,
    /// The recipient of the flight's result, if it is a replay.
    requester: Option<mpsc::UnboundedSender<Resent>>,
    resends: VecDeque<Resend>,
    /// The state of each sink's rate limit, in nanoseconds since `started`.
    rate_limits: Vec<u64>,
    started: Instant,
    /// The task that sends `Wake`.
    _waker: Tasks,
}

impl PublisherState {
    pub(super) fn start(args: PublisherArgs, myself: ActorRef<PublisherMsg>) -> Self {
        args.handle.status.send_modify(|status| {
            for sink in &args.sinks {
                status.sinks.entry(sink.id.clone()).or_default();
            }
        });

        // Wake the Publisher after each commit of the trail, and at least once per `POLL`.
        let mut waker = Tasks::of(&myself);
        let mut commits = args.audit.subscribe();
        let owner = myself.clone();
        waker.spawn("wake", async move {
            while owner.cast(PublisherMsg::Wake).is_ok() {
                if let Ok(Err(_closed)) = timeout(POLL, commits.changed()).await {
                    return;
                }
            }
        });

        Self {
            outbox: Outbox::new(&args),
            flight: None,
            requester: None,
            resends: VecDeque::new(),
            rate_limits: vec![0; args.sinks.len()],
            started: Instant::now(),
            _waker: waker,
            args,
            myself,
        }
    }

    pub(super) fn adopt_rebuilt_sinks(&mut self) {
        if let Some(sinks) = &*self.args.handle.rebuilt.borrow() {
            self.args.sinks.clone_from(sinks);
        }
    }

    pub(super) async fn resend(&mut self, resend: Resend) {
        // While a sink is down, a job that is paused and resumed must not accumulate requests.
        self.resends.retain(|earlier| !earlier.results.is_closed());
        self.resends.push_back(resend);
        self.wake().await;
    }

    pub(super) async fn wake(&mut self) {
        if self.flight.is_some() {
            return;
        }
        let error = self.start_next().await.err().map(|error| error.to_string());
        let was_working = self.args.handle.status.borrow().error.is_none();
        if was_working && let Some(error) = error.as_deref() {
            warn!(error, "cannot publish lifecycle events; retrying every second");
        }
        self.args.handle.status.send_modify(|status| status.error = error);
    }

    async fn start_next(&mut self) -> Result<(), KvError> {
        match self.outbox.poll().await? {
            OutboxPoll::Event(event) => {
                let at_ms = event.envelope.received_at_ms;
                self.args.handle.status.send_modify(|status| status.oldest_ms = Some(at_ms));
                self.launch(*event, None);
            }
            OutboxPoll::More => self.wake_again(),
            OutboxPoll::CaughtUp => self.start_replayed()?,
        }
        Ok(())
    }

    fn start_replayed(&mut self) -> Result<(), KvError> {
        while let Some(Resend { replay_id, rows, results }) = self.resends.front_mut() {
            let row = match rows.front() {
                Some(row) if !results.is_closed() => row,
                // The request is finished or cancelled.
                Some(_) | None => {
                    self.resends.pop_front();
                    continue;
                }
            };

            let replay_id = *replay_id;
            let event = self.outbox.replay(row, replay_id)?;
            rows.pop_front();
            match event {
                ReplayedEvent::Ready(event) => {
                    self.requester = Some(results.clone());
                    // Jobs take turns.
                    self.resends.rotate_left(1);
                    self.launch(*event, Some(replay_id));
                    break;
                }
                ReplayedEvent::Skipped(reason) => _ = results.send(Resent::Skipped(reason)),
            }
        }
        Ok(())
    }

    fn launch(&mut self, event: OutgoingEvent, replay_id: Option<HookId>) {
        self.flight = Some(EventInFlight::new(
            event,
            replay_id,
            self.args.sinks.len(),
            Tasks::of(&self.myself),
        ));
        for sink in 0..self.args.sinks.len() {
            self.attempt(sink);
        }
        // Every sink may be disabled.
        if self.finish_flight() {
            self.wake_again();
        }
    }

    /// Continues behind the messages in the mailbox.
    fn wake_again(&self) {
        let _ = self.myself.cast(PublisherMsg::Wake);
    }

    pub(super) fn attempt(&mut self, sink: usize) {
        if let Err(wait_ns) = self.charge(sink) {
            self.attempt_after(sink, Duration::from_nanos(wait_ns));
        } else if let Some(flight) = &mut self.flight {
            flight.attempt(&self.args, sink, self.myself.clone());
        }
    }

    fn attempt_after(&self, sink: usize, wait: Duration) {
        self.myself.send_after(wait, move || PublisherMsg::Attempt(sink));
    }

    /// Charges one attempt to a sink's rate limit. The error is the wait in nanoseconds.
    fn charge(&mut self, sink: usize) -> Result<(), u64> {
        let limit = self.args.sinks.get(sink).and_then(|target| target.sink.policy().rate_limit);
        if let (Some(limit), Some(state)) = (limit, self.rate_limits.get_mut(sink)) {
            let now_ns = u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX);
            *state = limit.take(*state, now_ns, limit.one())?;
        }
        Ok(())
    }

    pub(super) async fn attempted(&mut self, sink: usize, outcome: Outcome) {
        let Some(flight) = &mut self.flight else { return };
        if let Some(wait) = flight.record(&self.args, sink, outcome) {
            self.attempt_after(sink, wait);
        } else if self.finish_flight() {
            self.wake().await;
        }
    }

    /// Ends the flight if every sink has finished, and returns whether it did.
    fn finish_flight(&mut self) -> bool {
        let Some(flight) = self.flight.take_if(|flight| flight.is_finished()) else { return false };
        if let Some(requester) = self.requester.take() {
            let _ = requester.send(Resent::Sent { delivered: flight.delivered, dead: flight.dead });
        } else {
            self.outbox.pass();
            self.args.handle.status.send_modify(|status| status.oldest_ms = None);
        }
        true
    }
}
