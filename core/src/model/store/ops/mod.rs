//! Builders for every change to the queue's rows. Each writes the row, its index keys, its active marker and the counter
//! deltas in one batch. No other code writes those rows or can change a counter.
//!
//! Deltas are summed, so a group of hooks costs one merge operand per tenant and field however many hooks it has.
//! `size` is always the bytes of the stored hook value. A pending row has exactly one of a due key, a claimed key and a
//! lane member key.

use std::collections::{BTreeMap, BTreeSet};

use super::batch::Batch;
use super::cf::Cf;
use super::counters::{self, Field};
use super::ids::{Seq, TenantOrd};
use super::keys::{
    ActiveKey, ClaimedKey, ClearedKey, CounterKey, DeliveryKey, DueKey, DueKind, DueValue, LaneKey,
    LaneMemberKey, SizeValue,
};

mod claims;
mod commit;
mod dedupe;
mod dispatch;
mod erase;
mod lanes;
mod migrate;
mod purge;
mod reclaim;
mod replay;
mod restore;
mod route;

pub use commit::{FencedHook, FencedRow, NewHook, NewRow, STORE_FORMAT, stored_size};
pub use lanes::{LaneWas, Member};
pub use migrate::RowPlace;
pub use route::{UNROUTED_SINK, is_unrouted};

type Deltas = [i64; Field::COUNT];

/// A batch under construction.
#[derive(Debug, Default)]
pub struct Ops {
    batch: Batch,
    /// Counter deltas per tenant. The node's deltas are their sum.
    deltas: BTreeMap<TenantOrd, Deltas>,
    /// Active markers this batch has already put.
    marked_active: BTreeSet<ActiveKey>,
    /// Lane markers this batch has already put.
    marked_lanes: BTreeSet<LaneKey>,
    /// Cleared markers, deferred until the batch is finished. Most hooks are deleted in the batch that clears their last
    /// obligation, and their markers are then never written.
    cleared: BTreeSet<ClearedKey>,
}

/// A row claimed by dispatch. The builders also use it for any other row, with its tenant and size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claimed {
    pub tenant: TenantOrd,
    pub seq: Seq,
    pub sink: u16,
    /// Bytes of the stored hook value.
    pub size: u32,
}

impl Claimed {
    pub const fn new(key: ClaimedKey, size: SizeValue) -> Self {
        Self { tenant: key.tenant, seq: key.seq, sink: key.sink, size: size.0 }
    }

    pub const fn key(&self) -> ClaimedKey {
        ClaimedKey { tenant: self.tenant, seq: self.seq, sink: self.sink }
    }

    pub const fn row(&self) -> DeliveryKey {
        DeliveryKey { seq: self.seq, sink: self.sink }
    }

    const fn due(&self, at_ms: u64) -> DueKey {
        DueKey { tenant: self.tenant, at_ms, seq: self.seq, sink: self.sink }
    }

    const fn member(&self, lane: u128) -> LaneMemberKey {
        LaneMemberKey { tenant: self.tenant, lane, seq: self.seq, sink: self.sink }
    }
}

impl Ops {
    /// Preallocates for `ops` changes whose keys and small values total `bytes`.
    pub fn with_capacity(ops: usize, bytes: usize) -> Self {
        Self { batch: Batch::with_capacity(ops, bytes), ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.batch.is_empty()
    }

    /// Bytes of the keys and values written so far.
    pub fn bytes(&self) -> usize {
        self.batch.bytes()
    }

    /// Returns the batch, for uncounted rows that must be written atomically with it, such as a catalogue row.
    pub fn batch_mut(&mut self) -> &mut Batch {
        &mut self.batch
    }

    /// Returns the batch, with one merge operand per changed field for each tenant and for the node.
    pub fn finish(self) -> Batch {
        let Self { mut batch, deltas, marked_active: _, marked_lanes: _, cleared } = self;
        for marker in cleared {
            batch.put(Cf::Index, &marker.encode(), &[]);
        }

        merge_deltas(&mut batch, TenantOrd::NODE, &sum_of(deltas.values()));
        for (tenant, deltas) in &deltas {
            merge_deltas(&mut batch, *tenant, deltas);
        }
        batch
    }

    /// Adds each amount in `changes` to the tenant's counter of that field.
    fn count(&mut self, tenant: TenantOrd, changes: &[(Field, i64)]) {
        debug_assert_ne!(
            tenant,
            TenantOrd::NODE,
            "the node's counters are sums and must not be changed directly"
        );
        let deltas = self.deltas.entry(tenant).or_default();
        for (field, by) in changes {
            if let Some(delta) = deltas.get_mut(field.index()) {
                *delta = delta.saturating_add(*by);
            }
        }
    }

    /// Updates the counters for due keys that were added (`by` > 0) or removed (`by` < 0).
    fn count_due(&mut self, tenant: TenantOrd, kind: DueKind, by: i64) {
        match kind {
            DueKind::First | DueKind::LaneHeadFirst => self.count(tenant, &[(Field::Pending, by)]),
            DueKind::Retry => self.count(tenant, &[(Field::Scheduled, by)]),
            DueKind::LaneHeadRetry => {
                self.count(tenant, &[(Field::Scheduled, by), (Field::LanesBlocked, by)]);
            }
        }
    }

    /// Puts a due key and its active marker. The caller updates the counters.
    fn put_due(&mut self, key: &DueKey, value: DueValue) {
        self.batch.put(Cf::Index, &key.encode(), &value.encode());
        self.mark_active(key.active());
    }

    /// Puts a lane member key and its lane's marker. The caller updates the counters.
    fn put_member(&mut self, key: LaneMemberKey, size: u32) {
        self.batch.put(Cf::Index, &key.encode(), &SizeValue(size).encode());
        self.mark_lane(key.of());
    }

    /// Puts a claimed key. The caller updates the counters.
    fn put_claimed(&mut self, claimed: &Claimed) {
        self.batch.put(Cf::Index, &claimed.key().encode(), &SizeValue(claimed.size).encode());
    }

    /// Indexes and counts a pending row: it joins its `lane` if it has one, and is otherwise due at `at_ms`, as `kind`. The
    /// caller writes the row and counts its bytes.
    fn enqueue(&mut self, row: &Claimed, lane: Option<u128>, at_ms: u64, kind: DueKind) {
        if let Some(lane) = lane {
            self.put_member(row.member(lane), row.size);
            self.count(row.tenant, &[(Field::LaneMembers, 1)]);
        } else {
            self.put_due(&row.due(at_ms), DueValue { size: row.size, kind });
            self.count_due(row.tenant, kind, 1);
        }
    }

    /// Puts the marker of a second in which the tenant has a row due, at most once per batch.
    ///
    /// Dispatch also calls this if a commit added a row while dispatch was removing the marker.
    pub fn mark_active(&mut self, active: ActiveKey) {
        if self.marked_active.insert(active) {
            self.batch.put(Cf::Index, &active.encode(), &[]);
        }
    }

    /// Removes the marker of a past second in which the tenant has nothing due. A concurrent commit may add a row: check
    /// again after the write, and call [`Ops::mark_active`] if it did.
    pub fn unmark_active(&mut self, active: ActiveKey) {
        self.marked_active.remove(&active);
        self.batch.delete(Cf::Index, &active.encode());
    }
}

/// Adds up the deltas of all tenants, field by field.
fn sum_of<'a>(tenants: impl Iterator<Item = &'a Deltas>) -> Deltas {
    let mut sums: Deltas = [0; Field::COUNT];
    for deltas in tenants {
        for (sum, delta) in sums.iter_mut().zip(deltas) {
            *sum = sum.saturating_add(*delta);
        }
    }
    sums
}

/// Adds a merge operand for each counter of `tenant` that changes.
fn merge_deltas(batch: &mut Batch, tenant: TenantOrd, deltas: &Deltas) {
    for (field, &delta) in Field::ALL.into_iter().zip(deltas) {
        if delta != 0 {
            let key = CounterKey { tenant, field }.encode();
            batch.merge(Cf::Counters, &key, &counters::operand(delta));
        }
    }
}

#[cfg(test)]
mod sequences_tests;
#[cfg(test)]
mod tests;
