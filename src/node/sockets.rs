//! The node's sockets, all bound before the tree starts. A port in use therefore fails the boot, and a listener that
//! restarts keeps its socket and the connections queued on it.
//!
//! An inherited socket replaces the bind of its address. The ingest socket is passed to systemd, which returns it at the next start.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tracing::{info, warn};

use super::systemd;
use crate::config::{Config, Role, urls};
use crate::front::api::control;
use crate::front::inherited::{self, IngestSocket, InheritedSocket};

/// Length of the kernel's accept queue, which holds the connections of a restart. It is the kernel's default limit.
const BACKLOG: i32 = 4096;

/// The name of the ingest socket in systemd's store.
const STORED_NAME: &str = "ankusa-ingest";

/// The time that systemd gets to close a stored socket whose port is needed again, and the interval of the attempts.
const RELEASED_WITHIN: Duration = Duration::from_secs(2);
const RETRY_BIND: Duration = Duration::from_millis(20);

/// The ports that the kernel has assigned, which differ from a configured port 0. `None` for a listener that is off.
#[derive(Clone, Copy)]
pub(crate) struct BoundPorts {
    pub(crate) ingest: Option<u16>,
    pub(crate) admin: Option<u16>,
}

pub(super) struct Sockets {
    pub(super) ports: BoundPorts,
    /// `None` without the role edge.
    pub(super) ingest: Option<IngestSocket>,
    /// The ingest socket has queued the connections of a restart.
    pub(super) is_inherited: bool,
    /// The addresses of the inherited sockets that no listener serves. The parent keeps them open, so their clients wait.
    pub(super) unused: Vec<String>,
    /// `None` with `admin.enabled: false`.
    pub(super) admin: Option<Arc<TcpListener>>,
    /// `None` without the route guard.
    pub(super) routes: Option<Arc<TcpListener>>,
    /// `None` without the role `claim_check`.
    pub(super) claims: Option<Arc<TcpListener>>,
    /// `None` without the section `pull` or the role dispatch.
    pub(super) pull: Option<Arc<TcpListener>>,
    pub(super) control: Arc<UnixListener>,
    pub(super) control_path: PathBuf,
}

/// A port or a path that could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("{key}: cannot listen on {address}: {error}")]
pub(crate) struct BindError {
    key: &'static str,
    address: String,
    error: std::io::Error,
}

impl Sockets {
    pub(super) fn bind(config: &Config) -> Result<Self, BindError> {
        let Config { http, admin, routes, claim_check, .. } = config;
        let has_ingest = config.has_role(Role::Edge);
        let ingest_address = has_ingest.then(|| SocketAddr::new(http.ip, http.port));
        let mut binder = Binder::inheriting(ingest_address);
        let is_inherited = ingest_address.is_some_and(|address| binder.find(address).is_some());

        // The TCP ports. Each takes the inherited socket with its address, if there is one.
        let ingest = binder.tcp_if(has_ingest, "http.port", http.ip, http.port)?;
        let admin = binder.tcp_if(admin.enabled, "admin.port", admin.ip, admin.port)?;
        let has_guard = has_ingest && routes.enabled;
        let routes =
            binder.tcp_if(has_guard, "routes.admin.port", routes.admin.ip, routes.admin.port)?;
        let has_claims = config.has_role(Role::ClaimCheck);
        let claims =
            binder.tcp_if(has_claims, "claim_check.port", claim_check.ip, claim_check.port)?;
        if let Some(address) = local_address(claims.as_deref()) {
            info!(%address, "claim gateway listening");
        }
        let pull = binder.pull(config)?;
        let unused = binder.close_unused();

        let control_path = config.control_socket();
        let control = control::bind(&control_path).map_err(|error| BindError {
            key: "control.socket",
            address: control_path.display().to_string(),
            error,
        })?;

        if let Some(address) = local_address(ingest.as_deref()) {
            let url = urls::ingest(http, address.port(), "SOURCE");
            info!(%address, %url, "ingest port listening");
        }
        if let Some(address) = local_address(admin.as_deref()) {
            let console = urls::console(&config.admin, address.port());
            info!(%address, %console, "admin port listening");
        }

        // With port 0, the next start could not match the stored socket to its configuration.
        if let Some(socket) = &ingest
            && !is_inherited
            && http.port != 0
        {
            systemd::keep_socket(STORED_NAME, socket);
        }

        Ok(Self {
            ports: BoundPorts { ingest: port(ingest.as_deref()), admin: port(admin.as_deref()) },
            ingest: ingest.map(IngestSocket::new),
            is_inherited,
            unused,
            admin,
            routes,
            claims,
            pull,
            control: Arc::new(control),
            control_path,
        })
    }
}

fn local_address(socket: Option<&TcpListener>) -> Option<SocketAddr> {
    socket?.local_addr().ok()
}

fn port(socket: Option<&TcpListener>) -> Option<u16> {
    local_address(socket).map(|address| address.port())
}

/// Binds the pull port, if the node serves it.
pub(crate) fn pull(config: &Config) -> Result<Option<Arc<TcpListener>>, BindError> {
    Binder { inherited: Vec::new(), retry_until: None }.pull(config)
}

struct Binder {
    /// The sockets that no listener has taken yet.
    inherited: Vec<InheritedSocket>,
    /// Set if systemd is closing a stored socket, which may occupy a port until then.
    retry_until: Option<Instant>,
}

impl Binder {
    /// Releases a stored socket unless it has the address `ingest`.
    fn inheriting(ingest: Option<SocketAddr>) -> Self {
        let mut inherited = inherited::take();
        let mut retry_until = None;
        if inherited.iter().any(|socket| socket.name == STORED_NAME && socket.address != ingest) {
            inherited.retain(|socket| socket.name != STORED_NAME);
            systemd::forget_socket(STORED_NAME);
            retry_until = Some(Instant::now() + RELEASED_WITHIN);
        }
        Self { inherited, retry_until }
    }

    /// Returns the index of the inherited socket for `wanted`.
    ///
    /// `ListenStream=PORT` listens on `[::]` for both families, so it matches `0.0.0.0` too.
    fn find(&self, wanted: SocketAddr) -> Option<usize> {
        self.inherited.iter().position(|InheritedSocket { socket, address, .. }| {
            let Some(address) = address else { return false };
            let is_dual_stack = || !SockRef::from(socket).only_v6().unwrap_or(true);
            let are_wildcards = address.ip().is_unspecified() && wanted.ip().is_unspecified();
            address.port() == wanted.port()
                && (address.ip() == wanted.ip() || (are_wildcards && is_dual_stack()))
        })
    }

    fn pull(&mut self, config: &Config) -> Result<Option<Arc<TcpListener>>, BindError> {
        let Some(pull) = config.pull_port() else { return Ok(None) };
        let socket = self.tcp("pull.port", pull.ip, pull.port)?;
        if let Ok(address) = socket.local_addr() {
            info!(%address, "pull port listening");
        }
        Ok(Some(socket))
    }

    /// Like [`Self::tcp`], for a port that the node serves only if `is_served`.
    fn tcp_if(
        &mut self,
        is_served: bool,
        key: &'static str,
        ip: IpAddr,
        port: u16,
    ) -> Result<Option<Arc<TcpListener>>, BindError> {
        if !is_served {
            return Ok(None);
        }
        self.tcp(key, ip, port).map(Some)
    }

    /// Takes the inherited socket with this address, or binds a new one. `key` is the port's configuration key.
    fn tcp(
        &mut self,
        key: &'static str,
        ip: IpAddr,
        port: u16,
    ) -> Result<Arc<TcpListener>, BindError> {
        let address = SocketAddr::new(ip, port);
        if let Some(index) = self.find(address) {
            info!(key, %address, "using an inherited socket");
            return Ok(Arc::new(self.inherited.remove(index).socket));
        }

        loop {
            match listen(address) {
                Ok(socket) => return Ok(Arc::new(socket)),
                Err(error) if error.kind() == ErrorKind::AddrInUse && self.may_retry() => {
                    std::thread::sleep(RETRY_BIND);
                }
                Err(error) => {
                    return Err(BindError { key, address: self.describe(address), error });
                }
            }
        }
    }

    fn may_retry(&self) -> bool {
        let now = Instant::now();
        self.retry_until.is_some_and(|until| now < until)
    }

    /// Describes an address that cannot be bound. An inherited socket on the same port is the likely cause.
    fn describe(&self, address: SocketAddr) -> String {
        let mut inherited = self.inherited.iter().filter_map(|socket| socket.address);
        match inherited.find(|other| other.port() == address.port()) {
            Some(other) => format!("{address}, which differs from the inherited socket on {other}"),
            None => address.to_string(),
        }
    }

    /// Closes the inherited sockets that no listener has taken, and returns their addresses or names.
    fn close_unused(self) -> Vec<String> {
        let describe = |socket: InheritedSocket| match socket.address {
            Some(address) => address.to_string(),
            None => socket.name,
        };
        let unused: Vec<_> = self.inherited.into_iter().map(describe).collect();
        for socket in &unused {
            warn!(socket, "no listener has the ip and port of this inherited socket");
        }
        unused
    }
}

fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Connections of a node that was just killed may still be in `TIME_WAIT`.
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
