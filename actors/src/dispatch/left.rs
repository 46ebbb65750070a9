//! Describes the due rows that a claim did not take. No I/O.

use std::collections::BTreeSet;

use super::due::TenantScan;
use super::held::Held;
use crate::model::ids::TenantOrd;

/// Due rows that were not claimed, classified by which rows must finish before they can be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Left {
    #[default]
    Nothing,
    /// Capacity ran out, so any finished row helps.
    ForWantOfRoom,
    /// These tenants are at their own limits, so only their own finished rows help significantly.
    OfTenants(BTreeSet<TenantOrd>),
}

impl Left {
    pub(super) fn behind(scans: &[TenantScan], held: &Held, has_room: bool) -> Self {
        let mut tenants = BTreeSet::new();
        for scan in scans.iter().filter(|scan| scan.has_more()) {
            if !has_room || held.of_tenant(scan.tenant).rows == 0 {
                return Self::ForWantOfRoom;
            }
            tenants.insert(scan.tenant);
        }
        if tenants.is_empty() { Self::Nothing } else { Self::OfTenants(tenants) }
    }

    pub(super) fn is_something(&self) -> bool {
        *self != Self::Nothing
    }

    /// Whether finishing a row of this tenant may allow more rows to be claimed.
    pub(super) fn waits_for(&self, tenant: TenantOrd) -> bool {
        match self {
            Self::Nothing => false,
            Self::ForWantOfRoom => true,
            Self::OfTenants(tenants) => tenants.contains(&tenant),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::Seq;
    use crate::model::ops::Claimed;

    #[test]
    fn what_is_left_to_tenants_that_hold_all_they_may_waits_for_theirs_and_what_found_no_room_for_any()
     {
        let (acme, blue) = (TenantOrd(1), TenantOrd(2));
        let left = |tenant| {
            let mut scan = TenantScan::new(tenant, 0, 0);
            scan.pass_over();
            scan
        };
        let mut held = Held::default();
        let claimed = Claimed { tenant: acme, seq: Seq(7), sink: 0, size: 1 };
        held.insert(&claimed);
        let of_acme = Left::behind(&[left(acme), TenantScan::new(blue, 0, 0)], &held, true);
        assert_eq!(of_acme, Left::OfTenants(BTreeSet::from([acme])));
        assert_eq!((of_acme.waits_for(acme), of_acme.waits_for(blue)), (true, false));
        // `blue` has no row in flight that could finish.
        assert_eq!(Left::behind(&[left(acme), left(blue)], &held, true), Left::ForWantOfRoom);
        assert_eq!(Left::behind(&[left(acme)], &held, false), Left::ForWantOfRoom);
        assert!(Left::ForWantOfRoom.waits_for(blue));
        let nothing = Left::behind(&[TenantScan::new(acme, 0, 0)], &held, false);
        assert_eq!((nothing.is_something(), nothing.waits_for(acme)), (false, false));
    }
}
