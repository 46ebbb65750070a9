//! Finds the user at the other end of a TCP connection on this host, for a port that has no tokens.
//!
//! The kernel's table of sockets names each owner. A socket that its process has closed shows root there, so only an established
//! one counts. The table comes from `/proc`, because the systemd unit forbids netlink.

use std::io;
use std::net::SocketAddr;

use procfs::net::{TcpNetEntry, TcpState};
use procfs::{ProcError, ProcResult};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

/// A read of the table can miss a socket while others open or close.
const READS: usize = 3;

/// A request extension, which the requests of one connection share.
#[derive(Debug)]
pub(super) struct TcpClient {
    client: SocketAddr,
    server: SocketAddr,
    owner: OnceCell<Option<u32>>,
}

impl TcpClient {
    pub(super) fn of(stream: &TcpStream) -> io::Result<Self> {
        let (client, server) = (canonical(stream.peer_addr()?), canonical(stream.local_addr()?));
        Ok(Self { client, server, owner: OnceCell::new() })
    }

    /// Returns the client's user id, if that user may also open the control socket: root, or the node's own.
    pub(super) async fn trusted_user(&self) -> io::Result<Option<u32>> {
        let Self { client, server, .. } = *self;
        let read = async || spawn_blocking(move || owner(client, server)).await?;
        let owner = self.owner.get_or_try_init(read).await?;
        Ok(owner.filter(|uid| [0, rustix::process::geteuid().as_raw()].contains(uid)))
    }
}

fn owner(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    let is_client = |socket: &TcpNetEntry| {
        canonical(socket.local_address) == client && canonical(socket.remote_address) == server
    };

    // An IPv6 socket can also connect to an IPv4 address.
    let tables: [fn() -> ProcResult<Vec<TcpNetEntry>>; 2] = [procfs::net::tcp, ipv6_sockets];
    for table in tables.repeat(READS) {
        if let Some(socket) = table().map_err(io::Error::other)?.into_iter().find(is_client) {
            return Ok((socket.state == TcpState::Established).then_some(socket.uid));
        }
    }
    Ok(None)
}

/// A kernel without IPv6 has no such table.
fn ipv6_sockets() -> ProcResult<Vec<TcpNetEntry>> {
    match procfs::net::tcp6() {
        Err(ProcError::NotFound(_)) => Ok(Vec::new()),
        table => table,
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
#[tokio::test]
async fn only_the_owner_of_an_open_socket_is_known() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (server, _) = listener.accept().await.unwrap();
    let user = async || TcpClient::of(&server).unwrap().trusted_user().await.unwrap();
    assert_eq!(user().await, Some(rustix::process::geteuid().as_raw()));

    drop(client);
    assert_eq!(user().await, None);
}
