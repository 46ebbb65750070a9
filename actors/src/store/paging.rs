//! Helpers for reads that take several calls.

use std::ops::Range;

use super::{StoreHandle, recount};
use crate::model::cf::Cf;
use crate::model::counters::{self, Field};
use crate::model::ids::TenantOrd;
use crate::model::keys::CounterKey;
use crate::ports::{Direction, KvError, Moment, Scan};

/// A forward scan of up to `max_rows` rows, with no limit on bytes.
pub fn scan(cf: Cf, range: Range<Vec<u8>>, max_rows: usize) -> Scan {
    Scan { cf, range, direction: Direction::Forward, max_rows, max_bytes: usize::MAX }
}

/// The smallest key above `key`.
pub fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

impl StoreHandle {
    /// Reads the node's counters, indexed by [`Field::index`], from one snapshot. Separate reads could miss a row that
    /// moves from one counter to another, or count it twice.
    pub(crate) fn node_counters(&self) -> Result<[i64; Field::COUNT], KvError> {
        let key = |field| CounterKey { tenant: TenantOrd::NODE, field }.encode().to_vec();
        let stored = self.lease()?.kv().get_together(Cf::Counters, &Field::ALL.map(key))?;

        // A missing or undecodable counter reads as zero.
        let mut counts = [0; Field::COUNT];
        for (count, value) in counts.iter_mut().zip(stored) {
            *count = value.and_then(|value| counters::read(&value)).unwrap_or(0);
        }
        Ok(counts)
    }

    /// Runs `read` off the runtime on one snapshot of the store, so that counters and rows agree with each other.
    pub(crate) async fn read_snapshot<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn Moment) -> Result<T, KvError> + Send + 'static,
    ) -> Result<T, KvError> {
        self.note_corruption(recount::at_one_moment(self.lease()?.kv(), read).await)
    }

    /// Runs `read` off the runtime without a snapshot: for the only writer of the rows it reads, or for a caller that
    /// checks them again. Releasing a snapshot can trigger compactions.
    pub(crate) async fn read_live<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn Moment) -> Result<T, KvError> + Send + 'static,
    ) -> Result<T, KvError> {
        self.note_corruption(recount::undisturbed(self.lease()?.kv(), read).await)
    }
}
