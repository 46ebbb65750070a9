//! The listener of the pull port.
//!
//! * **Owns:** its connections; the listening socket outlives it.
//! * **Talks to:** dispatch, which owns the queues and their leases.
//! * **Supervised by:** `front`, one_for_one: it returns 503 while the core is down.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::ports::{Clock, Cpu};
use ankusa_actors::supervision::{ChildSpec, Crash, Shutdown, Slot, told_to_crash};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;

use super::PullActors;
use super::queues::Queues;
use super::{PullPort, PullService};
use crate::config::Config;
use crate::front::http::listener::{Acceptor, Server, Terms};
use crate::telemetry::metrics::Metrics;

/// Time that requests in progress get at a stop. The messages of a response that is cut off return when their leases end.
const DRAIN: Duration = Duration::from_secs(2);

const STOP: Shutdown = Shutdown::Stop(Duration::from_secs(7));

#[derive(Clone)]
pub(crate) struct PullServer {
    pub(crate) socket: Arc<TcpListener>,
    pub(crate) terms: Terms,
    /// The active configuration, which has the tokens.
    pub(crate) config: watch::Receiver<Arc<Config>>,
    pub(crate) actors: PullActors,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) cpu: Arc<dyn Cpu>,
    pub(crate) metrics: Arc<Metrics>,
}

impl PullServer {
    pub(crate) fn child(self) -> ChildSpec {
        ChildSpec::new("pull", STOP, &Slot::default(), move || (self.clone(), ()))
    }
}

pub(crate) enum PullServerMsg {
    /// Panic, for a drill.
    Crash,
}

impl Crash for PullServerMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

pub(crate) struct PullServerState {
    server: Option<Server>,
    /// Ends the long polls. The node's `stopping` is raised too early for that: consumers are served until ingest has
    /// drained.
    closing: watch::Sender<bool>,
}

impl Actor for PullServer {
    type Msg = PullServerMsg;
    type State = PullServerState;
    type Arguments = ();

    async fn pre_start(
        &self,
        myself: ActorRef<PullServerMsg>,
        (): (),
    ) -> Result<PullServerState, ActorProcessingErr> {
        let closing = watch::Sender::new(false);
        let config = Arc::clone(&self.config.borrow());
        let port = PullPort {
            config: self.config.clone(),
            has_tls: self.terms.tls.is_some(),
            body_timeout: Duration::from_millis(config.http.body_timeout_ms),
            clock: Arc::clone(&self.clock),
            metrics: Arc::clone(&self.metrics),
            queues: Queues {
                actors: self.actors.clone(),
                cpu: Arc::clone(&self.cpu),
                instance: config.node.instance.as_str().into(),
                closing: closing.subscribe(),
            },
        };

        let server = Server::start(
            Acceptor::tcp(&self.socket)?,
            self.terms.clone(),
            PullService(Arc::new(port)),
        );
        Ok(PullServerState { server: Some(server.linked_to(&myself)), closing })
    }

    async fn handle(
        &self,
        _: ActorRef<PullServerMsg>,
        message: PullServerMsg,
        _: &mut PullServerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            PullServerMsg::Crash => told_to_crash(),
        }
    }

    async fn post_stop(
        &self,
        _: ActorRef<PullServerMsg>,
        state: &mut PullServerState,
    ) -> Result<(), ActorProcessingErr> {
        if *self.actors.stopping.borrow() {
            crate::front::close_socket(&self.socket);
        }
        state.closing.send_replace(true);
        if let Some(server) = state.server.take() {
            server.stop(DRAIN).await;
        }
        Ok(())
    }
}
