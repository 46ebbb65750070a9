//! The pull port: the receiving half of the SQS JSON protocol, over the queues of pull sinks.
//!
//! A body is parsed only after its signature has been verified. A token is checked against the queue's name before the queue
//! is looked up, so it cannot discover other queues.

mod error;
mod messages;
mod queues;
mod request;
mod server;
mod signature;
#[cfg(test)]
mod tests;

pub(crate) use self::queues::PullActors;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::health::BriefLiveness;
use ankusa_actors::ports::Clock;
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderValue};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Body, Incoming};
use tokio::sync::watch;
use tokio::time::timeout;

use super::http::listener::{Ambiguous, Origin, Serve};
use crate::config::Config;
use crate::telemetry::metrics::Metrics;
use error::ErrorCode;
use queues::{Consumer, Queues};

// The parsers are public for the fuzz targets.
pub use error::Fault;
pub use request::{Call, Operation};
pub(crate) use server::PullServer;
pub use signature::Signature;

/// Enough for a batch of the most entries, with the longest ids.
const MAX_REQUEST_BYTES: usize = 64 * 1024;

struct PullPort {
    config: watch::Receiver<Arc<Config>>,
    has_tls: bool,
    body_timeout: Duration,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    queues: Queues,
}

#[derive(Clone)]
struct PullService(Arc<PullPort>);

impl Serve for PullService {
    type Body = Full<Bytes>;
    type Error = !;

    /// Otherwise the long poll of a consumer that has exited would lease the next hook, and use one of its attempts.
    const ALLOWS_HALF_CLOSE: bool = false;

    fn serve(
        &self,
        request: Request<Incoming>,
        _origin: Origin,
    ) -> impl Future<Output = Result<Response<Full<Bytes>>, !>> + Send + 'static {
        let port = Arc::clone(&self.0);
        async move { Ok(port.respond(request).await) }
    }
}

impl PullPort {
    async fn respond(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let (head, body) = request.into_parts();
        let body = self.read(&head, body).await;
        let is_read = body.is_ok();

        if is_read && (head.method == Method::GET || head.method == Method::HEAD) {
            match head.uri.path() {
                "/health" => return super::json(StatusCode::OK, &BriefLiveness::default()),
                "/ready" => return super::ready(&self.queues.actors.ready).await,
                _other => {}
            }
        }

        // A fault of the body takes precedence over one of the operation.
        let operation = Operation::of(&head);
        let name = operation.as_ref().map_or("unknown", |operation| operation.name());
        let result = match body.and_then(|body| self.admit(operation?, &head, &body)) {
            Ok((call, consumer)) => self.run_while_permitted(call, &consumer).await,
            Err(fault) => Err(fault),
        };
        let code = result.as_ref().map_or_else(|fault| fault.code.name, |_| "ok");
        self.metrics.pull_port.responded(name, code);

        // A client that sends no `X-Amz-Target` expects the XML protocol.
        let mut response = match result {
            Ok(body) => response(StatusCode::OK, body),
            Err(fault) if head.headers.contains_key("x-amz-target") => fault.response(),
            Err(fault) => fault.xml_response(),
        };
        if !is_read {
            // The connection cannot be reused, because part of the body may be unread.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Ends a long poll when a reload takes its queue from its token.
    async fn run_while_permitted(&self, call: Call, consumer: &Consumer) -> Result<Bytes, Fault> {
        let queue = call.queue.clone();
        let is_revoked = |config: &Arc<Config>| {
            let mut tokens = config.pull.iter().flat_map(|pull| &pull.tokens);
            !tokens.any(|token| {
                token.token == consumer.token.token
                    && queue.as_ref().is_none_or(|queue| token.covers(queue))
            })
        };

        let mut config = self.config.clone();
        let revoked = async { config.wait_for(is_revoked).await.is_ok() };
        tokio::select! {
            biased;
            true = revoked => Err(ErrorCode::ACCESS_DENIED.because("a reload has revoked the token")),
            result = self.queues.run(call, consumer) => result,
        }
    }

    async fn read(&self, head: &Parts, body: Incoming) -> Result<Bytes, Fault> {
        let too_large =
            || ErrorCode::TOO_LARGE.because(format!("the body exceeds {MAX_REQUEST_BYTES} bytes"));
        if head.extensions.get::<Ambiguous>().is_some() {
            return Err(ErrorCode::MALFORMED.because("the request's framing is ambiguous"));
        }
        if body.size_hint().lower() > MAX_REQUEST_BYTES as u64 {
            return Err(too_large());
        }

        match timeout(self.body_timeout, Limited::new(body, MAX_REQUEST_BYTES).collect()).await {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
            Ok(Err(_)) => Err(ErrorCode::MALFORMED.because("the body is incomplete")),
            Err(_) => Err(ErrorCode::TIMEOUT.because("the body did not arrive in time")),
        }
    }

    /// Returns the request, if it is signed with a token for its queue.
    fn admit(
        &self,
        operation: Operation,
        head: &Parts,
        body: &[u8],
    ) -> Result<(Call, Consumer), Fault> {
        // Authenticate: the access key is a token's name, and the secret key is its value.
        let signature = Signature::parse(head)?;
        let config = Arc::clone(&self.config.borrow());
        let mut tokens = config.pull.iter().flat_map(|pull| &pull.tokens);
        let token = tokens.find(|token| token.name == signature.access_key).ok_or_else(|| {
            ErrorCode::UNKNOWN_TOKEN.because("the access key is not the name of one of pull.tokens")
        })?;
        signature.verify(token.token.reveal(), body, self.clock.now_ms())?;

        // Authorize: only now is the body parsed, which names the queue.
        let call = operation.call(body)?;
        if let Some(queue) = &call.queue
            && !token.covers(queue)
        {
            let text = format!("the queues of token {} do not include {queue}", token.name);
            return Err(ErrorCode::ACCESS_DENIED.because(text));
        }

        let consumer = Consumer {
            base_url: self.base_url(head),
            region: signature.region.to_owned(),
            token: token.clone(),
        };
        Ok((call, consumer))
    }

    fn base_url(&self, head: &Parts) -> String {
        let proxied = head.headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
        let scheme = if self.has_tls || proxied { "https" } else { "http" };
        let host = head.headers.get(HOST).and_then(|host| host.to_str().ok());
        format!("{scheme}://{}", host.unwrap_or_default())
    }
}

fn response(status: StatusCode, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-amz-json-1.0"));
    if let Ok(id) = HeaderValue::try_from(messages::uuid(rand::random())) {
        headers.insert("x-amzn-requestid", id);
    }
    response
}
