//! The child that enforces the limits of the dead-letter queue.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::supervision::{ChildSpec, Shutdown, Slot};
use crate::upkeep::dlq_reaper::{DlqReaper, DlqReaperArgs};

/// The reaper is safe to kill, so a stop does not wait long for a slow bucket.
const STOP: Shutdown = Shutdown::Stop(Duration::from_secs(1));

impl Tree {
    pub(super) fn dlq_reaper(&self) -> ChildSpec {
        let args = DlqReaperArgs {
            config: self.options.dlq.clone(),
            archives: self.settings.roles.storage && self.handles.archive.archive().is_some(),
            clock: Arc::clone(&self.ports.clock),
            evictor: self.handles.evictor(),
            handle: self.handles.dlq.clone(),
        };
        ChildSpec::new("dlq_reaper", STOP, &Slot::default(), move || (DlqReaper, args.clone()))
    }
}
