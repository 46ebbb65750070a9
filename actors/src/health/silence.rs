//! Stores the times behind `expect_every_ms`, so that a restart neither hides a silent source nor reports a busy one.
//!
//! The current times are in the tally of each source. A pass reads the rows, supplies the times that this process does not
//! know, and returns the differences. It has no state, so the next pass repeats a lost write.

use std::collections::BTreeMap;

use super::HealthReader;
use super::sources::expect_every_ms;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::expectation::Expectation;
use crate::ports::{KvError, Moment, Pair};
use crate::sources::{Found, Source, SourceSet};
use crate::store::scan;
use crate::tallies::Tallies;

/// The row of a busy source is rewritten once it is this old.
const STORE_EVERY_MS: u64 = 60_000;

/// A hook can be accepted just after the clock was read, so a time is in the future only beyond this margin.
const FUTURE_AFTER_MS: u64 = 10_000;

/// Runs one pass. Unless it `is_final`, a row with a recent hook is not rewritten.
pub(super) fn changes(
    reader: &HealthReader,
    store: &dyn Moment,
    is_final: bool,
) -> Result<Batch, KvError> {
    let rows = store.scan(scan(Cf::Default, Expectation::all(), usize::MAX))?.pairs;
    let table = reader.sources.table();
    let pass = SilencePass {
        sources: &table.now(),
        tallies: table.tallies(),
        is_edge: reader.roles.has("edge"),
        now_ms: reader.clock.now_ms(),
    };
    Ok(pass.changes(&rows, if is_final { 0 } else { STORE_EVERY_MS }))
}

struct SilencePass<'a> {
    sources: &'a SourceSet,
    tallies: &'a Tallies,
    is_edge: bool,
    now_ms: u64,
}

impl SilencePass<'_> {
    fn changes(&self, rows: &[Pair], min_age_ms: u64) -> Batch {
        let mut batch = Batch::default();
        let kept = self.delete_unneeded(rows, &mut batch);

        for source in self.sources.sources.iter().filter(|source| self.expects_hooks(source)) {
            let row = kept.get(source.id.as_str()).copied();
            let stored = row.unwrap_or(Expectation::new(self.now_ms, None));
            let current = self.expect(&source.id, stored);

            let is_recent =
                stored.last_accepted_ms.is_some_and(|at| self.now_ms.abs_diff(at) < min_age_ms);
            if row != Some(current) && !is_recent {
                batch.put(Cf::Default, &Expectation::key(&source.id), &current.encode());
            }
        }
        batch
    }

    fn expects_hooks(&self, source: &Source) -> bool {
        expect_every_ms(source, self.is_edge).is_some()
    }

    /// Deletes the rows of the sources from which no hooks are expected. Returns those of the others, by source id.
    fn delete_unneeded<'a>(
        &self,
        rows: &'a [Pair],
        batch: &mut Batch,
    ) -> BTreeMap<&'a str, Expectation> {
        let mut kept = BTreeMap::new();
        for (key, value) in rows {
            let id = Expectation::source_id(key).unwrap_or_default();
            match self.sources.find(id) {
                Found::Source(source) if self.expects_hooks(source) => {
                    if let Some(row) = Expectation::decode(value) {
                        kept.insert(id, row);
                    }
                }
                Found::Source(_) | Found::Unknown => {
                    batch.delete(Cf::Default, key);
                    self.tallies
                        .sources
                        .update_known(id, |tally| tally.expected_since_ms.take().is_some());
                }
                Found::Unreadable => {}
            }
        }
        kept
    }

    /// Starts or continues to expect hooks, and returns the current times. A time in the future is from a clock that was
    /// ahead, and becomes the current time.
    fn expect(&self, source_id: &str, stored: Expectation) -> Expectation {
        let now_ms = self.now_ms;
        let not_in_future = |at_ms: u64| {
            if at_ms > now_ms.saturating_add(FUTURE_AFTER_MS) { now_ms } else { at_ms }
        };

        let mut current = stored;
        self.tallies.sources.update(source_id, |tally| {
            let mut since_ms = stored.since_ms;
            let mut last_accepted_ms = tally.requests.last_accepted_ms;
            match tally.expected_since_ms {
                Some(known_ms) => since_ms = known_ms,
                // This is the first pass. After a crash, the row is usually more recent than the tally.
                None => last_accepted_ms = last_accepted_ms.max(stored.last_accepted_ms),
            }

            current =
                Expectation::new(not_in_future(since_ms), last_accepted_ms.map(not_in_future));
            tally.expected_since_ms = Some(current.since_ms);
            tally.requests.last_accepted_ms = current.last_accepted_ms;
            false
        });
        current
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::batch::Change;
    use crate::sources::Sources;

    /// The source `a`, on a node that is still loading its runtime sources.
    struct Node(SourceSet, Tallies, bool);

    fn node(is_edge: bool, expect_every_ms: Option<u64>) -> Node {
        let mut source = Source::new("a", Vec::new());
        source.answers.expect_every_ms = expect_every_ms;
        let sources: Sources = [source].into_iter().collect();
        Node(SourceSet::loading(&sources), Tallies::default(), is_edge)
    }

    /// Returns the changes of a pass over the rows of `ids`. A deletion has no value.
    fn pass(
        Node(sources, tallies, is_edge): &Node,
        ids: &[&str],
        row: Expectation,
        now_ms: u64,
    ) -> Vec<(String, Option<Expectation>)> {
        let rows: Vec<Pair> = ids.iter().map(|id| (Expectation::key(id), row.encode())).collect();
        let batch = SilencePass { sources, tallies, is_edge: *is_edge, now_ms }
            .changes(&rows, STORE_EVERY_MS);
        let id = |key: &[u8]| Expectation::source_id(key).unwrap().to_owned();
        let found = batch.changes().map(|change| match change {
            Change::Put { key, value, .. } => (id(key), Expectation::decode(value)),
            Change::Delete { key, .. } | Change::Merge { key, .. } => (id(key), None),
        });
        found.collect()
    }

    #[test]
    fn a_row_is_created_once_and_then_rewritten_at_most_once_a_minute() {
        let (first, row) = (node(true, Some(1_000)), Expectation::new(5, None));
        assert_eq!(pass(&first, &[], row, 5), [("a".to_owned(), Some(row))]);
        assert!(pass(&first, &["a"], row, 1_000_000).is_empty());

        let (restarted, row) = (node(true, Some(1_000)), Expectation::new(5, Some(7)));
        assert!(pass(&restarted, &["a"], row, 1_000_000).is_empty());
        restarted.1.sources.update("a", |tally| tally.requests.accept(9));
        assert!(pass(&restarted, &["a"], row, 60_006).is_empty());
        assert_eq!(pass(&restarted, &["a"], row, 60_007)[0].1, Some(Expectation::new(5, Some(9))));
    }

    #[test]
    fn times_in_the_future_are_reset_in_memory_and_in_the_row() {
        let (node, ahead) = (node(true, Some(1_000)), Expectation::new(800_000, Some(900_000)));
        assert!(pass(&node, &["a"], ahead, 899_000).is_empty());
        let reset = Expectation::new(5, Some(5));
        assert_eq!(pass(&node, &["a"], ahead, 5), [("a".to_owned(), Some(reset))]);
        assert!(pass(&node, &["a"], reset, 1_000_000).is_empty());
    }

    #[test]
    fn a_row_is_deleted_once_no_hooks_are_expected_but_not_while_its_source_is_unreadable() {
        let row = Expectation::new(5, None);
        for node in [node(true, None), node(false, Some(1_000))] {
            let deleted = ["a", "removed"].map(|id| (id.to_owned(), None));
            assert_eq!(pass(&node, &["a", "acme.loading", "removed"], row, 9), deleted);
        }
    }
}
