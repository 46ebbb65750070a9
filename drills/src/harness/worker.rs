//! The sink: a loopback HTTP server that records what it receives and responds with 200, or occasionally 503.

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

/// The responses of a sink that records its requests.
#[derive(Clone)]
pub(crate) struct SinkPlan {
    /// Determines the delays, and the attempts that get a 503.
    pub(crate) seed: u64,
    pub(crate) delay_ms: Range<u64>,
    pub(crate) refuses_one_in: u64,
}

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
        Self::with_plan(SinkPlan { seed, delay_ms, refuses_one_in: REFUSES_ONE_IN }, journal).await
    }

    /// Starts a sink on a free port.
    pub(crate) async fn with_plan(
        plan: SinkPlan,
        journal: Arc<Journal>,
    ) -> Result<Self, CannotInject> {
        let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))
            .await
            .or_cannot("listen as the sink")?;
        Self::accept(listener, plan, journal)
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
        Self::accept(listener, SinkPlan { seed, delay_ms, refuses_one_in: REFUSES_ONE_IN }, journal)
    }

    fn accept(
        listener: TcpListener,
        plan: SinkPlan,
        journal: Arc<Journal>,
    ) -> Result<Self, CannotInject> {
        let port = listener.local_addr().or_cannot("listen as the sink")?.port();
        let accepting = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, plan.clone(), Arc::clone(&journal)));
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

async fn serve(stream: TcpStream, plan: SinkPlan, journal: Arc<Journal>) {
    let service = service_fn(|request| receive(request, &plan, &journal));
    // Connection errors are expected when the node is killed.
    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

async fn receive(
    request: Request<Incoming>,
    plan: &SinkPlan,
    journal: &Journal,
) -> Result<Response<Empty<Bytes>>, !> {
    let SinkPlan { seed, delay_ms, refuses_one_in } = plan;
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
    if !journal.seen(&id, body, |attempt| chance(*seed, &id, attempt).below(*refuses_one_in) != 0) {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    let spread = delay_ms.end.saturating_sub(delay_ms.start).max(1);
    sleep(Duration::from_millis(
        delay_ms.start + chance(seed.rotate_left(9), &id, 0).below(spread),
    ))
    .await;
    Ok(response)
}

fn chance(seed: u64, id: &str, attempt: u32) -> Rng {
    let of_id = id.bytes().fold(seed, |mixed, byte| mixed.rotate_left(7) ^ u64::from(byte));
    Rng::new(of_id ^ u64::from(attempt))
}
