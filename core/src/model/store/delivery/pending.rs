//! The row of a hook that is being committed.

use super::term::{NIL, Stored, write_row};
use super::{DeliveryRow, RowState};
use crate::model::etf::TermWriter;
use crate::model::selected::SelectedSinks;
use crate::model::value_version::ValueVersion;

/// The bytes before the value of `at`: the version byte, the map's tag and count, and the key.
const DUE_TIME_OFFSET: usize = 1 + 5 + 2 + "at".len();

/// A new row, encoded before its commit time (and therefore its due time) is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRow {
    /// The row, encoded with a due time of zero.
    encoded: Vec<u8>,
    /// The offset in `encoded` of the value of `at`, the row's first key.
    due_time_offset: usize,
    lane: Option<u128>,
}

impl PendingRow {
    pub fn new(module: &str, source_id: &str, size: u32, version: ValueVersion) -> Self {
        Self::in_lane(None, module, source_id, size, version)
    }

    /// Creates a row in `lane`, which is set if the sink is ordered.
    pub fn in_lane(
        lane: Option<u128>,
        module: &str,
        source_id: &str,
        size: u32,
        version: ValueVersion,
    ) -> Self {
        Self::of_sink(None, None, lane, module, source_id, size, version)
    }

    /// Creates a row with the name and the digest of its sink.
    pub fn of_sink(
        sink_name: Option<&str>,
        sink_digest: Option<u16>,
        lane: Option<u128>,
        module: &str,
        source_id: &str,
        size: u32,
        version: ValueVersion,
    ) -> Self {
        /// Space for everything except the two names: keys, tags, lengths and numbers.
        const FIXED: usize = 144;
        let mut encoded = Vec::with_capacity(FIXED + module.len() + source_id.len());

        // Every hook takes this path, so it builds no `DeliveryRow`.
        let known = [
            ("at", Some(Stored::Number(0))),
            ("attempts", Some(Stored::Number(0))),
            ("error", Some(NIL)),
            ("lane", lane.map(Stored::Lane)),
            ("module", Some(Stored::Atom(module))),
            ("sink_digest", sink_digest.map(|digest| Stored::Number(digest.into()))),
            ("sink_name", sink_name.map(Stored::Text)),
            ("size", Some(Stored::Number(size.into()))),
            ("source_id", Some(Stored::Text(source_id))),
            ("state", Some(Stored::Atom(RowState::Pending.as_str()))),
        ];
        write_row(&known, &[], version, &mut encoded);
        Self { encoded, due_time_offset: version.prefix_bytes() + DUE_TIME_OFFSET, lane }
    }

    /// Prepares a new `row`, which has its replay id, its lane and its sink, for a commit.
    pub fn replayed(row: DeliveryRow, is_of_copy: bool, version: ValueVersion) -> Self {
        Self::of(DeliveryRow { is_of_copy, ..row }, version)
    }

    /// Creates the one row of a hook whose source is unknown.
    pub fn unrouted(
        source_id: &str,
        size: u32,
        selected: Option<&SelectedSinks>,
        version: ValueVersion,
    ) -> Self {
        let source_id = Some(source_id.to_owned());
        Self::of(
            DeliveryRow {
                source_id,
                size,
                selected_sinks: selected.cloned(),
                ..DeliveryRow::default()
            },
            version,
        )
    }

    /// No key of `row` may sort before `at`.
    pub fn of(row: DeliveryRow, version: ValueVersion) -> Self {
        let row = DeliveryRow { at_ms: 0, ..row };
        Self {
            encoded: row.encode(version),
            due_time_offset: version.prefix_bytes() + DUE_TIME_OFFSET,
            lane: row.lane,
        }
    }

    /// Returns the row's lane.
    pub(crate) const fn lane(&self) -> Option<u128> {
        self.lane
    }

    /// Returns the encoded bytes before and after the value of `at`.
    fn around_due_time(&self) -> (&[u8], &[u8]) {
        /// The encoded size of zero: a tag and one byte.
        const ZERO_BYTES: usize = 2;
        let (before, rest) =
            self.encoded.split_at_checked(self.due_time_offset).unwrap_or_default();
        (before, rest.get(ZERO_BYTES..).unwrap_or_default())
    }

    /// Returns the same bytes as [`DeliveryRow::encode`] for the row due at `at_ms`.
    pub fn bytes(&self, at_ms: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.encoded.len() + 16);
        self.write_stamped(at_ms, &mut out);
        out
    }

    /// Appends the same bytes as [`DeliveryRow::encode`] for the row due at `at_ms`.
    pub fn write_stamped(&self, at_ms: u64, out: &mut Vec<u8>) {
        let (before, after) = self.around_due_time();
        out.extend_from_slice(before);
        TermWriter::bare(out).uint(at_ms);
        out.extend_from_slice(after);
    }
}
