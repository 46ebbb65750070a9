//! The HTTP sink: one request per delivery, with the body exactly as it was received, unless it has a `transform`.
//!
//! It uses no redirects, cookies, compression or proxy from the environment. The status determines the outcome, but a 2xx
//! counts only once the complete request has been written. The response body is read, up to a limit, so that the connection
//! can be reused, and after a failure its start is kept for operators. The sink of a source's `reply` reads all of it.

mod exchange;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_LENGTH, HOST, USER_AGENT};
use http::{HeaderValue, Method, Request, Uri};
use http_body_util::Full;
use tokio::time::{Instant, timeout};
use url::Url;

use ankusa_actors::model::egress::Egress;
use ankusa_actors::model::failure_cause::{FailureCause, Obstacle, RequestPart};
use ankusa_actors::model::forward::spelled_names;
use ankusa_actors::model::http_answer::{NOT_SIGNED, PERMANENT_STATUSES, status_reason};
use ankusa_actors::model::reply::WorkerReply;
use ankusa_actors::model::sink_policy::SinkPolicy;
use ankusa_actors::model::sink_spec::{
    AcceptedResponse, HTTP_MODULE, HttpSinkMethod, HttpSinkSpec, SinkSpecError,
};
use ankusa_actors::model::transform::Rendered;
use ankusa_actors::model::verify::Resigner;
use ankusa_actors::ports::{AttemptTerms, Attempted, Clock, Delivery, Outcome, ReplyTerms, Sink};

use super::as_provider::{self, AsProvider, HandlerFailure, ProviderRequest, was_checked};
use super::auth::{self, Auth, Authorized, SharedLogin};
use super::connection::{Outgoing, WorkerConnection};
use super::connector::Route;
use super::egress::check_url;
use super::failure::RequestFailure;
use super::headers::{HeaderValues, SinkHeaders};
use super::outbound::Outbound;
use super::pool::ConnectionPool;
use super::response::{SinkSecrets, may_have_credentials};
use super::spelling::SpelledNames;
use super::target::{host_and_target, parse_url};
use super::transform::Renderer;
use super::{public_host, reply, urls};
use crate::credentials::CredentialFiles;

/// The longest response time that a slow start plans for, however long the sink's timeout is.
const MAX_SLOW_START_MS: u64 = 30_000;

/// The `user-agent` of a request without the provider's. Common firewall rules reject a request that has none.
static AGENT: HeaderValue = HeaderValue::from_static("ankusa");

/// Delivers to one URL.
pub struct HttpSink {
    name: Option<String>,
    pool: Arc<ConnectionPool>,
    route: Route,
    method: Method,
    /// Path and query, or the absolute URL for a proxy.
    target: Uri,
    host: HeaderValue,
    /// Set with `keep_host`.
    host_keeper: Option<public_host::HostKeeper>,
    is_tls: bool,
    /// `host:port`, for failure reasons. The full URL may contain details that must not appear in a dead letter.
    authority: String,
    headers: SinkHeaders,
    auth: Option<Arc<Auth>>,
    as_provider: Option<Box<AsProvider>>,
    renderer: Option<Renderer>,
    secrets: SinkSecrets,
    timeout_ms: u64,
    max_response_bytes: usize,
    permanent_statuses: Vec<u16>,
    accepted_responses: Vec<AcceptedResponse>,
    policy: SinkPolicy,
    /// The reason why the egress rules deny the URL, if they do.
    denied: Option<RequestFailure>,
    clock: Arc<dyn Clock>,
}

impl HttpSink {
    /// Builds a sink.
    ///
    /// # Errors
    /// The first key of `spec` that is out of range, invalid or denied by the egress rules.
    pub fn new(spec: &HttpSinkSpec, outbound: &Outbound) -> Result<Self, SinkSpecError> {
        Self::with_files(spec, outbound, Some(CredentialFiles::default()), None)
    }

    /// Like [`Self::new`], for a sink whose credentials may be in `files`, which is `None` for an API-managed source.
    pub(super) fn with_files(
        spec: &HttpSinkSpec,
        outbound: &Outbound,
        files: Option<CredentialFiles>,
        signer: Option<Arc<Resigner>>,
    ) -> Result<Self, SinkSpecError> {
        let sink = Self::build(spec, outbound, files, signer)?;
        match sink.denied {
            Some(denied) => Err(SinkSpecError::new("url", denied.reason)),
            None => Ok(sink),
        }
    }

    /// Like [`Self::with_files`], but accepts a URL that the egress rules deny. Its deliveries then fail permanently.
    pub fn build(
        spec: &HttpSinkSpec,
        outbound: &Outbound,
        files: Option<CredentialFiles>,
        signer: Option<Arc<Resigner>>,
    ) -> Result<Self, SinkSpecError> {
        spec.check_bounds()?;
        let url = parse_url(&spec.url)?;
        let denied = denial(outbound.egress(), &url);

        let method = match spec.method {
            HttpSinkMethod::Post => Method::POST,
            HttpSinkMethod::Put => Method::PUT,
            HttpSinkMethod::Patch => Method::PATCH,
        };

        let authorization = urls::basic_authorization(&url);
        let authorization_text = authorization.as_ref().and_then(|value| value.to_str().ok());
        let secrets = SinkSecrets::of(spec, &url, authorization_text);
        let headers = SinkHeaders::new(spec, authorization, outbound.events())?;

        let route = outbound.route(&url, headers.overrides_host() || spec.keep_host);
        let (host, target) = host_and_target(&url, &route)?;
        let pool = outbound.pool(&url, spec.tls.clone().unwrap_or_default(), route.clone())?;

        let mut policy = spec.policy()?;
        policy.keeps_host = spec.keep_host;
        let signs_as_provider =
            spec.as_provider && signer.as_deref().is_none_or(Resigner::verifies_hooks);
        policy.sends_no_credentials = !signs_as_provider && !may_have_credentials(spec, &url);

        let auth = Auth::of(spec, &url, outbound, files)?;
        let as_provider = if spec.as_provider {
            Some(Box::new(AsProvider::new(spec, &url, &target, signer)?))
        } else {
            None
        };

        Ok(Self {
            name: spec.name.clone(),
            pool,
            route,
            method,
            target,
            host,
            host_keeper: spec.keep_host.then(Default::default),
            is_tls: url.scheme() == "https",
            authority: urls::authority(&url),
            headers,
            auth,
            as_provider,
            renderer: Renderer::of(spec, &outbound.renders)?,
            secrets,
            timeout_ms: spec.timeout_ms,
            max_response_bytes: spec.max_response_bytes,
            permanent_statuses: permanent_statuses(spec),
            accepted_responses: spec.accepted_responses.clone(),
            policy,
            denied,
            clock: outbound.clock(),
        })
    }

    pub(super) fn sharing(self, login: Option<&SharedLogin>) -> Self {
        let Some(login) = login else { return self };
        Self { auth: self.auth.map(|own| login.or(own)), ..self }
    }

    /// Replaces the timeout with one that may exceed the limit of a configured sink.
    pub fn with_timeout_ms(self, timeout_ms: u64) -> Self {
        Self { timeout_ms, ..self }
    }

    fn request(
        &self,
        delivery: &Delivery,
        rendered: Option<&Rendered>,
        provider: Option<&ProviderRequest<'_>>,
    ) -> Request<Full<Bytes>> {
        let body = body_of(delivery, rendered).clone();
        let mut values = HeaderValues::new();
        let mut headers =
            self.headers.of(delivery, rendered, provider, self.clock.as_ref(), &mut values);

        headers.entry(ACCEPT).or_insert(HeaderValue::from_static("*/*"));
        let agent = headers.entry(USER_AGENT).or_insert_with(|| AGENT.clone());
        if agent.is_empty() {
            agent.clone_from(&AGENT);
        }
        if let Some(keeper) = &self.host_keeper {
            keeper.add_headers(&delivery.envelope, &mut headers);
        }
        headers.entry(HOST).or_insert_with(|| self.host.clone());
        if let Route::Forward(proxy) = &self.route {
            proxy.authorize(&mut headers);
        }

        // The client omits the length of an empty body, and some servers reject a POST without one.
        if body.is_empty() {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        } else if self.auth.is_none()
            && let Some(length) = values.text(body.len())
        {
            // The client would allocate this value. With `auth` it still does, so that the length follows the credentials.
            headers.entry(CONTENT_LENGTH).or_insert(length);
        }

        let (method, target) = match provider {
            Some(provider) => (&provider.method, provider.target.as_ref().unwrap_or(&self.target)),
            None => (&self.method, &self.target),
        };
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method.clone();
        *request.uri_mut() = target.clone();
        *request.headers_mut() = headers;
        if self.as_provider.as_deref().is_some_and(AsProvider::keeps_header_case)
            && let Some(names) = spelled_names(&delivery.envelope)
        {
            request.extensions_mut().insert(SpelledNames(names.clone()));
        }
        request
    }
}

#[async_trait]
impl Sink for HttpSink {
    fn module(&self) -> &'static str {
        HTTP_MODULE
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    fn policy(&self) -> SinkPolicy {
        let mut policy = self.policy;

        // An existing handler was sized for the provider's pace, not for a backlog.
        policy.slow_start_ms = self.as_provider.as_ref().map(|provider| {
            let lifetime_ms = provider.signer.as_deref().and_then(Resigner::lifetime_ms);
            self.timeout_ms.min(MAX_SLOW_START_MS).min(lifetime_ms.unwrap_or(u64::MAX))
        });
        policy
    }

    /// A deferral, a 429, or a 503 with `Retry-After`. With any other status, `Retry-After` concerns only that hook.
    fn is_throttle(&self, outcome: &Outcome) -> bool {
        match outcome {
            Outcome::Retry(reason) => *reason == status_reason(429),
            Outcome::Deferred { .. } => true,
            Outcome::RetryAfter { reason, .. } => [429, 503].map(status_reason).contains(reason),
            Outcome::Ok | Outcome::Permanent(_) => false,
        }
    }

    fn destination(&self) -> Option<&str> {
        Some(&self.authority)
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        self.send(delivery, None, ReadResponse::AfterFailure, &mut WorkerContact::default())
            .await
            .outcome
    }

    async fn attempt(&self, delivery: &Delivery, terms: AttemptTerms<'_>) -> Attempted {
        let needs_new_connection = terms.needs_new_connection;
        let mut contact = WorkerContact { needs_new_connection, ..WorkerContact::default() };
        let (delivery, read_response) = match terms.reply {
            Some(reply) => {
                (Cow::Owned(reply::without_compression(delivery)), ReadResponse::Reply(reply))
            }
            None if terms.keeps_history => (Cow::Borrowed(delivery), ReadResponse::Always),
            None => (Cow::Borrowed(delivery), ReadResponse::AfterFailure),
        };
        let result = self.send(&delivery, None, read_response, &mut contact).await;
        result.into_attempted(&contact)
    }
}

/// A new connection, on which nothing has been sent.
pub struct OpenConnection(Box<WorkerConnection>);

/// How far an attempt got.
#[derive(Default)]
struct WorkerContact {
    /// The connection for the first request, if the caller has opened one.
    opened: Option<OpenConnection>,
    /// See [`AttemptTerms::needs_new_connection`].
    needs_new_connection: bool,
    /// The worker's status, if it responded.
    status: Option<u16>,
    /// Whether the attempt ended because no connection could be opened.
    is_unreachable: bool,
}

/// The cases in which an attempt keeps the start of the response.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadResponse {
    AfterFailure,
    Always,
    /// Always, and after a success also the complete body.
    Reply(ReplyTerms),
}

/// The state that all requests of one attempt share. There are several only if other credentials may succeed.
struct HttpAttempt<'a> {
    deadline: Instant,
    read_response: ReadResponse,
    contact: &'a mut WorkerContact,
}

impl HttpAttempt<'_> {
    const fn must_run_once(&self) -> bool {
        matches!(self.read_response, ReadResponse::Reply(terms) if terms.must_run_once)
    }
}

struct SendResult {
    outcome: Outcome,
    /// It applies only after a failure.
    cause: FailureCause,
    /// The start of the response, without secrets.
    response: Option<String>,
    reply: Option<Box<WorkerReply>>,
}

/// A response to a request of `as_provider` that another signature may have avoided.
struct FailedRequest {
    failure: HandlerFailure,
    status: u16,
    result: SendResult,
}

impl SendResult {
    const fn new(outcome: Outcome, cause: FailureCause) -> Self {
        Self { outcome, cause, response: None, reply: None }
    }

    const fn retry(reason: String, cause: FailureCause) -> Self {
        Self::new(Outcome::Retry(reason), cause)
    }

    const fn without_credentials(reason: String) -> Self {
        Self::retry(reason, FailureCause::Unreachable(Obstacle::Credentials))
    }

    /// Records that the request of a failed response lacked `part`, and appends `words` to the reason.
    fn explain(&mut self, part: RequestPart, words: &str) {
        if let FailureCause::Response { lacked, .. } = &mut self.cause
            && let Outcome::Retry(reason) | Outcome::Permanent(reason) = &mut self.outcome
        {
            lacked.get_or_insert(part);
            reason.push_str(words);
        }
    }

    fn into_attempted(self, contact: &WorkerContact) -> Attempted {
        let mut attempted = Attempted::from((self.outcome, self.response));
        attempted.status = contact.status;
        attempted.reply = self.reply;
        attempted.cause = Some(self.cause);
        attempted
    }
}

impl HttpSink {
    /// Makes one attempt. Also returns whether the worker was reached: false if no connection could be opened. `signer`
    /// is for a sink that has `as_provider` but no source.
    pub async fn attempt_and_reach(
        &self,
        delivery: &Delivery,
        signer: Option<&Resigner>,
    ) -> (Attempted, bool) {
        let mut contact = WorkerContact::default();
        let result = self.send(delivery, signer, ReadResponse::Always, &mut contact).await;
        (result.into_attempted(&contact), !contact.is_unreachable)
    }

    /// Opens a connection, and watches it for the time `watch`. A forwarded port accepts a connection although its worker is
    /// down, and then closes it. After a request, that would look like a worker that has crashed while it ran the hook.
    ///
    /// # Errors
    /// The reason that the worker is unreachable.
    pub async fn connect(&self, watch: Duration) -> Result<OpenConnection, String> {
        let opened = self.pool.open().await;
        let mut connection = opened
            .map_err(|error| RequestFailure::of(&*error, &self.authority, self.is_tls).reason)?;

        if !watch.is_zero() && timeout(watch, connection.closed()).await.is_ok() {
            return Err(format!("{} closed the connection before any request", self.authority));
        }
        Ok(OpenConnection(Box::new(connection)))
    }

    /// Like [`Self::attempt_and_reach`], on a connection from [`Self::connect`].
    pub async fn attempt_on(
        &self,
        connection: OpenConnection,
        delivery: &Delivery,
        signer: Option<&Resigner>,
    ) -> Attempted {
        let mut contact = WorkerContact { opened: Some(connection), ..WorkerContact::default() };
        let result = self.send(delivery, signer, ReadResponse::Always, &mut contact).await;
        result.into_attempted(&contact)
    }

    /// Makes one attempt.
    async fn send(
        &self,
        delivery: &Delivery,
        signer: Option<&Resigner>,
        read_response: ReadResponse,
        contact: &mut WorkerContact,
    ) -> SendResult {
        if let Some(denied) = &self.denied {
            return SendResult::new(Outcome::Permanent(denied.reason.clone()), denied.cause);
        }

        // A rendered body counts against the node's limit until the attempt ends.
        let counted = match &self.renderer {
            None => None,
            Some(renderer) => match renderer.render(delivery).await {
                Ok(counted) => Some(counted),
                Err(outcome) => return SendResult::new(outcome, FailureCause::Template),
            },
        };
        let rendered = counted.as_ref().map(|counted| &counted.rendered);

        // `timeout_ms` does not include the render.
        let deadline = Instant::now() + Duration::from_millis(self.timeout_ms);
        let mut attempt = HttpAttempt { deadline, read_response, contact };
        match &self.as_provider {
            None => self.send_once(delivery, rendered, None, &mut attempt).await,
            Some(provider) => self.send_as_provider(delivery, provider, signer, &mut attempt).await,
        }
    }

    /// Tries the provider's requests in turn, while a failure may be due to the signature: during a rotation the handler may
    /// have any of the secrets.
    ///
    /// Every attempt starts with the same request. Otherwise an outage would send hooks with a secret that the handler has
    /// never needed, and a handler that responds with 200 to a wrong signature would lose them.
    async fn send_as_provider(
        &self,
        delivery: &Delivery,
        provider: &AsProvider,
        signer: Option<&Resigner>,
        attempt: &mut HttpAttempt<'_>,
    ) -> SendResult {
        let signer = signer.or(provider.signer.as_deref());
        let now_ms = self.clock.now_ms();
        let requests = match provider.requests(delivery, signer, &self.method, now_ms) {
            Ok(requests) => requests,
            Err(error) => {
                let reason = format!("cannot repeat the provider's request: {error}");
                return SendResult::new(Outcome::Permanent(reason), FailureCause::Unknown);
            }
        };

        let mut decisive: Option<FailedRequest> = None;
        for request in &requests {
            if let Some(FailedRequest { failure, .. }) = decisive {
                let risks_repeat = attempt.must_run_once() && !failure.is_rejection();
                if risks_repeat || !failure.justifies(request, delivery.attempt) {
                    break;
                }
            }

            let mut result = self.send_once(delivery, None, Some(request), attempt).await;
            let FailureCause::Response { status, .. } = result.cause else { return result };
            let Some(failure) = HandlerFailure::of(status, &result.outcome) else { return result };
            // The status must not stand for the next request.
            attempt.contact.status = None;

            // The path may have a typing error, which the node cannot notice.
            if let Some(subpath) = delivery.subpath()
                && let Outcome::Retry(reason) | Outcome::Permanent(reason) = &mut result.outcome
            {
                *reason = format!("{reason} for the subpath {}", subpath.redacted());
            }

            // The handler of a source that verifies nothing gets no signature from the provider either.
            if let Err(cause) = request.signer
                && signer.map_or_else(|| was_checked(&delivery.envelope), Resigner::verifies_hooks)
            {
                result.explain(RequestPart::Signature, &format!("{NOT_SIGNED}{cause}"));
            }

            if decisive.as_ref().is_none_or(|failed| failure > failed.failure) {
                decisive = Some(FailedRequest { failure, status, result });
            }
        }

        // There is always a request.
        let Some(failed) = decisive else {
            return SendResult::retry(String::new(), FailureCause::Unknown);
        };
        attempt.contact.status = Some(failed.status);
        failed.result
    }

    /// Builds a request and sends it, with the credentials of `auth` if the sink has any.
    async fn send_once(
        &self,
        delivery: &Delivery,
        rendered: Option<&Rendered>,
        provider: Option<&ProviderRequest<'_>>,
        attempt: &mut HttpAttempt<'_>,
    ) -> SendResult {
        let build = || self.request(delivery, rendered, provider);
        let secrets: Vec<&str> = match provider {
            Some(provider) => provider.proof.secrets.iter().map(String::as_str).collect(),
            None => Vec::new(),
        };
        let Some(auth) = &self.auth else { return self.exchange(build, &secrets, attempt).await };

        // Boxed, so that the futures of other sinks' deliveries stay small.
        let body = body_of(delivery, rendered);
        Box::pin(self.exchange_with_auth(auth, build(), body, &secrets, attempt)).await
    }

    /// Sends `request` with credentials, and once more if the worker rejects them and there are others.
    async fn exchange_with_auth(
        &self,
        auth: &Auth,
        request: Outgoing,
        body: &Bytes,
        secrets: &[&str],
        attempt: &mut HttpAttempt<'_>,
    ) -> SendResult {
        let first = match auth.authorize(&request, body, attempt.deadline).await {
            Ok(authorized) => authorized,
            Err(reason) => return SendResult::without_credentials(reason),
        };
        let result = self.exchange_authorized(&first, secrets, attempt).await;
        let rejection = attempt.contact.status.filter(|status| auth::REJECTIONS.contains(status));
        let Some(status) = rejection else { return result };

        auth.review(&first, status).await;
        let second = match auth.authorize(&request, body, attempt.deadline).await {
            Ok(authorized) => authorized,
            Err(reason) => return SendResult::without_credentials(reason),
        };
        if second.has_credentials_of(&first) {
            return result;
        }

        // It may be the last owner of credentials that were replaced.
        drop(first);
        self.exchange_authorized(&second, secrets, attempt).await
    }

    async fn exchange_authorized(
        &self,
        authorized: &Authorized,
        secrets: &[&str],
        attempt: &mut HttpAttempt<'_>,
    ) -> SendResult {
        // The status of an earlier request must not stand for this one.
        let needs_new_connection = attempt.contact.needs_new_connection;
        *attempt.contact = WorkerContact { needs_new_connection, ..WorkerContact::default() };
        let secrets = [secrets, &auth::secrets_of(&authorized.request)].concat();
        self.exchange(|| authorized.request.clone(), &secrets, attempt).await
    }
}

fn denial(egress: &Egress, url: &Url) -> Option<RequestFailure> {
    let reason = check_url(egress, url).err()?;
    let is_plain_denied = url.scheme() == "http" && !egress.allows_http();
    let obstacle =
        if is_plain_denied { Obstacle::PlainHttpDenied } else { Obstacle::AddressDenied };
    Some(RequestFailure::unreachable(obstacle, reason))
}

fn body_of<'a>(delivery: &'a Delivery, rendered: Option<&'a Rendered>) -> &'a Bytes {
    match rendered {
        Some(rendered) => &rendered.body,
        None => &delivery.envelope.body,
    }
}

/// With `auth` or `as_provider`, a rejection concerns the credentials and not the hook, so it is retried by default.
fn permanent_statuses(spec: &HttpSinkSpec) -> Vec<u16> {
    if let Some(configured) = &spec.permanent_statuses {
        return configured.clone();
    }
    let rejects_credentials = |status: &u16| {
        (spec.auth.is_some() && auth::REJECTIONS.contains(status))
            || (spec.as_provider && as_provider::REJECTIONS.contains(status))
    };
    PERMANENT_STATUSES.into_iter().filter(|status| !rejects_credentials(status)).collect()
}
