//! The leases, by row and by their ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::dispatch::attempt::breaker::AttemptCandidate;
use crate::dispatch::attempt::governor::BegunAttempt;
use crate::dispatch::rows::inflight::InflightRows;
use crate::dispatch::rows::job::DeliveryJob;
use crate::dispatch::rows::lane_index::heads_of;
use crate::dispatch::rows::stored::read_hook;
use crate::dispatch::rows::targets::{SinkTarget, SinkTargets};
use crate::dispatch::rows::timing::Timing;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::{ClaimedKey, DeliveryKey, LaneKey, SizeValue};
use crate::model::ops::Claimed;
use crate::model::pull::{MAX_LEASE_MS, PULL_MODULE, QueueId, Receipt};
use crate::ports::{KvError, Moment};
use crate::store::damage::or_empty;
use crate::store::{StoreHandle, scan};

pub(crate) struct PullLease {
    pub(crate) queue: QueueId,
    pub(crate) claimed: Claimed,
    /// The lane that this row heads, if any.
    pub(crate) lane: Option<LaneKey>,
    /// Its time is the end of the lease.
    pub(crate) row: DeliveryRow,
    /// Without its request.
    pub(crate) hook: Arc<Envelope>,
    /// Unix milliseconds. After a restart it is the time of that restart.
    pub(crate) began_ms: u64,
    /// The same time, for durations.
    pub(crate) began: Instant,
    /// The governor's record of the lease. A lease that was read from the store has the default.
    pub(crate) begun: BegunAttempt,
}

impl PullLease {
    pub(crate) fn new(claimed: Claimed, row: DeliveryRow, hook: &Envelope, began_ms: u64) -> Self {
        let queue = QueueId::of(&hook.source_id, row.sink_name.as_deref().unwrap_or_default());
        let lane = row.lane.map(|lane| LaneKey { tenant: claimed.tenant, lane });
        let hook = Arc::new(Envelope {
            received_at_ms: hook.received_at_ms,
            tenant_id: hook.tenant_id.clone(),
            ..Envelope::new(hook.id, &hook.source_id, Bytes::new())
        });
        Self {
            queue,
            claimed,
            lane,
            row,
            hook,
            began_ms,
            began: Instant::now(),
            begun: BegunAttempt::default(),
        }
    }

    pub(crate) const fn candidate(&self) -> AttemptCandidate {
        Self::candidate_of(self.claimed.seq, self.row.attempts)
    }

    /// A pull sink has one queue. Only its circuit breaker lets first attempts overtake the retries.
    pub(crate) const fn candidate_of(seq: Seq, attempts: u32) -> AttemptCandidate {
        AttemptCandidate { seq, attempts, gives_way: attempts > 0, member: None }
    }

    pub(crate) fn number(&self) -> u32 {
        Receipt::lease_number(&self.row)
    }

    /// The pull queue that now has the source and the sink name of this lease.
    pub(crate) fn current_queue(&self, targets: &SinkTargets) -> Option<QueueId> {
        targets.queue(&self.hook.source_id, self.row.sink_name.as_deref().unwrap_or_default())
    }

    pub(crate) fn into_job(self, target: Arc<SinkTarget>) -> DeliveryJob {
        let Self { claimed, lane, row, hook, .. } = self;
        DeliveryJob {
            claimed,
            lane,
            ticket: 0,
            row,
            envelope: hook,
            target,
            timing: Timing::Event,
            claim: None,
        }
    }
}

#[derive(Default)]
pub(crate) struct PullLeases {
    by_row: BTreeMap<DeliveryKey, PullLease>,
    /// The end of each lease, in Unix milliseconds.
    ends: BTreeSet<(u64, DeliveryKey)>,
    counts: BTreeMap<QueueId, usize>,
}

impl PullLeases {
    /// Reads the claimed rows of pull sinks, except those whose outcomes are about to be written.
    pub(crate) async fn read(
        store: &StoreHandle,
        inflight: &InflightRows,
        targets: &SinkTargets,
        now_ms: u64,
    ) -> Result<Self, KvError> {
        let mut leases = Self::default();
        let page = store.scan(scan(Cf::Index, ClaimedKey::all(), usize::MAX)).await?;
        let claims = page.pairs.iter().filter_map(|(key, value)| {
            Some(Claimed::new(ClaimedKey::decode(key)?, SizeValue::decode(value)?))
        });
        let claims: Vec<_> = claims.filter(|claimed| !inflight.contains(&claimed.key())).collect();
        if claims.is_empty() {
            return Ok(leases);
        }

        let read = move |store: &dyn Moment| {
            let leases = claims.into_iter().map(|claimed| read_lease(store, claimed, now_ms));
            leases.filter_map(Result::transpose).collect()
        };
        let found: Vec<PullLease> = store.read_live(read).await?;

        // `heads` has an entry for each lease whose row has a lane.
        let lanes: Vec<LaneKey> = found.iter().filter_map(|lease| lease.lane).collect();
        let mut heads = heads_of(store, &lanes).await?.into_iter();
        for mut lease in found {
            if lease.lane.is_some() && heads.next().flatten() != Some(lease.claimed.row()) {
                lease.lane = None;
            }
            // A queue's id differs from the hash of its name if another name has that hash.
            if let Some(queue) = lease.current_queue(targets) {
                lease.queue = queue;
            }
            leases.insert(lease);
        }
        Ok(leases)
    }

    pub(crate) fn has_hook(&self, queue: QueueId, hook: HookId) -> bool {
        self.by_row.values().any(|lease| lease.queue == queue && lease.hook.id == hook)
    }

    pub(crate) fn insert(&mut self, lease: PullLease) {
        self.ends.insert((lease.row.at_ms, lease.claimed.row()));
        *self.counts.entry(lease.queue).or_default() += 1;
        self.by_row.insert(lease.claimed.row(), lease);
    }

    pub(crate) fn get(&self, row: DeliveryKey) -> Option<&PullLease> {
        self.by_row.get(&row)
    }

    pub(crate) fn remove(&mut self, row: DeliveryKey) -> Option<PullLease> {
        let lease = self.by_row.remove(&row)?;
        self.ends.remove(&(lease.row.at_ms, row));
        match self.counts.get_mut(&lease.queue) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.counts.remove(&lease.queue),
        }
        Some(lease)
    }

    pub(crate) fn count(&self, queue: QueueId) -> usize {
        self.counts.get(&queue).copied().unwrap_or(0)
    }

    /// Counts the leases of a queue that are younger than `age`. It visits every lease.
    pub(crate) fn count_younger(&self, queue: QueueId, age: Duration) -> usize {
        self.by_row
            .values()
            .filter(|lease| lease.queue == queue && lease.began.elapsed() < age)
            .count()
    }

    /// Returns the leased rows whose queues do not exist.
    pub(crate) fn rows_outside(&self, exists: impl Fn(&PullLease) -> bool) -> Vec<DeliveryKey> {
        self.by_row.iter().filter(|(_, lease)| !exists(lease)).map(|(row, _)| *row).collect()
    }

    /// Unix milliseconds.
    pub(crate) fn next_end_ms(&self) -> Option<u64> {
        self.ends.first().map(|(at_ms, _)| *at_ms)
    }

    pub(crate) fn pop_ended(&mut self, now_ms: u64) -> Option<PullLease> {
        let (_, row) = self.ends.first().filter(|(at_ms, _)| *at_ms <= now_ms)?;
        self.remove(*row)
    }
}

/// Returns `None` for another sink's row, and if the row or its hook is unreadable. Such a claim is an orphan.
fn read_lease(
    store: &dyn Moment,
    claimed: Claimed,
    now_ms: u64,
) -> Result<Option<PullLease>, KvError> {
    let row = or_empty(store.get(Cf::Deliveries, &claimed.row().encode()))?;
    let row = row.and_then(|row| DeliveryRow::decode(&row).ok());
    let Some(mut row) = row.filter(|row| row.module.as_deref() == Some(PULL_MODULE)) else {
        return Ok(None);
    };

    // No lease is that long, so the clock has been set back.
    if row.at_ms > now_ms.saturating_add(MAX_LEASE_MS) {
        row.at_ms = now_ms;
    }
    Ok(read_hook(store, claimed.seq)?.map(|hook| PullLease::new(claimed, row, &hook, now_ms)))
}
