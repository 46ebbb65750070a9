//! Floors: the due time at which each tenant's scan starts. No I/O.
//!
//! The range below a floor is full of tombstones, which cost a scan as much as live rows do.

use std::collections::BTreeMap;

use super::due::TenantScan;
use crate::model::ids::TenantOrd;

/// A retry can raise a floor past the timestamp of a commit in progress, by about this much. It is also the interval
/// between look-backs for such rows, because each look-back steps over the tombstones of every row delivered in that time.
/// A row that appears even later is found through its marker.
const LATE_MS: u64 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Floor {
    /// No row due before this time was left.
    reached_ms: u64,
    /// The time of the last look-back for rows that appeared below the floor.
    looked_back_ms: u64,
    /// Whether the floor has been above the Writer's timestamps since then. Those never decrease, so otherwise no row can
    /// have appeared below it.
    was_ahead: bool,
}

impl Floor {
    fn looks_back(self, now_ms: u64) -> bool {
        self.was_ahead && now_ms.saturating_sub(self.looked_back_ms) >= LATE_MS
    }

    fn start_ms(self, now_ms: u64) -> u64 {
        if self.looks_back(now_ms) {
            self.reached_ms.min(self.looked_back_ms).saturating_sub(LATE_MS)
        } else {
            self.reached_ms
        }
    }
}

/// The floors, by tenant. Safe to lose.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Floors(BTreeMap<TenantOrd, Floor>);

impl Floors {
    /// Starts a scan of a tenant whose oldest marker is for `second`.
    pub(super) fn scan(&self, tenant: TenantOrd, second: u64, now_ms: u64) -> TenantScan {
        match self.0.get(&tenant) {
            Some(floor) => TenantScan::new(tenant, floor.start_ms(now_ms), floor.reached_ms),
            None => {
                let begins_ms = second.saturating_mul(1_000);
                TenantScan::new(tenant, begins_ms, begins_ms)
            }
        }
    }

    /// Raises the floors after a claim at `now_ms`, whose scans saw the Writer's rows up to `stamp_ms`.
    pub(super) fn raise(&mut self, scans: &[TenantScan], now_ms: u64, stamp_ms: u64) {
        for scan in scans.iter().filter(|scan| scan.has_looked()) {
            let known = self.0.get(&scan.tenant).copied();
            let owed = known.filter(|floor| floor.was_ahead && !floor.looks_back(now_ms));
            let looked_back_ms = owed.map_or(now_ms, |floor| floor.looked_back_ms);
            // Also move past the rows that were claimed without a scan.
            let reached_ms = scan.reached_ms(stamp_ms.min(now_ms));
            let was_ahead = owed.is_some() || reached_ms > stamp_ms;
            self.0.insert(scan.tenant, Floor { reached_ms, looked_back_ms, was_ahead });
        }
    }

    /// Drops a tenant's floor, so that its next scan starts at its marker.
    pub(super) fn forget(&mut self, tenant: TenantOrd) {
        self.0.remove(&tenant);
    }

    /// Records that a row due at `due_ms` was written or found.
    pub(super) fn lower(&mut self, tenant: TenantOrd, due_ms: u64) {
        if let Some(floor) = self.0.get_mut(&tenant) {
            floor.reached_ms = floor.reached_ms.min(due_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_that_was_written_below_a_tenants_floor_lowers_it_and_nobody_elses() {
        let (acme, blue) = (TenantOrd(1), TenantOrd(2));
        let floor = |reached_ms| Floor { reached_ms, looked_back_ms: 9_000, was_ahead: false };
        let mut floors = Floors(BTreeMap::from([(acme, floor(9_000)), (blue, floor(9_000))]));
        floors.lower(acme, 12_000);
        assert_eq!(floors.0, BTreeMap::from([(acme, floor(9_000)), (blue, floor(9_000))]));
        floors.lower(acme, 7_000);
        assert_eq!(floors.0, BTreeMap::from([(acme, floor(7_000)), (blue, floor(9_000))]));
    }

    #[test]
    fn a_scan_reaches_the_last_commit_it_knows_of_unless_it_has_left_something() {
        let mut scan = TenantScan::new(TenantOrd(1), 900, 1_000);
        assert_eq!([800, 1_500].map(|applied_ms| scan.reached_ms(applied_ms)), [1_000, 1_500]);
        scan.pass_over();
        assert_eq!(scan.reached_ms(1_500), 1_000);
    }

    /// This holds regardless of the claims in between, and of how far they raise the floor.
    #[test]
    fn a_row_that_shows_up_late_is_looked_for_soon_after() {
        let mut floor = Floor { reached_ms: 1_000, looked_back_ms: 1_000, was_ahead: true };
        let mut looks = Vec::new();
        for now_ms in (1_003..2_000).step_by(3) {
            looks.push((now_ms, floor.start_ms(now_ms)));
            if floor.looks_back(now_ms) {
                floor.looked_back_ms = now_ms;
            }
            floor.reached_ms = now_ms - 1;
        }
        for shown_ms in 1_001..1_900 {
            let dated_ms = shown_ms - LATE_MS;
            let found =
                looks.iter().find(|(now_ms, from_ms)| *now_ms >= shown_ms && *from_ms <= dated_ms);
            let (found_ms, _) = found.unwrap();
            assert!(found_ms - shown_ms <= LATE_MS + 3, "{shown_ms}: {found_ms}");
        }
        // Few scans look back that far.
        let back = looks.iter().filter(|(now_ms, from_ms)| now_ms - from_ms >= LATE_MS).count();
        assert!(back * 10 < looks.len(), "{back} of {}", looks.len());
    }
}
