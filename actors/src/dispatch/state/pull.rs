//! Serves the pull queues: leases rows to waiting requests, and empties the queues of removed sinks.

use tokio::time::Instant;

use super::DispatchState;
use crate::dispatch::attempt::overload::AllowedStarts;
use crate::dispatch::attempt::runner::STALLED_AFTER;
use crate::dispatch::claim::load::load;
use crate::dispatch::pull::leases::PullLease;
use crate::dispatch::pull::queues::StoredQueues;
use crate::dispatch::pull::requests::{
    Budget, ConsumerRequest, PullError, PullWaiter, Pulled, Received,
};
use crate::dispatch::pull::visible::TakenRows;
use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::job::DeliveryJob;
use crate::dispatch::shares::RowsAndBytes;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::ids::TenantOrd;
use crate::model::keys::u64_value;
use crate::model::ops::Ops;
use crate::model::pull::{
    MAX_LEASES, MAX_RESPONSE_BYTES, META_RECEIPTS, PULL_MODULE, QueueId, QueueName, Receipt,
};
use crate::ports::KvError;
use crate::spans;

/// The bytes of hooks in one response. Base64 makes them a third larger.
const MAX_HOOK_BYTES: usize = MAX_RESPONSE_BYTES / 4 * 3;

/// A smaller response is not counted in the memory limit, which saves a message. The connection limit bounds those.
const LARGE_RESPONSE_BYTES: usize = 256 << 10;

/// The queues that may exceed the memory limit of responses by one message each, so that another queue cannot block them.
const QUEUES_OVER_LIMIT: usize = 8;

/// The rows and bytes that are expired, or taken out of the queue of a removed sink, in one batch.
pub(super) const CHUNK: RowsAndBytes = RowsAndBytes { rows: 256, bytes: MAX_HOOK_BYTES };

/// Requests of one queue that are served before the actor returns to its mailbox.
const WAITERS_PER_TURN: usize = 32;

/// The size that memory allows for a queue's next response.
#[derive(Clone, Copy)]
struct ResponseLimit {
    /// The bytes of its hooks.
    max_bytes: usize,
    /// Whether a single hook may exceed that.
    allows_larger_hook: bool,
}

impl DispatchState {
    pub(in crate::dispatch) async fn serve_consumer(&mut self, request: ConsumerRequest) {
        match request {
            ConsumerRequest::Receive(name, waiter) => self.receive(&name, waiter).await,
            ConsumerRequest::Decide(name, verdicts, reply) => {
                let decided = match self.open_queue(&name).await {
                    Ok(id) => {
                        self.decide(id, verdicts).await.map_err(|error| self.pull_failed(error))
                    }
                    Err(error) => Err(error),
                };
                let _ = reply.send(decided);
                self.turn().await;
            }
            ConsumerRequest::Status(name, reply) => {
                let id = self.open_queue(&name).await;
                let status = id.and_then(|id| self.pull.status(id).ok_or(PullError::NoQueue));
                let _ = reply.send(status);
            }
            ConsumerRequest::Sent(id, bytes) => {
                self.release_budget(id, bytes);
                self.turn().await;
            }
        }
    }

    /// Succeeds if a queue has exactly this name, and memory matches the store.
    async fn open_queue(&mut self, name: &QueueName) -> Result<QueueId, PullError> {
        self.adopt_sources();
        self.require_resync().await?;
        self.load_queues().await?;

        let id = self.targets.queue(&name.source_id, &name.sink);
        if let Some(id) = id.filter(|id| self.pull.by_id.contains_key(id)) {
            Ok(id)
        } else if self.targets.is_loading() {
            Err(PullError::Unavailable("the sources are still loading".to_owned()))
        } else {
            Err(PullError::NoQueue)
        }
    }

    /// Loads the queues from the store, unless memory is known to match it.
    pub(super) async fn load_queues(&mut self) -> Result<(), KvError> {
        if self.pull.is_loaded { Ok(()) } else { self.reload_queues(self.clock.now_ms()).await }
    }

    pub(super) async fn reload_queues(&mut self, now_ms: u64) -> Result<(), KvError> {
        self.pull.load(self.writer.store(), &self.inflight, &self.targets, now_ms).await?;
        self.overflow.follow_load(&self.pull);
        Ok(())
    }

    /// Memory changes before the store does, so after an error it has to be loaded again.
    fn pull_failed(&mut self, error: KvError) -> PullError {
        self.pull.is_loaded = false;
        error.into()
    }

    async fn receive(&mut self, name: &QueueName, waiter: PullWaiter) {
        let id = match self.open_queue(name).await {
            Ok(id) => id,
            Err(error) => {
                let _ = waiter.reply.send(Err(error));
                return;
            }
        };

        // Every request is queued, and served by a turn.
        self.pull.wait(id, waiter, self.clock.shown_ms(self.clock.now_ms()));
        self.turn().await;

        // A request that does not wait gets an empty response if that turn had no message for it.
        if let Some(queue) = self.pull.by_id.get_mut(&id)
            && let Some(waiter) = queue.waiters.pop_back_if(|last| !last.waits)
        {
            let _ = waiter.reply.send(Ok(Received::default()));
        }
    }

    /// Ends leases, frees disk space, and serves the queues that are awake. Returns whether more work is ready.
    pub(super) async fn serve_queues(&mut self) -> Result<bool, KvError> {
        self.load_queues().await?;
        self.end_overdue_leases();
        if !self.targets.is_loading() && std::mem::take(&mut self.pull.must_check_leases) {
            self.return_leases_without_queue();
        }

        let mut has_more =
            self.expire_early().await.inspect_err(|_| self.pull.is_loaded = false)?;

        for id in std::mem::take(&mut self.pull.awake) {
            if self.overflow.target(id).is_some() {
                has_more |= self.overflow.wake_queue(id, &self.pull, self.clock.now_ms());
            } else if self.pull.visible.contains_key(&id) {
                let served = self.serve_queue(id).await;
                let can_continue = served.inspect_err(|_| self.pull.is_loaded = false)?;
                if can_continue {
                    has_more = true;
                    self.pull.awake.insert(id);
                }
            }
            self.overflow.drop_if_empty(id, &mut self.pull);
        }
        Ok(has_more)
    }

    /// No consumer can end these leases any more, and they would block their lanes.
    fn return_leases_without_queue(&mut self) {
        let has_queue = |lease: &PullLease| {
            lease.current_queue(&self.targets) == Some(lease.queue)
                && self.pull.by_id.contains_key(&lease.queue)
        };
        for row in self.pull.leases.rows_outside(has_queue) {
            self.return_lease(row);
        }
    }

    /// Serves a queue that has rows and is not an overflow queue. Returns whether more work is ready.
    async fn serve_queue(&mut self, id: QueueId) -> Result<bool, KvError> {
        let Some(queue) = self.pull.by_id.get_mut(&id) else {
            // The sink is gone, unless it belongs to a source that has not been read yet.
            return if self.targets.is_loading() { Ok(false) } else { self.unfile(id).await };
        };
        if self.targets.is_paused(&queue.target) {
            queue.open_since = Instant::now();
            return Ok(false);
        }

        // Expire first, so that no consumer receives a message that a check would have deleted.
        if self.expire(id).await? {
            return Ok(true);
        }

        for _ in 0..WAITERS_PER_TURN {
            if !self.serve_waiter(id).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) async fn take_rows(
        &mut self,
        id: QueueId,
        max: RowsAndBytes,
    ) -> Result<TakenRows, KvError> {
        let Some(visible) = self.pull.visible.get_mut(&id) else { return Ok(TakenRows::default()) };
        let closed = self.closed.borrow().clone();
        visible.take(self.writer.store(), max, &closed).await
    }

    /// Makes a row due, so that its claim decides what happens to it.
    fn make_due(&mut self, due: &DueRow, ops: &mut Ops) {
        let now_ms = self.clock.now_ms();
        ops.move_due(&due.key, due.value, now_ms);
        self.record_due_now([due.key.tenant].into(), now_ms);
    }

    /// Loads the hooks of taken rows. A row that is unreadable, superseded or not for this queue becomes due.
    pub(super) async fn load_jobs(
        &mut self,
        id: QueueId,
        dues: Vec<DueRow>,
        ops: &mut Ops,
    ) -> Result<Vec<(DueRow, DeliveryJob)>, KvError> {
        let mut jobs = Vec::with_capacity(dues.len());
        let rows = load(self.writer.store(), &mut self.claims.recent, dues.clone()).await?;
        for (due, loaded) in dues.into_iter().zip(rows) {
            let claimer = self.claimer(self.clock.now_ms());
            let is_superseded = claimer.find_successor(self.writer.store(), &loaded)?.is_some();
            match claimer.job(loaded) {
                Some(job) if job.target.queue == Some(id) && !is_superseded => {
                    jobs.push((due, job))
                }
                Some(_) | None => self.make_due(&due, ops),
            }
        }
        Ok(jobs)
    }

    /// Drops those of `tenants` that have no row left in a queue, and removes their markers.
    pub(super) fn drop_empty(&mut self, id: QueueId, tenants: &[TenantOrd], ops: &mut Ops) {
        if let Some(visible) = self.pull.visible.get_mut(&id) {
            visible.drop_empty(tenants, ops);
        }
    }

    /// Takes a chunk of rows out of the queue of a sink that is gone. Returns whether more may follow.
    async fn unfile(&mut self, id: QueueId) -> Result<bool, KvError> {
        let TakenRows { dues, tenants } = self.take_rows(id, CHUNK).await?;
        let mut ops = Ops::default();
        for due in &dues {
            self.make_due(due, &mut ops);
        }
        self.drop_empty(id, &tenants, &mut ops);
        self.writer.apply(ops.finish()).await?;
        Ok(!tenants.is_empty())
    }

    /// Leases rows to the oldest request. Returns false if no request can be served now.
    async fn serve_waiter(&mut self, id: QueueId) -> Result<bool, KvError> {
        let Some(queue) = self.pull.by_id.get_mut(&id) else { return Ok(false) };
        while queue.waiters.pop_front_if(|waiter| waiter.reply.is_closed()).is_some() {}
        let Some(waiter) = queue.waiters.front() else { return Ok(false) };
        let lease_ms = waiter.visibility_ms.unwrap_or(queue.policy.visibility_timeout_ms);
        let max_rows = waiter.max;

        let limit = self.response_limit(id);
        let wanted = RowsAndBytes { rows: max_rows, bytes: limit.max_bytes };
        let TakenRows { dues, tenants } = self.take_to_lease(id, wanted).await?;
        if tenants.is_empty() {
            return Ok(false);
        }
        // Only the first row can exceed the limit, and it is then the only one.
        if let Some(first) = dues.first()
            && first.bytes() > limit.max_bytes
            && !limit.allows_larger_hook
        {
            self.pull.add(first.key);
            return Ok(false);
        }

        // The leases are written before the consumer learns of them.
        let mut ops = Ops::default();
        let jobs = self.load_jobs(id, dues, &mut ops).await?;
        self.drop_empty(id, &tenants, &mut ops);
        let bytes = jobs.iter().map(|(due, _)| due.bytes()).sum();
        let messages: Vec<Pulled> = jobs
            .into_iter()
            .map(|(due, job)| self.lease(id, due, job, lease_ms, &mut ops))
            .collect();
        self.writer.apply(ops.finish()).await?;

        if !messages.is_empty() {
            self.respond(id, messages, bytes);
        }
        Ok(true)
    }

    /// Consumers that do not read their large responses must not block the small ones of others.
    fn response_limit(&self, id: QueueId) -> ResponseLimit {
        let unsent = &self.pull.unsent_bytes;
        if unsent.values().sum::<usize>() < self.args.config.max_inflight_bytes {
            return ResponseLimit { max_bytes: MAX_HOOK_BYTES, allows_larger_hook: true };
        }
        ResponseLimit {
            max_bytes: LARGE_RESPONSE_BYTES - 1,
            allows_larger_hook: !unsent.contains_key(&id) && unsent.len() < QUEUES_OVER_LIMIT,
        }
    }

    /// Takes as much of `wanted` as the queue's limit of leases and its governor allow.
    async fn take_to_lease(
        &mut self,
        id: QueueId,
        wanted: RowsAndBytes,
    ) -> Result<TakenRows, KvError> {
        let Some(queue) = self.pull.by_id.get(&id) else { return Ok(TakenRows::default()) };
        let governor = &queue.governor;
        let leases = self.pull.leases.count(id);
        let now = Instant::now();

        let mut rows = MAX_LEASES.saturating_sub(leases).min(wanted.rows);
        if governor.pacer.is_ramping() {
            // An old lease counts as a stalled attempt.
            let running = self.pull.leases.count_younger(id, STALLED_AFTER);
            let stalled = leases - running;
            let fits = |more: &usize| governor.pacer.hold(running + more, stalled, now).is_none();
            rows = (0..rows).take_while(fits).count();
        }
        if rows == 0 {
            return Ok(TakenRows::default());
        }

        match governor.allowed_starts(leases, now) {
            AllowedStarts::NoneUntil(_) => Ok(TakenRows::default()),
            AllowedStarts::FirstAttempt => self.take_probe(id, 0).await,
            AllowedStarts::Any(_) if governor.breakers.shared.is_open() => {
                self.take_probe(id, u32::MAX).await
            }
            AllowedStarts::Any(allowed) => {
                self.take_rows(id, RowsAndBytes { rows: rows.min(allowed), ..wanted }).await
            }
        }
    }

    /// Sends leased messages, whose hooks have this many bytes, to the oldest request.
    fn respond(&mut self, id: QueueId, messages: Vec<Pulled>, bytes: usize) {
        let Some(queue) = self.pull.by_id.get_mut(&id) else { return };
        let Some(waiter) = queue.waiters.pop_front() else { return };
        let budget = self.take_budget(id, bytes);

        // If the request has ended meanwhile, no consumer has made an attempt.
        if let Err(Ok(unsent)) = waiter.reply.send(Ok(Received { messages, budget })) {
            for message in &unsent.messages {
                self.return_lease(message.receipt.row);
            }
        }
    }

    /// Claims a row of a queue for `lease_ms`, and returns its message.
    fn lease(
        &mut self,
        id: QueueId,
        due: DueRow,
        job: DeliveryJob,
        lease_ms: u64,
        ops: &mut Ops,
    ) -> Pulled {
        let store = self.store_id(ops);
        let delivery = spans::attempt(&job.delivery(), &*job.target.sink).0.into_owned();
        let now_ms = self.clock.now_ms();

        // After a restart, the module and the name identify the queue of the lease.
        let claimed = ops.claim(&due.key, due.value);
        let row = DeliveryRow { sink_name: job.target.sink.name().map(str::to_owned), ..job.row };
        let module = Some(PULL_MODULE.to_owned());
        let row = DeliveryRow { at_ms: now_ms.saturating_add(lease_ms), module, ..row };
        ops.rewrite(&claimed, &row.encode(self.rules.version));

        let lease = PullLease::new(claimed, row, &job.envelope, now_ms);
        let mut lease = PullLease { queue: id, lane: job.lane, ..lease };
        if let Some(queue) = self.pull.by_id.get_mut(&id) {
            let concurrent = self.pull.leases.count(id) + 1;
            lease.begun = queue.governor.begin(lease.candidate(), concurrent, Instant::now());
        }

        let hook = job.envelope.id;
        let receipt = Receipt { store, queue: id, row: claimed.row(), lease: lease.number(), hook };
        self.pull.leases.insert(lease);
        Pulled { receipt, delivery }
    }

    /// The random id that ties receipts to this store. The first lease creates it, in `ops`.
    fn store_id(&mut self, ops: &mut Ops) -> u64 {
        *self.pull.store_id.get_or_insert_with(|| {
            let id = u64::try_from(self.args.entropy.bits() >> 64).unwrap_or(0);
            ops.batch_mut().put(Cf::Default, META_RECEIPTS, &u64_value(id));
            id
        })
    }

    /// Counts a large response in the memory limit, until the returned value is dropped.
    fn take_budget(&mut self, id: QueueId, bytes: usize) -> Budget {
        if bytes < LARGE_RESPONSE_BYTES {
            return Budget(None);
        }
        *self.pull.unsent_bytes.entry(id).or_default() += bytes;
        Budget(Some((self.myself.clone(), id, bytes)))
    }

    /// Records that a large response has left memory. Any queue with a request may have been waiting for that.
    fn release_budget(&mut self, id: QueueId, bytes: usize) {
        let StoredQueues { unsent_bytes, awake, by_id, .. } = &mut self.pull;
        unsent_bytes.entry(id).and_modify(|unsent| *unsent -= bytes);
        unsent_bytes.retain(|_, unsent| *unsent > 0);

        let with_requests = by_id.iter().filter(|(_, queue)| !queue.waiters.is_empty());
        awake.extend(with_requests.map(|(id, _)| *id));
    }
}
