//! Decides what a resend does at each sink of a hook: retry its waiting delivery now, else replay its dead letter, else
//! send a copy. A sink can take over the dead letter of another, if it is `to_sink` or the only successor of a removed sink.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::dispatch::{Pauses, SinkRef};
use crate::history::{DeliveryEntry, HistoryEntry, HistoryQuery, Outcome};
use crate::model::ids::HookId;
use crate::model::keys::DeliveryKey;
use crate::model::reason::{INTERACTIVE, ReasonClass};
use crate::model::replay::SkipReason;
use crate::model::reply::ONLY_BY_ID;
use crate::sources::Source;

/// A delivery whose end is further in the future than this ended before the clock was set back, and so before the search.
const MAX_CLOCK_STEP_MS: u64 = 5_000;

/// Two resends "at once" never start at the same instant, and a handler can finish between them. So a retry or a resend
/// that has succeeded this recently before a request counts as the result of that request.
const SAME_RESEND_MS: u64 = 2_000;

/// The sink of a delivery whose source was unknown. It is meant for every sink that selects the hook.
pub(super) const EVERY_SINK: &str = "*";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ResendAction {
    /// Attempt this waiting delivery of the sink now.
    Retry(DeliveryKey),
    /// Replay this dead letter of `from_sink`.
    Replay {
        from_sink: String,
        row: DeliveryKey,
        /// The sink takes over the dead letter of another, although it has the hook.
        is_repeat: bool,
    },
    /// Replay this dead letter only so that Dispatch ends it, because a newer hook has superseded it.
    EndSuperseded {
        from_sink: String,
        row: DeliveryKey,
    },
    Copy(CopyReason),
    Leave(LeaveReason),
}

/// What is known of a sink that gets a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyReason {
    /// A limit has deleted its dead letter, the store cannot read the dead letter's hook, or it lacks a skipped delivery.
    Lost,
    /// Its queue has deleted the hook, which the queue's owner accepts.
    Expired,
    /// It has the hook, or may have it.
    Repeat,
    /// It never had a delivery of the hook.
    Unselected,
}

/// The reason that a sink gets nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaveReason {
    /// An interrupted step of this job has queued the hook.
    SentByThisJob,
    /// The sink has got the hook since the search, or from a job that this one repeats.
    AlreadySent,
    /// The request is for pending deliveries, and this one has failed its first attempt since the search.
    NowRetrying,
    /// The sink has the hook or may have it, and the request is only for the sinks that lack it, or another sink does.
    Delivered,
    /// The sink does not select the hook, and the request does not name that sink.
    Filtered,
    /// The sink's filter cannot decide the hook, or does not select a dead letter that it has never selected.
    Undecided,
    /// An operator has cancelled the delivery since the search, or before a job that does not select purged hooks.
    Purged,
    Erased,
    /// The delivery waits for the end of a pause.
    Paused,
    /// The delivery waits for the end of its sink's delay.
    Delayed,
    /// The delivery that the sink is to take over is not a dead letter yet.
    WaitsForOtherSink,
    Interactive,
    /// A newer hook has replaced it, at a sink with `latest`.
    Superseded,
    Skipped(SkipReason),
}

impl LeaveReason {
    /// The name in responses.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::SentByThisJob | Self::AlreadySent => "already_sent",
            Self::NowRetrying => Outcome::Retrying.as_str(),
            Self::Delivered => "delivered",
            Self::Filtered => "filtered",
            Self::Purged => "purged",
            Self::Erased => Outcome::Erased.as_str(),
            Self::Undecided => ReasonClass::Filter.as_str(),
            Self::Paused => "paused",
            Self::Delayed => "delayed",
            Self::WaitsForOtherSink => "waits_for_other_sink",
            Self::Interactive => INTERACTIVE,
            Self::Superseded => Outcome::Superseded.as_str(),
            Self::Skipped(reason) => reason.as_str(),
        }
    }

    pub(super) const fn explanation(self) -> &'static str {
        match self {
            Self::SentByThisJob | Self::AlreadySent => "the sink has just received the hook",
            Self::NowRetrying => "the delivery has just failed, and waits for its retry",
            Self::Delivered => {
                "the sink has the hook, or may have it, or its delivery was cancelled; --sink without --undelivered sends it a copy"
            }
            Self::Filtered => "the sink does not select the hook",
            Self::Undecided => "the sink's filter cannot decide the hook, or does not select it",
            Self::Purged => "an operator has just purged the delivery",
            Self::Erased => "the hook has been erased",
            Self::Delayed => "the delivery waits for the end of the sink's delay",
            Self::Paused => "the delivery waits for the end of the sink's pause",
            Self::WaitsForOtherSink => {
                "the delivery still waits for --sink, and only a dead letter can be taken over; repeat the command once it is one, or leave out --sink to send a copy"
            }
            Self::Interactive => ONLY_BY_ID,
            Self::Superseded => "a newer hook has superseded it",
            Self::Skipped(SkipReason::NoSink) => {
                "the sink is disabled or gone, or its filter does not select the hook"
            }
            Self::Skipped(reason) => reason.explanation(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SinkDecision {
    pub(super) sink: String,
    pub(super) action: ResendAction,
}

/// How much a sink needs a resend, most first. A request that names no sink serves only those of the greatest need.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    LacksHook,
    HadHook,
    NeverSelected,
}

impl ResendAction {
    pub(super) const fn sends(&self) -> bool {
        !matches!(self, Self::Leave(_) | Self::EndSuperseded { .. })
    }

    /// Whether it queues a delivery, instead of hastening one.
    pub(super) const fn queues(&self) -> bool {
        matches!(self, Self::Replay { .. } | Self::Copy(_))
    }

    /// Whether it sends the hook to a sink that has it, or may have it.
    pub(super) const fn is_repeat(&self) -> bool {
        matches!(self, Self::Copy(CopyReason::Repeat) | Self::Replay { is_repeat: true, .. })
    }

    /// A sink that has just been served still counts as lacking the hook. Otherwise a repeated request would reach the others.
    const fn need(&self) -> Need {
        match self {
            Self::Copy(CopyReason::Repeat | CopyReason::Expired) => Need::HadHook,
            Self::Copy(CopyReason::Unselected) => Need::NeverSelected,
            Self::Copy(CopyReason::Lost)
            | Self::Retry(_)
            | Self::Replay { .. }
            | Self::EndSuperseded { .. }
            | Self::Leave(_) => Need::LacksHook,
        }
    }
}

/// The parts of a request that apply to each of its hooks.
pub(super) struct ResendRules {
    /// Its sink, outcome and statuses select the deliveries.
    pub(super) query: HistoryQuery,
    pub(super) to_sink: Option<String>,
    /// The query's sink only selects the hooks, and keeps its dead letters unless it has been removed.
    pub(super) keeps_dead_letters: bool,
    /// No sink gets a copy of a hook that it may have.
    pub(super) undelivered_only: bool,
    /// The request lists its hooks, instead of searching for them.
    pub(super) lists_hooks: bool,
    /// False for the request for one hook, which also sends a hook that is purged or undecided.
    pub(super) is_job: bool,
    /// A job of the kind `search` moves no dead letter to another sink, and repeats a resend however recent it is.
    pub(super) is_search_job: bool,
    pub(super) replay_id: HookId,
    pub(super) repeated_jobs: Vec<HookId>,
    /// The time at which the caller saw the hooks, and the current time, in Unix milliseconds.
    pub(super) searched_at_ms: u64,
    pub(super) now_ms: u64,
    pub(super) pauses: Pauses,
}

/// A hook's deliveries, and its source as it is now.
#[derive(Clone, Copy)]
pub(super) struct HookState<'a> {
    pub(super) entry: &'a HistoryEntry,
    pub(super) source: &'a Source,
}

impl<'a> HookState<'a> {
    pub(super) fn sink(self, id: &str) -> Option<SinkRef<'a>> {
        SinkRef::all(self.source).find(|sink| sink.matches(id))
    }

    /// Returns the id that a sink has now. It may have gained a name.
    pub(super) fn current_id(self, id: &str) -> String {
        self.sink(id).map_or_else(|| id.to_owned(), |sink| sink.id())
    }

    fn sink_of(self, delivery: &DeliveryEntry) -> String {
        self.current_id(delivery.current_sink())
    }

    pub(super) fn deliveries_to(self, sink: &str) -> Vec<&'a DeliveryEntry> {
        self.entry.deliveries.iter().filter(|delivery| self.sink_of(delivery) == sink).collect()
    }

    /// Whether the sink lacks the hook because the store could not read it.
    pub(super) fn is_unreadable_for(self, sink: &str) -> bool {
        let deliveries = self.deliveries_to(sink);
        deliveries.iter().any(|delivery| delivery.is_unreadable())
            && deliveries.iter().all(|delivery| !delivery.has_succeeded())
    }

    /// Returns the sink that has replaced another, if the source has lost exactly one sink and gained exactly one durable sink
    /// since the hook arrived, both in one change. Only history shows which sinks it had then.
    fn successor(self) -> Option<SinkRef<'a>> {
        let ids = self.entry.deliveries.iter().map(DeliveryEntry::current_sink);
        let removed: BTreeSet<_> =
            ids.filter(|id| *id != EVERY_SINK && self.sink(id).is_none()).collect();
        if removed.len() != 1 || !self.entry.is_recorded() {
            return None;
        }

        let mut added = SinkRef::all(self.source)
            .filter(|sink| sink.sink.is_durable() && self.deliveries_to(&sink.id()).is_empty());
        let only = added.next().filter(|_| added.next().is_none())?;

        // A sink that was added on another occasion is probably an unrelated worker.
        let lineage = self.source.lineage.as_ref();
        lineage.is_none_or(|lineage| lineage.is_replacement(only.index)).then_some(only)
    }

    /// Whether a delivery to this sink could succeed.
    pub(super) fn can_receive(self, id: &str) -> bool {
        let is_on = |sink: SinkRef<'_>| !self.source.switches.sinks_off.contains(&sink.index);
        id == EVERY_SINK || self.sink(id).is_some_and(is_on)
    }
}

impl ResendRules {
    /// Returns a decision for each sink that the request concerns.
    pub(super) fn decide(&self, hook: HookState<'_>) -> Vec<SinkDecision> {
        let decide = |sink: String| SinkDecision { action: self.action(hook, &sink), sink };
        let mut decisions: Vec<_> = self.sinks(hook).into_iter().map(decide).collect();

        let greatest_need = decisions.iter().map(|decision| decision.action.need()).min();
        for SinkDecision { action, .. } in &mut decisions {
            let is_needed = Some(action.need()) == greatest_need;
            if let ResendAction::Copy(reason) = *action
                && !(is_needed && self.allows_copy(reason))
            {
                let is_unselected = reason == CopyReason::Unselected;
                let why =
                    if is_unselected { LeaveReason::Filtered } else { LeaveReason::Delivered };
                *action = ResendAction::Leave(why);
            }
        }

        let omits_purged = self.is_job && self.query.outcome != Some(Outcome::Purged);
        for SinkDecision { sink, action } in &mut decisions {
            if omits_purged
                && matches!(action, ResendAction::Copy(_))
                && hook.entry.is_purged_for(sink)
            {
                *action = ResendAction::Leave(LeaveReason::Purged);
            }
        }

        let hastened = decisions.first().and_then(|decision| self.hasten_death(hook, decision));
        decisions.extend(hastened);
        decisions
    }

    /// If `decision` waits for the delivery of a sink that is gone or disabled, returns the retry that makes it a dead letter.
    fn hasten_death(&self, hook: HookState<'_>, decision: &SinkDecision) -> Option<SinkDecision> {
        if decision.action != ResendAction::Leave(LeaveReason::WaitsForOtherSink) {
            return None;
        }
        let taken_over = self.taken_over(hook, &decision.sink);
        let waiting = taken_over.into_iter().find(|delivery| delivery.is_waiting())?;
        let sink = hook.sink_of(waiting);
        let action = ResendAction::Retry(waiting.key());
        (!hook.can_receive(&sink)).then_some(SinkDecision { sink, action })
    }

    pub(super) fn named_sink(&self) -> Option<&str> {
        self.to_sink.as_deref().or(self.query.sink.as_deref())
    }

    /// Returns the sink that the request names, or else those whose deliveries it selects, or else all.
    fn sinks(&self, hook: HookState<'_>) -> Vec<String> {
        if let Some(id) = self.named_sink() {
            let id = hook.current_id(id);
            let selects_dead = self.query.outcome == Some(Outcome::Dead);
            return vec![if selects_dead { self.receiver_for(hook, id) } else { id }];
        }

        // A hook whose source had no sinks is filtered, but has no delivery that the request could select.
        let had_no_sinks =
            hook.entry.outcome == Outcome::Filtered && hook.entry.deliveries.is_empty();
        let selects_deliveries = self.query.tests_deliveries() && !had_no_sinks;
        let mut ids = Vec::new();
        if !selects_deliveries {
            ids.extend(SinkRef::all(hook.source).map(|sink| sink.id()));
        }
        for delivery in &hook.entry.deliveries {
            let is_wanted = if selects_deliveries {
                delivery.matches(&self.query)
            } else {
                delivery.is_queued()
            };
            let id = self.receiver_for(hook, hook.sink_of(delivery));
            if is_wanted && !ids.contains(&id) {
                ids.push(id);
            }
        }
        ids
    }

    /// Returns the id of the sink that takes over the dead letter of a removed sink, although the request does not name it.
    fn successor(&self, hook: HookState<'_>) -> Option<String> {
        let successor = hook.successor().filter(|_| self.to_sink.is_none() && !self.is_search_job);
        successor.filter(|sink| can_take_over(*sink)).map(|sink| sink.id())
    }

    /// Returns `sink`, or its successor if it is removed and has a dead letter.
    fn receiver_for(&self, hook: HookState<'_>, sink: String) -> String {
        let is_inherited = sink != EVERY_SINK
            && hook.sink(&sink).is_none()
            && hook.deliveries_to(&sink).iter().any(|own| own.outcome == Outcome::Dead);
        is_inherited.then(|| self.successor(hook)).flatten().unwrap_or(sink)
    }

    /// Whether the sink should get the hook, and is paused.
    pub(super) fn is_held_by_pause(&self, hook: HookState<'_>, decision: &SinkDecision) -> bool {
        let is_wanted =
            decision.action.sends() || decision.action == ResendAction::Leave(LeaveReason::Paused);
        is_wanted && self.is_paused(hook, &decision.sink)
    }

    pub(super) fn is_paused(&self, hook: HookState<'_>, sink: &str) -> bool {
        hook.sink(sink).is_some_and(|sink| self.pauses.paused_at(sink).is_some())
    }

    pub(super) fn allows_copy(&self, reason: CopyReason) -> bool {
        match reason {
            CopyReason::Lost | CopyReason::Expired => true,
            CopyReason::Repeat => {
                !self.undelivered_only && (self.copies_failures() || !self.query.wants_unfinished())
            }
            CopyReason::Unselected => {
                self.lists_hooks
                    || self.named_sink().is_some()
                    || self.query.outcome == Some(Outcome::Filtered)
            }
        }
    }

    /// Whether the request sends the hooks of dead letters to a sink of its choice, which may already have them.
    fn copies_failures(&self) -> bool {
        self.to_sink.is_some() && self.query.outcome == Some(Outcome::Dead)
    }

    /// Whether an earlier request has copied the failed hook to `sink`. The dead letter stays, so each repeat finds it again.
    fn has_copy_of_failure(
        &self,
        hook: HookState<'_>,
        sink: &str,
        deliveries: &[&DeliveryEntry],
    ) -> bool {
        self.copies_failures()
            && deliveries.iter().any(|own| own.is_copy() && own.has_succeeded())
            && deliveries.iter().all(|own| own.outcome != Outcome::Dead)
            && self.taken_over(hook, sink).is_empty()
    }

    fn action(&self, hook: HookState<'_>, sink: &str) -> ResendAction {
        use ResendAction::Leave;
        let deliveries = hook.deliveries_to(sink);
        let just_ended = || deliveries.iter().filter(|own| self.has_just_ended(own));

        if hook.entry.outcome == Outcome::Erased {
            Leave(LeaveReason::Erased)
        } else if deliveries.iter().any(|delivery| delivery.is_of_replay(self.replay_id)) {
            Leave(LeaveReason::SentByThisJob)
        } else if deliveries.iter().any(|delivery| delivery.is_waiting()) {
            match deliveries.iter().find(|delivery| self.may_retry(delivery)) {
                None => Leave(LeaveReason::NowRetrying),
                Some(_) if self.is_paused(hook, sink) => Leave(LeaveReason::Paused),
                Some(waiting) => ResendAction::Retry(waiting.key()),
            }
        } else if just_ended().any(|own| own.has_succeeded())
            || self.is_sent_by_repeated_job(&deliveries)
            || self.has_copy_of_failure(hook, sink, &deliveries)
        {
            Leave(LeaveReason::AlreadySent)
        } else if just_ended().any(|own| own.outcome == Outcome::Purged) {
            Leave(LeaveReason::Purged)
        } else {
            self.action_after_end(hook, sink, &deliveries)
        }
    }

    /// Whether the request selects only the deliveries that wait for their first attempt. One that has failed keeps its backoff.
    pub(super) fn spares_retries(&self) -> bool {
        self.query.outcome == Some(Outcome::Pending) && self.to_sink.is_none()
    }

    fn may_retry(&self, delivery: &DeliveryEntry) -> bool {
        delivery.outcome == Outcome::Pending || (delivery.is_waiting() && !self.spares_retries())
    }

    /// Returns the action for a sink whose `deliveries` had all ended before the request.
    fn action_after_end(
        &self,
        hook: HookState<'_>,
        sink: &str,
        deliveries: &[&DeliveryEntry],
    ) -> ResendAction {
        let skip = |reason| ResendAction::Leave(LeaveReason::Skipped(reason));
        let taken_over = self.taken_over(hook, sink);
        let dead = deliveries.iter().chain(&taken_over).filter(|own| own.outcome == Outcome::Dead);
        let newest_dead = dead.max_by_key(|delivery| delivery.ended_at);

        // A position that the hook did not have may be another sink's.
        let has_only_other_sinks = deliveries.is_empty() && !hook.entry.deliveries.is_empty();
        let is_unknown_position =
            self.named_sink().is_some_and(|id| id.contains(':')) && has_only_other_sinks;

        if taken_over.iter().any(|delivery| delivery.is_waiting()) {
            ResendAction::Leave(LeaveReason::WaitsForOtherSink)
        } else if hook.source.switches.is_off {
            skip(SkipReason::SourceDisabled)
        } else if newest_dead.is_none() && self.named_sink().is_none() && !hook.can_receive(sink) {
            ResendAction::Copy(CopyReason::Unselected)
        } else if !hook.can_receive(sink) || is_unknown_position {
            skip(SkipReason::NoSink)
        } else if let Some(dead) = newest_dead {
            let from_sink = hook.sink_of(dead);
            let is_repeat = from_sink != sink && deliveries.iter().any(|own| own.has_succeeded());
            if is_repeat && self.undelivered_only {
                return ResendAction::Leave(LeaveReason::Delivered);
            }
            ResendAction::Replay { from_sink, row: dead.key(), is_repeat }
        } else {
            ResendAction::Copy(copy_reason(hook, deliveries))
        }
    }

    /// Returns the deliveries of other sinks that `sink` is to take over.
    ///
    /// A sink that exists still needs its dead letters, so it loses them only if the request names it.
    fn taken_over<'a>(&self, hook: HookState<'a>, sink: &str) -> Vec<&'a DeliveryEntry> {
        let is_chosen = self.to_sink.is_some() || self.successor(hook).is_some_and(|id| id == sink);
        if self.is_search_job || !is_chosen || !hook.sink(sink).is_some_and(can_take_over) {
            return Vec::new();
        }

        let mut deliveries = match &self.query.sink {
            Some(from) => hook.deliveries_to(&hook.current_id(from)),
            None => hook.entry.deliveries.iter().collect(),
        };
        if self.query.sink.is_none() || self.keeps_dead_letters {
            deliveries.retain(|delivery| {
                delivery.outcome == Outcome::Dead && hook.sink(delivery.current_sink()).is_none()
            });
        }
        deliveries
    }

    fn has_just_ended(&self, delivery: &DeliveryEntry) -> bool {
        let is_repeat = delivery.has_succeeded() && delivery.was_sent_again();
        let margin_ms = if is_repeat && !self.is_search_job { SAME_RESEND_MS } else { 0 };
        let recent: RangeInclusive<u64> = self.searched_at_ms.saturating_sub(margin_ms)
            ..=self.now_ms.saturating_add(MAX_CLOCK_STEP_MS);
        delivery.ended_at.is_some_and(|at_ms| recent.contains(&at_ms))
    }

    fn is_sent_by_repeated_job(&self, deliveries: &[&DeliveryEntry]) -> bool {
        let mut delivered = deliveries.iter().filter(|own| own.has_succeeded());
        delivered.any(|delivery| self.repeated_jobs.iter().any(|id| delivery.is_of_replay(*id)))
    }
}

/// A row finds another sink only by its name.
fn can_take_over(sink: SinkRef<'_>) -> bool {
    sink.sink.name().is_some() && sink.sink.is_durable()
}

/// `deliveries` are those to one sink, and none of them is in the queue.
fn copy_reason(hook: HookState<'_>, deliveries: &[&DeliveryEntry]) -> CopyReason {
    let has = |outcome| deliveries.iter().any(|delivery| delivery.outcome == outcome);

    // A sink without a delivery may have received the hook under its former name.
    let is_of_former_sink =
        |other: &DeliveryEntry| other.has_succeeded() && hook.sink(other.current_sink()).is_none();
    let may_be_renamed =
        deliveries.is_empty() && hook.entry.deliveries.iter().any(is_of_former_sink);

    if deliveries.iter().any(|own| own.has_succeeded())
        || may_be_renamed
        || !hook.entry.is_recorded()
    {
        CopyReason::Repeat
    } else if has(Outcome::Evicted) {
        CopyReason::Lost
    } else if has(Outcome::Expired) {
        CopyReason::Expired
    } else if deliveries.iter().all(|delivery| delivery.outcome == Outcome::Filtered) {
        CopyReason::Unselected
    } else {
        // The last attempt of a purged delivery may have succeeded, and a superseded hook would undo its successor.
        CopyReason::Repeat
    }
}

#[cfg(test)]
mod tests;
