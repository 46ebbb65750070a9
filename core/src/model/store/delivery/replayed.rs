//! The delivery rows of hooks that a replay or a recovery commits.

use super::extra_keys::encode_pair;
use super::{DUE_TIME_OFFSET, DeliveryRow, PendingRow};
use crate::model::selected::SelectedSinks;
use crate::model::value_version::ValueVersion;

/// The key that marks the rows of a copy: a hook that was accepted earlier, under another seq. A copy has the id and the
/// dedupe key of its original, but does not hold that key, so a fence must not delete it.
const COPY: &str = "copy";

/// The key that marks the rows of a recovered hook whose seq may be higher than those of newer hooks.
const OUT_OF_ORDER: &str = "out_of_order";

/// The key under which an unrouted row has the sinks that were selected for its hook.
const SINKS: &str = "sinks";

impl DeliveryRow {
    /// Whether the row was committed with a copy of a hook, and has not been replayed from the dead-letter queue since.
    pub fn is_of_copy(&self) -> bool {
        self.extra_value(COPY).is_some()
    }

    /// Whether the row's seq shows when its hook has arrived, relative to the other rows for which this holds.
    #[doc(hidden)]
    pub fn is_in_order(&self) -> bool {
        self.replay.is_none() && self.extra_value(OUT_OF_ORDER).is_none()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_out_of_order(self, is_out_of_order: bool) -> Self {
        let pair = is_out_of_order.then(|| encode_pair(OUT_OF_ORDER, |value| value.bool(true)));
        self.with_extra(OUT_OF_ORDER, pair)
    }

    #[doc(hidden)]
    pub fn selected_sinks(&self) -> Option<SelectedSinks> {
        SelectedSinks::of_term(self.extra_value(SINKS)?)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_selected_sinks(self, selected: &SelectedSinks) -> Self {
        self.with_extra(SINKS, Some(encode_pair(SINKS, |value| value.raw(&selected.0))))
    }

    pub fn unmark_copy(&mut self) {
        self.remove_extra(COPY);
    }
}

impl PendingRow {
    /// Prepares a new `row`, which has its replay id, its lane and its sink, for a commit.
    pub fn replayed(row: DeliveryRow, is_copy: bool, version: ValueVersion) -> Self {
        let mark = is_copy.then(|| encode_pair(COPY, |value| value.bool(true)));
        Self::of(row.with_extra(COPY, mark), version)
    }

    /// Creates the one row of a hook whose source is unknown.
    #[doc(hidden)]
    pub fn unrouted(
        source_id: &str,
        size: u32,
        selected: Option<&SelectedSinks>,
        version: ValueVersion,
    ) -> Self {
        let mut row = DeliveryRow { module: None, ..DeliveryRow::pending("", source_id, size, 0) };
        if let Some(selected) = selected {
            row = row.with_selected_sinks(selected);
        }
        Self::of(row, version)
    }

    /// No key of `row` may sort before `at`.
    #[doc(hidden)]
    pub fn of(row: DeliveryRow, version: ValueVersion) -> Self {
        let row = DeliveryRow { at_ms: 0, ..row };
        Self {
            encoded: row.encode(version),
            due_time_offset: version.prefix_bytes() + DUE_TIME_OFFSET,
            lane: row.lane,
        }
    }
}

#[cfg(test)]
#[test]
fn only_a_row_that_is_out_of_order_has_the_mark() {
    let row = DeliveryRow::pending("M", "s", 1, 2);
    let marked = row.clone().with_out_of_order(true);
    assert_eq!(marked.unknown, [(b"w\x0cout_of_order".to_vec(), b"w\x04true".to_vec())]);
    assert_eq!((row.is_in_order(), marked.is_in_order()), (true, false));
    assert_eq!(marked.with_out_of_order(false), row);
}
