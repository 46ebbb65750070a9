//! The sink: a loopback HTTP server that records what it receives and responds with 200, or occasionally 503.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ankusa_drills_check::Digest;
use ankusa_drills_replay::Rng;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::journal::Journal;

/// One request in this many gets a 503.
const REFUSES_ONE_IN: u64 = 20;

/// The running sink. It stops when dropped.
pub struct Worker {
    port: u16,
    accepting: JoinHandle<()>,
}

impl Worker {
    /// Starts a sink on a free port. The seed determines which attempts of which hooks it rejects.
    ///
    /// # Errors
    /// No port can be bound.
    pub async fn start(seed: u64, journal: Arc<Journal>) -> Result<Self, CannotInject> {
        Self::slow(seed, journal, 0..1).await
    }

    /// Like [`Self::start`], but delays each response by a random time in `delay_ms`.
    ///
    /// # Errors
    /// No port can be bound.
    pub async fn slow(
        seed: u64,
        journal: Arc<Journal>,
        delay_ms: Range<u64>,
    ) -> Result<Self, CannotInject> {
        let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))
            .await
            .or_cannot("listen as the sink")?;
        Self::on(listener, seed, journal, delay_ms)
    }

    /// Like [`Self::slow`], on the caller's listener.
    ///
    /// # Errors
    /// The listener has no address.
    pub fn on(
        listener: TcpListener,
        seed: u64,
        journal: Arc<Journal>,
        delay_ms: Range<u64>,
    ) -> Result<Self, CannotInject> {
        let port = listener.local_addr().or_cannot("listen as the sink")?.port();
        let accepting = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, seed, Arc::clone(&journal), delay_ms.clone()));
            }
        });
        Ok(Self { port, accepting })
    }

    /// Starts a sink that records nothing and responds with the status that `respond` returns for the headers and the body.
    ///
    /// # Errors
    /// No port can be bound.
    pub async fn scripted(
        respond: impl Fn(&HeaderMap, &[u8]) -> StatusCode + Clone + Send + Sync + 'static,
    ) -> Result<Self, CannotInject> {
        Self::with_head(move |head, body| respond(&head.headers, body)).await
    }

    /// Like [`Self::scripted`], with the complete head of each request.
    pub(crate) async fn with_head(
        respond: impl Fn(&Parts, &[u8]) -> StatusCode + Clone + Send + Sync + 'static,
    ) -> Result<Self, CannotInject> {
        let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await;
        let listener = listener.or_cannot("listen as the sink")?;
        let port = listener.local_addr().or_cannot("listen as the sink")?.port();
        let service = service_fn(move |request: Request<Incoming>| {
            let respond = respond.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await?.to_bytes();
                let mut response = Response::new(Empty::<Bytes>::new());
                *response.status_mut() = respond(&head, &body);
                Ok::<_, hyper::Error>(response)
            }
        });
        let accepting = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let stream = TokioIo::new(stream);
                tokio::spawn(http1::Builder::new().serve_connection(stream, service.clone()));
            }
        });
        Ok(Self { port, accepting })
    }

    /// The URL for a node to deliver to.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}/hooks", self.port)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn serve(stream: TcpStream, seed: u64, journal: Arc<Journal>, delay_ms: Range<u64>) {
    let service = service_fn(|request| receive(request, seed, &journal, &delay_ms));
    // Connection errors are expected when the node is killed.
    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

async fn receive(
    request: Request<Incoming>,
    seed: u64,
    journal: &Journal,
    delay_ms: &Range<u64>,
) -> Result<Response<Empty<Bytes>>, Infallible> {
    let mut response = Response::new(Empty::new());
    let id =
        request.headers().get("x-ankusa-id").and_then(|id| id.to_str().ok()).map(str::to_owned);
    let said = request
        .headers()
        .get("x-ankusa-body-sha256")
        .and_then(|digest| digest.to_str().ok())
        .map(str::to_owned);
    let (Some(id), Ok(body)) = (id, request.into_body().collect().await) else {
        *response.status_mut() = StatusCode::BAD_REQUEST;
        return Ok(response);
    };
    let body = Digest::of(&body.to_bytes());
    // A wrong digest header is as bad as a wrong body. Record the header's digest, which matches nothing that was sent.
    let body = match said.and_then(|said| said.parse().ok()) {
        Some(said) if said != body => said,
        _ => body,
    };
    if !journal.seen(&id, body, |attempt| accepts(seed, &id, attempt)) {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    let spread = delay_ms.end.saturating_sub(delay_ms.start).max(1);
    sleep(Duration::from_millis(
        delay_ms.start + chance(seed.rotate_left(9), &id, 0).below(spread),
    ))
    .await;
    Ok(response)
}

fn accepts(seed: u64, id: &str, attempt: u32) -> bool {
    chance(seed, id, attempt).below(REFUSES_ONE_IN) != 0
}

fn chance(seed: u64, id: &str, attempt: u32) -> Rng {
    let of_id = id.bytes().fold(seed, |mixed, byte| mixed.rotate_left(7) ^ u64::from(byte));
    Rng::new(of_id ^ u64::from(attempt))
}
