//! Counters and sizes of the queue: `/v1/wal`, the gauges, and the node's totals in `status`.

use super::Admin;
use crate::api::ApiError;
use crate::api::node::{WalReport, WalSizes};
use crate::model::cf::Cf;
use crate::model::counters::Field;
use crate::model::ids::Seq;
use crate::model::keys::{META_NEXT_SEQ, read_u64};
use crate::ports::{KvError, StoreStats};

impl From<KvError> for ApiError {
    fn from(error: KvError) -> Self {
        Self::store_unavailable(error)
    }
}

impl Admin {
    /// One of the node's counters: O(1), never a scan. [`Field::Pending`] includes the lane members.
    pub fn counter(&self, field: Field) -> Result<i64, ApiError> {
        self.counters_together([field]).map(|[count]| count)
    }

    /// Several of the node's counters from one snapshot, each as [`Self::counter`] returns it.
    pub fn counters_together<const N: usize>(
        &self,
        fields: [Field; N],
    ) -> Result<[i64; N], ApiError> {
        let mut counts = self.store.node_counters()?;
        counts[Field::Pending.index()] =
            counts[Field::Pending.index()].saturating_add(counts[Field::LaneMembers.index()]);
        Ok(fields.map(|field| counts[field.index()]))
    }

    /// Runs `read` where it cannot delay an ack. A read of the counters folds every change since the last flush.
    pub async fn off_runtime<T: Send + 'static>(&self, read: fn(&Self) -> T) -> T {
        let own = self.clone();
        let done = self.cpu.run_blocking(move || read(&own)).await;
        done.unwrap_or_else(|| read(self))
    }

    pub fn next_seq(&self) -> Result<Seq, ApiError> {
        let stored = self.store.get(Cf::Default, META_NEXT_SEQ)?;
        Ok(Seq(stored.as_deref().and_then(read_u64).unwrap_or(Seq::FIRST.0)))
    }

    pub async fn store_stats(&self) -> Result<StoreStats, ApiError> {
        Ok(self.store.stats().await?)
    }

    pub async fn wal(&self) -> WalReport {
        let wal = match (self.store_stats().await, self.next_seq()) {
            (Ok(stats), Ok(next_seq)) => WalSizes {
                next_seq: Some(next_seq.0),
                hooks: Some(stats.hooks),
                deliveries: Some(stats.deliveries),
                disk_bytes: Some(stats.disk_bytes),
            },
            (Err(_), _) | (_, Err(_)) => WalSizes::default(),
        };
        WalReport { instance: self.settings.instance.clone(), wal, intake: self.intake_report() }
    }
}
