//! Makes dead letters pending again on an operator's request, one chunk at a time, interleaved with other work.
//!
//! Like a purge, a replay runs in Dispatch, because Dispatch is the only actor that moves rows. It works oldest first, so
//! the rows of a lane rejoin it in the order in which they left. A replayed row precedes every newer waiting member, and
//! never runs concurrently with the head.
//!
//! Dispatch keeps no state for a replay: each chunk returns the cursor of the next, and the chunk of a job also stores
//! it. A replay covers only the rows that were dead when it began, each once, so it terminates even if they are
//! dead-lettered again.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use ractor::RpcReplyPort;

use super::dlq::{DeadCursor, DeadFilter, DeadIndexEntry, NoDeadCursor, find};
use super::tally::ReplayReport;
use crate::dispatch::rows::sink_ref::{SinkChoice, SinkRef, is_of_sink};
use crate::model::cf::Cf;
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq, TenantOrd};
use crate::model::keys::DeadKey;
use crate::model::ops::{Ops, UNROUTED_SINK};
use crate::model::replay::{JobCursor, JobStatus, ReplayJob, SkipReason};
use crate::model::sink_binding::RowSink;
use crate::model::value_version::ValueVersion;
use crate::ports::{Direction, KvError};
use crate::sources::{Found as FoundSource, SourceTable};
use crate::store::{StoreHandle, not_settled};

/// Rows revived in one batch.
const CHUNK: usize = 500;

/// Rows examined for one chunk if a filter rejects most of them.
const SEARCH_ROWS: usize = 4_096;

/// A request for one chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayStep {
    pub filter: DeadFilter,
    /// The cursor that the previous chunk returned; `None` starts a replay.
    pub cursor: Option<ReplayCursor>,
}

impl ReplayStep {
    /// Selects the dead letters of the time `at_ms`, or else all, and gives them the id of a job, which then gets their outcomes.
    pub(crate) fn of_job(id: HookId, at_ms: Option<u64>) -> Self {
        let before_ms = at_ms.unwrap_or(0).saturating_sub(1);
        let after = DeadCursor(DeadKey { at_ms: before_ms, seq: Seq(u64::MAX), sink: u16::MAX });
        let cursor = ReplayCursor { id, until_ms: at_ms.unwrap_or(u64::MAX), after };
        Self { filter: DeadFilter::default(), cursor: Some(cursor) }
    }
}

/// The parts of a replay request that are not in its [`ReplayStep`].
#[derive(Clone, Debug, Default)]
pub struct ReplayScope {
    /// Only the dead letters of this hook.
    pub(crate) hook_id: Option<HookId>,
    /// Only the dead letters of the sink with this id.
    pub(crate) sink_id: Option<String>,
    /// The name of the sink that gets the rows instead of their own.
    pub(crate) to_sink: Option<String>,
    /// A search or a selection has found the hook, so no operator has named it.
    pub(crate) is_one_of_many: bool,
    /// `to_sink` can also take over a dead letter that is meant for every sink.
    pub(crate) moves_unrouted: bool,
}

/// The id and position of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayCursor {
    id: HookId,
    /// The time of the newest dead letter when the replay began, in Unix milliseconds.
    until_ms: u64,
    after: DeadCursor,
}

impl fmt::Display for ReplayCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.id, self.until_ms, self.after)
    }
}

impl FromStr for ReplayCursor {
    type Err = NoDeadCursor;

    fn from_str(text: &str) -> Result<Self, NoDeadCursor> {
        let (id, rest) = text.split_once('.').ok_or(NoDeadCursor)?;
        let (until_ms, after) = rest.split_once('.').ok_or(NoDeadCursor)?;
        Ok(Self {
            id: HookId::parse(id).ok_or(NoDeadCursor)?,
            until_ms: until_ms.parse().map_err(|_| NoDeadCursor)?,
            after: after.parse()?,
        })
    }
}

/// The result of one chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayChunk {
    /// The replay's id, a UUIDv7 that its deliveries carry.
    pub id: HookId,
    /// Rows that are pending again.
    pub moved: u64,
    /// Rows that are missing, or stay dead because they or their hooks cannot be read. In a replay to one sink, also the
    /// rows whose sink was renamed or removed.
    pub skipped: u64,
    /// `None` after the last chunk.
    pub next: Option<ReplayCursor>,
}

/// A chunk that is not written yet.
pub(crate) struct RevivedChunk {
    pub(crate) chunk: ReplayChunk,
    pub(crate) ops: Ops,
    /// The tenants of the revived rows.
    pub(crate) tenants: BTreeSet<TenantOrd>,
}

/// The requests that Dispatch serves for replays, other than a plain [`ReplayStep`].
pub enum ReplayRequest {
    /// A chunk of a job, of at most this many rows.
    Job(Box<ReplayJob>, usize, RpcReplyPort<Result<ReplayJob, KvError>>),
    Report(RpcReplyPort<Result<ReplayReport, KvError>>),
}

/// The inputs of a chunk.
pub(crate) struct ReplayBuilder<'a> {
    pub(crate) store: &'a StoreHandle,
    pub(crate) sources: &'a SourceTable,
    pub(crate) version: ValueVersion,
    pub(crate) now_ms: u64,
    /// The same time by the wall clock.
    pub(crate) shown_ms: u64,
    /// The name of the sink that gets the rows instead of their own.
    pub(crate) to_sink: Option<&'a str>,
    /// See [`ReplayScope::moves_unrouted`].
    pub(crate) moves_unrouted: bool,
    /// The request names its hook, or the reason `interactive`. No other replay runs an interactive, a superseded
    /// or an undecided hook.
    pub(crate) is_by_hand: bool,
}

/// The dead letters that are for the selected sinks.
struct SinkMatches {
    kept: Vec<DeadIndexEntry>,
    /// The number of those whose source no longer has their sink. It may have been renamed to a selected one.
    without_sink: u64,
}

/// The progress of a job through the dead letters in one chunk.
struct JobScan {
    /// The dead letters that match the job's filter.
    selected: Vec<DeadIndexEntry>,
    /// The number that were examined, and the last of them.
    scanned: usize,
    after: Option<DeadCursor>,
}

impl ReplayBuilder<'_> {
    /// Builds a chunk. If it starts a replay, `new_id` is the replay's id.
    pub(crate) async fn step(
        &self,
        step: &ReplayStep,
        hook_id: Option<HookId>,
        sink_id: Option<&str>,
        new_id: HookId,
    ) -> Result<RevivedChunk, KvError> {
        // A new replay ends at the newest dead letter, so that it terminates.
        let (id, until_ms, after) = match step.cursor {
            Some(ReplayCursor { id, until_ms, after }) => (id, until_ms, Some(after)),
            None => (new_id, self.newest_ms().await?, None),
        };
        let until_ms = until_ms.min(step.filter.until_ms.unwrap_or(u64::MAX));

        let filter = DeadFilter { until_ms: Some(until_ms), ..step.filter.clone() };
        let limit = if hook_id.is_some() { SEARCH_ROWS } else { CHUNK };
        let (mut found, next) = find(self.store, &filter, Direction::Forward, after, limit).await?;
        if let Some(hook_id) = hook_id {
            found = self.of_hook(found, hook_id).await?;
        }
        let matches = self.match_sinks(found, sink_id.map(SinkChoice::one)).await?;

        let mut revived = self.revive_all(id, &matches.kept).await?;
        revived.chunk.skipped += matches.without_sink;
        revived.chunk.next = next.map(|after| ReplayCursor { id, until_ms, after });
        Ok(revived)
    }

    /// Builds a chunk of at most `limit` rows, advances `job` past them and adds its row to the batch.
    pub(crate) async fn step_job(
        &self,
        job: &mut ReplayJob,
        limit: usize,
    ) -> Result<RevivedChunk, KvError> {
        let JobScan { selected, scanned, after } = self.scan_for_job(job, limit.min(CHUNK)).await?;
        let matches = self.match_sinks(selected, SinkChoice::of(job)).await?;
        let mut revived = self.revive_all(job.id, &matches.kept).await?;

        if let Some(DeadCursor(key)) = after {
            job.cursor = JobCursor::After(key.encode().to_vec());
        }
        job.counts.scanned += scanned as u64;
        job.counts.moved += revived.chunk.moved;
        job.counts.skip(SkipReason::Unreadable, revived.chunk.skipped);
        job.counts.skip(SkipReason::NoSink, matches.without_sink);
        job.put(revived.ops.batch_mut());
        Ok(revived)
    }

    /// Selects up to `limit` dead letters after the job's cursor. Marks the job as done if it reaches the last one.
    async fn scan_for_job(&self, job: &mut ReplayJob, limit: usize) -> Result<JobScan, KvError> {
        let times = DeadFilter {
            since_ms: job.filter.since,
            until_ms: Some(job.until_ms()),
            ..DeadFilter::default()
        };
        let mut after = match &job.cursor {
            JobCursor::After(key) => DeadKey::decode(key).map(DeadCursor),
            JobCursor::Start | JobCursor::Segment { .. } => None,
        };

        let mut selected = Vec::new();
        let mut scanned = 0;
        while job.state.is_live() && selected.len() < limit && scanned < SEARCH_ROWS {
            // Read no more rows than are needed, unless the filter has rejected some.
            let rows = limit.max(scanned);
            let (page, next) = find(self.store, &times, Direction::Forward, after, rows).await?;
            for dead in page {
                if selected.len() == limit {
                    return Ok(JobScan { selected, scanned, after });
                }
                after = Some(dead.cursor());
                scanned += 1;
                if job.filter.matches(&dead.source_id, &dead.hook_id) {
                    selected.push(dead);
                }
            }

            match next {
                Some(next) => after = Some(next),
                None => job.set_state(JobStatus::Done, self.shown_ms),
            }
        }
        Ok(JobScan { selected, scanned, after })
    }

    /// Keeps the dead letters of one hook.
    async fn of_hook(
        &self,
        found: Vec<DeadIndexEntry>,
        id: HookId,
    ) -> Result<Vec<DeadIndexEntry>, KvError> {
        let mut kept = Vec::new();
        for dead in found {
            // The entry of a hook that was unreadable has no id, but a restore may have repaired the hook since.
            let is_own = if dead.hook_id.is_empty() {
                self.read_hook(&dead).await?.is_some_and(|hook| hook.id == id)
            } else {
                dead.hook_id == id.as_str()
            };
            if is_own {
                kept.push(dead);
            }
        }
        Ok(kept)
    }

    /// Keeps the dead letters that would now be delivered to one of `sinks`, or with `None` all of them.
    async fn match_sinks(
        &self,
        found: Vec<DeadIndexEntry>,
        sinks: Option<SinkChoice>,
    ) -> Result<SinkMatches, KvError> {
        let Some(sinks) = sinks else { return Ok(SinkMatches { kept: found, without_sink: 0 }) };
        let keys = || found.iter().map(|dead| dead.key.row().encode().to_vec()).collect();
        let rows = self.store.read_each(Cf::Deliveries, keys).await?;

        let sources = self.sources.now();
        let mut matches = SinkMatches { kept: Vec::new(), without_sink: 0 };
        for (dead, row) in found.into_iter().zip(rows) {
            // The cursor must not pass a row whose sink is only unknown for now.
            let source = sources.find(&dead.source_id);
            if sources.is_loading && matches!(source, FoundSource::Unreadable) {
                return Err(not_settled());
            }
            let Some(Ok(row)) = row.as_deref().map(DeliveryRow::decode) else { continue };
            let stored = RowSink::of(dead.key.sink, &row);

            let is_wanted = if self.to_sink.is_some() {
                // A redirect can also select a sink that no longer exists, by the id that it had.
                let selects = |id: &String| is_of_sink(&sources, &dead.source_id, stored, id);
                matches!(&sinks, SinkChoice::Ids(ids) if ids.iter().any(selects))
            } else if let Some(sink) = SinkRef::of_row(&sources, &dead.source_id, stored) {
                sinks.includes(&sink)
            } else {
                if matches!(source, FoundSource::Source(_)) {
                    matches.without_sink += 1;
                }
                false
            };
            if is_wanted {
                matches.kept.push(dead);
            }
        }
        Ok(matches)
    }

    async fn revive_all(
        &self,
        id: HookId,
        found: &[DeadIndexEntry],
    ) -> Result<RevivedChunk, KvError> {
        let chunk = ReplayChunk { id, moved: 0, skipped: 0, next: None };
        let mut revived = RevivedChunk { chunk, ops: Ops::default(), tenants: BTreeSet::new() };
        let keys = || found.iter().map(|dead| dead.key.row().encode().to_vec()).collect();
        for (dead, row) in found.iter().zip(self.store.read_each(Cf::Deliveries, keys).await?) {
            self.revive(dead, row.as_deref(), &mut revived).await?;
        }
        Ok(revived)
    }

    /// The time of the newest dead letter. The current time would be wrong if the clock has been set back since.
    async fn newest_ms(&self) -> Result<u64, KvError> {
        let (newest, _) =
            find(self.store, &DeadFilter::default(), Direction::Reverse, None, 1).await?;
        Ok(newest.first().map_or(0, |dead| dead.key.at_ms))
    }

    /// Makes one dead letter pending again, or counts it as skipped.
    async fn revive(
        &self,
        dead: &DeadIndexEntry,
        row: Option<&[u8]>,
        revived: &mut RevivedChunk,
    ) -> Result<(), KvError> {
        let replay = Some(revived.chunk.id.to_string());
        match (dead.tenant, row.map(DeliveryRow::decode)) {
            // This replay already revived the row, and it was dead-lettered again ahead of the cursor.
            (_, Some(Ok(row))) if row.replay == replay => {}
            (_, Some(Ok(row))) if row.is_dead_interaction() && !self.is_by_hand => {}
            (Some(tenant), Some(Ok(mut row))) if self.has_a_readable_hook(dead).await? => {
                row.is_of_copy = false;
                let Some(row) = self.redirected(dead, row).await? else {
                    revived.chunk.skipped += 1;
                    return Ok(());
                };
                let is_undecided = row.is_undecided && !self.is_by_hand;
                let is_by_hand = self.is_by_hand && self.needs_mark_by_hand(&dead.source_id);
                let row = DeliveryRow {
                    state: RowState::Pending,
                    attempts: 0,
                    at_ms: self.now_ms,
                    error: None,
                    replay,
                    is_undecided,
                    is_by_hand,
                    waiting_since_ms: None,
                    ..row
                };
                revived.ops.revive(&dead.key, tenant, &row, self.version);
                revived.tenants.insert(tenant);
                revived.chunk.moved += 1;
            }
            // The row is missing, so its index entry is dropped.
            (Some(tenant), None) => {
                revived.ops.drop_dead(&dead.key, tenant);
                revived.chunk.skipped += 1;
            }
            // The tenant, the row or the hook is unreadable, so the row stays dead.
            (_, _) => revived.chunk.skipped += 1,
        }
        Ok(())
    }

    fn needs_mark_by_hand(&self, source_id: &str) -> bool {
        let set = self.sources.now();
        set.sources
            .get(source_id)
            .is_some_and(|source| source.selector().has_interactive() || source.lanes.has_latest())
    }

    /// Binds a row to the sink [`Self::to_sink`], if that is set, and to its lane there. Returns `None` if that sink is gone,
    /// or the hook unreadable.
    async fn redirected(
        &self,
        dead: &DeadIndexEntry,
        row: DeliveryRow,
    ) -> Result<Option<DeliveryRow>, KvError> {
        let Some(name) = self.to_sink else { return Ok(Some(row)) };
        let sources = self.sources.now();
        let Some(source) = sources.sources.get(&dead.source_id) else { return Ok(None) };
        let Some(to) = SinkRef::all(source).find(|other| other.sink.name() == Some(name)) else {
            return Ok(None);
        };

        // The claim of an unrouted row replaces it by a row for each sink that it records.
        if dead.key.sink == UNROUTED_SINK {
            let sinks = source.record_only(to.index);
            return Ok(self
                .moves_unrouted
                .then_some(DeliveryRow { selected_sinks: Some(sinks), ..row }));
        }

        // The hook is read only if the sink has lanes, because the hook's content selects the lane.
        let mut lane = None;
        if source.lanes.of_sink(to.index).is_some() {
            let Some(hook) = self.read_hook(dead).await? else { return Ok(None) };
            let lanes = source.lanes.lanes(&source.id, &hook.headers, &hook.body);
            lane = lanes.get(to.index).copied().flatten();
        }

        let module = Some(to.sink.module().to_owned());
        Ok(Some(DeliveryRow { module, lane, ..source.assign(row, to.index) }))
    }

    /// Reads the hook only if it was unreadable at dead-lettering, which may have been under another release or before a
    /// restore.
    async fn has_a_readable_hook(&self, dead: &DeadIndexEntry) -> Result<bool, KvError> {
        Ok(!dead.hook_id.is_empty() || self.read_hook(dead).await?.is_some())
    }

    /// Returns `None` if the hook is missing or unreadable.
    async fn read_hook(&self, dead: &DeadIndexEntry) -> Result<Option<Envelope>, KvError> {
        let hook = self.store.read_hook(dead.key.seq).await?;
        Ok(hook.and_then(|hook| Envelope::decode(&hook).ok()))
    }
}
