//! What a program or an adapter gets of a running node.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use crate::admin::Admin;
use crate::edge::{Admitted, HookReceiver, Ingest, Outgoing, RequestHead};
use crate::health::HealthReader;
use crate::monitor::ReportChannels;

/// The ways into a node. They stay valid across the restarts of its actors. Give an actor only the part that it uses.
#[derive(Clone)]
pub struct Handles {
    pub ingest: Arc<Ingest>,
    pub receiver: HookReceiver,
    pub health: HealthReader,
    /// The facts that only an adapter can add to the health.
    pub reports: ReportChannels,
    /// Its changes are recorded as made by `system`. See [`Admin::on_behalf_of`].
    pub admin: Admin,
    /// Set before the tree is stopped, so that an actor can distinguish a stop from a restart.
    pub stopping: watch::Receiver<bool>,
}

impl Handles {
    /// Verifies a hook, makes it durable in the node's mode, and returns the response. For a source with `reply`, that may
    /// be the worker's.
    pub async fn receive(&self, admitted: Admitted, head: RequestHead, body: Bytes) -> Outgoing {
        self.receiver.receive(admitted, head, body).await
    }
}
