//! Helpers for reading a key range one page at a time.

use std::ops::Range;

use crate::model::cf::Cf;
use crate::ports::{Direction, Scan};

/// A forward scan of up to `max_rows` rows, with no limit on bytes.
pub fn scan(cf: Cf, range: Range<Vec<u8>>, max_rows: usize) -> Scan {
    Scan { cf, range, direction: Direction::Forward, max_rows, max_bytes: usize::MAX }
}

/// The smallest key above `key`.
pub fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
