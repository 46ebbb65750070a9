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

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};

pub(crate) use self::criteria::Hit;
use self::criteria::{Criteria, Examined};
pub use self::cursor::PayloadCursor;
use self::cursor::Position;
use super::{HistoryEntry, HistoryQuery, Unreadable};
use crate::archive::{
    Archive, ArchiveError, ArchiveHandle, Matcher, Rank, ReadAhead, Survey, Surveyed,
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
use crate::store::scan;

/// The bytes of hooks and indexes that one request reads. It exceeds them only to make progress.
const MAX_BYTES: u64 = 64 << 20;

/// The time after which a request starts no further download. It has as long again to use those that it has started.
const MAX_TIME: Duration = Duration::from_secs(5);

/// The timeout for reading one object.
const OBJECT_TIMEOUT: Duration = Duration::from_secs(60);

/// Bytes of local hooks read at a time. The last hook of a page can exceed them, so the budget must have room for more.
const LOCAL_PAGE_BYTES: usize = 2 << 20;
const LOCAL_PAGE_RESERVE: u64 = 16 << 20;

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
    #[doc(hidden)]
    pub history_missing: u64,
    /// The undecided hooks whose event type or outcome is unknown, and that are older than the retention of history.
    #[doc(hidden)]
    pub history_expired: u64,
    /// The start of that retention; `None` without history.
    #[doc(hidden)]
    pub history_since: Option<u64>,
    /// The likely mistakes of the filter, and the first path that does not fit a hook of this page.
    pub warnings: Vec<String>,
    pub scanned_bytes: u64,
}

/// The reason that a scan returns no further hook in this request.
enum Halt {
    Budget,
    End,
    Failed(ArchiveError),
}

impl From<KvError> for Halt {
    fn from(error: KvError) -> Self {
        Self::Failed(error.into())
    }
}

/// The result of reading an object: its content, or the reason that it is unreadable.
type Read<T> = Result<Result<T, String>, Halt>;

/// The work of one request.
pub(crate) struct PayloadScan {
    handle: ArchiveHandle,
    criteria: Arc<Criteria>,
    /// The time range, for a defect that cannot be located in it.
    times: RangeInclusive<u64>,
    survey: Survey,
    /// `None` without an archive.
    reader: Option<ReadAhead>,
    cursor: PayloadCursor,
    /// The hits of the last read, each with the position after it, and then the position after that read.
    queue: VecDeque<(Position, Option<Hit>)>,
    indexes: BTreeMap<Rank, Result<Arc<BTreeSet<HookId>>, String>>,
    /// Set once the object store has failed as a whole. It is not called again.
    outage: Option<String>,
    /// The hooks that the request has read, that its page has, and that its page can hold.
    examined: u64,
    found: u64,
    limit: u64,
    deadline: Instant,
    has_progressed: bool,
    is_finished: bool,
    page: PayloadPage,
}

impl PayloadScan {
    /// Returns `None` if `cursor` is from before a restore.
    pub(crate) async fn start(
        handle: &ArchiveHandle,
        sources: Arc<SourceSet>,
        (query, filter): (HistoryQuery, Option<HookFilter>),
        cursor: Option<PayloadCursor>,
        now_ms: u64,
    ) -> Result<Option<Self>, KvError> {
        let (store, synced) = (handle.store().clone(), handle.synced_through());
        let (restore, mut hash) = (RestoreRecord::read(&store)?, DefaultHasher::new());
        (restore.backup_id, restore.restored_at_ms).hash(&mut hash);
        if cursor.as_ref().is_some_and(|cursor| cursor.store != hash.finish()) {
            return Ok(None);
        }
        let since_ms = query.since_ms.unwrap_or(0);
        let survey = match handle.archive() {
            Some(archive) => archive.survey(since_ms..=query.until_ms.unwrap_or(u64::MAX)).await?,
            None => Survey::default(),
        };
        let defect = match &cursor {
            None => survey.defect.as_ref().map(ToString::to_string),
            Some(cursor) => cursor.is_outdated_by(&survey).then(|| {
                "the catalogue changed during the search, so hooks may be missing or repeated; search again".to_owned()
            }),
        };
        let cursor = cursor.unwrap_or_else(|| PayloadCursor {
            store: hash.finish(),
            other_rows: 0,
            met_at: None,
            position: Position::Local(synced.max(survey.archived_through).plus(1)),
            remembered: BTreeSet::new(),
            backoff: 0,
        });
        let times = since_ms..=query.until_ms.unwrap_or(now_ms.max(since_ms));
        let matcher = filter.map(|filter| Matcher::new(filter, Arc::clone(&sources)));
        let mut scan = Self {
            handle: handle.clone(),
            criteria: Arc::new(Criteria { query, matcher, sources, store }),
            times,
            cursor: PayloadCursor { other_rows: survey.other_rows, ..cursor },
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
            scan.report(scan.times.clone(), reason);
        }
        Ok(Some(scan))
    }

    /// Returns the next hit for a page that has `found` of `limit` hooks; `None` if the budget is spent or nothing remains.
    pub(crate) async fn next(
        &mut self,
        found: usize,
        limit: usize,
    ) -> Result<Option<Hit>, ArchiveError> {
        (self.found, self.limit) = (found as u64, limit as u64);
        loop {
            match self.step().await {
                Ok(None) => {}
                Ok(hit) => return Ok(hit),
                Err(Halt::Failed(error)) => return Err(error),
                Err(Halt::Budget) => return Ok(None),
                Err(Halt::End) => {
                    self.is_finished = true;
                    return Ok(None);
                }
            }
        }
    }

    /// Returns the page, without its hooks and the number of undecided ones.
    pub(crate) fn finish(mut self) -> PayloadPage {
        if let Some((position, None)) = self.queue.front() {
            self.cursor.position = *position;
        }
        self.cursor.backoff = self.reader.map_or(0, |reader| reader.backoff);
        PayloadPage { next_cursor: (!self.is_finished).then_some(self.cursor), ..self.page }
    }

    /// Reads more hooks, or advances the cursor over one. After a halt the cursor is still before that hook.
    async fn step(&mut self) -> Result<Option<Hit>, Halt> {
        let Some((position, hit)) = self.queue.front() else {
            match self.cursor.position {
                Position::Local(below) if below > Seq::FIRST => self.read_local(below).await?,
                Position::Local(_) | Position::Segment(..) => self.read_segment().await?,
            }
            return Ok(None);
        };
        let (position, id) = (*position, hit.as_ref().map(Hit::id));
        let is_due = match id {
            Some(id) => self.is_reported_here(id, position).await?,
            None => false,
        };
        (self.cursor.position, self.has_progressed) = (position, true);
        Ok(self.queue.pop_front().and_then(|(_, hit)| hit).filter(|_| is_due))
    }

    /// Halts if a read of `bytes` exceeds the budget, unless the request has not moved the cursor yet.
    fn afford(&self, bytes: u64) -> Result<(), Halt> {
        let has_downloads = self.reader.as_ref().is_some_and(|reader| reader.started() > 0);
        let is_spent = self.page.scanned_bytes.saturating_add(bytes) > MAX_BYTES
            || Instant::now() > self.deadline + MAX_TIME * u32::from(has_downloads);
        if is_spent && self.has_progressed { Err(Halt::Budget) } else { Ok(()) }
    }

    fn report(&mut self, times: RangeInclusive<u64>, reason: String) {
        let query = &self.criteria.query;
        let from = query.since_ms.unwrap_or(0).max(*times.start());
        let to = query.until_ms.unwrap_or(u64::MAX).min(*times.end());
        self.page.unreadable.push(Unreadable::new(from, to, reason));
    }

    async fn examine<T: Send + 'static>(
        &self,
        values: Vec<(T, Bytes)>,
    ) -> Result<Examined<T>, Halt> {
        let criteria = Arc::clone(&self.criteria);
        let examined = self.handle.cpu().run_bulk(move || criteria.examine(values)).await;
        Ok(examined
            .ok_or(Halt::Failed(ArchiveError::Interrupted("a background task failed")))??)
    }

    /// Queues one page of the local hooks below `below`.
    async fn read_local(&mut self, below: Seq) -> Result<(), Halt> {
        if below <= self.survey.archived_through.plus(1) {
            self.cursor.met_at.get_or_insert(below);
        }
        let complete = self.survey.complete.iter().rfind(|seqs| seqs.start < below);
        let start = match complete {
            _ if self.cursor.met_at.is_none() => self.survey.archived_through.plus(1),
            Some(seqs) if seqs.end >= below => {
                self.queue.push_back((Position::Local(seqs.start), None));
                return Ok(());
            }
            Some(seqs) => seqs.end,
            None => Seq::FIRST,
        };
        self.afford(LOCAL_PAGE_RESERVE)?;
        let page = self.criteria.store.scan(Scan {
            cf: Cf::Hooks,
            range: HookKey::between(start, below),
            direction: Direction::Reverse,
            max_rows: usize::MAX,
            max_bytes: LOCAL_PAGE_BYTES,
        });
        let page = page.await?;
        let rows = page.pairs.into_iter().filter(|(key, it)| !is_sentinel(Cf::Hooks, key, it));
        let rows = rows.filter_map(|(key, value)| Some((HookKey::decode(&key)?.0, value.into())));
        let mut rows: Vec<(Seq, Bytes)> = rows.collect();
        self.page.scanned_bytes += rows.iter().map(|(_, value)| value.len() as u64).sum::<u64>();
        let mut low = rows.last().filter(|_| page.more).map_or(start, |(seq, _)| *seq);
        // Before the catalogue is read, so that a hook that has just lost its obligation is found in its segment.
        if self.criteria.query.archived_only {
            let keys = rows.iter().map(|(seq, _)| ArchiveKey(*seq).encode().to_vec()).collect();
            let mut obligations = self.criteria.store.multi_get(Cf::Index, keys).await?.into_iter();
            rows.retain(|_| obligations.next().flatten().is_some());
        }
        if let Some(archive) = self.handle.archive().filter(|_| self.cursor.met_at.is_none()) {
            self.survey = archive.resurvey(std::mem::take(&mut self.survey)).await?;
            low = low.max(self.survey.archived_through.plus(1)).min(below);
            rows.retain(|(seq, _)| *seq >= low);
        }
        self.examined += rows.len() as u64;
        let (hits, undecodable) = self.examine(rows).await?;
        if undecodable > 0 {
            let reason = format!(
                "local hooks from seq {low} and below seq {below} that cannot be decoded: {undecodable}"
            );
            self.report(self.times.clone(), reason);
        }
        self.queue.extend(hits.into_iter().map(|(seq, hit)| (Position::Local(seq), Some(hit))));
        self.queue.push_back((Position::Local(low), None));
        Ok(())
    }

    /// Queues the rest of the segment at the cursor, or the next segment.
    async fn read_segment(&mut self) -> Result<(), Halt> {
        let met_at = *self.cursor.met_at.get_or_insert(Seq::FIRST);
        let at = match self.cursor.position {
            Position::Segment(rank, below) => Some((rank, below)),
            Position::Local(_) => None,
        };
        let segments = &self.survey.segments;
        let rest = segments.partition_point(|it| at.is_none_or(|(rank, _)| it.rank <= rank));
        let below = |it: &Surveyed| at.filter(|(rank, _)| it.rank == *rank).map(|(_, id)| id);
        let remaining = segments.iter().take(rest).rev().filter(|it| {
            below(it).is_none_or(|below| below > it.min_id)
                && (it.own_through.is_none() || it.first_seq < met_at)
        });
        let next = remaining.clone().next();
        let (segment, below) = next.map(|it| (it.clone(), below(it))).ok_or(Halt::End)?;
        if let Some(reader) = self.reader.as_mut().filter(|_| self.outage.is_none()) {
            let is_late = self.has_progressed && Instant::now() > self.deadline;
            let most = if is_late { reader.started().saturating_sub(1) } else { usize::MAX };
            // The hooks that would fill the page, and one more for each that did not match.
            let missed = self.examined.saturating_sub(self.found);
            let mut wanted = self.limit.saturating_sub(self.found).saturating_add(missed);
            let mut bytes = self.page.scanned_bytes;
            reader.advance(remaining.take(most).map_while(|it| {
                bytes = bytes.saturating_add(it.bytes);
                let is_needed = wanted > 0 && bytes <= MAX_BYTES;
                wanted = wanted.saturating_sub(it.count);
                is_needed.then_some((&it.key, it.bytes))
            }));
        }
        self.afford(segment.bytes.saturating_add(segment.index_bytes))?;
        let newest_ms = below.unwrap_or(segment.rank.0).at_ms();
        let times = segment.min_id.at_ms()..=newest_ms;
        match self.hits_in(&segment, met_at).await? {
            Ok((hits, undecodable)) => {
                let hits = hits.into_iter().map(|((), hit)| (hit.id(), hit));
                let hits: BTreeMap<_, _> =
                    hits.filter(|(id, _)| below.is_none_or(|below| *id < below)).collect();
                let count = if below.is_some() { hits.len() as u64 } else { segment.count };
                self.examined = self.examined.saturating_add(count);
                let queued = |(id, hit)| (Position::Segment(segment.rank, id), Some(hit));
                self.queue.extend(hits.into_iter().rev().map(queued));
                if undecodable > 0 && below.is_none() {
                    let reason = format!("archived hooks that cannot be decoded: {undecodable}");
                    self.report(times, reason);
                }
            }
            Err(reason) if self.outage.is_some() => {
                let oldest = self.survey.segments.iter().map(|it| it.min_id.at_ms()).min();
                self.report(oldest.unwrap_or(0)..=segment.rank.0.at_ms(), reason);
                return Err(Halt::End);
            }
            Err(reason) => self.report(times, reason),
        }
        self.queue.push_back((Position::Segment(segment.rank, segment.min_id), None));
        Ok(())
    }

    async fn hits_in(&mut self, segment: &Surveyed, met_at: Seq) -> Read<Examined<()>> {
        let mut wanted = None;
        if segment.own_through.is_some_and(|last| last >= met_at) {
            match self.ids_in(segment).await? {
                Ok(ids) => wanted = Some(ids),
                Err(reason) => return Ok(Err(reason)),
            }
        }
        let frames = self.read(segment.bytes, |archive, reader| {
            let segment = segment.clone();
            Box::pin(async move { archive.surveyed_frames(reader, &segment).await })
        });
        let frames = match frames.await? {
            Ok(frames) => frames,
            Err(reason) => return Ok(Err(reason)),
        };
        let values = frames.into_iter().map(|frame| ((), frame.payload)).collect();
        let (mut hits, undecodable) = self.examine(values).await?;
        hits.retain(|((), hit)| wanted.as_ref().is_none_or(|ids| ids.contains(&hit.id())));
        Ok(Ok((hits, undecodable)))
    }

    /// Returns the ids that the scan finds in a segment.
    async fn ids_in(&mut self, segment: &Surveyed) -> Read<Arc<BTreeSet<HookId>>> {
        if let Some(ids) = self.indexes.get(&segment.rank) {
            return Ok(ids.clone());
        }
        let end = segment.own_through.and(self.cursor.met_at).unwrap_or(Seq(u64::MAX));
        let ids = self.read(segment.index_bytes, |archive, reader| {
            let segment = segment.clone();
            Box::pin(async move { archive.surveyed_ids(reader, &segment, end).await })
        });
        let ids = ids.await?;
        Ok(self.indexes.entry(segment.rank).or_insert(ids.map(Arc::new)).clone())
    }

    /// Reads one object of this size.
    async fn read<T>(
        &mut self,
        bytes: u64,
        object: impl for<'a> FnOnce(
            &'a Archive,
            &'a mut ReadAhead,
        ) -> BoxFuture<'a, Result<T, ArchiveError>>,
    ) -> Read<T> {
        if let Some(outage) = &self.outage {
            return Ok(Err(outage.clone()));
        }
        self.afford(bytes)?;
        let (archive, reader) = self.handle.archive().zip(self.reader.as_mut()).ok_or(Halt::End)?;
        let object = object(archive, reader);
        let read = timeout(OBJECT_TIMEOUT, async { archive.isolate(object.await).await }).await;
        match read.unwrap_or(Err(ArchiveError::Interrupted("the object store timed out"))) {
            Ok(read) => {
                self.page.scanned_bytes = self.page.scanned_bytes.saturating_add(bytes);
                Ok(read.map_err(|defect| defect.to_string()))
            }
            Err(error @ ArchiveError::Store(_)) => Err(Halt::Failed(error)),
            Err(error @ ArchiveError::CorruptRow { .. }) => Ok(Err(error.to_string())),
            Err(error) => Ok(Err(self.outage.insert(error.to_string()).clone())),
        }
    }

    /// Applies rules 2 and 3 to the hit that ends at `position`.
    async fn is_reported_here(&mut self, id: HookId, position: Position) -> Result<bool, Halt> {
        self.afford(0)?;
        if self.cursor.remembered.contains(&id) {
            return Ok(false);
        }
        let (met_at, segments) = (self.cursor.met_at, &self.survey.segments);
        let is_later = |it: &&Surveyed| match position {
            Position::Local(_) => true,
            Position::Segment(rank, _) => it.rank < rank,
        };
        let is_scanned =
            |it: &Surveyed| it.own_through.and(met_at).is_none_or(|end| it.first_seq < end);
        let first = segments.partition_point(|it| it.rank.0 < id);
        let later = segments.iter().skip(first).take_while(is_later);
        let later: Vec<Surveyed> =
            later.filter(|it| it.min_id <= id && is_scanned(it)).cloned().collect();
        let mut may_recur = false;
        for segment in &later {
            match self.ids_in(segment).await? {
                Ok(ids) if ids.contains(&id) => return Ok(false),
                Ok(_) => {}
                Err(_) => may_recur = true,
            }
        }
        if let Position::Local(seq) = position {
            may_recur = may_recur || self.may_be_copy(seq).await?;
        }
        if may_recur {
            self.cursor.remembered.insert(id);
        }
        Ok(true)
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
