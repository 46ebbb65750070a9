//! The ordering lanes that hooks have joined since Dispatch last promoted.
//!
//! The lane markers in the store record the same and survive a crash, but scanning them steps over every deleted marker.
//! So Dispatch scans them only at its start and when lanes were lost here.

use std::collections::BTreeSet;

use crate::model::keys::LaneKey;

/// Lanes kept while Dispatch has no capacity to claim.
const MAX: usize = 65_536;

/// The lanes that were joined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Joined {
    pub lanes: BTreeSet<LaneKey>,
    /// Unknown lanes were joined too: the markers have to be scanned.
    pub lost: bool,
}

/// Collected by Dispatch from [`super::Synced`] messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct JoinedLanes {
    joined: Joined,
}

impl JoinedLanes {
    pub(crate) fn add(&mut self, lanes: impl IntoIterator<Item = LaneKey>) {
        self.joined.lanes.extend(lanes);
        if self.joined.lost || self.joined.lanes.len() > MAX {
            self.lose();
        }
    }

    /// Records that unknown lanes were joined.
    pub(crate) fn lose(&mut self) {
        self.joined = Joined { lanes: BTreeSet::new(), lost: true };
    }

    /// Everything since the last call.
    pub(crate) fn take(&mut self) -> Joined {
        std::mem::take(&mut self.joined)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::TenantOrd;

    fn lane(lane: usize) -> LaneKey {
        LaneKey { tenant: TenantOrd(1), lane: u128::try_from(lane).unwrap() }
    }

    #[test]
    fn each_lane_is_told_once_until_it_is_taken() {
        let mut joined = JoinedLanes::default();
        joined.add([lane(2), lane(1)]);
        joined.add([lane(2)]);
        joined.add([]);
        let taken = Joined { lanes: BTreeSet::from([lane(1), lane(2)]), lost: false };
        assert_eq!(joined.take(), taken);
        assert_eq!(joined.take(), Joined::default());
    }

    #[test]
    fn more_than_can_be_remembered_are_lost_and_that_is_told() {
        let mut joined = JoinedLanes::default();
        joined.add((0..MAX).map(lane));
        assert_eq!(joined.take().lanes.len(), MAX);
        joined.add((0..=MAX).map(lane));
        joined.add([lane(7)]);
        assert_eq!(joined.take(), Joined { lanes: BTreeSet::new(), lost: true });
        joined.add([lane(7)]);
        assert_eq!(joined.take().lanes, BTreeSet::from([lane(7)]));
    }
}
