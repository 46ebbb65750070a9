//! Counts the unfinished rows and the dead letters of each sink, and finds the oldest row. The store has counters only per tenant.
//!
//! A count reads a snapshot and produces [`Backlogs`], which groups the rows by the sink that they store. The current sources then
//! map those groups to sinks, and each sink's groups add up to its [`Backlog`].
//!
//! Only a hook shows that it is a test, and hooks are large. So a count reads just the oldest hooks of each sink, until it
//! has found enough real ones. A later test hook counts as real, which changes no verdict: an older real hook precedes it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use tokio::time::Instant;

use super::failures::{FailureSample, SinkFailures};
use super::hidden::HiddenMessages;
use super::interactions::{DeadInteractions, InteractionRows};
use super::quarantined::{self, QuarantineCounts};
use super::row_waits::RowWaits;
use crate::dispatch::rows::sink_ref::{SinkRef, describe_sink, stored_sink_id};
use crate::dispatch::rows::stored::{
    CHUNK, RowCursor, decode_row, is_test_hook, next_page_start, next_seq, read_hook, source_of,
};
use crate::model::cf::Cf;
use crate::model::counters::{self, Field};
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::ids::{HookId, Seq, TenantOrd};
use crate::model::keys::{CounterKey, DeadKey, DeadValue};
use crate::model::sink_binding::{OwnedRowSink, RowSink};
use crate::ports::{Direction, KvError, Moment, Pair, Scan};
use crate::sources::SourceSet;
use crate::store::losses::LossKey;
use crate::store::undelivered::{
    DEAD, DismissedHooks, HookMark, HookSet, UndeliveredGroup, WAITING,
};
use crate::store::{StoreHandle, scan};

/// The number of seqs in the first window of the walk.
const FIRST_WINDOW: u64 = 256;

/// The most test hooks that are recognized among the unfinished rows of one stored sink, and among its dead letters.
const MAX_TESTS: usize = 100;

/// The deliveries of a sink that have not succeeded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// The unfinished rows: pending, scheduled or in flight.
    pub rows: u64,
    /// The time at which the oldest of their hooks was received, in Unix milliseconds.
    pub oldest_ms: Option<u64>,
    /// The unfinished rows of a pull queue that are in their delay.
    pub delayed: u64,
    /// The unfinished rows of a pull queue that wait for a retry.
    pub in_backoff: u64,
    /// The unfinished rows that an operator has dismissed.
    pub(crate) dismissed: u64,
    /// The longest wait of an unfinished row that is not dismissed. A replayed hook waits from its replay, and a delayed one
    /// from the end of its delay.
    pub(crate) waited_ms: u64,
    /// The unfinished rows of test hooks that are not dismissed.
    pub(crate) tests: u64,
    /// Like `waited_ms`, without test hooks.
    pub(crate) owed_waited_ms: u64,
    pub(crate) dead: u64,
    pub(crate) dead_dismissed: u64,
    /// The dead letters of test hooks that are not dismissed.
    pub(crate) dead_tests: u64,
    pub(crate) dead_interactions: DeadInteractions,
    /// The [owed dead letters](Self::dead_owed) whose hooks are older than the delivery target.
    pub(crate) dead_overdue: u64,
    /// The time at which the oldest dead letter that is owed was written.
    pub(crate) first_dead_ms: Option<u64>,
    /// The time at which the newest dead letter was written.
    pub(crate) last_dead_ms: u64,
}

impl Backlog {
    /// The dead letters whose delivery somebody still expects: they are not dismissed, tests or interactive.
    pub(crate) const fn dead_owed(&self) -> u64 {
        self.dead - self.dead_dismissed - self.dead_tests - self.dead_interactions.count
    }

    /// The unfinished rows that are not dismissed.
    pub(crate) const fn undelivered(&self) -> u64 {
        self.rows - self.dismissed
    }

    /// The unfinished rows that are neither dismissed nor tests.
    pub(crate) const fn owed(&self) -> u64 {
        self.undelivered() - self.tests
    }

    /// Whether all unfinished rows are dismissed or, without any, all dead letters.
    pub(crate) const fn is_dismissed(&self) -> bool {
        if self.rows > 0 {
            self.dismissed == self.rows
        } else {
            self.dead > 0 && self.dead_dismissed == self.dead
        }
    }

    fn add(&mut self, other: Self) {
        self.rows += other.rows;
        self.delayed += other.delayed;
        self.in_backoff += other.in_backoff;
        self.oldest_ms = self.oldest_ms.into_iter().chain(other.oldest_ms).min();
        self.waited_ms = self.waited_ms.max(other.waited_ms);
        self.tests += other.tests;
        self.owed_waited_ms = self.owed_waited_ms.max(other.owed_waited_ms);
        self.dead += other.dead;
        self.dead_tests += other.dead_tests;
        self.dead_interactions.add(other.dead_interactions);
        self.dismissed += other.dismissed;
        self.dead_dismissed += other.dead_dismissed;
        self.dead_overdue += other.dead_overdue;
        self.first_dead_ms = self.first_dead_ms.into_iter().chain(other.first_dead_ms).min();
        self.last_dead_ms = self.last_dead_ms.max(other.last_dead_ms);
    }
}

/// A sink as rows store it, and the replay that queued these rows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct StoredSink {
    source_id: String,
    sink: OwnedRowSink,
    replay: Option<String>,
}

impl StoredSink {
    fn new(source_id: String, index: u16, row: &DeliveryRow) -> Self {
        Self { source_id, sink: OwnedRowSink::of(index, row), replay: row.replay.clone() }
    }

    fn row(&self) -> RowSink<'_> {
        self.sink.as_row()
    }

    /// A replayed row is not delayed.
    fn delay_ms(&self, sources: &SourceSet) -> Option<u64> {
        let sink = SinkRef::of_row(sources, &self.source_id, self.row())?;
        sink.sink.policy().delay_ms.filter(|_| self.replay.is_none())
    }

    /// The key under which a dismissal of these rows is stored.
    fn group(&self, kind: &str) -> LossKey {
        let OwnedRowSink { index, module, name, digest } = &self.sink;
        let parts = [module, name, &self.replay].map(|part| part.as_deref().unwrap_or(""));
        let digest = digest.map(|digest| format!("/{digest}")).unwrap_or_default();
        LossKey::new(&self.source_id, kind, &format!("{index}/{}{digest}", parts.join("/")))
    }
}

/// A dead letter is identified by its time too, so that a hook that dies again after a replay is not dismissed.
const fn dead_mark(key: DeadKey) -> HookMark {
    (key.at_ms, key.seq.0)
}

const fn waiting_mark(seq: Seq) -> HookMark {
    (seq.0, 0)
}

/// Whether an operator has dismissed this dead letter.
pub(crate) fn is_dismissed(
    store: &StoreHandle,
    key: DeadKey,
    source_id: &str,
    row: &DeliveryRow,
) -> Result<bool, KvError> {
    let group = StoredSink::new(source_id.to_owned(), key.sink, row).group(DEAD);
    Ok(HookSet::read(store, &group)?.contains(dead_mark(key)))
}

/// The unfinished rows of one stored sink.
#[derive(Debug)]
struct UnfinishedRows {
    group: UndeliveredGroup,
    /// The `delay_ms` that applies to these rows, or 0.
    delay_ms: u64,
    by_class: BTreeMap<RowClass, RowWaits>,
    hidden: HiddenMessages,
    /// The oldest rows that are not dismissed, until [`Self::classify_oldest`] has read their hooks.
    oldest: BTreeMap<Seq, DeliveryRow>,
    failures: FailureSample,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RowClass {
    Owed,
    Test,
    Dismissed,
}

type UnfinishedBySink = BTreeMap<StoredSink, UnfinishedRows>;

/// The dead letters of all sinks.
#[derive(Clone, Debug, Default)]
struct DeadBySink {
    version: DeadVersion,
    by_sink: BTreeMap<StoredSink, DeadRows>,
}

/// The values that change whenever the dead letters do: their counters and their last key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct DeadVersion {
    rows: i64,
    bytes: i64,
    newest: Option<DeadKey>,
}

/// The dead letters of one stored sink.
#[derive(Clone, Debug)]
struct DeadRows {
    group: UndeliveredGroup,
    /// The time of the oldest that is owed, in Unix milliseconds.
    first_ms: Option<u64>,
    /// The time of the newest, in Unix milliseconds.
    last_ms: u64,
    /// Those of test hooks that are not dismissed.
    tests: usize,
    interactions: InteractionRows,
    failures: FailureSample,
}

/// The backlogs of a node at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Backlogs {
    /// Unix milliseconds.
    pub(crate) counted_at_ms: u64,
    pub(crate) counted_at: Instant,
    scope: CountScope,
    dismissed: Arc<DismissedHooks>,
    waiting: Arc<UnfinishedBySink>,
    dead: Arc<DeadBySink>,
    /// An unreadable quarantine does not hide the backlogs.
    quarantine: Result<Arc<Vec<UndeliveredGroup>>, KvError>,
}

/// The inputs of a count that are not in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CountScope {
    /// The delivery target.
    pub(crate) late_ms: u64,
    /// A number that changes whenever the quarantine does. With `None`, the quarantine is not counted.
    pub(crate) quarantine_version: Option<u64>,
}

fn counter(store: &dyn Moment, field: Field) -> Result<i64, KvError> {
    let key = CounterKey { tenant: TenantOrd::NODE, field }.encode();
    Ok(store.get(Cf::Counters, &key)?.as_deref().and_then(counters::read).unwrap_or(0))
}

impl DeadBySink {
    /// Returns `last` if the dead letters have not changed since.
    fn count(
        store: &dyn Moment,
        dismissed: &DismissedHooks,
        sources: Option<&SourceSet>,
        last: Option<&Arc<Self>>,
    ) -> Result<Arc<Self>, KvError> {
        let rows = counter(store, Field::Dead)?;
        if rows <= 0 {
            return Ok(Arc::default());
        }

        // Two keys, because the last may be a sentinel.
        let reverse = Scan { direction: Direction::Reverse, ..scan(Cf::Index, DeadKey::all(), 2) };
        let newest = store.scan(reverse)?.pairs.iter().find_map(|(key, _)| DeadKey::decode(key));
        let version = DeadVersion { rows, bytes: counter(store, Field::DeadBytes)?, newest };
        if let Some(last) = last
            && last.version == version
        {
            return Ok(Arc::clone(last));
        }

        let mut dead = Self { version, by_sink: BTreeMap::new() };
        let Range { mut start, end } = DeadKey::all();
        loop {
            let page = store.scan(scan(Cf::Index, start..end.clone(), CHUNK))?;
            dead.add_page(store, &page.pairs, dismissed, sources)?;
            let Some(next) = next_page_start(&page) else { return Ok(Arc::new(dead)) };
            start = next;
        }
    }

    /// Counts a page of the dead-letter index, which is oldest first.
    fn add_page(
        &mut self,
        store: &dyn Moment,
        pairs: &[Pair],
        dismissed: &DismissedHooks,
        sources: Option<&SourceSet>,
    ) -> Result<(), KvError> {
        let listed: Vec<_> = pairs
            .iter()
            .filter_map(|(key, value)| Some((DeadKey::decode(key)?, DeadValue::decode(value)?)))
            .collect();
        let keys: Vec<_> = listed.iter().map(|(key, _)| key.row().encode().to_vec()).collect();
        let rows = store.multi_get(Cf::Deliveries, &keys)?;

        for ((key, dead), row) in listed.into_iter().zip(rows) {
            let row = decode_row(&row.unwrap_or_default());
            let sink = StoredSink::new(dead.source_id.to_owned(), key.sink, &row);
            let of_sink = self.by_sink.entry(sink).or_insert_with_key(|sink| DeadRows {
                group: UndeliveredGroup::new(sink.group(DEAD), dismissed),
                first_ms: None,
                last_ms: 0,
                tests: 0,
                interactions: InteractionRows::default(),
                failures: FailureSample::default(),
            });
            of_sink.last_ms = key.at_ms;

            // A hook's id contains the time at which it was received, so most hooks are not read. A dead letter without a
            // time is never overdue.
            let received_ms = HookId::parse(dead.hook_id).map_or(key.at_ms, |id| id.at_ms());
            let is_owed = of_sink.classify(store, key, &row, sources);
            of_sink.first_ms = of_sink.first_ms.or(is_owed.then_some(key.at_ms));
            of_sink.group.add(dead_mark(key), is_owed.then_some(received_ms.min(key.at_ms)));
        }
        Ok(())
    }
}

impl DeadRows {
    /// The failures of owed hooks come first.
    const fn sample(&self) -> &FailureSample {
        if self.failures.rows > 0 { &self.failures } else { &self.interactions.failures }
    }

    /// Counts a dead letter, and samples its failure unless it is a test. Returns whether its delivery is expected.
    fn classify(
        &mut self,
        store: &dyn Moment,
        key: DeadKey,
        row: &DeliveryRow,
        sources: Option<&SourceSet>,
    ) -> bool {
        if self.group.is_dismissed(dead_mark(key)) {
            return false;
        }

        let unexpected = self.tests + self.interactions.keys.len();
        let needs_hook = !self.failures.is_full() && unexpected < MAX_TESTS;
        let hook = if needs_hook { read_hook(store, key.seq).ok().flatten() } else { None };
        if hook.as_ref().is_some_and(is_test_hook) {
            self.tests += 1;
            false
        } else if row.is_dead_interaction() {
            self.interactions.keys.push(key);
            self.interactions.failures.add(row, hook.as_ref(), sources);
            false
        } else {
            self.failures.add(row, hook.as_ref(), sources);
            true
        }
    }
}

/// Walks back from the newest hook in doubling windows, until it has found as many rows as the counters have. On a healthy
/// node it therefore reads no tombstones of delivered rows.
fn count_unfinished(
    store: &dyn Moment,
    dismissed: &DismissedHooks,
    sources: Option<&SourceSet>,
    now_ms: u64,
    now: Instant,
) -> Result<UnfinishedBySink, KvError> {
    let mut rows_left = 0_i64;
    for field in [Field::Pending, Field::Scheduled, Field::Inflight, Field::LaneMembers] {
        rows_left = rows_left.saturating_add(counter(store, field)?);
    }

    let mut by_sink = UnfinishedBySink::new();
    let mut end = next_seq(store)?;
    let mut window = FIRST_WINDOW;
    while rows_left > 0 && end > Seq::FIRST {
        let start = Seq(end.0.saturating_sub(window));
        let mut next = Some(RowCursor::over(start..end));
        while let Some(cursor) = next {
            let (rows, rest) = cursor.read(store)?;
            for (key, row) in rows.into_iter().filter(|(_, row)| row.state == RowState::Pending) {
                let sink = StoredSink::new(source_of(store, key.seq, &row)?, key.sink, &row);
                let of_sink = by_sink.entry(sink).or_insert_with_key(|sink| UnfinishedRows {
                    group: UndeliveredGroup::new(sink.group(WAITING), dismissed),
                    delay_ms: sources.and_then(|sources| sink.delay_ms(sources)).unwrap_or(0),
                    by_class: BTreeMap::new(),
                    hidden: HiddenMessages::default(),
                    oldest: BTreeMap::new(),
                    failures: FailureSample::default(),
                });
                of_sink.hidden.add(store, (key, &row), of_sink.delay_ms, now_ms)?;
                of_sink.add(key.seq, row, now);
                rows_left -= 1;
            }
            next = rest;
        }

        end = start;
        window = window.saturating_mul(2);
    }
    Ok(by_sink)
}

impl UnfinishedRows {
    fn add(&mut self, seq: Seq, row: DeliveryRow, now: Instant) {
        if self.group.add(waiting_mark(seq), None) {
            self.add_to(RowClass::Dismissed, seq, &row, now);
            return;
        }

        self.oldest.insert(seq, row);
        if self.oldest.len() > MAX_TESTS
            && let Some((seq, row)) = self.oldest.pop_last()
        {
            self.add_to(RowClass::Owed, seq, &row, now);
        }
    }

    fn add_to(&mut self, class: RowClass, seq: Seq, row: &DeliveryRow, now: Instant) {
        self.by_class.entry(class).or_insert(RowWaits::new(seq, self.delay_ms, now)).add(seq, row);
    }

    /// Separates the test hooks from the oldest rows, and samples the failures of the others.
    fn classify_oldest(&mut self, store: &dyn Moment, sources: Option<&SourceSet>, now: Instant) {
        let mut has_real_hook = false;
        for (seq, row) in std::mem::take(&mut self.oldest) {
            let needs_hook = !has_real_hook || self.failures.needs_hook(&row);
            let hook = if needs_hook { read_hook(store, seq).ok().flatten() } else { None };
            if hook.as_ref().is_some_and(is_test_hook) {
                self.add_to(RowClass::Test, seq, &row, now);
                continue;
            }

            has_real_hook = true;
            self.failures.add(&row, hook.as_ref(), sources);
            self.add_to(RowClass::Owed, seq, &row, now);
        }
    }
}

impl Backlogs {
    /// Counts the backlogs, and reuses the parts of the `last` count that have not changed. `store` must be a snapshot.
    /// Without `sources`, it finds no event types.
    pub(crate) fn count(
        store: &dyn Moment,
        now_ms: u64,
        now: Instant,
        scope: CountScope,
        sources: Option<&SourceSet>,
        last: Option<&Self>,
    ) -> Result<Self, KvError> {
        // Unreadable dismissals must not hide the backlogs. The health reads them too, and reports that error.
        let dismissed = Arc::new(HookSet::read_all(store).unwrap_or_default());

        let mut waiting = count_unfinished(store, &dismissed, sources, now_ms, now)?;
        for (sink, of_sink) in &mut waiting {
            let of_last = last.and_then(|last| last.waiting.get(sink));
            of_sink.classify_oldest(store, sources, now);
            for (class, rows) in &mut of_sink.by_class {
                rows.finish(store, of_last.and_then(|last| last.by_class.get(class)));
            }
        }

        // A group counts its dismissed hooks, so it can be reused only while the dismissals are the same.
        let reusable = last.filter(|last| last.dismissed == dismissed);
        let dead = DeadBySink::count(store, &dismissed, sources, reusable.map(|last| &last.dead))?;
        let quarantine = if scope.quarantine_version.is_none() {
            Ok(Arc::default())
        } else if let Some(last) = reusable
            && last.scope == scope
            && last.quarantine.is_ok()
        {
            last.quarantine.clone()
        } else {
            quarantined::count(store, &dismissed).map(Arc::new)
        };

        Ok(Self {
            counted_at_ms: now_ms,
            counted_at: now,
            scope,
            dismissed,
            waiting: Arc::new(waiting),
            dead,
            quarantine,
        })
    }

    /// Returns the parts that add up to the backlog of each stored sink, with its source id.
    fn parts(&self) -> impl Iterator<Item = (&str, RowSink<'_>, Backlog)> {
        let waiting = self.waiting.iter().flat_map(move |(sink, of_sink)| {
            let parts = of_sink.by_class.iter();
            let parts = parts.map(|(class, rows)| self.waiting_part(rows, *class));
            parts.chain([self.hidden_part(&of_sink.hidden)]).map(move |part| (sink, part))
        });
        let dead = self.dead.by_sink.iter().map(|(sink, rows)| (sink, self.dead_part(rows)));
        waiting.chain(dead).map(|(sink, backlog)| (sink.source_id.as_str(), sink.row(), backlog))
    }

    /// Whether the rows of a source show that it had more than one sink.
    pub(crate) fn has_several_sinks(&self, source_id: &str) -> bool {
        self.parts().any(|(id, row, _)| id == source_id && row.index > 0)
    }

    fn waiting_part(&self, waiting: &RowWaits, class: RowClass) -> Backlog {
        let waited_ms = waiting.waited_ms(self.counted_at_ms, self.counted_at);
        let rows = waiting.rows;
        let part = Backlog { rows, oldest_ms: waiting.oldest_ms, ..Backlog::default() };
        match class {
            RowClass::Owed => Backlog { waited_ms, owed_waited_ms: waited_ms, ..part },
            RowClass::Test => Backlog { waited_ms, tests: rows, ..part },
            RowClass::Dismissed => Backlog { dismissed: rows, ..part },
        }
    }

    fn hidden_part(&self, hidden: &HiddenMessages) -> Backlog {
        Backlog {
            delayed: hidden.delays.pending_at(self.counted_at_ms),
            in_backoff: hidden.backoffs.pending_at(self.counted_at_ms),
            ..Backlog::default()
        }
    }

    fn dead_part(&self, dead: &DeadRows) -> Backlog {
        let DeadRows { group, first_ms, last_ms, tests, interactions, .. } = dead;
        Backlog {
            dead: group.undelivered() + group.dismissed,
            dead_dismissed: group.dismissed,
            dead_tests: *tests as u64,
            dead_interactions: interactions.count(self.counted_at_ms, self.scope.late_ms),
            dead_overdue: group.overdue(self.counted_at_ms, self.scope.late_ms),
            first_dead_ms: *first_ms,
            last_dead_ms: *last_ms,
            ..Backlog::default()
        }
    }

    /// Returns every group of hooks, with the current id of its sink. The quarantine's groups have an empty id.
    pub(crate) fn hook_groups<'a>(
        &'a self,
        sources: &'a SourceSet,
    ) -> impl Iterator<Item = (String, &'a UndeliveredGroup)> {
        let waiting = self.waiting.iter().map(|(sink, rows)| (sink, &rows.group));
        let dead = self.dead.by_sink.iter().map(|(sink, rows)| (sink, &rows.group));
        let of_sinks = waiting.chain(dead).map(|(sink, group)| {
            let (sink_id, _) = describe_sink(sources, &sink.source_id, sink.row());
            (sink_id, group)
        });

        let quarantined = self.quarantine.iter().flat_map(|groups| groups.iter());
        of_sinks.chain(quarantined.map(|group| (String::new(), group)))
    }

    /// By source id.
    pub(crate) fn quarantined(&self) -> Result<BTreeMap<String, QuarantineCounts>, KvError> {
        let mut sources = BTreeMap::<_, QuarantineCounts>::new();
        for group in self.quarantine.clone()?.iter().filter(|group| group.undelivered() > 0) {
            let overdue = group.overdue(self.counted_at_ms, self.scope.late_ms);
            sources.entry(group.key.source_id.clone()).or_default().add(group, overdue);
        }
        Ok(sources)
    }

    /// Includes the rows whose sinks no longer exist.
    pub(crate) fn total(&self) -> Backlog {
        let mut total = Backlog::default();
        self.parts().for_each(|(_, _, backlog)| total.add(backlog));
        total
    }

    /// The sources that have unfinished rows or dead letters, also of sinks that no longer exist.
    pub(crate) fn source_ids(&self) -> BTreeSet<&str> {
        self.parts().map(|(source_id, _, _)| source_id).collect()
    }

    /// The backlogs of the current sinks, by source id and position.
    pub(crate) fn by_sink(&self, sources: &SourceSet) -> BTreeMap<(&str, usize), Backlog> {
        let mut by_sink = BTreeMap::<_, Backlog>::new();
        for (source_id, row, backlog) in self.parts() {
            if let Some(sink) = SinkRef::of_row(sources, source_id, row) {
                by_sink.entry((source_id, sink.index)).or_default().add(backlog);
            }
        }
        by_sink
    }

    /// The failures of the current sinks, by source id and position. Those of live hooks come before those of replays.
    pub(crate) fn failures(&self, sources: &SourceSet) -> BTreeMap<(&str, usize), SinkFailures> {
        let waiting = self.waiting.iter().map(|(sink, rows)| (sink, &rows.failures, false));
        let dead = self.dead.by_sink.iter().map(|(sink, rows)| (sink, rows.sample(), true));

        let mut by_sink = BTreeMap::<_, SinkFailures>::new();
        for (stored, sample, is_dead) in waiting.chain(dead) {
            let source_id = stored.source_id.as_str();
            let Some(sink) = SinkRef::of_row(sources, source_id, stored.row()) else { continue };
            let failures = by_sink.entry((source_id, sink.index)).or_default();
            let known = if is_dead { &mut failures.dead } else { &mut failures.waiting };
            if known.rows == 0 {
                known.clone_from(sample);
            }
        }
        by_sink
    }

    /// The backlogs of the sinks that no longer exist, by source id and sink id.
    pub(crate) fn orphans(&self, sources: &SourceSet) -> BTreeMap<(String, String), Backlog> {
        let mut orphans = BTreeMap::<_, Backlog>::new();
        for (source_id, row, backlog) in self.parts() {
            if SinkRef::of_row(sources, source_id, row).is_none() {
                orphans
                    .entry((source_id.to_owned(), stored_sink_id(row)))
                    .or_default()
                    .add(backlog);
            }
        }
        orphans
    }
}
