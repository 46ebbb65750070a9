//! The results of filters. A series is created by its first hook, so a source without filters has none.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use arc_swap::ArcSwap;
use prometheus_client::metrics::counter::Counter;

use super::Registrar;
use super::series::Family;

#[derive(Debug)]
pub(super) struct FilterFamilies {
    selected: Family<Counter>,
    unmatched: Family<Counter>,
    undecided: Family<Counter>,
}

impl FilterFamilies {
    pub(super) fn new(to: &mut Registrar) -> Self {
        Self {
            selected: to.counters(
                "ankusa_filter_selected",
                "Hooks selected for the sink, in a source that has filters",
            ),
            unmatched: to
                .counters("ankusa_filter_unmatched", "Hooks that no durable sink selected"),
            undecided: to.counters(
                "ankusa_filter_undecided",
                "Hooks selected for a sink only because their body cannot be parsed",
            ),
        }
    }

    pub(super) fn forget(&self, source_id: &str) {
        for family in [&self.selected, &self.unmatched, &self.undecided] {
            family.forget("source_id", source_id);
        }
    }
}

/// The series of one source's filters. Only the first hook of each takes a lock or allocates.
#[derive(Debug, Default)]
pub(super) struct FilterSeries {
    /// By sink id.
    selected: ArcSwap<BTreeMap<String, Counter>>,
    archived: OnceLock<Counter>,
    discarded: OnceLock<Counter>,
    undecided: OnceLock<Counter>,
}

impl FilterSeries {
    pub(super) fn selected(&self, families: &FilterFamilies, source_id: &str, sink: &str) {
        if let Some(counter) = self.selected.load().get(sink) {
            counter.inc();
            return;
        }
        let counter = families.selected.of([("source_id", source_id), ("sink_id", sink)]);
        counter.inc();
        self.selected.rcu(|before| {
            let mut sinks = BTreeMap::clone(before);
            sinks.insert(sink.to_owned(), counter.clone());
            sinks
        });
    }

    pub(super) fn unmatched(&self, families: &FilterFamilies, source_id: &str, is_discarded: bool) {
        let (count, action) = if is_discarded {
            (&self.discarded, "discarded")
        } else {
            (&self.archived, "archived")
        };
        count
            .get_or_init(|| families.unmatched.of([("source_id", source_id), ("action", action)]))
            .inc();
    }

    pub(super) fn undecided(&self, families: &FilterFamilies, source_id: &str) {
        self.undecided.get_or_init(|| families.undecided.of([("source_id", source_id)])).inc();
    }

    /// Drops the series of the sinks that the source no longer has.
    pub(super) fn retain(
        &self,
        families: &FilterFamilies,
        source_id: &str,
        has_sink: impl Fn(&str) -> bool,
    ) {
        for gone in self.selected.load().keys().filter(|sink| !has_sink(sink)) {
            families.selected.forget_one([("source_id", source_id), ("sink_id", gone)]);
            self.selected.rcu(|before| {
                let mut sinks = BTreeMap::clone(before);
                sinks.remove(gone);
                sinks
            });
        }
    }
}
