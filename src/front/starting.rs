//! Serves `/health` and `/ready` while the node restores or recovers its store, before the listeners exist.
//!
//! On the ingest port, a hook waits up to [`HOLD`] for the node. Every other request gets 503. A boot that takes less than
//! [`GRACE`] serves nothing here: connections wait in the kernel's queue until the real listeners accept them.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::archive::ReconcileReport;
use ankusa_actors::backup::Progress;
use ankusa_actors::edge::ConnectionFailure;
use ankusa_actors::intake::recovery::RecoveryProgress;
use ankusa_actors::model::network::Network;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, EXPECT, HeaderValue, RETRY_AFTER};
use hyper::{Method, Request, Response, StatusCode, Version};
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::http::arrival::ArrivedAt;
use super::http::listener::{Acceptor, ListenerStop, Origin, Serve, Server, Terms};
use super::ingest::{IngestHandler, IngestResult, Unanswered};
use crate::telemetry::logs::LastError;

/// The start of the boot, in which no connection is accepted.
const GRACE: Duration = Duration::from_secs(1);

/// The time for which a hook waits for the node. Most providers wait for ten seconds.
pub(crate) const HOLD: Duration = Duration::from_secs(5);

/// The rejected hooks that are kept until the node can count them, and the bytes of each request line.
const MAX_REJECTED: usize = 10_000;
const MAX_LINE_BYTES: usize = 512;

/// The time allowed to discard a request body, and to finish requests at the handover.
const DRAIN: Duration = Duration::from_secs(1);

/// The current phase of the boot.
#[derive(Clone, Debug)]
pub(crate) enum BootPhase {
    /// Checking the configuration's object stores.
    Preparing,
    /// Another node with the same name or backups is stopping.
    WaitingForPreviousNode,
    Restoring(watch::Receiver<Progress>),
    Reconciling(watch::Receiver<ReconcileReport>),
    /// Waiting for the intake log, or replaying it.
    Recovering(watch::Receiver<RecoveryProgress>),
    /// Opening the store, which replays `wal_bytes` of WAL.
    Opening {
        wal_bytes: u64,
    },
}

impl BootPhase {
    pub(crate) fn to_json(&self) -> Value {
        match self {
            Self::Preparing => json!({"phase": "preparing"}),
            Self::WaitingForPreviousNode => {
                json!({"phase": "preparing", "waiting_for_previous_node": true})
            }
            Self::Restoring(progress) => {
                let Progress { bytes_done, bytes_total } = *progress.borrow();
                json!({"phase": "restoring", "bytes_done": bytes_done, "bytes_total": bytes_total})
            }
            Self::Reconciling(report) => {
                let ReconcileReport { catalogued, days_done, days, .. } = *report.borrow();
                json!({"phase": "reconciling", "segments": catalogued, "days_done": days_done, "days": days})
            }
            Self::Recovering(progress) => {
                let RecoveryProgress { is_waiting, position, end, .. } = *progress.borrow();
                json!({"phase": "recovering", "waiting_for_log": is_waiting, "position": position, "end": end})
            }
            Self::Opening { wal_bytes } => json!({"phase": "opening", "wal_bytes": wal_bytes}),
        }
    }
}

/// One socket, and the body of its `/health`.
pub(crate) struct EarlyListener {
    pub(crate) acceptor: Acceptor,
    pub(crate) terms: Terms,
    /// The peers that must send a PROXY protocol header.
    pub(crate) proxies: Arc<[Network]>,
    pub(crate) health: Value,
}

/// Serves the listeners until `handover` is raised. Dropping `handover` at the end signals that the sockets are free.
pub(crate) async fn serve(
    listeners: Vec<EarlyListener>,
    phase: watch::Receiver<BootPhase>,
    mut handover: watch::Receiver<bool>,
) {
    let since = Instant::now();
    if timeout(GRACE, handover.wait_for(|due| *due)).await.is_ok() {
        return;
    }

    let start = |EarlyListener { acceptor, terms, proxies, health }| {
        let last_error = matches!(acceptor, Acceptor::Unix(_)).then(LastError::subscribe);
        let service = Arc::new(BootResponder { health, phase: phase.clone(), since, last_error });
        Server::start_behind(proxies, acceptor, terms, service)
    };
    let servers: Vec<_> = listeners.into_iter().map(start).collect();

    drop(handover.wait_for(|due| *due).await);
    futures_util::future::join_all(servers.into_iter().map(|server| server.stop(DRAIN))).await;
}

/// Like [`serve`], for the ingest port. The hooks that it holds go to `handler` once the node publishes it, and have
/// `drain` to finish.
pub(crate) async fn serve_ingest(
    EarlyListener { acceptor, terms, proxies, health }: EarlyListener,
    phase: watch::Receiver<BootPhase>,
    mut handover: watch::Receiver<bool>,
    mut handler: watch::Receiver<Option<Arc<IngestHandler>>>,
    drain: Duration,
) {
    let since = Instant::now();
    if timeout(GRACE, handover.wait_for(|due| *due)).await.is_ok() {
        return;
    }

    let responder = Arc::new(BootResponder { health, phase, since, last_error: None });
    let (rejected, mut all_rejected) = mpsc::channel(MAX_REJECTED);
    let service = HookHolder { responder, handler: handler.clone(), rejected };
    let server = Server::start_behind(proxies, acceptor, terms, service);

    // Release the socket as soon as the accepts end: the held hooks need the node to start, which waits for the socket.
    drop(handover.wait_for(|due| *due).await);
    server.stop_and_close(ListenerStop { drain, stays_open: false }, || drop(handover)).await;

    // Report the rejected hooks. The node counts them too, unless its boot has failed.
    let started = handler.wait_for(Option::is_some).await.ok().and_then(|handler| handler.clone());
    let hooks = all_rejected.len();
    if hooks > 0 {
        warn!(
            hooks,
            "rejected requests with 503 during the start; have their providers resend them"
        );
    }
    let Some(started) = started else { return };
    while let Ok(RejectedHook { remote, line, at, bytes }) = all_rejected.try_recv() {
        let failure = ConnectionFailure::Starting { ago: at.elapsed(), bytes };
        started.connection_failed(failure, remote, &line);
    }
}

/// A hook that got 503 before the node could count it.
struct RejectedHook {
    remote: Option<IpAddr>,
    line: Vec<u8>,
    at: Instant,
    bytes: Option<u64>,
}

/// Responds to every request in the name of a node that has not started yet.
struct BootResponder {
    health: Value,
    phase: watch::Receiver<BootPhase>,
    since: Instant,
    /// Only on the control socket: the ports authenticate no request during the boot.
    last_error: Option<LastError>,
}

impl BootResponder {
    fn respond(&self, method: &Method, path: &str) -> Response<Full<Bytes>> {
        let mut startup = self.phase.borrow().to_json();
        startup["elapsed_ms"] = json!(self.since.elapsed().as_millis());

        let body = match path {
            "/health" if method == Method::GET || method == Method::HEAD => {
                return super::json(StatusCode::OK, &self.health);
            }
            "/ready" if startup["phase"] == "recovering" => json!({
                "status": "unavailable",
                "instance": self.health["instance"],
                "store": "failing",
                "disk": "ok",
                "intake": "failing",
                "reasons": {"store": "not_running", "intake": "recovering"},
                "startup": startup,
            }),
            "/ready" => json!({
                "status": "unavailable",
                "instance": self.health["instance"],
                "store": "failing",
                "disk": "ok",
                "reasons": {"store": "not_running"},
                "startup": startup,
            }),
            _other => {
                let mut body =
                    json!({"error": "store_unavailable", "message": "the node is starting"});
                if let Some(last_error) = &self.last_error {
                    body["startup"] = startup;
                    last_error.add_to(&mut body);
                }
                body
            }
        };

        let mut response = super::json(StatusCode::SERVICE_UNAVAILABLE, &body);
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        response
    }
}

impl Serve for Arc<BootResponder> {
    type Body = Full<Bytes>;
    type Error = Unanswered;

    fn serve(
        &self,
        request: Request<Incoming>,
        _origin: Origin,
    ) -> impl Future<Output = IngestResult> + Send + 'static {
        let mut response = self.respond(request.method(), request.uri().path());
        if request.version() != Version::HTTP_2 {
            // The next request should reach the real listener.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }

        async move {
            // Reading the body would send `100 Continue`.
            if request.headers().contains_key(EXPECT) {
                return Ok(response);
            }

            // Closing with unread data would reset the connection, and the client might not see the response.
            let mut body = request.into_body();
            let _ = timeout(DRAIN, async { while let Some(Ok(_)) = body.frame().await {} }).await;
            Ok(response)
        }
    }
}

/// Holds a hook until the node's handler exists, and rejects it if that takes too long.
#[derive(Clone)]
struct HookHolder {
    responder: Arc<BootResponder>,
    handler: watch::Receiver<Option<Arc<IngestHandler>>>,
    rejected: mpsc::Sender<RejectedHook>,
}

impl HookHolder {
    /// Returns the time for which a request that is read now may wait.
    fn hold_time(&self) -> Duration {
        // The first requests have already waited in the kernel's queue.
        let is_among_first = self.responder.since.elapsed() < GRACE + GRACE / 10;
        if is_among_first { HOLD - GRACE } else { HOLD }
    }

    fn record_rejection(&self, request: &Request<Incoming>, origin: &Origin) {
        let is_first = self.rejected.capacity() == MAX_REJECTED;
        if is_first {
            warn!("the node is still starting; rejecting hooks with 503");
        }

        let line = format!("{} {}", request.method(), request.uri().path());
        let _ = self.rejected.try_send(RejectedHook {
            remote: origin.remote,
            line: line.bytes().take(MAX_LINE_BYTES).collect(),
            at: Instant::now(),
            bytes: request.body().size_hint().exact(),
        });
    }
}

impl Serve for HookHolder {
    type Body = Full<Bytes>;
    type Error = Unanswered;

    const AWAITS_LAST_REQUESTS: bool = true;
    const READS_BODY_WITHIN: Duration = HOLD.saturating_add(DRAIN);

    fn serve(
        &self,
        request: Request<Incoming>,
        origin: Origin,
    ) -> impl Future<Output = IngestResult> + Send + 'static {
        self.serve_spelled(request, origin, Bytes::new())
    }

    fn serve_spelled(
        &self,
        mut request: Request<Incoming>,
        origin: Origin,
        names: Bytes,
    ) -> impl Future<Output = IngestResult> + Send + 'static {
        let mut holder = self.clone();
        async move {
            let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
            let is_check = is_read && matches!(request.uri().path(), "/health" | "/ready");

            // Wait for the node. A health check gets its response immediately.
            if !is_check && holder.handler.borrow().is_none() {
                request.extensions_mut().get_or_insert(ArrivedAt(Instant::now()));
                let _ = timeout(holder.hold_time(), holder.handler.wait_for(Option::is_some)).await;
                if let Some(handler) = &*holder.handler.borrow() {
                    handler.expect_queued_hooks();
                } else if !is_read {
                    holder.record_rejection(&request, &origin);
                }
            }

            let started = holder.handler.borrow().clone();
            match started {
                Some(handler) => handler.serve_spelled(request, origin, names).await,
                None => holder.responder.serve(request, origin).await,
            }
        }
    }
}
