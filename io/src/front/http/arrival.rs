//! The time at which a request has reached the host. During a restart, that can be long before the node reads it.

use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::Instant;

/// A shorter wait in the kernel is ignored, so that a usual request needs no extension.
const NOTABLE_WAIT: Duration = Duration::from_millis(100);

/// The extension of a request that has waited for the node.
#[derive(Clone, Copy, Debug)]
pub struct ArrivedAt(pub Instant);

impl ArrivedAt {
    /// Returns the arrival of the bytes that were just read, if they have waited in the socket's accept queue.
    pub(super) fn of_first_request(stream: &TcpStream) -> Option<Self> {
        let waited = since_last_data(stream).filter(|waited| *waited >= NOTABLE_WAIT)?;
        Instant::now().checked_sub(waited).map(Self)
    }
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "rustix and socket2 lack `TCP_INFO`")]
fn since_last_data(stream: &TcpStream) -> Option<Duration> {
    use std::os::fd::AsRawFd;

    // SAFETY: the struct has only integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = libc::socklen_t::try_from(size_of_val(&info)).ok()?;
    let buffer = (&raw mut info).cast();

    // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes to `buffer`.
    let result = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            buffer,
            &raw mut length,
        )
    };
    (result == 0).then(|| Duration::from_millis(info.tcpi_last_data_recv.into()))
}

#[cfg(not(target_os = "linux"))]
const fn since_last_data(_: &TcpStream) -> Option<Duration> {
    None
}
