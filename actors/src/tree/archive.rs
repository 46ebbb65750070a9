//! The children of the role `storage`.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::archive::Archive;
use crate::archive::catalogue_keeper::{CatalogueKeeper, CatalogueKeeperArgs};
use crate::archive::compactor::{Compactor, CompactorArgs};
use crate::supervision::{ChildSpec, Shutdown, Slot};

/// Both actors resume safely after a kill, so a restart of their supervisor does not wait long for a slow bucket.
const STOP: Shutdown = Shutdown::Stop(Duration::from_secs(1));

impl Tree {
    /// Returns the archive, if this node writes to it.
    pub(super) fn writable_archive(&self) -> Option<Archive> {
        self.handles.archive.archive().filter(|_| self.settings.roles.storage).cloned()
    }

    /// Lets a new store continue after its predecessor's seqs before `queue` starts.
    pub(super) fn after_predecessor(&self, queue: ChildSpec) -> ChildSpec {
        match self.writable_archive() {
            Some(archive) => queue.after(move || archive.clone().continue_after_predecessor()),
            None => queue,
        }
    }

    pub(super) fn archive_children(&self) -> Vec<ChildSpec> {
        // A drained store does not know which segments the current one still needs.
        let keeper = self.catalogue_keeper().filter(|_| !self.options.is_draining);
        self.compactor().into_iter().chain(keeper).collect()
    }

    pub(super) fn compactor(&self) -> Option<ChildSpec> {
        let args = CompactorArgs {
            archive: self.writable_archive()?,
            entropy: Arc::clone(&self.ports.entropy),
            events: Arc::clone(&self.ports.events),
            handle: self.handles.archive.clone(),
            stopping: self.handles.stopping.clone(),
        };
        let make = move || (Compactor, args.clone());
        Some(ChildSpec::new("compactor", STOP, self.handles.archive.slot(), make))
    }

    fn catalogue_keeper(&self) -> Option<ChildSpec> {
        let args = CatalogueKeeperArgs {
            archive: self.writable_archive()?,
            events: Arc::clone(&self.ports.events),
            compactor: self.handles.archive.clone(),
            stopping: self.handles.stopping.clone(),
        };
        let make = move || (CatalogueKeeper, args.clone());
        Some(ChildSpec::new("catalogue_keeper", STOP, &Slot::default(), make))
    }
}
