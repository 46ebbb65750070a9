//! The part of a hook that a search refers to: its deliveries to one sink, or to all.

use std::collections::BTreeMap;
use std::iter::once;
use std::ops::RangeInclusive;

use smallvec::SmallVec;

use super::{AttemptEntry, DeliveryEntry, HistoryEntry, HistoryQuery, Outcome};
use crate::dispatch::rows::sink_ref::SinkRef;
use crate::sources::SourceSet;

#[derive(Clone, Copy)]
pub(super) struct HookPart<'a> {
    pub(super) hook: &'a HistoryEntry,
    /// `None` for all sinks.
    pub(super) sink: Option<&'a str>,
}

impl HistoryEntry {
    pub(super) const fn whole(&self) -> HookPart<'_> {
        HookPart { hook: self, sink: None }
    }

    /// Applies the sink, the outcome and the statuses of a search.
    pub(crate) fn has_deliveries(&self, query: &HistoryQuery, sources: &SourceSet) -> bool {
        self.selected_part(query, sources).is_some()
    }

    /// Returns the part that has the sink, the outcome and the statuses of `query`. Every search, count and job selects by
    /// this function.
    pub(super) fn selected_part<'a>(
        &'a self,
        query: &'a HistoryQuery,
        sources: &'a SourceSet,
    ) -> Option<HookPart<'a>> {
        // As in the queue, a position also selects the sink that has it now, and has a name.
        let name_at_position = || {
            let position = query.sink.as_deref().filter(|id| id.contains(':'))?;
            let source = sources.sources.get(&self.source_id)?;
            SinkRef::all(source).find(|sink| sink.matches(position))?.sink.name()
        };
        let if_matching =
            |sink| Some(HookPart { hook: self, sink }).filter(|part| part.matches(query));
        if_matching(query.sink.as_deref()).or_else(|| if_matching(Some(name_at_position()?)))
    }
}

impl<'a> HookPart<'a> {
    /// Applies the outcome and the statuses of a search.
    pub(super) fn matches(self, query: &HistoryQuery) -> bool {
        let Self { hook, sink } = self;
        let has_outcome = match (sink, query.outcome) {
            (None, None) => true,
            // A delivery in the queue still needs an attempt or an operator, whatever has become of a copy.
            (_, Some(wanted)) if query.wants_unfinished() => {
                self.deliveries().any(|delivery| delivery.outcome == wanted)
            }
            // These two describe the whole hook. For any other outcome, one sink suffices.
            (None, Some(wanted @ (Outcome::Filtered | Outcome::Delivered))) => {
                hook.outcome == wanted
            }
            (None, Some(wanted)) if hook.outcome == wanted => true,
            (_, Some(wanted)) => self.sink_outcomes().any(|outcome| outcome == wanted),
            (Some(id), None) => {
                self.sink_outcomes().any(|outcome| outcome != Outcome::Filtered)
                    || hook.deliveries.iter().any(|delivery| delivery.has_left(id))
            }
        };
        has_outcome && query.statuses.as_ref().is_none_or(|statuses| self.has_status(statuses))
    }

    /// It is unknown for a sink whose delivery a replay has sent to another.
    pub(super) fn outcome(self) -> Outcome {
        match self.sink {
            Some(_) => self.sink_outcomes().max().unwrap_or(Outcome::Unknown),
            None => self.hook.outcome,
        }
    }

    /// Splits it into one part for each sink that has or had a delivery.
    pub(super) fn of_each_sink(self) -> impl Iterator<Item = Self> {
        let mut ids = SmallVec::<&str, 4>::new();
        for id in self.hook.deliveries.iter().flat_map(DeliveryEntry::sink_ids) {
            if self.sink.is_none_or(|own| own == id) && !ids.contains(&id) {
                ids.push(id);
            }
        }
        ids.into_iter().map(move |id| Self { sink: Some(id), ..self })
    }

    pub(super) fn attempts(self) -> impl Iterator<Item = &'a AttemptEntry> {
        self.hook.deliveries.iter().flat_map(move |delivery| {
            let attempts = delivery.attempts.iter();
            attempts
                .filter(move |attempt| delivery.goes_to(self.sink, attempt.replayed_to.as_deref()))
        })
    }

    /// The outcome for each sink. A success replaces the deliveries before it. Of the unsuccessful ones that remain, a dead
    /// one decides, or else the latest.
    pub(super) fn sink_outcomes(self) -> impl Iterator<Item = Outcome> {
        let mut sinks = BTreeMap::new();
        for delivery in self.deliveries() {
            let first = SinkOutcome { outcome: delivery.outcome, delivered_at: None };
            sinks.entry((&delivery.sink, &delivery.among)).or_insert(first).add(delivery);
        }
        sinks.into_values().map(|sink| sink.outcome)
    }

    fn deliveries(self) -> impl Iterator<Item = &'a DeliveryEntry> {
        let all = self.hook.deliveries.iter();
        all.filter(move |delivery| delivery.goes_to(self.sink, delivery.replayed_to.as_deref()))
    }

    fn has_status(self, statuses: &RangeInclusive<u16>) -> bool {
        self.attempts()
            .any(|attempt| attempt.status.is_some_and(|status| statuses.contains(&status)))
    }
}

impl DeliveryEntry {
    /// The ids of its own sink and of those that replays have chosen, with repeats.
    fn sink_ids(&self) -> impl Iterator<Item = &str> {
        let earlier = self.attempts.iter().filter_map(|attempt| attempt.replayed_to.as_deref());
        once(self.sink.as_str()).chain(earlier).chain(self.replayed_to.as_deref())
    }

    /// Whether it was for the sink `id` before a replay chose another.
    fn has_left(&self, id: &str) -> bool {
        (self.sink == id && self.replayed_to.is_some())
            || self.attempts.iter().any(|attempt| attempt.replayed_to.as_deref() == Some(id))
    }

    /// Whether `wanted` is `None`, or the sink that a replay has chosen, or else this delivery's own sink.
    fn goes_to(&self, wanted: Option<&str>, replayed_to: Option<&str>) -> bool {
        wanted.is_none_or(|id| id == replayed_to.unwrap_or(&self.sink))
    }
}

/// The combined outcome of a hook's deliveries to one sink.
struct SinkOutcome {
    outcome: Outcome,
    /// The end of the latest success.
    delivered_at: Option<u64>,
}

impl SinkOutcome {
    fn add(&mut self, delivery: &DeliveryEntry) {
        if delivery.has_succeeded() {
            self.outcome = delivery.outcome;
            self.delivered_at = self.delivered_at.max(delivery.ended_at);
            return;
        }

        // A copy that was superseded changes nothing about an earlier delivery.
        let has_succeeded = matches!(self.outcome, Outcome::Delivered | Outcome::Skipped);
        if delivery.outcome == Outcome::Superseded && has_succeeded {
            return;
        }

        // The dead letter of an earlier copy can be replayed after this copy has failed.
        let is_replaced = match (delivery.attempts.last(), self.delivered_at) {
            (Some(last), Some(delivered_at)) => last.at < delivered_at,
            (None, _) | (_, None) => false,
        };
        if self.outcome != Outcome::Dead && !is_replaced {
            self.outcome = delivery.outcome;
        }
    }
}
