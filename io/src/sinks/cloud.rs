//! The HTTP requests of the SQS and Pub/Sub adapters.

use std::error::Error;
use std::iter::successors;
use std::time::Duration;

use ankusa_actors::model::sink_spec::SinkSpecError;
use ankusa_actors::ports::BlobError;
use ankusa_blob::cloud::BlobSpecError;
use bytes::Bytes;
use http::{HeaderValue, Method};
use reqwest::Request;
use serde_json::Value;
use tokio::time::Instant;
use url::Url;

use super::broker::{BrokerNetwork, PublishError};
use super::urls;

/// The size limit of a response, in bytes. The ids of a thousand messages need far less.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The time limit for fetching credentials.
const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(10);

/// One URL that accepts POST requests.
pub(super) struct CloudEndpoint {
    client: reqwest::Client,
    url: Url,
}

pub(super) struct CloudResponse {
    pub(super) status: u16,
    /// `Null` if the body is not JSON.
    pub(super) body: Value,
    #[cfg_attr(not(feature = "sqs"), allow(dead_code))]
    pub(super) bytes: Vec<u8>,
}

impl CloudEndpoint {
    pub(super) async fn new(url: Url, network: &BrokerNetwork) -> Result<Self, PublishError> {
        Ok(Self { client: network.http_client().await?, url })
    }

    pub(super) fn request(&self, headers: &[(&'static str, &'static str)], body: Bytes) -> Request {
        let mut request = Request::new(Method::POST, self.url.clone());
        for (name, value) in headers {
            request.headers_mut().insert(*name, HeaderValue::from_static(value));
        }
        *request.body_mut() = Some(body.into());
        request
    }

    pub(super) async fn send(&self, request: Request) -> Result<CloudResponse, PublishError> {
        let failed = |error: &(dyn Error + 'static)| {
            // Report only the innermost cause.
            let cause = successors(Some(error), |error| (*error).source()).last().unwrap_or(error);
            let authority = urls::authority(&self.url);
            PublishError::transient(format!("request to {authority} failed: {cause}"))
        };

        let mut response = self.client.execute(request).await.map_err(|error| failed(&error))?;
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| failed(&error))? {
            if bytes.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(failed(&std::io::Error::other("the response is too large")));
            }
            bytes.extend_from_slice(&chunk);
        }

        let body = serde_json::from_slice(&bytes).unwrap_or_default();
        Ok(CloudResponse { status: response.status().as_u16(), body, bytes })
    }
}

/// Describes a service's error. Only the first line of the message is kept, because AWS follows it with the signed
/// request, which contains the session token.
pub(super) fn reason(status: Option<u16>, code: &str, message: &str) -> String {
    let status = status.map(|status| format!("HTTP {status}")).unwrap_or_default();
    let parts = [status.as_str(), code, message.lines().next().unwrap_or_default()];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
}

pub(super) fn credentials_deadline() -> Instant {
    Instant::now() + CREDENTIALS_TIMEOUT
}

/// Missing credentials are retried: the service has not rejected anything, and a role may yet be attached.
pub(super) fn no_credentials(error: BlobError) -> PublishError {
    PublishError::transient(format!("cannot get credentials: {error}"))
}

pub(super) fn spec_error(error: BlobSpecError) -> SinkSpecError {
    SinkSpecError::new(error.key, error.text)
}
