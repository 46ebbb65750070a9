//! The queues of the current sinks, with the waiting requests of the pull queues.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;

use super::leases::{PullLease, PullLeases};
use super::requests::{PullError, PullWaiter, QueueStatus, Received};
use super::visible::QueueRows;
use crate::dispatch::attempt::breaker::CircuitBreaker;
use crate::dispatch::attempt::governor::SinkGovernor;
use crate::dispatch::rows::inflight::{InflightRows, SinkFlow};
use crate::dispatch::rows::targets::{SinkTarget, SinkTargets, TargetChanges};
use crate::model::cf::Cf;
use crate::model::ids::TenantOrd;
use crate::model::keys::{ActiveKey, DueKey, read_u64};
use crate::model::pull::{MAX_LEASES, MAX_WAITING, META_RECEIPTS, PullPolicy, QueueId};
use crate::model::sink_policy::SinkPolicy;
use crate::model::units::millis;
use crate::ports::KvError;
use crate::store::{StoreHandle, scan};

pub(crate) struct PullQueue {
    pub(crate) target: Arc<SinkTarget>,
    pub(crate) policy: PullPolicy,
    /// Oldest first. A request that has ended stays until it is noticed.
    pub(crate) waiters: VecDeque<PullWaiter>,
    /// The time of the next check for expired messages, in Unix milliseconds.
    pub(crate) next_expiry_ms: u64,
    /// Since when consumers could have polled: the start of dispatch, or the end of a pause.
    pub(crate) open_since: Instant,
    /// The number of messages that have expired.
    pub(crate) expired: u64,
    /// Only the failures that a consumer reports for its worker slow or pause the queue.
    pub(crate) governor: SinkGovernor,
    last_poll_ms: Option<u64>,
    /// The last request of a consumer, other than for the status.
    pub(crate) idle_since: Instant,
}

impl PullQueue {
    fn new(target: Arc<SinkTarget>, policy: PullPolicy) -> Self {
        Self {
            target,
            policy,
            waiters: VecDeque::new(),
            next_expiry_ms: 0,
            open_since: Instant::now(),
            expired: 0,
            governor: SinkGovernor::new(SinkPolicy::default(), Instant::now()),
            last_poll_ms: None,
            idle_since: Instant::now(),
        }
    }

    /// Adopts a new definition of the same sink. The requests keep waiting, and the circuit breaker closes.
    fn redefined(mut self, target: Arc<SinkTarget>, policy: PullPolicy) -> Self {
        self.governor.breakers.shared = CircuitBreaker::default();
        Self { target, policy, next_expiry_ms: 0, ..self }
    }

    fn is_for(&self, target: &SinkTarget) -> bool {
        self.target.source.id == target.source.id && self.target.id == target.id
    }

    /// Whether its sink has `expire_after_ms`.
    pub(crate) const fn expires(&self) -> bool {
        self.policy.expire_after_ms.is_some()
    }
}

/// The in-memory state of all pull queues, and the lists of the rows in overflow queues.
#[derive(Default)]
pub(crate) struct StoredQueues {
    /// The queues of the enabled pull sinks.
    pub(crate) by_id: BTreeMap<QueueId, PullQueue>,
    /// The queues that may have rows, including those whose sinks are gone.
    pub(crate) visible: BTreeMap<QueueId, QueueRows>,
    /// Those that the next turn serves. The others cost a turn nothing.
    pub(crate) awake: BTreeSet<QueueId>,
    pub(crate) leases: PullLeases,
    /// A lease may have lost its queue.
    pub(crate) must_check_leases: bool,
    /// The number of pull queues whose circuit breaker is open.
    pub(crate) breakers_open: usize,
    /// An upper bound of the requests that wait.
    waiters: usize,
    /// The value of [`META_RECEIPTS`].
    pub(crate) store_id: Option<u64>,
    /// Whether memory is known to match the store. Otherwise the next turn loads the queues again.
    pub(crate) is_loaded: bool,
    /// The bytes of hooks in large responses that are still in memory.
    pub(crate) unsent_bytes: BTreeMap<QueueId, usize>,
}

impl StoredQueues {
    pub(crate) fn new(targets: &SinkTargets) -> Self {
        let mut queues = Self::default();
        queues.follow(&TargetChanges {
            added: targets.all().cloned().collect(),
            ..TargetChanges::default()
        });
        queues
    }

    /// Adopts the enabled sinks of the changed sources.
    pub(crate) fn follow(&mut self, changes: &TargetChanges) {
        // Set the removed pull queues aside, because a changed source adds its sinks again.
        let removed = changes.removed.iter().filter_map(|target| target.queue);
        let mut previous: BTreeMap<_, _> =
            removed.filter_map(|id| self.by_id.remove_entry(&id)).collect();

        // The next turn takes the rows out of a queue that no sink has adopted.
        self.awake.extend(changes.removed.iter().flat_map(|target| target.overflows.both()));

        for target in changes.added.iter().filter(|target| target.is_enabled()) {
            self.add_target(target, &mut previous);
        }

        // The queues that are left are gone.
        for waiter in previous.into_values().flat_map(|queue| queue.waiters) {
            let _ = waiter.reply.send(Err(PullError::NoQueue));
        }
        self.must_check_leases = true;
        if self.breakers_open > 0 {
            self.count_breakers();
        }
    }

    /// Adds the queues of a sink. A pull sink takes its queue from `previous`, if it had one.
    fn add_target(
        &mut self,
        target: &Arc<SinkTarget>,
        previous: &mut BTreeMap<QueueId, PullQueue>,
    ) {
        let overflows = target.overflows.both();
        self.awake.extend(overflows.iter().filter(|id| self.visible.contains_key(id)));

        let (Some(id), Some(policy)) = (target.queue, target.sink.pulled()) else { return };

        // Two names can have one hash, so the id alone does not identify the sink.
        let same = previous.extract_if(id..=id, |_, queue| queue.is_for(target)).next();
        let queue = match same {
            Some((_, queue)) => queue.redefined(Arc::clone(target), policy),
            None => PullQueue::new(Arc::clone(target), policy),
        };
        self.by_id.insert(id, queue);
    }

    pub(crate) fn count_breakers(&mut self) {
        self.breakers_open =
            self.by_id.values().filter(|queue| queue.governor.breakers.shared.is_open()).count();
    }

    pub(crate) fn has_rows(&self, flow: SinkFlow) -> bool {
        self.visible.get(&flow.queue).is_some_and(|visible| visible.has(flow.tenant))
    }

    pub(crate) fn wake_all(&mut self) {
        self.awake.extend(self.visible.keys());
    }

    /// Forgets a queue that has no row left. Returns whether it has none.
    pub(crate) fn drop_if_empty(&mut self, id: QueueId) -> bool {
        let is_empty = self.visible.get(&id).is_none_or(|visible| visible.tenants().len() == 0);
        if is_empty {
            self.visible.remove(&id);
        }
        is_empty
    }

    /// Replaces the rows and the leases in memory by those in the store.
    pub(crate) async fn load(
        &mut self,
        store: &StoreHandle,
        inflight: &InflightRows,
        targets: &SinkTargets,
        now_ms: u64,
    ) -> Result<(), KvError> {
        // Memory does not match the store until every read has succeeded.
        self.is_loaded = false;

        // The markers list the tenants of each queue. Their rows are read when they are needed.
        self.visible.clear();
        let markers = store.scan(scan(Cf::Index, QueueId::markers(), usize::MAX)).await?;
        for (key, _) in markers.pairs {
            if let Some(ActiveKey { second, tenant }) = ActiveKey::decode(&key)
                && let Some(id) = QueueId::of_second(second)
            {
                self.visible.entry(id).or_insert(QueueRows::new(id)).rescan(tenant);
            }
        }
        self.leases = PullLeases::read(store, inflight, targets, now_ms).await?;
        self.store_id = store.get(Cf::Default, META_RECEIPTS)?.as_deref().and_then(read_u64);

        // The stored leases do not show which of them are probes.
        for queue in self.by_id.values_mut() {
            queue.governor.breakers.shared = CircuitBreaker::default();
        }
        self.breakers_open = 0;

        self.is_loaded = true;
        self.must_check_leases = true;
        self.wake_all();
        Ok(())
    }

    /// Records a row that a claim has filed for a consumer.
    pub(crate) fn filed(&mut self, key: DueKey) {
        let Some(id) = QueueId::of_due(&key) else { return };

        // The last check for expired messages saw none of this tenant, so its time for the next one may be too late.
        let is_first = !self.has_rows(SinkFlow { queue: id, tenant: key.tenant });
        if is_first && let Some(queue) = self.by_id.get_mut(&id) {
            queue.next_expiry_ms = 0;
        }

        // The row waits in the queue in any case, but a new hook can cause an early probe.
        if let Some(queue) = self.by_id.get_mut(&id) {
            queue.governor.breakers.shared.hold(PullLease::candidate_of(key.seq, 0));
        }
        self.add(key);
        self.awake.insert(id);
    }

    /// Lists a row that is in a queue.
    pub(crate) fn add(&mut self, key: DueKey) {
        if let Some(id) = QueueId::of_due(&key) {
            self.visible.entry(id).or_insert(QueueRows::new(id)).add(key);
        }
    }

    /// Forgets the rows that a purge has deleted.
    pub(crate) fn purged(&mut self, tenant: TenantOrd) {
        let with_rows = self.visible.values_mut().filter(|visible| visible.has(tenant));
        with_rows.for_each(|visible| visible.rescan(tenant));
        self.wake_all();
    }

    /// Queues a request, or rejects it. `shown_ms` is the time by the wall clock.
    pub(crate) fn wait(&mut self, id: QueueId, waiter: PullWaiter, shown_ms: u64) {
        let is_too_many = waiter.waits && !self.make_room_to_wait(id);
        let Some(queue) = self.by_id.get_mut(&id) else {
            let _ = waiter.reply.send(Err(PullError::NoQueue));
            return;
        };
        queue.last_poll_ms = Some(shown_ms);
        queue.idle_since = Instant::now();

        if is_too_many {
            let _ = waiter.reply.send(Err(PullError::TooManyWaiting));
        } else if !waiter.waits && self.leases.count(id) >= MAX_LEASES {
            let _ = waiter.reply.send(Err(PullError::TooManyLeases));
        } else {
            queue.waiters.push_back(waiter);
            self.waiters += 1;
            self.awake.insert(id);
        }
    }

    /// At the node's limit, a long poll replaces one of the queue that has the most, which ends without a message.
    fn make_room_to_wait(&mut self, id: QueueId) -> bool {
        if self.waiters >= MAX_WAITING {
            self.drop_ended_waiters();
        }
        if self.waiters < MAX_WAITING {
            return true;
        }

        // Replace a poll only if its queue then still has as many as this one.
        let own = self.by_id.get(&id).map_or(0, |queue| queue.waiters.len());
        let longest = self.by_id.values_mut().max_by_key(|queue| queue.waiters.len());
        if let Some(longest) = longest
            && longest.waiters.len() > own + 1
            && let Some(oldest) = longest.waiters.pop_front()
        {
            let _ = oldest.reply.send(Ok(Received::default()));
            self.waiters -= 1;
            return true;
        }
        false
    }

    pub(crate) fn drop_ended_waiters(&mut self) {
        self.waiters = 0;
        for queue in self.by_id.values_mut() {
            queue.waiters.retain(|waiter| !waiter.reply.is_closed());
            self.waiters += queue.waiters.len();
        }
    }

    pub(crate) fn fail_waiters(&mut self, error: &PullError) {
        for waiter in self.by_id.values_mut().flat_map(|queue| queue.waiters.drain(..)) {
            let _ = waiter.reply.send(Err(error.clone()));
        }
    }

    pub(crate) fn status(&self, id: QueueId) -> Option<QueueStatus> {
        let PullQueue { policy, waiters, expired, last_poll_ms, idle_since, .. } =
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
