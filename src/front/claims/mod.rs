//! The claim gateway: the read-only port at which consumers redeem claim references.
//!
//! A request is authenticated, authorized and checked against its signature before any store is read.

mod range;
mod response;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use ankusa_actors::claim_check::{ClaimReaderHandle, ClaimStores, ReadError};
use ankusa_actors::health::{BriefLiveness, ReadyReader};
use ankusa_actors::model::claim::{ClaimRef, RefRejection, Signature};
use ankusa_actors::model::ids::is_name;
use ankusa_actors::ports::Clock;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router, middleware};
use percent_encoding::percent_decode_str;
use prometheus_client::metrics::gauge::Gauge;
use tracing::{error, warn};

use super::api::auth::Authorizer;
use super::http::listener::Origin;
use crate::telemetry::metrics::Metrics;
use range::RangeSelection;
use response::RedeemError;

const OPENAPI: &str = include_str!("../../../openapi/claim_check.v1.json");

pub(crate) struct Gateway {
    pub(crate) ready: ReadyReader,
    pub(crate) authorizer: Authorizer,
    pub(crate) reader: ClaimReaderHandle,
    pub(crate) stores: ClaimStores,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<Metrics>,
    /// 0 for no limit.
    pub(crate) max_concurrent_reads: usize,
    /// The Unix second in which a failed read was last logged.
    pub(crate) logged_s: AtomicU64,
}

/// Counts a request as in progress until its response has been sent or dropped.
struct ActiveRead(Gauge<u64, AtomicU64>);

impl Drop for ActiveRead {
    fn drop(&mut self) {
        self.0.dec();
    }
}

pub(crate) fn routes(gateway: Gateway) -> Router {
    let not_found = async || RedeemError::Read(ReadError::NotFound);
    Router::new()
        .route("/health", get(async || Json(BriefLiveness::default())))
        .route("/ready", get(ready))
        .route("/openapi.json", get(async || ([(CONTENT_TYPE, "application/json")], OPENAPI)))
        .route("/v1/claims/{tenant}/{claim_id}", get(claim))
        .fallback(not_found)
        .method_not_allowed_fallback(not_found)
        .layer(middleware::map_response(response::forbid_rendering))
        .with_state(Arc::new(gateway))
}

async fn ready(State(gateway): State<Arc<Gateway>>) -> Response {
    super::ready(&gateway.ready).await.map(Body::new)
}

async fn claim(State(gateway): State<Arc<Gateway>>, request: Parts) -> Response {
    let started = Instant::now();
    let redeemed = gateway.redeem(&request).await;
    let result = redeemed.as_ref().map_or_else(RedeemError::as_str, |_| "ok");
    let response = redeemed.into_response();
    gateway.metrics.claim_reads.responded(response.status().as_str(), result, started.elapsed());
    response
}

impl Gateway {
    async fn redeem(&self, request: &Parts) -> Result<Response, RedeemError> {
        let reference = self.admit(request)?;

        let active = ActiveRead(self.metrics.claim_reads.active());
        let others = active.0.inc();
        if self.max_concurrent_reads > 0 && others >= self.max_concurrent_reads as u64 {
            return Err(RedeemError::Read(ReadError::Overloaded));
        }

        let failed = |error| self.failed(&reference, error);
        let is_head = request.method == Method::HEAD;
        let claim =
            self.reader.find(&reference.tenant, reference.id, !is_head).await.map_err(failed)?;
        if is_head {
            return Ok(response::head(&claim));
        }

        let (status, range) = match range::select(&request.headers, claim.length()) {
            RangeSelection::All => (StatusCode::OK, 0..claim.length()),
            RangeSelection::Part(range) => (StatusCode::PARTIAL_CONTENT, range),
            RangeSelection::Unsatisfiable => {
                return Err(RedeemError::Range { length: claim.length() });
            }
        };
        let bytes = self.reader.read(&claim, range.clone()).await.map_err(failed)?;
        Ok(response::content(status, &claim, &range, bytes, active))
    }

    /// Returns the request's reference, if the caller may redeem it.
    fn admit(&self, request: &Parts) -> Result<ClaimRef, RedeemError> {
        // The path is read by hand, from its end: axum's extractor rejects a segment that is not UTF-8 before the caller is
        // authenticated.
        let mut segments = request.uri.path().rsplit('/');
        let mut segment = || percent_decode_str(segments.next().unwrap_or("")).decode_utf8_lossy();
        let id = segment();
        let tenant = segment();
        let tenant = if is_name(&tenant) { Some(&*tenant) } else { None };

        // The caller is checked before an invalid tenant or id is reported.
        let has_certificate =
            request.extensions.get::<Origin>().is_some_and(|origin| origin.peer.is_some());
        let missing =
            self.authorizer.missing_claim_scope(&request.headers, has_certificate, tenant);
        if let Some(scope) = missing.map_err(|_| RedeemError::Unauthenticated)? {
            return Err(RedeemError::Forbidden { scope });
        }

        let reference = ClaimRef {
            tenant: tenant.ok_or(RedeemError::InvalidTenant)?.to_owned(),
            id: id.parse().map_err(|_| RedeemError::InvalidId)?,
            signature: signature(request.uri.query().unwrap_or(""))
                .map_err(RedeemError::Reference)?,
        };

        // A forward jump of the clock expires no reference until it has settled.
        let now_s = self.clock.now_ms().min(self.clock.settled_ms()) / 1_000;
        let settings = self.stores.settings();
        let keys = &settings.ref_signing_keys;
        keys.verify(&reference, now_s, settings.accept_unsigned_refs)
            .map_err(RedeemError::Reference)?;
        Ok(reference)
    }

    /// Logs the cause of a failed read, which the response omits, at most once per second.
    fn failed(&self, reference: &ClaimRef, error: ReadError) -> RedeemError {
        let now_s = self.clock.now_ms() / 1_000;
        let tenant = &reference.tenant;
        let claim = reference.id;
        if error != ReadError::NotFound && self.logged_s.swap(now_s, Ordering::Relaxed) != now_s {
            if matches!(error, ReadError::Corrupt(_)) {
                error!(tenant, %claim, %error, "cannot serve a claim");
            } else {
                warn!(tenant, %claim, %error, "cannot serve a claim");
            }
        }
        RedeemError::Read(error)
    }
}

/// Parses the parameters `exp` and `sig`, of which a query has either one each or none.
fn signature(query: &str) -> Result<Option<Signature>, RefRejection> {
    let values = |name: &str| -> Vec<_> {
        let pairs = url::form_urlencoded::parse(query.as_bytes());
        pairs.filter(|(key, _)| key == name).map(|(_, value)| value).collect()
    };
    match (values("exp").as_slice(), values("sig").as_slice()) {
        ([], []) => Ok(None),
        ([exp], [sig]) => Signature::parse(exp, sig).map(Some).ok_or(RefRejection::BadSignature),
        (_, _) => Err(RefRejection::BadSignature),
    }
}
