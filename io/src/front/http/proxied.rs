//! Reads the PROXY protocol header of a connection from a trusted proxy.
//!
//! The header is required. If it were optional, a proxy that does not send it would go unnoticed, and its clients could
//! send one themselves with any address.

use std::io;
use std::net::IpAddr;

use ankusa_actors::edge::ConnectionFailure;
use ankusa_actors::model::proxy_protocol::{ProxyHeader, ProxyHeaderError};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tracing::{debug, warn};

use super::listener::{Serve, Terms};
use super::series::Cut;

/// Enough for a usual header in one read.
const PEEK_BYTES: usize = 256;

#[derive(Debug)]
enum ReadError {
    Io(io::Error),
    Invalid(ProxyHeaderError),
}

/// Consumes the header, and returns the client's address, or `proxy` if the header names none. Returns `None` if the
/// connection must be closed.
pub(super) async fn client(
    stream: &mut TcpStream,
    proxy: IpAddr,
    terms: &Terms,
    service: &impl Serve,
) -> Option<IpAddr> {
    let Terms { limits, series, .. } = terms;

    // A proxy may delay the header until its client sends data. `readable` would not wait for that: it can complete
    // although the socket has no data.
    if timeout(limits.idle_timeout, stream.peek(&mut [0])).await.is_err() {
        series.cut(Cut::Idle);
        return None;
    }

    match timeout(limits.header_timeout, read(stream)).await {
        Ok(Ok(header)) => return Some(header.client.unwrap_or(proxy)),
        Ok(Err(ReadError::Invalid(error))) => {
            service.connection_failed(ConnectionFailure::ProxyHeader, Some(proxy), &[]);
            // A misconfigured proxy fails on every connection, so the log thins out.
            let total = series.proxy_header_rejected();
            if total.is_power_of_two() {
                warn!(%error, peer = %proxy, total, "closed a connection from http.trusted_proxies; enable the PROXY protocol on that proxy, or remove its address from the list");
            }
        }
        // A TCP health check closes its connection without any data.
        Ok(Err(ReadError::Io(error))) => {
            debug!(%error, "a connection ended before its PROXY protocol header")
        }
        Err(_elapsed) => series.cut(Cut::SlowHead),
    }
    None
}

/// Reads the header and nothing after it, so that the TLS handshake or the first request stays in the socket.
async fn read(stream: &mut TcpStream) -> Result<ProxyHeader, ReadError> {
    let mut bytes = Vec::new();
    loop {
        // Peek, because the length of the header is not known yet.
        let consumed = bytes.len();
        bytes.resize(consumed + PEEK_BYTES, 0);
        let peeked = stream.peek(&mut bytes[consumed..]).await.map_err(ReadError::Io)?;
        if peeked == 0 {
            return Err(ReadError::Io(io::ErrorKind::UnexpectedEof.into()));
        }
        bytes.truncate(consumed + peeked);

        // Consume the bytes that belong to the header: all of them, if it is still incomplete.
        let header = ProxyHeader::parse(&bytes).map_err(ReadError::Invalid)?;
        let end = header.map_or(bytes.len(), |header| header.len);
        stream.read_exact(&mut bytes[consumed..end]).await.map_err(ReadError::Io)?;
        if let Some(header) = header {
            return Ok(header);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_header_that_needs_several_reads_is_consumed_exactly() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut proxy = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut sent = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x04\x00\xc0\x00\x02\x09".to_vec();
        sent.resize(16 + 0x400, 0);
        sent.extend_from_slice(b"data");
        proxy.write_all(&sent).await.unwrap();
        drop(proxy);
        let header = read(&mut stream).await.unwrap();
        assert_eq!(header.client, Some(IpAddr::from([192, 0, 2, 9])));
        let mut rest = String::new();
        stream.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "data");
        let Err(ReadError::Io(error)) = read(&mut stream).await else { panic!("not an I/O error") };
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
