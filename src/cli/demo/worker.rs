//! The demo's worker: accepts every delivery, and can print it.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc;
use std::thread;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::cli::print_remark;

/// The node's default `http.max_body_bytes`.
const MAX_BODY_BYTES: usize = 8_000_000;
/// The number of body bytes that are printed.
const SHOWN_BYTES: usize = 1_000;

pub(super) struct DemoWorker {
    pub(super) address: SocketAddr,
    prints: watch::Sender<bool>,
}

impl DemoWorker {
    /// Starts the worker on its own thread, which runs until the process exits.
    pub(super) fn start() -> io::Result<Self> {
        let (ready, listening) = mpsc::sync_channel(1);
        let (prints, should_print) = watch::channel(false);
        thread::Builder::new().name("demo-worker".to_owned()).spawn(move || {
            if let Err(error) = listen_and_serve(&ready, should_print) {
                let _ = ready.send(Err(error));
            }
        })?;
        Ok(Self { address: listening.recv().map_err(io::Error::other)??, prints })
    }

    pub(super) fn print_deliveries(&self) {
        self.prints.send_replace(true);
    }
}

/// Sends the worker's address to `ready`, and serves it. Returns only if it cannot listen.
fn listen_and_serve(
    ready: &mpsc::SyncSender<io::Result<SocketAddr>>,
    should_print: watch::Receiver<bool>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let _ = ready.send(Ok(listener.local_addr()?));
        serve(listener, should_print).await;
        Ok(())
    })
}

async fn serve(listener: TcpListener, should_print: watch::Receiver<bool>) {
    loop {
        let Ok((connection, _)) = listener.accept().await else { continue };
        let prints = *should_print.borrow();
        let serving = hyper::server::conn::http1::Builder::new().serve_connection(
            TokioIo::new(connection),
            service_fn(move |request| receive(request, prints)),
        );
        tokio::spawn(serving);
    }
}

async fn receive(request: Request<Incoming>, prints: bool) -> Result<Response<Empty<Bytes>>, !> {
    let (head, body) = request.into_parts();
    let mut response = Response::new(Empty::new());
    match Limited::new(body, MAX_BODY_BYTES).collect().await {
        Ok(body) if prints => {
            print_remark(&delivery(&head.headers, &body.to_bytes()));
        }
        Ok(_) => {}
        // Reject the delivery; the node retries it.
        Err(_) => *response.status_mut() = StatusCode::BAD_REQUEST,
    }
    Ok(response)
}

/// Formats a delivery, for example `worker <- github 0192... (17 bytes): {"action":"opened"}`.
fn delivery(headers: &HeaderMap, body: &[u8]) -> String {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("?");
    let source = header("x-ankusa-source");
    let id = header("x-ankusa-id");

    let (shown, cut) = match body.get(..SHOWN_BYTES) {
        Some(start) => (start, "..."),
        None => (body, ""),
    };
    // Escape control characters, so that any body prints as one line of text.
    let shown: String = String::from_utf8_lossy(shown)
        .chars()
        .flat_map(|c| if c.is_control() { c.escape_default().collect() } else { vec![c] })
        .collect();
    format!("worker <- {source} {id} ({} bytes): {shown}{cut}\n", body.len())
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    #[test]
    fn a_delivery_is_one_line() {
        let mut headers = HeaderMap::new();
        headers.insert("x-ankusa-source", HeaderValue::from_static("github"));
        headers.insert("x-ankusa-id", HeaderValue::from_static("01890a5d"));
        let line = delivery(&headers, b"a\nb\x1b[2J\xff");
        assert_eq!(line, "worker <- github 01890a5d (8 bytes): a\\nb\\u{1b}[2J\u{fffd}\n");
        let long = delivery(&HeaderMap::new(), &[b'x'; 1_001]);
        assert_eq!(long, format!("worker <- ? ? (1001 bytes): {}...\n", "x".repeat(1_000)));
        let just = delivery(&HeaderMap::new(), &[b'x'; 999]);
        assert_eq!(just, format!("worker <- ? ? (999 bytes): {}\n", "x".repeat(999)));
    }
}
