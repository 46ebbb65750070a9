//! Writes unverified hooks to the quarantine, and deletes them from it.
//!
//! Waiting hooks are written as one batch with one fsync, and only then get 202. A failed batch may still appear after
//! the next open of the store. Its senders get 503 and retry, so a rejected hook must never be released later. The batch
//! is therefore fenced first: deleted durably, once the store has been reopened. If that takes too long, the connections
//! are closed without a response.
//!
//! This is separate from the Writer because any client can create work for it: a flood of forged hooks does not queue
//! ahead of verified ones, and has its own fsyncs.
//!
//! * **Owns:** the `quarantine` column family, and its number of entries and bytes, which it counts at its start.
//! * **Talks to:** the store and Audit.
//! * **Supervised by:** `services`, one_for_one: hooks for the quarantine get 503 while it is down.

mod adoption;
mod counting;
mod removal;

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::time::Instant;
use tracing::{error, info, warn};

use self::counting::SizeCount;
pub(crate) use self::removal::Recorded;
use super::quarantine_handle::{PendingHook, QuarantineHandle};
use super::quarantine_usage::PenSize;
use crate::model::batch::Batch;
use crate::model::failure::FailureClass;
use crate::model::ids::Seq;
use crate::model::intake::QuarantinedRecord;
use crate::model::quarantine::HeldKey;
use crate::ports::{KvError, Lane};
use crate::queue::{CommitAnswer, Refusal};
use crate::store::{RowWriter, SpaceBudget, StoreConfig, StoreHandle, not_settled};
use crate::supervision::{Crash, told_to_crash};

/// Hooks in one batch.
const BATCH_HOOKS: usize = 256;

/// Bytes of one batch; a single hook may be larger.
const BATCH_BYTES: usize = 4 << 20;

/// Pages counted before the boot continues; the rest are counted in the background.
const PAGES_AT_BOOT: usize = 20;

/// The delay between two attempts to fence, or to count.
const RETRY: Duration = Duration::from_millis(50);

/// A quarantined hook has no seq. Real seqs start at 1.
const QUARANTINED: CommitAnswer = CommitAnswer::Committed(Seq(0));

pub(crate) enum QuarantineMsg {
    /// There are hooks in the inbox.
    Flush,
    /// Delete what a failed write may have left, and retry until that is durable.
    Fence,
    /// Continue the count, and retry until it is complete.
    Count,
    /// Delete these hooks. Replies with the number and size of those that existed.
    Remove { keys: Vec<HeldKey>, reply: RpcReplyPort<Result<PenSize, KvError>> },
    /// The same, with an audit row.
    AuditedRemove(Vec<HeldKey>, Box<Recorded>, RpcReplyPort<Result<PenSize, KvError>>),
    /// Add hooks from the intake log.
    Adopt(Vec<QuarantinedRecord>, RpcReplyPort<Result<(), KvError>>),
    /// Recount the quarantine now. Replies with the previous size and the counted one.
    Recount { reply: RpcReplyPort<Result<(PenSize, PenSize), KvError>> },
    /// Replies, after the batch being written, whether no fence is in progress.
    Barrier(RpcReplyPort<bool>),
    /// Panic, for a drill.
    Crash,
}

impl Crash for QuarantineMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct QuarantineArgs {
    pub config: StoreConfig,
    pub store: StoreHandle,
    pub handle: QuarantineHandle,
}

/// The fence of a failed write.
struct QuarantineFence {
    since: Instant,
    keys: Vec<HeldKey>,
    /// Rejected once their keys are durably deleted.
    callers: Vec<PendingHook>,
    /// The quarantine must be recounted, because the outcome of a delete is unknown.
    recount: bool,
}

pub(crate) struct QuarantineState {
    args: QuarantineArgs,
    writer: RowWriter,
    space: SpaceBudget,
    fencing: Option<QuarantineFence>,
    counting: Option<SizeCount>,
}

pub(crate) struct Quarantine;

impl Actor for Quarantine {
    type Msg = QuarantineMsg;
    type State = QuarantineState;
    type Arguments = QuarantineArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<QuarantineMsg>,
        args: QuarantineArgs,
    ) -> Result<QuarantineState, ActorProcessingErr> {
        let is_restart = args.handle.record_start();
        args.handle.forget_size();
        let writer = RowWriter::new(args.store.clone());
        let space = SpaceBudget::default();
        let mut state = QuarantineState { args, writer, space, fencing: None, counting: None };

        // Count a small quarantine now. `Count` continues with a large one, and retries after an error.
        state.begin_count();
        for _ in 0..PAGES_AT_BOOT {
            match state.count_page().await {
                // An unreadable quarantine fails the boot; it is never treated as empty.
                Err(error) if !is_restart && state.args.store.state().open => {
                    return Err(error.into());
                }
                Err(_later) => break,
                Ok(()) if state.counting.is_none() => break,
                Ok(()) => {}
            }
        }

        state.args.handle.set_blocked(false);
        myself.cast(QuarantineMsg::Count)?;
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<QuarantineMsg>,
        message: QuarantineMsg,
        state: &mut QuarantineState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            QuarantineMsg::Flush => state.flush(&myself).await,
            QuarantineMsg::Fence => state.fence(&myself).await,
            QuarantineMsg::Count => state.count(&myself).await,
            QuarantineMsg::Remove { keys, reply } => {
                let _ = reply.send(state.remove(keys, None, &myself).await);
            }
            QuarantineMsg::AuditedRemove(keys, recorded, reply) => {
                let _ = reply.send(state.remove(keys, Some(*recorded), &myself).await);
            }
            QuarantineMsg::Adopt(hooks, reply) => {
                drop(reply.send(state.adopt(hooks, &myself).await))
            }
            QuarantineMsg::Recount { reply } => {
                let _ = reply.send(state.recount().await);
            }
            QuarantineMsg::Barrier(reply) => drop(reply.send(state.fencing.is_none())),
            QuarantineMsg::Crash => told_to_crash(),
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<QuarantineMsg>,
        state: &mut QuarantineState,
    ) -> Result<(), ActorProcessingErr> {
        // Nothing will wake the hooks that were waiting for a count.
        state.args.handle.refuse_waiting();
        Ok(())
    }
}

impl QuarantineState {
    /// Writes batches until the inbox is empty.
    async fn flush(&mut self, myself: &ActorRef<QuarantineMsg>) {
        self.args.handle.rearm_wakeup();
        loop {
            if self.fencing.is_some() {
                self.args.handle.refuse_waiting();
                return;
            }
            if self.counting.is_some() {
                // The end of the count triggers another flush.
                return;
            }
            let hooks = self.collect();
            if hooks.is_empty() {
                return;
            }
            self.write(hooks, myself).await;
        }
    }

    /// Takes waiting hooks up to the caps, and skips those whose callers have cancelled.
    fn collect(&self) -> Vec<PendingHook> {
        let mut bytes = 0;
        let mut hooks: Vec<PendingHook> = Vec::new();
        while hooks.len() < BATCH_HOOKS {
            let fits =
                |next: &PendingHook| hooks.is_empty() || bytes + next.envelope.len() <= BATCH_BYTES;
            let Some(next) = self.args.handle.inbox.pop_if(fits) else { break };
            if let Some(next) = self.args.handle.start(next) {
                bytes += next.envelope.len();
                hooks.push(next);
            }
        }
        hooks
    }

    /// Writes one batch, and replies to its callers. After a failure, they wait for the fence.
    async fn write(&mut self, hooks: Vec<PendingHook>, myself: &ActorRef<QuarantineMsg>) {
        let bytes = hooks.iter().map(|hook| hook.envelope.len()).sum();
        if self.space.grant(&self.args.store, bytes).await < bytes {
            for hook in hooks {
                hook.reply.send(CommitAnswer::Refused(Refusal::StoreUnavailable));
            }
            return;
        }

        let mut batch = Batch::default();
        for hook in &hooks {
            hook.key.put(&hook.summary, hook.envelope.clone(), &mut batch);
        }
        let written = if crate::canary::HELD_UNSYNCED.is_on() {
            self.writer.apply_on(batch, Lane::Commit).await
        } else {
            self.writer.apply_synced(batch, Lane::Commit).await
        };

        match written {
            Ok(()) => {
                for hook in hooks {
                    hook.into_reply().send(QUARANTINED);
                }
            }
            Err(error) => {
                warn!(%error, hooks = hooks.len(), "quarantine write failed; rolling it back (fence)");
                let keys = hooks.iter().map(|hook| hook.key.clone()).collect();
                self.begin_fence(keys, hooks, false, myself);
            }
        }
    }

    /// Handles a failed write that need not be rolled back, but leaves the size unknown: a fence without keys waits for the
    /// reopen of the store.
    fn recount_after_reopen(&mut self, myself: &ActorRef<QuarantineMsg>) {
        self.args.handle.forget_size();
        self.begin_fence(Vec::new(), Vec::new(), true, myself);
    }

    fn begin_fence(
        &mut self,
        keys: Vec<HeldKey>,
        callers: Vec<PendingHook>,
        recount: bool,
        myself: &ActorRef<QuarantineMsg>,
    ) {
        self.args.handle.set_blocked(true);
        let since = Instant::now();
        self.fencing = Some(QuarantineFence { since, keys, callers, recount });
        myself.send_after(RETRY, || QuarantineMsg::Fence);
    }

    /// Makes one attempt to fence, and schedules another unless the fence is durable.
    async fn fence(&mut self, myself: &ActorRef<QuarantineMsg>) {
        let Some(mut fencing) = self.fencing.take() else { return };
        self.args.handle.refuse_waiting();

        match self.delete_durably(&fencing.keys).await {
            Ok(()) => {
                let took_ms = fencing.since.elapsed().as_millis();
                info!(took_ms, "quarantine rollback (fence) complete; quarantining hooks again");
                for caller in fencing.callers {
                    caller.reply.send(CommitAnswer::Refused(Refusal::StoreUnavailable));
                }

                if fencing.recount {
                    self.begin_count();
                }
                self.args.handle.set_blocked(false);
                let _ = myself.cast(QuarantineMsg::Count);
            }
            Err(not_yet) => {
                let deadline = Duration::from_millis(self.args.config.fence_deadline_ms);
                if fencing.since.elapsed() >= deadline && !fencing.callers.is_empty() {
                    let callers = fencing.callers.len();
                    error!(callers, reason = %not_yet, "quarantine rollback (fence) timed out; closing connections without a response");
                    // Dropping a started reply reports the outcome as unknown.
                    fencing.callers.clear();
                }

                self.fencing = Some(fencing);
                myself.send_after(RETRY, || QuarantineMsg::Fence);
            }
        }
    }

    async fn delete_durably(&mut self, keys: &[HeldKey]) -> Result<(), KvError> {
        self.writer.check_reopened()?;
        let mut batch = Batch::default();
        for key in keys {
            key.delete(&mut batch);
        }
        self.writer.apply_synced(batch, Lane::Commit).await?;
        self.writer.settled();
        Ok(())
    }

    /// Returns the tracked size and the counted size. Nothing else can change either during the count.
    async fn recount(&mut self) -> Result<(PenSize, PenSize), KvError> {
        self.finish_count().await?;
        let before = self.args.handle.size().unwrap_or_default();

        self.counting = Some(SizeCount::begin());
        self.finish_count().await?;
        let counted = self.args.handle.size().unwrap_or_default();

        if before != counted {
            warn!(?before, ?counted, "corrected the quarantine's size counters");
        }
        Ok((before, counted))
    }

    /// Waits until the quarantine's size is known.
    async fn finish_count(&mut self) -> Result<(), KvError> {
        if self.fencing.is_some() {
            return Err(not_yet("a failed write is being rolled back"));
        }
        while self.counting.is_some() {
            self.count_page().await?;
        }
        Ok(())
    }

    fn begin_count(&mut self) {
        self.args.handle.forget_size();
        self.counting = Some(SizeCount::begin());
    }

    /// Counts one page per message, so that other messages are handled in between.
    async fn count(&mut self, myself: &ActorRef<QuarantineMsg>) {
        if self.fencing.is_some() {
            return;
        }

        match self.count_page().await {
            Err(error) => {
                if error.class != FailureClass::NotRunning {
                    warn!(%error, "cannot count the quarantine; no hooks are quarantined until it can be counted");
                }
                self.args.handle.refuse_waiting();
                myself.send_after(RETRY, || QuarantineMsg::Count);
            }
            Ok(()) if self.counting.is_some() => {
                let _ = myself.cast(QuarantineMsg::Count);
            }
            // Queued hooks have been waiting for the count.
            Ok(()) => self.args.handle.wake(),
        }
    }

    /// Continues the count in progress by one page, and publishes the size after the last one.
    async fn count_page(&mut self) -> Result<(), KvError> {
        let Some(counting) = &mut self.counting else { return Ok(()) };
        if !self.writer.can_settle() {
            return Err(not_settled());
        }
        self.writer.begin_settling().await?;

        if let Some(size) = counting.page(&self.args.store).await? {
            self.counting = None;
            self.args.handle.set_size(size);
        }
        Ok(())
    }
}

fn not_yet(why: &str) -> KvError {
    KvError { class: FailureClass::NotRunning, op: "quarantine", detail: why.to_owned() }
}
