//! The running node's position in the intake log, and its move to another log.
//!
//! When the log turns out to be replaced, the node holds its acks and passes through three phases:
//!
//! | Phase | It ends when | The stored marks meanwhile |
//! | --- | --- | --- |
//! | `Lost` | The new log's identity and partition are known | The lowest, which are true of any log |
//! | `Refilling` | Both are stored, and the stored hooks are in the new log | The same |
//! | `Steady`, with `needs_backup` | A backup contains the new position | Those of the new log |
//!
//! The *epoch* counts the moves. The result of a call that began in another epoch may be of another log, and is discarded.

use std::time::Duration;

use tracing::error;

use super::{DualState, IntakeHandle};
use crate::model::ids::Seq;
use crate::model::intake::{IntakeMarks, LogIdentity, LogState, Unlogged};
use crate::ports::{Appended, Event, IntakeClass, IntakeError, IntakeRisks, LogPositions};
use crate::queue::dual::progress::{LogFact, LogProgress, RetentionRisk};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum MovePhase {
    #[default]
    Steady,
    Lost,
    Refilling,
}

#[derive(Debug, Default)]
pub(super) struct IntakePosition {
    pub(super) partition: u32,
    /// Without the fields that [`LogProgress`] has.
    pub(super) log: LogState,
    phase: MovePhase,
    epoch: u64,
    /// The cursor in the log that was replaced.
    lost_at: u64,
    /// The result of the last poll.
    extent: Option<LogPositions>,
    /// The end of a recovery that did not fit the volume.
    pub(super) replay_end: Option<u64>,
    pub(super) unlogged: Unlogged,
    /// `Some` during [`RecordHold::Unchecked`].
    pub(super) unpublished: Option<UnpublishedSeqs>,
    /// The error of the last attempt to end [`RecordHold::Unchecked`].
    pub(super) rejoin_error: Option<IntakeError>,
}

/// The hooks of earlier processes that may lack their records.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnpublishedSeqs {
    pub(super) after: Seq,
    pub(super) through: Seq,
}

impl IntakePosition {
    pub(super) fn resume(partition: u32, mut log: LogState, has_backups: bool) -> Self {
        log.needs_backup &= has_backups;
        Self { partition, log, ..Self::default() }
    }
}

/// The reason that no hook gets a record although the log may be reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordHold {
    LogReplaced,
    /// The node has started without the log.
    Unchecked,
    AwaitingBackup,
    /// New hooks would take the space that the rest of a recovery needs, and overtake it.
    Replaying,
}

impl RecordHold {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::LogReplaced => "log_replaced",
            Self::Unchecked => "recovering",
            Self::AwaitingBackup => "awaiting_backup",
            Self::Replaying => "replaying",
        }
    }
}

/// The state of the position at the start of a call of the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogDestination {
    pub(crate) partition: u32,
    pub(crate) epoch: u64,
    /// A lower bound of the partition's end after the call.
    min_end: u64,
    pub(crate) confirmations: u64,
}

/// The part of the partition that is not accounted for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnreadRange {
    pub(crate) partition: u32,
    pub(crate) epoch: u64,
    pub(crate) next: u64,
    pub(crate) extent: LogPositions,
}

impl DualState {
    pub(super) fn hold(&self) -> Option<RecordHold> {
        match self.position.phase {
            MovePhase::Lost | MovePhase::Refilling => Some(RecordHold::LogReplaced),
            MovePhase::Steady if self.position.unpublished.is_some() => Some(RecordHold::Unchecked),
            MovePhase::Steady if self.position.log.needs_backup => Some(RecordHold::AwaitingBackup),
            MovePhase::Steady if self.position.replay_end.is_some() => Some(RecordHold::Replaying),
            MovePhase::Steady => None,
        }
    }

    pub(super) fn marks(&self) -> IntakeMarks {
        match self.position.phase {
            MovePhase::Lost | MovePhase::Refilling => IntakeMarks::default(),
            MovePhase::Steady => {
                let mut marks = self.pending.marks();
                if let Some(unpublished) = self.position.unpublished {
                    marks.watermark = marks.watermark.min(unpublished.after);
                }
                marks
            }
        }
    }

    /// Returns the positions of a publish, if they are in the current log.
    pub(super) fn verify(
        &mut self,
        to: LogDestination,
        appended: Appended,
    ) -> Result<Appended, IntakeError> {
        self.saw_end(to, appended.highest.saturating_add(1));
        if to.epoch == self.position.epoch {
            return Ok(appended);
        }
        Err(replaced())
    }

    /// Records the end of the partition that a call has found. An end below the known one shows that the log was replaced.
    fn saw_end(&mut self, began: LogDestination, end: u64) {
        if began.epoch != self.position.epoch {
            return;
        }
        if end < began.min_end && !crate::canary::IGNORE_LOG_IDENTITY.is_on() {
            return self.lose_log("it has lost confirmed records");
        }
        self.pending.log_end = self.pending.log_end.max(end);
        if crate::canary::OFFSET_FOLLOWS_END.is_on() {
            self.pending.cursor.pass(end, Seq(0));
        }
    }

    /// Enters the phase `Lost`. Only the first loss of a move is recorded and logged.
    fn lose_log(&mut self, evidence: &str) {
        if self.position.phase == MovePhase::Steady {
            self.position.lost_at = self.pending.cursor.next();
            self.position.log.needs_backup = true;
            self.position.log.lost_end = Some(self.position.lost_at);
            error!(
                target: "ankusa_actors::intake",
                evidence,
                "the intake log was replaced; it is not used until the stored hooks are in the new log and in a backup"
            );
        }
        self.restart(MovePhase::Lost, 0);
    }

    /// Begins a new epoch, in a log that starts at `earliest`.
    fn restart(&mut self, phase: MovePhase, earliest: u64) {
        self.position.phase = phase;
        self.position.epoch += 1;
        self.position.extent = None;
        self.pending.restart_log_at(earliest);
    }
}

fn replaced() -> IntakeError {
    IntakeError::new(IntakeClass::Unavailable, "the log was replaced during the call")
}

impl IntakeHandle {
    pub(crate) fn hold(&self) -> Option<RecordHold> {
        self.state().hold()
    }

    fn progress(&self) -> LogProgress {
        *self.0.progress.borrow()
    }

    /// Only for the intake actor.
    pub(crate) fn note(&self, fact: LogFact) {
        self.0.progress.send_modify(|progress| progress.note(fact));
    }

    pub(crate) fn log_state(&self) -> LogState {
        let (_partition, _marks, log) = self.rows();
        log
    }

    pub(crate) fn retention(&self) -> RetentionRisk {
        self.progress().retention(self.state().position.epoch)
    }

    pub(crate) fn is_trim_failing(&self) -> bool {
        self.progress().is_trim_failing
    }

    pub(crate) fn read_lag(&self) -> Duration {
        self.progress().read_lag()
    }

    pub(crate) fn emit_risks(&self) {
        let mut risks = IntakeRisks::default();
        risks.last_gap_ms = self.log_state().last_gap_ms;
        risks.is_retention_at_risk = self.retention() != RetentionRisk::Ok;
        risks.only_local_since_ms = self.only_local_since_ms();
        risks.read_lag = self.read_lag();
        self.0.events.emit(&Event::IntakeRisks(risks));
    }

    /// Returns the rows that describe the position, as of one moment: the partition, the marks and the log's state.
    pub(crate) fn rows(&self) -> (u32, IntakeMarks, LogState) {
        let progress = self.progress();
        let state = self.state();
        let IntakePosition { partition, ref log, epoch, .. } = state.position;
        let mut log = progress.complete(log.clone(), epoch);

        // A start without the log has not published the previous process's hooks yet.
        let has_earlier_acks = log.has_local_acks && log.is_unchecked;
        let has_own_acks = state.gate.is_optional && state.pending.oldest_late_ms().is_some();
        log.has_local_acks = has_earlier_acks || has_own_acks;
        (partition, state.marks(), log)
    }

    pub(crate) fn assigned(&self) -> Seq {
        self.state().pending.assigned
    }

    /// Begins a call of the log that appends this many records.
    pub(crate) fn destination(&self, records: u64) -> LogDestination {
        let state = self.state();
        LogDestination {
            partition: state.position.partition,
            epoch: state.position.epoch,
            min_end: state.pending.log_end.saturating_add(records),
            confirmations: state.gate.confirmations(),
        }
    }

    /// Checks that a publish outside the pending set reached the current log.
    pub(crate) fn verify(&self, to: LogDestination, appended: Appended) -> Result<(), IntakeError> {
        self.state().verify(to, appended).map(drop)
    }

    /// Returns an error unless the quarantined hook of this publish may be acked.
    pub(crate) fn confirm_quarantined(
        &self,
        seq: Seq,
        to: LogDestination,
        appended: Appended,
    ) -> Result<(), IntakeError> {
        let mut state = self.state();
        state.verify(to, appended)?;
        state.pending.cursor.confirmed(seq, appended.positions, appended.highest);
        if state.hold().is_some() { Err(replaced()) } else { Ok(()) }
    }

    /// Records a poll. `partitions` is the topic's number of partitions, if it was queried.
    pub(crate) fn polled(
        &self,
        began: LogDestination,
        positions: Result<LogPositions, IntakeError>,
        identity: Option<LogIdentity>,
        partitions: Option<u32>,
    ) {
        let mut state = self.state();
        if began.epoch == state.position.epoch && state.position.phase != MovePhase::Lost {
            let known = &state.position.log.identity;
            if let Some(found) = identity
                && found.contradicts(known)
                && !crate::canary::IGNORE_LOG_IDENTITY.is_on()
            {
                let evidence = format!("it was {known}, and is {found}");
                state.lose_log(&evidence);
            } else if partitions.is_some_and(|partitions| partitions <= began.partition) {
                state.lose_log("it lacks this node's partition");
            } else if let Ok(extent) = positions {
                state.position.extent = Some(extent);
                state.saw_end(began, extent.end);
            }
        }

        state.gate.polled(self.settings(), began.confirmations, positions.err());
    }

    pub(crate) fn found_loss(&self) {
        let mut state = self.state();
        if state.position.phase != MovePhase::Lost {
            state.lose_log("it has lost confirmed records");
        }
    }

    /// Returns `None` until a poll has found the current log.
    pub(crate) fn unread(&self) -> Option<UnreadRange> {
        let DualState { position, pending, .. } = &*self.state();
        let IntakePosition { partition, epoch, extent, .. } = *position;
        if position.phase != MovePhase::Steady {
            return None;
        }
        Some(UnreadRange { partition, epoch, next: pending.cursor.next(), extent: extent? })
    }

    /// Moves the cursor to `next`. `passed` is the highest seq of this process that may be below it.
    pub(crate) fn pass(&self, epoch: u64, next: u64, passed: Seq) {
        let mut state = self.state();
        if epoch == state.position.epoch {
            state.pending.cursor.pass(next, passed);
        }
    }

    /// Returns whether the rest of a recovery is replayed, or lost with its log; `None` if there is none.
    pub(crate) fn is_replay_done(&self) -> Option<bool> {
        let DualState { position, pending, .. } = &*self.state();
        position.replay_end.map(|end| position.epoch > 0 || pending.cursor.next() >= end)
    }

    pub(crate) fn end_replay(&self) {
        self.state().position.replay_end = None;
    }

    /// Whether the log of `epoch` is the current one, and responds.
    pub(crate) fn is_reachable(&self, epoch: u64) -> bool {
        let state = self.state();
        epoch == state.position.epoch && state.gate.has_responded()
    }

    /// Returns the known end of the log, unless a call has failed or the node waits for the log.
    pub(crate) fn settled_end(&self) -> Option<u64> {
        let state = self.state();
        let is_healthy = state.gate.has_responded() && state.gate.error().is_none();
        if is_healthy && state.hold().is_none() { Some(state.pending.log_end) } else { None }
    }

    /// Begins to refill the log `identity`. Returns the new epoch, and the cursor in the log that was replaced.
    pub(crate) fn move_to(
        &self,
        identity: LogIdentity,
        partition: u32,
        earliest: u64,
    ) -> (u64, u64) {
        let mut state = self.state();
        state.restart(MovePhase::Refilling, earliest);
        let position = &mut state.position;
        position.partition = partition;
        position.log.move_to(identity);
        position.log.needs_backup = self.0.has_backups;
        (position.epoch, position.lost_at)
    }

    /// Records that the store has had every hook up to `through`, which this process is about to publish again.
    pub(crate) fn will_republish(&self, through: Seq) {
        self.state().position.log.add_writer(self.writer(), through);
    }

    /// During [`RecordHold::Unchecked`], the hooks above the first seq and up to the second may lack their records.
    pub(crate) fn unpublished(&self) -> Option<(Seq, Seq)> {
        self.state().position.unpublished.map(|seqs| (seqs.after, seqs.through))
    }

    pub(crate) fn republished(&self, through: Seq) {
        if let Some(unpublished) = &mut self.state().position.unpublished {
            unpublished.after = through;
        }
    }

    /// Returns the previous error.
    pub(crate) fn rejoin_failed(&self, error: IntakeError) -> Option<IntakeError> {
        self.state().position.rejoin_error.replace(error)
    }

    /// Ends [`RecordHold::Unchecked`].
    pub(crate) fn rejoined(&self) {
        let position = &mut self.state().position;
        position.unpublished = None;
        position.rejoin_error = None;
        position.log.is_unchecked = false;
        position.log.unpublished_ms = None;
        if position.phase == MovePhase::Steady {
            position.log.lost_end = None;
        }
    }

    /// Ends the refill of `epoch`, unless the log has been replaced again.
    pub(crate) fn refilled(&self, epoch: u64) {
        let position = &mut self.state().position;
        if epoch == position.epoch {
            position.phase = MovePhase::Steady;
            position.log.lost_end = None;
        }
    }

    /// Records that a backup contains the position of `epoch`. Returns false if that is not the current, complete one.
    pub(crate) fn backed_up(&self, epoch: u64) -> bool {
        let position = &mut self.state().position;
        let is_current = epoch == position.epoch && position.phase == MovePhase::Steady;
        if is_current {
            position.log.needs_backup = false;
        }
        is_current
    }
}
