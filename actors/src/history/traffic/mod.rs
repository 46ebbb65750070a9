//! Counts the hooks of a search by period and by group. It reads history, oldest first, and stores nothing.

mod figures;
mod grouping;
mod rows;

use std::ops::Range;

pub use figures::TrafficFigures;
pub use grouping::{CountedUnit, TrafficField, TrafficGrouping, parse_time_zone};
pub use rows::{TrafficGroup, TrafficRow};

use self::figures::{CountedPart, FigureSums};
use self::rows::TrafficRows;
use super::chunk::HookChunk;
use super::read::HistoryView;
use super::{HistoryEntry, HistoryQuery, Unreadable};
use crate::model::failure::FailureClass;
use crate::model::history::HistoryKey;
use crate::ports::{Direction, KvError, Moment};
use crate::sources::SourceSet;

/// The most rows of a result, which bounds its memory. It suffices for 30 days with the most groups on each.
pub const MAX_ROWS: usize = 40_000;

/// Rows of history that are read at a time.
const CHUNK_ROWS: usize = 1_024;

/// The chunks that are read from one snapshot. A reopen of the store waits for them, and a client that leaves ends the count
/// only after them.
const STEP_CHUNKS: usize = 64;

/// A count in progress.
pub(crate) struct TrafficCount {
    query: HistoryQuery,
    /// The keys of history that are not read yet.
    unread: Range<Vec<u8>>,
    /// The receive time of the last hook that was read.
    reached_ms: Option<u64>,
    total: FigureSums,
    rows: TrafficRows,
    unreadable: Vec<Unreadable>,
}

pub(crate) struct CountedTraffic {
    pub(crate) total: TrafficFigures,
    pub(crate) rows: Vec<TrafficRow>,
    pub(crate) unreadable: Vec<Unreadable>,
}

impl TrafficCount {
    pub(crate) fn new(query: HistoryQuery, grouping: TrafficGrouping) -> Self {
        let (since_ms, until_ms) = query.times().into_inner();
        Self {
            unread: HistoryKey::between(since_ms, until_ms),
            reached_ms: None,
            total: FigureSums::default(),
            rows: TrafficRows::new(grouping, &query),
            unreadable: Vec::new(),
            query,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.unread.is_empty() || self.rows.are_too_many()
    }

    /// Counts the next hooks. After a corrupt row, all later ones are reported as unreadable.
    pub(crate) fn step(&mut self, view: &HistoryView, store: &dyn Moment) -> Result<(), KvError> {
        for _ in 0..STEP_CHUNKS {
            if self.is_done() {
                break;
            }
            match (self.add_chunk(view, store), self.reached_ms) {
                (Ok(()), _) => {}
                (Err(error), Some(reached_ms)) if error.class == FailureClass::Corruption => {
                    let until_ms = *self.query.times().end();
                    self.unreadable.push(Unreadable::new(reached_ms, until_ms, error.to_string()));
                    self.unread = Range::default();
                }
                (Err(error), _) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns `None` if the result has more than [`MAX_ROWS`] rows.
    pub(crate) fn finish(self) -> Option<CountedTraffic> {
        let Self { total, rows, unreadable, .. } = self;
        Some(CountedTraffic { total: total.figures(), rows: rows.finish()?, unreadable })
    }

    fn add_chunk(&mut self, view: &HistoryView, store: &dyn Moment) -> Result<(), KvError> {
        let chunk = HookChunk::take(store, &mut self.unread, Direction::Forward, CHUNK_ROWS)?;
        let store = chunk.read_ahead(store);

        for (id, rows) in chunk.hooks() {
            self.reached_ms = Some(id.at_ms());
            if let Some(rows) = view.decode_admitted(&self.query, id, rows, &mut self.unreadable)
                && let Some(hook) = view.entry(&store, id, rows)?
            {
                self.add_hook(&hook, &view.sources);
            }
        }
        Ok(())
    }

    fn add_hook(&mut self, hook: &HistoryEntry, sources: &SourceSet) {
        // The row of a sink has what a search by that sink finds, even if the hook as a whole has another outcome.
        let splits_sinks = self.query.sink.is_none() && self.rows.grouping.has(TrafficField::Sink);
        if splits_sinks {
            for part in hook.whole().of_each_sink() {
                if part.matches(&self.query) {
                    self.rows.add(part, &CountedPart::of(part));
                }
            }
        }

        let Some(part) = hook.selected_part(&self.query, sources) else { return };
        let counted = CountedPart::of(part);
        self.total.add(counted.progress, &counted.attempts);
        if !splits_sinks {
            self.rows.add(part, &counted);
        }
    }
}
