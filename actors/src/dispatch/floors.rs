//! Where each tenant's due rows begin. Pure.
//!
//! The range below is full of deleted keys, which cost a scan as much as rows do.

use std::collections::BTreeMap;

use super::due::TenantScan;
use crate::model::ids::TenantOrd;

/// A retry can take a floor past the stamp of a commit that is under way, for about so long. So long is also the time
/// between two looks for such rows: all that was due in it and is delivered is stepped over by each. One that was later
/// still is found by its marker.
const LATE_MS: u64 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Floor {
    /// Nothing that was due before was left.
    reached_ms: u64,
    /// When rows were last looked for that had shown up below.
    looked_back_ms: u64,
    /// Whether it has been above the Writer's stamps since. These never go back: else nothing can have shown up below.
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

/// By tenant. All of it can be lost.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Floors(BTreeMap<TenantOrd, Floor>);

impl Floors {
    /// A look at a tenant's rows, the oldest of whose markers is of this second.
    pub(super) fn scan(&self, tenant: TenantOrd, second: u64, now_ms: u64) -> TenantScan {
        match self.0.get(&tenant) {
            Some(floor) => TenantScan::new(tenant, floor.start_ms(now_ms), floor.reached_ms),
            None => {
                let begins_ms = second.saturating_mul(1_000);
                TenantScan::new(tenant, begins_ms, begins_ms)
            }
        }
    }

    /// After the scans of a claim made at `now_ms`, which saw the Writer's rows up to `stamp_ms`.
    pub(super) fn raise(&mut self, scans: &[TenantScan], now_ms: u64, stamp_ms: u64) {
        for scan in scans.iter().filter(|scan| scan.has_looked()) {
            let known = self.0.get(&scan.tenant).copied();
            let owed = known.filter(|floor| floor.was_ahead && !floor.looks_back(now_ms));
            let looked_back_ms = owed.map_or(now_ms, |floor| floor.looked_back_ms);
            // Past the rows that were claimed without a scan too.
            let reached_ms = scan.reached_ms(stamp_ms.min(now_ms));
            let was_ahead = owed.is_some() || reached_ms > stamp_ms;
            self.0.insert(scan.tenant, Floor { reached_ms, looked_back_ms, was_ahead });
        }
    }

    /// The next look at a tenant begins at its marker.
    pub(super) fn forget(&mut self, tenant: TenantOrd) {
        self.0.remove(&tenant);
    }

    /// A row of a tenant was written or found that is due then.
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

    /// Whatever claims are made in between, and however far they reach.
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
        // And few looks go back so far.
        let back = looks.iter().filter(|(now_ms, from_ms)| now_ms - from_ms >= LATE_MS).count();
        assert!(back * 10 < looks.len(), "{back} of {}", looks.len());
    }
}
