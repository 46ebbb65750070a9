//! The control socket: HTTP/1.1 over a Unix socket, for the host's owner.
//!
//! * **Owns:** its connections; the socket file and the listening socket outlive it.
//! * **Talks to:** the store (reads, reopen), the board, the task that waits for a stop request.
//! * **Supervised by:** `front`, one_for_one.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::supervision::{Crash, told_to_crash};
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use hyper::body::Incoming;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use rustix::fs::Mode;
use socket2::{Domain, SockAddr, Socket, Type};

use super::caller::Principal;
use super::router::{Control, Routes, control_routes};
use crate::front::http::listener::{Acceptor, Origin, Serve, Server, Terms};

/// Only the owner may connect.
const SOCKET_MODE: u32 = 0o600;

/// Length of the kernel's accept queue.
const BACKLOG: i32 = 1024;

/// Binds the socket. Replaces a stale socket left by a killed node. Fails if the path is a live socket or is not a socket.
pub(crate) fn bind(path: &Path) -> io::Result<UnixListener> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    remove_stale_socket(path)?;

    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // Set the mode before the file exists, so that no other user can ever connect.
    rustix::fs::fchmod(&socket, Mode::from_raw_mode(SOCKET_MODE))?;
    socket.bind(&SockAddr::unix(path)?)?;
    socket.listen(BACKLOG)?;

    // Not every system applies a mode that was set before the bind.
    fs::set_permissions(path, fs::Permissions::from_mode(SOCKET_MODE))?;
    Ok(UnixListener::from(OwnedFd::from(socket)))
}

fn remove_stale_socket(path: &Path) -> io::Result<()> {
    let taken = |kind, what: &str| Err(io::Error::new(kind, format!("{} {what}", path.display())));
    match fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => {
            return taken(io::ErrorKind::AlreadyExists, "exists and is not a socket");
        }
        Ok(_socket) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    }

    // A socket is stale if no process listens on it.
    match UnixStream::connect(path) {
        Ok(_alive) => taken(io::ErrorKind::AddrInUse, "is in use by a running node"),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) => Err(error),
    }
}

/// The routes, and the user at the other end of a connection.
#[derive(Clone)]
struct LocalRoutes {
    routes: Routes,
    uid: Option<u32>,
}

impl Serve for LocalRoutes {
    type Body = Body;
    type Error = !;

    fn serve(
        &self,
        mut request: Request<Incoming>,
        origin: Origin,
    ) -> impl Future<Output = Result<Response, !>> + Send + 'static {
        if let Some(uid) = self.uid {
            request.extensions_mut().insert(Principal::of_user(uid));
        }
        self.routes.serve(request, origin)
    }

    fn for_local_user(&self, uid: u32) -> Self {
        Self { routes: self.routes.clone(), uid: Some(uid) }
    }
}

pub(crate) enum ControlServerMsg {
    /// Panic, for a drill.
    Crash,
}

impl Crash for ControlServerMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct ControlServerArgs {
    pub socket: Arc<UnixListener>,
    /// The socket file. A stop removes it. After a kill it remains, and the next start replaces it.
    pub path: PathBuf,
    pub terms: Terms,
    pub drain: Duration,
    pub control: Control,
}

pub(crate) struct ControlServerState {
    server: Option<Server>,
    args: ControlServerArgs,
}

pub(crate) struct ControlServer;

impl Actor for ControlServer {
    type Msg = ControlServerMsg;
    type State = ControlServerState;
    type Arguments = ControlServerArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<ControlServerMsg>,
        args: ControlServerArgs,
    ) -> Result<ControlServerState, ActorProcessingErr> {
        let routes =
            LocalRoutes { routes: Routes(control_routes(args.control.clone())), uid: None };
        let server = Server::start(Acceptor::unix(&args.socket)?, args.terms.clone(), routes);
        Ok(ControlServerState { server: Some(server.linked_to(&myself)), args })
    }

    async fn handle(
        &self,
        _: ActorRef<ControlServerMsg>,
        message: ControlServerMsg,
        _: &mut ControlServerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ControlServerMsg::Crash => told_to_crash(),
        }
    }

    async fn post_stop(
        &self,
        _: ActorRef<ControlServerMsg>,
        state: &mut ControlServerState,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(server) = state.server.take() {
            server.stop(state.args.drain).await;
        }
        if *state.args.control.api.admin.stopping.borrow() {
            let _ = fs::remove_file(&state.args.path);
        }
        Ok(())
    }
}
