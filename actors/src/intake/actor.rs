//! Publishes groups to the intake log, repeats failed publishes, and stores the offset and the watermark.
//!
//! It stops before the backup actor, so the final backup has the marks of the last hook and its restore replays nothing.
//!
//! * **Owns:** the tasks that call the log. The groups are in the pending set, which survives it.
//! * **Talks to:** the intake log, and the store (the marks).
//! * **Supervised by:** `services`, one_for_one. While it is down, the gate is open.

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tracing::error;

use super::{IntakeHandle, publish};
use crate::model::batch::Batch;
use crate::model::intake::IntakeMarks;
use crate::ports::{IntakeEvent, Lane};
use crate::store::StoreHandle;
use crate::supervision::{Crash, told_to_crash};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) enum IntakeMsg {
    /// Write the marks if they have changed.
    Flush,
    /// Check the tasks, and update the metrics.
    Report,
    /// Panic, for a drill.
    Crash,
}

impl Crash for IntakeMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct IntakeArgs {
    pub(crate) store: StoreHandle,
    pub(crate) handle: IntakeHandle,
}

pub(crate) struct IntakeState {
    args: IntakeArgs,
    /// The task that publishes new groups.
    publisher: JoinSet<()>,
    upkeep: JoinSet<()>,
    /// The marks last written, and the store's generation then: a reopen may lose a write that was not synced.
    flushed: Option<(IntakeMarks, u64)>,
    has_stuck: bool,
}

pub(crate) struct Intake;

impl Actor for Intake {
    type Msg = IntakeMsg;
    type State = IntakeState;
    type Arguments = IntakeArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<IntakeMsg>,
        args: IntakeArgs,
    ) -> Result<IntakeState, ActorProcessingErr> {
        let (mut publisher, mut upkeep) = (JoinSet::new(), JoinSet::new());
        let (sender, groups) = unbounded_channel();
        publisher.spawn(publish::publish_new(groups));
        upkeep.spawn(publish::reconcile(args.handle.clone()));
        upkeep.spawn(publish::poll(args.handle.clone()));
        args.handle.set_publisher(Some(sender));
        myself.send_after(args.handle.settings().offset_flush, || IntakeMsg::Flush);
        myself.cast(IntakeMsg::Report)?;
        Ok(IntakeState { args, publisher, upkeep, flushed: None, has_stuck: false })
    }

    async fn handle(
        &self,
        myself: ActorRef<IntakeMsg>,
        message: IntakeMsg,
        state: &mut IntakeState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            IntakeMsg::Flush => {
                state.flush().await;
                myself.send_after(state.args.handle.settings().offset_flush, || IntakeMsg::Flush);
            }
            IntakeMsg::Report => {
                // A task ends only if it panics.
                state.publisher.try_join_next().or(state.upkeep.try_join_next()).transpose()?;
                state.report();
                myself.send_after(REPORT_INTERVAL, || IntakeMsg::Report);
            }
            IntakeMsg::Crash => told_to_crash(),
        }
        Ok(())
    }

    /// Waits for the first publish of every group. The next boot republishes the groups that are still unconfirmed.
    async fn post_stop(
        &self,
        _: ActorRef<IntakeMsg>,
        state: &mut IntakeState,
    ) -> Result<(), ActorProcessingErr> {
        state.args.handle.set_publisher(None);
        state.publisher.join_next().await;
        state.flush().await;
        Ok(())
    }
}

impl IntakeState {
    /// Writes the marks without an fsync. They cover only durable groups, so any state of the store may contain them.
    async fn flush(&mut self) {
        let IntakeArgs { store, handle } = &self.args;
        if handle.target().is_none() {
            return;
        }
        let (marks, state) = (handle.marks(), store.state());
        if self.flushed == Some((marks, state.generation)) || state.failing.is_some() {
            return;
        }
        let mut batch = Batch::default();
        marks.write(&mut batch);
        // The handle reports a failure to the Store, and the next flush repeats the write.
        if store.apply(batch, Lane::Commit).await.is_ok() {
            self.flushed = Some((marks, state.generation));
        }
    }

    fn report(&mut self) {
        let status = self.args.handle.status();
        let pending = status.pending;
        if pending.stuck > 0 && !self.has_stuck {
            let reason = status.error.as_ref().map(ToString::to_string);
            error!(
                records = pending.stuck,
                reason, "hooks are stuck with one half of their commit; retries continue"
            );
        }
        self.has_stuck = pending.stuck > 0;
        self.args.handle.emit(IntakeEvent::Sampled {
            is_ready: !status.is_gate_open,
            records: pending.records,
            bytes: pending.bytes,
            stuck: pending.stuck,
            oldest_carried: pending.oldest_carried,
            offset_lag: pending.offset_lag,
        });
    }
}
