//! The entry of a hook: chooses what its ack waits for.

use std::sync::Arc;

use bytes::Bytes;

use super::{AckPath, Admitted, Ingest, KeysHandle, Outgoing, ReplyWait, RequestHead};
use crate::direct::DirectHandle;
use crate::dispatch::DispatchHandle;
use crate::queue::dual::IntakeHandle;
use crate::store::StoreHandle;

/// The actors that a request for a hook can reach.
#[derive(Clone)]
pub struct HookReceiver {
    pub(crate) ingest: Arc<Ingest>,
    pub(crate) store: StoreHandle,
    /// `None` without an intake log.
    pub(crate) intake: Option<IntakeHandle>,
    /// `None` unless the mode is direct.
    pub(crate) direct: Option<DirectHandle>,
    pub(crate) dispatch: DispatchHandle,
    pub(crate) keys: KeysHandle,
}

impl HookReceiver {
    /// Verifies a hook, makes it durable in the node's mode, and returns the response. For a source with `reply`, that may
    /// be the worker's.
    pub async fn receive(&self, admitted: Admitted, head: RequestHead, body: Bytes) -> Outgoing {
        let path = if let Some(direct) = &self.direct {
            AckPath::Sinks(direct)
        } else if let Some(intake) = &self.intake {
            AckPath::StoreAndLog(intake, &self.store)
        } else {
            AckPath::Store
        };

        if let Some(hook) = head.delivered_hook(&admitted)
            && let Some(rejection) =
                Box::pin(self.ingest.reject_loop(path, &self.dispatch, &admitted, hook)).await
        {
            return rejection;
        }

        let mut reply = ReplyWait::new(&self.dispatch, self.ingest.sources.tallies());
        let usual =
            self.ingest.finish_on(path, Some(&self.keys), &mut reply, admitted, head, body).await;
        reply.respond(usual).await
    }
}
