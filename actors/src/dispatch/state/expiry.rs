//! Deletes the messages of queues with `expire_after_ms`: when they are that old, and earlier when the disk is nearly full.
//!
//! Each housekeeping checks the disk, and computes the bytes for *early expiry* to delete. The following turns delete them, one
//! step at a time:
//!
//! 1. The queues lose their oldest messages in turn, with the rows that wait behind those in their lanes.
//! 2. A search then finds the *hidden* rows, which belong to a queue but are not in it: first the members of lanes whose head is
//!    leased or waits for a retry, and then the rows that wait for a retry themselves.
//!
//! The search reads the rows of all sinks. It therefore counts its steps that find nothing, and each check of the disk forgives
//! a fixed number of them. The next search begins when none is left.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, warn};

use super::DispatchState;
use super::leases::DeletedRow;
use super::pull::CHUNK;
use crate::dispatch::claim::load::load;
use crate::dispatch::lanes;
use crate::dispatch::operator::retry::SelectedSinks;
use crate::dispatch::pull::visible::TakenRows;
use crate::dispatch::rows::delay::delay_end_ms;
use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::job::DeliveryJob;
use crate::dispatch::rows::lane_index::non_sentinel_keys;
use crate::dispatch::rows::stored::RowCursor;
use crate::dispatch::shares::RowsAndBytes;
use crate::model::cf::Cf;
use crate::model::history::{End, Ending};
use crate::model::ids::Seq;
use crate::model::keys::{LaneKey, LaneMemberKey};
use crate::model::ops::{Member, Ops};
use crate::model::pull::QueueId;
use crate::ports::{Event, KvError};
use crate::store::losses::{EXPIRED, EXPIRED_EARLY, Loss, LossKey, Losses};
use crate::store::scan;

/// The longest time between two checks of a queue for expired messages.
const EXPIRY_CHECK_MS: u64 = 60_000;

/// Expiry times are rounded up to a multiple of this. A check reads a chunk of hooks, which is too much for every message.
const EXPIRY_STEP_MS: u64 = 1_000;

/// The time that consumers get after a start or a pause, before any message expires.
const EXPIRY_GRACE: Duration = Duration::from_secs(3_600);

/// The time that the store gets to return the space of deleted messages. Until then, that space counts as free.
const RECLAIM_TIME: Duration = Duration::from_secs(4);

/// A smaller queue keeps its messages for as long as the node accepts hooks, because it is not what fills the disk.
const SMALL_QUEUE_BYTES: usize = 1 << 20;

/// The same in rows, for those that wait for a retry.
const SMALL_QUEUE_ROWS: usize = 100;

/// A step may take at least this many bytes, which is enough to show that a queue is not small.
const MIN_STEP_BYTES: usize = 2 * SMALL_QUEUE_BYTES;

/// The steps that each check of the disk forgives. A lane that is searched in vain counts as one.
const STEPS_PER_CHECK: usize = 256;

/// The factor on that number while hooks are rejected.
const URGENCY: usize = 8;

/// A chunk of rows that is searched in vain counts as this many steps.
const STEPS_PER_CHUNK: usize = 4;

/// The most lanes that are remembered, to be visited at every check.
const MAX_KNOWN_LANES: usize = STEPS_PER_CHECK;

/// The rows of one queue that are deleted in one batch.
#[derive(Default)]
struct ExpiredRows {
    /// Those with a due key: in the queue, or waiting for a retry.
    due: Vec<(DueRow, DeliveryJob)>,
    /// Those that wait in lanes.
    members: Vec<(Member, DeliveryJob)>,
}

/// The deletion of messages for space.
#[derive(Debug, Default)]
pub(super) struct EarlyExpiry {
    /// The bytes of hooks that are still to be deleted.
    wanted_bytes: usize,
    /// The queues that may have them. The last one is next.
    queues: Vec<QueueId>,
    search: Option<HiddenRowSearch>,
    /// The steps of the search that found nothing, and that no check has forgiven yet.
    idle_steps: usize,
    /// The lanes of expiring queues that the search has found.
    known_lanes: BTreeSet<LaneKey>,
    /// The lanes to visit before the search continues.
    unvisited_lanes: Vec<LaneKey>,
    /// The start of the current [`RECLAIM_TIME`], and the bytes that were deleted in it.
    deleted_since: Option<Instant>,
    deleted_bytes: usize,
}

/// The position of the search for hidden rows.
#[derive(Debug)]
enum HiddenRowSearch {
    /// The next key of the lanes' members, whose head may be leased or wait for a retry.
    Lanes(Vec<u8>),
    /// The next of all rows, which may wait for a retry.
    Rows(Option<RowCursor>),
}

fn bytes_of_members(members: &[(Member, DeliveryJob)]) -> usize {
    members.iter().map(|(member, _)| member.size as usize).sum()
}

fn bytes_of_due(rows: &[(DueRow, DeliveryJob)]) -> usize {
    rows.iter().map(|(due, _)| due.bytes()).sum()
}

/// A row whose first claim follows the end of its delay, as in a lane, still has the time of its commit.
fn due_since_ms(DeliveryJob { row, envelope, target, .. }: &DeliveryJob) -> u64 {
    match target.policy.delay_ms {
        Some(delay_ms) if row.delay_end_ms().is_none() && row.replay.is_none() => {
            row.at_ms.max(delay_end_ms(delay_ms, row, envelope.received_at_ms))
        }
        Some(_) | None => row.at_ms,
    }
}

/// The number of rows up to and including the one that reaches `max_bytes`.
fn rows_up_to(dues: &[DueRow], max_bytes: usize) -> usize {
    let mut bytes = 0;
    for (index, due) in dues.iter().enumerate() {
        if bytes >= max_bytes {
            return index;
        }
        bytes += due.bytes();
    }
    dues.len()
}

impl DispatchState {
    /// Deletes a chunk of the rows that have been due for `expire_after_ms`. Returns whether more may follow.
    pub(super) async fn expire(&mut self, id: QueueId) -> Result<bool, KvError> {
        let now_ms = self.clock.now_ms();
        let Some(after_ms) = self.expiry_to_check(id, now_ms) else { return Ok(false) };

        let TakenRows { dues, tenants } = self.take_rows(id, CHUNK).await?;
        let mut ops = Ops::default();
        let mut jobs = self.load_jobs(id, dues, &mut ops).await?;

        // The rows that have not expired return to the queue, and the earliest of them sets the next check.
        let mut next_check_ms = now_ms.saturating_add(after_ms.min(EXPIRY_CHECK_MS));
        let retention_ms = self.clock.retention_ms();
        jobs.retain(|(due, job)| {
            let steps = due_since_ms(job).saturating_add(after_ms).div_ceil(EXPIRY_STEP_MS);
            let expires_ms = steps.saturating_mul(EXPIRY_STEP_MS);
            let left_ms = expires_ms.saturating_sub(retention_ms);
            if left_ms > 0 {
                next_check_ms = next_check_ms.min(now_ms.saturating_add(left_ms));
                self.pull.add(due.key);
            }
            left_ms == 0
        });
        self.drop_empty(id, &tenants, &mut ops);

        let has_expired = !jobs.is_empty();
        let expired = ExpiredRows { due: jobs, ..ExpiredRows::default() };
        self.delete_expired(id, expired, EXPIRED, ops).await?;
        if let Some(queue) = self.pull.by_id.get_mut(&id) {
            queue.next_expiry_ms = if has_expired { now_ms } else { next_check_ms };
        }
        Ok(has_expired)
    }

    /// Returns the queue's `expire_after_ms`, if a check is due and the consumers have had their time.
    fn expiry_to_check(&self, id: QueueId, now_ms: u64) -> Option<u64> {
        let queue = self.pull.by_id.get(&id)?;
        if now_ms < queue.next_expiry_ms {
            return None;
        }
        let after_ms = queue.policy.expire_after_ms?;
        let grace = Duration::from_millis(after_ms).min(EXPIRY_GRACE);
        (queue.open_since.elapsed() >= grace).then_some(after_ms)
    }

    /// Checks the disk, and plans the early expiry until the next check.
    pub(super) fn check_space(&mut self) {
        let state = self.args.store.state();
        let Some(room) = state.room else { return };
        let early = &mut self.early_expiry;
        if early.deleted_since.take_if(|since| since.elapsed() >= RECLAIM_TIME).is_some() {
            early.deleted_bytes = 0;
        }

        // Space is short below twice the amount at which a full node accepts hooks again. That leaves the store time to return
        // the space, and history loses rows only with less.
        let enough_bytes = state.limits.resume_free_bytes.saturating_mul(2);
        let lacking_bytes = enough_bytes.saturating_sub(state.limits.usable_bytes(&room));
        let lacking_bytes = usize::try_from(lacking_bytes).unwrap_or(usize::MAX);
        early.wanted_bytes = lacking_bytes.saturating_sub(early.deleted_bytes);

        let forgiven = if state.accepting { STEPS_PER_CHECK } else { STEPS_PER_CHECK * URGENCY };
        early.idle_steps = early.idle_steps.saturating_sub(forgiven);
        early.unvisited_lanes = early.known_lanes.iter().copied().collect();

        if early.wanted_bytes == 0 {
            early.queues = Vec::new();
            early.search = None;
            return;
        }
        let with_rows = self.pull.visible.keys().copied();
        self.early_expiry.queues = with_rows.filter(|id| self.expires(*id)).collect();
        self.plan_search();
    }

    /// Starts a search for hidden rows, unless one is in progress or has to wait. Ends it if no queue expires.
    fn plan_search(&mut self) {
        let early = &mut self.early_expiry;
        let mut expiring = self.pull.by_id.values().filter(|queue| queue.expires()).peekable();
        if expiring.peek().is_none() {
            early.search = None;
        } else if early.search.is_none() && early.idle_steps == 0 {
            let has_lanes = expiring.any(|queue| queue.target.source.lanes.any());
            early.search = Some(if has_lanes {
                HiddenRowSearch::Lanes(LaneMemberKey::all().start)
            } else {
                HiddenRowSearch::Rows(None)
            });
        }
    }

    /// Adds a queue that has a new message to the current early expiry.
    pub(super) fn add_to_early_expiry(&mut self, id: QueueId) {
        let early = &self.early_expiry;
        if early.wanted_bytes > 0 && self.expires(id) && !early.queues.contains(&id) {
            self.early_expiry.queues.push(id);
        }
    }

    fn expires(&self, id: QueueId) -> bool {
        self.pull.by_id.get(&id).is_some_and(|queue| queue.expires())
    }

    /// Returns the rows that wait behind the heads of these lanes, oldest first, up to about `max_bytes`.
    async fn load_members(
        &mut self,
        lanes: Vec<LaneKey>,
        max_bytes: usize,
    ) -> Result<Vec<(Member, DeliveryJob)>, KvError> {
        let store = self.writer.store();
        let mut members = Vec::new();
        let mut bytes = 0;
        for lane in lanes {
            if members.len() >= CHUNK.rows || bytes >= max_bytes {
                break;
            }
            let max_rows = CHUNK.rows - members.len();
            let page = store.scan(scan(Cf::Index, lane.members_from(Seq(0)), max_rows)).await?;
            for member in page.pairs.iter().filter_map(|(key, value)| Member::decode(key, value)) {
                if member.key.seq <= self.args.mark.get() && bytes < max_bytes {
                    bytes += member.size as usize;
                    members.push(member);
                }
            }
        }

        let dues = members.iter().map(|member| lanes::due(*member, 0)).collect();
        let rows = load(store, &mut self.claims.recent, dues).await?;
        let claimer = self.claimer(self.clock.now_ms());
        let rows = members.into_iter().zip(rows);
        Ok(rows.filter_map(|(member, loaded)| Some((member, claimer.job(loaded)?))).collect())
    }

    /// Takes one step of the early expiry, if space is short. Returns whether more may follow.
    pub(super) async fn expire_early(&mut self) -> Result<bool, KvError> {
        let early = &mut self.early_expiry;
        if early.wanted_bytes == 0 {
            return Ok(false);
        }

        // Each queue loses an equal part.
        let part = early.wanted_bytes.div_ceil(early.queues.len().max(1));
        let max_bytes = part.clamp(MIN_STEP_BYTES, CHUNK.bytes);
        let Some(id) = early.queues.pop() else { return self.expire_hidden(max_bytes).await };
        self.expire_oldest(id, max_bytes).await?;
        Ok(true)
    }

    /// Deletes the oldest messages of a queue. It then gets another turn, unless it is empty or small.
    async fn expire_oldest(&mut self, id: QueueId, max_bytes: usize) -> Result<(), KvError> {
        let max = RowsAndBytes { bytes: max_bytes, ..CHUNK };
        let TakenRows { dues, tenants } = self.take_rows(id, max).await?;
        let took_all = self.pull.visible.get(&id).is_none_or(|visible| visible.is_empty());
        let mut ops = Ops::default();
        let jobs = self.load_jobs(id, dues, &mut ops).await?;

        let job_bytes = bytes_of_due(&jobs);
        let lanes = jobs.iter().filter_map(|(_, job)| job.lane).collect();
        let members = self.load_members(lanes, max_bytes.saturating_sub(job_bytes)).await?;
        let bytes = job_bytes + bytes_of_members(&members);

        let is_small = took_all && members.len() < CHUNK.rows && bytes < SMALL_QUEUE_BYTES;
        if jobs.is_empty() || (is_small && self.args.store.state().accepting) {
            for (due, _) in &jobs {
                self.pull.add(due.key);
            }
            // `load_jobs` may have made rows due.
            return self.writer.apply(ops.finish()).await;
        }

        self.drop_empty(id, &tenants, &mut ops);
        let (_, first) = &jobs[0];
        self.count_early_expiry(first, bytes);
        self.delete_expired(id, ExpiredRows { due: jobs, members }, EXPIRED_EARLY, ops).await?;
        self.early_expiry.queues.insert(0, id);
        Ok(())
    }

    /// Visits a lane, or else takes a step of the search for hidden rows. Returns whether more may follow.
    async fn expire_hidden(&mut self, max_bytes: usize) -> Result<bool, KvError> {
        if let Some(lane) = self.early_expiry.unvisited_lanes.pop() {
            self.expire_lane(lane, max_bytes).await?;
            return Ok(true);
        }

        self.early_expiry.search = match self.early_expiry.search.take() {
            None => return Ok(false),
            Some(HiddenRowSearch::Lanes(start)) => Some(self.find_next_lane(start).await?),
            Some(HiddenRowSearch::Rows(cursor)) => {
                let next = self.expire_retries(cursor, max_bytes).await?;
                next.map(|next| HiddenRowSearch::Rows(Some(next)))
            }
        };
        Ok(true)
    }

    /// Adds the next lane that has members to those to visit, and returns the position after it.
    async fn find_next_lane(&mut self, start: Vec<u8>) -> Result<HiddenRowSearch, KvError> {
        // Two keys, because the first may be a sentinel.
        let range = start..LaneMemberKey::all().end;
        let page = self.writer.store().scan(scan(Cf::Index, range, 2)).await?;
        let Some(key) = non_sentinel_keys(&page.pairs).find_map(LaneMemberKey::decode) else {
            return Ok(HiddenRowSearch::Rows(None));
        };
        self.early_expiry.unvisited_lanes.push(key.of());
        Ok(HiddenRowSearch::Lanes(LaneMemberKey::of_lane(key.tenant, key.lane).end))
    }

    /// Deletes the oldest members of a lane, if its queue expires. Such a lane is visited again at every check.
    async fn expire_lane(&mut self, lane: LaneKey, max_bytes: usize) -> Result<(), KvError> {
        // A limit of one byte loads only the first member, which shows the lane's queue.
        let first = self.load_members(vec![lane], 1).await?;
        let queue = first.first().and_then(|(_, job)| job.target.queue);
        let Some(id) = queue.filter(|id| self.expires(*id)) else {
            self.early_expiry.known_lanes.remove(&lane);
            self.early_expiry.idle_steps += 1;
            return Ok(());
        };
        if self.early_expiry.known_lanes.len() < MAX_KNOWN_LANES {
            self.early_expiry.known_lanes.insert(lane);
        }

        let mut members = self.load_members(vec![lane], max_bytes).await?;
        members.retain(|(_, job)| job.target.queue == Some(id));
        let bytes = bytes_of_members(&members);

        let is_small = members.len() < CHUNK.rows && bytes < SMALL_QUEUE_BYTES;
        if (is_small && self.args.store.state().accepting) || members.is_empty() {
            if !self.early_expiry.known_lanes.contains(&lane) {
                self.early_expiry.idle_steps += 1;
            }
            return Ok(());
        }

        let (_, oldest) = &members[0];
        self.count_early_expiry(oldest, bytes);
        let expired = ExpiredRows { members, ..ExpiredRows::default() };
        self.delete_expired(id, expired, EXPIRED_EARLY, Ops::default()).await?;
        self.early_expiry.unvisited_lanes.push(lane);
        Ok(())
    }

    /// Deletes a chunk of the messages that wait for a retry, and returns the next cursor.
    async fn expire_retries(
        &mut self,
        cursor: Option<RowCursor>,
        max_bytes: usize,
    ) -> Result<Option<RowCursor>, KvError> {
        let expiring = self.pull.by_id.values().filter(|queue| queue.expires());
        let names = expiring.map(|queue| (queue.target.source.id.clone(), queue.target.id.clone()));
        let sinks = SelectedSinks::Expiring(names.collect());
        let chunk = self.find_waiting(sinks, None, cursor).await?;
        let mut dues: Vec<DueRow> =
            chunk.found.into_iter().filter_map(|found| found.retry).collect();

        let is_small = dues.len() < SMALL_QUEUE_ROWS
            && dues.iter().map(DueRow::bytes).sum::<usize>() < SMALL_QUEUE_BYTES;
        if dues.is_empty() || (is_small && self.args.store.state().accepting) {
            self.early_expiry.idle_steps += STEPS_PER_CHUNK;
            return Ok(chunk.next);
        }

        let rest = dues.split_off(rows_up_to(&dues, max_bytes));
        for (id, jobs) in self.load_by_expiring_queue(dues).await? {
            let (_, first) = &jobs[0];
            self.count_early_expiry(first, bytes_of_due(&jobs));
            let expired = ExpiredRows { due: jobs, ..ExpiredRows::default() };
            self.delete_expired(id, expired, EXPIRED_EARLY, Ops::default()).await?;
        }

        // The search continues with the rows that did not fit.
        Ok(match rest.first() {
            Some(due) => Some(RowCursor::over(due.key.seq..self.args.mark.get().plus(1))),
            None => chunk.next,
        })
    }

    /// Loads these rows, and returns those of expiring queues. No list is empty.
    async fn load_by_expiring_queue(
        &mut self,
        dues: Vec<DueRow>,
    ) -> Result<BTreeMap<QueueId, Vec<(DueRow, DeliveryJob)>>, KvError> {
        let mut by_queue = BTreeMap::<_, Vec<_>>::new();
        let rows = load(self.writer.store(), &mut self.claims.recent, dues.clone()).await?;
        for (due, loaded) in dues.into_iter().zip(rows) {
            if let Some(job) = self.claimer(self.clock.now_ms()).job(loaded)
                && let Some(id) = job.target.queue
                && self.expires(id)
            {
                by_queue.entry(id).or_default().push((due, job));
            }
        }
        Ok(by_queue)
    }

    /// Counts bytes that are about to be deleted. The first deletion in each [`RECLAIM_TIME`] is logged.
    fn count_early_expiry(&mut self, first: &DeliveryJob, bytes: usize) {
        let early = &mut self.early_expiry;
        if early.deleted_since.is_none() {
            warn!(source = %first.envelope.source_id, sink_id = %first.target.id, "disk space is short; deleting the oldest messages of the queues with expire_after_ms");
            early.deleted_since = Some(Instant::now());
        }
        early.wanted_bytes = early.wanted_bytes.saturating_sub(bytes);
        early.deleted_bytes = early.deleted_bytes.saturating_add(bytes);
    }

    /// Adds the deletion of these rows to `ops` and writes it, with their history and a loss of `loss_kind` for each.
    async fn delete_expired(
        &mut self,
        id: QueueId,
        expired: ExpiredRows,
        loss_kind: &str,
        mut ops: Ops,
    ) -> Result<(), KvError> {
        let end = End { ending: Ending::Expired, at_ms: self.clock.shown_ms(self.clock.now_ms()) };

        let mut deleted = Vec::new();
        let mut jobs = Vec::new();
        for (due, job) in expired.due {
            let marker = ops.purge_due(&due.key, due.value);
            deleted.push(DeletedRow { row: job.claimed.row(), marker, lane: job.lane });
            jobs.push(job);
        }
        for (member, job) in expired.members {
            let marker = ops.drop_member(member);
            deleted.push(DeletedRow { row: job.claimed.row(), marker, lane: None });
            jobs.push(job);
        }

        let mut losses = Losses::default();
        for job in jobs {
            if self.args.store.keeps_history {
                end.write(job.envelope.id, job.claimed.row(), ops.batch_mut());
            }
            debug!(source = %job.envelope.source_id, sink_id = %job.target.id, hook = %job.envelope.id, "a message expired undelivered");
            self.replays.deleted(job.row.replay.as_deref());
            let key = LossKey::new(&job.envelope.source_id, loss_kind, &job.target.id);
            losses.add(key, Loss::at(end.at_ms));
        }
        losses.write(self.writer.store(), ops.batch_mut())?;

        let rows = deleted.len() as u64;
        self.delete_waiting(deleted, ops).await?;
        if let Some(queue) = self.pull.by_id.get_mut(&id) {
            queue.expired += rows;
        }
        if rows > 0 {
            self.args.events.emit(&Event::Purged { state: "expired", rows });
        }
        Ok(())
    }
}
