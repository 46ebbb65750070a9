//! Where hooks are delivered to.

use std::cell::Cell;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;

use crate::bench::clients;
use crate::harness::drill::{CannotInject, OrCannot};

/// The largest request the sink reads, head and body.
const REQUEST_BYTES: usize = 16_384;

/// An HTTP server that counts requests and answers each at once, with no more HTTP than it takes. It runs on the thread of
/// the load: one of its own would take a core from the node for every other request.
pub(super) struct Sink {
    pub(super) port: u16,
    listener: std::net::TcpListener,
    taken: Rc<Cell<u64>>,
}

impl Sink {
    pub(super) fn bind() -> Result<Self, CannotInject> {
        let listener = std::net::TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        let listener = listener.or_cannot("listen as the sink")?;
        listener.set_nonblocking(true).or_cannot("listen as the sink")?;
        let port = listener.local_addr().or_cannot("listen as the sink")?.port();
        Ok(Self { port, listener, taken: Rc::default() })
    }

    /// Answers until the end of the [`clients::on_this_thread`] it is called in.
    pub(super) fn serve(&self) -> Result<(), CannotInject> {
        let listener = self.listener.try_clone().and_then(TcpListener::from_std);
        let (listener, taken) = (listener.or_cannot("start the sink")?, Rc::clone(&self.taken));
        spawn_local(async move {
            while let Ok((stream, _)) = listener.accept().await {
                spawn_local(answer(stream, Rc::clone(&taken)));
            }
        });
        Ok(())
    }

    /// Requests answered so far.
    pub(super) fn taken(&self) -> u64 {
        self.taken.get()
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
        // A client of HTTP/1.1 sends the next request after the answer.
        if clients::answer_length(request)?.is_some_and(|length| length <= filled) {
            filled = 0;
            taken.set(taken.get() + 1);
            stream.write_all(OK).await?;
        }
    }
}
