//! Free loopback ports for the processes that a drill starts.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use super::cannot_inject::{CannotInject, OrCannot};

const FIND: &str = "find a free port";

/// Returns unused ports. If another process binds one first, the intended user reports that and fails to start.
///
/// # Errors
/// No port is free.
pub fn free<const N: usize>() -> Result<[u16; N], CannotInject> {
    // Bind all ports before releasing any, or the same port could be returned twice.
    let bind = |_| TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    let listeners = (0..N).map(bind).collect::<Result<Vec<TcpListener>, _>>().or_cannot(FIND)?;
    let mut ports = [0; N];
    for (port, listener) in ports.iter_mut().zip(&listeners) {
        *port = listener.local_addr().or_cannot(FIND)?.port();
    }
    Ok(ports)
}
