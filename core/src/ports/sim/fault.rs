//! Faults of the simulated disk, and their duration.

use crate::model::failure::FailureClass;
use crate::ports::Lane;

/// The operation that a fault or a delay applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SimOp {
    Open,
    /// The synced write of a small file next to the database.
    Probe,
    Apply,
    Sync,
    /// `get`, `multi_get`, `scan` and `stats`.
    Read,
}

/// The effect that a failing call has. All of these occur on real disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The call had no effect.
    Nothing,
    /// An apply reached the log but is not visible to readers. The change appears after a reopen.
    Logged,
    /// The call took full effect, but returned an error.
    Landed,
    /// The kernel marked the unwritten pages clean. Until a reopen, later syncs succeed but make nothing durable.
    PagesDropped,
    /// The data that the sync covers is durable, but the kernel marked the following unwritten page clean. Until a reopen,
    /// nothing appended later survives a power loss.
    LandedThenDropped,
    /// Only the oldest `kept` unsynced batches were written. The kernel marked the other pages clean, and evicts them before
    /// the next open.
    PagesLost { kept: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lasts {
    Times(u32),
    UntilReopened,
    UntilHealed,
}

/// A fault to inject. By default it triggers once, at the next call.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    pub(super) op: SimOp,
    pub(super) class: FailureClass,
    pub(super) effect: Effect,
    pub(super) lane: Option<Lane>,
    pub(super) skip: u32,
    pub(super) lasts: Lasts,
}

impl Fault {
    /// `op` fails without effect.
    pub fn refuse(op: SimOp, class: FailureClass) -> Self {
        Self { op, class, effect: Effect::Nothing, lane: None, skip: 0, lasts: Lasts::Times(1) }
    }

    /// The batch reaches the log but is not visible to readers. It appears after a reopen, and a power loss may lose it.
    pub fn apply_logged_unseen(class: FailureClass) -> Self {
        Self { effect: Effect::Logged, ..Self::refuse(SimOp::Apply, class) }
    }

    /// The batch takes full effect, but the call returns an error.
    pub fn apply_landed(class: FailureClass) -> Self {
        Self { effect: Effect::Landed, ..Self::refuse(SimOp::Apply, class) }
    }

    /// The log becomes durable, but the sync returns an error.
    pub fn sync_landed(class: FailureClass) -> Self {
        Self { effect: Effect::Landed, ..Self::refuse(SimOp::Sync, class) }
    }

    /// The log is not written, and the kernel marks its pages clean. Every later sync succeeds but makes nothing durable,
    /// until a reopen writes the recovered data to new files.
    pub fn sync_drops_pages(class: FailureClass) -> Self {
        Self { effect: Effect::PagesDropped, ..Self::refuse(SimOp::Sync, class) }
    }

    /// The data that the sync covers is durable, but the log has a hole after it. Later syncs succeed, but nothing that
    /// they cover survives a power loss, until a reopen writes the recovered data to new files.
    pub fn sync_lands_and_drops_what_follows(class: FailureClass) -> Self {
        Self { effect: Effect::LandedThenDropped, ..Self::refuse(SimOp::Sync, class) }
    }

    /// Like `sync_drops_pages`, but the pages are also evicted. The unsynced batches stay readable in this open, and the next
    /// open recovers none of them, nor any later batch.
    pub fn sync_loses_pages(class: FailureClass) -> Self {
        Self::sync_loses_pages_keeping(class, 0)
    }

    /// Like `sync_loses_pages`, but the oldest `batches` unsynced batches were written.
    pub fn sync_loses_pages_keeping(class: FailureClass, batches: u64) -> Self {
        Self { effect: Effect::PagesLost { kept: batches }, ..Self::refuse(SimOp::Sync, class) }
    }

    /// Skips `calls` calls first: `after(2)` fails the third.
    #[must_use]
    pub fn after(self, calls: u32) -> Self {
        Self { skip: calls, ..self }
    }

    /// Fails `calls` consecutive calls.
    #[must_use]
    pub fn times(self, calls: u32) -> Self {
        Self { lasts: Lasts::Times(calls), ..self }
    }

    /// Fails every call until the database is reopened: a latched write error.
    #[must_use]
    pub fn until_reopened(self) -> Self {
        Self { lasts: Lasts::UntilReopened, ..self }
    }

    /// Fails every call until `SimDisk::heal`.
    #[must_use]
    pub fn until_healed(self) -> Self {
        Self { lasts: Lasts::UntilHealed, ..self }
    }

    /// Restricts the fault to the applies of one lane.
    #[must_use]
    pub fn on(self, lane: Lane) -> Self {
        Self { lane: Some(lane), ..self }
    }
}

/// The active faults.
#[derive(Debug, Default)]
pub(super) struct Faults {
    active: Vec<Fault>,
}

impl Faults {
    pub(super) fn add(&mut self, fault: Fault) {
        self.active.push(fault);
    }

    pub(super) fn heal(&mut self) {
        self.active.clear();
    }

    pub(super) fn reopened(&mut self) {
        self.active.retain(|fault| fault.lasts != Lasts::UntilReopened);
    }

    /// Returns the fault that this call triggers, if any: the earliest injected one that is due.
    pub(super) fn hit(&mut self, op: SimOp, lane: Option<Lane>) -> Option<(FailureClass, Effect)> {
        let mut hit = None;
        for fault in &mut self.active {
            let concerns_it = fault.op == op && (fault.lane.is_none() || fault.lane == lane);
            if !concerns_it || fault.lasts == Lasts::Times(0) {
                continue;
            }
            if fault.skip > 0 {
                fault.skip -= 1;
                continue;
            }
            if hit.is_none() {
                hit = Some((fault.class, fault.effect));
                if let Lasts::Times(left) = &mut fault.lasts {
                    *left -= 1;
                }
            }
        }
        self.active.retain(|fault| fault.lasts != Lasts::Times(0));
        hit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_SPACE: Option<(FailureClass, Effect)> = Some((FailureClass::NoSpace, Effect::Nothing));

    #[test]
    fn a_fault_hits_the_calls_it_was_made_for_and_no_other() {
        let mut faults = Faults::default();
        faults.add(Fault::refuse(SimOp::Apply, FailureClass::NoSpace).after(1).times(2));
        let hits: Vec<_> = (0..4).map(|_| faults.hit(SimOp::Apply, None)).collect();
        assert_eq!(hits, [None, NO_SPACE, NO_SPACE, None]);
        assert_eq!(faults.hit(SimOp::Sync, None), None);
    }

    #[test]
    fn a_lasting_fault_ends_with_what_ends_it() {
        let mut faults = Faults::default();
        faults.add(Fault::refuse(SimOp::Sync, FailureClass::NoSpace).until_reopened());
        faults.add(Fault::refuse(SimOp::Probe, FailureClass::NoSpace).until_healed());
        assert_eq!(faults.hit(SimOp::Sync, None), NO_SPACE);
        faults.reopened();
        assert_eq!(faults.hit(SimOp::Sync, None), None);
        assert_eq!(faults.hit(SimOp::Probe, None), NO_SPACE);
        faults.heal();
        assert_eq!(faults.hit(SimOp::Probe, None), None);
    }

    #[test]
    fn a_lane_has_faults_of_its_own() {
        let mut faults = Faults::default();
        faults.add(Fault::refuse(SimOp::Apply, FailureClass::NoSpace).on(Lane::Commit));
        assert_eq!(faults.hit(SimOp::Apply, Some(Lane::Background)), None);
        assert_eq!(faults.hit(SimOp::Apply, Some(Lane::Commit)), NO_SPACE);
    }
}
