//! The child that erases tenants.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::erase::{Eraser, EraserArgs};
use crate::supervision::{ChildSpec, Shutdown};

/// The time limit for the current write. If the actor is killed, its successor repeats the stage.
const STOP: Shutdown = Shutdown::Stop(Duration::from_secs(1));

impl Tree {
    pub(super) fn eraser(&self) -> ChildSpec {
        let (handles, settings, roles) = (&self.handles, &self.settings, self.settings.roles);
        let args = EraserArgs {
            ingest: settings.ingest.clone(),
            attempt_timeout: Duration::from_millis(settings.dispatch.attempt_timeout_ms),
            clock: Arc::clone(&self.ports.clock),
            events: Arc::clone(&self.ports.events),
            store: handles.store.clone(),
            mark: handles.mark.clone(),
            writer: handles.writer.clone(),
            audit: handles.audit.clone(),
            backup: handles.backup.clone(),
            is_draining: self.options.is_draining,
            sources: self.sources.store.is_some().then(|| handles.sources.clone()),
            routes: (roles.edge && settings.routes.is_some()).then(|| handles.routes.clone()),
            limits: roles.edge.then(|| handles.limits.clone()),
            quarantine: roles.edge.then(|| handles.quarantine.clone()),
            direct: handles.direct.clone(),
            dispatch: roles.dispatch.then(|| handles.dispatch.clone()),
            replays: roles.dispatch.then(|| handles.replays.clone()),
            compactor: self.writable_archive().map(|_| handles.archive.clone()),
            check_in: handles.check_in.clone(),
            claim_sweeper: self.swept_stores().map(|_| handles.claim_sweeper.clone()),
            stopping: handles.stopping.clone(),
            handle: handles.erases.clone(),
        };
        ChildSpec::new("eraser", STOP, handles.erases.slot(), move || (Eraser, args.clone()))
    }
}
