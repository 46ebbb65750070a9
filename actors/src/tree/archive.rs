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
    /// The archive, if this node writes to it.
    fn writable_archive(&self) -> Option<Archive> {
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
        let Some(archive) = self.writable_archive() else { return Vec::new() };
        let (handle, stopping) = (&self.handles.archive, &self.handles.stopping);
        let compactor = CompactorArgs {
            archive: archive.clone(),
            entropy: Arc::clone(&self.ports.entropy),
            events: Arc::clone(&self.ports.events),
            handle: handle.clone(),
            stopping: stopping.clone(),
        };
        let keeper = CatalogueKeeperArgs {
            archive,
            events: Arc::clone(&self.ports.events),
            compactor: handle.clone(),
            stopping: stopping.clone(),
        };
        vec![
            ChildSpec::new("compactor", STOP, handle.slot(), move || {
                (Compactor, compactor.clone())
            }),
            ChildSpec::new("catalogue_keeper", STOP, &Slot::default(), move || {
                (CatalogueKeeper, keeper.clone())
            }),
        ]
    }
}
