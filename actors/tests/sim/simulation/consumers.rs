//! The consumers of the pull queues. They outlive the node, so a receipt can reach a later process.

use std::time::Duration;

use ankusa_actors::dispatch::{DispatchHandle, Report, Verdict};
use ankusa_actors::model::pull::{QueueName, Receipt};
use ankusa_actors::ports::Outcome;
use tokio::sync::watch;
use tokio::time::timeout;

use super::draw::Chance;
use super::filters::unmatched;
use super::judge::Judge;
use super::plan::{Mood, Plan};
use super::world::Moods;
use crate::common::millis;

const CONSUMERS_PER_QUEUE: usize = 2;

/// The running process, if there is one. Each consumer has its own channel, because a `watch` wakes its receivers in a
/// random order.
#[derive(Default)]
pub struct Endpoint(Vec<watch::Sender<Option<DispatchHandle>>>);

impl Endpoint {
    pub fn set(&self, dispatch: Option<&DispatchHandle>) {
        for consumer in &self.0 {
            consumer.send_replace(dispatch.cloned());
        }
    }
}

pub fn sink_name(sink: usize) -> String {
    format!("queue-{sink}")
}

/// Starts the consumers of a plan that has pull sinks. They reach only the processes that start later.
pub fn start(plan: &Plan, judge: &Judge, moods: &Moods, endpoint: &mut Endpoint) {
    let Some(lease_ms) = plan.settings.lease_ms else { return };
    let mut seeds = Chance(!plan.seed);
    for (discards, sink) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let queue = QueueName { source_id: unmatched(discards).to_owned(), sink: sink_name(sink) };
        for _ in 0..CONSUMERS_PER_QUEUE {
            let (sender, node) = watch::channel(None);
            endpoint.0.push(sender);
            let (judge, moods, queue) = (judge.clone(), moods.clone(), queue.clone());
            let consumer = Consumer { judge, moods, node, queue, sink, lease_ms };
            tokio::spawn(consumer.poll(Chance(seeds.next())));
        }
    }
}

/// The way in which a consumer spends a lease.
#[derive(Clone, Copy)]
enum Pace {
    Prompt,
    /// It never uses its receipts.
    Crashes,
    /// It decides after the lease has ended.
    Stalls,
    /// It is as slow, but extends the lease first.
    Extends,
}

#[derive(Clone)]
struct Consumer {
    judge: Judge,
    moods: Moods,
    node: watch::Receiver<Option<DispatchHandle>>,
    queue: QueueName,
    sink: usize,
    lease_ms: u64,
}

impl Consumer {
    fn mood(&self) -> Mood {
        self.moods.lock().unwrap()[self.sink]
    }

    async fn poll(mut self, mut chance: Chance) {
        loop {
            millis(chance.pick(&[1, 1, 30, 400])).await;
            let dispatch = self.node.borrow_and_update().clone();
            let Some(dispatch) = dispatch else { continue };
            let max = chance.pick(&[1, 3, 10]);
            let wait = Duration::from_secs(chance.pick(&[0, 1, 20, 20]));
            let asked_ms = chance.one_in(4).then_some(self.lease_ms / 2);
            let disconnects = self.mood() == Mood::Fickle && chance.one_in(8);
            let limit = Duration::from_millis(if disconnects { 20 } else { 60_000 });
            let request = timeout(limit, dispatch.receive(self.queue.clone(), max, wait, asked_ms));
            let response = tokio::select! {
                biased;
                _ = self.node.changed() => continue,
                response = request => response,
            };
            let Ok(Ok(received)) = response else { continue };
            let (lease_ms, mut batch) = (asked_ms.unwrap_or(self.lease_ms), Vec::new());
            for message in received.messages {
                let body = String::from_utf8(message.delivery.envelope.body.to_vec()).unwrap();
                self.judge.is_received(&body, self.sink, &message.delivery, lease_ms);
                batch.push((body, message.receipt));
            }
            if !batch.is_empty() {
                tokio::spawn(self.clone().work(batch, lease_ms, Chance(chance.next())));
            }
        }
    }

    async fn work(self, batch: Vec<(String, Receipt)>, lease_ms: u64, mut chance: Chance) {
        let mood = self.mood();
        let pace = match mood {
            Mood::Fickle if chance.one_in(2) => {
                chance.pick(&[Pace::Crashes, Pace::Stalls, Pace::Extends])
            }
            Mood::Hangs => Pace::Stalls,
            Mood::Panics => Pace::Crashes,
            Mood::Fickle | Mood::Takes | Mood::Fails | Mood::FailsUntil { .. } | Mood::Refuses => {
                Pace::Prompt
            }
        };
        match pace {
            Pace::Prompt => millis(chance.pick(&[0, 0, 1, 30])).await,
            Pace::Crashes => return self.judge.count_lease("abandoned"),
            Pace::Stalls => millis(lease_ms + chance.pick(&[0, 1, 50, 500, 5_000])).await,
            Pace::Extends => {
                self.decide(&batch, || Verdict::Extend { ms: 2 * lease_ms }).await;
                millis(lease_ms + lease_ms / 2).await;
            }
        }
        self.decide(&batch, || verdict(mood, &mut chance)).await;
    }

    /// Sends one request with a verdict on each message. A failed request is not repeated.
    async fn decide(&self, batch: &[(String, Receipt)], mut verdict: impl FnMut() -> Verdict) {
        let dispatch = self.node.borrow().clone();
        let Some(dispatch) = dispatch else { return };
        let mut verdicts = Vec::new();
        for (body, receipt) in batch {
            let verdict = verdict();
            self.judge.is_deciding(body, self.sink, &verdict);
            verdicts.push((*receipt, verdict));
        }
        let results = match dispatch.decide(self.queue.clone(), verdicts.clone()).await {
            Ok(results) => results,
            Err(error) => return self.judge.note(&format!("{}: {error}", self.queue)),
        };
        for (((body, _), (_, verdict)), result) in batch.iter().zip(&verdicts).zip(results) {
            self.judge.is_decided(body, self.sink, verdict, result);
        }
    }
}

fn verdict(mood: Mood, chance: &mut Chance) -> Verdict {
    let report = |outcome| Verdict::Report(Report { outcome, status: None, response: None });
    match mood {
        Mood::Fickle if chance.one_in(3) => {
            chance.pick(&[Verdict::Extend { ms: 0 }, Verdict::Return, report(Outcome::Ok)])
        }
        Mood::Fails => Verdict::Extend { ms: 0 },
        Mood::FailsUntil { ms } => report(Outcome::RetryAfter { ms, reason: "not now".to_owned() }),
        Mood::Refuses => report(Outcome::Permanent("never".to_owned())),
        Mood::Fickle | Mood::Takes | Mood::Hangs | Mood::Panics => Verdict::Delete,
    }
}
