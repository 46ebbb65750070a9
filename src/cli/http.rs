//! The commands' requests to a node.

use std::error::Error;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::{Request, Response, StatusCode};
use reqwest::redirect::Policy;
use reqwest::{Body, Client, ClientBuilder};

/// The largest response body that is read into memory, in bytes.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// The timeout for connecting, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason that a request got no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error("the connection broke: {0}")]
    Broken(String),
    #[error("{0}")]
    Invalid(String),
}

impl RequestError {
    pub(super) fn broken(error: &(dyn Error + 'static)) -> Self {
        Self::Broken(causes(error).last().unwrap_or(error).to_string())
    }

    fn of(error: &reqwest::Error) -> Self {
        match causes(error).filter_map(<dyn Error>::downcast_ref::<io::Error>).last() {
            _ if !error.is_connect() => Self::broken(error),
            Some(cause) => Self::Connect(io::Error::new(cause.kind(), cause.to_string())),
            None => Self::Connect(io::ErrorKind::TimedOut.into()),
        }
    }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    // An I/O error's `source` skips the error that it wraps.
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    })
}

/// Returns a client without redirects and proxies, so that a token goes to one host. It trusts no authority yet.
pub(super) fn client() -> ClientBuilder {
    Client::builder()
        .no_proxy()
        .redirect(Policy::none())
        .http1_only()
        .connect_timeout(CONNECT_TIMEOUT)
        .tls_certs_only([])
}

/// Sends `request`, whose URI is a path and a query below `base_url`, and returns the response head. `limit` includes the time
/// to send the request body.
pub(super) async fn send(
    client: ClientBuilder,
    base_url: &str,
    request: Request<Body>,
    limit: Duration,
) -> Result<Response<Body>, RequestError> {
    let (head, body) = request.into_parts();

    // A URL resolves these segments, so a name such as `..` would select another route.
    let is_dots =
        |segment: &str| matches!(&*segment.to_ascii_lowercase().replace("%2e", "."), "." | "..");
    if head.uri.path().split('/').any(is_dots) {
        return Err(RequestError::Invalid("a name must not be . or ..".to_owned()));
    }

    let client = client.build().map_err(|error| RequestError::Invalid(error.to_string()))?;
    let request = client
        .request(head.method, format!("{base_url}{}", head.uri))
        .headers(head.headers)
        .body(body);
    let response = tokio::time::timeout(limit, request.send())
        .await
        .map_err(|_| RequestError::Timeout(limit))?;
    Ok(response.map_err(|error| RequestError::of(&error))?.into())
}

/// Reads the complete response.
pub(super) async fn read_body(
    response: Response<Body>,
) -> Result<(StatusCode, Bytes), RequestError> {
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
    Ok((status, body.map_err(|error| RequestError::broken(&*error))?.to_bytes()))
}
