//! The sources with filters. Their first sink is ordered and is the receiver of all other sources; the second has its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ankusa_drills_check::{FilteredRequest, Outcome, Request, sink_filters};
use serde_json::{Value, json};

use super::drill::CannotInject;
use super::journal::Journal;
use super::load::SECRET;
use super::plan::{DISCARDING, LANE_HEADER, LoadPlan, SIFTING, SourcePlan};
use super::worker::Worker;

/// The receiver of the second sink, and the counts of the settled hooks.
pub(super) struct Filters {
    pub(super) journal: Arc<Journal>,
    /// Acked hooks, by their result.
    pub(super) counts: BTreeMap<&'static str, u64>,
    worker: Worker,
}

impl Filters {
    pub(super) async fn start(seed: u64) -> Result<Self, CannotInject> {
        let journal = Arc::new(Journal::new());
        let worker = Worker::start(!seed, Arc::clone(&journal)).await?;
        Ok(Self { journal, counts: BTreeMap::new(), worker })
    }

    /// Returns the configuration of both sources.
    pub(super) fn config(&self, first_url: &str) -> Value {
        let [first, second] = sink_filters();
        let ordered = json!({"by": {"header": LANE_HEADER}});
        let source = |source: SourcePlan, unmatched: &str| {
            json!({
                "tenant": source.tenant,
                "verify": {"type": "github", "secret": SECRET},
                "event_type": {"json": "type"},
                "unmatched": unmatched,
                "sinks": [
                    {"type": "http", "url": first_url, "allow_unsigned": true, "filter": first, "ordered": ordered},
                    {"type": "http", "url": self.worker.url(), "allow_unsigned": true, "filter": second},
                ],
            })
        };
        json!({"sources": {
            SIFTING.id: source(SIFTING, "archive"),
            DISCARDING.id: source(DISCARDING, "discard"),
        }})
    }

    /// Counts the acked hooks and drops the deliveries, when the main journal is settled.
    pub(super) fn settle(&mut self, plan: &LoadPlan, answers: &BTreeMap<u64, Outcome>) {
        for filtered in requests(plan, answers) {
            let name = match filtered {
                FilteredRequest { is_discarded: true, .. } => "filtered_discarded",
                FilteredRequest { selected: [false, false], .. } => "filtered_unmatched",
                FilteredRequest { .. } => "filtered_selected",
            };
            let is_acked = matches!(filtered.request.outcome, Outcome::Acked { .. });
            *self.counts.entry(name).or_default() += u64::from(is_acked);
        }
        self.journal.settle(plan);
    }
}

/// Returns the requests to the sources with filters.
pub(super) fn requests(plan: &LoadPlan, answers: &BTreeMap<u64, Outcome>) -> Vec<FilteredRequest> {
    let request = |(&number, outcome): (&u64, &Outcome)| {
        let discards = plan.source(number).id == DISCARDING.id;
        FilteredRequest::new(plan.request(number, outcome.clone()), &plan.body(number), discards)
    };
    answers.iter().filter(|(number, _)| plan.is_filtered(**number)).map(request).collect()
}

/// Hides from the general check, which expects every acked hook at the first sink, the acks of hooks that are not for it.
/// `judge_filters` checks those.
pub(super) fn hide_acks(requests: &mut [Request], filtered: &[FilteredRequest]) {
    let hidden: BTreeSet<_> =
        filtered.iter().filter(|it| !it.selected[0]).map(|it| it.request.body).collect();
    for request in requests {
        if matches!(request.outcome, Outcome::Acked { .. }) && hidden.contains(&request.body) {
            request.outcome = Outcome::Unknown;
        }
    }
}
