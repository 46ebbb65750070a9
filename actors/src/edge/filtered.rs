//! The response to a hook of a source with filters, and the counts of their results.

use std::borrow::Cow;

use super::answer::Answer;
use super::ingest::{Decision, Ingest};
use super::limited::Unverified;
use super::report::TracedHook;
use crate::dispatch::SinkRef;
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::verify::Reason;
use crate::ports::{Event, FilterEvent, HookStep, IngestOutcome};
use crate::sources::Source;
use crate::tallies::requests::HookCount;

impl Ingest {
    /// Applies the filters to a new hook. Only a hook of the provider shows that a path fits: a forgery or a test can have any shape.
    pub(super) fn select(
        &self,
        source: &Source,
        hook: &Envelope,
        is_of_provider: bool,
    ) -> Selection {
        let tallies = self.sources.tallies();
        let selection = source.select_tallied(tallies, hook);
        if !is_of_provider {
            return selection;
        }

        for &(_sink, path) in selection.first_fits() {
            tallies.fits.update(&source.id, |fits| {
                tallies.sources.update(&source.id, |tally| {
                    fits.fit(source.selector(), path, tally);
                    true
                });
                true
            });
            // The response does not wait for the write: a node that forgets a fit only keeps more hooks.
            tallies.save_now.notify_one();
        }
        selection
    }

    /// Returns the response to a new hook that no sink selects, and that its source discards. It consumes no token.
    pub(super) fn discarded(
        &self,
        source: &Source,
        hook: &Envelope,
        selection: &Selection,
        flagged: Option<&Unverified>,
    ) -> Decision {
        let failure = flagged.map(|flagged| flagged.reason);
        self.accepted(source, &self.traced(source, hook), selection, false, failure)
    }

    /// Returns the response to a new hook that is stored or published. `is_kept` is false if nothing durable has it.
    pub(super) fn accepted(
        &self,
        source: &Source,
        hook: &TracedHook,
        selection: &Selection,
        is_kept: bool,
        failure: Option<Reason>,
    ) -> Decision {
        let id = hook.id;
        self.trace(HookStep::Accepted, source, hook, failure);
        if source.selector().has_filters() {
            self.count_filter_results(source, selection, id.at_ms());
        }

        let outcome = if is_kept { IngestOutcome::Committed } else { IngestOutcome::Discarded };
        let answer =
            if selection.is_missed() { Answer::filtered(id) } else { Answer::accepted(id) };
        Decision::new(outcome, answer)
    }

    fn count_filter_results(&self, source: &Source, selection: &Selection, at_ms: u64) {
        let sink_ids: Vec<_> = SinkRef::all(source)
            .filter(|sink| selection.contains(sink.index))
            .map(|sink| match sink.sink.name() {
                Some(name) => Cow::Borrowed(name),
                None => Cow::Owned(sink.id()),
            })
            .collect();
        self.count_selection(source, selection, &sink_ids, at_ms);

        let source_id = &source.id;
        let emit = |event| self.events.emit(&Event::Filter(event));
        for sink in &sink_ids {
            emit(FilterEvent::Selected { source_id, sink });
        }
        if selection.is_matched() {
            emit(FilterEvent::Matched { source_id });
        }
        if selection.is_missed() && !selection.is_dead_letter() {
            emit(FilterEvent::Unmatched { source_id, is_discarded: selection.is_discarded() });
        }
        if selection.is_undecided() {
            emit(FilterEvent::Undecided { source_id });
        }

        self.count_problems(source, selection);
    }

    /// Records the sinks that miss a hook of direct mode.
    pub(super) fn count_misfiltered(&self, source: &Source, selection: &Selection, at_ms: u64) {
        for sink_id in source.misfiltered(selection) {
            self.sources.tallies().sources.update(&source.id, |tally| {
                tally.misfiltered.entry(sink_id).or_default().add(HookCount::at(at_ms));
                true
            });
        }
    }

    /// Reports each problem that a filter had with this hook to the metrics and the health.
    pub(super) fn count_problems(&self, source: &Source, selection: &Selection) {
        let source_id = &source.id;
        let tallies = self.sources.tallies();
        for problem in selection.problems() {
            let Some(sink) = SinkRef::all(source).nth(problem.sink) else { continue };
            let sink = &sink.id();
            let is_mismatch = problem.is_mismatch;
            self.events.emit(&Event::Filter(FilterEvent::Problem { source_id, sink, is_mismatch }));

            let fingerprint = source.selector().sink_fingerprint(problem.sink).unwrap_or(0);
            let add_to_tally = || {
                tallies.sources.update(source_id, |tally| {
                    tally.filter_problems.entry(sink.clone()).or_default().add(fingerprint, problem)
                });
            };
            match problem.path {
                None => add_to_tally(),
                Some(path) => tallies.fits.update(source_id, |fits| {
                    // The path may have fitted another hook meanwhile.
                    if fits.fitted.contains(&path) {
                        return false;
                    }
                    add_to_tally();
                    fits.mismatch(sink, path, &problem.advice)
                }),
            }
        }
    }
}
