//! Completes the decisions for a hook with what only its request and its rows show: whether it can be copied, and whether it is
//! interactive, selected by the filters, delayed or superseded. A job and its plan both decide through [`JobDecider`].

use super::decision::{HookState, LeaveReason, ResendAction, ResendRules, SinkDecision};
use super::skipped::SkipSelection;
use crate::dispatch::RowCursor;
use crate::dispatch::rows::delay::first_attempt_ms;
use crate::dispatch::rows::series::SeriesRow;
use crate::dispatch::rows::sink_ref::is_of_sink;
use crate::history::Outcome;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::ids::Seq;
use crate::model::keys::DeliveryKey;
use crate::model::replay::SkipReason;
use crate::model::sink_binding::RowSink;
use crate::ports::KvError;
use crate::replay::search::JobSearch;
use crate::sources::{Source, SourceSet};
use crate::store::StoreHandle;

/// A hook's request, as far as it is known.
#[derive(Clone, Copy)]
pub(super) enum HookRequest<'a> {
    Read(&'a Envelope),
    /// The reason that it cannot be copied.
    Missing(SkipReason),
    /// A plan has not read it, and assumes that every sink selects it.
    Unread,
}

impl<'a> HookRequest<'a> {
    pub(super) fn of(fetched: &'a Result<Envelope, SkipReason>) -> Self {
        fetched.as_ref().map_or_else(|reason| Self::Missing(*reason), Self::Read)
    }

    pub(super) const fn envelope(self) -> Option<&'a Envelope> {
        match self {
            Self::Read(hook) => Some(hook),
            Self::Missing(_) | Self::Unread => None,
        }
    }

    /// Whether the content of a request can change the decisions for a hook of this source.
    pub(super) fn matters_to(source: &Source) -> bool {
        let selector = source.selector();
        selector.has_filters() || selector.has_interactive() || source.lanes.has_latest()
    }
}

/// One match of a job.
#[derive(Clone, Copy)]
struct JobHook<'a> {
    sources: &'a SourceSet,
    state: HookState<'a>,
    request: HookRequest<'a>,
}

/// Decides what a job does with each of its matches.
pub(super) struct JobDecider<'a> {
    pub(super) store: &'a StoreHandle,
    pub(super) rules: &'a ResendRules,
    pub(super) search: &'a JobSearch,
}

impl JobDecider<'_> {
    pub(super) async fn decide(
        &self,
        sources: &SourceSet,
        state: HookState<'_>,
        request: HookRequest<'_>,
    ) -> Result<Vec<SinkDecision>, KvError> {
        let mut decisions = match SkipSelection::of(self.search) {
            Some(skips) => skips.decide(self.store, self.rules, state).await?,
            None => self.rules.decide(state),
        };
        let is_named = self.search.names(state.entry.id);
        self.rules.check_request(&mut decisions, state, request, is_named);

        let hook = JobHook { sources, state, request };
        for decision in &mut decisions {
            if let Some(action) = self.replacement(hook, decision).await? {
                decision.action = action;
            }
        }
        Ok(decisions)
    }

    /// Returns another action if that of `decision` would not lead to an attempt.
    async fn replacement(
        &self,
        hook: JobHook<'_>,
        decision: &SinkDecision,
    ) -> Result<Option<ResendAction>, KvError> {
        let leave = ResendAction::Leave;
        let sink = &decision.sink;
        Ok(match &decision.action {
            ResendAction::Retry(_) => {
                self.is_delayed(hook, sink).await?.then(|| leave(LeaveReason::Delayed))
            }
            ResendAction::Copy(_) => {
                self.is_superseded(hook, sink)?.then(|| leave(LeaveReason::Superseded))
            }
            ResendAction::Replay { from_sink, row, .. } => {
                if self.stays_undecided(hook, from_sink, sink).await? {
                    return Ok(Some(leave(LeaveReason::Undecided)));
                }
                self.is_superseded(hook, sink)?.then(|| ResendAction::EndSuperseded {
                    from_sink: from_sink.clone(),
                    row: *row,
                })
            }
            // The sink of a skip had selected the hook, so leaving it out is a failure.
            ResendAction::Leave(LeaveReason::Filtered | LeaveReason::Undecided) => self
                .search
                .criteria
                .skipped
                .then(|| leave(LeaveReason::Skipped(SkipReason::NoSink))),
            ResendAction::Leave(_) | ResendAction::EndSuperseded { .. } => None,
        })
    }

    /// A job ends the delay only of a hook that it names. A search also finds the hook that has only just arrived, which must
    /// not outrun what it waits for.
    async fn is_delayed(&self, hook: JobHook<'_>, sink_id: &str) -> Result<bool, KvError> {
        let HookState { entry, .. } = hook.state;
        let deliveries = hook.state.deliveries_to(sink_id);
        let is_unattempted = deliveries.iter().any(|own| own.outcome == Outcome::Pending);
        if !is_unattempted || self.search.names(entry.id) || !hook.state.can_receive(sink_id) {
            return Ok(false);
        }

        let delay_ms = hook.state.sink(sink_id).and_then(|sink| sink.sink.policy().delay_ms);
        let rows = self.rows_of(hook, sink_id).await?;
        let mut ends =
            rows.iter().filter_map(|row| first_attempt_ms(delay_ms, row, entry.id.at_ms()));
        Ok(ends.any(|end_ms| self.rules.now_ms < end_ms))
    }

    /// Whether no filter has selected the dead letter of `from_sink`, and that of `to_sink` does not either.
    async fn stays_undecided(
        &self,
        hook: JobHook<'_>,
        from_sink: &str,
        to_sink: &str,
    ) -> Result<bool, KvError> {
        let Some((sink, request)) = hook.state.sink(to_sink).zip(hook.request.envelope()) else {
            return Ok(false);
        };
        if sink.source.selector().select(request).is_sure_of(sink.index) {
            return Ok(false);
        }
        Ok(self.rows_of(hook, from_sink).await?.iter().any(|row| row.is_undecided))
    }

    /// Reads the sink's rows in the queue.
    async fn rows_of(&self, hook: JobHook<'_>, sink_id: &str) -> Result<Vec<DeliveryRow>, KvError> {
        let JobHook { sources, state, .. } = hook;
        let mut rows = Vec::new();
        for delivery in state.deliveries_to(sink_id).into_iter().filter(|own| own.is_queued()) {
            let cursor = RowCursor::of_hook(Seq(delivery.seq));
            let (of_hook, _) =
                self.store.read_live(move |store| cursor.read_past_damage(store)).await?;
            for (key, row) in of_hook {
                if is_of_sink(sources, &state.source.id, RowSink::of(key.sink, &row), sink_id) {
                    rows.push(row);
                }
            }
        }
        Ok(rows)
    }

    /// A job runs an interactive hook that it names, but it never rolls back a sink with `latest`.
    pub(super) fn is_by_hand(&self, state: HookState<'_>, request: HookRequest<'_>) -> bool {
        self.search.names(state.entry.id)
            && request.envelope().is_some_and(|hook| state.source.interactive_sink(hook).is_some())
    }

    /// Whether Dispatch would supersede a delivery that the job queues now.
    fn is_superseded(&self, hook: JobHook<'_>, sink_id: &str) -> Result<bool, KvError> {
        let JobHook { state, request, .. } = hook;
        if self.is_by_hand(state, request) {
            return Ok(false);
        }
        let Some((sink, hook)) = state.sink(sink_id).zip(request.envelope()) else {
            return Ok(false);
        };
        let ResendRules { replay_id, now_ms, .. } = *self.rules;

        // The seq only breaks ties, and a copy would have the newest.
        let key = DeliveryKey { seq: Seq(u64::MAX), sink: 0 };
        let row = DeliveryRow::pending("", &hook.source_id, 0, now_ms);
        let row = DeliveryRow { replay: Some(replay_id.to_string()), ..row };
        let Some(queued) = SeriesRow::of(sink, key, &row, hook) else { return Ok(false) };
        Ok(queued.successor(self.store, now_ms)?.is_some())
    }
}

impl ResendRules {
    /// Leaves out the sinks that must not get this request. An interactive hook is sent only if the resend `names_hook`.
    pub(super) fn check_request(
        &self,
        decisions: &mut [SinkDecision],
        state: HookState<'_>,
        request: HookRequest<'_>,
        names_hook: bool,
    ) {
        let source = state.source;
        let hook = request.envelope();
        let interactive = hook.and_then(|hook| source.interactive_sink(hook));
        let selection = hook.map(|hook| source.selector().select(hook)).unwrap_or_default();

        for decision in decisions {
            let sink = &decision.sink;
            let index = state.sink(sink).filter(|_| state.can_receive(sink)).map(|sink| sink.index);
            let is_withheld = index.is_some() && index == interactive && !names_hook;
            let why = match (&decision.action, request) {
                (ResendAction::Replay { .. } | ResendAction::Copy(_), _) if is_withheld => {
                    Some(LeaveReason::Interactive)
                }
                (ResendAction::Copy(_), HookRequest::Missing(reason)) => {
                    Some(LeaveReason::Skipped(reason))
                }
                (ResendAction::Copy(_), _) => self.check_copy(&selection, index),
                (ResendAction::Replay { from_sink, .. }, _) => {
                    let is_inherited = from_sink != sink && self.to_sink.is_none();
                    let is_selected = index.is_none_or(|index| selection.is_sure_of(index));
                    (is_inherited && !is_selected).then_some(LeaveReason::Undecided)
                }
                (_, _) => None,
            };
            if let Some(why) = why {
                decision.action = ResendAction::Leave(why);
            }
        }
    }

    /// Returns the reason that the sink at `index` gets no copy. A sink without an index is gone or disabled.
    fn check_copy(&self, selection: &Selection, index: Option<usize>) -> Option<LeaveReason> {
        match index.filter(|index| selection.contains(*index)) {
            Some(index) => {
                (self.is_job && selection.is_undecided_for(index)).then_some(LeaveReason::Undecided)
            }
            None if self.named_sink().is_some() => Some(LeaveReason::Skipped(SkipReason::NoSink)),
            None => Some(LeaveReason::Filtered),
        }
    }
}
