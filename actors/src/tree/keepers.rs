//! The children that store what the APIs manage: sources and routes.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::admin::Admin;
use crate::edge::RoutesSettings;
use crate::edge::route_store::{RouteStore, RouteStoreArgs};
use crate::edge::source_store::{SharedStore, SharedStoreArgs, SourceStore, SourceStoreArgs};
use crate::sources::StoreSetup;
use crate::supervision::{ChildSpec, Shutdown};

/// The time limit for the source store to apply its queued changes at a stop.
const STOP_SOURCE_STORE: Duration = Duration::from_secs(5);

/// The same limit for the route store.
const STOP_ROUTE_STORE: Duration = Duration::from_secs(5);

impl Tree {
    pub(super) fn source_store(&self, setup: &StoreSetup) -> ChildSpec {
        let args = SourceStoreArgs {
            configured: Arc::clone(&self.sources.configured),
            setup: setup.clone(),
            events: Arc::clone(&self.ports.events),
            store: self.handles.store.clone(),
            dispatch: self.handles.dispatch.clone(),
            handle: self.handles.sources.clone(),
        };
        let slot = self.handles.sources.slot().clone();
        let (id, shutdown) = ("source_store", Shutdown::Drain(STOP_SOURCE_STORE));
        let Some(setup) = self.handles.sources.shared().cloned() else {
            return ChildSpec::new(id, shutdown, &slot, move || (SourceStore, args.clone()));
        };
        let responder = Arc::new(Admin::new(self.handles.clone(), self.settings.clone(), ""));
        let args = SharedStoreArgs { local: args, setup, responder };
        ChildSpec::new(id, shutdown, &slot, move || (SharedStore, args.clone()))
    }

    pub(super) fn route_store(&self, settings: &RoutesSettings) -> ChildSpec {
        let args = RouteStoreArgs {
            settings: settings.clone(),
            clock: Arc::clone(&self.ports.clock),
            entropy: Arc::clone(&self.ports.entropy),
            store: self.handles.store.clone(),
            handle: self.handles.routes.clone(),
        };
        let slot = self.handles.routes.slot().clone();
        ChildSpec::new("route_store", Shutdown::Drain(STOP_ROUTE_STORE), &slot, move || {
            (RouteStore, args.clone())
        })
    }
}
