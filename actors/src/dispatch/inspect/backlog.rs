//! Counts the unfinished rows of each sink, and finds the oldest. The store has counters only per tenant.

use std::collections::BTreeMap;

use crate::dispatch::rows::sink_ref::SinkRef;
use crate::dispatch::rows::stored::{RowCursor, next_seq, read_hook, source_of};
use crate::model::cf::Cf;
use crate::model::counters::{self, Field};
use crate::model::delivery::RowState;
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::CounterKey;
use crate::model::sink_binding::RowSink;
use crate::ports::{KvError, Moment};
use crate::sources::SourceSet;

/// The number of seqs in the first window of the walk.
const FIRST_WINDOW: u64 = 256;

/// Unfinished rows: pending, scheduled or in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    pub rows: u64,
    /// The time at which the oldest of their hooks was received, in Unix milliseconds.
    pub oldest_ms: Option<u64>,
}

impl Backlog {
    fn add(&mut self, other: Self) {
        self.rows += other.rows;
        self.oldest_ms = self.oldest_ms.into_iter().chain(other.oldest_ms).min();
    }
}

/// The source id, and the index, module and name of the sink, as rows store them.
type StoredSink = (String, u16, Option<String>, Option<String>);

/// The backlogs of a node at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Backlogs {
    /// Unix milliseconds.
    pub(crate) counted_at_ms: u64,
    groups: Vec<(StoredSink, Backlog)>,
}

impl Backlogs {
    /// Walks back from the newest hook in doubling windows, until it has found as many rows as the counters have. On a
    /// healthy node it therefore reads neither old dead letters nor the tombstones of delivered rows. `store` must be a
    /// snapshot.
    pub(crate) fn count(store: &dyn Moment, now_ms: u64) -> Result<Self, KvError> {
        let mut left = 0_i64;
        for field in [Field::Pending, Field::Scheduled, Field::Inflight, Field::LaneMembers] {
            let key = CounterKey { tenant: TenantOrd::NODE, field }.encode();
            let count = store.get(Cf::Counters, &key)?.as_deref().and_then(counters::read);
            left = left.saturating_add(count.unwrap_or(0));
        }
        let mut found = BTreeMap::<StoredSink, (u64, Seq)>::new();
        let (mut end, mut window) = (next_seq(store)?, FIRST_WINDOW);
        while left > 0 && end > Seq::FIRST {
            let start = Seq(end.0.saturating_sub(window));
            let mut next = Some(RowCursor::over(start..end));
            while let Some(cursor) = next {
                let (rows, rest) = cursor.read(store)?;
                for (key, row) in rows.into_iter().filter(|(_, row)| row.state == RowState::Pending)
                {
                    let name = row.sink_name().map(str::to_owned);
                    let sink = (source_of(store, key.seq, &row)?, key.sink, row.module, name);
                    let (count, oldest) = found.entry(sink).or_insert((0, key.seq));
                    (*count, *oldest, left) = (*count + 1, key.seq.min(*oldest), left - 1);
                }
                next = rest;
            }
            (end, window) = (start, window.saturating_mul(2));
        }
        let mut groups = Vec::with_capacity(found.len());
        for (sink, (rows, oldest)) in found {
            let oldest_ms = read_hook(store, oldest)?.map(|hook| hook.received_at_ms);
            groups.push((sink, Backlog { rows, oldest_ms }));
        }
        Ok(Self { counted_at_ms: now_ms, groups })
    }

    /// Includes the rows whose sinks no longer exist.
    pub(crate) fn total(&self) -> Backlog {
        let mut total = Backlog::default();
        self.groups.iter().for_each(|(_, backlog)| total.add(*backlog));
        total
    }

    /// The backlogs of the current sinks, by source id and position.
    pub(crate) fn by_sink(&self, sources: &SourceSet) -> BTreeMap<(&str, usize), Backlog> {
        let mut by_sink = BTreeMap::<_, Backlog>::new();
        for ((source_id, index, module, name), backlog) in &self.groups {
            let row = RowSink { index: *index, module: module.as_deref(), name: name.as_deref() };
            if let Some(sink) = SinkRef::of_row(sources, source_id, row) {
                by_sink.entry((source_id.as_str(), sink.index)).or_default().add(*backlog);
            }
        }
        by_sink
    }
}
