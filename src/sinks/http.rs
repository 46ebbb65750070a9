//! The HTTP sink: one request per delivery, with the body exactly as it was received.
//!
//! It uses no redirects, cookies, compression or proxy from the environment. The status alone determines the outcome. The
//! response body is read, up to a limit, only so that the connection can be reused.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_LENGTH, HOST, RETRY_AFTER};
use http::{HeaderValue, Method, Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use percent_encoding::percent_decode_str;
use tokio::time::{Instant, timeout_at};
use url::{Position, Url};

use ankusa_actors::model::http_answer::Verdict;
use ankusa_actors::model::sink_spec::{HttpSinkMethod, HttpSinkSpec, SinkSpecError};
use ankusa_actors::ports::{Clock, Delivery, Outcome, Sink};

use super::egress::check_url;
use super::failure;
use super::headers::SinkHeaders;
use super::outbound::Outbound;
use super::pool::Pool;

/// Delivers to one URL.
pub struct HttpSink {
    pool: Arc<Pool>,
    method: Method,
    /// Path and query.
    target: Uri,
    host: HeaderValue,
    is_tls: bool,
    /// `host:port`, for failure reasons. The full URL may contain details that must not appear in a dead letter.
    authority: String,
    headers: SinkHeaders,
    timeout_ms: u64,
    max_response_bytes: usize,
    /// The reason why the egress rules deny the URL, if they do.
    denied: Option<String>,
    clock: Arc<dyn Clock>,
}

impl HttpSink {
    /// Builds a sink.
    ///
    /// # Errors
    /// The first key of `spec` that is out of range, invalid or denied by the egress rules.
    pub fn new(spec: &HttpSinkSpec, outbound: &Outbound) -> Result<Self, SinkSpecError> {
        let sink = Self::for_backlog(spec, outbound)?;
        match sink.denied {
            Some(denied) => Err(SinkSpecError::new("url", denied)),
            None => Ok(sink),
        }
    }

    /// Builds the sink of a source that was accepted under earlier egress rules. A URL that is now denied does not
    /// prevent the node from starting: each of its deliveries fails permanently, with that reason.
    ///
    /// # Errors
    /// As [`Self::new`], except for a denied URL.
    pub fn for_backlog(spec: &HttpSinkSpec, outbound: &Outbound) -> Result<Self, SinkSpecError> {
        spec.check_bounds()?;
        let (url, host, target) = parse_url(&spec.url)?;
        let denied = check_url(outbound.egress(), &url).err();
        let method = match spec.method {
            HttpSinkMethod::Post => Method::POST,
            HttpSinkMethod::Put => Method::PUT,
            HttpSinkMethod::Patch => Method::PATCH,
        };
        let pool = outbound
            .pool(&url)
            .map_err(|why| SinkSpecError::new("url", format!("cannot be connected to: {why}")))?;
        Ok(Self {
            pool,
            method,
            target,
            host,
            is_tls: url.scheme() == "https",
            authority: authority(&url),
            headers: SinkHeaders::new(spec, authorization(&url))?,
            timeout_ms: spec.timeout_ms,
            max_response_bytes: spec.max_response_bytes,
            denied,
            clock: outbound.clock(),
        })
    }

    fn request(&self, delivery: &Delivery) -> Request<Full<Bytes>> {
        let body = delivery.envelope.body.clone();
        let mut headers = self.headers.of(delivery, self.clock.now_ms());
        headers.entry(ACCEPT).or_insert(HeaderValue::from_static("*/*"));
        headers.entry(HOST).or_insert_with(|| self.host.clone());
        // The client omits the length of an empty body, and some servers reject a POST without one.
        if body.is_empty() {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.target.clone();
        *request.headers_mut() = headers;
        request
    }

    /// Derives the outcome from the response head.
    fn outcome(&self, response: &Response<Incoming>) -> Outcome {
        let status = response.status().as_u16();
        let retry_after = response.headers().get(RETRY_AFTER).map(HeaderValue::as_bytes);
        match Verdict::new(status, retry_after, self.clock.now_ms()) {
            Verdict::Delivered => Outcome::Ok,
            Verdict::Permanent => Outcome::Permanent(answered(status)),
            Verdict::RetryAfter { ms } => Outcome::RetryAfter { ms, reason: answered(status) },
            Verdict::Retry => Outcome::Retry(answered(status)),
        }
    }

    /// Reads the body to its end or to `max_response_bytes`. Dropping an unfinished body closes the connection.
    async fn finish(&self, mut body: Incoming) {
        let announced_bytes = body.size_hint().exact();
        let announced_bytes = announced_bytes.and_then(|bytes| usize::try_from(bytes).ok());
        if announced_bytes.is_some_and(|bytes| bytes > self.max_response_bytes) {
            return;
        }
        let mut read_bytes = 0_usize;
        while read_bytes < self.max_response_bytes {
            match body.frame().await {
                Some(Ok(frame)) => {
                    let bytes = frame.data_ref().map_or(0, Bytes::len);
                    read_bytes = read_bytes.saturating_add(bytes);
                }
                Some(Err(_)) | None => return,
            }
        }
    }
}

#[async_trait]
impl Sink for HttpSink {
    fn module(&self) -> &'static str {
        "Elixir.Ankusa.Sink.Http"
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        if let Some(denied) = &self.denied {
            return Outcome::Permanent(denied.clone());
        }
        let deadline = Instant::now() + Duration::from_millis(self.timeout_ms);
        let sent = self.pool.send(self.request(delivery));
        let (response, mut connection) = match timeout_at(deadline, sent).await {
            Ok(Ok(answered)) => answered,
            Ok(Err(error)) => {
                return Outcome::Retry(failure::reason(&*error, &self.authority, self.is_tls));
            }
            Err(_elapsed) => {
                return Outcome::Retry(format!(
                    "no answer from {} within {} ms",
                    self.authority, self.timeout_ms
                ));
            }
        };
        let outcome = self.outcome(&response);
        // The status has decided the outcome. Reading the body cannot change it, and is limited by the attempt's
        // deadline.
        let finished = connection.finish(self.finish(response.into_body()));
        if timeout_at(deadline, finished).await == Ok(true) {
            self.pool.keep(connection);
        }
        outcome
    }
}

fn answered(status: u16) -> String {
    match status {
        300..=399 => format!("worker answered {status}, and redirects are not followed"),
        _other => format!("worker answered {status}"),
    }
}

/// Returns the parsed URL, the `host` header and the request target.
fn parse_url(text: &str) -> Result<(Url, HeaderValue, Uri), SinkSpecError> {
    let refuse = |problem: String| SinkSpecError::new("url", problem);
    let url = Url::parse(text).map_err(|error| refuse(format!("is not a URL: {error}")))?;
    if !matches!(url.scheme(), "http" | "https") {
        let scheme = url.scheme();
        return Err(refuse(format!(
            "has the scheme {scheme}: only https and http are delivered to"
        )));
    }
    let unsendable = |error: http::Error| refuse(format!("cannot be sent: {error}"));
    let host = url[Position::BeforeHost..Position::AfterPort].parse::<HeaderValue>();
    let host = host.map_err(|error| unsendable(error.into()))?;
    let target = url[Position::BeforePath..Position::AfterQuery].parse::<Uri>();
    let target = target.map_err(|error| unsendable(error.into()))?;
    Ok((url, host, target))
}

/// Returns the Basic `authorization` header for the URL's credentials, if it has any.
fn authorization(url: &Url) -> Option<HeaderValue> {
    let (user, password) = (url.username(), url.password());
    if user.is_empty() && password.is_none() {
        return None;
    }
    let decoded = |text| percent_decode_str(text).collect::<Vec<u8>>();
    let credentials = [decoded(user), decoded(password.unwrap_or_default())].join(&b':');
    let value = format!("Basic {}", STANDARD.encode(credentials));
    let mut value = HeaderValue::from_maybe_shared(Bytes::from(value)).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn authority(url: &Url) -> String {
    let port = url.port_or_known_default().unwrap_or_default();
    format!("{}:{port}", url.host_str().unwrap_or_default())
}
