//! The delivery rows of hooks that a replay or a recovery commits.

use super::{AT_VALUE, DeliveryRow, PendingRow, SINK_NAME, atom_name};
use crate::model::etf::TermWriter;
use crate::model::selected::SelectedSinks;
use crate::model::value_version::ValueVersion;

/// The key that marks the rows of a copy: a hook that was accepted earlier, under another seq. A copy has the id and the
/// dedupe key of its original, but does not hold that key, so a fence must not delete it.
const COPY: &str = "copy";

/// The key under which an unrouted row has the sinks that were selected for its hook.
const SINKS: &str = "sinks";

pub(super) fn pair(name: &str, write: impl FnOnce(&mut TermWriter<'_>)) -> (Vec<u8>, Vec<u8>) {
    let (mut key, mut value) = (Vec::new(), Vec::new());
    TermWriter::bare(&mut key).atom(name);
    write(&mut TermWriter::bare(&mut value));
    (key, value)
}

fn is_copy_key(key: &[u8]) -> bool {
    atom_name(key).is_some_and(|name| name == COPY)
}

impl DeliveryRow {
    /// Whether the row was committed with a copy of a hook, and has not been replayed from the dead-letter queue since.
    pub fn is_of_copy(&self) -> bool {
        self.unknown.iter().any(|(key, _)| is_copy_key(key))
    }

    #[doc(hidden)]
    pub fn selected_sinks(&self) -> Option<SelectedSinks> {
        let is_sinks = |key: &[u8]| atom_name(key).is_some_and(|name| name == SINKS);
        SelectedSinks::of_term(&self.unknown.iter().find(|(key, _)| is_sinks(key))?.1)
    }

    pub fn unmark_copy(&mut self) {
        self.unknown.retain(|(key, _)| !is_copy_key(key));
    }
}

impl PendingRow {
    /// Prepares `row`, which has its replay id and its lane, for a commit.
    pub fn replayed(
        row: DeliveryRow,
        sink_name: Option<&str>,
        is_copy: bool,
        version: ValueVersion,
    ) -> Self {
        let copy = is_copy.then(|| pair(COPY, |value| value.bool(true)));
        let sink_name = sink_name.map(|name| pair(SINK_NAME, |value| value.text(name)));
        let unknown = copy.into_iter().chain(sink_name).collect();
        Self::of(DeliveryRow { unknown, ..row }, version)
    }

    /// Creates the one row of a hook whose source is unknown.
    #[doc(hidden)]
    pub fn unrouted(
        source_id: &str,
        size: u32,
        selected: Option<&SelectedSinks>,
        version: ValueVersion,
    ) -> Self {
        let unknown =
            selected.map(|it| pair(SINKS, |value| value.raw(&it.0))).into_iter().collect();
        let row =
            DeliveryRow { module: None, unknown, ..DeliveryRow::pending("", source_id, size, 0) };
        Self::of(row, version)
    }

    /// No key of `row` may sort before `at`.
    #[doc(hidden)]
    pub fn of(row: DeliveryRow, version: ValueVersion) -> Self {
        let row = DeliveryRow { at_ms: 0, ..row };
        Self { encoded: row.encode(version), at: version.prefix_bytes() + AT_VALUE, lane: row.lane }
    }
}
