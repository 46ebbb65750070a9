//! The ledger: every group that has been assigned seqs and whose callers still await a reply.
//!
//! The Writer enters a group before applying it. The Syncer removes it once its fsync has returned, and replies to its
//! callers in one block without an await. The groups that remain after a failure, or when a Writer starts, are exactly
//! those that must be fenced: deleted durably, and only then rejected. The ledger is created with the supervision tree,
//! so a crash of either actor loses neither the groups nor their callers.
//!
//! In dual mode, the callers of hooks with a record wait in the [pending set](super::dual) instead. A fence rejects none
//! of them, and a slow intake log does not count as a stall.

use std::collections::VecDeque;
use std::sync::PoisonError;
use std::time::Duration;

use tokio::time::Instant;

use super::admission::Permit;
use super::dual::IntakeHandle;
use super::feed::SyncedHook;
use super::reply::{CommitAnswer, Refusal, Reply};
use super::synced::Hints;
use crate::model::ids::Seq;
use crate::sync::{Arc, Mutex, MutexGuard};

/// The caller of one hook, and the permit that it holds until the reply.
#[derive(Debug)]
pub(crate) struct Caller {
    pub reply: Reply,
    /// The reply to send once the group is synced.
    pub answer: CommitAnswer,
    #[expect(dead_code, reason = "it is held until the reply")]
    pub permit: Permit,
}

/// The seqs and callers of one store batch. A batch that expires dedupe keys has none.
#[derive(Debug)]
pub(crate) struct Group {
    /// Above `last` if the group has no hook.
    pub first: Seq,
    pub last: Seq,
    pub opened_at: Instant,
    pub callers: Vec<Caller>,
    /// Reported to subscribers once the group is synced.
    pub hints: Box<Hints>,
}

impl Group {
    /// Rejects the callers. This is safe only if the group was never applied, or has been fenced durably.
    pub(crate) fn refuse(self) {
        for caller in self.callers {
            caller.reply.send(CommitAnswer::Refused(Refusal::StoreUnavailable));
        }
    }
}

#[derive(Debug, Default)]
struct LedgerState {
    /// Entered groups, in order.
    open: VecDeque<Group>,
    /// An entry for each of the first groups, which have been applied: the generation of the store that received it.
    applied: VecDeque<u64>,
    /// The hooks of the open groups, ascending. Their callers' permits bound their size.
    copies: Vec<SyncedHook>,
    /// Groups withdrawn from the Syncer. They must be deleted before their callers are rejected.
    fenced: Vec<Group>,
    /// Set by the first failure. No group is entered or synced until the fence completes.
    failed: bool,
    /// A fence has begun since the last fsync did. That fsync covers nothing, even if its seqs are entered again.
    is_sync_stale: bool,
    /// The due time of the newest group's rows, in Unix milliseconds.
    stamp_ms: u64,
    entered: u64,
    fences: u64,
}

/// The applied groups that an fsync is about to cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnsyncedGroups {
    pub(super) last: Seq,
    /// Only an fsync in this generation of the store covers them.
    pub(super) generation: u64,
}

/// Counts since the node started. A backup compares them to learn the outcome of the groups in its checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedgerTotals {
    pub entered: u64,
    /// Groups that were synced or handed to a fence. They leave in the order they entered.
    pub resolved: u64,
    /// Fence attempts.
    pub fences: u64,
    pub is_failed: bool,
}

/// Shared by the Writer and the Syncer.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    groups: Arc<Mutex<LedgerState>>,
    intake: Option<IntakeHandle>,
}

impl Ledger {
    pub(crate) fn with_intake(intake: Option<IntakeHandle>) -> Self {
        Self { intake, ..Self::default() }
    }

    /// The state of dual mode; `None` in other modes.
    pub fn intake(&self) -> Option<&IntakeHandle> {
        self.intake.as_ref()
    }

    /// Returns the due time for the next group's rows: now, but never earlier than a previous group's, even if the wall
    /// clock steps back or the Writer restarts. Dispatch relies on this to skip ranges that can hold no new rows.
    pub(crate) fn stamp(&self, now_ms: u64) -> u64 {
        let mut groups = self.groups();
        groups.stamp_ms = groups.stamp_ms.max(now_ms);
        groups.stamp_ms
    }

    /// Enters a group that is about to be applied. After a failure it returns the group, which must not be applied.
    pub(crate) fn enter(&self, group: Group) -> Result<(), Group> {
        let mut groups = self.groups();
        if groups.failed {
            return Err(group);
        }
        groups.open.push_back(group);
        groups.entered += 1;
        Ok(())
    }

    /// Keeps the hooks of the last entered group until it is synced or fenced.
    pub(super) fn attach_copies(&self, mut copies: Vec<SyncedHook>) {
        self.groups().copies.append(&mut copies);
    }

    /// Removes the hooks of the synced groups, which end at `last`.
    pub(super) fn take_copies(&self, last: Seq) -> Vec<SyncedHook> {
        let mut groups = self.groups();
        let synced = groups.copies.partition_point(|hook| hook.seq <= last);
        groups.copies.drain(..synced).collect()
    }

    /// Records that the last entered group has been applied, in the store's first generation.
    #[cfg(test)]
    fn applied(&self) {
        self.applied_in(1);
    }

    /// Records that the last entered group has been applied in this generation of the store.
    pub(super) fn applied_in(&self, generation: u64) {
        let LedgerState { open, applied, .. } = &mut *self.groups();
        applied.resize(open.len(), generation);
    }

    /// Attaches the caller of a duplicate to the original hook `seq`. The caller gets its reply once the original is
    /// synced, which may already be the case, and is rejected if the original is fenced.
    pub(crate) fn join(&self, seq: Seq, caller: Caller) {
        let failed = {
            let LedgerState { open, fenced, failed, .. } = &mut *self.groups();
            let holds = |group: &&mut Group| (group.first..=group.last).contains(&seq);
            if let Some(group) = open.iter_mut().chain(fenced).find(holds) {
                group.callers.push(caller);
                return;
            }
            *failed
        };

        // During a failure, a seq that is in no open or fenced group cannot be assumed durable.
        let refused = CommitAnswer::Refused(Refusal::StoreUnavailable);
        caller.reply.send(if failed { refused } else { caller.answer });
    }

    #[cfg(test)]
    fn syncable(&self) -> Option<Seq> {
        self.begin_sync().map(|unsynced| unsynced.last)
    }

    /// The groups that an fsync starting now would cover; `None` if there is nothing to sync, or after a failure.
    pub(super) fn begin_sync(&self) -> Option<UnsyncedGroups> {
        let mut groups = self.groups();
        if groups.failed {
            return None;
        }
        groups.is_sync_stale = false;

        // Generations only grow, so if that of the oldest group is still current, it is that of all.
        let generation = *groups.applied.front()?;
        let newest = groups.open.get(groups.applied.len() - 1)?;
        Some(UnsyncedGroups { last: newest.last, generation })
    }

    /// Removes every applied group up to `last`. Call it only after the covering fsync has returned.
    pub(crate) fn take_synced(&self, last: Seq) -> Vec<Group> {
        let mut groups = self.groups();
        let applied = if groups.is_sync_stale { 0 } else { groups.applied.len() };
        let covered =
            groups.open.iter().take(applied).take_while(|group| group.last <= last).count();
        groups.applied.drain(..covered);
        groups.open.drain(..covered).collect()
    }

    /// Records a failure: no group is entered or synced until the fence completes.
    pub(crate) fn fail(&self) {
        self.groups().failed = true;
    }

    /// Withdraws every group from the Syncer and returns the seq ranges to delete, oldest first.
    pub(crate) fn fence(&self) -> Vec<(Seq, Seq)> {
        let mut groups = self.groups();
        groups.failed = true;
        groups.applied.clear();
        groups.is_sync_stale = true;
        groups.fences += 1;
        groups.copies.clear();
        let open = std::mem::take(&mut groups.open);
        groups.fenced.extend(open);

        if let Some(intake) = &self.intake
            && let Some(oldest) = groups.fenced.first()
        {
            intake.fenced(oldest.first);
        }
        groups.fenced.iter().map(|group| (group.first, group.last)).collect()
    }

    /// Completes a fence that is durable: rejects its callers and allows new groups.
    pub(crate) fn fenced(&self) {
        let refused = {
            let mut groups = self.groups();
            groups.failed = false;
            std::mem::take(&mut groups.fenced)
        };
        refused.into_iter().for_each(Group::refuse);
    }

    /// Replies `Unknown` to all callers, because the fence is overdue or no Writer is left to run it. The groups remain
    /// until they are fenced. Returns the number of callers.
    pub(crate) fn abandon_callers(&self) -> usize {
        let abandoned: Vec<Caller> = {
            let LedgerState { fenced, open, .. } = &mut *self.groups();
            let groups = fenced.iter_mut().chain(open);
            groups.flat_map(|group| std::mem::take(&mut group.callers)).collect()
        };
        let count = abandoned.len();
        for caller in abandoned {
            caller.reply.send(CommitAnswer::Unknown);
        }
        count
    }

    /// Replies `Unknown` to every caller that is left when the node has ended.
    pub(crate) fn close(&self) {
        self.abandon_callers();
        if let Some(intake) = &self.intake {
            intake.abandon_callers();
        }
    }

    /// For a canary: rejects the callers of the fenced groups before anything is deleted.
    pub(super) fn refuse_unfenced(&self) {
        let callers: Vec<Caller> = {
            let mut groups = self.groups();
            groups.fenced.iter_mut().flat_map(|group| std::mem::take(&mut group.callers)).collect()
        };
        for caller in callers {
            caller.reply.send(CommitAnswer::Refused(Refusal::StoreUnavailable));
        }
    }

    /// Checks whether a new hook may be queued.
    ///
    /// # Errors
    /// `StoreUnavailable` while a failure is being fenced; `Overload` while the oldest open group is older than `stall`.
    pub(crate) fn admits(&self, now: Instant, stall: Duration) -> Result<(), Refusal> {
        let groups = self.groups();
        if groups.failed {
            return Err(Refusal::StoreUnavailable);
        }
        let oldest = groups.open.front();
        let stalled = oldest.is_some_and(|group| now.duration_since(group.opened_at) > stall);
        if stalled { Err(Refusal::Overload) } else { Ok(()) }
    }

    /// The number of groups entered and not yet synced or handed to a fence.
    pub fn open_groups(&self) -> usize {
        self.groups().open.len()
    }

    pub fn totals(&self) -> LedgerTotals {
        let LedgerState { entered, open, fences, failed, .. } = &*self.groups();
        let resolved = entered - open.len() as u64;
        LedgerTotals { entered: *entered, resolved, fences: *fences, is_failed: *failed }
    }

    pub(crate) fn is_failed(&self) -> bool {
        self.groups().failed
    }

    /// Whether there is no open group, nothing to fence and no failure.
    pub fn is_clean(&self) -> bool {
        let groups = self.groups();
        groups.open.is_empty() && groups.fenced.is_empty() && !groups.failed
    }

    fn groups(&self) -> MutexGuard<'_, LedgerState> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(all(test, feature = "shuttle"))]
#[path = "ledger_interleavings.rs"]
mod interleavings;

#[cfg(test)]
mod tests {
    use super::super::admission::Admission;
    use super::super::reply::{Waiting, reply};
    use super::*;
    use crate::model::ids::HookId;

    fn group(first: u64, last: u64) -> (Group, Waiting) {
        let (reply, waiting) = reply();
        assert!(reply.start());
        let permit = Admission::new(1, 1).admit("acme", 1, 100).unwrap();
        let callers = vec![Caller { reply, answer: CommitAnswer::Committed(Seq(first)), permit }];
        let (opened_at, hints) = (Instant::now(), Box::default());
        (Group { first: Seq(first), last: Seq(last), opened_at, callers, hints }, waiting)
    }

    fn spans(groups: &[Group]) -> Vec<(u64, u64)> {
        groups.iter().map(|group| (group.first.0, group.last.0)).collect()
    }

    #[tokio::test]
    async fn only_groups_applied_before_the_fsync_are_covered_by_it() {
        let ledger = Ledger::default();
        let ((one, _one), (two, _two)) = (group(1, 3), group(4, 4));
        ledger.enter(one).unwrap();
        assert_eq!(ledger.syncable(), None, "entered is not applied");
        ledger.applied();
        let covered = ledger.syncable().unwrap();
        ledger.enter(two).unwrap();
        ledger.applied();
        assert_eq!(spans(&ledger.take_synced(covered)), [(1, 3)]);
        assert_eq!(ledger.syncable(), Some(Seq(4)));
    }

    #[tokio::test]
    async fn an_fsync_that_returns_after_the_fence_began_answers_nobody() {
        let ledger = Ledger::default();
        let (one, waiting) = group(1, 3);
        ledger.enter(one).unwrap();
        ledger.applied();
        let covered = ledger.syncable().unwrap();
        assert_eq!(ledger.fence(), [(Seq(1), Seq(3))]);
        assert_eq!(spans(&ledger.take_synced(covered)), []);
        ledger.fenced();
        let answer = waiting.answer(Instant::now()).await;
        assert_eq!(answer, CommitAnswer::Refused(Refusal::StoreUnavailable));
        assert!(ledger.is_clean());
    }

    #[test]
    fn a_fenced_hook_never_reaches_dispatch_in_memory() {
        let copy = |seq| {
            let value = bytes::Bytes::new();
            SyncedHook { seq: Seq(seq), value, at_ms: 0, rows: Vec::new(), archive: true }
        };
        let ledger = Ledger::default();
        ledger.attach_copies(vec![copy(1)]);
        ledger.fence();
        ledger.fenced();
        ledger.attach_copies(vec![copy(2), copy(3)]);
        let taken: Vec<_> = ledger.take_copies(Seq(2)).iter().map(|hook| hook.seq).collect();
        assert_eq!(taken, [Seq(2)]);
    }

    fn caller(answer: CommitAnswer) -> (Caller, Waiting) {
        let (reply, waiting) = reply();
        assert!(reply.start());
        let permit = Admission::new(1, 1).admit("acme", 1, 100).unwrap();
        (Caller { reply, answer, permit }, waiting)
    }

    #[tokio::test]
    async fn who_repeats_a_hook_is_told_so_once_that_is_synced_and_refused_if_it_never_is() {
        let duplicate = CommitAnswer::Duplicate(HookId::v7(1, 1));
        let ledger = Ledger::default();
        let ((one, _one), (two, _two)) = (group(1, 3), group(4, 6));
        ledger.enter(one).unwrap();
        ledger.enter(two).unwrap();
        ledger.applied();
        let (of_the_first, waiting) = caller(duplicate);
        ledger.join(Seq(2), of_the_first);
        let synced = ledger.take_synced(Seq(3));
        assert_eq!(synced.first().unwrap().callers.last().unwrap().answer, duplicate);
        let (late, late_waiting) = caller(duplicate);
        ledger.join(Seq(2), late);
        assert_eq!(late_waiting.answer(Instant::now()).await, duplicate, "it is synced already");
        drop(synced);
        assert_eq!(waiting.answer(Instant::now()).await, CommitAnswer::Unknown);

        let (of_the_second, waiting) = caller(duplicate);
        ledger.join(Seq(6), of_the_second);
        ledger.fence();
        let (later, later_waiting) = caller(duplicate);
        ledger.join(Seq(5), later);
        let (other, other_waiting) = caller(duplicate);
        ledger.join(Seq(9), other);
        let refused = CommitAnswer::Refused(Refusal::StoreUnavailable);
        assert_eq!(other_waiting.answer(Instant::now()).await, refused, "nobody knows of it");
        ledger.fenced();
        assert_eq!(waiting.answer(Instant::now()).await, refused);
        assert_eq!(later_waiting.answer(Instant::now()).await, refused);
    }

    #[tokio::test]
    async fn after_a_failure_nothing_is_entered_or_synced_until_the_fence_is_through() {
        let ledger = Ledger::default();
        let ((one, _one), (two, _two), (three, _three)) = (group(1, 1), group(2, 2), group(3, 3));
        ledger.enter(one).unwrap();
        ledger.applied();
        ledger.fail();
        assert_eq!(ledger.syncable(), None);
        assert!(ledger.enter(two).is_err());
        assert_eq!(ledger.fence(), [(Seq(1), Seq(1))]);
        ledger.fenced();
        assert!(ledger.enter(three).is_ok());
    }

    #[tokio::test]
    async fn a_fence_that_takes_too_long_tells_its_callers_nothing_and_keeps_its_groups() {
        let ledger = Ledger::default();
        let (one, waiting) = group(1, 2);
        ledger.enter(one).unwrap();
        ledger.fence();
        assert_eq!(ledger.abandon_callers(), 1);
        assert_eq!(waiting.answer(Instant::now()).await, CommitAnswer::Unknown);
        assert_eq!(ledger.fence(), [(Seq(1), Seq(2))], "still to be deleted");
    }
}
