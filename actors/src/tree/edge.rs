//! The services of the role `edge`: rate limits and the quarantine pen.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::edge::quarantine::{Quarantine, QuarantineArgs};
use crate::edge::rate_limiter::{RateLimiter, RateLimiterArgs};
use crate::supervision::{ChildSpec, Shutdown};
use crate::upkeep::quarantine_reaper::{QuarantineReaper, QuarantineReaperArgs};

/// The time limit for the rate limiter to write its latest changes.
const STOP_LIMITS: Duration = Duration::from_secs(5);

/// The time limit for the quarantine to write its buffered hooks. If a hook's outcome is still unknown then, its connection
/// is closed without a response.
const DRAIN_QUARANTINE: Duration = Duration::from_secs(5);

/// The time limit for the quarantine reaper to finish its current chunk.
const STOP_REAPER: Duration = Duration::from_secs(5);

impl Tree {
    pub(super) fn rate_limiter(&self) -> ChildSpec {
        let args = RateLimiterArgs {
            events: Arc::clone(&self.ports.events),
            store: self.handles.store.clone(),
            handle: self.handles.limits.clone(),
        };
        let slot = self.handles.limits.slot().clone();
        ChildSpec::new("rate_limiter", Shutdown::Drain(STOP_LIMITS), &slot, move || {
            (RateLimiter, args.clone())
        })
    }

    pub(super) fn quarantine(&self) -> ChildSpec {
        let args = QuarantineArgs {
            config: self.settings.store.clone(),
            store: self.handles.store.clone(),
            handle: self.handles.quarantine.clone(),
        };
        let slot = self.handles.quarantine.slot().clone();
        ChildSpec::new("quarantine", Shutdown::Drain(DRAIN_QUARANTINE), &slot, move || {
            (Quarantine, args.clone())
        })
    }

    pub(super) fn quarantine_reaper(&self) -> ChildSpec {
        let args = QuarantineReaperArgs {
            retention_days: self.settings.quarantine.retention_days,
            clock: Arc::clone(&self.ports.clock),
            events: Arc::clone(&self.ports.events),
            quarantine: self.handles.quarantine.on_behalf_of(&self.handles.audit),
        };
        let slot = self.handles.reaper.clone();
        ChildSpec::new("quarantine_reaper", Shutdown::Stop(STOP_REAPER), &slot, move || {
            (QuarantineReaper, args.clone())
        })
    }
}
