//! Requests to a token endpoint. They take the same way as deliveries: the egress guard, the proxy, and no redirects.

use std::sync::Arc;

use ankusa_actors::model::http_answer::retry_after_ms;
use ankusa_actors::model::sink_spec::{SinkSpecError, SinkTls};
use ankusa_actors::model::token_response::{IssuedToken, describe_token_error};
use ankusa_actors::ports::{BlobError, Clock};
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::response::Parts;
use http::{HeaderValue, Method, Request};
use tokio::time::{Instant, timeout_at};
use url::form_urlencoded;

use crate::sinks::endpoint::GuardedEndpoint;
use crate::sinks::outbound::Outbound;
use crate::sinks::target::parse_url;
use crate::sinks::urls;

/// The size limit of a response, in bytes.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

const AGENT: &str = concat!("ankusa/", env!("CARGO_PKG_VERSION"));

pub(super) struct TokenEndpoint {
    endpoint: GuardedEndpoint,
    clock: Arc<dyn Clock>,
}

pub(super) struct TokenRequest {
    pub(super) form: Bytes,
    pub(super) authorization: Option<HeaderValue>,
    /// Each spelling of the credentials, which an error response may quote. None is empty.
    pub(super) secrets: Vec<String>,
}

/// A failed token request.
pub(super) struct TokenError {
    pub(super) error: BlobError,
    /// The response's `Retry-After`, or 0.
    pub(super) wait_ms: u64,
}

impl From<BlobError> for TokenError {
    fn from(error: BlobError) -> Self {
        Self { error, wait_ms: 0 }
    }
}

fn failed(cause: &str) -> BlobError {
    BlobError::Transport(format!("token request failed: {cause}"))
}

/// Encodes the fields of a form.
pub(super) fn form(fields: &[(&str, &str)]) -> Bytes {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish().into()
}

impl TokenEndpoint {
    /// # Errors
    /// `url`, whose key is `key`, is invalid or denied, or a file of `tls` is unusable.
    pub(super) fn new(
        key: &str,
        url: &str,
        tls: SinkTls,
        outbound: &Outbound,
    ) -> Result<Self, SinkSpecError> {
        let at_key = |error: SinkSpecError| {
            if error.key == "url" { SinkSpecError::new(key, error.problem) } else { error }
        };
        let url = parse_url(url).map_err(at_key)?;
        if urls::basic_authorization(&url).is_some() {
            return Err(SinkSpecError::new(key, "must not contain credentials"));
        }
        let endpoint = GuardedEndpoint::new(&url, tls, outbound).map_err(at_key)?;
        Ok(Self { endpoint, clock: outbound.clock() })
    }

    /// Requests a token. `parse` reads the body of a successful response.
    ///
    /// # Errors
    /// `transport`, with a cause that contains no secret.
    pub(super) async fn fetch(
        &self,
        request: &TokenRequest,
        deadline: Instant,
        parse: impl FnOnce(&[u8]) -> Option<IssuedToken> + Send,
    ) -> Result<IssuedToken, TokenError> {
        let authority = &self.endpoint.authority;
        let (head, body) = match timeout_at(deadline, self.post(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(reason)) => return Err(failed(&reason).into()),
            Err(_elapsed) => return Err(failed(&format!("{authority} timed out")).into()),
        };

        if head.status.is_success() {
            let invalid = || failed(&format!("the response of {authority} has no valid token"));
            return Ok(parse(&body).ok_or_else(invalid)?);
        }

        let wait_ms = match head.headers.get(RETRY_AFTER) {
            Some(value) => retry_after_ms(value.as_bytes(), self.clock.now_ms()).unwrap_or(0),
            None => 0,
        };
        let error = describe_token_error(head.status.as_u16(), &body, &request.secrets);
        Err(TokenError { error: failed(&format!("{authority} returned {error}")), wait_ms })
    }

    /// Returns the head and the body, which may be truncated.
    async fn post(&self, request: &TokenRequest) -> Result<(Parts, Vec<u8>), String> {
        let mut outgoing = Request::new(request.form.clone());
        *outgoing.method_mut() = Method::POST;
        let headers = outgoing.headers_mut();
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
        headers.insert(USER_AGENT, HeaderValue::from_static(AGENT));
        if let Some(authorization) = &request.authorization {
            headers.insert(AUTHORIZATION, authorization.clone());
        }

        let (head, mut body) = self.endpoint.fetch(outgoing, MAX_RESPONSE_BYTES).await?;
        body.truncate(MAX_RESPONSE_BYTES);
        Ok((head, body))
    }
}
