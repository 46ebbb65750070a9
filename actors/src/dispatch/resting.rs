//! Backlogs that are left where they are, because the breaker of every sink their tenant has is open. Pure.
//!
//! Parking a row clears the way for those behind it. Where all of these would be parked too nothing is gained, and a
//! million rows written anew at every opening of a breaker would take a core and the log from everybody else. What comes
//! later is parked as it comes: left due, it would add a marker a second for every claim to walk past.

use std::collections::BTreeMap;

use crate::model::ids::TenantOrd;
use crate::model::keys::ActiveKey;

/// One tenant's backlog. Times are Unix milliseconds.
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
pub(super) struct Resting(BTreeMap<TenantOrd, Rest>);

impl Resting {
    /// Lets a backlog rest, together with what of its tenant does already.
    pub(super) fn add(&mut self, tenant: TenantOrd, rest: Rest) {
        let known = self.0.entry(tenant).or_insert(rest);
        *known = Rest { oldest_ms: known.oldest_ms.min(rest.oldest_ms), ..rest };
    }

    /// Ends the rests that are over by then. Answers the first marker of each.
    pub(super) fn end(&mut self, now_ms: u64) -> Vec<ActiveKey> {
        let over = self.0.extract_if(.., |_, rest| rest.until_ms <= now_ms);
        over.map(|(tenant, rest)| ActiveKey::at(rest.oldest_ms, tenant)).collect()
    }

    /// Whether the rows of a marker rest.
    pub(super) fn holds(&self, marker: &ActiveKey) -> bool {
        self.0.get(&marker.tenant).is_some_and(|rest| marker.second <= rest.last_second)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Rest> {
        self.0.values()
    }
}
