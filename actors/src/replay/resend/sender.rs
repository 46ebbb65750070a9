//! Carries out the decisions for some hooks, through Dispatch and the Writer. Their dead letters share a write, and their copies
//! an fsync.

use std::collections::{BTreeMap, BTreeSet};

use super::copy::{CopyError, CopyRequest, CopySender};
use super::decision::{CopyReason, EVERY_SINK, HookState, LeaveReason, ResendAction, SinkDecision};
use crate::audit::AuditHandle;
use crate::bulk::{Decision, KeepReason};
use crate::dispatch::{
    DispatchHandle, ReplayOptions, RetryOptions, RetryStep, RowCursor, RowDecisions, RowReplay,
    SinkChoice,
};
use crate::model::bulk::Selection;
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::DeliveryKey;
use crate::model::replay::SkipReason;
use crate::queue::ReplayEncoder;
use crate::replay::ReplayerArgs;
use crate::replay::commit::{Exclusion, StepBlocked, check_accepting};

/// The source ids and sink ids whose circuit breakers a resend has closed.
pub(super) type ClosedBreakers = BTreeSet<(String, String)>;

pub(super) struct DecidedHook<'a> {
    pub(super) state: HookState<'a>,
    /// A copy needs it.
    pub(super) request: Option<&'a Envelope>,
    /// Once the hook is sent, they have what was done.
    pub(super) decisions: Vec<SinkDecision>,
    /// An operator has named the hook, so it runs even if it is interactive, superseded or undecided.
    pub(super) is_by_hand: bool,
    /// An operator has named the hook, so it does not wait for its sink's delay.
    pub(super) ends_delay: bool,
    pub(super) is_sent: bool,
}

impl DecidedHook<'_> {
    pub(super) fn copies_to_lane(&self) -> bool {
        self.actions_in_lanes().any(|action| matches!(action, ResendAction::Copy(_)))
    }

    pub(super) fn replays_to_lane(&self) -> bool {
        self.actions_in_lanes().any(|action| matches!(action, ResendAction::Replay { .. }))
    }

    /// Returns the actions for the ordered sinks.
    fn actions_in_lanes(&self) -> impl Iterator<Item = &ResendAction> {
        let lane = |sink: &str| self.state.source.lanes.of_sink(self.state.sink(sink)?.index);
        let ordered = self.decisions.iter().filter(move |decision| lane(&decision.sink).is_some());
        ordered.map(|decision| &decision.action)
    }

    /// Records the result of each replay among the decisions. `replayed` is by the sink that gets the rows.
    fn record_replays(&mut self, replayed: &BTreeMap<String, RowDecisions>) {
        for SinkDecision { sink, action } in &mut self.decisions {
            let ResendAction::Replay { row, .. } = action else { continue };
            *action = match replayed.get(sink).and_then(|decisions| decisions.get(row)) {
                Some(Decision::Revive) => continue,
                Some(Decision::Keep(KeepReason::NoSink)) => {
                    ResendAction::Leave(LeaveReason::Skipped(SkipReason::NoSink))
                }
                // A dead letter whose hook is corrupt cannot be replayed, but the archive may have supplied the hook.
                _ if self.request.is_some() && self.state.is_unreadable_for(sink) => {
                    ResendAction::Copy(CopyReason::Lost)
                }
                _ => ResendAction::Leave(LeaveReason::Skipped(SkipReason::Unreadable)),
            };
        }
    }

    fn copies(&mut self) -> impl Iterator<Item = &mut SinkDecision> {
        self.decisions
            .iter_mut()
            .filter(|decision| matches!(decision.action, ResendAction::Copy(_)))
    }
}

/// The dead letters that can share one request to Dispatch.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReplayGroup<'a> {
    from_sink: &'a str,
    to_sink: &'a str,
    is_by_hand: bool,
}

pub(super) struct ResendSender<'a> {
    pub(super) args: &'a ReplayerArgs,
    /// The trail of a request for one hook. A job has the audit row of its start instead.
    pub(super) audit: Option<&'a AuditHandle>,
    pub(super) replay_id: HookId,
    /// See [`ResendRules::spares_retries`](super::decision::ResendRules::spares_retries).
    pub(super) spares_retries: bool,
}

impl ResendSender<'_> {
    /// Sends the hooks, which must be distinct: first all dead letters, then all copies. After an error, [`DecidedHook::is_sent`] shows those that are finished.
    pub(super) async fn send(
        &self,
        hooks: &mut [DecidedHook<'_>],
        closed: &mut ClosedBreakers,
    ) -> Result<(), StepBlocked> {
        for hook in &mut *hooks {
            self.close_breakers(hook, closed).await?;
            self.retry_waiting(hook).await?;
        }

        self.replay_dead(hooks).await?;
        self.commit_copies(hooks).await
    }

    fn dispatch(&self) -> DispatchHandle {
        let dispatch = &self.args.dispatch;
        self.audit.map_or_else(|| dispatch.clone(), |audit| dispatch.on_behalf_of(audit))
    }

    /// Closes each breaker only once: one that opens again shows that the worker is still down.
    async fn close_breakers(
        &self,
        hook: &DecidedHook<'_>,
        closed: &mut ClosedBreakers,
    ) -> Result<(), StepBlocked> {
        let source_id = &hook.state.source.id;
        for decision in hook.decisions.iter().filter(|decision| decision.action.sends()) {
            if closed.insert((source_id.clone(), decision.sink.clone())) {
                // The first chunk of a retry closes the breaker. No hook has the seq 0, so this one moves no row.
                let sinks = Selection::of_sink(source_id, &decision.sink);
                let step = RetryStep::new(sinks, RetryOptions { hook: Some(Seq(0)) });
                self.args.dispatch.retry(step).await.map_err(StepBlocked::by)?;
            }
        }
        Ok(())
    }

    /// Makes the hook's waiting deliveries due. One that has become a dead letter since the decision is to be replayed instead.
    async fn retry_waiting(&self, hook: &mut DecidedHook<'_>) -> Result<(), StepBlocked> {
        // A pending delivery is due already, but its first attempt may have failed since the decision.
        if self.spares_retries && !hook.ends_delay {
            return Ok(());
        }

        for SinkDecision { sink, action } in &mut hook.decisions {
            let ResendAction::Retry(row) = *action else { continue };

            // Only the empty id selects the row of a sink that is gone.
            let is_gone = hook.state.sink(sink).is_none();
            let sinks = Selection::of_sink(&hook.state.source.id, if is_gone { "" } else { sink });
            let options = RetryOptions { hook: hook.ends_delay.then_some(row.seq) };
            let cursor = Some(RowCursor::of_hook(row.seq));
            let step = RetryStep { cursor, ..RetryStep::new(sinks, options) };
            let chunk = self.dispatch().retry(step).await.map_err(StepBlocked::by)?;

            // A sink that cannot receive the hook would only get another dead letter.
            if chunk.counts.kept(KeepReason::Dead) > 0 && !is_gone && hook.state.can_receive(sink) {
                *action = ResendAction::Replay { from_sink: sink.clone(), row, is_repeat: false };
            }
        }
        Ok(())
    }

    async fn replay_dead(&self, hooks: &mut [DecidedHook<'_>]) -> Result<(), StepBlocked> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for hook in &*hooks {
            for SinkDecision { sink, action } in &hook.decisions {
                if let ResendAction::Replay { from_sink, row, .. }
                | ResendAction::EndSuperseded { from_sink, row } = action
                {
                    let group =
                        ReplayGroup { from_sink, to_sink: sink, is_by_hand: hook.is_by_hand };
                    groups.entry(group).or_default().push((hook.state.entry.id, *row));
                }
            }
        }

        let mut replayed = BTreeMap::<_, RowDecisions>::new();
        for (group, rows) in groups {
            let request = self.replay_request(&group, &rows);
            let decisions = self.dispatch().replay_rows(request).await.map_err(StepBlocked::by)?;
            replayed.entry(group.to_sink.to_owned()).or_default().extend(decisions);
        }
        hooks.iter_mut().for_each(|hook| hook.record_replays(&replayed));
        Ok(())
    }

    fn replay_request(&self, group: &ReplayGroup<'_>, rows: &[(HookId, DeliveryKey)]) -> RowReplay {
        let ReplayGroup { from_sink, to_sink, is_by_hand } = *group;
        RowReplay {
            replay_id: self.replay_id,
            rows: rows.iter().map(|(_, row)| *row).collect(),
            selection: Selection {
                ids: rows.iter().map(|(id, _)| id.to_string()).collect(),
                sinks: Vec::from_iter((to_sink != EVERY_SINK).then(|| from_sink.to_owned())),
                ..Selection::default()
            },
            options: ReplayOptions {
                to_sink: (to_sink != from_sink).then(|| to_sink.to_owned()),
                is_one_of_many: !is_by_hand,
                moves_unrouted: true,
            },
        }
    }

    /// The copies for all sinks of a hook are one commit, so that a crash cannot leave some of them out.
    async fn commit_copies(&self, hooks: &mut [DecidedHook<'_>]) -> Result<(), StepBlocked> {
        let Self { args, audit, replay_id, .. } = *self;
        let mut requests = Vec::new();
        for hook in &mut *hooks {
            let sinks: Vec<_> = hook.copies().map(|decision| decision.sink.clone()).collect();
            let Some(request) = hook.request.filter(|_| !sinks.is_empty()) else {
                hook.is_sent = true;
                continue;
            };
            let encoder =
                ReplayEncoder { replay_id, version: args.version, is_by_hand: hook.is_by_hand };
            requests.push(CopyRequest {
                hook: request.clone(),
                encoder,
                sinks: Some(SinkChoice::Ids(sinks)),
            });
        }
        if requests.is_empty() {
            return Ok(());
        }

        check_accepting(args)?;
        let results = match CopySender::of_replayer(args, audit).send_all(requests).await {
            Ok(results) => results,
            Err(error) => return leave_reason(error).map(drop),
        };

        // The copies after a failed one may be committed, and must not be sent again.
        let mut first_error = Ok(());
        for (hook, result) in hooks.iter_mut().filter(|hook| !hook.is_sent).zip(results) {
            match result.err().map(leave_reason).transpose() {
                Ok(None) => {}
                Ok(Some(why)) => {
                    hook.copies().for_each(|decision| decision.action = ResendAction::Leave(why))
                }
                Err(blocked) => {
                    first_error = first_error.and(Err(blocked));
                    continue;
                }
            }
            hook.is_sent = true;
        }
        first_error
    }
}

/// Returns the reason that a hook is left out, or an error if a later attempt may send it.
fn leave_reason(error: CopyError) -> Result<LeaveReason, StepBlocked> {
    match error {
        CopyError::Excluded(Exclusion::Skipped(reason)) => Ok(LeaveReason::Skipped(reason)),
        CopyError::Excluded(Exclusion::Interactive) => Ok(LeaveReason::Interactive),
        CopyError::Excluded(Exclusion::SourceUnreadable(id)) => Err(StepBlocked::by_source(&id)),
        CopyError::NotEncoded => Err(StepBlocked::by("a background task failed")),
        CopyError::NotAudited => {
            Err(StepBlocked::by("the audit trail cannot be written; no copy was queued"))
        }
        CopyError::NotConfirmed => Err(StepBlocked::by("the store did not confirm the commit")),
    }
}
