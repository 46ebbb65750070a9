//! Requests for credentials: to a metadata server, STS, or a token or federation endpoint.

use std::time::Duration;

use ankusa_core::ports::BlobError;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Request, retry};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};
use url::{Url, form_urlencoded};

use super::answer::{Answer, Refusal, describe_error};
use super::exchange::{ReadError, read_body, root_cause};
use super::options::TransportOptions;
use super::spec_error::BlobSpecError;
use super::transport::AGENT;
use super::{pool, proxy};

/// The total timeout of one request. An absent metadata server does not refuse the connection; it never responds.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum response size, in bytes.
const ANSWER_MAX_BYTES: u64 = 256 << 10;

/// An HTTP client for credential requests.
pub struct SideChannel {
    client: Client,
}

impl SideChannel {
    /// Returns a client for metadata servers, which are on the host's own link and never behind a proxy.
    ///
    /// # Errors
    /// The machine has no root certificates.
    pub fn new() -> Result<Self, String> {
        Self::build(Client::builder().no_proxy())
    }

    /// Returns a client for a remote token service. It uses the store's proxy, and trusts `cacertfile` in addition to
    /// the system's roots: a store with a private CA can have a public token service.
    pub(crate) fn remote(options: &TransportOptions) -> Result<Self, BlobSpecError> {
        let roots = pool::certificates(options)?.unwrap_or_default();
        let client = proxy::route(Client::builder(), options)?.tls_certs_merge(roots);
        Self::build(client).map_err(|why| BlobSpecError::new("cacertfile", why))
    }

    fn build(client: ClientBuilder) -> Result<Self, String> {
        let client = client
            .redirect(Policy::none())
            .user_agent(AGENT)
            .referer(false)
            .retry(retry::never())
            .http1_only()
            .build()
            .map_err(|error| root_cause(&error))?;
        Ok(Self { client })
    }

    /// Sends a request once. The caller checks the status.
    ///
    /// # Errors
    /// `transport` if no complete response arrives in time. The operation then retries.
    pub(crate) async fn ask(
        &self,
        request: Request,
        deadline: Instant,
    ) -> Result<Answer, BlobError> {
        self.ask_with_hint(request, deadline, "").await
    }

    /// Like [`Self::ask`]. `if_silent` continues the error of a timeout.
    pub(crate) async fn ask_with_hint(
        &self,
        request: Request,
        deadline: Instant,
        if_silent: &str,
    ) -> Result<Answer, BlobError> {
        let host = request.url().host_str().unwrap_or_default().to_owned();
        let failed = |why: &str| BlobError::Transport(format!("credentials from {host}: {why}"));
        let until = (Instant::now() + TIMEOUT).min(deadline);

        // One timeout covers the request and the entire response.
        let exchange = async {
            let response =
                self.client.execute(request).await.map_err(|error| failed(&root_cause(&error)))?;
            let status = response.status();
            let headers = response.headers().clone();
            let body = match read_body(response, ANSWER_MAX_BYTES).await {
                Ok(body) => body,
                Err(ReadError::TooLong) => return Err(failed("the response is too large")),
                Err(ReadError::Broken(why)) => return Err(failed(&why)),
            };
            Ok(Answer { status, headers, body })
        };
        timeout_at(until, exchange).await.unwrap_or_else(|_| {
            Err(failed(&format!("timed out waiting for a response{if_silent}")))
        })
    }
}

/// Builds a POST request with a URL-encoded form.
pub(crate) fn form_request(url: Url, fields: &[(&str, &str)]) -> Request {
    let mut request = Request::new(Method::POST, url);
    let content_type = HeaderValue::from_static("application/x-www-form-urlencoded");
    request.headers_mut().insert(CONTENT_TYPE, content_type);
    let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    *request.body_mut() = Some(form.into());
    request
}

/// Describes an OAuth 2.0 error response: its status, `error` and `error_description`.
pub(crate) fn oauth_message(answer: &Answer) -> String {
    let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let field = |name: &str| body.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let refusal =
        Refusal { code: field("error"), message: field("error_description"), region: None };
    describe_error(answer.status, &refusal)
}

/// Converts the error response of a token endpoint.
pub(crate) fn oauth_error(principal: &str, answer: &Answer) -> BlobError {
    let why = format!("token request for {principal} failed: {}", oauth_message(answer));
    match answer.status.as_u16() {
        408 | 429 | 500..=599 => BlobError::Transport(why),
        _final => BlobError::Forbidden(why),
    }
}
