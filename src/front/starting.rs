//! Serves `/health` and `/ready` while the node restores or recovers its store, before the listeners exist.
//!
//! On the ingest port, a hook waits up to [`HOLD`] for the node. Every other request gets 503. A boot that takes less than
//! [`GRACE`] serves nothing here: connections wait in the kernel's queue until the real listeners accept them.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::node::LivenessReport;
use ankusa_actors::archive::ReconcileReport;
use ankusa_actors::backup::Progress;
use ankusa_actors::edge::ConnectionFailure;
use ankusa_actors::health::{BriefLiveness, ReadyReport, Startup, StartupPhase, StartupProgress};
use ankusa_actors::intake::recovery::RecoveryProgress;
use ankusa_actors::model::network::Network;
use ankusa_actors::model::units::millis;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, EXPECT, HeaderValue};
use hyper::{Method, Request, Response, StatusCode, Version};
use serde::Serialize;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::http::arrival::ArrivedAt;
use super::http::listener::{Acceptor, ListenerStop, Origin, Serve, Server, Terms};
use super::ingest::{IngestHandler, IngestResult, Unanswered};
use crate::telemetry::logs::{LastError, LastErrorReport};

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
    pub(crate) fn progress(&self) -> StartupProgress {
        let of = |phase| StartupProgress { phase, ..StartupProgress::default() };
        match self {
            Self::Preparing => of(StartupPhase::Preparing),
            Self::WaitingForPreviousNode => StartupProgress {
                waiting_for_previous_node: Some(true),
                ..of(StartupPhase::Preparing)
            },
            Self::Restoring(progress) => {
                let Progress { bytes_done, bytes_total } = *progress.borrow();
                StartupProgress {
                    bytes_done: Some(bytes_done),
                    bytes_total: Some(bytes_total),
                    ..of(StartupPhase::Restoring)
                }
            }
            Self::Reconciling(report) => {
                let ReconcileReport { catalogued, days_done, days, .. } = *report.borrow();
                StartupProgress {
                    segments: Some(catalogued),
                    days_done: Some(days_done),
                    days: Some(days),
                    ..of(StartupPhase::Reconciling)
                }
            }
            Self::Recovering(progress) => {
                let RecoveryProgress { is_waiting, position, end, .. } = *progress.borrow();
                StartupProgress {
                    waiting_for_log: Some(is_waiting),
                    position: Some(position),
                    end: Some(end),
                    ..of(StartupPhase::Recovering)
                }
            }
            Self::Opening { wal_bytes } => {
                StartupProgress { wal_bytes: Some(*wal_bytes), ..of(StartupPhase::Opening) }
            }
        }
    }
}

/// The members that `/health` has on a port.
#[derive(Clone, Copy)]
pub(crate) enum HealthDetail {
    Status,
    /// The status and the instance.
    Instance,
    All,
}

/// One socket, and the body of its `/health`.
pub(crate) struct EarlyListener {
    pub(crate) acceptor: Acceptor,
    pub(crate) terms: Terms,
    /// The peers that must send a PROXY protocol header.
    pub(crate) proxies: Arc<[Network]>,
    pub(crate) liveness: LivenessReport,
    pub(crate) detail: HealthDetail,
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

    let start = |EarlyListener { acceptor, terms, proxies, liveness, detail }| {
        let last_error = matches!(acceptor, Acceptor::Unix(_)).then(LastError::subscribe);
        let service =
            Arc::new(BootResponder { liveness, detail, phase: phase.clone(), since, last_error });
        Server::start_behind(proxies, acceptor, terms, BootService(service))
    };
    let servers: Vec<_> = listeners.into_iter().map(start).collect();

    drop(handover.wait_for(|due| *due).await);
    futures_util::future::join_all(servers.into_iter().map(|server| server.stop(DRAIN))).await;
}

/// Like [`serve`], for the ingest port. The hooks that it holds go to `handler` once the node publishes it, and have
/// `drain` to finish.
pub(crate) async fn serve_ingest(
    EarlyListener { acceptor, terms, proxies, liveness, detail }: EarlyListener,
    phase: watch::Receiver<BootPhase>,
    mut handover: watch::Receiver<bool>,
    mut handler: watch::Receiver<Option<Arc<IngestHandler>>>,
    drain: Duration,
) {
    let since = Instant::now();
    if timeout(GRACE, handover.wait_for(|due| *due)).await.is_ok() {
        return;
    }

    let responder = Arc::new(BootResponder { liveness, detail, phase, since, last_error: None });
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
    liveness: LivenessReport,
    detail: HealthDetail,
    phase: watch::Receiver<BootPhase>,
    since: Instant,
    /// Only on the control socket: the ports authenticate no request during the boot.
    last_error: Option<LastError>,
}

/// The body of every response but those of the checks.
#[derive(Serialize)]
struct StartingError {
    #[serde(flatten)]
    error: ApiError,
    #[serde(skip_serializing_if = "Option::is_none")]
    startup: Option<Startup>,
    #[serde(flatten)]
    last_error: Option<LastErrorReport>,
}

impl BootResponder {
    fn respond(&self, method: &Method, path: &str) -> Response<Full<Bytes>> {
        let progress = self.phase.borrow().progress();
        let startup = Startup { progress, elapsed_ms: millis(self.since.elapsed()) };

        match path {
            "/health" if method == Method::GET || method == Method::HEAD => self.health(),
            "/ready" => {
                super::unavailable(&ReadyReport::starting(&self.liveness.instance, startup))
            }
            _other => super::unavailable(&StartingError {
                error: ApiError::store_unavailable("the node is starting"),
                startup: self.last_error.is_some().then_some(startup),
                last_error: self.last_error.as_ref().and_then(LastError::report),
            }),
        }
    }

    fn health(&self) -> Response<Full<Bytes>> {
        let brief = match self.detail {
            HealthDetail::Status => BriefLiveness::default(),
            HealthDetail::Instance => BriefLiveness::of_instance(&self.liveness.instance),
            HealthDetail::All => return super::json(StatusCode::OK, &self.liveness),
        };
        super::json(StatusCode::OK, &brief)
    }
}

#[derive(Clone)]
struct BootService(Arc<BootResponder>);

impl Serve for BootService {
    type Body = Full<Bytes>;
    type Error = Unanswered;

    fn serve(
        &self,
        request: Request<Incoming>,
        _origin: Origin,
    ) -> impl Future<Output = IngestResult> + Send + 'static {
        let mut response = self.0.respond(request.method(), request.uri().path());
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
                None => BootService(holder.responder).serve(request, origin).await,
            }
        }
    }
}
