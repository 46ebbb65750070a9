//! Recovery: makes the store and the intake log agree, before any hook is accepted or delivered.
//!
//! 1. Check the node id and the log.
//! 2. Check that this is the log of the stored offset, and that it still contains the position after it. Otherwise refuse
//!    or report the gap. In another log, or without a stored partition, first replay the other partitions.
//! 3. Replay this node's records from there. Each chunk is one synced batch, together with its offset. A damaged part of
//!    the log is reported as a gap, and the replay continues behind it.
//! 4. Republish the stored hooks above the watermark that the replay did not find in the log.
//! 5. Replay the records that arrived between those, and move the watermark to the last seq.
//!
//! If the records of step 3 do not fit the volume, the running node [replays the rest](super::follow) as it delivers hooks. If
//! the log fails, a boot may [leave every step](defer) to the running node.
//!
//! Every step can be repeated, so an interrupted recovery is simply run again. Only the store and the source store run
//! meanwhile, because recovery writes hooks below the highest seq, where dispatch and the Compactor would miss them.

mod checks;
mod defer;
mod replay;
mod report;
mod republish;
mod topic;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

pub(super) use self::checks::check_log;
use self::checks::{CheckedLog, ReplayStart};
use self::replay::LogReplay;
pub use self::report::{
    RecoveryError, RecoveryProgress, RecoveryRequest, RecoverySummary, ReplayFrom,
};
pub use self::topic::{MIN_INSYNC_REPLICAS, MIN_REPLICAS, min_retention_ms, topic_problems};
use super::gap::{GapCause, LogGap, UnreadableRecords};
use super::moved::OtherLog;
use super::pages::{MAX_RECORDS, PageReader, longest_call};
use super::stored::Successors;
use super::{IntakeSetup, read_meta};
use crate::archive::ArchiveHandle;
use crate::audit::{AuditArgs, commit_without_actor};
use crate::backup::BackupHandle;
use crate::model::backup::random_token;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::failure::FailureClass;
use crate::model::ids::Seq;
use crate::model::intake::{IntakeMarks, IntakeMeta, LogRecord, LogState, META_INTAKE_LOG};
use crate::model::keys::meta::{META_INTAKE_RECOVERING, META_INTAKE_REPLAY_END};
use crate::model::keys::{
    HookKey, META_INCARNATION_PENDING, META_NEXT_SEQ, is_sentinel, read_u64, u64_value,
};
use crate::model::ops::Ops;
use crate::model::value_version::ValueVersion;
use crate::ports::{
    Clock, Direction, Entropy, IntakeClass, IntakeError, KvError, Lane, LogPage, LogRead, Scan,
};
use crate::purpose::Purpose;
use crate::queue::dual::publish::within;
use crate::queue::dual::stored::{read_incarnation, read_log_state, replay_end};
use crate::sources::SourceTable;
use crate::store::new_store::NewStore;
use crate::store::restore_record::LogFacts;
use crate::store::{StoreHandle, scan};

/// The time for which a read or a publish is retried.
const STALL_LIMIT: Duration = Duration::from_secs(60);

/// The inputs of a recovery.
pub(crate) struct Recovery<'a> {
    pub(crate) intake: &'a IntakeSetup,
    pub(crate) request: &'a RecoveryRequest,
    pub(crate) progress: &'a watch::Sender<RecoveryProgress>,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) entropy: &'a dyn Entropy,
    pub(crate) store: &'a StoreHandle,
    pub(crate) sources: &'a SourceTable,
    /// `None` without the storage role.
    pub(crate) archive: Option<&'a ArchiveHandle>,
    pub(crate) backup: &'a BackupHandle,
    pub(crate) accepts_without_log: bool,
    /// The time limit of each step that needs the log, if the node may start without it. [`Self::run`] sets it.
    pub(crate) patience: Option<Duration>,
    pub(crate) audit: AuditArgs,
    pub(crate) version: ValueVersion,
    pub(crate) purpose: Purpose,
}

/// The relation of the store to the log, as it changes during a recovery.
struct RecoveryState {
    partition: u32,
    marks: IntakeMarks,
    log: LogState,
    /// The log's part of the restore report, without the hooks of this recovery.
    facts: LogFacts,
    /// The token of this recovery in the records that it publishes.
    writer: String,
    next_seq: Seq,
    /// The seqs above the watermark whose hooks were found in the log.
    confirmed: BTreeSet<Seq>,
    /// The replay ends at the first record of these stores. The running node continues once it has proven to be current.
    successors: Option<Successors>,
    /// The running node has applied earlier records under new seqs. The rest need new seqs too, to follow them in their lanes.
    is_continued: bool,
    /// The store lacks the last hooks of the node that it continues.
    is_restored: bool,
}

/// The next seq of the store before the replay.
struct NextSeq {
    /// The row `m:next_seq`.
    stored: Option<Seq>,
    /// The lowest seq that is at least `stored`, and above every stored hook.
    free: Seq,
}

impl Recovery<'_> {
    /// `adopt_erases` precedes the replay: an erase must have its end time, or the tenant's later hooks would be skipped.
    pub(crate) async fn run(
        &mut self,
        adopt_erases: impl Future<Output = Result<bool, KvError>>,
    ) -> Result<RecoverySummary, RecoveryError> {
        self.wait_for_store().await?;
        let meta = read_meta(self.store)?;
        meta.check_node(&self.intake.settings.node_id)?;
        self.note_other_mode().await?;
        self.patience = self.choose_patience()?;

        let connect = async {
            let found = self.wait_for_log(meta.partition).await?;
            if !self.request.dry_run {
                adopt_erases.await?;
            }
            Ok::<_, RecoveryError>(found)
        };
        let recovered = match self.bounded(connect).await {
            Ok(found) => self.recover(&meta, found).await,
            Err(error) => Err(error),
        };

        match recovered {
            // The log has failed, and this node may start without it.
            Err(cause @ (RecoveryError::Log(_) | RecoveryError::Unverified(_)))
                if self.patience.is_some() =>
            {
                self.defer(&cause).await?;
                self.progress.send_modify(|progress| progress.is_waiting = true);
                Ok(self.progress.borrow().summary)
            }
            result => result,
        }
    }

    /// Steps 2 to 5.
    async fn recover(
        &self,
        meta: &IntakeMeta,
        mut found: CheckedLog,
    ) -> Result<RecoverySummary, RecoveryError> {
        let mut log = read_log_state(self.store)?;
        let is_restored = self.begin(meta, &mut log).await?;
        let mut facts = LogFacts::read(self.store)?;
        let mut lost_tail = None;
        if is_restored {
            self.inherit_unlogged(&mut log, &mut facts)?;
            lost_tail = self.extend_to_latest_backup(meta, &mut log, &mut found).await?;
        }
        let next_seq = self.next_seq().await?;
        let mut state =
            self.initial_state(meta, found.partition, log, facts, next_seq.free, is_restored)?;

        // With `intake.recover_on_boot: false`, the boot of a restored store only checks that no hook is missing.
        let is_manual = self.request.is_boot && !self.intake.settings.recover_on_boot;
        let only_checks = is_restored && is_manual && !state.is_continued;
        let mut replay =
            LogReplay::new(self, self.request.dry_run || only_checks, state.next_seq).await?;

        // Steps 2 and 3.
        let start = self.start(meta, &found, &mut replay, &mut state).await?;
        let mut fits =
            self.replay(&mut replay, found.partition, start..found.extent.end, &mut state).await?;
        if let Some(gap) = lost_tail {
            self.pass_gap(gap, true, &mut state).await?;
        }
        if only_checks {
            self.check_nothing_missing()?;
        }

        // Steps 4 and 5. If step 5 is left out, the running node reads the records in between.
        let republished_end =
            if self.purpose.only_delivers() { 0 } else { self.republish(&mut state).await? };
        if fits && !only_checks {
            fits = self
                .replay(&mut replay, found.partition, state.next()..republished_end, &mut state)
                .await?;
        }
        replay.warn_of_unroutable();
        if !self.purpose.only_delivers() {
            state.marks.watermark = seq_before(state.next_seq);
        }

        // Store the result.
        state.facts.is_replayed |= fits;
        state.facts.is_replaying = !fits;
        if state.next() >= found.extent.end {
            state.log.read_at_ms.get_or_insert(self.clock.now_ms());
        }
        let is_unchanged = self.is_stored(&state, next_seq.stored)?;
        if !fits {
            self.leave_rest(&state, found.extent.end.max(republished_end)).await?;
        } else if !self.request.dry_run && !is_unchanged {
            let mut batch = self.finish(Ops::default(), &state);
            end_recovery(&mut batch);
            self.write(batch).await?;
        }
        Ok(self.progress.borrow().summary)
    }

    fn may_write_log(&self) -> bool {
        self.purpose.writes_log() && !self.request.dry_run
    }

    fn initial_state(
        &self,
        meta: &IntakeMeta,
        partition: u32,
        log: LogState,
        facts: LogFacts,
        next_seq: Seq,
        is_restored: bool,
    ) -> Result<RecoveryState, KvError> {
        let is_continued = replay_end(self.store)?.is_some();
        let watermark = meta.marks.watermark.min(seq_before(next_seq));
        let writer = random_token(self.entropy.bits());

        let may_be_replaced =
            (self.request.is_boot || self.purpose.only_delivers()) && !is_restored;
        let successors = if may_be_replaced { Some(Successors::read(self.store)?) } else { None };
        Ok(RecoveryState {
            partition,
            marks: IntakeMarks { watermark, ..meta.marks },
            log,
            facts,
            writer,
            next_seq,
            confirmed: BTreeSet::new(),
            successors,
            is_continued,
            is_restored,
        })
    }

    fn check_nothing_missing(&self) -> Result<(), RecoveryError> {
        let summary = self.progress.borrow().summary;
        let missing = summary.records.saturating_sub(summary.present + summary.skipped);
        if missing > 0 { Err(RecoveryError::NotReplayed(missing)) } else { Ok(()) }
    }

    /// Whether the store has `state` already, so that the recovery needs no final write.
    fn is_stored(
        &self,
        state: &RecoveryState,
        stored_next_seq: Option<Seq>,
    ) -> Result<bool, KvError> {
        if state.is_restored || state.is_continued {
            return Ok(false);
        }
        // Read again, because the steps of the recovery may have stored lower marks than those at its start.
        Ok(read_meta(self.store)?.marks == state.marks
            && stored_next_seq == Some(state.next_seq)
            && self.store.get(Cf::Default, META_INTAKE_LOG)? == Some(state.log.encode()))
    }

    /// Leaves the records before `end` to the running node.
    async fn leave_rest(&self, state: &RecoveryState, end: u64) -> Result<(), RecoveryError> {
        let mut batch = self.finish(Ops::default(), state);
        batch.put(Cf::Default, META_INTAKE_REPLAY_END, &u64_value(end));
        self.write(batch).await?;

        if !self.request.is_boot {
            return Err(no_space("start the node, which replays the rest as it delivers hooks"));
        }
        warn!(
            from = state.next(),
            end,
            "{NO_SPACE}; replaying the rest as hooks are delivered, and rejecting new ones until then"
        );
        Ok(())
    }

    /// Relates `state` to the log that was found, and returns the first position to replay.
    async fn start(
        &self,
        meta: &IntakeMeta,
        found: &CheckedLog,
        replay: &mut LogReplay<'_>,
        state: &mut RecoveryState,
    ) -> Result<u64, RecoveryError> {
        let is_new = meta.partition.is_none() || found.has_replaced(meta, &state.log);
        let is_replaced = is_new && meta.partition.is_some();
        let ReplayStart { position, gap } = if is_replaced
            && !state.is_restored
            && self.has_moved(found).await?
        {
            ReplayStart { position: found.extent.earliest, gap: None }
        } else {
            if is_replaced {
                state.log.lost_end = state.log.lost_end.max(Some(meta.marks.next()));
                warn!(expected = %state.log.identity, found = %found.identity, "the intake log is another one, or has lost its last records");
            }
            self.find_gap(meta, found, is_new, state.is_restored || self.purpose.only_delivers())?
        };

        if is_new {
            self.replay_other_partitions(found, replay, state).await?;
            // The marks describe another log, or none.
            state.log.move_to(found.identity.clone());
            state.marks = IntakeMarks::default();
            state.confirmed.clear();
        }
        state.log.identity.complete(found.identity.clone());
        state.advance_to(position);
        if let Some(gap) = gap {
            self.pass_gap(gap, self.request.dry_run, state).await?;
        }

        // Keep the log from reusing the positions that it has lost.
        if self.may_write_log()
            && let Some(end) = state.log.lost_end.take()
        {
            self.retry(|| self.intake.log.skip_to(&found.identity, end)).await?;
        }
        Ok(position)
    }

    /// Whether the log that was found continues the store's earlier one without a gap.
    async fn has_moved(&self, found: &CheckedLog) -> Result<bool, IntakeError> {
        let log = OtherLog {
            intake: self.intake,
            identity: &found.identity,
            earliest: found.extent.earliest,
        };
        self.bounded(async { Ok(log.follows_without_gap(self.store).await) }).await
    }

    /// Replays every partition except the node's own, because its last partition in this log is unknown.
    async fn replay_other_partitions(
        &self,
        found: &CheckedLog,
        replay: &mut LogReplay<'_>,
        state: &mut RecoveryState,
    ) -> Result<(), RecoveryError> {
        for partition in (0..found.partitions).filter(|partition| *partition != found.partition) {
            let extent = self.retry(|| self.intake.log.positions(partition)).await?;
            let fits = self.replay(replay, partition, extent.earliest..extent.end, state).await?;
            if !fits {
                return Err(no_space(
                    "they are in another partition than the node's, so it needs a larger volume",
                ));
            }
        }
        Ok(())
    }

    /// Returns whether the store lacks the last hooks of the node that it continues.
    fn is_restored(&self, meta: &IntakeMeta, log: &LogState) -> Result<bool, KvError> {
        let incarnation = read_incarnation(self.store)?;
        Ok(self.store.get(Cf::Default, META_INCARNATION_PENDING)?.is_some()
            || self.store.get(Cf::Default, META_INTAKE_RECOVERING)?.is_some()
            // A restore in another mode has begun its incarnation already.
            || log.incarnation.as_ref().is_some_and(|last| *last != incarnation)
            || meta.node.is_none()
            || self.request.is_restored)
    }

    /// Returns [`Self::is_restored`]. If so, records that fact, and then
    /// begins the restored store's incarnation, which erases the other evidence.
    async fn begin(&self, meta: &IntakeMeta, log: &mut LogState) -> Result<bool, KvError> {
        let is_pending = self.store.get(Cf::Default, META_INCARNATION_PENDING)?.is_some();
        let is_marked = self.store.get(Cf::Default, META_INTAKE_RECOVERING)?.is_some();
        let is_restored = self.is_restored(meta, log)?;
        let incarnation = read_incarnation(self.store)?;

        // A store that was restored since its last recovery came from a backup that has this log.
        if log.incarnation.as_ref().is_some_and(|last| *last != incarnation) {
            log.needs_backup = false;
        }
        log.incarnation = Some(incarnation);
        // This recovery does the work that an earlier boot has deferred.
        log.is_unchecked = false;
        log.unpublished_ms = None;

        if is_restored && !self.request.dry_run {
            if !is_marked {
                let mut batch = Batch::default();
                batch.put(Cf::Default, META_INTAKE_RECOVERING, &[]);
                self.store.apply_synced(batch, Lane::Background).await?;
            }
            if is_pending {
                commit_without_actor(self.audit.clone(), None).await?;
            }
        }
        Ok(is_restored)
    }

    /// Reads the row, and the last hook above it.
    async fn next_seq(&self) -> Result<NextSeq, KvError> {
        let stored =
            self.store.get(Cf::Default, META_NEXT_SEQ)?.as_deref().and_then(read_u64).map(Seq);
        let from = stored.unwrap_or(Seq::FIRST);

        // Two rows, because the last one may be the sentinel.
        let above = scan(Cf::Hooks, HookKey(from).encode().to_vec()..HookKey::all().end, 2);
        let last_rows =
            self.store.scan(Scan { direction: Direction::Reverse, ..above }).await?.pairs;
        let last_hook = last_rows.iter().find(|(key, value)| !is_sentinel(Cf::Hooks, key, value));
        let free = match last_hook.and_then(|(key, _)| HookKey::decode(key)) {
            Some(HookKey(seq)) => seq.plus(1),
            None => from,
        };
        Ok(NextSeq { stored, free })
    }

    /// Replays the `positions` of a partition, chunk by chunk. Returns false if the volume has no space for the rest.
    async fn replay(
        &self,
        replay: &mut LogReplay<'_>,
        partition: u32,
        positions: Range<u64>,
        state: &mut RecoveryState,
    ) -> Result<bool, RecoveryError> {
        let Range { start: mut next, mut end } = positions;
        if next >= end {
            return Ok(true);
        }
        self.progress.send_modify(|progress| {
            progress.position = next;
            progress.end = end;
        });
        info!(partition, from = next, end, "replaying the intake log");

        let pages = PageReader::default();
        let mut fetched = LogPage::default();
        let mut max_records = MAX_RECORDS;
        while next < end {
            // One read can supply several chunks.
            if fetched.next <= next {
                match self.retry(|| pages.read(&*self.intake.log, partition, next)).await? {
                    LogRead::Page(page) => fetched = page,
                    LogRead::Damaged { next: earliest, cause } => {
                        let gap =
                            LogGap { wanted: next, earliest, cause: GapCause::Damaged(cause) };
                        self.pass_gap(gap, replay.only_counts, state).await?;
                        next = earliest;
                        continue;
                    }
                }
            }

            // The chunk ends before a successor's record, and before a record that yields no hook.
            let mut page = fetched.part(next, max_records);
            if partition == state.partition
                && let Some(position) = self.cut_at_successor(&mut page, state)
            {
                end = position;
            }
            if !replay.only_counts {
                self.note_predecessor(&page, state).await?;
            }
            if let Some(after) = self.pass_unreadable(&mut page, partition, replay, state).await? {
                next = after;
                continue;
            }

            let records = page.records.len().min(max_records);
            let Some(ops) = replay.chunk(page.records, state).await? else {
                // The chunk does not fit, so try half of it. The running node would queue again the records before the first
                // one that the store lacks.
                max_records = records / 2;
                if max_records == 0 {
                    return Ok(false);
                }
                continue;
            };

            next = page.next;
            if partition == state.partition {
                state.advance_to(next);
            }
            // A chunk without a hook is written with the next one.
            if !replay.only_counts && !ops.is_empty() {
                self.write_chunk(ops, partition, state).await?;
            }
            self.progress.send_modify(|progress| progress.position = next);
        }
        Ok(true)
    }

    /// Ends `page` before the first record of a store that has replaced this one, and returns that record's position.
    fn cut_at_successor(&self, page: &mut LogPage, state: &RecoveryState) -> Option<u64> {
        let successors = state.successors.as_ref()?;
        let node = &self.intake.settings.node_id;
        let index = page
            .records
            .iter()
            .position(|(_, record)| record.is_of(node) && successors.wrote(record))?;

        let (position, _) = page.records[index];
        page.records.truncate(index);
        page.next = position;
        Some(position)
    }

    async fn write_chunk(
        &self,
        mut ops: Ops,
        partition: u32,
        state: &RecoveryState,
    ) -> Result<(), KvError> {
        if partition == state.partition {
            return self.write(self.finish(ops, state)).await;
        }
        // The stored position stays, so an interrupted recovery searches the partitions again.
        ops.set_next_seq(state.next_seq);
        self.write(ops.finish()).await
    }

    /// Applies [`LogGap::cut`], and returns the position after the gap.
    async fn pass_unreadable(
        &self,
        page: &mut LogPage,
        partition: u32,
        replay: &LogReplay<'_>,
        state: &mut RecoveryState,
    ) -> Result<Option<u64>, RecoveryError> {
        let node = &self.intake.settings.node_id;
        let is_own = partition == state.partition;
        let is_new = |position, record: &LogRecord| {
            record.is_of(node)
                && !state.log.has_had(record)
                && (!is_own || position >= state.next())
        };
        let Some(UnreadableRecords { gap, count }) = LogGap::cut(page, is_new) else {
            return Ok(None);
        };

        self.progress.send_modify(|progress| {
            progress.summary.records += count;
            progress.summary.skipped += count;
        });
        // The position in another partition must not be stored.
        self.pass_gap(gap, replay.only_counts || !is_own, state).await?;
        Ok(Some(gap.earliest))
    }

    /// Repeats a call of the log until it succeeds, fails permanently, or reaches [`STALL_LIMIT`] or [`Self::patience`].
    async fn retry<T, F: Future<Output = Result<T, IntakeError>>>(
        &self,
        call: impl Fn() -> F,
    ) -> Result<T, IntakeError> {
        let began = Instant::now();
        let attempts = async {
            loop {
                let error = match within(longest_call(&*self.intake.log), call()).await {
                    Ok(value) => return Ok(value),
                    Err(error) => error,
                };
                if error.class == IntakeClass::Permanent || began.elapsed() >= STALL_LIMIT {
                    return Err(error);
                }
                warn!(%error, "the intake log failed during recovery; retrying");
                sleep(self.intake.settings.probe).await;
            }
        };
        self.bounded(attempts).await
    }

    /// A store publishes nothing before it has a seq or a position, so a record of its node is then an earlier store's.
    async fn note_predecessor(&self, page: &LogPage, state: &RecoveryState) -> Result<(), KvError> {
        let node = &self.intake.settings.node_id;
        if state.next_seq == Seq::FIRST
            && page.records.iter().any(|(_, record)| record.is_of(node))
            && read_meta(self.store)?.node.is_none()
        {
            NewStore::found_in_log(self.store, node).await?;
        }
        Ok(())
    }

    /// Completes a batch with the rows that describe `state`.
    fn finish(&self, mut ops: Ops, state: &RecoveryState) -> Batch {
        ops.set_next_seq(state.next_seq);
        IntakeMeta::stamp(&self.intake.settings.node_id, state.partition, ops.batch_mut());
        state.marks.write(ops.batch_mut());
        state.log.write(ops.batch_mut());

        let RecoverySummary { applied, collided, unroutable, .. } = self.progress.borrow().summary;
        let mut facts = state.facts.clone();
        facts.hooks += applied + collided + unroutable;
        facts.write(ops.batch_mut());
        ops.finish()
    }

    /// A failed write may have landed, so it ends the recovery. The next one reads the store again.
    async fn write(&self, batch: Batch) -> Result<(), KvError> {
        self.store.apply_synced(batch, Lane::Background).await
    }
}

const NO_SPACE: &str = "the records of the intake log do not fit the volume";

fn no_space(remedy: &str) -> RecoveryError {
    let detail = format!("{NO_SPACE}; {remedy}");
    KvError { class: FailureClass::NoSpace, op: "recover", detail }.into()
}

const fn seq_before(seq: Seq) -> Seq {
    Seq(seq.0.saturating_sub(1))
}

/// Adds to `batch` that the store has every record which it lacked at its start.
pub(super) fn end_recovery(batch: &mut Batch) {
    batch.delete(Cf::Default, META_INTAKE_RECOVERING);
    batch.delete(Cf::Default, META_INTAKE_REPLAY_END);
}

impl RecoveryState {
    /// The first position that the store has not read.
    fn next(&self) -> u64 {
        self.marks.next()
    }

    /// Records that the store needs no position before `next`. The offset never goes back.
    fn advance_to(&mut self, next: u64) {
        self.marks.offset = self.marks.offset.max(next.checked_sub(1));
    }

    /// Records that the log contains the hook with this seq.
    fn confirm(&mut self, seq: Seq) {
        if seq > self.marks.watermark {
            self.confirmed.insert(seq);
        }
        while self.confirmed.remove(&self.marks.watermark.plus(1)) {
            self.marks.watermark = self.marks.watermark.plus(1);
        }
    }
}
