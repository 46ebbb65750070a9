//! The gateway's responses.

use std::ops::{Range, RangeInclusive};

use ankusa_actors::claim_check::{ClaimBytes, FoundClaim, ReadError};
use ankusa_actors::model::claim::RefRejection;
use axum::Json;
use axum::body::Body;
use axum::http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_SECURITY_POLICY, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use serde_json::json;

use super::ActiveRead;

const SHA256: HeaderName = HeaderName::from_static("x-ankusa-sha256");
const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");

/// The connection takes a body in pieces of this size, so a slow client keeps its request counted as in progress.
const CHUNK_BYTES: usize = 256 << 10;

/// The pause after a store has rejected the gateway's credentials, which an operator must repair.
const FORBIDDEN_RETRY_S: u16 = 60;

/// The range of the pause after any other failure of a store.
const RETRY_S: RangeInclusive<u16> = 1..=3;

/// The reason that a request gets no bytes.
pub(super) enum RedeemError {
    Unauthenticated,
    Forbidden { scope: String },
    InvalidTenant,
    InvalidId,
    Reference(RefRejection),
    Range { length: u64 },
    Read(ReadError),
}

impl RedeemError {
    /// Returns the error code.
    pub(super) const fn as_str(&self) -> &'static str {
        match self {
            Self::Unauthenticated => "unauthenticated",
            Self::Forbidden { .. } => "forbidden",
            Self::InvalidTenant => "invalid_tenant",
            Self::InvalidId => "invalid_id",
            Self::Reference(RefRejection::Unsigned) => "unsigned_ref",
            Self::Reference(RefRejection::BadSignature) => "bad_signature",
            Self::Reference(RefRejection::Expired) => "ref_expired",
            Self::Range { .. } => "invalid_range",
            Self::Read(error) => error.as_str(),
        }
    }
}

impl IntoResponse for RedeemError {
    fn into_response(self) -> Response {
        let code = self.as_str();
        let body = Json(json!({"error": code}));
        let mut response = match self {
            Self::Unauthenticated => {
                let challenge = [(WWW_AUTHENTICATE, r#"Bearer realm="ankusa""#)];
                (StatusCode::UNAUTHORIZED, challenge, body).into_response()
            }
            Self::Forbidden { scope } => {
                let body = Json(json!({"error": code, "scope": scope}));
                (StatusCode::FORBIDDEN, body).into_response()
            }
            Self::Reference(RefRejection::Expired) => (StatusCode::GONE, body).into_response(),
            Self::InvalidTenant | Self::InvalidId | Self::Reference(_) => {
                (StatusCode::BAD_REQUEST, body).into_response()
            }
            Self::Range { length } => {
                let range = [(CONTENT_RANGE, format!("bytes */{length}"))];
                (StatusCode::RANGE_NOT_SATISFIABLE, range).into_response()
            }
            Self::Read(ReadError::NotFound) => (StatusCode::NOT_FOUND, body).into_response(),
            Self::Read(ReadError::Corrupt(_)) => (StatusCode::BAD_GATEWAY, body).into_response(),
            Self::Read(error) => {
                // A random pause keeps the clients from returning together.
                let seconds = if error.is_forbidden() {
                    FORBIDDEN_RETRY_S
                } else {
                    rand::random_range(RETRY_S)
                };
                let retry = [(RETRY_AFTER, HeaderValue::from(seconds))];
                (StatusCode::SERVICE_UNAVAILABLE, retry, body).into_response()
            }
        };

        // Caches keep a 404 or 410 by default.
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }
}

/// A claim's bytes come from whoever sent the hook. No browser may display or run them, or embed them in another site.
pub(super) async fn forbid_rendering(response: Response) -> impl IntoResponse {
    let headers = [
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
        (RESOURCE_POLICY, "same-origin"),
    ];
    (headers, response)
}

pub(super) fn head(claim: &FoundClaim) -> Response {
    with_length(claim.length(), Body::empty())
}

/// Builds the response with the `bytes` of a claim, or of its `range`.
pub(super) fn content(
    status: StatusCode,
    claim: &FoundClaim,
    range: &Range<u64>,
    bytes: ClaimBytes,
    active: ActiveRead,
) -> Response {
    let all = Bytes::from_owner(BodyOwner { bytes, _active: active });
    let starts = (0..all.len()).step_by(CHUNK_BYTES);
    let chunks = starts.map(move |at| Ok::<_, !>(all.slice(at..all.len().min(at + CHUNK_BYTES))));
    let response = with_length(range.end - range.start, Body::from_stream(stream::iter(chunks)));

    let digest = claim.sha256.map(|digest| [(SHA256, hex::encode(digest))]);
    let content_range = (status == StatusCode::PARTIAL_CONTENT).then(|| {
        [(CONTENT_RANGE, format!("bytes {}-{}/{}", range.start, range.end - 1, claim.length()))]
    });
    (status, digest, content_range, response).into_response()
}

/// The owner of a response's bytes. It is dropped when the last of them has been written.
struct BodyOwner {
    bytes: ClaimBytes,
    _active: ActiveRead,
}

impl AsRef<[u8]> for BodyOwner {
    fn as_ref(&self) -> &[u8] {
        &self.bytes.bytes
    }
}

fn with_length(length: u64, body: Body) -> Response {
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment"),
        (CACHE_CONTROL, "private, max-age=31536000, immutable"),
        (ACCEPT_RANGES, "bytes"),
    ];
    (headers, [(CONTENT_LENGTH, HeaderValue::from(length))], body).into_response()
}
