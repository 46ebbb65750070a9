//! The state of dual mode that the Writer, the Syncer and the intake actor share. Like the ledger, of which it is a part,
//! it is created with the supervision tree: a crash of any of them loses neither a group nor its callers.

mod local;
mod position;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;

pub(super) use self::local::LOG_WAIT;
use self::position::{IntakePosition, UnpublishedSeqs};
pub(crate) use self::position::{LogDestination, RecordHold, UnreadRange};
use super::allowance::LogAllowance;
use super::gate::LogGate;
use super::logged::LoggedHook;
use super::pending::{AttachOutcome, GroupWaiter, LostGroup, PendingSet, PendingTotals};
use super::progress::LogProgress;
use super::publish::PublishAttempt;
use super::stored::{read_log_state, read_meta, read_producer, read_unlogged, replay_end};
use super::{IntakeSettings, IntakeSetup};
use crate::model::backup::random_token;
use crate::model::batch::Batch;
use crate::model::failure::FailureClass;
use crate::model::ids::{HookId, Seq};
use crate::model::intake::{IntakeMarks, Producer, write_writer};
use crate::model::retry::{Next, RetryPolicy};
use crate::ports::lock;
use crate::ports::{
    Appended, Entropy, Event, Events, IntakeClass, IntakeError, IntakeEvent, IntakeHalf,
    IntakeRefusal, KvError,
};
use crate::queue::group::seq_before;
use crate::queue::ledger::Caller;
use crate::queue::{CommitAnswer, Refusal};
use crate::store::StoreHandle;

/// The backoff of a group's publishes.
const RETRY: RetryPolicy =
    RetryPolicy { base_ms: 100, max_ms: 5_000, max_attempts: u32::MAX, jitter: true };

/// The delay after a permanent error, unless the hooks were acked.
const RETRY_PERMANENT: Duration = Duration::from_secs(60);

#[derive(Default)]
struct DualState {
    pending: PendingSet,
    gate: LogGate,
    position: IntakePosition,
    /// The intake actor's queue of new groups. The pending set bounds its length.
    publisher: Option<UnboundedSender<PublishAttempt>>,
}

impl DualState {
    fn is_running(&self) -> bool {
        self.publisher.as_ref().is_some_and(|publisher| !publisher.is_closed())
    }

    fn is_down(&self) -> bool {
        self.gate.is_down() || !self.is_running()
    }

    /// Whether new hooks get records.
    fn is_usable(&self, settings: &IntakeSettings) -> bool {
        self.is_running() && !self.gate.is_open(settings) && self.hold().is_none()
    }
}

struct SharedIntake {
    setup: IntakeSetup,
    events: Arc<dyn Events>,
    entropy: Arc<dyn Entropy>,
    /// The token of this process in its records.
    writer: String,
    has_backups: bool,
    /// Set by the first Writer.
    producer: OnceLock<Producer>,
    state: Mutex<DualState>,
    /// After the first Writer has loaded it, only the intake actor changes it.
    progress: watch::Sender<LogProgress>,
}

/// The status of dual mode, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntakeStatus {
    pub partition: Option<u32>,
    pub marks: IntakeMarks,
    pub pending: PendingTotals,
    /// New hooks get 503.
    pub is_gate_open: bool,
    /// The log is unreachable, or the intake actor is not running.
    pub is_down: bool,
    /// The last error, until the log works again.
    pub error: Option<IntakeError>,
}

#[derive(Clone)]
pub struct IntakeHandle(Arc<SharedIntake>);

impl fmt::Debug for IntakeHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("IntakeHandle").field(&self.settings().node_id).finish()
    }
}

impl IntakeHandle {
    pub(crate) fn new(
        setup: &IntakeSetup,
        events: &Arc<dyn Events>,
        entropy: &Arc<dyn Entropy>,
        has_backups: bool,
        is_optional: bool,
    ) -> Self {
        let gate = LogGate::new(&*setup.log, is_optional);
        Self(Arc::new(SharedIntake {
            setup: setup.clone(),
            events: Arc::clone(events),
            entropy: Arc::clone(entropy),
            writer: random_token(entropy.bits()),
            has_backups,
            producer: OnceLock::new(),
            state: Mutex::new(DualState { gate, ..DualState::default() }),
            progress: watch::Sender::default(),
        }))
    }

    pub(crate) fn settings(&self) -> &IntakeSettings {
        &self.0.setup.settings
    }

    /// As [`IntakeStatus::is_down`], without a scan of the pending set.
    pub(crate) fn is_down(&self) -> bool {
        self.state().is_down()
    }

    pub(crate) fn is_gate_open(&self) -> bool {
        self.state().gate.is_open(self.settings())
    }

    pub(crate) fn has_wrong_clock(&self) -> bool {
        self.state().gate.has_wrong_clock(self.settings())
    }

    pub fn status(&self) -> IntakeStatus {
        let state = self.state();
        IntakeStatus {
            partition: self.producer().map(|_| state.position.partition),
            marks: state.marks(),
            pending: state.pending.totals(self.settings()),
            is_gate_open: !state.is_usable(self.settings()) && !state.accepts_local(),
            is_down: state.is_down(),
            error: state.position.rejoin_error.as_ref().or(state.gate.error()).cloned(),
        }
    }

    pub(crate) fn setup(&self) -> &IntakeSetup {
        &self.0.setup
    }

    /// `None` until the Writer has loaded the store's position.
    pub(crate) fn producer(&self) -> Option<&Producer> {
        self.0.producer.get()
    }

    pub(crate) fn writer(&self) -> &str {
        &self.0.writer
    }

    pub(crate) fn emit(&self, event: IntakeEvent) {
        self.0.events.emit(&Event::Intake(event));
    }

    fn state(&self) -> MutexGuard<'_, DualState> {
        lock(&self.0.state)
    }

    /// Changes the state, and sends the resulting acks outside the lock.
    fn change_and_ack<T>(
        &self,
        change: impl FnOnce(&mut DualState, &mut Vec<GroupWaiter>) -> T,
    ) -> T {
        let mut acks = Vec::new();
        let mut state = self.state();
        let result = change(&mut state, &mut acks);
        let is_held = state.hold().is_some();
        drop(state);

        for GroupWaiter { mut caller, .. } in acks {
            // No restore would find the record.
            caller.reply.is_local |= is_held;
            caller.reply.send(caller.answer);
        }
        result
    }
}

/// The calls of the Writer and the Syncer.
impl IntakeHandle {
    /// Returns the last seq of this process's groups. The first call continues from the rows of a store whose next seq is
    /// `next_seq`.
    ///
    /// # Errors
    /// A read failed, or the store has not been recovered: new commits would move its marks past records that it lacks.
    pub(crate) fn load(&self, store: &StoreHandle, next_seq: Seq) -> Result<Seq, KvError> {
        if self.producer().is_none() {
            self.resume(store, seq_before(next_seq))?;
        }
        Ok(self.state().pending.assigned)
    }

    /// Initializes the state from the rows of a store whose last seq is `assigned`.
    fn resume(&self, store: &StoreHandle, assigned: Seq) -> Result<(), KvError> {
        let invalid = |detail| KvError { class: FailureClass::Other, op: "load", detail };
        let node = &self.settings().node_id;
        let meta = read_meta(store)?;
        meta.check_node(node).map_err(|mismatch| invalid(mismatch.to_string()))?;

        // A recovery leaves no hook above the watermark. Only a start without the log may have some, and publishes them later.
        let log = read_log_state(store)?;
        let watermark = meta.marks.watermark;
        let partition = match meta.partition {
            Some(partition) if watermark >= assigned || log.is_unchecked => partition,
            Some(_) | None => {
                return Err(invalid("intake_not_recovered: run `ankusa recover` first".to_owned()));
            }
        };

        let producer = read_producer(store, node)?.with_writer(self.writer());
        self.0.progress.send_replace(LogProgress::resume(&log));
        let mut position = IntakePosition::resume(partition, log, self.0.has_backups);
        if position.log.is_unchecked {
            position.unpublished = Some(UnpublishedSeqs { after: watermark, through: assigned });
        }
        position.replay_end = replay_end(store)?;
        position.unlogged = read_unlogged(store)?;
        // The last write of the row may have failed.
        position.unlogged.count = position.unlogged.count.max(position.log.unlogged_recorded);

        // The producer is set last, because it shows that the state is loaded.
        let mut state = self.state();
        state.pending = PendingSet::resume(meta.marks, assigned);
        state.position = position;
        let _ = self.0.producer.set(producer);
        Ok(())
    }

    pub(crate) fn allowance(&self) -> LogAllowance<'_> {
        let state = self.state();
        let settings = self.settings();
        LogAllowance {
            settings,
            events: &self.0.events,
            passes_gate: state.is_running()
                && state.gate.admits(settings)
                && state.hold().is_none(),
            accepts_local: state.accepts_local(),
            records: state.pending.records,
            bytes: state.pending.bytes,
            is_full: false,
        }
    }

    /// Enters the group `first..=last` and starts its publish. Returns the marks for its batch.
    pub(crate) fn start(
        &self,
        first: Seq,
        last: Seq,
        hooks: Vec<LoggedHook>,
        waiters: Vec<GroupWaiter>,
    ) -> IntakeMarks {
        let mut state = self.state();
        let marks = state.marks();
        state.pending.assigned = last;
        if hooks.is_empty() {
            return marks;
        }

        let hooks: Arc<[LoggedHook]> = hooks.into();
        state.pending.enter(first, Arc::clone(&hooks), waiters);
        if state.hold().is_some() {
            // The log was replaced after the group had been admitted.
            state.pending.abandon_providers();
        }
        state.gate.started();

        let publisher = state.publisher.clone();
        // A publish that is dropped unsent records its failure, which takes the lock.
        drop(state);
        let publish = PublishAttempt::new(self, first, hooks, 0);
        if let Some(publisher) = publisher {
            let _ = publisher.send(publish);
        }
        marks
    }

    /// Records in `batch` that the store has had every hook of this process up to `last`, and no later one.
    pub(crate) fn note_written(&self, last: Seq, batch: &mut Batch) {
        write_writer(self.writer(), last, batch);
    }

    /// Makes the caller of a duplicate wait for the hook `original`, or rejects it if that hook may lack its record.
    /// Returns the caller if the hook is not pending.
    pub(crate) fn join(&self, original: HookId, caller: Caller) -> Option<Caller> {
        let (attached, may_lack_record) = self.change_and_ack(|state, acks| {
            let accepts_local_half = state.accepts_local();
            let may_lack_record = state.hold().is_some()
                || state.unlogged().is_some_and(|period| original.at_ms() <= period.to_ms);
            let attached = if may_lack_record && !accepts_local_half {
                AttachOutcome::Carried(caller)
            } else {
                state.pending.attach(original, GroupWaiter { caller, accepts_local_half }, acks)
            };
            (attached, may_lack_record)
        });

        match attached {
            AttachOutcome::Waiting => None,
            AttachOutcome::Carried(caller) => {
                self.emit(IntakeEvent::Refused(IntakeRefusal::PendingDedupe));
                caller.reply.send(CommitAnswer::Refused(Refusal::IntakePending));
                None
            }
            AttachOutcome::NotPending(mut caller) => {
                caller.reply.is_local = may_lack_record;
                Some(caller)
            }
        }
    }

    /// Records an fsync that covers the groups up to `last`.
    pub(crate) fn synced(&self, last: Seq) {
        let records = self.change_and_ack(|state, acks| state.pending.synced(last, acks));
        if records > 0 {
            self.emit(IntakeEvent::Reconciled { half: IntakeHalf::Local, records: records as u64 });
        }
    }

    /// Records that a fence deletes every seq from `from` on. The Writer must write those groups again.
    pub(crate) fn fenced(&self, from: Seq) {
        self.state().pending.fenced(from);
    }

    /// The first seq of the oldest fenced group that has not been written again.
    pub(crate) fn lost_from(&self) -> Option<Seq> {
        self.state().pending.lost_from
    }

    /// Returns that group.
    pub(crate) fn oldest_lost(&self) -> Option<LostGroup> {
        self.state().pending.oldest_lost()
    }

    /// Records that the fenced groups before `next` are in the ledger again.
    pub(crate) fn rewriting_until(&self, next: Option<Seq>) {
        self.state().pending.lost_from = next;
    }

    pub(crate) fn abandon_callers(&self) {
        self.state().pending.abandon_waiters();
    }
}

/// The calls of the intake actor.
impl IntakeHandle {
    pub(crate) fn set_publisher(&self, publisher: Option<UnboundedSender<PublishAttempt>>) {
        let previous = std::mem::replace(&mut self.state().publisher, publisher);
        // Outside the lock: the last sender of a closed channel drops the publishes that are left in it.
        drop(previous);
    }

    /// Records the result of a group's publish.
    pub(super) fn published(
        &self,
        first: Seq,
        is_retry: bool,
        result: Result<(LogDestination, Appended), IntakeError>,
    ) {
        let settings = self.settings();
        self.change_and_ack(|state, acks| {
            match result.and_then(|(to, appended)| state.verify(to, appended)) {
                Ok(appended) => {
                    state.gate.confirmed(settings);
                    state.pending.confirmed(first, appended, acks);
                }
                Err(error) => {
                    let DualState { pending, gate, .. } = state;
                    let is_permanent = error.class == IntakeClass::Permanent;
                    gate.failed(settings, error, is_retry);
                    let delay = |failures| self.retry_delay(gate, is_permanent, failures);
                    pending.failed(first, is_permanent, delay, acks);
                }
            }
        });
    }

    /// Returns the time until the next publish of a group that has failed this many times.
    fn retry_delay(&self, gate: &LogGate, is_permanent: bool, failures: u32) -> Duration {
        let backoff = match RETRY.after(failures, self.0.entropy.unit()) {
            Next::RetryIn(ms) if !is_permanent || gate.is_optional => Duration::from_millis(ms),
            Next::RetryIn(_) | Next::GiveUp => return RETRY_PERMANENT,
        };
        // While the gate is open, the retries are its probes.
        let settings = self.settings();
        if gate.is_open(settings) { backoff.min(settings.probe) } else { backoff }
    }

    /// Returns the retries that are due. There are none while the log is unreachable.
    pub(super) fn take_due(&self) -> Vec<PublishAttempt> {
        let due = {
            let mut state = self.state();
            if state.gate.is_down() { Vec::new() } else { state.pending.take_due() }
        };
        due.into_iter()
            .map(|group| PublishAttempt::new(self, group.first, group.hooks, group.failures))
            .collect()
    }
}
