//! Serves the pull queues: leases rows to waiting requests, expires old ones, and empties the queues of removed sinks.

use std::time::Duration;

use ractor::ActorRef;
use tokio::time::Instant;
use tracing::debug;

use super::DispatchState;
use crate::dispatch::DispatchMsg;
use crate::dispatch::claim::load::{Claiming, load};
use crate::dispatch::pull::leases::Lease;
use crate::dispatch::pull::requests::{Budget, PullError, Pulled, Received, Request, Waiter};
use crate::dispatch::pull::visible::Taken;
use crate::dispatch::rows::due::Due;
use crate::dispatch::rows::job::Job;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::history::{End, Ending};
use crate::model::ids::TenantOrd;
use crate::model::keys::u64_value;
use crate::model::ops::Ops;
use crate::model::pull::{MAX_LEASES, MAX_RESPONSE_BYTES, META_RECEIPTS, QueueId, Receipt};
use crate::ports::{Event, KvError};
use crate::spans;
use crate::store::losses::{EXPIRED, Key, Loss, Losses};
use crate::store::not_settled;

/// The bytes of hooks in one response. Base64 makes them a third larger.
const MAX_HOOK_BYTES: usize = MAX_RESPONSE_BYTES / 4 * 3;

/// A smaller response is not counted in the memory limit, which saves a message. The connection limit bounds those.
const LARGE_RESPONSE_BYTES: usize = 256 << 10;

/// The rows and bytes that are expired, or taken out of the queue of a removed sink, in one batch.
const CHUNK: (usize, usize) = (256, MAX_HOOK_BYTES);

/// The longest time between two checks of a queue for expired messages.
const EXPIRY_CHECK_MS: u64 = 60_000;

/// Expiry times are rounded up to a multiple of this. A check reads a chunk of hooks, which is too much for every message.
const EXPIRY_STEP_MS: u64 = 1_000;

/// The time that consumers get after a start or a pause, before any message expires.
const EXPIRY_GRACE: Duration = Duration::from_secs(3_600);

/// Requests of one queue that are served before the actor returns to its mailbox.
const WAITERS_PER_TURN: usize = 32;

impl DispatchState {
    pub(in crate::dispatch) async fn serve_consumer(&mut self, request: Request) {
        match request {
            Request::Receive(id, waiter) => return self.receive(id, waiter).await,
            Request::Decide(id, verdicts, reply) => {
                let decided = match self.open_queue(id).await {
                    Ok(()) => {
                        self.decide(id, verdicts).await.map_err(|error| self.pull_failed(error))
                    }
                    Err(error) => Err(error),
                };
                let _ = reply.send(decided);
            }
            Request::Status(id, reply) => {
                let status = self.open_queue(id).await;
                let _ = reply.send(status.and(self.pull.status(id).ok_or(PullError::NoQueue)));
                return;
            }
            Request::Sent(bytes) => self.pull.unsent_bytes -= bytes,
        }
        self.turn().await;
    }

    /// Succeeds if the queue exists, and memory matches the store.
    async fn open_queue(&mut self, id: QueueId) -> Result<(), PullError> {
        self.adopt_sources();
        if !self.resync().await? {
            return Err(not_settled().into());
        }
        self.load_queues().await?;
        if self.pull.by_id.contains_key(&id) {
            Ok(())
        } else if self.targets.is_loading() {
            Err(PullError::Unavailable("the sources are still loading".to_owned()))
        } else {
            Err(PullError::NoQueue)
        }
    }

    async fn load_queues(&mut self) -> Result<(), KvError> {
        let store = self.writer.store();
        if self.pull.loaded == Some(store.state().generation) {
            return Ok(());
        }
        self.pull.load(store, &self.inflight, self.clock.now_ms()).await
    }

    /// Memory changes before the store does, so after an error it has to be loaded again.
    fn pull_failed(&mut self, error: KvError) -> PullError {
        self.pull.loaded = None;
        error.into()
    }

    async fn receive(&mut self, id: QueueId, waiter: Waiter) {
        if let Err(error) = self.open_queue(id).await {
            let _ = waiter.reply.send(Err(error));
            return;
        }
        self.pull.wait(id, waiter, self.clock.shown_ms(self.clock.now_ms()));
        self.turn().await;
        let waiters = self.pull.by_id.get_mut(&id).map(|queue| &mut queue.waiters);
        if let Some(waiter) = waiters.and_then(|all| all.pop_back_if(|last| !last.waits)) {
            let _ = waiter.reply.send(Ok(Received::default()));
        }
    }

    /// Returns whether more work is ready.
    pub(super) async fn serve_queues(&mut self) -> Result<bool, KvError> {
        self.load_queues().await?;
        self.end_overdue_leases();
        // No consumer can end these any more, and they would block their lanes.
        if !self.targets.is_loading() {
            for row in self.pull.leases.rows_outside(|id| self.pull.by_id.contains_key(&id)) {
                self.return_lease(row);
            }
        }
        let mut has_more = false;
        for id in self.pull.visible.keys().copied().collect::<Vec<_>>() {
            has_more |= self.serve_queue(id).await.inspect_err(|_| self.pull.loaded = None)?;
        }
        self.pull.visible.retain(|_, visible| visible.tenants() > 0);
        Ok(has_more)
    }

    async fn serve_queue(&mut self, id: QueueId) -> Result<bool, KvError> {
        let Some(queue) = self.pull.by_id.get_mut(&id) else {
            return if self.targets.is_loading() { Ok(false) } else { self.unfile(id).await };
        };
        if self.targets.is_paused(&queue.target) {
            queue.open_since = Instant::now();
            return Ok(false);
        }
        if let Some(after_ms) = queue.policy.expire_after_ms
            && queue.next_expiry_ms <= self.clock.now_ms()
            && queue.open_since.elapsed() >= Duration::from_millis(after_ms).min(EXPIRY_GRACE)
            && self.expire(id, after_ms).await?
        {
            return Ok(true);
        }
        for _ in 0..WAITERS_PER_TURN {
            if !self.serve_waiter(id).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn take_rows(&mut self, id: QueueId, limits: (usize, usize)) -> Result<Taken, KvError> {
        let Some(visible) = self.pull.visible.get_mut(&id) else { return Ok(Taken::default()) };
        let closed = self.closed.borrow().clone();
        visible.take(self.writer.store(), limits, &closed).await
    }

    /// Makes a row due, so that its claim decides what happens to it.
    fn make_due(&mut self, due: &Due, ops: &mut Ops) {
        let now_ms = self.clock.now_ms();
        ops.move_due(&due.key, due.value, now_ms);
        self.promoted([due.key.tenant].into(), now_ms);
    }

    /// Loads the hooks of taken rows. A row that is unreadable or not for this queue becomes due.
    async fn load_jobs(
        &mut self,
        id: QueueId,
        dues: Vec<Due>,
        ops: &mut Ops,
    ) -> Result<Vec<(Due, Job)>, KvError> {
        let mut jobs = Vec::with_capacity(dues.len());
        for (due, loaded) in dues.clone().into_iter().zip(load(self.writer.store(), dues).await?) {
            let Self { targets, rules, attempts, .. } = &*self;
            let claiming = Claiming { targets, rules, attempts, now_ms: self.clock.now_ms() };
            match claiming.job(loaded).filter(|job| job.target.queue == Some(id)) {
                Some(job) => jobs.push((due, job)),
                None => self.make_due(&due, ops),
            }
        }
        Ok(jobs)
    }

    fn drop_empty(&mut self, id: QueueId, tenants: &[TenantOrd], ops: &mut Ops) {
        self.pull.visible.get_mut(&id).into_iter().for_each(|it| it.drop_empty(tenants, ops));
    }

    /// Takes a chunk of rows out of the queue of a sink that is gone. Returns whether more may follow.
    async fn unfile(&mut self, id: QueueId) -> Result<bool, KvError> {
        let (Taken { dues, tenants }, mut ops) = (self.take_rows(id, CHUNK).await?, Ops::default());
        dues.iter().for_each(|due| self.make_due(due, &mut ops));
        self.drop_empty(id, &tenants, &mut ops);
        self.writer.apply(ops.finish()).await?;
        Ok(!tenants.is_empty())
    }

    /// Deletes a chunk of the rows that have been due for `after_ms`. Returns whether more may follow.
    async fn expire(&mut self, id: QueueId, after_ms: u64) -> Result<bool, KvError> {
        let (Taken { dues, tenants }, mut ops) = (self.take_rows(id, CHUNK).await?, Ops::default());
        let (now_ms, mut expired) = (self.clock.now_ms(), Vec::new());
        let mut next_ms = now_ms.saturating_add(after_ms.min(EXPIRY_CHECK_MS));
        let end = End { ending: Ending::Expired, at_ms: self.clock.shown_ms(now_ms) };
        let (retention_ms, mut losses) = (self.clock.retention_ms(), Losses::default());
        for (due, job) in self.load_jobs(id, dues, &mut ops).await? {
            let steps = job.row.at_ms.saturating_add(after_ms).div_ceil(EXPIRY_STEP_MS);
            let left_ms = steps.saturating_mul(EXPIRY_STEP_MS).saturating_sub(retention_ms);
            if left_ms > 0 {
                next_ms = next_ms.min(now_ms.saturating_add(left_ms));
                self.pull.visible.get_mut(&id).into_iter().for_each(|it| it.add(due.key));
                continue;
            }
            if self.args.store.keeps_history {
                end.write(job.envelope.id, due.key.row(), ops.batch_mut());
            }
            debug!(source = %job.envelope.source_id, sink_id = %job.target.id, hook = %job.envelope.id, "a message expired undelivered");
            self.replays.expired(&job.row);
            losses.add(
                Key::new(&job.envelope.source_id, EXPIRED, &job.target.id),
                Loss::at(end.at_ms),
            );
            expired.push((due.key.row(), ops.purge_due(&due.key, due.value), job.lane));
        }
        self.drop_empty(id, &tenants, &mut ops);
        let rows = expired.len() as u64;
        losses.write(self.writer.store(), ops.batch_mut())?;
        self.delete_waiting(expired, ops).await?;
        if let Some(queue) = self.pull.by_id.get_mut(&id) {
            queue.expired += rows;
            queue.next_expiry_ms = if rows > 0 { now_ms } else { next_ms };
        }
        if rows > 0 {
            self.args.events.emit(&Event::Purged { state: "expired", rows });
        }
        Ok(rows > 0)
    }

    /// Leases rows to the oldest request. Returns false if no request can be served now.
    async fn serve_waiter(&mut self, id: QueueId) -> Result<bool, KvError> {
        let room = MAX_LEASES.saturating_sub(self.pull.leases.count(id));
        // Consumers that do not read their large responses must not block the small ones of others.
        let has_memory = self.pull.unsent_bytes < self.args.config.max_inflight_bytes;
        let max_bytes = if has_memory { MAX_HOOK_BYTES } else { LARGE_RESPONSE_BYTES - 1 };
        let Some(queue) = self.pull.by_id.get_mut(&id) else { return Ok(false) };
        while queue.waiters.pop_front_if(|waiter| waiter.reply.is_closed()).is_some() {}
        let Some(waiter) = queue.waiters.front() else { return Ok(false) };
        let lease_ms = waiter.visibility_ms.unwrap_or(queue.policy.visibility_timeout_ms);
        let limits = (waiter.max.min(room), max_bytes);
        let (Taken { dues, tenants }, mut ops) =
            (self.take_rows(id, limits).await?, Ops::default());
        if tenants.is_empty() {
            return Ok(false);
        }
        if let Some(large) = dues.first().filter(|due| !has_memory && due.bytes() > max_bytes) {
            self.pull.visible.get_mut(&id).into_iter().for_each(|it| it.add(large.key));
            return Ok(false);
        }
        let jobs = self.load_jobs(id, dues, &mut ops).await?;
        self.drop_empty(id, &tenants, &mut ops);
        let bytes = jobs.iter().map(|(due, _)| due.bytes()).sum();
        let messages = jobs.into_iter().map(|(due, job)| self.lease(due, job, lease_ms, &mut ops));
        let messages: Vec<Pulled> = messages.collect();
        self.writer.apply(ops.finish()).await?;
        let waiters = self.pull.by_id.get_mut(&id).map(|queue| &mut queue.waiters);
        if let Some(waiter) = waiters.filter(|_| !messages.is_empty()).and_then(|it| it.pop_front())
        {
            let budget = budget(&self.myself, bytes, &mut self.pull.unsent_bytes);
            // The request ended meanwhile, so no consumer has made an attempt.
            if let Err(Ok(unsent)) = waiter.reply.send(Ok(Received { messages, budget })) {
                unsent.messages.iter().for_each(|message| self.return_lease(message.receipt.row));
            }
        }
        Ok(true)
    }

    fn lease(&mut self, due: Due, job: Job, lease_ms: u64, ops: &mut Ops) -> Pulled {
        let store = *self.pull.store_id.get_or_insert_with(|| {
            let id = u64::try_from(self.args.entropy.bits() >> 64).unwrap_or(0);
            ops.batch_mut().put(Cf::Default, META_RECEIPTS, &u64_value(id));
            id
        });
        let delivery = spans::attempt(&job.delivery(), &*job.target.sink).0.into_owned();
        let (now_ms, claimed) = (self.clock.now_ms(), ops.claim(&due.key, due.value));
        // After a restart, the name identifies the queue of the lease.
        let row = job.row.with_sink_name(job.target.sink.name());
        let row = DeliveryRow { at_ms: now_ms.saturating_add(lease_ms), ..row };
        ops.rewrite(&claimed, &row.encode(self.rules.version));
        let lease = Lease { lane: job.lane, ..Lease::new(claimed, row, &job.envelope, now_ms) };
        let (queue, row, hook) = (lease.queue, claimed.row(), job.envelope.id);
        let receipt = Receipt { store, queue, row, lease: lease.number(), hook };
        self.pull.leases.insert(lease);
        Pulled { receipt, delivery }
    }
}

fn budget(dispatch: &ActorRef<DispatchMsg>, bytes: usize, unsent_bytes: &mut usize) -> Budget {
    if bytes < LARGE_RESPONSE_BYTES {
        return Budget(None);
    }
    *unsent_bytes += bytes;
    Budget(Some((dispatch.clone(), bytes)))
}
