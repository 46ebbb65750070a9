//! Selects, decides and settles the resend of [skipped deliveries](crate::store::skipped).
//!
//! The list outlasts history, so it decides which sinks get a copy.

use std::collections::BTreeMap;

use super::decision::{
    CopyReason, HookState, LeaveReason, ResendAction, ResendRules, SinkDecision,
};
use crate::history::DeliveryEntry;
use crate::model::batch::Batch;
use crate::model::bulk::Selection;
use crate::model::ids::{HookId, Seq};
use crate::ports::{KvError, Lane};
use crate::replay::search::JobSearch;
use crate::store::StoreHandle;
use crate::store::skipped::{SkipPage, SkippedDelivery, settle};

/// The skips that a job sends.
#[derive(Clone, Copy)]
pub(super) struct SkipSelection<'a>(&'a Selection);

impl<'a> SkipSelection<'a> {
    /// Returns `None` if the job is not for skipped deliveries.
    pub(super) fn of(search: &'a JobSearch) -> Option<Self> {
        search.criteria.skipped.then_some(Self(&search.selection))
    }

    /// Returns the selected skips of the next page of the list, which can be none.
    pub(super) async fn page(
        self,
        store: &StoreHandle,
        after: Option<HookId>,
    ) -> Result<SkipPage, KvError> {
        let page = SkipPage::read(store, after).await?;
        Ok(SkipPage { skips: self.among(store, page.skips)?, ..page })
    }

    fn among(
        self,
        store: &StoreHandle,
        skips: Vec<SkippedDelivery>,
    ) -> Result<Vec<SkippedDelivery>, KvError> {
        let mut selected = Vec::new();
        for skip in skips.into_iter().filter(SkippedDelivery::is_open) {
            // A request that names its sink also selects dismissed skips.
            let is_of_sink = match self.0.sinks.first() {
                Some(sink_id) => *sink_id == skip.sink_id,
                None => !skip.is_dismissed(store)?,
            };
            if is_of_sink
                && self.0.admits_source(skip.source_id())
                && self.0.times().contains(&skip.hook_id.at_ms())
            {
                selected.push(skip);
            }
        }
        Ok(selected)
    }

    /// Returns a decision for each sink at which the hook has a selected skip now.
    pub(super) async fn decide(
        self,
        store: &StoreHandle,
        rules: &ResendRules,
        state: HookState<'_>,
    ) -> Result<Vec<SinkDecision>, KvError> {
        // A hook and an earlier resend of it can both have been skipped. The sink gets one copy.
        let mut last_skips = BTreeMap::<String, Seq>::new();
        for skip in self.among(store, SkippedDelivery::of_hook(store, state.entry.id).await?)? {
            let last = last_skips.entry(state.current_id(&skip.sink_id)).or_default();
            *last = skip.seq().max(*last);
        }

        let mut decisions = Vec::new();
        for (sink, skipped_seq) in last_skips {
            let action = match later_copy(state, &sink, skipped_seq) {
                Some(copy) if copy.is_of_replay(rules.replay_id) => {
                    ResendAction::Leave(LeaveReason::SentByThisJob)
                }
                Some(_) => ResendAction::Leave(LeaveReason::AlreadySent),
                None => ResendAction::Copy(CopyReason::Lost),
            };
            decisions.push(SinkDecision { sink, action });
        }
        Ok(decisions)
    }
}

/// Returns a copy that has not settled the skip: that of a replay of the archive, or of a step that a crash has interrupted.
fn later_copy<'a>(state: HookState<'a>, sink: &str, skipped: Seq) -> Option<&'a DeliveryEntry> {
    state.deliveries_to(sink).into_iter().find(|delivery| {
        let is_sent = delivery.is_queued() || delivery.has_succeeded();
        is_sent && delivery.is_copy() && Seq(delivery.seq) > skipped
    })
}

/// Settles the hook's skips at the sinks that a resend has served. Any resend does so with a copy. One that `is_for_skips`
/// also settles those that it leaves out on purpose.
pub(super) async fn settle_skips(
    store: &StoreHandle,
    state: HookState<'_>,
    decisions: &[SinkDecision],
    is_for_skips: bool,
) -> Result<(), KvError> {
    let settles = |decision: &&SinkDecision| match decision.action {
        ResendAction::Copy(_) | ResendAction::Leave(LeaveReason::SentByThisJob) => true,
        ResendAction::Leave(why) => is_for_skips && !matches!(why, LeaveReason::Skipped(_)),
        ResendAction::Retry(_)
        | ResendAction::Replay { .. }
        | ResendAction::EndSuperseded { .. } => false,
    };
    let sinks: Vec<_> = decisions.iter().filter(settles).map(|decision| &decision.sink).collect();
    if sinks.is_empty() {
        return Ok(());
    }

    let mut skips = SkippedDelivery::of_hook(store, state.entry.id).await?;
    skips.retain(|skip| skip.is_open() && sinks.contains(&&state.current_id(&skip.sink_id)));
    if skips.is_empty() {
        return Ok(());
    }

    let mut batch = Batch::default();
    settle(store, skips, &mut batch)?;
    store.apply(batch, Lane::Background).await
}
