//! Carries out the decisions for one hook, through Dispatch and the Writer.

use std::collections::BTreeSet;

use super::copy::{CopyError, CopyRequest, CopySender};
use super::decision::{CopyReason, EVERY_SINK, HookState, LeaveReason, ResendAction, SinkDecision};
use crate::audit::AuditHandle;
use crate::bulk::KeepReason;
use crate::dispatch::{
    DispatchHandle, ReplayCursor, ReplayOptions, ReplayStep, RetryOptions, RetryStep, RowCursor,
    SinkChoice,
};
use crate::model::bulk::Selection;
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::model::replay::SkipReason;
use crate::queue::ReplayEncoder;
use crate::replay::ReplayerArgs;
use crate::replay::commit::{Exclusion, StepBlocked, check_accepting};

/// The source ids and sink ids whose circuit breakers a resend has closed.
pub(super) type ClosedBreakers = BTreeSet<(String, String)>;

pub(super) struct ResendSender<'a> {
    pub(super) args: &'a ReplayerArgs,
    /// The trail of a request for one hook. A job has the audit row of its start instead.
    pub(super) audit: Option<&'a AuditHandle>,
    pub(super) replay_id: HookId,
    /// An operator has named the hook, so it runs even if it is interactive, superseded or undecided.
    pub(super) is_by_hand: bool,
    /// An operator has named the hook, so it does not wait for its sink's delay.
    pub(super) ends_delay: bool,
    /// See [`ResendRules::spares_retries`](super::decision::ResendRules::spares_retries).
    pub(super) spares_retries: bool,
    pub(super) state: HookState<'a>,
}

impl ResendSender<'_> {
    /// Afterwards, `decisions` have what was done. A copy needs `hook`.
    pub(super) async fn send(
        &self,
        decisions: &mut [SinkDecision],
        hook: Option<&Envelope>,
        closed: &mut ClosedBreakers,
    ) -> Result<(), StepBlocked> {
        for decision in decisions.iter_mut().filter(|decision| decision.action.sends()) {
            // Only once: a breaker that opens again shows that the worker is still down.
            if closed.insert((self.state.source.id.clone(), decision.sink.clone())) {
                self.close_breaker(&decision.sink).await?;
            }
            self.move_row(decision).await?;

            // A dead letter whose hook is damaged cannot be replayed, but the archive may have supplied the hook.
            if decision.action == ResendAction::Leave(LeaveReason::Skipped(SkipReason::Unreadable))
                && hook.is_some()
                && self.state.is_unreadable_for(&decision.sink)
            {
                decision.action = ResendAction::Copy(CopyReason::Lost);
            }
        }

        for SinkDecision { sink, action } in &*decisions {
            if let ResendAction::EndSuperseded { from_sink, dead_at_ms } = action {
                self.replay(*dead_at_ms, from_sink, sink).await?;
            }
        }

        // The copies share one commit, so that a crash cannot leave some of them out.
        let is_copy =
            |decision: &&mut SinkDecision| matches!(decision.action, ResendAction::Copy(_));
        let copies: Vec<_> = decisions.iter_mut().filter(is_copy).collect();
        let Some(hook) = hook.filter(|_| !copies.is_empty()) else { return Ok(()) };
        let sinks = copies.iter().map(|decision| decision.sink.clone()).collect();
        let Some(why) = self.copy(hook, SinkChoice::Ids(sinks)).await? else { return Ok(()) };
        for decision in copies {
            decision.action = ResendAction::Leave(why);
        }
        Ok(())
    }

    /// Retries or replays the delivery of a decision, if it has one.
    async fn move_row(&self, decision: &mut SinkDecision) -> Result<(), StepBlocked> {
        let SinkDecision { sink, action } = decision;
        // A sink that cannot receive the hook would only get another dead letter.
        if let ResendAction::Retry(seq) = action
            && self.retry(*seq, sink).await? == RetryResult::HasDied
            && self.state.can_receive(sink)
        {
            *action = ResendAction::Replay {
                from_sink: sink.clone(),
                dead_at_ms: None,
                is_repeat: false,
            };
        }

        if let ResendAction::Replay { from_sink, dead_at_ms, .. } = action
            && let Some(reason) = self.replay(*dead_at_ms, from_sink, sink).await?
        {
            *action = ResendAction::Leave(LeaveReason::Skipped(reason));
        }
        Ok(())
    }

    fn dispatch(&self) -> DispatchHandle {
        let dispatch = &self.args.dispatch;
        self.audit.map_or_else(|| dispatch.clone(), |audit| dispatch.on_behalf_of(audit))
    }

    fn selection(&self, sink_id: &str) -> Selection {
        Selection::of_sink(&self.state.source.id, sink_id)
    }

    /// The first chunk of a retry closes the breaker. No hook has the seq 0, so this one moves no row.
    async fn close_breaker(&self, sink: &str) -> Result<(), StepBlocked> {
        let step = RetryStep::new(self.selection(sink), RetryOptions { hook: Some(Seq(0)) });
        self.args.dispatch.retry(step).await.map(drop).map_err(StepBlocked::by)
    }

    async fn retry(&self, seq: Seq, sink: &str) -> Result<RetryResult, StepBlocked> {
        // A pending delivery is due already, but its first attempt may have failed since the decision.
        if self.spares_retries && !self.ends_delay {
            return Ok(RetryResult::IsDue);
        }

        // Only the empty id selects the row of a sink that is gone.
        let is_gone = self.state.sink(sink).is_none();
        let sinks = self.selection(if is_gone { "" } else { sink });
        let options = RetryOptions { hook: self.ends_delay.then_some(seq) };
        let cursor = Some(RowCursor::of_hook(seq));
        let step = RetryStep { cursor, ..RetryStep::new(sinks, options) };

        let chunk = self.dispatch().retry(step).await.map_err(StepBlocked::by)?;
        let has_died = chunk.counts.kept(KeepReason::Dead) > 0;
        Ok(if has_died && !is_gone { RetryResult::HasDied } else { RetryResult::IsDue })
    }

    /// Makes a dead letter of `from_sink` pending for `to_sink`. Returns the reason if that is impossible.
    async fn replay(
        &self,
        dead_at_ms: Option<u64>,
        from_sink: &str,
        to_sink: &str,
    ) -> Result<Option<SkipReason>, StepBlocked> {
        let selection = Selection {
            ids: vec![self.state.entry.id.to_string()],
            sinks: Vec::from_iter((to_sink != EVERY_SINK).then(|| from_sink.to_owned())),
            ..Selection::default()
        };
        let options = ReplayOptions {
            to_sink: (to_sink != from_sink).then(|| to_sink.to_owned()),
            is_one_of_many: !self.is_by_hand,
            moves_unrouted: true,
        };
        let cursor = Some(ReplayCursor::of_job(self.replay_id, dead_at_ms));
        let mut step = ReplayStep { cursor, ..ReplayStep::new(selection, options) };

        let dispatch = self.dispatch();
        loop {
            let chunk = dispatch.replay(step.clone()).await.map_err(StepBlocked::by)?;
            if chunk.counts.revived() > 0 {
                return Ok(None);
            }
            if chunk.next.is_none() {
                let is_without_sink = chunk.counts.skipped() > 0;
                return Ok(Some(if is_without_sink {
                    SkipReason::NoSink
                } else {
                    SkipReason::Unreadable
                }));
            }
            step.cursor = chunk.next;
        }
    }

    /// Commits a copy. Returns the reason if the hook is left out.
    async fn copy(
        &self,
        hook: &Envelope,
        sinks: SinkChoice,
    ) -> Result<Option<LeaveReason>, StepBlocked> {
        let Self { args, audit, replay_id, is_by_hand, .. } = *self;
        check_accepting(args)?;

        let encoder = ReplayEncoder { replay_id, version: args.version, is_by_hand };
        let request = CopyRequest { hook: hook.clone(), encoder, sinks: Some(sinks) };
        let Err(error) = CopySender::of_replayer(args, audit).send(request).await else {
            return Ok(None);
        };

        match error {
            CopyError::Excluded(Exclusion::Skipped(reason)) => {
                Ok(Some(LeaveReason::Skipped(reason)))
            }
            CopyError::Excluded(Exclusion::Interactive) => Ok(Some(LeaveReason::Interactive)),
            CopyError::Excluded(Exclusion::SourceUnreadable(id)) => {
                Err(StepBlocked::by_source(&id))
            }
            CopyError::NotEncoded => Err(StepBlocked::by("a background task failed")),
            CopyError::NotAudited => {
                Err(StepBlocked::by("the audit trail cannot be written; no copy was queued"))
            }
            CopyError::NotConfirmed => Err(StepBlocked::by("the store did not confirm the commit")),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RetryResult {
    IsDue,
    /// Its last attempt has made it a dead letter since the decision.
    HasDied,
}
