//! The hooks that the node owes, and the check of the attention list against them. The entries come only from the providers'
//! responses, the workers' results and the operator's actions.

use std::collections::BTreeMap;

use ankusa_actors::health::{Item, Severity};

use super::world::{SOURCES, Setup};

/// A hook whose age is this close to the delivery target may count as overdue or not.
const MARGIN_MS: u64 = 15_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Refused,
    Quarantined,
    Waiting,
    Dead,
}

impl State {
    pub const ALL: [Self; 4] = [Self::Refused, Self::Quarantined, Self::Waiting, Self::Dead];

    /// Returns the state of the hooks that an item of this kind counts.
    pub fn of(item: &Item) -> Option<Self> {
        match item.kind.as_str() {
            "source_accepting_none" | "source_rejecting" | "path_rejecting" => Some(Self::Refused),
            "quarantined_hooks" => Some(Self::Quarantined),
            "sinks_late" | "sinks_stalled" | "sinks_failing" | "sinks_unpolled" => {
                Some(Self::Waiting)
            }
            "dead_letters" => Some(Self::Dead),
            _ => None,
        }
    }

    pub const fn name(self) -> &'static str {
        ["refused", "quarantined", "waiting", "dead"][self as usize]
    }

    /// Whether the hook counts for its sink, and not for its source.
    const fn is_accepted(self) -> bool {
        matches!(self, Self::Waiting | Self::Dead)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Debt {
    pub source: &'static str,
    pub state: State,
    pub arrived_ms: u64,
    /// The time of the arrival, or of a later release or replay.
    pub since_ms: u64,
    pub is_dismissed: bool,
}

fn names_sink(item: &Item, source: &str) -> bool {
    item.detail.contains(&format!("{source} → "))
}

pub struct Debts {
    pub setup: Setup,
    /// By event id.
    pub hooks: BTreeMap<String, Debt>,
    /// The number of each source's failed requests since its last accepted hook.
    pub failed_in_a_row: BTreeMap<&'static str, u64>,
}

impl Debts {
    fn count(&self, selects: impl Fn(&Debt) -> bool) -> u64 {
        self.hooks.values().filter(|it| !it.is_dismissed && selects(it)).count() as u64
    }

    /// Returns the ways in which the list contradicts the debts.
    pub fn check(&self, items: &[Item], now_ms: u64) -> Vec<String> {
        let due_ms = now_ms - self.setup.late_after_s * 1_000;
        let is_overdue = |it: &Debt| it.since_ms < due_ms - MARGIN_MS;
        let may_be_overdue = |it: &Debt| it.arrived_ms < due_ms + MARGIN_MS;
        let mut wrong = Vec::new();
        for state in State::ALL {
            let items = items.iter().filter(|it| State::of(it) == Some(state));
            let listed: u64 = items.clone().map(|it| it.hooks).sum();
            // A backlog needs no item until one of its hooks is late.
            let owed = |is_late: &dyn Fn(&Debt) -> bool| -> u64 {
                let of_source = |source| {
                    let is_here = |it: &Debt| (it.source, it.state) == (source, state);
                    let is_listed = state != State::Waiting
                        || self.count(|it| is_here(it) && is_late(it)) > 0
                        || items.clone().any(|it| names_sink(it, source));
                    self.count(|it| is_listed && is_here(it))
                };
                SOURCES.map(of_source).iter().sum()
            };
            let owed = owed(&is_overdue)..=owed(&may_be_overdue);
            if !owed.contains(&listed) {
                wrong.push(format!(
                    "{owed:?} hooks are {}, and the list has {listed}",
                    state.name()
                ));
            }
        }
        for (is_accepted, subject) in [(false, "source"), (true, "sink")] {
            let (mut must_page, mut may_page) = (false, false);
            for source in SOURCES {
                let count = |selects: &dyn Fn(&Debt) -> bool| {
                    self.count(|it| {
                        (it.source, it.state.is_accepted()) == (source, is_accepted) && selects(it)
                    })
                };
                let pages_early = if is_accepted {
                    // The released limit on dead letters includes the dismissed.
                    let dead = self
                        .hooks
                        .values()
                        .filter(|it| (it.source, it.state) == (source, State::Dead));
                    count(&|it| it.state == State::Waiting && may_be_overdue(it)) > 0
                        || (dead.count() >= 10 && count(&|it| it.state == State::Dead) > 0)
                } else {
                    self.failed_in_a_row.get(source) >= Some(&3) && count(&|_| true) > 0
                };
                must_page |= count(&is_overdue) >= self.setup.critical_from;
                may_page |= count(&may_be_overdue) >= self.setup.critical_from || pages_early;
            }
            let pages = items.iter().any(|it| {
                it.severity == Severity::Critical
                    && State::of(it).map(State::is_accepted) == Some(is_accepted)
            });
            match (pages, must_page, may_page) {
                (false, true, _) => wrong.push(format!("a {subject} must be critical")),
                (true, _, false) => wrong.push(format!("no {subject} may be critical")),
                _ => {}
            }
        }
        let others = items.iter().filter(|it| State::of(it).is_none() && it.hooks > 0);
        wrong.extend(others.map(|it| format!("{} counts hooks again", it.id)));
        wrong
    }
}
