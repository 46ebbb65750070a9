//! Counts the messages of a pull queue that no consumer can receive yet.
//!
//! A count of the backlog is reused while the store does not change, so this keeps the ends of the waits and not their number.

use std::collections::BTreeMap;

use crate::dispatch::rows::indexed::{IndexedAs, indexed_as};
use crate::dispatch::rows::stored::{read_hook, tenant_of};
use crate::model::delivery::DeliveryRow;
use crate::model::ids::TenantOrd;
use crate::model::keys::DeliveryKey;
use crate::model::pull::PULL_MODULE;
use crate::ports::{KvError, Moment};

/// The number of waits that end in each Unix second.
#[derive(Debug, Default)]
pub(super) struct WaitEnds(BTreeMap<u64, u64>);

impl WaitEnds {
    fn add(&mut self, end_ms: u64) {
        *self.0.entry(end_ms / 1_000).or_default() += 1;
    }

    /// A wait that ends within the present second counts as over, so that no receivable message is missed.
    pub(super) fn pending_at(&self, now_ms: u64) -> u64 {
        self.0.range(now_ms / 1_000 + 1..).map(|(_, waits)| waits).sum()
    }
}

#[derive(Debug, Default)]
pub(super) struct HiddenMessages {
    pub(super) delays: WaitEnds,
    pub(super) backoffs: WaitEnds,
    /// The tenant of the last hook that was read.
    tenant: Option<TenantOrd>,
}

impl HiddenMessages {
    /// Adds an unfinished row of a sink whose delay is `delay_ms`.
    pub(super) fn add(
        &mut self,
        store: &dyn Moment,
        (key, row): (DeliveryKey, &DeliveryRow),
        delay_ms: u64,
        now_ms: u64,
    ) -> Result<(), KvError> {
        let Some(end_ms) = wait_end_ms(row, delay_ms).filter(|end_ms| *end_ms > now_ms) else {
            return Ok(());
        };

        // The time of a leased row is the end of its lease, and `ctl retry` ends a wait without a change of the row.
        if matches!(self.place_in_index(store, key, row)?, IndexedAs::Due | IndexedAs::Member) {
            let waits = if row.attempts > 0 { &mut self.backoffs } else { &mut self.delays };
            waits.add(end_ms);
        }
        Ok(())
    }

    fn place_in_index(
        &mut self,
        store: &dyn Moment,
        key: DeliveryKey,
        row: &DeliveryRow,
    ) -> Result<IndexedAs, KvError> {
        let place_of = |tenant: Option<TenantOrd>| {
            tenant.map_or(Ok(IndexedAs::Moved), |tenant| indexed_as(store, tenant, key, row))
        };

        // Most rows have the tenant of the previous one, which saves the read of the hook.
        let place = place_of(self.tenant)?;
        if place != IndexedAs::Moved {
            return Ok(place);
        }
        let Some(hook) = read_hook(store, key.seq)? else { return Ok(place) };
        self.tenant = tenant_of(store, &hook)?;
        place_of(self.tenant)
    }
}

/// Returns the end of the delay or the backoff that a row of a pull queue shows.
fn wait_end_ms(row: &DeliveryRow, delay_ms: u64) -> Option<u64> {
    if row.module.as_deref() != Some(PULL_MODULE) {
        None
    } else if row.attempts > 0 {
        Some(row.at_ms)
    } else {
        // A row behind the head of its lane has no record of its delay yet.
        row.delay_end_ms().or_else(|| (delay_ms > 0).then(|| row.at_ms.saturating_add(delay_ms)))
    }
}

#[cfg(test)]
#[test]
fn a_message_waits_until_its_delay_or_its_backoff_ends() {
    let new = || DeliveryRow::pending(PULL_MODULE, "s", 1, 10_000);
    assert_eq!(
        wait_end_ms(&DeliveryRow { delay_end_ms: Some(20_000), ..new() }, 5_000),
        Some(20_000)
    );
    assert_eq!(wait_end_ms(&new(), 5_000), Some(15_000));
    assert_eq!(wait_end_ms(&new(), 0), None);
    assert_eq!(
        wait_end_ms(&DeliveryRow { attempts: 1, at_ms: 18_000, ..new() }, 5_000),
        Some(18_000)
    );
}
