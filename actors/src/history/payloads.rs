//! Search in payloads: a scan of the synced local hooks by descending seq, and then of the segments, newest first.
//!
//! One id can be in several places: a hook is local and archived, a replay copies it to a new seq, a restored store queues
//! or archives it again. These rules report it once:
//!
//! 1. **The Compactor ascends while the scan descends, so they meet at one seq.** Hooks from that seq on are reported from
//!    the store, and ignored in the segments that the Compactor writes. The catalogue is read after each page of them, so a
//!    hook that was archived and deleted meanwhile moves the meeting point, and is not missed.
//! 2. **A hook is reported at the last segment that the scan will find it in.** Retention can therefore remove a hook from
//!    the result, but never repeat one.
//! 3. **The cursor remembers each local hook that was reported and may be a copy,** because no index finds its original.
//!
//! A reconcile or the search of a restored store can catalogue hooks behind the scan, and a power cut can undo the
//! Compactor's last row. The next page reports that.

mod criteria;
mod cursor;
mod follow;
mod quarantine;
mod segments;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::Instant;

pub(crate) use self::criteria::PayloadHit;
use self::criteria::{ExaminedHooks, PayloadCriteria};
pub use self::cursor::PayloadCursor;
use self::cursor::ScanPosition;
pub use self::follow::FollowPosition;
pub(crate) use self::follow::FollowScan;
pub(crate) use self::quarantine::search_quarantine;
use self::segments::{ObjectFailure, is_scanned};
use super::{CoveredNodes, HistoryEntry, HistoryQuery, Unreadable};
use crate::archive::{
    ArchiveError, ArchiveHandle, CatalogueSurvey, HookMatcher, ReadAhead, SegmentRank,
    SurveyedSegment,
};
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::filter::HookFilter;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::{ArchiveKey, DeliveryKey, HookKey, is_sentinel};
use crate::ports::{Direction, KvError, Scan};
use crate::sources::SourceSet;
use crate::store::restore_record::RestoreRecord;
use crate::store::{StoreHandle, scan};

/// The bytes of hooks and indexes that one request reads. It exceeds them only to make progress.
const MAX_BYTES: u64 = 64 << 20;

/// The time after which a request starts no further download. It has as long again to use those that it has started.
const MAX_TIME: Duration = Duration::from_secs(5);

/// Bytes of local hooks read at a time. The last hook of a page can exceed them, so the budget must have room for more.
const LOCAL_PAGE_BYTES: usize = 2 << 20;
const LOCAL_PAGE_RESERVE: u64 = 16 << 20;

/// The most threads that examine the hooks of one read, and the fewest hooks for which another one starts.
const THREADS: usize = 4;
const MIN_HOOKS_PER_THREAD: usize = 512;

/// One page of a search in payloads. It can be short or empty and still have a next cursor.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct PayloadPage {
    /// Roughly newest first.
    pub hooks: Vec<(HistoryEntry, Envelope)>,
    pub next_cursor: Option<PayloadCursor>,
    pub unreadable: Vec<Unreadable>,
    /// The ranges of the entire search whose hooks may be neither stored nor archived, as of this page.
    pub missing: Vec<Unreadable>,
    /// The first selected sources with `unmatched: discard`. The hooks that they discard were never stored.
    pub discarding_sources: Vec<String>,
    /// The number of hooks that were left out because the filter is undecided for them.
    pub undecided: u64,
    /// The undecided hooks whose event type or outcome is unknown, other than the expired ones.
    pub history_missing: u64,
    /// The undecided hooks whose event type or outcome is unknown, and that are older than the retention of history.
    pub history_expired: u64,
    /// The start of that retention; `None` without history.
    pub history_since: Option<u64>,
    /// The likely mistakes of the filter, and the first path that does not fit a hook of this page.
    pub warnings: Vec<String>,
    pub scanned_bytes: u64,
    /// `None` without `intake.peers`.
    pub fleet: Option<CoveredNodes>,
}

/// The reason that a scan returns no further hook in this request.
enum ScanHalt {
    Budget,
    End,
    Failed(ArchiveError),
}

impl From<KvError> for ScanHalt {
    fn from(error: KvError) -> Self {
        Self::Failed(error.into())
    }
}

/// A move of the cursor that the scan has read and not made yet.
struct CursorMove {
    to: ScanPosition,
    /// The hit that the move passes. `None` for the move to the end of a read.
    hit: Option<PayloadHit>,
}

/// One read of local hooks.
struct LocalHooks {
    /// Newest first.
    rows: Vec<(Seq, Bytes)>,
    /// The lowest seq that the read covers.
    low: Seq,
}

/// The work of one request.
pub(crate) struct PayloadScan {
    handle: ArchiveHandle,
    criteria: Arc<PayloadCriteria>,
    /// The time range, for a defect that cannot be located in it.
    times: RangeInclusive<u64>,
    survey: CatalogueSurvey,
    /// `None` without an archive.
    reader: Option<ReadAhead>,
    cursor: PayloadCursor,
    /// The result of the last read.
    queue: VecDeque<CursorMove>,
    /// The ids in each segment whose index has been read, or the reason that it is unreadable.
    indexes: BTreeMap<SegmentRank, Result<Arc<BTreeSet<HookId>>, String>>,
    /// Set once the object store has failed as a whole. It is not called again.
    outage: Option<String>,
    /// The hooks that the request has read.
    examined: u64,
    /// The hooks that its page has.
    found: u64,
    /// The hooks that its page can hold.
    limit: u64,
    deadline: Instant,
    /// The request has moved the cursor.
    has_progressed: bool,
    is_finished: bool,
    page: PayloadPage,
}

impl PayloadScan {
    /// Returns `None` if `cursor` is from before a restore.
    pub(crate) async fn start(
        handle: &ArchiveHandle,
        sources: Arc<SourceSet>,
        query: HistoryQuery,
        filter: Option<HookFilter>,
        cursor: Option<PayloadCursor>,
        now_ms: u64,
    ) -> Result<Option<Self>, KvError> {
        let store = handle.store().clone();
        let synced = handle.synced_through();
        let restore_hash = hash_of_last_restore(&store)?;
        if cursor.as_ref().is_some_and(|cursor| cursor.store != restore_hash) {
            return Ok(None);
        }

        let survey = match handle.archive() {
            Some(archive) => archive.survey(query.times()).await?,
            None => CatalogueSurvey::default(),
        };
        let defect = catalogue_defect(&survey, cursor.as_ref());

        // A scan that begins below the first seq skips the local hooks and, by rule 1, the segments that this store wrote.
        let last_seq = synced.max(survey.archived_through);
        let below = if query.inherited_only { Seq::FIRST } else { last_seq.plus(1) };
        let mut cursor = cursor.unwrap_or_else(|| PayloadCursor {
            store: restore_hash,
            other_rows: 0,
            met_at: None,
            position: ScanPosition::Local(below),
            remembered: BTreeSet::new(),
            backoff: 0,
        });
        cursor.other_rows = survey.other_rows;
        if let ScanPosition::Segment(rank, _) = &mut cursor.position {
            *rank = survey.current_rank(*rank);
        }

        let since_ms = query.since_ms.unwrap_or(0);
        let times = since_ms..=query.until_ms.unwrap_or(now_ms.max(since_ms));
        let matcher = filter.map(|filter| HookMatcher::new(filter, Arc::clone(&sources)));
        let mut scan = Self {
            handle: handle.clone(),
            criteria: Arc::new(PayloadCriteria { query, matcher, sources, store }),
            times,
            cursor,
            survey,
            reader: handle.archive().map(ReadAhead::new),
            queue: VecDeque::new(),
            indexes: BTreeMap::new(),
            outage: None,
            examined: 0,
            found: 0,
            limit: 0,
            deadline: Instant::now() + MAX_TIME,
            has_progressed: false,
            is_finished: false,
            page: PayloadPage::default(),
        };
        if let Some(reader) = &mut scan.reader {
            reader.backoff = scan.cursor.backoff;
        }
        if let Some(reason) = defect {
            scan.report_unreadable(scan.times.clone(), reason);
        }
        Ok(Some(scan))
    }

    /// Returns the next hit for a page that has `found` of `limit` hooks; `None` if the budget is spent or nothing remains.
    pub(crate) async fn next(
        &mut self,
        found: usize,
        limit: usize,
    ) -> Result<Option<PayloadHit>, ArchiveError> {
        self.found = found as u64;
        self.limit = limit as u64;
        loop {
            match self.step().await {
                Ok(None) => {}
                Ok(Some(hit)) => return Ok(Some(hit)),
                Err(ScanHalt::Failed(error)) => return Err(error),
                Err(ScanHalt::Budget) => return Ok(None),
                Err(ScanHalt::End) => {
                    self.is_finished = true;
                    return Ok(None);
                }
            }
        }
    }

    /// Returns the page, without its hooks and the number of undecided ones.
    pub(crate) fn finish(mut self) -> PayloadPage {
        // If the last read has no hit left, the next request can start after it.
        if let Some(CursorMove { to, hit: None }) = self.queue.front() {
            self.cursor.position = *to;
        }
        self.cursor.backoff = self.reader.map_or(0, |reader| reader.backoff);
        PayloadPage { next_cursor: (!self.is_finished).then_some(self.cursor), ..self.page }
    }

    /// Reads more hooks, or advances the cursor over one. After a halt the cursor is still before that hook.
    async fn step(&mut self) -> Result<Option<PayloadHit>, ScanHalt> {
        let Some(next) = self.queue.front() else {
            match self.cursor.position {
                ScanPosition::Local(below) if below > Seq::FIRST => self.read_local(below).await?,
                ScanPosition::Local(_) | ScanPosition::Segment(..) => self.read_segment().await?,
            }
            return Ok(None);
        };

        let position = next.to;
        let is_reported = match next.hit.as_ref().map(PayloadHit::id) {
            Some(id) => self.is_reported_here(id, position).await?,
            None => false,
        };

        self.cursor.position = position;
        self.has_progressed = true;
        let hit = self.queue.pop_front().and_then(|passed| passed.hit);
        Ok(if is_reported { hit } else { None })
    }

    fn queue_hit(&mut self, to: ScanPosition, hit: PayloadHit) {
        self.queue.push_back(CursorMove { to, hit: Some(hit) });
    }

    fn queue_skip_to(&mut self, to: ScanPosition) {
        self.queue.push_back(CursorMove { to, hit: None });
    }

    /// Halts if a read of `bytes` exceeds the budget, unless the request has not moved the cursor yet.
    fn check_budget(&self, bytes: u64) -> Result<(), ScanHalt> {
        let has_downloads = self.reader.as_ref().is_some_and(|reader| reader.started() > 0);
        let deadline = if has_downloads { self.deadline + MAX_TIME } else { self.deadline };
        let is_spent =
            self.page.scanned_bytes.saturating_add(bytes) > MAX_BYTES || Instant::now() > deadline;
        if is_spent && self.has_progressed { Err(ScanHalt::Budget) } else { Ok(()) }
    }

    fn report_unreadable(&mut self, times: RangeInclusive<u64>, reason: String) {
        let query = &self.criteria.query;
        let from = query.since_ms.unwrap_or(0).max(*times.start());
        let to = query.until_ms.unwrap_or(u64::MAX).min(*times.end());
        self.page.unreadable.push(Unreadable::new(from, to, reason));
    }

    async fn examine<T: Send + 'static>(
        &self,
        values: Vec<(T, Bytes)>,
    ) -> Result<ExaminedHooks<T>, ScanHalt> {
        // Several threads share the work.
        let mut parts = Vec::new();
        let part_length = values.len().div_ceil(THREADS).max(MIN_HOOKS_PER_THREAD);
        let mut values = values.into_iter().peekable();
        while values.peek().is_some() {
            let part = values.by_ref().take(part_length).collect();
            let criteria = Arc::clone(&self.criteria);
            parts.push(self.handle.cpu().run_bulk(move || criteria.examine(part)));
        }

        let mut examined = ExaminedHooks { hits: Vec::new(), undecodable: 0 };
        for part in join_all(parts).await {
            let part = part
                .ok_or(ScanHalt::Failed(ArchiveError::Interrupted("a background task failed")))??;
            examined.hits.extend(part.hits);
            examined.undecodable += part.undecodable;
        }
        Ok(examined)
    }

    /// Queues one page of the local hooks below `below`.
    async fn read_local(&mut self, below: Seq) -> Result<(), ScanHalt> {
        let first_unarchived = self.survey.archived_through.plus(1);
        if below <= first_unarchived {
            self.cursor.met_at.get_or_insert(below);
        }

        // Until it meets the Compactor, the scan reads down to it. After that, it reads only the seqs that may be in no segment.
        let start = if self.cursor.met_at.is_none() {
            first_unarchived
        } else {
            match self.survey.complete.iter().rfind(|seqs| seqs.start < below) {
                Some(archived) if archived.end >= below => {
                    self.queue_skip_to(ScanPosition::Local(archived.start));
                    return Ok(());
                }
                Some(archived) => archived.end,
                None => Seq::FIRST,
            }
        };

        self.check_budget(LOCAL_PAGE_RESERVE)?;
        let LocalHooks { mut rows, mut low } = self.scan_local(start, below).await?;

        // Before the catalogue is read, so that a hook that has just lost its obligation is found in its segment.
        if self.criteria.query.archived_only {
            let keys = rows.iter().map(|(seq, _)| ArchiveKey(*seq).encode().to_vec()).collect();
            let mut obligations = self.criteria.store.multi_get(Cf::Index, keys).await?.into_iter();
            rows.retain(|_| obligations.next().flatten().is_some());
        }

        // Rule 1: leave the hooks that the Compactor has archived meanwhile to their segments.
        if self.cursor.met_at.is_none()
            && let Some(archive) = self.handle.archive()
        {
            self.survey = archive.resurvey(std::mem::take(&mut self.survey)).await?;
            low = low.max(self.survey.archived_through.plus(1)).min(below);
            rows.retain(|(seq, _)| *seq >= low);
        }

        self.examined += rows.len() as u64;
        let ExaminedHooks { hits, undecodable } = self.examine(rows).await?;
        if undecodable > 0 {
            let reason = format!(
                "local hooks from seq {low} and below seq {below} that cannot be decoded: {undecodable}"
            );
            self.report_unreadable(self.times.clone(), reason);
        }

        for (seq, hit) in hits {
            self.queue_hit(ScanPosition::Local(seq), hit);
        }
        self.queue_skip_to(ScanPosition::Local(low));
        Ok(())
    }

    /// Reads the newest page of the hooks from `start` on and below `below`, and charges it to the budget.
    async fn scan_local(&mut self, start: Seq, below: Seq) -> Result<LocalHooks, KvError> {
        let scan = Scan {
            cf: Cf::Hooks,
            range: HookKey::between(start, below),
            direction: Direction::Reverse,
            max_rows: usize::MAX,
            max_bytes: LOCAL_PAGE_BYTES,
        };
        let page = self.criteria.store.scan(scan).await?;

        let mut rows = Vec::new();
        for (key, value) in page.pairs {
            if !is_sentinel(Cf::Hooks, &key, &value)
                && let Some(HookKey(seq)) = HookKey::decode(&key)
            {
                self.page.scanned_bytes += value.len() as u64;
                rows.push((seq, Bytes::from(value)));
            }
        }

        let low = match rows.last() {
            Some((seq, _)) if page.more => *seq,
            Some(_) | None => start,
        };
        Ok(LocalHooks { rows, low })
    }

    /// Applies rules 2 and 3 to the hit that ends at `position`.
    async fn is_reported_here(
        &mut self,
        id: HookId,
        position: ScanPosition,
    ) -> Result<bool, ScanHalt> {
        self.check_budget(0)?;
        if self.cursor.remembered.contains(&id) {
            return Ok(false);
        }

        // Rule 2. If a later segment's index is unreadable, the hook is reported here, and remembered in case it is there too.
        let mut may_recur = false;
        for segment in &self.later_segments_around(id, position) {
            match self.ids_in(segment).await {
                Ok(ids) if ids.contains(&id) => return Ok(false),
                Ok(_) => {}
                Err(ObjectFailure::Unreadable(_)) => may_recur = true,
                Err(ObjectFailure::Halt(halt)) => return Err(halt),
            }
        }

        // Rule 3.
        if let ScanPosition::Local(seq) = position {
            may_recur = may_recur || self.may_be_copy(seq).await?;
        }
        if may_recur {
            self.cursor.remembered.insert(id);
        }
        Ok(true)
    }

    /// The segments that the scan reads after `position`, and whose range of ids contains `id`.
    fn later_segments_around(&self, id: HookId, position: ScanPosition) -> Vec<SurveyedSegment> {
        let segments = &self.survey.segments;
        let newest_id = |segment: &SurveyedSegment| segment.rank.0;
        let first = segments.partition_point(|segment| newest_id(segment) < id);
        let later =
            segments.iter().skip(first).take_while(|segment| position.precedes(segment.rank));
        later
            .filter(|segment| segment.min_id <= id && is_scanned(segment, self.cursor.met_at))
            .cloned()
            .collect()
    }

    /// The rows of a copy have a replay id, and it has no archive obligation. A hook that is gone by now may have been one.
    async fn may_be_copy(&self, seq: Seq) -> Result<bool, KvError> {
        let store = &self.criteria.store;
        let rows = store.scan(scan(Cf::Deliveries, DeliveryKey::of_hook(seq), 1)).await?;
        Ok(match rows.pairs.first() {
            Some((_, row)) => DeliveryRow::decode(row).ok().is_none_or(|row| row.replay.is_some()),
            None => store.get(Cf::Index, &ArchiveKey(seq).encode())?.is_none(),
        })
    }
}

/// Returns the value of [`PayloadCursor::store`] for this store.
fn hash_of_last_restore(store: &StoreHandle) -> Result<u64, KvError> {
    let restore = RestoreRecord::read(store)?;
    let mut hasher = DefaultHasher::new();
    (restore.backup_id, restore.restored_at_ms).hash(&mut hasher);
    Ok(hasher.finish())
}

/// Returns the reason to distrust the catalogue: a corrupt row for the first page, and a change for a later one.
fn catalogue_defect(survey: &CatalogueSurvey, cursor: Option<&PayloadCursor>) -> Option<String> {
    match cursor {
        None => survey.defect.as_ref().map(ToString::to_string),
        Some(cursor) if cursor.is_outdated_by(survey) => {
            let reason = "the catalogue changed during the search, so hooks may be missing or repeated; search again";
            Some(reason.to_owned())
        }
        Some(_) => None,
    }
}
