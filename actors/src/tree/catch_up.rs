//! The child `catch_up` of `services`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use super::Tree;
use crate::catch_up::{CatchUp, CatchUpArgs, IsReady};
use crate::health::ReadyReader;
use crate::supervision::{ChildSpec, Shutdown};

/// If the actor is killed, its successor repeats the listing.
const STOP: Shutdown = Shutdown::Stop(Duration::from_secs(1));

impl Tree {
    pub(super) fn catch_up(&self) -> Option<ChildSpec> {
        let Self { ports, settings, options, addresses, .. } = self;
        // A drain accepts no hooks.
        if !settings.roles.edge || !self.is_serving() {
            return None;
        }

        let args = CatchUpArgs {
            setup: options.catch_up.clone()?,
            clock: Arc::clone(&ports.clock),
            store: addresses.store.clone(),
            sources: addresses.sources.table().clone(),
            fleet: addresses.fleet.clone(),
            is_ready: is_ready(self.ready_reader()),
            handle: addresses.catch_up.clone(),
        };
        let make = move || (CatchUp, args.clone());
        Some(ChildSpec::new("catch_up", STOP, &addresses.catch_up.slot, make))
    }
}

/// `/ready` does not check the listeners, which start after `services`.
fn is_ready(reader: ReadyReader) -> IsReady {
    Arc::new(move || {
        let reader = reader.clone();
        let report = reader.board.report();
        let listens =
            report.iter().any(|child| &*child.id == "front" && child.state.as_str() == "running");
        async move { listens && reader.read().await.is_ready() }.boxed()
    })
}
