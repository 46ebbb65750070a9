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
    mismatched: Family<Counter>,
    unparsed: Family<Counter>,
}

impl FilterFamilies {
    pub(super) fn new(to: &mut Registrar) -> Self {
        Self {
            selected: to.counters(
                "ankusa_filter_selected",
                "New hooks selected for the sink, in a source that has filters. Replays are not \
                 counted",
            ),
            unmatched: to.counters(
                "ankusa_filter_unmatched",
                "New hooks that no durable sink selected: `archived` or `discarded`",
            ),
            undecided: to.counters(
                "ankusa_filter_undecided",
                "Hooks that become a dead letter of a sink because its filter cannot parse their body",
            ),
            mismatched: to.counters(
                "ankusa_filter_mismatched",
                "Hooks whose shape does not fit a path in the sink's filter",
            ),
            unparsed: to.counters(
                "ankusa_filter_unparsed",
                "Hooks that the sink's filter cannot read, and that become its dead letters",
            ),
        }
    }

    pub(super) fn forget(&self, source_id: &str) {
        for family in
            [&self.selected, &self.unmatched, &self.undecided, &self.mismatched, &self.unparsed]
        {
            family.forget("source_id", source_id);
        }
    }
}

/// The series of one source's filters. Only the first hook of each takes a lock or allocates.
#[derive(Debug, Default)]
pub(super) struct FilterSeries {
    selected: SinkCounters,
    mismatched: SinkCounters,
    unparsed: SinkCounters,
    archived: OnceLock<Counter>,
    discarded: OnceLock<Counter>,
    undecided: OnceLock<Counter>,
}

/// The series of one family and one source, by sink id.
#[derive(Debug, Default)]
struct SinkCounters(ArcSwap<BTreeMap<String, Counter>>);

impl SinkCounters {
    fn count(&self, family: &Family<Counter>, source_id: &str, sink: &str) {
        if let Some(counter) = self.0.load().get(sink) {
            counter.inc();
            return;
        }

        let counter = family.of([("source_id", source_id), ("sink_id", sink)]);
        counter.inc();
        self.0.rcu(|before| {
            let mut sinks = BTreeMap::clone(before);
            sinks.insert(sink.to_owned(), counter.clone());
            sinks
        });
    }

    fn retain(&self, family: &Family<Counter>, source_id: &str, has_sink: impl Fn(&str) -> bool) {
        for gone in self.0.load().keys().filter(|sink| !has_sink(sink)) {
            family.forget_one([("source_id", source_id), ("sink_id", gone)]);
            self.0.rcu(|before| {
                let mut sinks = BTreeMap::clone(before);
                sinks.remove(gone);
                sinks
            });
        }
    }
}

impl FilterSeries {
    pub(super) fn selected(&self, families: &FilterFamilies, source_id: &str, sink: &str) {
        self.selected.count(&families.selected, source_id, sink);
    }

    pub(super) fn problem(
        &self,
        families: &FilterFamilies,
        source_id: &str,
        sink: &str,
        is_mismatch: bool,
    ) {
        if is_mismatch {
            self.mismatched.count(&families.mismatched, source_id, sink);
        } else {
            self.unparsed.count(&families.unparsed, source_id, sink);
        }
    }

    pub(super) fn unmatched(&self, families: &FilterFamilies, source_id: &str, is_discarded: bool) {
        let create = |action| families.unmatched.of([("source_id", source_id), ("action", action)]);
        let counter = if is_discarded {
            self.discarded.get_or_init(|| create("discarded"))
        } else {
            self.archived.get_or_init(|| create("archived"))
        };
        counter.inc();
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
        self.selected.retain(&families.selected, source_id, &has_sink);
        self.mismatched.retain(&families.mismatched, source_id, &has_sink);
        self.unparsed.retain(&families.unparsed, source_id, &has_sink);
    }
}
