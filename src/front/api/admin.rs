//! A listener that serves a router: the admin port, the route guard's management port or the claim gateway. Binds to
//! loopback unless credentials protect it.
//!
//! * **Owns:** its connections; the listening socket outlives it.
//! * **Talks to:** the actors that its routes call.
//! * **Supervised by:** `front`, one_for_one: it keeps responding while the core is down.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::supervision::{Crash, told_to_crash};
use axum::Router;
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use hyper::body::Incoming;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::local_user::TcpClient;
use super::router::Routes;
use crate::front::http::listener::{Acceptor, Origin, Serve, Server, Terms};

/// The routes, and the client at the other end of a connection.
#[derive(Clone)]
struct PortRoutes {
    routes: Routes,
    client: Option<Arc<TcpClient>>,
}

impl Serve for PortRoutes {
    type Body = Body;
    type Error = !;

    fn serve(
        &self,
        mut request: Request<Incoming>,
        origin: Origin,
    ) -> impl Future<Output = Result<Response, !>> + Send + 'static {
        if let Some(client) = &self.client {
            request.extensions_mut().insert(Arc::clone(client));
        }
        self.routes.serve(request, origin)
    }

    fn for_tcp_client(&self, stream: &TcpStream) -> Self {
        Self { routes: self.routes.clone(), client: TcpClient::of(stream).ok().map(Arc::new) }
    }
}

pub(crate) enum AdminServerMsg {
    /// Panic, for a drill.
    Crash,
}

impl Crash for AdminServerMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct AdminServerArgs {
    pub socket: Arc<TcpListener>,
    pub terms: Terms,
    pub drain: Duration,
    pub routes: Router,
    /// Whether the node is shutting down, as opposed to restarting this actor: see
    /// [`ankusa_actors::node::Handles::stopping`].
    pub stopping: watch::Receiver<bool>,
}

pub(crate) struct AdminServerState {
    server: Option<Server>,
    args: AdminServerArgs,
}

pub(crate) struct AdminServer;

impl Actor for AdminServer {
    type Msg = AdminServerMsg;
    type State = AdminServerState;
    type Arguments = AdminServerArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<AdminServerMsg>,
        args: AdminServerArgs,
    ) -> Result<AdminServerState, ActorProcessingErr> {
        let routes = PortRoutes { routes: Routes(args.routes.clone()), client: None };
        let server = Server::start(Acceptor::tcp(&args.socket)?, args.terms.clone(), routes);
        Ok(AdminServerState { server: Some(server.linked_to(&myself)), args })
    }

    async fn handle(
        &self,
        _: ActorRef<AdminServerMsg>,
        message: AdminServerMsg,
        _: &mut AdminServerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            AdminServerMsg::Crash => told_to_crash(),
        }
    }

    async fn post_stop(
        &self,
        _: ActorRef<AdminServerMsg>,
        state: &mut AdminServerState,
    ) -> Result<(), ActorProcessingErr> {
        if *state.args.stopping.borrow() {
            crate::front::close_socket(&state.args.socket);
        }
        if let Some(server) = state.server.take() {
            server.stop(state.args.drain).await;
        }
        Ok(())
    }
}
