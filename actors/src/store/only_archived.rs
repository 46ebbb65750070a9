//! The periods in which the archive may have the only copy of an undelivered hook.
//!
//! Each comes from the durable fact of an item that advises a resend from the archive, and ends with that item's dismissal.

use std::ops::RangeInclusive;

use super::StoreHandle;
use super::gaps::Cause;
use super::losses::{DAMAGED, Dismissal, EVICTED, LossKey, Losses, MISFILTERED, MISSING};
use super::skipped::{self, SinkSkips};
use crate::ports::KvError;

/// The kind of the item about [`Cause::StoreReplaced`].
const STORE_REPLACED: &str = "store_replaced";

/// Ranges of receive times, in Unix milliseconds.
pub(crate) struct OnlyArchived(Vec<RangeInclusive<u64>>);

impl OnlyArchived {
    pub(crate) async fn read(store: &StoreHandle) -> Result<Self, KvError> {
        let rows = store.read_live(|store| {
            Ok((Losses::read_all(store)?, SinkSkips::read_all(store)?, Dismissal::read_all(store)?))
        });
        let (losses, skips, dismissals) = rows.await?;
        let is_open = |key: &LossKey, count: u64| {
            dismissals.get(key).is_none_or(|dismissal| dismissal.seen.count < count)
        };

        let mut periods = Vec::new();
        for (key, loss) in losses.0.iter().filter(|(key, loss)| is_open(key, loss.hooks)) {
            match key.kind.as_str() {
                MISFILTERED | DAMAGED => periods.push(loss.first_ms..=loss.last_ms),
                // These have the time of the loss, and the hook arrived at any time before it.
                EVICTED | MISSING => periods.push(0..=loss.last_ms),
                _other => {}
            }
        }

        // Only the counters of the skips are read, and they have no times.
        let is_open_skip = |SinkSkips { source_id, sink_id, total, .. }: &SinkSkips| {
            is_open(&LossKey::new(source_id, skipped::ITEM_KIND, sink_id), *total)
        };
        if skips.iter().any(is_open_skip) {
            periods.push(0..=u64::MAX);
        }

        let mut replaced = Cause::StoreReplaced.read(store)?.unwrap_or_default();
        replaced.pop_if(|period| !period.has_hooks());
        if is_open(&LossKey::new("", STORE_REPLACED, ""), replaced.len() as u64) {
            // The earlier store may have had a backlog from before its period.
            periods.extend(replaced.iter().map(|period| 0..=period.to_ms.unwrap_or(u64::MAX)));
        }
        Ok(Self(periods))
    }

    pub(crate) fn overlaps(&self, period: &RangeInclusive<u64>) -> bool {
        self.0.iter().any(|own| own.start() <= period.end() && period.start() <= own.end())
    }
}
