//! The sink of the delivery benchmark.

use std::cell::Cell;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use crate::bench::protocol::answer_length;
use crate::harness::drill::{CannotInject, OrCannot};

/// The initial size of a connection's buffer. It grows to fit the largest request.
const REQUEST_BYTES: usize = 16_384;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const WAIT_POLL: Duration = Duration::from_millis(5);

/// A minimal HTTP server that counts requests and responds immediately. It runs on the load generator's thread, because a
/// separate thread would take a core from the node for every other request.
pub(in crate::bench) struct Sink {
    pub(in crate::bench) port: u16,
    listener: std::net::TcpListener,
    taken: Rc<Cell<u64>>,
}

impl Sink {
    pub(in crate::bench) fn bind() -> Result<Self, CannotInject> {
        let listener = std::net::TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        let listener = listener.or_cannot("listen as the sink")?;
        listener.set_nonblocking(true).or_cannot("listen as the sink")?;
        let port = listener.local_addr().or_cannot("listen as the sink")?.port();
        Ok(Self { port, listener, taken: Rc::default() })
    }

    /// Serves until the enclosing [`crate::bench::clients::on_this_thread`] returns.
    pub(in crate::bench) fn serve(&self) -> Result<(), CannotInject> {
        let listener = self.listener.try_clone().and_then(TcpListener::from_std);
        let (listener, taken) = (listener.or_cannot("start the sink")?, Rc::clone(&self.taken));
        spawn_local(async move {
            while let Ok((stream, _)) = listener.accept().await {
                spawn_local(answer(stream, Rc::clone(&taken)));
            }
        });
        Ok(())
    }

    /// The number of requests served so far.
    pub(in crate::bench) fn taken(&self) -> u64 {
        self.taken.get()
    }

    /// Waits until the sink has served this many requests.
    pub(in crate::bench) async fn wait_for(&self, requests: u64) -> Result<(), CannotInject> {
        let served = async {
            while self.taken() < requests {
                sleep(WAIT_POLL).await;
            }
        };
        timeout(WAIT_TIMEOUT, served).await.or_cannot("receive every acked hook at the sink")
    }
}

async fn answer(mut stream: TcpStream, taken: Rc<Cell<u64>>) -> io::Result<()> {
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
        // An HTTP/1.1 client sends its next request only after the response.
        let Some(length) = answer_length(request)? else { continue };
        if length > buffer.len() {
            buffer.resize(length, 0);
        } else if length <= filled {
            filled = 0;
            taken.set(taken.get() + 1);
            stream.write_all(OK).await?;
        }
    }
}
