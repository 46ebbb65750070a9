//! Generates traffic with partial failures and an operator's repairs, and compares the list with [`Debts`] after each step.

use std::collections::BTreeMap;
use std::mem::take;

use ankusa_actors::dispatch::ReplayStep;
use ankusa_actors::edge::QuarantinePurgeStep;
use ankusa_actors::health::{Item, Severity};
use ankusa_actors::model::bulk::{Purgeable, Selection};
use ankusa_actors::ports::Outcome;
use serde_json::json;

use super::debts::{Debt, Debts, State};
use super::ledger::Mood;
use super::world::{SECRETS, SOURCES, Setup, World, hook, respond};
use super::{SEEDS, for_each_seed, restart};
use crate::common::jobs::JsonJobs;
use crate::common::{of_tenant, secs, seeds};
use crate::simulation::Chance;

/// The hooks per step, and the seconds between steps: from three hooks an hour to one a second.
const RATES: [(u64, u64); 5] = [(1, 1_200), (1, 1_200), (3, 400), (12, 400), (20, 20)];

/// The longest time for which the list may lag, in seconds.
const LAG_S: u64 = 90;

/// A fault that affects single requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    Secret,
    Path,
}

struct Run {
    world: World,
    debts: Debts,
    /// After a crash, the node repeats the deliveries whose outcomes it had not stored.
    delivered: BTreeMap<String, Debt>,
    sent: u64,
}

impl Run {
    fn now_ms(&self) -> u64 {
        self.world.admin().ingest.clock.now_ms()
    }

    async fn post(&mut self, source: &'static str, id: String, flaw: Option<Flaw>) {
        // Nothing identifies a request for a source that verifies nothing.
        let flaw = flaw.filter(|_| source != SOURCES[2]);
        let mut head = hook(source, &id, SECRETS[usize::from(flaw == Some(Flaw::Secret))]);
        if flaw == Some(Flaw::Path) {
            head.path = format!("/{source}");
        }
        let now_ms = self.now_ms();
        let status = respond(self.world.addresses(), head, &id).await.status();
        self.world.ledger.note(&format!("{id} of {source}, flaw {flaw:?}: {status:?}"));
        let state = match status {
            Some(201) => State::Waiting,
            Some(202) => State::Quarantined,
            _ => State::Refused,
        };
        let failed = self.debts.failed_in_a_row.entry(source).or_default();
        *failed = if state == State::Waiting { 0 } else { *failed + 1 };
        let new = Debt { source, state, arrived_ms: now_ms, since_ms: now_ms, is_dismissed: false };
        let debt = self.debts.hooks.entry(id).or_insert(new);
        if debt.state != state || debt.is_dismissed {
            *debt = new;
        }
    }

    async fn send(&mut self, source: &'static str, name: &str, flaw: Option<Flaw>) {
        self.sent += 1;
        self.post(source, format!("{name}-{}", self.sent), flaw).await;
    }

    /// Returns the ids of the source's hooks in this state, including the dismissed.
    fn ids(&self, source: &str, state: State) -> Vec<String> {
        let found =
            self.debts.hooks.iter().filter(|(_, it)| (it.source, it.state) == (source, state));
        found.map(|(id, _)| id.clone()).collect()
    }

    /// Records that the source's hooks in this state are queued, or else deleted.
    fn settle(&mut self, case: &'static str, source: &str, state: State, is_queued: bool) {
        let since_ms = self.now_ms();
        for id in self.ids(source, state) {
            self.world.ledger.count(case, &format!("{case} {id}"));
            let old = self.debts.hooks.remove(&id).unwrap();
            if is_queued {
                let debt = Debt { state: State::Waiting, since_ms, is_dismissed: false, ..old };
                self.debts.hooks.insert(id, debt);
            }
        }
    }

    /// Takes the usual step for the source's hooks in this state.
    async fn repair(&mut self, source: &'static str, state: State) {
        match state {
            State::Refused => {
                for id in self.ids(source, state) {
                    self.world.ledger.count("retried", "the provider retries");
                    self.post(source, id, None).await;
                }
            }
            State::Quarantined => {
                self.world.set_secrets(&SECRETS);
                let job = json!({"kind": "quarantine", "source_id": source});
                self.world.admin().start_job(&job).await.unwrap();
                self.settle("released", source, state, true);
                secs(5).await;
                self.world.set_secrets(&SECRETS[..1]);
            }
            State::Waiting => self.world.ledger.set_mood(source, Mood::Accepts),
            State::Dead => {
                let step = ReplayStep::of(Selection::of_source(source));
                self.world.admin().replay(step).await.unwrap();
                self.settle("replayed", source, state, true);
            }
        }
    }

    async fn purge(&mut self, source: &'static str, state: State) {
        let admin = self.world.admin();
        if state == State::Quarantined {
            admin.purge_quarantine(QuarantinePurgeStep::default()).await.unwrap();
        } else {
            let states = if state == State::Dead {
                vec![Purgeable::Dead]
            } else {
                vec![Purgeable::Pending, Purgeable::Inflight]
            };
            let only =
                Selection { source_id: Some(source.to_owned()), ..of_tenant("default", states) };
            admin.purge(only, None, false).await.unwrap();
        }
        self.settle("purged", source, state, false);
    }

    /// Dismisses the items of this state. A waiting hook may have none.
    async fn dismiss(&mut self, state: State) {
        let items = self.world.read().await;
        for item in items.iter().filter(|it| State::of(it) == Some(state) && it.hooks > 0) {
            // An earlier id may have been the kind, which covers this item too.
            let result = self.world.admin().dismiss(&item.id).await;
            self.world.ledger.count("dismissed", &format!("dismiss {}: {result:?}", item.id));
            // A success of the sink may have ended the item meanwhile.
            let ids = json!(result.ok().map(|items| items.dismissed)).to_string();
            for debt in self.debts.hooks.values_mut().filter(|it| it.state == state) {
                debt.is_dismissed |=
                    state != State::Waiting || ids.contains(&format!(":{}/", debt.source));
            }
        }
    }

    /// Waits until the list agrees with the debts, and returns it.
    async fn compare(&mut self) -> Vec<Item> {
        let (ledger, mut waited_s) = (self.world.ledger.clone(), 0);
        loop {
            secs(3).await;
            waited_s += 3;
            let items = self.world.read().await;
            for (id, outcome) in take(&mut ledger.lock().results) {
                self.debts.hooks.extend(self.delivered.remove_entry(&id));
                if outcome == Outcome::Ok {
                    self.delivered.extend(self.debts.hooks.remove_entry(&id));
                } else if let (Outcome::Permanent(_), Some(debt)) =
                    (outcome, self.debts.hooks.get_mut(&id))
                {
                    (debt.state, debt.is_dismissed) = (State::Dead, false);
                }
            }
            let wrong = self.debts.check(&items, self.now_ms());
            if wrong.is_empty() {
                let critical = items.iter().filter(|it| it.severity == Severity::Critical);
                critical
                    .filter_map(State::of)
                    .for_each(|it| _ = ledger.lock().counts.insert(it.name(), 1));
                return items;
            }
            if waited_s >= LAG_S {
                if ledger.lock().violations.is_empty() {
                    let list = items.iter().map(|it| (it.severity, &it.id, it.hooks));
                    ledger.note(&format!("at {}: {:?}", self.now_ms(), self.debts.hooks));
                    ledger.object(format!("{}: {:?}", wrong.join("; "), list.collect::<Vec<_>>()));
                }
                return items;
            }
        }
    }

    async fn traffic(&mut self, chance: &mut Chance, hooks: u64) {
        let (source, fault) = (chance.pick(&SOURCES), chance.below(10));
        match fault {
            0 => self.world.ledger.set_mood(source, Mood::Fails),
            1 => self.world.ledger.set_mood(source, Mood::Rejects),
            2 => {
                self.world.ledger.set_mood(source, Mood::Picky);
                self.send(source, "odd", None).await;
            }
            3 => {
                self.world.bench.disk.resize(2 << 20, 1 << 41);
                secs(5).await;
            }
            4 => {
                self.send(source, "hook", None).await;
                self.world.scan(source, chance).await;
            }
            _ => {}
        }
        let flaw =
            chance.pick(&[None, None, Some(Flaw::Secret), Some(Flaw::Secret), Some(Flaw::Path)]);
        let senders = chance.pick(&[1, 1, 2, 10]);
        for _ in 0..hooks {
            self.send(source, "hook", flaw.filter(|_| chance.one_in(senders))).await;
        }
        if fault == 3 {
            self.world.bench.disk.resize(1 << 40, 1 << 41);
            secs(10).await;
        }
    }

    async fn react(&mut self, chance: &mut Chance) {
        let owed: Vec<_> = self.debts.hooks.clone().into_iter().collect();
        if owed.is_empty() {
            return;
        }
        let (id, Debt { source, state, .. }) = chance.pick(&owed);
        match (chance.below(8), state) {
            (0, _) => {
                self.world.write_back().await;
                restart(&mut self.world, chance).await;
            }
            (1, _) => self.dismiss(state).await,
            (2, _) => self.repair(source, state).await,
            (3 | 4, State::Refused) => {
                self.post(source, id, chance.pick(&[None, Some(Flaw::Secret), Some(Flaw::Path)]))
                    .await;
            }
            (3, _) => self.purge(source, state).await,
            _ => {}
        }
    }
}

#[test]
fn the_list_counts_the_owed_hooks_and_is_critical_from_the_configured_number() {
    let counts = for_each_seed(async |chance| {
        let critical_from = chance.pick(&[1, 10]);
        let setup = Setup { critical_from, verifies: true, retries_forever: true, ..Setup::PLAIN };
        let debts = Debts { setup, hooks: BTreeMap::new(), failed_in_a_row: BTreeMap::new() };
        let mut run =
            Run { world: World::start(setup).await, debts, delivered: BTreeMap::new(), sent: 0 };
        // A verified hook shows the provider's network.
        for source in SOURCES {
            run.send(source, "hook", None).await;
        }
        run.compare().await;

        let (hooks, gap_s) = chance.pick(&RATES);
        for _ in 0..8 + chance.below(12) {
            run.traffic(chance, hooks).await;
            run.compare().await;
            run.world.idle(if chance.one_in(12) { 8 * 3_600 } else { gap_s }).await;
            run.compare().await;
            run.react(chance).await;
            run.compare().await;
        }
        run.world.heal();
        for state in State::ALL {
            for source in SOURCES {
                run.repair(source, state).await;
            }
        }
        for _ in 0..40 {
            if !run.debts.hooks.is_empty() {
                run.world.advance(30).await;
                run.compare().await;
            }
        }
        let mut left = run.compare().await;
        left.retain(|it| it.hooks > 0 || it.severity == Severity::Critical);
        if !left.is_empty() || !run.debts.hooks.is_empty() {
            run.world.ledger.object(format!("after the repairs: {left:?} {:?}", run.debts.hooks));
        }
        run.world
    });
    if seeds::is_full(SEEDS) {
        let actions = ["retried", "released", "replayed", "purged", "dismissed"];
        for case in actions.into_iter().chain(State::ALL.map(State::name)) {
            assert!(counts.contains_key(case), "no run had the case {case}");
        }
    }
}
