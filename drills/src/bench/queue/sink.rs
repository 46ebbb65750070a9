//! Where hooks are delivered to.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::bench::clients;
use crate::drill::{CannotInject, OrCannot};

/// The largest request the sink reads, head and body.
const REQUEST_BYTES: usize = 16_384;

/// An HTTP server that counts requests and answers each at once: one thread, no more HTTP than it takes. It lives as long
/// as the bench.
pub(super) struct Sink {
    pub(super) port: u16,
    taken: Arc<AtomicU64>,
}

impl Sink {
    pub(super) fn start() -> Result<Self, CannotInject> {
        let taken = Arc::new(AtomicU64::new(0));
        let listener = std::net::TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        let listener = listener.or_cannot("listen as the sink")?;
        listener.set_nonblocking(true).or_cannot("listen as the sink")?;
        let port = listener.local_addr().or_cannot("listen as the sink")?.port();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.or_cannot("start the sink")?;
        let counts = Arc::clone(&taken);
        std::thread::spawn(move || {
            runtime.block_on(async move {
                let listener = TcpListener::from_std(listener)?;
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(answer(stream, Arc::clone(&counts)));
                }
                io::Result::Ok(())
            })
        });
        Ok(Self { port, taken })
    }

    /// Requests answered so far.
    pub(super) fn taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }
}

async fn answer(mut stream: TcpStream, taken: Arc<AtomicU64>) -> io::Result<()> {
    const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
    stream.set_nodelay(true)?;
    let mut buffer = vec![0; REQUEST_BYTES];
    let mut filled = 0;
    loop {
        let room = buffer.get_mut(filled..).unwrap_or_default();
        let read = stream.read(room).await?;
        if read == 0 {
            return Ok(());
        }
        filled += read;
        let request = buffer.get(..filled).unwrap_or_default();
        // A client of HTTP/1.1 sends the next request after the answer.
        if clients::answer_length(request)?.is_some_and(|length| length <= filled) {
            filled = 0;
            taken.fetch_add(1, Ordering::Relaxed);
            stream.write_all(OK).await?;
        }
    }
}
