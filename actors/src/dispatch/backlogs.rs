//! Tenants that have more due than they were given. Pure.
//!
//! They are remembered from claim to claim, so they do not wait for the walk over the markers, and nobody waits for a walk
//! over theirs.
//!
//! A backlog *rests* while the breaker of every sink its tenant has is open. Parking a row clears the way for those behind
//! it. Where all of these would be parked too nothing is gained, and a million rows written anew at every opening of a
//! breaker would take a core and the log from everybody else. What comes later is parked as it comes. After a rest
//! one page is claimed, for the probe, and no more until that has ended: all of it would be parked if it fails.

use std::collections::BTreeMap;

use crate::model::ids::TenantOrd;
use crate::model::keys::ActiveKey;

/// A backlog that rests. Times are Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rest {
    /// When its first row is due.
    pub(super) oldest_ms: u64,
    /// The last second whose rows belong to it.
    pub(super) last_second: u64,
    /// When the first of the sinks may be tried again.
    pub(super) until_ms: u64,
}

/// By tenant. All of it can be lost: the markers stay.
#[derive(Debug, Default)]
pub(super) struct Backlogs {
    /// The second in which the next claim goes on.
    moving: BTreeMap<TenantOrd, u64>,
    resting: BTreeMap<TenantOrd, Rest>,
    /// Of a backlog that rests or has rested, the keys of all sinks it can be for.
    sinks: BTreeMap<TenantOrd, Vec<usize>>,
}

impl Backlogs {
    /// Where the next claim goes on.
    pub(super) fn moving(&self) -> impl Iterator<Item = ActiveKey> {
        self.moving.iter().map(|(&tenant, &second)| ActiveKey { second, tenant })
    }

    /// Each claim tells anew who has more.
    pub(super) fn forget_moving(&mut self) {
        let Self { moving, resting, sinks } = self;
        sinks.retain(|tenant, _| moving.contains_key(tenant) || resting.contains_key(tenant));
        moving.clear();
    }

    pub(super) fn go_on_at(&mut self, marker: ActiveKey) {
        self.moving.insert(marker.tenant, marker.second);
    }

    /// Lets a backlog rest, together with what of its tenant does already.
    pub(super) fn rest(&mut self, tenant: TenantOrd, rest: Rest, sinks: Vec<usize>) {
        self.sinks.insert(tenant, sinks);
        let known = self.resting.entry(tenant).or_insert(rest);
        *known = Rest { oldest_ms: known.oldest_ms.min(rest.oldest_ms), ..rest };
    }

    pub(super) fn sinks(&self, tenant: TenantOrd) -> Option<&[usize]> {
        self.sinks.get(&tenant).map(Vec::as_slice)
    }

    pub(super) fn forget_sinks(&mut self) {
        self.sinks.clear();
    }

    /// Ends the rests that are over by then. Answers whose.
    pub(super) fn end_rests(&mut self, now_ms: u64) -> Vec<TenantOrd> {
        let mut ended = Vec::new();
        for (tenant, rest) in self.resting.extract_if(.., |_, rest| rest.until_ms <= now_ms) {
            self.moving.insert(tenant, rest.oldest_ms / 1_000);
            ended.push(tenant);
        }
        ended
    }

    /// Whether the rows of a marker rest.
    pub(super) fn is_resting(&self, marker: &ActiveKey) -> bool {
        self.resting.get(&marker.tenant).is_some_and(|rest| marker.second <= rest.last_second)
    }

    /// Whether the rows of a marker are come to without it.
    pub(super) fn covers(&self, marker: &ActiveKey) -> bool {
        match self.resting.get(&marker.tenant) {
            Some(rest) => marker.second <= rest.last_second,
            None => self.moving.get(&marker.tenant).is_some_and(|from| *from <= marker.second),
        }
    }

    pub(super) fn rests(&self) -> impl ExactSizeIterator<Item = &Rest> {
        self.resting.values()
    }
}
