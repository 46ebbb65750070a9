//! Replaces many small reads of neighbouring keys by one scan.

use std::cell::OnceCell;
use std::ops::Range;

use super::scan;
use crate::model::cf::Cf;
use crate::ports::{Direction, KvError, Moment, Page, Pair, Scan};

/// The most rows of a range that are kept in memory.
const MAX_ROWS: usize = 16_384;

/// A snapshot that reads each of some ranges in full, at the first read within it. Every result equals that of the snapshot.
pub(crate) struct ReadAhead<'a> {
    store: &'a dyn Moment,
    ranges: Vec<AheadRange>,
}

struct AheadRange {
    cf: Cf,
    keys: Range<Vec<u8>>,
    /// `None` if the range has too many rows, or an unreadable one, which the caller may never ask for.
    rows: OnceCell<Option<Vec<Pair>>>,
}

impl<'a> ReadAhead<'a> {
    pub(crate) fn new(store: &'a dyn Moment) -> Self {
        Self { store, ranges: Vec::new() }
    }

    pub(crate) fn add(&mut self, cf: Cf, keys: Range<Vec<u8>>) {
        self.ranges.push(AheadRange { cf, keys, rows: OnceCell::new() });
    }

    /// Returns the rows from `first` to the end of a range that also has all keys between `first` and `last`.
    fn rows_from(&self, cf: Cf, first: &[u8], last: &[u8]) -> Option<&[Pair]> {
        let range = self.ranges.iter().find(|range| {
            range.cf == cf && *range.keys.start <= *first && *last < *range.keys.end
        })?;
        let read = || {
            let page = self.store.scan(scan(cf, range.keys.clone(), MAX_ROWS)).ok()?;
            (!page.more).then_some(page.pairs)
        };
        let rows = range.rows.get_or_init(read).as_deref()?;
        Some(&rows[rows.partition_point(|(key, _)| **key < *first)..])
    }
}

impl Moment for ReadAhead<'_> {
    fn scan(&self, scan: Scan) -> Result<Page, KvError> {
        let Range { start, end } = &scan.range;
        let is_unlimited = scan.max_rows == usize::MAX && scan.max_bytes == usize::MAX;
        if is_unlimited
            && scan.direction == Direction::Forward
            && let Some(rows) = self.rows_from(scan.cf, start, end)
        {
            let pairs = rows.iter().take_while(|(key, _)| key < end).cloned().collect();
            return Ok(Page { pairs, more: false });
        }
        self.store.scan(scan)
    }

    fn multi_get(&self, cf: Cf, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        self.store.multi_get(cf, keys)
    }

    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        let Some(rows) = self.rows_from(cf, key, key) else { return self.store.get(cf, key) };
        Ok(rows.first().filter(|(found, _)| found == key).map(|(_, value)| value.clone()))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Has the even keys of one byte, and counts its reads.
    #[derive(Default)]
    struct EvenKeys(Cell<usize>);

    impl Moment for EvenKeys {
        fn scan(&self, scan: Scan) -> Result<Page, KvError> {
            self.0.update(|reads| reads + 1);
            let keys =
                (0..20).step_by(2).map(|key| vec![key]).filter(|key| scan.range.contains(key));
            Ok(Page { pairs: keys.map(|key| (key.clone(), key)).collect(), more: false })
        }

        fn multi_get(&self, _: Cf, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, KvError> {
            self.0.update(|reads| reads + 1);
            Ok(keys.iter().map(|key| (key[0] % 2 == 0).then(|| key.clone())).collect())
        }
    }

    #[test]
    fn every_result_is_that_of_the_store_and_a_range_is_read_once() {
        let (plain, counted) = (EvenKeys::default(), EvenKeys::default());
        let mut ahead = ReadAhead::new(&counted);
        ahead.add(Cf::Default, vec![4]..vec![12]);

        let compare = |keys: Range<u8>| {
            for start in keys.clone() {
                assert_eq!(
                    ahead.get(Cf::Default, &[start]).ok(),
                    plain.get(Cf::Default, &[start]).ok()
                );
                for end in start..keys.end {
                    let rows = scan(Cf::Default, vec![start]..vec![end], usize::MAX);
                    assert_eq!(ahead.scan(rows.clone()).ok(), plain.scan(rows).ok());
                }
            }
        };
        compare(4..12);
        assert_eq!(counted.0.get(), 1);
        compare(0..20);
    }
}
