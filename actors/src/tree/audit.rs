//! The child that commits administrative changes.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::audit::{Audit, AuditArgs};
use crate::supervision::{ChildSpec, Shutdown};

/// The time limit for the audit trail to commit its queued changes at a stop.
const DRAIN_AUDIT: Duration = Duration::from_secs(5);

impl Tree {
    pub(super) fn audit(&self) -> ChildSpec {
        let args = AuditArgs {
            config: self.options.audit.clone(),
            instance: self.settings.instance.clone(),
            clock: Arc::clone(&self.ports.clock),
            entropy: Arc::clone(&self.ports.entropy),
            events: Arc::clone(&self.ports.events),
            handle: self.handles.audit.clone(),
        };
        let slot = self.handles.audit.slot().clone();
        ChildSpec::new("audit", Shutdown::Drain(DRAIN_AUDIT), &slot, move || (Audit, args.clone()))
    }
}
