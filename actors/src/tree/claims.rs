//! The child that sweeps claim leases and packs.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::claim_check::ClaimStores;
use crate::claim_check::sweeper::{Sweeper, SweeperArgs};
use crate::supervision::{ChildSpec, Shutdown};

/// The sweeper is safe to kill.
const STOP: Shutdown = Shutdown::Stop(Duration::from_secs(1));

impl Tree {
    /// The claim stores, if this node has leases to end or packs to delete.
    pub(super) fn swept_stores(&self) -> Option<&ClaimStores> {
        let stores = self.handles.check_in.as_ref()?.stores();
        let is_swept = self.settings.roles.dispatch || stores.settings().retention_days.is_some();
        // A drained store does not know the leases of the current one.
        (is_swept && !self.options.is_draining).then_some(stores)
    }

    pub(super) fn claim_sweeper(&self) -> Option<ChildSpec> {
        let args = SweeperArgs {
            stores: self.swept_stores()?.clone(),
            clock: Arc::clone(&self.ports.clock),
            events: Arc::clone(&self.ports.events),
            store: self.handles.store.clone(),
        };
        let slot = self.handles.claim_sweeper.slot();
        Some(ChildSpec::new("claim_sweeper", STOP, slot, move || (Sweeper, args.clone())))
    }
}
