//! The ingest listener: reads requests, passes them to [`Ingest`] and sends its responses.
//!
//! A hook passes through `IngestHandler::handle`, and then `IngestHandler::receive`.
//!
//! * **Owns:** its connections; the listening socket outlives it.
//! * **Talks to:** the batchers, through [`Ingest`]; the store, for `/ready`.
//! * **Supervised by:** `front`, one_for_one: it returns 503 while the core is down.

mod openapi;

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::edge::HookReceiver;
use ankusa_actors::edge::{
    Admitted, Answer, BodyFailure, ConnectionFailure, Ingest, LimitsHandle, Outgoing, RequestHead,
};
use ankusa_actors::health::ReadyReader;
use ankusa_actors::model::forward::{NAMES_HEADER, SCHEME_HEADER};
use ankusa_actors::model::network::Network;
use ankusa_actors::model::url_check;
use ankusa_actors::spans;
use ankusa_actors::supervision::{Crash, told_to_crash};
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, HeaderName, HeaderValue, RETRY_AFTER,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::http::arrival::ArrivedAt;
use super::http::body::{BodyError, BodyMemory, read};
use super::http::listener::{Ambiguous, Limits, ListenerStop, Origin, Serve, Server, Terms};
use super::http::parser_errors::HEADERS_TOO_LARGE;
use super::http::series::ParseFailure;
use super::inherited::IngestSocket;

pub use openapi::OPENAPI;

/// The response header that states the durability guarantee of a 201.
const DURABILITY: HeaderName = HeaderName::from_static("ankusa-durability");

/// Size limit and timeout for draining the body of a rejected request.
const MAX_DISCARDED_BYTES: usize = 64 * 1024;
const DISCARD_WITHIN: Duration = Duration::from_secs(1);

pub enum IngestServerMsg {
    /// Panic, for a drill.
    Crash,
}

impl Crash for IngestServerMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub struct IngestListenerArgs {
    pub socket: IngestSocket,
    /// Publishes the handler to the listener of the boot, whose receivers last as long as its requests.
    pub handler: watch::Sender<Option<Arc<IngestHandler>>>,
    /// Hooks may have queued on the socket during a restart.
    pub has_queued_hooks: bool,
    pub terms: Terms,
    /// The peers whose connections must start with a PROXY protocol header.
    pub proxies: Arc<[Network]>,
    pub body_timeout: Duration,
    pub body_memory: BodyMemory,
    /// Time that a stop waits for requests that have been read.
    pub drain: Duration,
    pub ingest: Arc<Ingest>,
    pub receiver: HookReceiver,
    pub ready: ReadyReader,
    pub stopping: watch::Receiver<bool>,
}

pub struct IngestServerState {
    server: Option<Server>,
    args: IngestListenerArgs,
}

pub struct IngestListener;

impl Actor for IngestListener {
    type Msg = IngestServerMsg;
    type State = IngestServerState;
    type Arguments = IngestListenerArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<IngestServerMsg>,
        args: IngestListenerArgs,
    ) -> Result<IngestServerState, ActorProcessingErr> {
        let acceptor = args.socket.acceptor()?;
        let handler = Arc::new(IngestHandler {
            ingest: Arc::clone(&args.ingest),
            receiver: args.receiver.clone(),
            ready: args.ready.clone(),
            limits: args.ingest.limits().clone(),
            stopping: args.stopping.clone(),
            body_timeout: args.body_timeout,
            body_memory: args.body_memory.clone(),
            terms: args.terms.clone(),
        });
        if args.has_queued_hooks {
            handler.expect_queued_hooks();
        }

        // This releases the hooks that have been waiting since the boot.
        args.handler.send_replace(Some(Arc::clone(&handler)));

        let proxies = Arc::clone(&args.proxies);
        let server = Server::start_behind(proxies, acceptor, args.terms.clone(), handler);
        Ok(IngestServerState { server: Some(server.linked_to(&myself)), args })
    }

    async fn handle(
        &self,
        _: ActorRef<IngestServerMsg>,
        message: IngestServerMsg,
        _: &mut IngestServerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            IngestServerMsg::Crash => told_to_crash(),
        }
    }

    async fn post_stop(
        &self,
        _: ActorRef<IngestServerMsg>,
        state: &mut IngestServerState,
    ) -> Result<(), ActorProcessingErr> {
        let IngestListenerArgs { socket, handler, drain, stopping, .. } = &state.args;
        let Some(server) = state.server.take() else { return Ok(()) };
        let is_node_stopping = *stopping.borrow();

        // The port stays open while the connections of the boot end.
        let began = Instant::now();
        let boot_has_ended = timeout(*drain, handler.closed()).await.is_ok();

        // A restart of this actor keeps the socket, so that clients wait in its accept queue.
        let close_socket = || {
            if is_node_stopping {
                socket.close();
            }
        };
        let stop =
            ListenerStop { drain: drain.saturating_sub(began.elapsed() / 2), stays_open: true };
        let all_have_ended = server.stop_and_close(stop, close_socket).await;

        if !(all_have_ended && boot_has_ended) {
            warn!("ingest connections were still open at the end of the drain");
        }
        Ok(())
    }
}

/// Closes the connection without a response.
#[derive(Debug, thiserror::Error)]
#[error("commit outcome unknown; closing the connection without a response")]
pub struct Unanswered;

pub type IngestResult = Result<Response<Full<Bytes>>, Unanswered>;

/// Handles the requests of the ingest port.
pub struct IngestHandler {
    ingest: Arc<Ingest>,
    receiver: HookReceiver,
    ready: ReadyReader,
    limits: LimitsHandle,
    stopping: watch::Receiver<bool>,
    body_timeout: Duration,
    body_memory: BodyMemory,
    terms: Terms,
}

impl Serve for Arc<IngestHandler> {
    type Body = Full<Bytes>;
    type Error = Unanswered;

    const AWAITS_LAST_REQUESTS: bool = true;

    fn serve(
        &self,
        request: Request<Incoming>,
        origin: Origin,
    ) -> impl Future<Output = IngestResult> + Send + 'static {
        self.serve_spelled(request, origin, Bytes::new())
    }

    fn serve_spelled(
        &self,
        request: Request<Incoming>,
        origin: Origin,
        names: Bytes,
    ) -> impl Future<Output = IngestResult> + Send + 'static {
        let handler = Arc::clone(self);
        async move {
            let version = request.version();
            let is_head = request.method() == Method::HEAD;
            let mut result = handler.handle(request, origin, names).await;

            if let Ok(response) = &mut result {
                if is_head {
                    remove_body(response);
                }
                // The clients' pools empty while the node still serves, so that its last close crosses no request.
                if *handler.stopping.borrow() {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                // HTTP/2 ends a request without closing its connection.
                if version == Version::HTTP_2 {
                    response.headers_mut().remove(CONNECTION);
                }
            }
            result
        }
    }

    fn connection_failed(
        &self,
        failure: ConnectionFailure,
        remote: Option<IpAddr>,
        opening: &[u8],
    ) {
        self.ingest.count_connection(failure, remote, opening);
    }
}

impl IngestHandler {
    /// Notifies the rate limits that the next burst is the result of a pause of the node.
    pub fn expect_queued_hooks(&self) {
        self.limits.credit_pause();
    }

    /// `names` are the header names that the request has spelled with capitals.
    async fn handle(
        &self,
        request: Request<Incoming>,
        origin: Origin,
        names: Bytes,
    ) -> IngestResult {
        let (parts, body) = request.into_parts();
        if let Some(rejection) = self.reject_head(&parts) {
            let line = format!("{} {}", parts.method, parts.uri.path());
            self.ingest.count_connection(ConnectionFailure::Http, origin.remote, line.as_bytes());
            return respond_and_close(rejection);
        }

        if matches!(parts.method, Method::GET | Method::HEAD)
            && let Some(response) = self.own_route(&parts.uri).await
        {
            return Ok(response);
        }

        // Every other request is for an ingest URL. The edge checks its head before any of its body is read.
        let mut head = request_head(&parts, origin);
        let span = spans::RequestSpan::start(&head.headers);
        let handled = pin!(async {
            let result = match self.ingest.begin(&head) {
                Ok(admitted) if self.body_memory.is_full() => {
                    respond_and_close(self.ingest.no_room(admitted))
                }
                Ok(mut admitted) => {
                    if let Some(&ArrivedAt(at)) = parts.extensions.get() {
                        admitted.set_arrival(at);
                    }

                    // Without a proxy, only the listener knows the scheme.
                    if admitted.needs_scheme()
                        && self.terms.tls.is_some()
                        && !parts.headers.contains_key(SCHEME_HEADER)
                    {
                        head.headers.push((SCHEME_HEADER.into(), "https".into()));
                    }
                    if admitted.needs_spelling() && !names.is_empty() {
                        head.headers.push((Bytes::from_static(NAMES_HEADER.as_bytes()), names));
                    }
                    self.receive(admitted, head, body).await
                }
                // Reading the body would send `100 Continue`.
                Err(answer) if parts.headers.contains_key(EXPECT) => respond_and_close(answer),
                Err(answer) => self.discard_body(answer, body).await,
            };
            spans::describe(|span| describe(span, &result));
            result
        });
        span.around(handled).await
    }

    /// Rejects heads that the parser accepts but this node does not.
    fn reject_head(&self, parts: &Parts) -> Option<Answer> {
        let series = &self.terms.series;
        if parts.extensions.get::<Ambiguous>().is_some() {
            return Some(self.ingest.body_failed(BodyFailure::Ambiguous));
        }

        // With two Host headers, a proxy may have used the other one.
        let has_repeated_name = parts.headers.len() != parts.headers.keys_len();
        if has_repeated_name && parts.headers.get_all(HOST).iter().nth(1).is_some() {
            series.parse_failed(ParseFailure::Ambiguous);
            return Some(self.ingest.body_failed(BodyFailure::Ambiguous));
        }

        // The HTTP/2 parser has a higher limit, so that this rejection has a body.
        if parts.version == Version::HTTP_2 && !is_within_limits(parts, &self.terms.limits) {
            series.parse_failed(ParseFailure::HeadersTooLarge);
            return Some(Answer::refused_head(431, HEADERS_TOO_LARGE));
        }
        None
    }

    /// Reads the body, and passes the hook to the edge, which responds only after it has stored or rejected the hook.
    async fn receive(&self, admitted: Admitted, head: RequestHead, body: Incoming) -> IngestResult {
        let limit = admitted.max_body_bytes();
        match timeout(self.body_timeout, read(body, limit, &self.body_memory)).await {
            Ok(Ok(body)) => respond(self.receiver.receive(admitted, head, body).await),
            Ok(Err(BodyError::Failed(failure))) => {
                respond_and_close(self.ingest.body_lost(&admitted, failure))
            }
            Ok(Err(BodyError::NoRoom)) => respond_and_close(self.ingest.no_room(admitted)),
            Err(_elapsed) => {
                respond_and_close(self.ingest.body_lost(&admitted, BodyFailure::Timeout))
            }
        }
    }

    /// Responds to a request whose body is not needed. Drains a small body, so that the connection can be reused.
    async fn discard_body(&self, answer: Outgoing, body: Incoming) -> IngestResult {
        let max_bytes = MAX_DISCARDED_BYTES.min(self.ingest.config.max_body_bytes);
        let declared = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
        if declared.is_none_or(|bytes| bytes > max_bytes) {
            return respond_and_close(answer);
        }

        match timeout(DISCARD_WITHIN, body.collect()).await {
            Ok(Ok(_)) => respond(answer),
            Ok(Err(_)) | Err(_) => respond_and_close(answer),
        }
    }

    /// Serves the paths that are not ingest URLs, and a node's check of its public URL.
    async fn own_route(&self, uri: &Uri) -> Option<Response<Full<Bytes>>> {
        match uri.path() {
            "/health" => Some(super::json(StatusCode::OK, &self.ready.ingest_health())),
            "/ready" => Some(Box::pin(super::ready(&self.ready)).await),
            "/openapi.json" => {
                Some(super::json(StatusCode::OK, &openapi::document(&self.ingest.config)))
            }
            path => {
                let answer = url_check::answer(uri.query()?)?;
                self.ingest.is_ingest_path(path).then(|| super::json(StatusCode::OK, &answer))
            }
        }
    }
}

/// Adds the response to the request's span. A 4xx is the client's error, and not the span's.
fn describe(span: &spans::Attributes<'_>, result: &IngestResult) {
    let Ok(response) = result else { return span.fail("unanswered") };
    span.count("http.response.status_code", response.status().as_u16());
    if response.status().is_server_error() {
        span.fail("unavailable");
    }
}

/// Whether an HTTP/2 head is within the limits configured for HTTP/1.1, using HTTP/2's size accounting.
fn is_within_limits(parts: &Parts, limits: &Limits) -> bool {
    const FIELD_BYTES: usize = 32;
    let field = |(name, value): (&HeaderName, &HeaderValue)| {
        name.as_str().len() + value.len() + FIELD_BYTES
    };

    let line = parts.uri.path_and_query().map_or(0, |target| target.as_str().len());
    let bytes = line + parts.headers.iter().map(field).sum::<usize>();
    parts.headers.len() <= limits.max_headers && bytes <= limits.max_header_bytes
}

/// Extracts the parts of the request line and headers that the edge needs.
fn request_head(parts: &Parts, origin: Origin) -> RequestHead {
    // The parser has already rejected conflicting or non-numeric values.
    let declared = parts.headers.get(CONTENT_LENGTH);
    RequestHead {
        method: parts.method.as_str().to_owned(),
        path: parts.uri.path().to_owned(),
        query: parts.uri.query().map(str::to_owned),
        headers: match parts.version {
            Version::HTTP_2 => http2_headers(parts),
            _one => http1_headers(&parts.headers),
        },
        content_length: declared.and_then(|value| value.to_str().ok()?.parse().ok()),
        remote: origin.remote,
        peer: origin.peer,
    }
}

/// Returns the headers of an HTTP/2 request, with a Host header derived from `:authority` if there is none.
fn http2_headers(parts: &Parts) -> Vec<(Bytes, Bytes)> {
    let mut host_header = None;
    if let Some(authority) = parts.uri.authority()
        && !parts.headers.contains_key(HOST)
    {
        let name = Bytes::from_static(HOST.as_str().as_bytes());
        // `user:password@` is a credential, and not part of a Host header.
        let host = authority.as_str().rsplit('@').next().unwrap_or_default();
        host_header = Some((name, Bytes::copy_from_slice(host.as_bytes())));
    }

    let copy = |(name, value): (&HeaderName, &HeaderValue)| {
        let name = Bytes::copy_from_slice(name.as_str().as_bytes());
        (name, Bytes::copy_from_slice(value.as_bytes()))
    };
    host_header.into_iter().chain(parts.headers.iter().map(copy)).collect()
}

/// Copies header names and values into one allocation, in the order they were received.
fn http1_headers(headers: &HeaderMap) -> Vec<(Bytes, Bytes)> {
    let length = |(name, value): (&HeaderName, &HeaderValue)| name.as_str().len() + value.len();
    let mut text = BytesMut::with_capacity(headers.iter().map(length).sum());
    let mut copy = |(name, value): (&HeaderName, &HeaderValue)| {
        text.extend_from_slice(name.as_str().as_bytes());
        let name = text.split().freeze();
        text.extend_from_slice(value.as_bytes());
        (name, text.split().freeze())
    };

    // Without a repeated name, the map has the original order.
    if headers.len() == headers.keys_len() {
        return headers.iter().map(copy).collect();
    }

    // The map groups the values of a repeated name. But every value is a slice of the received head, so sorting by address
    // restores the original order.
    let mut as_received: Vec<_> = headers.iter().collect();
    as_received.sort_by_key(|(_, value)| value.as_bytes().as_ptr());
    as_received.into_iter().map(&mut copy).collect()
}

/// Responds with `Connection: close`. The connection cannot be reused, because part of the body is unread.
fn respond_and_close(answer: impl Into<Outgoing>) -> IngestResult {
    let mut response = respond(answer.into())?;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    Ok(response)
}

/// Converts the edge's decision to an HTTP response.
fn respond(Outgoing { answer, headers, durability }: Outgoing) -> IngestResult {
    let (mut response, durable) = match answer {
        Answer::Send { status, body, retry_after_s, durable } => {
            let json = HeaderValue::from_static("application/json");
            let mut response = new_response(status, json, Bytes::from(body));
            if let Some(seconds) = retry_after_s {
                response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
            }
            (response, durable)
        }
        Answer::Said { status, content_type, body, durable } => {
            // Checked when the source was loaded, or when the worker's reply was parsed. A reply may have none.
            let has_content_type = !content_type.is_empty();
            let content_type = HeaderValue::from_maybe_shared(content_type);
            let text = HeaderValue::from_static("text/plain; charset=utf-8");
            let mut response = new_response(status, content_type.unwrap_or(text), body);
            if !has_content_type {
                response.headers_mut().remove(CONTENT_TYPE);
            }
            let nosniff = HeaderValue::from_static("nosniff");
            response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, nosniff);
            (response, durable)
        }
        Answer::CloseUnanswered => return Err(Unanswered),
    };

    for (name, value) in headers {
        // The edge has checked every value that comes from the request.
        if let Ok(value) = HeaderValue::try_from(value.into_bytes()) {
            response.headers_mut().append(name, value);
        }
    }
    if durable {
        response.headers_mut().insert(DURABILITY, HeaderValue::from_static(durability));
    }
    Ok(response)
}

/// Converts a response into that to a HEAD. The HTTP/2 server would otherwise send the body.
fn remove_body(response: &mut Response<Full<Bytes>>) {
    let length = std::mem::take(response.body_mut()).size_hint().lower();
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
}

fn new_response(status: u16, content_type: HeaderValue, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() =
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}
