//! The child that completes a restore.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::restore::watcher::{Watcher, WatcherArgs};
use crate::supervision::{ChildSpec, Shutdown};

/// The time limit for the current batch. If the actor is killed, the next pass repeats it.
const STOP: Shutdown = Shutdown::Stop(Duration::from_secs(1));

impl Tree {
    pub(super) fn restore_watcher(&self) -> Option<ChildSpec> {
        let Self { ports, settings, options, handles, .. } = self;
        let args = WatcherArgs {
            instance: settings.instance.clone(),
            version: settings.value_version,
            clock: Arc::clone(&ports.clock),
            committer: handles.replay_committer(settings),
            sources: handles.sources.table().clone(),
            compactor: self.writable_archive().map(|_| handles.archive.clone()),
            audit: handles.audit.clone(),
            stopping: handles.stopping.clone(),
        };
        let make = move || (Watcher, args.clone());
        (options.backup.is_some() && !options.is_draining)
            .then(|| ChildSpec::new("restore_watcher", STOP, &handles.archive.search, make))
    }
}
