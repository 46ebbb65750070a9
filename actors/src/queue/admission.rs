//! Admission control for an unbounded mailbox: a hook acquires a permit before it is queued, and the permit travels with
//! it.
//!
//! Once a second tenant has appeared, each tenant may use only its share of the capacity that the others leave. The
//! capacity kept free for a new tenant therefore shrinks with every tenant, but never reaches zero.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use super::reply::Refusal;
use crate::sync::{Arc, Mutex, MutexGuard};

/// Hooks and their body bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct QueueLoad {
    records: usize,
    bytes: usize,
}

impl QueueLoad {
    /// Subtracts `other`, which is always part of `self`, so the result is never negative.
    fn without(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_sub(other.records),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    fn with_hook(self, bytes: usize) -> Self {
        Self { records: self.records + 1, bytes: self.bytes.saturating_add(bytes) }
    }

    fn fits_in(self, limit: Self) -> bool {
        self.records <= limit.records && self.bytes <= limit.bytes
    }

    fn percent(self, percent: u32) -> Self {
        let of = |whole: usize| {
            let share = whole as u128 * u128::from(percent) / 100;
            usize::try_from(share).unwrap_or(usize::MAX)
        };
        Self { records: of(self.records), bytes: of(self.bytes) }
    }
}

/// A tenant's name, shared by all of its permits.
type TenantName = std::sync::Arc<str>;

#[derive(Debug, Default)]
struct QueueUsage {
    all: QueueLoad,
    /// Only tenants that hold a permit.
    tenants: BTreeMap<TenantName, QueueLoad>,
    /// The first tenant seen. Until another appears, it may use the full capacity.
    first: Option<Box<str>>,
    /// A second tenant has appeared.
    is_shared: bool,
}

/// The capacity of one batcher partition, in records and in body bytes, buffered and in flight.
#[derive(Debug)]
pub struct Admission {
    max: QueueLoad,
    usage: Mutex<QueueUsage>,
}

/// Capacity for one hook, released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    admission: Arc<Admission>,
    tenant: TenantName,
    bytes: usize,
}

impl Admission {
    pub fn new(max_records: usize, max_bytes: usize) -> Arc<Self> {
        let max = QueueLoad { records: max_records, bytes: max_bytes };
        Arc::new(Self { max, usage: Mutex::default() })
    }

    /// Returns a permit for one hook of `bytes`, or fails immediately. The tenant may use `share_percent` of the capacity
    /// that the others leave. A hook larger than the byte limit is admitted if the partition is empty, and a tenant
    /// without permits may exceed its share with one hook: `http.max_body_bytes` has already bounded the body.
    ///
    /// # Errors
    /// `Overload` if the partition is full, `TenantOverload` if this tenant has used up its share.
    pub(crate) fn admit(
        self: &Arc<Self>,
        tenant: &str,
        bytes: usize,
        share_percent: u32,
    ) -> Result<Permit, Refusal> {
        let mut usage = self.usage();
        if !usage.is_shared {
            let first = usage.first.get_or_insert_with(|| tenant.into());
            usage.is_shared = first.as_ref() != tenant;
        }

        // The limits of the partition.
        let all = usage.all.with_hook(bytes);
        let is_alone = usage.all.records == 0;
        if all.records > self.max.records || !(is_alone || all.fits_in(self.max)) {
            return Err(Refusal::Overload);
        }

        // The share of the tenant.
        let (tenant, own) = match usage.tenants.get_key_value(tenant) {
            Some((name, load)) => (name.clone(), *load),
            None => (tenant.into(), QueueLoad::default()),
        };
        let of_others = usage.all.without(own);
        let share = self.max.without(of_others).percent(share_percent);
        if usage.is_shared && own.records > 0 && !own.with_hook(bytes).fits_in(share) {
            return Err(Refusal::TenantOverload);
        }

        usage.all = all;
        usage.tenants.insert(tenant.clone(), own.with_hook(bytes));
        drop(usage);
        Ok(Permit { admission: Arc::clone(self), tenant, bytes })
    }

    /// The number of admitted hooks that await a reply.
    pub fn records(&self) -> usize {
        self.usage().all.records
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.usage().all.bytes
    }

    /// The number of tenants that hold a permit.
    pub fn tenants(&self) -> usize {
        self.usage().tenants.len()
    }

    fn usage(&self) -> MutexGuard<'_, QueueUsage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let hook = QueueLoad::default().with_hook(self.bytes);
        let mut usage = self.admission.usage();
        usage.all = usage.all.without(hook);
        let Some(load) = usage.tenants.get_mut(&self.tenant) else { return };
        *load = load.without(hook);
        if load.records == 0 {
            usage.tenants.remove(&self.tenant);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Admits a hook of the only tenant.
    fn admit(room: &Arc<Admission>, bytes: usize) -> Option<Permit> {
        room.admit("acme", bytes, 50).ok()
    }

    #[test]
    fn a_full_queue_refuses_at_once_and_takes_again_when_room_is_given_back() {
        let room = Admission::new(2, 100);
        let first = admit(&room, 60);
        assert!(first.is_some());
        assert!(admit(&room, 41).is_none(), "too many bytes");
        let second = admit(&room, 40);
        assert!(second.is_some());
        assert!(admit(&room, 0).is_none(), "too many records");
        drop(first);
        assert!(admit(&room, 60).is_some());
        drop(second);
        assert_eq!((room.records(), room.bytes(), room.tenants()), (0, 0, 0));
    }

    #[test]
    fn a_hook_larger_than_the_bound_goes_alone() {
        let room = Admission::new(2, 100);
        let large = admit(&room, 500);
        assert!(large.is_some());
        assert!(admit(&room, 1).is_none());
    }

    fn refusal(admitted: Result<Permit, Refusal>) -> Option<Refusal> {
        admitted.err()
    }

    #[test]
    fn a_tenant_that_is_not_alone_gets_its_share_of_what_the_others_leave() {
        let room = Admission::new(10, 1_000);
        let other = room.admit("blue", 0, 50).unwrap();
        let mut permits: Vec<_> = (0..4).map(|_| room.admit("acme", 0, 50).unwrap()).collect();
        // Half of the nine that blue leaves.
        assert_eq!(refusal(room.admit("acme", 0, 50)), Some(Refusal::TenantOverload));
        permits.push(room.admit("acme", 0, 60).unwrap());
        assert_eq!(refusal(room.admit("acme", 0, 60)), Some(Refusal::TenantOverload));
        assert!(room.admit("blue", 0, 50).is_ok(), "the other is not touched by it");
        drop((permits.pop(), permits.pop()));
        assert!(room.admit("acme", 0, 50).is_ok());
        drop((other, permits));
        assert_eq!((room.records(), room.tenants()), (0, 0));
    }

    #[test]
    fn the_share_counts_in_bytes_too_and_one_hook_always_passes() {
        let room = Admission::new(10, 1_000);
        let _other = room.admit("blue", 200, 50).unwrap();
        let large = room.admit("acme", 700, 50).unwrap();
        assert_eq!(refusal(room.admit("acme", 1, 50)), Some(Refusal::TenantOverload));
        drop(large);
        let _small = room.admit("acme", 400, 50).unwrap();
        assert_eq!(refusal(room.admit("acme", 1, 50)), Some(Refusal::TenantOverload));
        assert_eq!(refusal(room.admit("cyan", 401, 50)), Some(Refusal::Overload));
    }

    #[test]
    fn whoever_is_alone_may_have_everything_until_somebody_else_asks() {
        let room = Admission::new(4, 100);
        let mut permits: Vec<_> = (0..4).map(|_| room.admit("acme", 0, 50).unwrap()).collect();
        assert_eq!(refusal(room.admit("acme", 0, 50)), Some(Refusal::Overload));
        assert_eq!(refusal(room.admit("blue", 0, 50)), Some(Refusal::Overload));
        permits.pop();
        assert_eq!(refusal(room.admit("acme", 0, 50)), Some(Refusal::TenantOverload));
        assert!(room.admit("blue", 0, 50).is_ok());
    }

    #[test]
    fn a_share_of_everything_is_no_bound() {
        let room = Admission::new(3, 100);
        let _blue = room.admit("blue", 0, 100).unwrap();
        let _held = [room.admit("acme", 0, 100).unwrap(), room.admit("acme", 0, 100).unwrap()];
        assert_eq!(refusal(room.admit("acme", 0, 100)), Some(Refusal::Overload));
    }

    proptest! {
        /// For any sequence of admits and releases, the limits hold, a new tenant is admitted, and no capacity leaks.
        #[test]
        fn no_tenant_takes_the_room_of_a_newcomer(
            steps in proptest::collection::vec((0_u8..4, 0_usize..40, any::<bool>()), 1..200),
            percent in 1_u32..=87,
        ) {
            let room = Admission::new(50, 1_000);
            drop((room.admit("a", 0, percent), room.admit("b", 0, percent)));
            let mut permits: Vec<Permit> = Vec::new();
            for (tenant, bytes, comes) in steps {
                let name = ["a", "b", "c", "d"][usize::from(tenant)];
                if comes || permits.is_empty() {
                    permits.extend(room.admit(name, bytes, percent));
                } else {
                    permits.swap_remove(bytes % permits.len());
                }
                prop_assert!(room.records() <= 50 && room.bytes() <= 1_000);
                prop_assert_eq!(room.records(), permits.len());
                prop_assert_eq!(room.bytes(), permits.iter().map(|permit| permit.bytes).sum::<usize>());
                let newcomer = room.admit("newcomer", 0, percent);
                prop_assert!(newcomer.is_ok(), "four tenants leave room for a fifth");
            }
            drop(permits);
            prop_assert_eq!((room.records(), room.bytes(), room.tenants()), (0, 0, 0));
        }
    }
}
