//! Ordering lanes: chooses the next row to attempt in each lane.
//!
//! A lane is *busy* while it has a *head*: its one row that is due or claimed. The rows waiting behind the head are its
//! *members*. The batch that ends a head also *promotes* the next member to head, which is attempted immediately. A head
//! that has to wait blocks only its own lane.
//!
//! A row that joins an idle lane is found through the lane's marker, or is reported by the Writer. Only synced rows are
//! promoted, and only this actor promotes, so a lane has at most one head after any crash.
//!
//! In the lane of a sink with `latest`, `state::superseding` checks the members before any of them is promoted.

use std::collections::{BTreeMap, BTreeSet};

use super::canary;
use super::claim::load::{RowClaimer, load};
use super::claim::recent::RecentRows;
use super::pull::queues::StoredQueues;
use super::rows::due::DueRow;
use super::rows::inflight::{InflightRows, SinkFlow};
use super::rows::job::DeliveryJob;
use super::rows::lane_index::{are_marked, first_member, heads_of, non_sentinel_keys};
use super::rows::outcome::SettledRow;
use super::rows::stored::next_page_start;
use crate::model::cf::Cf;
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{DueKey, DueKind, DueValue, LaneKey, LaneMarkerKey, LaneMemberKey};
use crate::model::ops::{LaneWas, Member, Ops};
use crate::ports::KvError;
use crate::queue::Joined;
use crate::store::{RowWriter, StoreHandle, scan};

/// Markers processed in one batch.
const PAGE: usize = 256;

/// Members read at a time by the sweep of all lanes.
const CHUNK: usize = 512;

/// The most lanes whose watermarks are remembered.
const MAX_WATERMARKS: usize = 16_384;

/// The next member of a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextMember {
    Member(Member),
    /// Its hook is not synced yet. The fsync will wake dispatch.
    Unsynced,
    Nothing,
}

/// The successors of the heads that end in a batch.
#[derive(Default)]
pub(crate) struct Successors {
    /// Successors claimed in the same batch.
    pub(crate) jobs: Vec<DeliveryJob>,
    /// Tenants that now have a due row.
    pub(crate) tenants: BTreeSet<TenantOrd>,
}

/// The inputs for promoting successors.
pub(crate) struct HandoverContext<'a> {
    pub(crate) claimer: RowClaimer<'a>,
    pub(crate) queues: &'a StoredQueues,
    pub(crate) mark: Seq,
    /// `dispatch.max_inflight_bytes`.
    pub(crate) max_bytes: usize,
    /// Whether a successor may be claimed and attempted immediately.
    pub(crate) may_claim: bool,
}

/// A lane whose head ends in a batch.
struct EndingHead {
    lane: LaneKey,
    /// The size of the head's hook.
    size: u32,
}

/// The member that follows an ending head.
struct Successor {
    member: Member,
    /// The size of that head's hook.
    head_size: u32,
}

/// The in-memory state of lanes. All of it is safe to lose.
pub(crate) struct OrderingLanes {
    /// For each lane, the seq below which it has only tombstones and no members. New hooks join at the end.
    watermarks: BTreeMap<LaneKey, Seq>,
    /// For each lane, the first seq that was not checked for newer hooks. Empty unless a sink has `latest`.
    unchecked_from: BTreeMap<LaneKey, Seq>,
    /// Lanes to check.
    waiting: BTreeSet<LaneKey>,
    /// Lanes whose first member was not synced at the last check.
    unsynced: BTreeSet<LaneKey>,
    /// The next key of the walk over the markers; `None` once it is complete.
    walk: Option<Vec<u8>>,
    /// Lanes whose markers were removed and have not been rechecked.
    removed: Vec<LaneKey>,
    /// The next key of the sweep of all lanes; `None` once it is complete.
    sweep: Option<Vec<u8>>,
}

impl OrderingLanes {
    pub(crate) fn new() -> Self {
        Self {
            watermarks: BTreeMap::new(),
            unchecked_from: BTreeMap::new(),
            waiting: BTreeSet::new(),
            unsynced: BTreeSet::new(),
            walk: None,
            removed: Vec::new(),
            sweep: None,
        }
    }

    /// Resets the state, and starts a sweep of all lanes.
    pub(crate) fn begin(&mut self) {
        *self = Self { sweep: Some(LaneMemberKey::all().start), ..Self::new() };
        self.begin_walk();
    }

    /// Starts a walk over all markers.
    fn begin_walk(&mut self) {
        self.walk = Some(LaneMarkerKey::all().start);
    }

    /// Queues lanes that may have members and no head.
    pub(crate) fn queue_check(&mut self, lanes: impl IntoIterator<Item = LaneKey>) {
        self.waiting.extend(lanes);
    }

    /// Records that replayed rows have rejoined these lanes, possibly below their watermarks.
    pub(crate) fn rejoined(&mut self, lanes: Vec<LaneKey>) {
        for lane in &lanes {
            self.watermarks.remove(lane);
            self.unchecked_from.remove(lane);
        }
        self.queue_check(lanes);
    }

    pub(crate) fn unchecked_from(&self, lane: LaneKey) -> Seq {
        self.unchecked_from.get(&lane).copied().unwrap_or(Seq(0))
    }

    /// Records that the lane's members before `next` were checked for newer hooks.
    pub(crate) fn checked_until(&mut self, lane: LaneKey, next: Seq) {
        if self.unchecked_from.len() >= MAX_WATERMARKS {
            self.unchecked_from.clear();
        }
        self.unchecked_from.insert(lane, next);
    }

    /// Whether there are lanes to check.
    pub(crate) fn has_more(&self) -> bool {
        self.walk.is_some() || !self.waiting.is_empty()
    }

    /// Queues the lanes that hooks have joined, and the unsynced lanes, which may be synced by now.
    pub(crate) fn joined(&mut self, joined: Joined) {
        self.waiting.extend(joined.lanes);
        self.waiting.append(&mut self.unsynced);
        if joined.lost {
            self.begin_walk();
        }
    }

    pub(crate) const fn is_sweeping(&self) -> bool {
        self.sweep.is_some()
    }

    /// Restores the markers of lanes that have members and no head, and returns whether it found any. A crash between
    /// removing a marker and rechecking its lane could otherwise leave the lane undiscoverable.
    ///
    /// With `checks_all`, busy lanes are checked too, because a member may supersede their head.
    pub(crate) async fn sweep(
        &mut self,
        writer: &mut RowWriter,
        checks_all: bool,
    ) -> Result<bool, KvError> {
        let Some(start) = self.sweep.clone() else { return Ok(false) };
        let range = start..LaneMemberKey::all().end;
        let page = writer.store().scan(scan(Cf::Index, range, CHUNK)).await?;
        let members = non_sentinel_keys(&page.pairs).filter_map(LaneMemberKey::decode);
        let mut lanes: Vec<LaneKey> = members.map(LaneMemberKey::of).collect();
        lanes.dedup();

        let heads = heads_of(writer.store(), &lanes).await?;
        let marked = are_marked(writer.store(), &lanes).await?;
        let mut ops = Ops::default();
        for ((lane, head), is_marked) in lanes.iter().zip(heads).zip(marked) {
            if head.is_none() && !is_marked {
                ops.mark_lane(*lane);
                self.waiting.insert(*lane);
            } else if checks_all {
                self.waiting.insert(*lane);
            }
        }
        let found = !ops.is_empty() || (checks_all && !lanes.is_empty());
        writer.apply(ops.finish()).await?;

        self.sweep = match (next_page_start(&page), lanes.as_slice()) {
            // Skip the rest of a lane that fills the page.
            (Some(_), [lane]) => Some(LaneMemberKey::of_lane(lane.tenant, lane.lane).end),
            (next, _) => next,
        };
        Ok(found)
    }

    /// Returns the next page of lanes to check. They stay queued until [`Self::promote`] has succeeded.
    pub(crate) async fn next_page(
        &mut self,
        writer: &mut RowWriter,
    ) -> Result<Vec<LaneKey>, KvError> {
        // Finish a recheck that an error has interrupted.
        self.recheck_removed(writer).await?;
        self.step_walk(writer.store()).await?;
        Ok(self.waiting.iter().take(PAGE).copied().collect())
    }

    /// Reads the next page of markers.
    async fn step_walk(&mut self, store: &StoreHandle) -> Result<(), KvError> {
        let Some(start) = self.walk.clone() else { return Ok(()) };
        let range = start..LaneMarkerKey::all().end;
        let page = store.scan(scan(Cf::Index, range, PAGE)).await?;
        let markers = non_sentinel_keys(&page.pairs).filter_map(LaneMarkerKey::decode);
        self.waiting.extend(markers.map(LaneMarkerKey::of));
        self.walk = next_page_start(&page);
        Ok(())
    }

    /// Promotes the first member of each of these lanes that is marked and idle, and removes the markers that are not needed.
    /// Returns the tenants that now have a due row.
    pub(crate) async fn promote(
        &mut self,
        writer: &mut RowWriter,
        lanes: &[LaneKey],
        now_ms: u64,
        mark: Seq,
    ) -> Result<BTreeSet<TenantOrd>, KvError> {
        let mut tenants = BTreeSet::new();
        if lanes.is_empty() {
            return Ok(tenants);
        }
        let heads = heads_of(writer.store(), lanes).await?;
        let marked = are_marked(writer.store(), lanes).await?;

        let mut ops = Ops::default();
        let mut empty = Vec::new();
        for ((lane, head), is_marked) in lanes.iter().zip(heads).zip(marked) {
            // A lane without a marker already has a head that covers the rows that joined. Removing the marker anyway could
            // remove that of a hook that joins concurrently.
            if !is_marked {
                continue;
            }

            let was = match head {
                Some(_) if canary::LANE_SKIPS_HEAD.is_on() => LaneWas::Busy,
                Some(_) => {
                    // The lane is checked again when its head ends.
                    ops.unmark_lane(*lane);
                    continue;
                }
                None => LaneWas::Idle,
            };
            match self.next_member_or_rescan(writer.store(), *lane, mark).await? {
                NextMember::Member(member) => {
                    ops.promote(member, was, now_ms);
                    tenants.insert(lane.tenant);
                }
                NextMember::Unsynced => {
                    self.unsynced.insert(*lane);
                }
                NextMember::Nothing => {
                    ops.unmark_lane(*lane);
                    empty.push(*lane);
                }
            }
        }

        // Record this before the write: a removal that fails may still have been applied.
        self.removed.extend(empty);
        writer.apply(ops.finish()).await?;
        self.recheck_removed(writer).await?;

        for lane in lanes {
            self.waiting.remove(lane);
        }
        Ok(tenants)
    }

    /// Rechecks the headless lanes whose markers were removed, because a concurrent commit may have added a member. If the
    /// commit came before the removal, the member is seen here; if after, its marker still exists.
    async fn recheck_removed(&mut self, writer: &mut RowWriter) -> Result<(), KvError> {
        if self.removed.is_empty() {
            return Ok(());
        }
        let mut ops = Ops::default();
        for lane in &self.removed {
            if first_member(writer.store(), *lane, Seq(0)).await?.is_some() {
                ops.mark_lane(*lane);
                self.unsynced.insert(*lane);
            }
        }
        writer.apply(ops.finish()).await?;
        self.removed.clear();
        Ok(())
    }

    /// Promotes the successors of the heads that end in the batch `ops`, within that batch.
    pub(crate) async fn hand_over(
        &mut self,
        store: &StoreHandle,
        recent: &mut RecentRows,
        ending: &[&SettledRow],
        inflight: &InflightRows,
        context: &HandoverContext<'_>,
        ops: &mut Ops,
    ) -> Result<Successors, KvError> {
        let mut promoted = Successors::default();
        let heads = still_heads(store, ending).await?;
        let successors = self.find_successors(store, heads, context.mark, ops).await?;
        if successors.is_empty() {
            return Ok(promoted);
        }

        let now_ms = context.claimer.now_ms;
        let dues = successors.iter().map(|successor| due(successor.member, now_ms)).collect();
        let rows = load(store, recent, dues).await?;

        let mut inflight_bytes = inflight.total().bytes;
        for (Successor { member, head_size }, loaded) in successors.into_iter().zip(rows) {
            // A later member may supersede this one, so the lane is left to its next check.
            if loaded.series_row(context.claimer.targets).is_some() {
                let lane = member.key.of();
                ops.end_lane(lane);
                ops.mark_lane(lane);
                self.waiting.insert(lane);
                promoted.tenants.insert(lane.tenant);
                continue;
            }

            // The successor replaces the ending head in the byte budget.
            let bytes_with_successor = inflight_bytes
                .saturating_sub(in_bytes(head_size))
                .saturating_add(in_bytes(member.size));
            let fits = member.size <= head_size || bytes_with_successor <= context.max_bytes;

            if context.may_claim
                && fits
                && let Some(job) = context.claimer.ready(loaded)
                && !would_overtake_overflow(&job, context.queues)
            {
                ops.promote_claimed(member, LaneWas::Busy);
                promoted.jobs.push(job);
                inflight_bytes = bytes_with_successor;
            } else {
                // A row that cannot be attempted now becomes due, and its claim handles the cause.
                ops.promote(member, LaneWas::Busy, now_ms);
                promoted.tenants.insert(member.key.tenant);
            }
        }
        Ok(promoted)
    }

    /// Returns the synced members that follow these heads. The other lanes become idle in `ops`.
    async fn find_successors(
        &mut self,
        store: &StoreHandle,
        heads: Vec<EndingHead>,
        mark: Seq,
        ops: &mut Ops,
    ) -> Result<Vec<Successor>, KvError> {
        let mut successors = Vec::new();
        for EndingHead { lane, size } in heads {
            match self.next_member(store, lane, mark).await? {
                NextMember::Member(member) => {
                    successors.push(Successor { member, head_size: size })
                }
                NextMember::Unsynced => {
                    ops.end_lane(lane);
                    ops.mark_lane(lane);
                    self.unsynced.insert(lane);
                }
                NextMember::Nothing => ops.end_lane(lane),
            }
        }
        Ok(successors)
    }

    /// Returns the next member of a lane, scanning from the lane's watermark.
    async fn next_member(
        &mut self,
        store: &StoreHandle,
        lane: LaneKey,
        mark: Seq,
    ) -> Result<NextMember, KvError> {
        let watermark = self.watermarks.get(&lane).copied().unwrap_or(Seq(0));
        let first = first_member(store, lane, watermark).await?;

        // Any future member has a seq above the synced mark.
        let watermark = first.map_or(mark.plus(1), |member| member.key.seq);
        if self.watermarks.len() >= MAX_WATERMARKS {
            self.watermarks.clear();
        }
        self.watermarks.insert(lane, watermark);

        Ok(match first {
            Some(member) if member.key.seq <= mark => NextMember::Member(member),
            Some(_) => NextMember::Unsynced,
            None => NextMember::Nothing,
        })
    }

    /// Like `next_member`, but scans the lane from its start before reporting it empty.
    async fn next_member_or_rescan(
        &mut self,
        store: &StoreHandle,
        lane: LaneKey,
        mark: Seq,
    ) -> Result<NextMember, KvError> {
        match self.next_member(store, lane, mark).await? {
            NextMember::Nothing => {
                self.watermarks.remove(&lane);
                self.next_member(store, lane, mark).await
            }
            next @ (NextMember::Member(_) | NextMember::Unsynced) => Ok(next),
        }
    }
}

/// The due row that a member becomes.
pub(super) fn due(member: Member, at_ms: u64) -> DueRow {
    let LaneMemberKey { tenant, lane: _, seq, sink } = member.key;
    DueRow {
        key: DueKey { tenant, at_ms, seq, sink },
        value: DueValue { size: member.size, kind: DueKind::LaneHeadFirst },
    }
}

/// Whether rows of the job's flow wait in their overflow queue. A busy lane must not keep the heads of other lanes there.
fn would_overtake_overflow(job: &DeliveryJob, queues: &StoredQueues) -> bool {
    queues.has_rows(SinkFlow { queue: job.overflow_queue(), tenant: job.claimed.tenant })
}

fn in_bytes(size: u32) -> usize {
    usize::try_from(size).unwrap_or(usize::MAX)
}

/// The lanes that these rows still head.
async fn still_heads(
    store: &StoreHandle,
    ending: &[&SettledRow],
) -> Result<Vec<EndingHead>, KvError> {
    let rows: Vec<_> =
        ending.iter().filter_map(|settled| Some((settled.lane?, settled.claimed))).collect();
    let lanes: Vec<LaneKey> = rows.iter().map(|(lane, _)| *lane).collect();
    let stored_heads = heads_of(store, &lanes).await?;

    let heads = rows
        .into_iter()
        .zip(stored_heads)
        .filter(|((_, claimed), stored_head)| *stored_head == Some(claimed.row()))
        .map(|((lane, claimed), _)| EndingHead { lane, size: claimed.size });
    Ok(heads.collect())
}
