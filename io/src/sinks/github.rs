//! Requests to GitHub's API. Like deliveries, they pass the egress rules and the proxy, and follow no redirect.

use ankusa_actors::model::catch_up::{ApiRequest, ApiResponse, CatchUpSpec};
use ankusa_actors::model::sink_spec::{SinkSpecError, SinkTls};
use ankusa_blob::oci::signing::SigningKey;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request};
use serde_json::{Value, json};

use super::egress::check_url;
use super::endpoint::GuardedEndpoint;
use super::outbound::Outbound;

/// The part of a response that is read, in bytes. A page has about 40 KiB.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// GitHub accepts an app's token that ends within ten minutes. Both margins allow for a wrong clock.
const ISSUED_BEFORE_S: u64 = 60;
const EXPIRES_AFTER_S: u64 = 300;

/// Checks what the model cannot: the egress rules and the key.
///
/// # Errors
/// The invalid key, relative to `catch_up`.
pub fn check(spec: &CatchUpSpec, outbound: &Outbound) -> Result<(), SinkSpecError> {
    if let Some(url) = spec.url(&ApiRequest::List { cursor: None }) {
        check_url(outbound.egress(), &url).map_err(|why| SinkSpecError::new("api_url", why))?;
    }
    if let Some(pem) = &spec.private_key {
        SigningKey::from_pem(pem)
            .map_err(|error| SinkSpecError::new("private_key", error.to_string()))?;
    }
    Ok(())
}

/// Sends a request and reads its response.
///
/// # Errors
/// The reason that there is no response.
pub async fn send(
    spec: &CatchUpSpec,
    request: &ApiRequest,
    outbound: &Outbound,
) -> Result<ApiResponse, String> {
    let url = spec.url(request).ok_or("catch_up.api_url is invalid")?;
    let endpoint =
        GuardedEndpoint::new(&url, SinkTls::default(), outbound).map_err(|error| error.problem)?;

    let token = token(spec, outbound.clock().now_ms()).await?;
    let mut outgoing = Request::new(Bytes::new());
    *outgoing.headers_mut() = headers(&token)?;
    *outgoing.method_mut() = match request {
        ApiRequest::List { .. } => Method::GET,
        ApiRequest::Redeliver { .. } => {
            outgoing.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
            Method::POST
        }
    };

    // A page that is cut short is not valid JSON.
    let (head, body) = endpoint.fetch(outgoing, MAX_RESPONSE_BYTES).await?;
    let headers = head.headers.iter().map(|(name, value)| {
        (name.as_str().to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned())
    });
    Ok(ApiResponse { status: head.status.as_u16(), headers: headers.collect(), body })
}

fn headers(token: &str) -> Result<HeaderMap, String> {
    let mut authorization = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes())
        .map_err(|_| "catch_up.token is not a valid header value")?;
    authorization.set_sensitive(true);
    let mut headers = HeaderMap::new();
    headers.insert(AUTHORIZATION, authorization);
    headers.insert(ACCEPT, HeaderValue::from_static("application/vnd.github+json"));
    // GitHub rejects a request without one.
    headers.insert(USER_AGENT, HeaderValue::from_static("ankusa"));
    Ok(headers)
}

/// Returns the configured token, or signs one for the app.
async fn token(spec: &CatchUpSpec, now_ms: u64) -> Result<String, String> {
    let (Some(app_id), Some(pem)) = (&spec.app_id, &spec.private_key) else {
        return Ok(spec.token.clone().unwrap_or_default());
    };
    let key = SigningKey::from_pem(pem).map_err(|error| format!("catch_up.private_key {error}"))?;

    let issuer = match app_id.parse::<u64>() {
        Ok(number) => Value::from(number),
        Err(_) => Value::from(app_id.as_str()),
    };
    let now_s = now_ms / 1_000;
    let claims = json!({
        "iss": issuer, "iat": now_s.saturating_sub(ISSUED_BEFORE_S), "exp": now_s + EXPIRES_AFTER_S,
    });
    key.jwt(None, &claims).await.map_err(|error| error.to_string())
}
