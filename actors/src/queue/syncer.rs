//! Makes groups durable and acks their callers: one fsync of the WAL covers every group applied so far.
//!
//! During the fsync the Writer builds and applies the next group, so a group costs the larger of its CPU time and its
//! fsync, not their sum. The replies are sent in one block without an await, so a crash cannot fall between two of them.
//!
//! Only an fsync of the database that received a group covers it. If the store has been reopened in between, the group is fenced.
//!
//! Dispatch writes the results of deliveries without an fsync, and a power cut would repeat those deliveries. The next group's
//! fsync covers them. Only if no group comes within [`RESULT_WAIT`] do they get an fsync of their own.
//!
//! * **Owns:** the deadline of unsynced results. Unacknowledged groups are in the ledger, and the synced position is in the mark.
//! * **Talks to:** the store (sync), the Writer (wake-up, fence), its subscribers (one [`Synced`] per fsync of groups), the
//!   feeds (copies of the hooks). Dispatch reports its results.
//! * **Supervised by:** `queue`, one_for_all with the Writer.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::Instant;
use tracing::warn;

use super::canary;
use super::feed::{self, HookFeed};
use super::ledger::{Group, Ledger, UnsyncedGroups};
use super::mark::SyncedMark;
use super::synced::{Hints, Subscriber, Synced};
use super::writer_handle::WriterHandle;
use crate::ports::{Event, Events};
use crate::store::StoreHandle;
use crate::supervision::{Crash, Doorbell, Slot, told_to_crash};

/// The time for which results wait for the fsync of a group. It leaves half a second for their write and their own fsync.
const RESULT_WAIT: Duration = Duration::from_millis(500);

pub(crate) enum SyncerMsg {
    /// There are applied groups in the ledger.
    Sync,
    /// Dispatch has written the first results since the last fsync.
    ResultsWritten,
    /// The deadline of the results may have come.
    ResultTimer,
    /// Panic, for a drill.
    Crash,
}

impl Crash for SyncerMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

/// The handle through which the Writer and dispatch report their writes.
#[derive(Clone)]
pub struct SyncerHandle {
    slot: Slot<SyncerMsg>,
    wakeup: Doorbell<SyncerMsg>,
    /// It is rearmed by the fsync that covers the results, so a busy dispatch sends one message per fsync.
    results: Doorbell<SyncerMsg>,
    feeds: Vec<HookFeed>,
}

impl Default for SyncerHandle {
    fn default() -> Self {
        let slot = Slot::default();
        Self {
            wakeup: Doorbell::new(&slot, || SyncerMsg::Sync),
            results: Doorbell::new(&slot, || SyncerMsg::ResultsWritten),
            slot,
            feeds: Vec::new(),
        }
    }
}

impl SyncerHandle {
    pub(crate) fn slot(&self) -> &Slot<SyncerMsg> {
        &self.slot
    }

    /// Returns a handle for [`SyncerArgs`] whose Syncer also sends the synced hooks to `feed`.
    pub(crate) fn feeding(mut self, feed: &HookFeed) -> Self {
        self.feeds.push(feed.clone());
        self
    }

    pub(super) fn wake(&self) {
        self.wakeup.ring();
    }

    /// Requests an fsync of the results of deliveries that the caller has written. It begins within [`RESULT_WAIT`].
    pub(crate) fn results_written(&self) {
        self.results.ring();
    }
}

#[derive(Clone)]
pub(crate) struct SyncerArgs {
    pub events: Arc<dyn Events>,
    pub store: StoreHandle,
    pub ledger: Ledger,
    pub mark: SyncedMark,
    pub writer: WriterHandle,
    pub subscribers: Vec<Subscriber>,
    pub handle: SyncerHandle,
}

pub(crate) struct SyncerState {
    args: SyncerArgs,
    /// The deadline of the oldest result that no fsync has covered.
    results_due: Option<Instant>,
    /// A [`SyncerMsg::ResultTimer`] is scheduled. It outlasts the fsyncs of groups, so that those need no timer each.
    has_timer: bool,
}

/// Fsyncs the WAL, and then sends the acks.
///
/// * **State:** [`SyncerState`] has the deadline of unsynced results. The unacknowledged groups are in the [`Ledger`].
/// * **Messages:** [`SyncerMsg::Sync`] is the Writer's wake-up signal after it has applied a group, and
///   [`SyncerMsg::ResultsWritten`] is that of dispatch.
/// * **Restart:** one_for_all with the [`Writer`](super::writer::Writer), whose successor fences the unacknowledged groups.
pub(crate) struct Syncer;

impl Actor for Syncer {
    type Msg = SyncerMsg;
    type State = SyncerState;
    type Arguments = SyncerArgs;

    async fn pre_start(
        &self,
        _: ActorRef<SyncerMsg>,
        args: SyncerArgs,
    ) -> Result<SyncerState, ActorProcessingErr> {
        // The Writer, which starts after this actor, fences any groups that a predecessor left.
        args.handle.wakeup.answered();
        args.handle.results.answered();
        Ok(SyncerState { args, results_due: None, has_timer: false })
    }

    async fn handle(
        &self,
        myself: ActorRef<SyncerMsg>,
        message: SyncerMsg,
        state: &mut SyncerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SyncerMsg::Sync => state.sync_applied().await,
            SyncerMsg::ResultsWritten => state.await_group(&myself),
            SyncerMsg::ResultTimer => state.sync_overdue_results(&myself).await,
            SyncerMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl SyncerState {
    /// Fsyncs until every applied group is synced.
    async fn sync_applied(&mut self) {
        self.args.handle.wakeup.answered();
        while let Some(UnsyncedGroups { last, generation }) = self.args.ledger.begin_sync() {
            self.cover_results();

            let SyncerArgs { events, store, ledger, writer, .. } = &self.args;
            if canary::ACK_BEFORE_SYNC.is_on() {
                self.finish(ledger.take_synced(last));
            }

            let started = Instant::now();
            if let Err(error) = store.sync_in(generation).await
                && !canary::IGNORE_ERROR.is_on()
            {
                warn!(%error, "WAL fsync failed; rolling back (fencing) every group it covers");
                ledger.fail();
                writer.fence(generation);
                return;
            }

            let groups = ledger.take_synced(last);
            let count = u64::try_from(groups.len()).unwrap_or(u64::MAX);
            self.finish(groups);
            writer.wake();
            events.emit(&Event::WalSynced { groups: count, took: started.elapsed() });
        }
    }

    /// Gives unsynced results their deadline.
    fn await_group(&mut self, myself: &ActorRef<SyncerMsg>) {
        let due = *self.results_due.get_or_insert_with(|| Instant::now() + RESULT_WAIT);
        if !std::mem::replace(&mut self.has_timer, true) {
            myself.send_after(due.duration_since(Instant::now()), || SyncerMsg::ResultTimer);
        }
    }

    async fn sync_overdue_results(&mut self, myself: &ActorRef<SyncerMsg>) {
        self.has_timer = false;
        let Some(due) = self.results_due else { return };
        if Instant::now() < due {
            return self.await_group(myself);
        }

        // The store reopens after a failure. That makes the results durable, or finds that they are lost.
        self.cover_results();
        let _ = self.args.store.sync().await;
    }

    /// Must precede the fsync, so that dispatch reports any result that the fsync may miss.
    fn cover_results(&mut self) {
        if self.results_due.take().is_some() {
            self.args.handle.results.answered();
        }
    }

    /// Raises the mark over synced groups, replies to their callers and notifies the subscribers.
    fn finish(&self, groups: Vec<Group>) {
        let (Some(oldest), Some(newest)) = (groups.first(), groups.last()) else { return };
        let first = oldest.first;
        let last = newest.last;

        // The copies precede the mark, so that a reader that sees the mark finds them.
        feed::send(&self.args.handle.feeds, self.args.ledger.take_copies(last));
        self.args.mark.raise(last);

        let mut hints = Hints::default();
        for mut group in groups {
            hints.append(&mut group.hints);
            for caller in group.callers {
                caller.reply.send(caller.answer);
            }
        }
        if let Some(intake) = self.args.ledger.intake() {
            intake.synced(last);
        }

        let synced = Arc::new(Synced { first, last, hints });
        self.args.subscribers.iter().for_each(|notify| notify(&synced));
    }
}
