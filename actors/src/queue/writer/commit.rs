//! Commits one group: builds it, enters it in the ledger, starts its publish in dual mode, and applies it.

use ractor::ActorRef;
use tokio::time::Instant;
use tracing::warn;

use super::{WriterMsg, WriterState};
use crate::model::batch::Batch;
use crate::model::ids::Seq;
use crate::ports::{Event, Lane};
use crate::queue::canary;
use crate::queue::dual::logged::LoggedGroup;
use crate::queue::group::{Built, GroupPlan, NewGroup};
use crate::queue::ledger::Group;
use crate::queue::writer_handle::CommitBatch;
use crate::store::losses::Losses;

impl WriterState {
    pub(super) async fn commit(&mut self, batches: Vec<CommitBatch>, myself: &ActorRef<WriterMsg>) {
        let (mut entries, mut permits) = (Vec::new(), Vec::with_capacity(batches.len()));
        for batch in batches {
            entries.extend(batch.entries);
            permits.push(batch.capacity);
        }
        self.reject_without_space(&mut entries).await;
        self.prepare_keys(&mut entries).await;
        let (plan, intake) = (self.plan(self.next_seq), self.args.ledger.intake().cloned());
        let Some(known) = &mut self.known else { return };
        let count = entries.len();
        let mut logged = intake.as_ref().map(|intake| LoggedGroup::new(intake, count));
        let Built { new, repeated } = plan.build(entries, known, logged.as_mut());
        for (seq, caller) in repeated {
            self.args.ledger.join(seq, caller);
        }
        let Some(NewGroup { mut group, mut batch, losses, next_seq, copies }) = new else {
            return logged.into_iter().for_each(|it| it.join_duplicates(&self.args.ledger));
        };
        let (hooks, last) = (next_seq.0.saturating_sub(plan.first.0), group.last);
        self.next_seq = next_seq;
        self.last_group_hooks = if logged.is_some() { count } else { group.callers.len() };
        let (started, bytes) = (Instant::now(), u64::try_from(batch.bytes()).unwrap_or(u64::MAX));
        if canary::ACK_BEFORE_APPLY.is_on() {
            group.callers.drain(..).for_each(|caller| caller.reply.send(caller.answer));
        }
        if !self.enter(group) {
            return logged.into_iter().for_each(LoggedGroup::refuse);
        }
        self.args.ledger.attach_copies(copies);
        // From here on, a hook with a record is never rejected.
        if let Some(logged) = logged {
            logged.start(&self.args.ledger, (plan.first, last), &mut batch);
        }
        let applied = self.write(last, (batch, losses), myself).await;
        drop(permits);
        if applied {
            let took = started.elapsed();
            self.args.events.emit(&Event::CommitApplied { hooks, bytes, took });
        }
    }

    pub(super) fn plan(&self, first: Seq) -> GroupPlan {
        let clock = &self.args.clock;
        let (now_ms, keys_ms) = (clock.now_ms(), clock.settled_ms());
        GroupPlan {
            first,
            at_ms: self.args.ledger.stamp(now_ms),
            keys_ms,
            ttl_from_ms: keys_ms.max(clock.shown_ms(now_ms)),
            archive: self.args.archive,
            max_tenants: self.args.tenants.max,
            synced_through: self.args.mark.get(),
        }
    }

    /// Enters a group in the ledger. Returns false if it was rejected instead.
    pub(super) fn enter(&mut self, group: Group) -> bool {
        let Err(group) = self.args.ledger.enter(group) else { return true };
        // An fsync has failed meanwhile, and its `Fence` is in the mailbox. This group was never applied, so the state
        // that includes it is wrong. The fence reloads it.
        self.known = None;
        group.refuse();
        false
    }

    /// Applies the group that was entered last, and hands it to the Syncer. Returns false if it is being fenced.
    pub(super) async fn write(
        &mut self,
        last: Seq,
        (mut batch, losses): (Batch, Losses),
        myself: &ActorRef<WriterMsg>,
    ) -> bool {
        if let Some(intake) = self.args.ledger.intake() {
            intake.note_written(last, &mut batch);
        }
        if canary::SPLIT_BATCH.is_on() {
            let [hooks, obligations] = batch.split_off_hooks();
            let _ = self.rows.apply_on(hooks, Lane::Commit).await;
            batch = obligations;
        }
        // The commit: one atomic batch, which the Syncer makes durable.
        let applied = async {
            losses.write(&self.args.store, &mut batch)?;
            self.rows.apply_on(batch, Lane::Commit).await
        };
        if let Err(error) = applied.await
            && !canary::IGNORE_ERROR.is_on()
        {
            warn!(%error, last_seq = last.0, "group commit failed; rolling it back (fence)");
            self.args.ledger.fail();
            self.fence(None, myself).await;
            return false;
        }
        if let Some(known) = &mut self.known {
            known.keys.applied(last, self.args.mark.get());
        }
        self.args.ledger.applied();
        self.args.syncer.wake();
        self.note_later(myself);
        true
    }
}
