//! The listening sockets that the parent process has passed in `LISTEN_FDS`, and the end of listening at a stop.
//!
//! A socket that another process also holds must never be shut down, because it queues connections for the next start.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{BorrowedFd, FromRawFd, RawFd};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use socket2::SockRef;
use tracing::{debug, warn};

use super::http::listener::Acceptor;

/// The addresses of the sockets that were inherited.
static ADDRESSES: OnceLock<Vec<SocketAddr>> = OnceLock::new();

pub struct InheritedSocket {
    pub socket: TcpListener,
    /// `None` for a socket of another family, which no listener can use.
    pub address: Option<SocketAddr>,
    /// Its entry in `LISTEN_FDNAMES`.
    pub name: String,
}

/// Returns the inherited sockets. Only the first call does, and it must precede the first bind.
pub fn take() -> Vec<InheritedSocket> {
    let mut all = Vec::new();
    ADDRESSES.get_or_init(|| {
        match sd_notify::listen_fds_with_names() {
            Ok(passed) => all.extend(passed.filter_map(|(fd, name)| adopt(fd, name))),
            Err(error) => warn!(%error, "cannot use the sockets of LISTEN_FDS"),
        }
        all.iter().filter_map(|socket| socket.address).collect()
    });
    all
}

#[allow(unsafe_code, reason = "takes ownership of a descriptor that the parent has passed")]
fn adopt(fd: RawFd, name: String) -> Option<InheritedSocket> {
    // SAFETY: `listen_fds_with_names` has checked that the descriptor is open.
    let borrowed = unsafe { BorrowedFd::borrow_raw(fd) };
    let socket = SockRef::from(&borrowed);
    if !socket.is_listener().unwrap_or(false) {
        warn!(fd, name, "ignoring an inherited descriptor that is not a listening socket");
        return None;
    }

    let address = socket.local_addr().ok().and_then(|address| address.as_socket());
    // SAFETY: this process has not bound a socket yet, so nothing in it owns this one.
    Some(InheritedSocket { socket: unsafe { TcpListener::from_raw_fd(fd) }, address, name })
}

/// Shuts the socket down, so that the kernel refuses new connections. Every incarnation of the server shares the socket, so
/// dropping one handle would leave clients waiting in its accept queue.
pub fn close_socket(socket: &TcpListener) {
    if is_inherited(socket) {
        return;
    }
    if let Err(error) = SockRef::from(socket).shutdown(std::net::Shutdown::Both) {
        debug!(%error, "cannot shut a listening socket down");
    }
}

fn is_inherited(socket: &TcpListener) -> bool {
    let Ok(address) = socket.local_addr() else { return false };
    ADDRESSES.get().is_some_and(|inherited| inherited.contains(&address))
}

/// The socket of the ingest port. systemd does not report whether it has kept a copy, so a stop closes this process's descriptor.
/// The kernel then refuses connections exactly if that was the last one.
#[derive(Clone)]
pub struct IngestSocket(Arc<ArcSwapOption<TcpListener>>);

impl IngestSocket {
    pub fn new(socket: Arc<TcpListener>) -> Self {
        Self(Arc::new(Some(socket).into()))
    }

    pub fn acceptor(&self) -> io::Result<Acceptor> {
        Acceptor::tcp(&*self.0.load_full().ok_or(io::ErrorKind::NotConnected)?)
    }

    pub(super) fn close(&self) {
        let Some(socket) = self.0.swap(None) else { return };
        // Dropping the only handle closes the descriptor. A program that embeds the listener has a handle of its own.
        if let Err(shared) = Arc::try_unwrap(socket) {
            close_socket(&shared);
        }
    }
}
