//! `ctl dump`: every row of every column family as JSON lines, for an independent checker.
//!
//! Read in pages, so it is consistent only while nothing writes: drills let the queue drain first.

use super::Admin;
use crate::api::ApiError;
use crate::api::store::{DumpEnd, DumpLine, DumpRow};
use crate::model::cf::Cf;
use crate::model::digest::hex;
use crate::ports::{Direction, Scan};
use crate::store::after;

/// Rows and bytes read at a time.
const PAGE_ROWS: usize = 1_000;
const PAGE_BYTES: usize = 4 << 20;

/// The start of the next page.
#[derive(Clone, Debug, Default)]
pub struct DumpCursor {
    /// An index into [`Cf::ALL`].
    family: usize,
    /// The first key.
    from: Vec<u8>,
    /// The rows of the earlier pages.
    rows: u64,
}

/// One page of lines.
#[derive(Clone, Debug)]
pub struct Dump {
    pub lines: String,
    /// `None` after the last line.
    pub next: Option<DumpCursor>,
}

impl Admin {
    /// Returns the next page of one column family, or the last line once every family has been read.
    pub async fn dump(&self, mut cursor: DumpCursor) -> Result<Dump, ApiError> {
        let Some(cf) = Cf::ALL.get(cursor.family).copied() else {
            return Ok(Dump { lines: self.last_line(cursor.rows)?, next: None });
        };

        // This bound is above every key: none starts with four FF bytes and is this long.
        let range = cursor.from.clone()..vec![0xff; 256];
        let direction = Direction::Forward;
        let scan = Scan { cf, range, direction, max_rows: PAGE_ROWS, max_bytes: PAGE_BYTES };
        let page = self.store.scan(scan).await?;

        let mut lines = String::with_capacity(page.pairs.len() * 256);
        for (key, value) in &page.pairs {
            let row = DumpRow { cf: cf.name(), key: hex(key), value: hex(value) };
            lines += &line_text(&DumpLine { row: Some(row), end: None });
            cursor.rows += 1;
        }

        match page.pairs.last() {
            Some((last, _)) if page.more => cursor.from = after(last),
            Some(_) | None => {
                cursor.family += 1;
                cursor.from = Vec::new();
            }
        }
        Ok(Dump { lines, next: Some(cursor) })
    }

    fn last_line(&self, rows: u64) -> Result<String, ApiError> {
        let synced_through = self.mark.get().0;
        let end = DumpEnd { end: true, rows, synced_through, next_seq: self.next_seq()?.0 };
        Ok(line_text(&DumpLine { row: None, end: Some(end) }))
    }
}

fn line_text(line: &DumpLine) -> String {
    // Strings and integers always serialize.
    serde_json::to_string(line).unwrap_or_default() + "\n"
}
