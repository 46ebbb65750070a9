//! The health's part in notifications: the item of a failing URL, and the state of each entry, also of those that the list only counts.

use std::collections::{BTreeMap, BTreeSet};

use super::findings::{CAUSE, Finder, Finding, Findings, Severity, Subject};
use super::{Health, Kind};
use crate::store::losses::LossKey;

/// Doubtful requests are a further problem at this number, and at each doubling of it.
const MANY_DOUBTFUL_REQUESTS: u64 = 10;

/// The kind of the rows that have the time of an entry's last dismissal. No finding uses them, so the monitor deletes them.
const ENTRY: &str = "v1:entry";

/// Returns the key under which a dismissal of this finding marks its entry.
pub(crate) fn entry_dismissal(finding: &Finding) -> LossKey {
    LossKey::new(&finding.key.source_id, ENTRY, &finding.dependency_name)
}

impl Health {
    /// Returns the time of the last recent dismissal in each entry, by its `thing`.
    pub(crate) fn dismissed_entries(&self) -> BTreeMap<String, u64> {
        let mut times_ms = BTreeMap::<_, u64>::new();
        for (key, dismissal) in self.dismissals.iter().filter(|(key, _)| key.kind == ENTRY) {
            let at_ms = times_ms.entry(key.name.clone()).or_default();
            *at_ms = dismissal.at_ms.max(*at_ms);
        }
        times_ms
    }
}

/// A failing URL is only a warning. Its service is what would page, and no hook depends on it.
pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    for (key, error) in &health.reports.notifier.failures {
        finder
            .add(Kind::NotifyFailing, Severity::Warning, Subject::Part(key))
            .title(format!("Requests to {key} are failing"))
            .detail(format!("The last error was: {error}"));
    }
}

/// The kind of an item, and the cause that it names, if any.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Problem {
    pub(crate) kind: Kind,
    pub(crate) cause: Option<String>,
    pub(crate) doubtful: Option<DoubtfulRequests>,
}

/// Requests that may be a scanner's. Their entry can stay open for weeks, and must not hide a provider that begins to fail.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DoubtfulRequests {
    pub(crate) item_id: String,
    /// It is 0 below [`MANY_DOUBTFUL_REQUESTS`], and grows with each doubling.
    pub(crate) magnitude: u32,
}

impl Problem {
    fn of(finding: &Finding) -> Self {
        let cause = finding.notes.iter().find(|note| note.label == CAUSE);
        let doublings = (finding.doubtful_requests / MANY_DOUBTFUL_REQUESTS).checked_ilog2();
        let doubtful = (finding.doubtful_requests > 0).then(|| DoubtfulRequests {
            item_id: finding.id(),
            magnitude: doublings.map_or(0, |doublings| doublings + 1),
        });
        Self { kind: finding.kind, cause: cause.map(|note| note.text.clone()), doubtful }
    }

    /// The part that stays the same when the cause or the magnitude changes.
    pub(crate) fn subject(&self) -> (Kind, Option<&str>) {
        (self.kind, self.doubtful.as_ref().map(|requests| requests.item_id.as_str()))
    }
}

/// The severity of a dependency's most serious findings, and their problems.
#[derive(Clone, Debug)]
pub(crate) struct DependencyState {
    pub(crate) severity: Severity,
    pub(crate) problems: BTreeSet<Problem>,
}

impl Findings {
    /// Returns the state of each incident by its `thing`, however many there are.
    pub(crate) fn dependency_states(&self) -> BTreeMap<String, DependencyState> {
        let mut findings: Vec<_> = self.open.iter().collect();
        findings.sort_by_key(|finding| finding.severity);

        let mut states = BTreeMap::new();
        for finding in findings {
            let state = states.entry(finding.dependency_name.clone()).or_insert_with(|| {
                DependencyState { severity: finding.severity, problems: BTreeSet::new() }
            });
            if state.severity == finding.severity {
                state.problems.insert(Problem::of(finding));
            }
        }
        states
    }
}
