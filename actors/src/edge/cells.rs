//! Rate-limit buckets by key, shared by every connection.
//!
//! A bucket is two atomics, one for hooks and one for bytes. A hook is charged to all of its buckets or to none. A
//! read-only check comes first, so a denial normally writes nothing. A thread that loses a race between the check and the
//! charge refunds what it has already taken.
//!
//! The number of buckets is bounded. A refilled bucket is equivalent to none, and is evicted when space is needed. If all
//! are in use, new keys share an overflow bucket.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use smallvec::SmallVec;

use crate::model::gcra::{self, Gcra};
use crate::model::rate_limit::Limits;
use crate::sync::atomic::{AtomicU64, Ordering};
use crate::sync::{Arc, Mutex, MutexGuard};

/// The number of independently locked maps.
const SHARDS: usize = 16;

/// The shard size from which refilled buckets are evicted.
const SWEEP_FROM: usize = 64;

/// The minimum time between two sweeps of a shard.
const SWEEP_EVERY_NS: u64 = 1_000_000_000;

const FNV_OFFSET_BASIS: usize = 0x811c_9dc5;
const FNV_PRIME: usize = 0x0100_0193;

/// One bucket of hooks and one of bytes. The caller supplies their limits.
#[derive(Debug, Default)]
pub(super) struct RateCell {
    hooks: AtomicU64,
    bytes: AtomicU64,
}

impl RateCell {
    fn is_idle(&self, now_ns: u64) -> bool {
        let is_full = |state: &AtomicU64| state.load(Ordering::Acquire) <= now_ns;
        is_full(&self.hooks) && is_full(&self.bytes)
    }

    pub(super) fn reset(&self) {
        self.hooks.store(0, Ordering::Release);
        self.bytes.store(0, Ordering::Release);
    }
}

/// The charge of one hook to one bucket.
struct BucketCharge<'a> {
    state: &'a AtomicU64,
    limit: Gcra,
    cost_ns: u64,
}

/// All charges of one hook, without an allocation.
type HookCharges<'a> = SmallVec<BucketCharge<'a>, MAX_CHARGES>;

/// Hooks and bytes of the node, a source, a tenant and a client.
const MAX_CHARGES: usize = 8;

impl BucketCharge<'_> {
    /// Returns the bucket's state after this charge, or the wait in nanoseconds. Changes nothing.
    fn check(&self, now_ns: u64) -> Result<u64, u64> {
        self.limit.take(self.state.load(Ordering::Acquire), now_ns, self.cost_ns)
    }

    /// Like [`Self::check`], and stores the new state.
    fn take(&self, now_ns: u64) -> Result<u64, u64> {
        loop {
            let before = self.state.load(Ordering::Acquire);
            let after = self.limit.take(before, now_ns, self.cost_ns)?;
            if self.swap(before, after) {
                return Ok(after);
            }
        }
    }

    /// Refunds the charge for which [`Self::take`] returned `taken`.
    fn give_back(&self, taken: u64, now_ns: u64) {
        loop {
            let before = self.state.load(Ordering::Acquire);
            let after = gcra::give_back(before, taken, now_ns, self.cost_ns);
            if self.swap(before, after) {
                return;
            }
        }
    }

    fn swap(&self, before: u64, after: u64) -> bool {
        self.state.compare_exchange(before, after, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

/// Charges one hook of `bytes` to each of `cells`, within its limits. `now_ns` is read again for a refund.
///
/// # Errors
/// A bucket has too little left, and none was charged. The error is the wait until all have enough, in nanoseconds.
pub(super) fn take_all<'a>(
    cells: impl IntoIterator<Item = (&'a RateCell, Limits)>,
    bytes: u64,
    now_ns: impl Fn() -> u64,
) -> Result<(), u64> {
    let charges = charges(cells, bytes);
    let now = now_ns();
    let longest_wait = charges.iter().filter_map(|charge| charge.check(now).err()).max();
    match longest_wait {
        Some(wait_ns) => Err(wait_ns),
        None => take_each(&charges, now, now_ns),
    }
}

fn charges<'a>(
    cells: impl IntoIterator<Item = (&'a RateCell, Limits)>,
    bytes: u64,
) -> HookCharges<'a> {
    let mut charges = HookCharges::new();
    for (cell, limits) in cells {
        if let Some(limit) = limits.hooks {
            charges.push(BucketCharge { state: &cell.hooks, limit, cost_ns: limit.one() });
        }
        if let Some(limit) = limits.bytes {
            // A source's own body limit can exceed the burst, and a 429 must not be permanent.
            let cost_ns = limit.many_within_burst(bytes);
            charges.push(BucketCharge { state: &cell.bytes, limit, cost_ns });
        }
    }
    charges
}

/// Runs after the check, so a denial here means that another thread won the race.
fn take_each(charges: &[BucketCharge<'_>], now: u64, now_ns: impl Fn() -> u64) -> Result<(), u64> {
    let mut taken: SmallVec<(&BucketCharge<'_>, u64), MAX_CHARGES> = SmallVec::new();
    for charge in charges {
        match charge.take(now) {
            Ok(after) => taken.push((charge, after)),
            Err(wait_ns) => {
                let later = now_ns();
                for (charge, after) in taken {
                    charge.give_back(after, later);
                }
                return Err(wait_ns);
            }
        }
    }
    Ok(())
}

#[derive(Debug, Default)]
struct CellShard {
    cells: BTreeMap<Box<[u8]>, Arc<RateCell>>,
    overflow: Arc<RateCell>,
    sweep_at_ns: u64,
}

/// A bounded map of buckets.
#[derive(Debug)]
pub(super) struct RateCells {
    shards: [Mutex<CellShard>; SHARDS],
    max_in_shard: usize,
}

impl RateCells {
    /// Holds at most `max` buckets, rounded up to a multiple of sixteen.
    pub(super) fn new(max: usize) -> Self {
        Self { shards: Default::default(), max_in_shard: max.div_ceil(SHARDS) }
    }

    /// Returns the bucket of `key`, or the shard's overflow bucket if the shard is full.
    pub(super) fn of(&self, key: &[u8], now_ns: u64) -> Arc<RateCell> {
        let mut shard = self.shard(key);
        if let Some(cell) = shard.cells.get(key) {
            return Arc::clone(cell);
        }

        // The key is new. Evict the refilled buckets first, if the shard is large and a sweep is due.
        let is_full = shard.cells.len() >= self.max_in_shard;
        if (is_full || shard.cells.len() >= SWEEP_FROM) && now_ns >= shard.sweep_at_ns {
            shard.sweep_at_ns = now_ns.saturating_add(SWEEP_EVERY_NS);
            // Any other holder got its reference under this lock, and may be about to charge the bucket.
            let is_used =
                |cell: &Arc<RateCell>| Arc::strong_count(cell) > 1 || !cell.is_idle(now_ns);
            shard.cells.retain(|_, cell| is_used(cell));
        }

        if shard.cells.len() >= self.max_in_shard {
            return Arc::clone(&shard.overflow);
        }
        let cell = Arc::<RateCell>::default();
        shard.cells.insert(key.into(), Arc::clone(&cell));
        cell
    }

    /// Refills the bucket of `key`.
    pub(super) fn reset(&self, key: &[u8]) {
        if let Some(cell) = self.shard(key).cells.get(key) {
            cell.reset();
        }
    }

    /// Refills the buckets whose keys match, and the overflow buckets.
    pub(super) fn reset_matching(&self, matches: impl Fn(&[u8]) -> bool) {
        for shard in self.shards.iter().map(lock) {
            shard.overflow.reset();
            shard.cells.iter().filter(|(key, _)| matches(key)).for_each(|(_, cell)| cell.reset());
        }
    }

    pub(super) fn len(&self) -> usize {
        let shard = |shard: &Mutex<CellShard>| lock(shard).cells.len();
        self.shards.iter().map(shard).sum()
    }

    fn shard(&self, key: &[u8]) -> MutexGuard<'_, CellShard> {
        // FNV-1a: names differ at their ends, and an attacker gains nothing by filling one shard.
        let mix = |hash: usize, byte: &u8| (hash ^ usize::from(*byte)).wrapping_mul(FNV_PRIME);
        let hash = key.iter().fold(FNV_OFFSET_BASIS, mix);
        let [first, ..] = &self.shards;
        lock(self.shards.get((hash >> 8) % SHARDS).unwrap_or(first))
    }
}

fn lock(shard: &Mutex<CellShard>) -> MutexGuard<'_, CellShard> {
    shard.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(all(test, feature = "shuttle"))]
#[path = "cells_interleavings.rs"]
mod interleavings;

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::model::gcra::Rate;

    const SECOND: u64 = 1_000_000_000;

    fn hooks(rate: u64, burst: u64) -> Limits {
        Limits { hooks: Gcra::of_ones(Rate::whole(rate).unwrap(), burst), bytes: None }
    }

    fn bytes(rate: u64, burst: u64) -> Limits {
        Limits { hooks: None, bytes: Gcra::of_many(Rate::whole(rate).unwrap(), burst) }
    }

    fn states(cell: &RateCell) -> (u64, u64) {
        (cell.hooks.load(Ordering::Acquire), cell.bytes.load(Ordering::Acquire))
    }

    #[test]
    fn a_denial_by_one_takes_from_none() {
        let (wide, narrow) = (RateCell::default(), RateCell::default());
        let take =
            |size: u64| take_all([(&wide, hooks(1, 10)), (&narrow, bytes(1, 10))], size, || SECOND);
        assert_eq!(take(8), Ok(()));
        let before = (states(&wide), states(&narrow));
        assert_eq!(before, ((2 * SECOND, 0), (0, 9 * SECOND)));
        assert_eq!(take(5), Err(3 * SECOND));
        assert_eq!((states(&wide), states(&narrow)), before);
    }

    #[test]
    fn the_longest_wait_is_told() {
        let cells: [RateCell; 3] = Default::default();
        let limits = [hooks(1, 1), hooks(10, 1), bytes(1, 4)];
        let take = || take_all(cells.iter().zip(limits), 4, || SECOND);
        assert_eq!((take(), take()), (Ok(()), Err(4 * SECOND)));
    }

    #[test]
    fn who_loses_the_last_of_one_gives_back_what_it_took_of_the_others() {
        let (wide, narrow) = (RateCell::default(), RateCell::default());
        let charges = charges([(&wide, hooks(1, 5)), (&narrow, hooks(1, 1))], 0);
        assert_eq!(take_each(&charges, SECOND, || SECOND), Ok(()));
        let before = (states(&wide), states(&narrow));
        assert_eq!(take_each(&charges, SECOND, || SECOND), Err(SECOND));
        assert_eq!((states(&wide), states(&narrow)), before);
    }

    #[test]
    fn no_limits_take_nothing() {
        let cell = RateCell::default();
        assert_eq!(take_all([(&cell, Limits::default())], u64::MAX, || SECOND), Ok(()));
        assert_eq!(states(&cell), (0, 0));
    }

    fn key(ix: u64) -> [u8; 8] {
        ix.to_be_bytes()
    }

    #[test]
    fn there_are_never_more_than_the_bound_and_who_finds_no_room_shares_one() {
        let cells = RateCells::new(64);
        let limit = hooks(1, 1);
        let mut denied = 0;
        for ix in 0..10_000 {
            let cell = cells.of(&key(ix), SECOND);
            denied += u64::from(take_all([(&*cell, limit)], 0, || SECOND).is_err());
        }
        assert_eq!(cells.len(), 64);
        // One hook passes per bucket, and one per overflow bucket.
        assert_eq!(denied, 10_000 - 64 - SHARDS as u64);
        // Later all buckets have refilled and can be evicted.
        for ix in 10_000..10_064 {
            let cell = cells.of(&key(ix), 60 * SECOND);
            assert_eq!(take_all([(&*cell, limit)], 0, || 60 * SECOND), Ok(()), "{ix}");
        }
        assert!(cells.len() <= 64);
    }

    #[test]
    fn buckets_that_are_full_again_are_dropped_and_those_in_use_are_not() {
        let cells = RateCells::new(SHARDS * SWEEP_FROM * 4);
        let used = cells.of(b"used", 0);
        take_all([(&*used, hooks(1, 100))], 0, || 100 * SECOND).unwrap();
        drop(used);
        let held = cells.of(b"held", 0);
        for ix in 0..(SHARDS * SWEEP_FROM * 2) as u64 {
            cells.of(&key(ix), 0);
        }
        let before = cells.len();
        // The next new key in each shard triggers its sweep.
        for ix in 0..SHARDS as u64 * 40 {
            cells.of(&key(1_000_000 + ix), 50 * SECOND);
        }
        assert!(cells.len() < before, "{} after {before}", cells.len());
        assert_eq!(states(&cells.of(b"used", 50 * SECOND)), (101 * SECOND, 0));
        assert!(Arc::ptr_eq(&held, &cells.of(b"held", 50 * SECOND)));
    }

    #[test]
    fn a_bucket_that_is_reset_is_full_and_its_neighbours_are_as_they_were() {
        let cells = RateCells::new(64);
        for name in [b"acme", b"blue"] {
            take_all([(&*cells.of(name, 0), hooks(1, 1))], 0, || SECOND).unwrap();
        }
        cells.reset(b"acme");
        cells.reset(b"nobody");
        let states = [b"acme", b"blue"].map(|name| states(&cells.of(name, 0)));
        assert_eq!(states, [(0, 0), (2 * SECOND, 0)]);
    }
}
