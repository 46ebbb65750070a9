//! Runs one operation on a remote store: attempts, backoff, credentials and the circuit breaker, within one deadline.
//!
//! The [`Dialect`] supplies the provider-specific parts, such as signing. Each attempt is signed when it is sent, so a
//! retry has a current timestamp.
//!
//! A success counts only if it bears the store's *mark*: a header or a document that other servers do not send. A proxy
//! without a route may return 200 for every request, and a caller would then delete its only copy of what it had "written".
//! A success without the mark is an outage: it is retried, and counts in the circuit breaker.

use std::sync::Arc;
use std::time::Duration;

use ankusa_core::ports::{BlobError, BlobEvent, BlobScope, Clock, Entropy, Event, Events, lock};
use async_trait::async_trait;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use reqwest::{Body, Request};
use tokio::time::{Instant, sleep_until, timeout_at};
use url::Url;

use super::answer::{Answer, Refusal};
use super::body::{PiecesBody, total};
use super::breaker::{Breaker, BreakerOptions, Breakers, Ended, Pass};
use super::exchange::{ExchangeResult, TimeLimits, exchange};
use super::options::TransportOptions;
use super::pool::{Pool, Pools};
use super::retry::{is_transient, retry_after, wait};
use super::spec_error::BlobSpecError;

/// The maximum size of a response that is not an object, such as a listing page or an error, in bytes.
pub(crate) const PAGE_MAX_BYTES: u64 = 16 << 20;

pub(crate) const AGENT: &str = concat!("ankusa/", env!("CARGO_PKG_VERSION"));

/// The error message for a success without the store's mark.
const UNMARKED: &str = "this endpoint does not respond like an object store";

/// A request for credentials that reaches the deadline gets this time to return its error, which names the cause.
const CREDENTIALS_GRACE: Duration = Duration::from_millis(100);

/// The resources that the adapters of a node share.
#[derive(Clone)]
pub struct World {
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub events: Arc<dyn Events>,
    pub pools: Arc<Pools>,
    pub breakers: Arc<Breakers>,
}

/// The provider-specific parts of the protocol.
#[async_trait]
pub trait Dialect: Send + Sync {
    /// Authenticates a request with the current time and credentials. Called once per attempt.
    ///
    /// # Errors
    /// No credentials are available. `transport` is retried; any other error is final.
    async fn authorize(&self, request: &mut Request, deadline: Instant) -> Result<(), BlobError>;

    /// Returns whether a response bears the store's mark. Called for every 2xx and 416.
    fn is_from_store(&self, _ask: &Ask, _answer: &Answer) -> bool {
        true
    }

    /// Returns the effective status of a response. S3 can send 200 and then report a failure in the body.
    fn status(&self, answer: &Answer) -> StatusCode {
        answer.status
    }

    /// Parses an error response.
    fn refusal(&self, answer: &Answer) -> Refusal;

    /// Drops the credentials and returns true if the response shows that they have expired and can be renewed. Called for
    /// an error response that would otherwise be final, with at most one renewal per request.
    async fn drops_credentials(&self, answer: &Answer, refusal: &Refusal) -> bool;

    /// Returns whether a provider-specific error code means throttling.
    fn is_throttle(&self, _refusal: &Refusal) -> bool {
        false
    }

    /// Returns whether this provider's response is retryable although its status is normally final.
    fn passes(&self, _status: StatusCode, _refusal: &Refusal) -> bool {
        false
    }
}

/// The template of a request, from which each attempt is built.
#[derive(Clone, Debug)]
pub struct Ask {
    pub method: Method,
    pub url: Url,
    pub headers: HeaderMap,
    pub body: Vec<Bytes>,
    /// The bytes that the store processes for this request, if more than its body. They determine the timeout.
    pub moves_bytes: u64,
    /// The maximum response size, in bytes. A larger response is an error.
    pub answer_max_bytes: u64,
}

impl Ask {
    pub fn new(method: Method, url: Url) -> Self {
        Self {
            method,
            url,
            headers: HeaderMap::new(),
            body: Vec::new(),
            moves_bytes: 0,
            answer_max_bytes: PAGE_MAX_BYTES,
        }
    }

    /// Returns the size that determines the timeout.
    pub(crate) fn bytes(&self) -> u64 {
        total(&self.body).max(self.moves_bytes)
    }

    /// Returns whether the URL has a query parameter with this name.
    pub(crate) fn has_parameter(&self, name: &str) -> bool {
        self.url.query_pairs().any(|(parameter, _)| parameter == name)
    }
}

/// The retry state of one request.
#[derive(Debug, Default)]
pub(crate) struct Tries {
    failures: u32,
    throttles: u32,
    /// Whether the credentials have been renewed, which happens at most once per request.
    renewed: bool,
    bypasses_breaker: bool,
}

impl Tries {
    /// Counts a failed attempt. Returns the backoff before the next one, or `None` if there is none.
    ///
    /// Throttling is retried beyond `retries`, unless that is 0, and then always waits at least half of the backoff.
    /// `jitter` is a random number in `[0, 1)`.
    fn backoff(&mut self, is_throttle: bool, retries: u32, jitter: f64) -> Option<Duration> {
        let count = if is_throttle { &mut self.throttles } else { &mut self.failures };
        *count = count.saturating_add(1);

        if *count <= retries {
            Some(wait(*count, jitter))
        } else if is_throttle && retries > 0 {
            Some(wait(*count, 0.5 + jitter / 2.0))
        } else {
            None
        }
    }
}

/// The HTTP transport to one bucket.
pub struct Transport {
    scope: BlobScope,
    options: TransportOptions,
    world: World,
    pool: Arc<Pool>,
    breaker: Arc<Breaker>,
    /// The assumption about a bucket that has not been probed.
    pub(crate) assumes_multipart_conditions: bool,
}

/// The result of one attempt.
enum AttemptResult {
    /// A response that is not retryable. The refusal is empty for a success.
    Answered(Answer, Refusal),
    Failed(RetryableFailure),
}

/// A retryable failure.
struct RetryableFailure {
    error: BlobError,
    /// The minimum delay that the store requested.
    not_before: Option<Duration>,
    /// Set if the failure counts against the store's health.
    pass: Option<Pass>,
}

impl RetryableFailure {
    /// Ends the request with this failure: reports it to the breaker, if it counts there, and returns its error.
    fn into_final_error(self) -> BlobError {
        if let Some(pass) = self.pass {
            pass.ended(Ended::Failed);
        }
        self.error
    }
}

impl Transport {
    /// Creates the transport to `bucket` at `endpoint`, which is a scheme, a host and a port.
    ///
    /// # Errors
    /// An option is invalid, or differs from that of a store with the same pool or breaker.
    pub fn new(
        scope: BlobScope,
        endpoint: &Url,
        bucket: &str,
        options: &TransportOptions,
        world: &World,
    ) -> Result<Self, BlobSpecError> {
        let origin = endpoint.origin().ascii_serialization();
        let pool = world.pools.of(&origin, options)?;
        let breaker =
            world.breakers.of(&origin, bucket, BreakerOptions::from(options), &world.events)?;
        Ok(Self {
            scope,
            options: options.clone(),
            world: world.clone(),
            pool,
            breaker,
            assumes_multipart_conditions: true,
        })
    }

    /// Returns whether the store is known to enforce the condition of a create on a multipart upload.
    pub(crate) fn trusts_multipart_conditions(&self) -> bool {
        let probed = *lock(&self.breaker.enforces_multipart_conditions);
        probed.unwrap_or(self.assumes_multipart_conditions)
    }

    pub(crate) fn trust_multipart_conditions(&self, trusts: bool) {
        *lock(&self.breaker.enforces_multipart_conditions) = Some(trusts);
    }

    pub const fn options(&self) -> &TransportOptions {
        &self.options
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.world.clock.now_ms()
    }

    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.world.clock
    }

    /// Returns the deadline of an operation that starts now.
    pub fn deadline(&self, requested: Option<Instant>) -> Instant {
        let own = Instant::now() + self.options.op_deadline();
        requested.map_or(own, |requested| requested.min(own))
    }

    /// Sends a request, with retries, until the response is final. It may still be an error response.
    ///
    /// # Errors
    /// No final response arrived within the retries or the deadline.
    pub async fn send(
        &self,
        dialect: &dyn Dialect,
        ask: &Ask,
        deadline: Instant,
    ) -> Result<Answer, BlobError> {
        self.send_with(dialect, ask, deadline, Tries::default()).await
    }

    /// Like [`Self::send`], for the abort of an upload. It bypasses the breaker, which the upload's failure may have opened.
    pub(crate) async fn send_abort(
        &self,
        dialect: &dyn Dialect,
        ask: &Ask,
        deadline: Instant,
    ) -> Result<Answer, BlobError> {
        let tries = Tries { bypasses_breaker: true, ..Tries::default() };
        self.send_with(dialect, ask, deadline, tries).await
    }

    async fn send_with(
        &self,
        dialect: &dyn Dialect,
        ask: &Ask,
        deadline: Instant,
        mut tries: Tries,
    ) -> Result<Answer, BlobError> {
        loop {
            if let Some(answer) = self.try_once(dialect, ask, deadline, &mut tries).await? {
                return Ok(answer);
            }
        }
    }

    /// Runs one attempt of [`Self::send`], for callers that check their progress before they retry. Returns `None`, after
    /// the backoff, if the attempt failed and may be retried.
    ///
    /// # Errors
    /// No final response arrived within the retries or the deadline.
    pub(crate) async fn try_once(
        &self,
        dialect: &dyn Dialect,
        ask: &Ask,
        deadline: Instant,
        tries: &mut Tries,
    ) -> Result<Option<Answer>, BlobError> {
        match self.attempt(dialect, ask, deadline, tries.bypasses_breaker).await? {
            AttemptResult::Answered(answer, refusal) => {
                // After expired credentials, the next attempt needs no backoff and does not count as a retry.
                let may_renew = !tries.renewed && !answer.status.is_success();
                if may_renew && dialect.drops_credentials(&answer, &refusal).await {
                    tries.renewed = true;
                    return Ok(None);
                }
                Ok(Some(answer))
            }
            AttemptResult::Failed(failure) => {
                self.wait_for_retry(failure, deadline, tries).await?;
                Ok(None)
            }
        }
    }

    /// Counts a failed attempt, and sleeps until the next one may start.
    ///
    /// # Errors
    /// The retries are used up, or the next attempt would not start before the deadline.
    async fn wait_for_retry(
        &self,
        failure: RetryableFailure,
        deadline: Instant,
        tries: &mut Tries,
    ) -> Result<(), BlobError> {
        let is_throttle = matches!(failure.error, BlobError::Throttled { .. });
        let jitter = self.world.entropy.unit();
        let Some(backoff) = tries.backoff(is_throttle, self.options.retries, jitter) else {
            return Err(failure.into_final_error());
        };

        let retry_at = Instant::now() + backoff.max(failure.not_before.unwrap_or_default());
        if retry_at >= deadline {
            // A failure that is not the store's keeps its error, which has the cause or the delay that the caller should wait.
            let is_kept = failure.pass.is_none();
            let error = failure.into_final_error();
            return Err(if is_kept { error } else { BlobError::Deadline });
        }

        let RetryableFailure { error, pass, .. } = failure;
        if let Some(pass) = pass {
            pass.retried();
        }
        tracing::debug!(retried = %error, "a request to the {} store failed", self.scope.as_str());
        self.world.events.emit(&Event::Blob(BlobEvent::Retried { scope: self.scope }));
        sleep_until(retry_at).await;
        Ok(())
    }

    /// Signs and sends the request once, if the breaker allows it.
    ///
    /// # Errors
    /// The failure must not be retried.
    async fn attempt(
        &self,
        dialect: &dyn Dialect,
        ask: &Ask,
        deadline: Instant,
        bypasses_breaker: bool,
    ) -> Result<AttemptResult, BlobError> {
        if Instant::now() >= deadline {
            return Err(BlobError::Deadline);
        }

        // The breaker comes first, so that a rejected request does not wait for a connection.
        let pass = if bypasses_breaker { Some(self.breaker.bypass()) } else { self.breaker.ask() };
        let pass = pass.ok_or(BlobError::BreakerOpen)?;
        let _connection = self.pool.checkout(deadline).await?;

        // Sign after the wait for a connection, so that the timestamp is current. A failure to get credentials does not
        // count against the store's health.
        let mut request = build_request(ask);
        let authorized = dialect.authorize(&mut request, deadline);
        match timeout_at(deadline + CREDENTIALS_GRACE, authorized).await {
            Ok(Ok(())) if Instant::now() < deadline => {}
            Ok(Ok(())) | Err(_) => return Err(BlobError::Deadline),
            Ok(Err(error @ BlobError::Transport(_))) => {
                return Ok(AttemptResult::Failed(RetryableFailure {
                    error,
                    not_before: None,
                    pass: None,
                }));
            }
            Ok(Err(error)) => return Err(error),
        }
        // Added after signing, because proxies may rewrite it.
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));

        let limits = TimeLimits { began: Instant::now(), deadline, options: &self.options };
        match exchange(self.pool.client(), request, ask, &limits).await {
            ExchangeResult::Complete(answer)
                if reports_success(&answer) && !dialect.is_from_store(ask, &answer) =>
            {
                Ok(AttemptResult::Failed(RetryableFailure {
                    error: BlobError::Transport(UNMARKED.to_owned()),
                    not_before: None,
                    pass: Some(pass),
                }))
            }
            ExchangeResult::Complete(answer) => {
                let latency = limits.latency_if_small(ask, &answer);
                Ok(self.classify(dialect, answer, pass, latency))
            }
            ExchangeResult::Broken(why) => {
                let error = BlobError::Transport(why);
                Ok(AttemptResult::Failed(RetryableFailure {
                    error,
                    not_before: None,
                    pass: Some(pass),
                }))
            }
            ExchangeResult::CutOff { is_silent } => {
                pass.ended(if is_silent { Ended::Failed } else { Ended::Unsaid });
                Err(BlobError::Deadline)
            }
            ExchangeResult::TooLong => Err(BlobError::Misconfigured(format!(
                "a single read is limited to {} bytes",
                ask.answer_max_bytes
            ))),
        }
    }

    /// Decides whether a response is final or retryable, and how it counts in the breaker. `latency` is set only for a
    /// small request.
    fn classify(
        &self,
        dialect: &dyn Dialect,
        answer: Answer,
        pass: Pass,
        latency: Option<Duration>,
    ) -> AttemptResult {
        let answer = Answer { status: dialect.status(&answer), ..answer };
        if answer.status.is_success() {
            pass.ended(Ended::Answered { small: latency });
            return AttemptResult::Answered(answer, Refusal::default());
        }

        let refusal = dialect.refusal(&answer);
        let not_before = retry_after(answer.status, &answer.headers, self.now_ms());
        let is_throttle = answer.status == StatusCode::TOO_MANY_REQUESTS
            || not_before.is_some()
            || dialect.is_throttle(&refusal);
        let has_transient_status = is_transient(answer.status);
        let has_retryable_code = dialect.passes(answer.status, &refusal);

        // Throttling counts neither for nor against the store's health.
        if is_throttle && (has_transient_status || has_retryable_code) {
            pass.ended(Ended::Unsaid);
            let error = throttled_error(not_before);
            return AttemptResult::Failed(RetryableFailure { error, not_before, pass: None });
        }

        // The failure keeps the pass: whether it counts depends on whether the request is retried.
        if has_transient_status {
            let error = answer.error(&refusal, self.now_ms());
            return AttemptResult::Failed(RetryableFailure {
                error,
                not_before: None,
                pass: Some(pass),
            });
        }

        // Any other error response shows that the store works, even if the request is retried.
        pass.ended(Ended::Answered { small: latency });
        if has_retryable_code {
            let error = BlobError::Transport(format!("{} {}", answer.status, refusal.code));
            return AttemptResult::Failed(RetryableFailure { error, not_before: None, pass: None });
        }
        AttemptResult::Answered(answer, refusal)
    }
}

/// Returns whether an adapter may turn this response into a success. A 416 is an empty read past the end of an object.
fn reports_success(answer: &Answer) -> bool {
    answer.status.is_success() || answer.status == StatusCode::RANGE_NOT_SATISFIABLE
}

/// Returns the error for throttling. The store's delay is rounded up to seconds, and is at least one second.
fn throttled_error(delay: Option<Duration>) -> BlobError {
    let seconds = delay.unwrap_or_default().as_millis().div_ceil(1_000).max(1);
    BlobError::Throttled { seconds: u64::try_from(seconds).unwrap_or(u64::MAX) }
}

/// Builds the unsigned request of one attempt.
fn build_request(ask: &Ask) -> Request {
    let mut request = Request::new(ask.method.clone(), ask.url.clone());
    *request.headers_mut() = ask.headers.clone();
    if total(&ask.body) > 0 {
        *request.body_mut() = Some(Body::wrap(PiecesBody::new(&ask.body)));
    } else if matches!(ask.method, Method::PUT | Method::POST) {
        // PUT and POST need a length even if the body is empty, and hyper omits it then.
        request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    request
}
