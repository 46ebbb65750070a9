//! Unrouted rows. A recovered hook whose source is unknown or unreadable has one, in place of a row for each sink.

use super::{Claimed, Ops};
use crate::model::cf::Cf;
use crate::model::counters::Field;
use crate::model::delivery::DeliveryRow;
use crate::model::keys::{ClearedKey, DueKey, DueKind, DueValue};
use crate::model::value_version::ValueVersion;

/// The sink index of an unrouted row. The two above it belong to the unbound rows of a migration.
pub const UNROUTED_SINK: u16 = 0xfffd;

pub fn is_unrouted<R>(rows: &[(u16, R)]) -> bool {
    matches!(rows, [(UNROUTED_SINK, _)])
}

impl Ops {
    /// Replaces a due unrouted row by `rows`, which join their lanes or are due at `at_ms`. Returns a cleared marker if the
    /// hook has no row left.
    pub fn route(
        &mut self,
        (key, value): (&DueKey, DueValue),
        rows: &[(u16, DeliveryRow)],
        at_ms: u64,
        version: ValueVersion,
    ) -> Option<ClearedKey> {
        // Remove the unrouted row in the same way as a delivered one.
        let unrouted = self.claim(key, value);
        let marker = self.delivered(&unrouted);
        if rows.is_empty() {
            return Some(marker);
        }

        // The new rows are obligations, so the hook needs no check for reclamation.
        self.unmark_cleared(marker);
        for (sink, row) in rows {
            let delivery = Claimed { sink: *sink, ..unrouted };
            self.batch.put(Cf::Deliveries, &delivery.row().encode(), &row.encode(version));
            self.count(delivery.tenant, &[(Field::Bytes, i64::from(delivery.size))]);
            self.enqueue(&delivery, row.lane, at_ms, DueKind::First);
        }
        None
    }
}
