//! Rejects a store that has undelivered hooks. Direct mode runs no dispatch, so they would never be delivered.

use tracing::warn;

use crate::model::cf::Cf;
use crate::model::counters::{self, Field};
use crate::model::ids::TenantOrd;
use crate::model::keys::CounterKey;
use crate::ports::KvError;
use crate::store::StoreHandle;

const UNFINISHED: [Field; 4] =
    [Field::Pending, Field::LaneMembers, Field::Scheduled, Field::Inflight];

pub(super) fn check(store: &StoreHandle) -> Result<(), String> {
    match (sum(store, &UNFINISHED), sum(store, &[Field::Dead])) {
        (Ok(0), Ok(0)) => Ok(()),
        (Ok(unfinished), Ok(dead)) => Err(format!(
            "queue_not_empty: the store has {unfinished} unfinished deliveries and {dead} dead letters, which wal.type \
             none would never deliver. Start with ANKUSA_WAL_TYPE=disk, wait until `ankusa ctl stats` shows no \
             unfinished deliveries, replay or purge the dead letters, and then switch"
        )),
        // The store is open at boot, and a later restart of this actor must not depend on it.
        (Err(error), _) | (_, Err(error)) => {
            warn!(%error, "cannot check the store for undelivered hooks");
            Ok(())
        }
    }
}

fn sum(store: &StoreHandle, fields: &[Field]) -> Result<i64, KvError> {
    fields.iter().try_fold(0_i64, |sum, &field| {
        let stored =
            store.get(Cf::Counters, &CounterKey { tenant: TenantOrd::NODE, field }.encode())?;
        Ok(sum.saturating_add(stored.as_deref().and_then(counters::read).unwrap_or(0).max(0)))
    })
}
