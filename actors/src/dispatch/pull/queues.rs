//! The pull queues of the current sources, with their waiting requests.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;

use super::leases::Leases;
use super::requests::{PullError, QueueStatus, Waiter};
use super::visible::Visible;
use crate::dispatch::rows::inflight::InflightRows;
use crate::dispatch::rows::targets::{Target, TargetChanges, Targets};
use crate::model::cf::Cf;
use crate::model::ids::TenantOrd;
use crate::model::keys::{ActiveKey, DueKey, read_u64};
use crate::model::pull::{MAX_LEASES, MAX_WAITING, META_RECEIPTS, PullPolicy, QueueId};
use crate::model::units::millis;
use crate::ports::KvError;
use crate::store::{StoreHandle, scan};

pub(crate) struct Queue {
    pub(crate) target: Arc<Target>,
    pub(crate) policy: PullPolicy,
    /// Oldest first. A request that has ended stays until it is noticed.
    pub(crate) waiters: VecDeque<Waiter>,
    /// The time of the next check for expired messages, in Unix milliseconds.
    pub(crate) next_expiry_ms: u64,
    /// Since when consumers could have polled: the start of dispatch, or the end of a pause.
    pub(crate) open_since: Instant,
    pub(crate) expired: u64,
    last_poll_ms: Option<u64>,
    /// The last request of a consumer, other than for the status.
    pub(crate) idle_since: Instant,
}

#[derive(Default)]
pub(crate) struct Queues {
    pub(crate) by_id: BTreeMap<QueueId, Queue>,
    /// The queues that may have rows, including those whose sinks are gone.
    pub(crate) visible: BTreeMap<QueueId, Visible>,
    pub(crate) leases: Leases,
    /// The value of [`META_RECEIPTS`].
    pub(crate) store_id: Option<u64>,
    /// The generation of the store that memory is known to match.
    pub(crate) loaded: Option<u64>,
    /// The bytes of hooks in large responses that are still in memory.
    pub(crate) unsent_bytes: usize,
}

impl Queues {
    pub(crate) fn new(targets: &Targets) -> Self {
        let mut queues = Self::default();
        queues.follow(&TargetChanges {
            removed: Vec::new(),
            added: targets.all().cloned().collect(),
        });
        queues
    }

    /// Adopts the enabled pull sinks of the changed sources.
    pub(crate) fn follow(&mut self, changes: &TargetChanges) {
        let removed = changes.removed.iter().filter_map(|target| target.queue);
        let mut before: BTreeMap<_, _> =
            removed.filter_map(|id| self.by_id.remove_entry(&id)).collect();
        for target in changes.added.iter().filter(|target| target.is_enabled()) {
            let (Some(id), Some(policy)) = (target.queue, target.sink.pulled()) else { continue };
            let (target, next_expiry_ms) = (Arc::clone(target), 0);
            let queue = match before.remove(&id) {
                Some(queue) => Queue { target, policy, next_expiry_ms, ..queue },
                None => Queue {
                    target,
                    policy,
                    waiters: VecDeque::new(),
                    next_expiry_ms,
                    open_since: Instant::now(),
                    expired: 0,
                    last_poll_ms: None,
                    idle_since: Instant::now(),
                },
            };
            self.by_id.insert(id, queue);
        }
        for waiter in before.into_values().flat_map(|queue| queue.waiters) {
            let _ = waiter.reply.send(Err(PullError::NoQueue));
        }
    }

    /// Replaces the rows and the leases in memory by those in the store.
    pub(crate) async fn load(
        &mut self,
        store: &StoreHandle,
        inflight: &InflightRows,
        now_ms: u64,
    ) -> Result<(), KvError> {
        let generation = store.state().generation;
        self.loaded = None;
        self.visible.clear();
        for (key, _) in store.scan(scan(Cf::Index, QueueId::markers(), usize::MAX)).await?.pairs {
            if let Some(ActiveKey { second, tenant }) = ActiveKey::decode(&key)
                && let Some(id) = QueueId::of_second(second)
            {
                self.visible.entry(id).or_insert(Visible::new(id)).rescan(tenant);
            }
        }
        self.leases = Leases::read(store, inflight, now_ms).await?;
        self.store_id = store.get(Cf::Default, META_RECEIPTS)?.as_deref().and_then(read_u64);
        self.loaded = Some(generation);
        Ok(())
    }

    /// Records a row that a claim has filed.
    pub(crate) fn filed(&mut self, key: DueKey) {
        let Some(id) = QueueId::of_due(&key) else { return };
        let visible = self.visible.entry(id).or_insert(Visible::new(id));
        if let Some(queue) = self.by_id.get_mut(&id).filter(|_| !visible.has(key.tenant)) {
            queue.next_expiry_ms = 0;
        }
        visible.add(key);
    }

    /// Forgets the rows that a purge has deleted.
    pub(crate) fn purged(&mut self, tenant: TenantOrd) {
        let with_rows = self.visible.values_mut().filter(|visible| visible.has(tenant));
        with_rows.for_each(|visible| visible.rescan(tenant));
    }

    /// Queues a request, or rejects it. `shown_ms` is the time by the wall clock.
    pub(crate) fn wait(&mut self, id: QueueId, waiter: Waiter, shown_ms: u64) {
        let is_full = |queues: &Self| {
            queues.by_id.values().map(|queue| queue.waiters.len()).sum::<usize>() >= MAX_WAITING
        };
        let is_too_many = waiter.waits && is_full(self) && {
            self.drop_ended_waiters();
            is_full(self)
        };
        let Some(queue) = self.by_id.get_mut(&id) else {
            let _ = waiter.reply.send(Err(PullError::NoQueue));
            return;
        };
        (queue.last_poll_ms, queue.idle_since) = (Some(shown_ms), Instant::now());
        if is_too_many {
            let _ = waiter.reply.send(Err(PullError::TooManyWaiting));
        } else if !waiter.waits && self.leases.count(id) >= MAX_LEASES {
            let _ = waiter.reply.send(Err(PullError::TooManyLeases));
        } else {
            queue.waiters.push_back(waiter);
        }
    }

    pub(crate) fn drop_ended_waiters(&mut self) {
        for queue in self.by_id.values_mut() {
            queue.waiters.retain(|waiter| !waiter.reply.is_closed());
        }
    }

    pub(crate) fn fail_waiters(&mut self, error: &PullError) {
        for waiter in self.by_id.values_mut().flat_map(|queue| queue.waiters.drain(..)) {
            let _ = waiter.reply.send(Err(error.clone()));
        }
    }

    pub(crate) fn status(&self, id: QueueId) -> Option<QueueStatus> {
        let Queue { policy, waiters, expired, last_poll_ms, idle_since, .. } =
            self.by_id.get(&id)?;
        let waiting = waiters.iter().filter(|waiter| !waiter.reply.is_closed()).count() as u64;
        let idle_ms = millis(idle_since.elapsed());
        Some(QueueStatus {
            policy: *policy,
            leases: self.leases.count(id) as u64,
            waiting_requests: waiting,
            last_poll_ms: *last_poll_ms,
            idle_ms: if waiting > 0 { 0 } else { idle_ms },
            expired: *expired,
        })
    }
}
