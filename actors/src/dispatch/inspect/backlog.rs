//! Counts the unfinished rows and the dead letters of each sink, and finds the oldest row. The store has counters only per tenant.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tokio::time::Instant;

use crate::dispatch::rows::sink_ref::{SinkRef, stored_sink_id};
use crate::dispatch::rows::stored::{CHUNK, RowCursor, decode_row, next_seq, read_hook, source_of};
use crate::model::cf::Cf;
use crate::model::counters::{self, Field};
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{CounterKey, DeadKey, DeadValue};
use crate::model::pull::PULL_MODULE;
use crate::model::sink_binding::RowSink;
use crate::model::units::millis;
use crate::ports::{Direction, KvError, Moment, Scan};
use crate::sources::SourceSet;
use crate::store::{after, scan};

/// The number of seqs in the first window of the walk.
const FIRST_WINDOW: u64 = 256;

/// The deliveries of a sink that have not succeeded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// The unfinished rows: pending, scheduled or in flight.
    pub rows: u64,
    /// The time at which the oldest of their hooks was received, in Unix milliseconds.
    pub oldest_ms: Option<u64>,
    /// The longest time that one of them had waited at the count. A replayed hook waits from its replay.
    pub(crate) waited_ms: u64,
    pub(crate) dead: u64,
    /// The time at which the newest dead letter was written.
    pub(crate) last_dead_ms: u64,
}

impl Backlog {
    fn add(&mut self, other: Self) {
        self.rows += other.rows;
        self.oldest_ms = self.oldest_ms.into_iter().chain(other.oldest_ms).min();
        self.waited_ms = self.waited_ms.max(other.waited_ms);
        self.dead += other.dead;
        self.last_dead_ms = self.last_dead_ms.max(other.last_dead_ms);
    }
}

/// The source id, and the index, module and name of the sink, as rows store them.
type StoredSink = (String, u16, Option<String>, Option<String>);

fn stored_sink(source_id: String, index: u16, row: &DeliveryRow) -> StoredSink {
    (source_id, index, row.module.clone(), row.sink_name().map(str::to_owned))
}

/// The unfinished rows of one stored sink.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    rows: u64,
    /// The lowest seq, and the first count at which it was the lowest. This age does not depend on the wall clock.
    first: (Seq, Instant),
    /// Whether that row has waited since its hook was received.
    is_first_original: bool,
    oldest_ms: Option<u64>,
    /// The earliest time since which a row is known to have waited.
    since_ms: u64,
}

/// The dead letters by sink, and the values that change whenever they do: their counters and their last key.
#[derive(Clone, Debug, Default)]
struct DeadLetters {
    version: (i64, i64, Option<DeadKey>),
    by_sink: BTreeMap<StoredSink, Backlog>,
}

/// The backlogs of a node at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Backlogs {
    /// Unix milliseconds.
    pub(crate) counted_at_ms: u64,
    pub(crate) counted_at: Instant,
    waiting: BTreeMap<StoredSink, Waiting>,
    dead: Arc<DeadLetters>,
}

fn counter(store: &dyn Moment, field: Field) -> Result<i64, KvError> {
    let key = CounterKey { tenant: TenantOrd::NODE, field }.encode();
    Ok(store.get(Cf::Counters, &key)?.as_deref().and_then(counters::read).unwrap_or(0))
}

impl DeadLetters {
    fn count(store: &dyn Moment, last: Option<&Arc<Self>>) -> Result<Arc<Self>, KvError> {
        let (rows, Range { start: mut from, end }) = (counter(store, Field::Dead)?, DeadKey::all());
        if rows <= 0 {
            return Ok(Arc::default());
        }
        let newest = Scan { direction: Direction::Reverse, ..scan(Cf::Index, DeadKey::all(), 2) };
        let newest = store.scan(newest)?.pairs.iter().find_map(|(key, _)| DeadKey::decode(key));
        let version = (rows, counter(store, Field::DeadBytes)?, newest);
        if let Some(last) = last.filter(|last| last.version == version) {
            return Ok(Arc::clone(last));
        }
        let mut by_sink = BTreeMap::<_, Backlog>::new();
        loop {
            let page = store.scan(scan(Cf::Index, from..end.clone(), CHUNK))?;
            let listed = page.pairs.iter().filter_map(|(key, value)| {
                Some((DeadKey::decode(key)?, DeadValue::decode(value)?.source_id))
            });
            let listed: Vec<_> = listed.collect();
            let keys: Vec<_> = listed.iter().map(|(key, _)| key.row().encode().to_vec()).collect();
            for ((key, source_id), row) in
                listed.into_iter().zip(store.multi_get(Cf::Deliveries, &keys)?)
            {
                let sink = stored_sink(
                    source_id.to_owned(),
                    key.sink,
                    &decode_row(&row.unwrap_or_default()),
                );
                let one = Backlog { dead: 1, last_dead_ms: key.at_ms, ..Backlog::default() };
                by_sink.entry(sink).or_default().add(one);
            }
            match page.pairs.last().filter(|_| page.more) {
                Some((key, _)) => from = after(key),
                None => return Ok(Arc::new(Self { version, by_sink })),
            }
        }
    }
}

impl Waiting {
    fn new(seq: Seq, now: Instant) -> Self {
        Self {
            rows: 0,
            first: (seq, now),
            is_first_original: false,
            oldest_ms: None,
            since_ms: u64::MAX,
        }
    }

    /// A replay gives an old hook a row that is due now, and leaves its id on the row if it has one. So the due time of a row
    /// that nothing has rescheduled is the start of its wait, and the age of the hook counts only for the other rows.
    fn add(&mut self, seq: Seq, row: &DeliveryRow) {
        let is_untouched = row.attempts == 0 && row.error.is_none();
        // A lease and a lane reschedule a row without an attempt.
        let has_moved = row.lane.is_some() || row.module.as_deref() == Some(PULL_MODULE);
        if seq <= self.first.0 {
            self.first.0 = seq;
            self.is_first_original = row.replay.is_none() && (!is_untouched || has_moved);
        }
        (self.rows, self.since_ms) = (self.rows + 1, self.since_ms.min(row.at_ms));
    }
}

impl Backlogs {
    /// Walks back from the newest hook in doubling windows, until it has found as many rows as the counters have. On a
    /// healthy node it therefore reads no tombstones of delivered rows. `store` must be a snapshot.
    pub(crate) fn count(
        store: &dyn Moment,
        (now_ms, now): (u64, Instant),
        last: Option<&Self>,
    ) -> Result<Self, KvError> {
        let mut left = 0_i64;
        for field in [Field::Pending, Field::Scheduled, Field::Inflight, Field::LaneMembers] {
            left = left.saturating_add(counter(store, field)?);
        }
        let mut waiting = BTreeMap::<StoredSink, Waiting>::new();
        let (mut end, mut window) = (next_seq(store)?, FIRST_WINDOW);
        while left > 0 && end > Seq::FIRST {
            let start = Seq(end.0.saturating_sub(window));
            let mut next = Some(RowCursor::over(start..end));
            while let Some(cursor) = next {
                let (rows, rest) = cursor.read(store)?;
                for (key, row) in rows.iter().filter(|(_, row)| row.state == RowState::Pending) {
                    let sink = stored_sink(source_of(store, key.seq, row)?, key.sink, row);
                    waiting.entry(sink).or_insert(Waiting::new(key.seq, now)).add(key.seq, row);
                    left -= 1;
                }
                next = rest;
            }
            (end, window) = (start, window.saturating_mul(2));
        }
        for (sink, group) in &mut waiting {
            // An unreadable hook is exactly what a count must still show.
            let hook = read_hook(store, group.first.0).ok().flatten();
            group.oldest_ms = hook.map(|hook| hook.received_at_ms);
            let received_ms = group.oldest_ms.filter(|_| group.is_first_original);
            group.since_ms = group.since_ms.min(received_ms.unwrap_or(u64::MAX));
            let before = last.and_then(|last| last.waiting.get(sink)).map(|it| it.first);
            group.first = before.filter(|(seq, _)| *seq == group.first.0).unwrap_or(group.first);
        }
        let dead = DeadLetters::count(store, last.map(|last| &last.dead))?;
        Ok(Self { counted_at_ms: now_ms, counted_at: now, waiting, dead })
    }

    fn groups(&self) -> impl Iterator<Item = (&str, RowSink<'_>, Backlog)> {
        let waiting = self.waiting.iter().map(|(sink, it)| {
            let seen_ms = millis(self.counted_at.duration_since(it.first.1));
            let waited_ms = self.counted_at_ms.saturating_sub(it.since_ms).max(seen_ms);
            (
                sink,
                Backlog { rows: it.rows, oldest_ms: it.oldest_ms, waited_ms, ..Backlog::default() },
            )
        });
        let all = waiting.chain(self.dead.by_sink.iter().map(|(sink, dead)| (sink, *dead)));
        all.map(|((source_id, index, module, name), backlog)| {
            let row = RowSink { index: *index, module: module.as_deref(), name: name.as_deref() };
            (source_id.as_str(), row, backlog)
        })
    }

    /// Includes the rows whose sinks no longer exist.
    pub(crate) fn total(&self) -> Backlog {
        let mut total = Backlog::default();
        self.groups().for_each(|(_, _, backlog)| total.add(backlog));
        total
    }

    /// The backlogs of the current sinks, by source id and position.
    pub(crate) fn by_sink(&self, sources: &SourceSet) -> BTreeMap<(&str, usize), Backlog> {
        let mut by_sink = BTreeMap::<_, Backlog>::new();
        for (source_id, row, backlog) in self.groups() {
            if let Some(sink) = SinkRef::of_row(sources, source_id, row) {
                by_sink.entry((source_id, sink.index)).or_default().add(backlog);
            }
        }
        by_sink
    }

    /// The backlogs of the sinks that no longer exist, by source id and sink id.
    pub(crate) fn orphans(&self, sources: &SourceSet) -> BTreeMap<(String, String), Backlog> {
        let mut orphans = BTreeMap::<_, Backlog>::new();
        for (source_id, row, backlog) in self.groups() {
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
