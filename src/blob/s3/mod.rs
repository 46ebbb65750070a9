//! S3, and the many stores that speak its language.
//!
//! | | |
//! |---|---|
//! | [`spec`] | what is configured |
//! | [`address`] | where the bucket is, and how keys are written into addresses |
//! | [`signing`], [`credentials`] | who asks, proved on every attempt |
//! | [`dialect`], [`refusal`] | what an answer means |
//! | [`reads`] | metadata, ranges and listing requests |
//! | [`listing`], [`xml`] | pages of a listing |
//! | [`put`], [`multipart`] | writes in one request, and in parts |
//!
//! Requests are plain: their body is what it is, with its length, its digest in a header and in the signature. What newer
//! clients do (`aws-chunked`, checksums behind the body) many stores do not take.

mod address;
mod aws_hosts;
pub mod credentials;
mod dialect;
mod listing;
mod multipart;
mod put;
mod reads;
mod refusal;
mod region;
mod signing;
mod spec;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ankusa_actors::ports::{
    Blob, BlobBody, BlobEntry, BlobError, BlobKey, BlobListing, BlobMeta, BlobPage, BlobScope,
    GET_MAX_BYTES, MultipartConditions, is_range_asked,
};
use async_trait::async_trait;
use bytes::Bytes;
use http::header::{HOST, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use tokio::time::Instant;
use url::Url;

use address::Address;
pub use aws_hosts::is_aws_endpoint;
use credentials::{Chain, Environment};
use dialect::S3Dialect;
pub use dialect::completion_status;
pub use listing::{ListPage, Pages, parse_listing};
pub use multipart::{list_of, parse_upload_id};
pub use reads::part_of;
pub use refusal::{error, parse_error, refusal};
use region::RegionFallback;
pub use signing::Keys;
use signing::{CONTENT_SHA256, NOTHINGS_SHA256};
pub use spec::{S3Auth, S3Spec};

use super::answer::{Answer, Refusal};
use super::checksum::{DigestKind, check, digest};
use super::options::Sse;
use super::spec_error::BlobSpecError;
use super::transport::{Ask, Dialect, Transport, World};
use super::write::{self, Deadlines, Writer as _};

const CHECKSUM_SHA256: HeaderName = HeaderName::from_static("x-amz-checksum-sha256");
const CHECKSUM_MODE: HeaderName = HeaderName::from_static("x-amz-checksum-mode");

/// One bucket as a store.
struct Store(Arc<S3>);

/// One bucket.
struct S3 {
    transport: Transport,
    dialect: S3Dialect,
    address: Address,
    /// What asks for encryption, on whatever begins an object.
    sse: HeaderMap,
    /// The endpoint is Amazon S3 itself.
    is_aws: bool,
    /// The store has rejected an `x-amz-checksum-*` header as unsupported.
    rejects_checksums: AtomicBool,
}

/// A store as configured. Nothing is asked of it yet.
///
/// # Errors
/// What is configured makes none.
pub fn open(
    spec: &S3Spec,
    scope: BlobScope,
    world: &World,
) -> Result<Arc<dyn Blob>, BlobSpecError> {
    open_in(spec, scope, world, &Environment::of_process())
}

/// The same in another environment than the process's.
///
/// # Errors
/// What is configured makes none.
pub fn open_in(
    spec: &S3Spec,
    scope: BlobScope,
    world: &World,
    environment: &Environment,
) -> Result<Arc<dyn Blob>, BlobSpecError> {
    spec.check()?;
    let address = Address::new(spec)?;
    let credentials = Chain::new(spec, environment, &world.clock)?;
    let transport =
        Transport::new(scope, address.endpoint(), &spec.bucket, &spec.transport, world)?;
    let (region, fallback) = (spec.region.clone(), RegionFallback::new(spec));
    let dialect = S3Dialect { region, fallback, credentials, clock: Arc::clone(&world.clock) };
    let sse = sse_headers(spec.sse.as_ref())
        .map_err(|error| BlobSpecError::new("sse.key_id", error.to_string()))?;
    let is_aws = is_aws_endpoint(address.endpoint());
    transport.trust_multipart_conditions(is_aws);
    let rejects_checksums = AtomicBool::new(false);
    Ok(Arc::new(Store(Arc::new(S3 {
        transport,
        dialect,
        address,
        sse,
        is_aws,
        rejects_checksums,
    }))))
}

fn sse_headers(sse: Option<&Sse>) -> Result<HeaderMap, BlobError> {
    let kind = HeaderName::from_static("x-amz-server-side-encryption");
    let key = HeaderName::from_static("x-amz-server-side-encryption-aws-kms-key-id");
    let mut headers = HeaderMap::new();
    match sse {
        None => {}
        Some(Sse::Aes256 {}) => {
            headers.insert(kind, HeaderValue::from_static("AES256"));
        }
        Some(Sse::Kms { key_id }) => {
            headers.insert(kind, HeaderValue::from_static("aws:kms"));
            headers.insert(key, header_value(key_id)?);
        }
    }
    Ok(headers)
}

fn header_value(text: &str) -> Result<HeaderValue, BlobError> {
    HeaderValue::from_str(text)
        .map_err(|_| BlobError::Misconfigured("a header cannot hold what it is to say".to_owned()))
}

fn if_none_match() -> (HeaderName, HeaderValue) {
    (IF_NONE_MATCH, HeaderValue::from_static("*"))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

impl S3 {
    /// A request without a body.
    fn ask(&self, method: Method, url: Url) -> Ask {
        let mut ask = Ask::new(method, url);
        ask.headers.insert(HOST, self.address.host().clone());
        ask.headers.insert(CONTENT_SHA256, HeaderValue::from_static(NOTHINGS_SHA256));
        ask
    }

    /// One with a body, whose digest it says.
    async fn ask_with(&self, method: Method, url: Url, body: Vec<Bytes>) -> Result<Ask, BlobError> {
        let mut ask = self.ask(method, url);
        let sha256 = digest(DigestKind::Sha256, &body).await;
        ask.headers.insert(CONTENT_SHA256, header_value(&hex(&sha256))?);
        ask.body = body;
        Ok(ask)
    }

    /// # Errors
    /// Also for an answer that is no success.
    async fn send(&self, ask: &Ask, deadline: Instant) -> Result<Answer, BlobError> {
        let answer = self.transport.send(&self.dialect, ask, deadline).await?;
        if answer.status.is_success() { Ok(answer) } else { Err(self.refused(&answer).1) }
    }

    fn refused(&self, answer: &Answer) -> (Refusal, BlobError) {
        let refusal = self.dialect.refusal(answer);
        let error = error(answer, &refusal, self.transport.now_ms());
        (refusal, error)
    }
}

/// What finds nothing where only a bucket must be has come to the wrong place.
fn elsewhere(error: BlobError) -> BlobError {
    if error == BlobError::NotFound {
        return BlobError::Misconfigured("404: no store is at this address".to_owned());
    }
    error
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Blob for Store {
    async fn put(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        write::put(self, key, &body, Deadlines::until(self.transport(), deadline)).await
    }

    async fn put_in_steps(
        &self,
        key: &BlobKey,
        body: BlobBody,
        step_limit: Duration,
    ) -> Result<(), BlobError> {
        write::put(self, key, &body, Deadlines::per_step(self.transport(), step_limit)).await
    }

    async fn put_if_absent(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        write::create(self, key, &body, Deadlines::until(self.transport(), deadline)).await
    }

    async fn put_if_absent_in_steps(
        &self,
        key: &BlobKey,
        body: BlobBody,
        step_limit: Duration,
    ) -> Result<(), BlobError> {
        write::create(self, key, &body, Deadlines::per_step(self.transport(), step_limit)).await
    }

    async fn probe_multipart_create(
        &self,
        key: &BlobKey,
        deadline: Option<Instant>,
    ) -> Result<MultipartConditions, BlobError> {
        write::probe_multipart_create(self, key, deadline).await
    }

    async fn get(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<Bytes, BlobError> {
        let Self(bucket) = self;
        let mut ask = bucket.ask(Method::GET, bucket.address.of_key(key.as_str(), &[]));
        ask.headers.insert(CHECKSUM_MODE, HeaderValue::from_static("ENABLED"));
        ask.answer_max_bytes = GET_MAX_BYTES;
        let deadline = bucket.transport.deadline(deadline);
        let answer = bucket.send_with_checksum(ask, &CHECKSUM_MODE, deadline).await?;
        if !answer.status.is_success() {
            return Err(bucket.object_error(key, &answer, deadline).await);
        }
        // That of an object in parts is a digest of digests, and ends with their number: it is read as none.
        check(DigestKind::Sha256, answer.header(CHECKSUM_SHA256.as_str()), &answer.body).await?;
        Ok(answer.body)
    }

    async fn get_range(
        &self,
        key: &BlobKey,
        offset: u64,
        length: u64,
        deadline: Option<Instant>,
    ) -> Result<Bytes, BlobError> {
        if !is_range_asked(length)? {
            return Ok(Bytes::new());
        }
        self.0.range(key, None, offset, length, self.0.transport.deadline(deadline)).await
    }

    async fn delete(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<(), BlobError> {
        let Self(bucket) = self;
        let ask = bucket.ask(Method::DELETE, bucket.address.of_key(key.as_str(), &[]));
        let deadline = bucket.transport.deadline(deadline);
        let answer = bucket.transport.send(&bucket.dialect, &ask, deadline).await?;
        if answer.status.is_success() {
            return Ok(());
        }
        let error = bucket.object_error(key, &answer, deadline).await;
        if error == BlobError::NotFound { Ok(()) } else { Err(error) }
    }

    async fn list(
        &self,
        prefix: &str,
        deadline: Option<Instant>,
    ) -> Result<Vec<BlobEntry>, BlobError> {
        let mut pages = Pages::default();
        let mut query = BlobListing { prefix: prefix.to_owned(), ..BlobListing::default() };
        loop {
            let deadline = self.0.transport.deadline(deadline);
            query.token = pages.add(self.0.page(&query, deadline).await?.0)?;
            if query.token.is_none() {
                return pages.into_listing(prefix);
            }
        }
    }

    async fn head(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<BlobMeta, BlobError> {
        self.0.head(key, self.0.transport.deadline(deadline)).await
    }

    async fn get_range_of(
        &self,
        key: &BlobKey,
        version: &str,
        offset: u64,
        length: u64,
        deadline: Option<Instant>,
    ) -> Result<Bytes, BlobError> {
        if !is_range_asked(length)? {
            return Ok(Bytes::new());
        }
        self.0.range(key, Some(version), offset, length, self.0.transport.deadline(deadline)).await
    }

    async fn list_page(
        &self,
        query: &BlobListing,
        deadline: Option<Instant>,
    ) -> Result<BlobPage, BlobError> {
        let (page, prefixes) = self.0.page(query, self.0.transport.deadline(deadline)).await?;
        page.check_token(query.token.as_deref())?;
        Ok(query.page(page.entries, prefixes, page.next))
    }
}
