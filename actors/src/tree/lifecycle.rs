//! The child that publishes lifecycle events.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::lifecycle::{Publisher, PublisherArgs};
use crate::supervision::{ChildSpec, Shutdown};

/// The time limit for a write of the cursor. The event in flight is sent again after the next start.
const STOP: Shutdown = Shutdown::Stop(Duration::from_secs(1));

impl Tree {
    pub(super) fn publisher(&self) -> Option<ChildSpec> {
        let Self { ports, settings, handles, .. } = self;
        let args = PublisherArgs {
            sinks: self.options.lifecycle.clone()?,
            instance: settings.instance.clone(),
            retry: settings.dispatch.retry.into(),
            attempt_timeout: Duration::from_millis(settings.dispatch.attempt_timeout_ms),
            entropy: Arc::clone(&ports.entropy),
            events: Arc::clone(&ports.events),
            store: handles.store.clone(),
            audit: handles.audit.clone(),
            handle: handles.lifecycle.clone(),
        };
        let slot = handles.lifecycle.slot();
        Some(ChildSpec::new("lifecycle", STOP, slot, move || (Publisher, args.clone())))
    }
}
