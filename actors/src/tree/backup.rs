//! The children that exist when backups are enabled.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::backup::CheckpointSource;
use crate::backup::actor::{Backup, BackupArgs};
use crate::backup::verifier::{BackupVerifier, BackupVerifierArgs};
use crate::store::Schedule;
use crate::supervision::{ChildSpec, Shutdown, Slot};

/// Added to `backup.final_timeout_ms`, so that Backup can report a timeout itself.
const STOP_MARGIN: Duration = Duration::from_secs(10);

const STOP_VERIFIER: Shutdown = Shutdown::Stop(Duration::from_secs(1));

impl Tree {
    pub(super) fn backup_children(&self) -> Vec<ChildSpec> {
        let handles = &self.handles;
        let Some(settings) = handles.backup.settings().filter(|_| !self.options.is_draining) else {
            return Vec::new();
        };
        let args = BackupArgs {
            settings: settings.clone(),
            source: CheckpointSource {
                store: handles.store.clone(),
                ledger: handles.ledger.clone(),
                quarantine: handles.quarantine.clone(),
            },
            writer: self.backup_writer.clone(),
            archive_node: self.writable_archive().map(|archive| archive.config().node.clone()),
            clock: Arc::clone(&self.ports.clock),
            entropy: Arc::clone(&self.ports.entropy),
            events: Arc::clone(&self.ports.events),
            handle: handles.backup.clone(),
            stopping: handles.stopping.clone(),
        };
        let stop = Shutdown::Stop(settings.final_timeout + STOP_MARGIN);
        let backup =
            ChildSpec::new("backup", stop, handles.backup.slot(), move || (Backup, args.clone()));
        let verifier = settings.verify_interval.map(|interval| {
            let (mut backup, stopping) = (handles.backup.clone(), handles.stopping.clone());
            backup.verify_schedule =
                Some(Schedule::new("backup_verify", &handles.store, &self.ports.clock));
            let args = BackupVerifierArgs { interval, backup, stopping };
            let make = move || (BackupVerifier, args.clone());
            ChildSpec::new("backup_verifier", STOP_VERIFIER, &Slot::default(), make)
        });
        [backup].into_iter().chain(verifier).collect()
    }
}
