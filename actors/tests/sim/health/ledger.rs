//! What happened to each hook, as providers and workers saw it, and the check of the attention list against that.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ankusa_actors::health::Item;
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use async_trait::async_trait;
use tokio::time::{Instant, sleep};

use crate::common::HTTP;

/// The longest time for which a problem may have no item.
const NOTICED_WITHIN: Duration = Duration::from_secs(300);

/// The kinds that report a refusal, and those that report an undelivered hook.
const OF_REFUSALS: &[&str] = &["source_accepting_none", "source_rejecting", "path_rejecting"];
pub const OF_LOSSES: [&str; 4] =
    ["dead_letters", "dead_letters_evicted", "hooks_expired", "hooks_expired_early"];
const OF_DELIVERIES: &[&str] =
    &["sinks_late", "sinks_unknown", OF_LOSSES[0], OF_LOSSES[1], OF_LOSSES[2], OF_LOSSES[3]];

/// The beginnings of the bodies of test hooks that every worker rejects, or fails again and again.
pub const DEAD_TEST: &str = "dead-test";
pub const STUCK_TEST: &str = "stuck-test";

/// The behaviour of a source's worker or consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mood {
    #[default]
    Accepts,
    /// It succeeds, but cannot keep up.
    Slow,
    Fails,
    Rejects,
    /// It fails only the hooks whose body starts with `odd`.
    Picky,
    Hangs,
    /// A consumer polls, and returns every message without an attempt.
    Returns,
}

#[derive(Default)]
pub struct Entries {
    pub journal: Vec<String>,
    pub violations: Vec<String>,
    /// The faults, and the kinds of the items that were needed.
    pub counts: BTreeMap<&'static str, usize>,
    /// The source whose old id is no longer configured.
    pub renamed: Option<&'static str>,
    pub moods: BTreeMap<&'static str, Mood>,
    /// By body: the source of each accepted hook that no worker has, and the time from which it must be reported.
    pub undelivered: BTreeMap<String, (&'static str, Instant)>,
    delivered: Vec<String>,
    /// The body and the result of each attempt.
    pub results: Vec<(String, Outcome)>,
    /// The sources with a refusal that no item has shown yet.
    pub refused: BTreeMap<&'static str, Instant>,
    /// The last time at which an item showed a source's undelivered hooks.
    pub shown: BTreeMap<&'static str, Instant>,
}

#[derive(Clone)]
pub struct Ledger(Arc<Mutex<Entries>>, Instant);

impl Ledger {
    pub fn new() -> Self {
        Self(Arc::default(), Instant::now())
    }

    pub fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap()
    }

    pub fn note(&self, line: &str) {
        self.lock().journal.push(format!("{:>5} s {line}", self.1.elapsed().as_secs()));
    }

    pub fn count(&self, case: &'static str, line: &str) {
        *self.lock().counts.entry(case).or_default() += 1;
        self.note(line);
    }

    pub fn object(&self, violation: String) {
        self.note(&format!("VIOLATION: {violation}"));
        self.lock().violations.push(violation);
    }

    pub fn set_mood(&self, source: &'static str, mood: Mood) {
        self.note(&format!("the worker of {source}: {mood:?}"));
        self.lock().moods.insert(source, mood);
    }

    pub fn mood(&self, source: &str) -> Mood {
        self.lock().moods.get(source).copied().unwrap_or_default()
    }

    pub fn accepted(&self, source: &'static str, body: String, late_after: Duration) {
        let mut entries = self.lock();
        // A delivery can overtake the response.
        if !entries.delivered.contains(&body) {
            entries.undelivered.insert(body, (source, Instant::now() + late_after));
        }
    }

    pub fn refused(&self, source: &'static str, how: &str) {
        self.note(&format!("{source} refused a hook: {how}"));
        self.lock().refused.entry(source).or_insert(Instant::now());
    }

    /// Records the result of a delivery.
    pub fn attempted(&self, delivery: &Delivery, outcome: Outcome) -> Outcome {
        let body = String::from_utf8(delivery.envelope.body.to_vec()).unwrap();
        let mut entries = self.lock();
        entries.results.push((body.clone(), outcome.clone()));
        if outcome == Outcome::Ok {
            entries.undelivered.remove(&body);
            entries.delivered.push(body);
        } else if let (Outcome::Permanent(_), Some((_, due))) =
            (&outcome, entries.undelivered.get_mut(&body))
        {
            *due = Instant::now().min(*due);
        }
        outcome
    }

    /// Checks the first property against a list.
    pub fn check(&self, source: &'static str, items: &[Item]) {
        let (mut entries, now) = (self.lock(), Instant::now());
        // Only the store has the old id of a renamed source, so no item can name it while the store is unreadable.
        let is_unknown = items.iter().any(|item| item.id == "health_unknown");
        let unknown = (is_unknown && entries.renamed == Some(source)).then_some("health_unknown");
        let naming = |kinds: &[&'static str], name: &str| {
            let names = |item: &&Item| item.title.contains(name) || item.detail.contains(name);
            items
                .iter()
                .filter(names)
                .find_map(|item| kinds.iter().copied().find(|kind| item.kind == *kind))
                .or(unknown)
        };
        let mut missed = Vec::new();
        if let Some(since) = entries.refused.get(source).copied() {
            if let Some(kind) = naming(OF_REFUSALS, source) {
                entries.refused.remove(source);
                entries.counts.entry(kind).or_insert(1);
            } else if now > since + NOTICED_WITHIN {
                missed.push(format!("no item shows that {source} refused a hook"));
            }
        }
        let hooks =
            entries.undelivered.iter().filter(|(_, (of, due))| *of == source && *due <= now);
        if let Some((due, body)) = hooks.map(|(body, (_, due))| (*due, body.clone())).min() {
            if let Some(kind) = naming(OF_DELIVERIES, &format!("{source} → ")) {
                entries.shown.insert(source, now);
                entries.counts.entry(kind).or_insert(1);
            } else if now
                > entries.shown.get(source).map_or(due, |at| due.max(*at)) + NOTICED_WITHIN
            {
                missed.push(format!("no item shows that {body} of {source} is undelivered"));
            }
        }
        let is_first = entries.violations.is_empty();
        drop(entries);
        missed
            .into_iter()
            .filter(|_| is_first)
            .for_each(|it| self.object(format!("{it}: {items:#?}")));
    }

    /// Runs one attempt in the mood of the source's worker.
    pub async fn work(&self, source: &str, delivery: &Delivery) -> Outcome {
        let body = &delivery.envelope.body;
        let outcome = match self.mood(source) {
            _ if body.starts_with(DEAD_TEST.as_bytes()) => {
                Outcome::Permanent("worker answered 422".to_owned())
            }
            _ if body.starts_with(STUCK_TEST.as_bytes()) => {
                Outcome::Retry("worker answered 400".to_owned())
            }
            Mood::Picky if body.starts_with(b"odd") => Outcome::Retry("odd".to_owned()),
            Mood::Accepts | Mood::Picky => Outcome::Ok,
            Mood::Slow => {
                sleep(Duration::from_secs(25)).await;
                Outcome::Ok
            }
            Mood::Fails | Mood::Returns => Outcome::Retry("not now".to_owned()),
            Mood::Rejects => Outcome::Permanent("never".to_owned()),
            Mood::Hangs => {
                sleep(Duration::from_secs(45)).await;
                Outcome::Retry("too late".to_owned())
            }
        };
        self.attempted(delivery, outcome)
    }
}

/// The HTTP sink of a source.
pub struct Worker(pub Ledger, pub &'static str);

#[async_trait]
impl Sink for Worker {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        self.0.work(self.1, delivery).await
    }
}
