//! One bucket: building, signing and interpreting its requests, and its operations.

use std::sync::Arc;

use ankusa_core::model::digest::sha256;
use ankusa_core::model::percent;
use ankusa_core::ports::{
    BlobBody, BlobEntry, BlobError, BlobKey, BlobListing, BlobMeta, BlobPage, GET_MAX_BYTES,
};
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, IF_NONE_MATCH, RANGE};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use reqwest::Request;
use serde_json::Value;
use tokio::time::Instant;
use url::Url;

use super::super::adapter::{Adapter, Deletion};
use super::super::answer::{Answer, Refusal};
use super::super::body::{read_in_time, total};
use super::super::checksum::{DigestKind, base64_digest, check};
use super::super::pages::PageWithPrefixes;
use super::super::read_back;
use super::super::transport::{Ask, Dialect, Transport};
use super::super::version;
use super::super::write::{Deadlines, WritePlan, Writer};
use super::instance_principal::InstancePrincipal;
use super::listing::{Page, Pages, parse_page};
use super::multipart;
use super::refused::{error, parse_error};
use super::signing::{CONTENT_SHA256, GENERIC, Identity, header_value, sign};

pub(super) const CONTENT_MD5: HeaderName = HeaderName::from_static("content-md5");
const OPC_MULTIPART_MD5: &str = "opc-multipart-md5";
const OPC_SSE_KMS_KEY_ID: HeaderName = HeaderName::from_static("opc-sse-kms-key-id");

/// The minimum response size limit of a range read, so that an error response fits.
const RESPONSE_LIMIT_MIN_BYTES: u64 = 64 << 10;

/// The number of names on a page of a listing.
const PAGE_NAMES: u32 = 1_000;

/// The identity that signs requests.
pub(super) enum Signer {
    Fixed(Identity),
    Instance(Box<InstancePrincipal>),
}

pub(super) struct Bucket {
    pub(super) transport: Transport,
    pub(super) endpoint: Url,
    /// `/n/<namespace>/b/<bucket>`.
    pub(super) path: String,
    pub(super) sse_key: Option<HeaderValue>,
    pub(super) signer: Signer,
}

/// The result of a write that did not fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Done,
    /// The write was conditional, and the object exists.
    AlreadyExists,
}

impl Bucket {
    pub(super) fn now_ms(&self) -> u64 {
        self.transport.now_ms()
    }

    /// Builds a URL from a path and a query that are already encoded.
    pub(super) fn url(&self, path: &str, query: Option<&str>) -> Url {
        let mut url = self.endpoint.clone();
        url.set_path(&format!("{}{path}", self.path));
        url.set_query(query);
        url
    }

    fn object(&self, key: &BlobKey) -> Url {
        self.url(&format!("/o/{}", percent::encode(key.as_str())), None)
    }

    pub(super) async fn send(&self, ask: &Ask, deadline: Instant) -> Result<Answer, BlobError> {
        self.transport.send(self, ask, deadline).await
    }

    /// Builds a POST with the JSON body `details`, whose digest is signed.
    pub(super) fn post(
        &self,
        path: &str,
        query: Option<&str>,
        details: &Value,
    ) -> Result<Ask, BlobError> {
        let mut ask = Ask::new(Method::POST, self.url(path, query));
        let details = Bytes::from(details.to_string());
        let digest = STANDARD.encode(sha256(&details));
        ask.headers.insert(CONTENT_SHA256, header_value(&digest)?);
        ask.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Self::set_body(&mut ask, vec![details]);
        Ok(ask)
    }

    /// Sets the body, and an explicit `content-length` so that it can be signed.
    pub(super) fn set_body(ask: &mut Ask, pieces: Vec<Bytes>) {
        ask.headers.insert(CONTENT_LENGTH, HeaderValue::from(total(&pieces)));
        ask.body = pieces;
    }

    /// Makes the request conditional on the object's absence, if `if_absent` is set.
    pub(super) fn add_condition(ask: &mut Ask, if_absent: bool) {
        if if_absent {
            ask.headers.insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
        }
    }

    pub(super) fn add_encryption(&self, ask: &mut Ask) {
        if let Some(key) = &self.sse_key {
            ask.headers.insert(OPC_SSE_KMS_KEY_ID, key.clone());
        }
    }

    /// Writes an object in one request.
    async fn put_single(
        &self,
        key: &BlobKey,
        body: &BlobBody,
        if_absent: bool,
        deadline: Instant,
    ) -> Result<WriteOutcome, BlobError> {
        let pieces = read_in_time(body, 0..body.bytes(), deadline).await?;
        let digest = base64_digest(DigestKind::Md5, &pieces).await;

        let mut ask = Ask::new(Method::PUT, self.object(key));
        ask.headers.insert(CONTENT_MD5, header_value(&digest)?);
        Self::add_condition(&mut ask, if_absent);
        self.add_encryption(&mut ask);
        Self::set_body(&mut ask, pieces);

        let answer = self.send(&ask, deadline).await?;
        if answer.status.is_success() {
            Ok(WriteOutcome::Done)
        } else if if_absent && answer.status == StatusCode::PRECONDITION_FAILED {
            Ok(WriteOutcome::AlreadyExists)
        } else {
            Err(error(&answer, self.now_ms()))
        }
    }

    /// Requests one page, and returns it with its prefixes. A token is the first name of its page.
    async fn request_page(
        &self,
        listing: &BlobListing,
        deadline: Instant,
    ) -> Result<PageWithPrefixes<Page>, BlobError> {
        let mut query = format!("fields={}&limit={PAGE_NAMES}", percent::encode("name,size"));
        let mut append = |name: &str, value: &str| {
            query.push_str(&format!("&{name}={}", percent::encode(value)));
        };
        if !listing.prefix.is_empty() {
            append("prefix", &listing.prefix);
        }
        if let Some(start) = listing.token.as_deref().or(listing.start_after.as_deref()) {
            // `start` is inclusive. The caller filters the page.
            append("start", start);
        }
        if listing.delimited {
            append("delimiter", "/");
        }

        let ask = Ask::new(Method::GET, self.url("/o", Some(&query)));
        let answer = self.send(&ask, deadline).await?;
        if answer.status != StatusCode::OK {
            return Err(error(&answer, self.now_ms()));
        }
        parse_page(&answer.body)
    }
}

#[async_trait]
impl Adapter for Bucket {
    fn transport(&self) -> &Transport {
        &self.transport
    }

    async fn get(&self, key: &BlobKey, deadline: Instant) -> Result<Bytes, BlobError> {
        let mut ask = Ask::new(Method::GET, self.object(key));
        ask.answer_max_bytes = GET_MAX_BYTES;
        let answer = self.send(&ask, deadline).await?;
        if answer.status != StatusCode::OK {
            return Err(error(&answer, self.now_ms()));
        }

        // A multipart object has only a digest of its parts' digests.
        if !answer.headers.contains_key(OPC_MULTIPART_MD5) {
            check(DigestKind::Md5, answer.header("content-md5"), &answer.body).await?;
        }
        Ok(answer.body)
    }

    async fn get_range(
        &self,
        key: &BlobKey,
        etag: Option<&str>,
        offset: u64,
        length: u64,
        deadline: Instant,
    ) -> Result<Bytes, BlobError> {
        let last = offset.saturating_add(length.saturating_sub(1));
        let mut ask = Ask::new(Method::GET, self.object(key));
        ask.headers.insert(RANGE, header_value(&format!("bytes={offset}-{last}"))?);
        version::if_match(&mut ask, etag)?;
        ask.answer_max_bytes = length.max(RESPONSE_LIMIT_MIN_BYTES);

        let answer = self.send(&ask, deadline).await?;
        version::check_version(&answer, "etag", key, etag)?;
        match answer.status {
            StatusCode::PARTIAL_CONTENT => part_of(&answer, offset, length),
            StatusCode::RANGE_NOT_SATISFIABLE => Ok(Bytes::new()),
            StatusCode::OK => {
                let why = "the store ignored the Range header and returned the entire object";
                Err(BlobError::Misconfigured(why.to_owned()))
            }
            _refused => Err(error(&answer, self.now_ms())),
        }
    }

    async fn head(&self, key: &BlobKey, deadline: Instant) -> Result<BlobMeta, BlobError> {
        let ask = Ask::new(Method::HEAD, self.object(key));
        let get_first_byte = self.get_range(key, None, 0, 1, deadline);
        version::head(|| self.send(&ask, deadline), get_first_byte).await
    }

    async fn delete(&self, key: &BlobKey, deadline: Instant) -> Result<Deletion, BlobError> {
        let ask = Ask::new(Method::DELETE, self.object(key));
        let answer = self.send(&ask, deadline).await?;
        if answer.status.is_success() {
            return Ok(Deletion::of(&answer, "is-delete-marker"));
        }
        let error = error(&answer, self.now_ms());
        if error == BlobError::NotFound { Ok(Deletion::Removed) } else { Err(error) }
    }

    async fn list(
        &self,
        prefix: &str,
        deadline: Option<Instant>,
    ) -> Result<Vec<BlobEntry>, BlobError> {
        let mut pages = Pages::default();
        let mut query = BlobListing { prefix: prefix.to_owned(), ..BlobListing::default() };
        loop {
            let page = self.request_page(&query, self.transport.deadline(deadline)).await?.page;
            let has_more = pages.add(page)?;
            if !has_more {
                return pages.into_entries();
            }
            query.token = pages.start().map(str::to_owned);
        }
    }

    async fn list_page(
        &self,
        query: &BlobListing,
        deadline: Instant,
    ) -> Result<BlobPage, BlobError> {
        let PageWithPrefixes { page, prefixes } = self.request_page(query, deadline).await?;
        Ok(query.page(page.entries, prefixes, page.next_start))
    }
}

#[async_trait]
impl Writer for Bucket {
    async fn write(
        self: &Arc<Self>,
        key: &BlobKey,
        body: &BlobBody,
        plan: WritePlan,
    ) -> Result<(), BlobError> {
        let parts = plan.parts(self.transport.options(), body.bytes(), multipart::PARTS_MAX);
        let outcome = match parts {
            None => self.put_single(key, body, plan.if_absent, plan.deadlines.next()).await?,
            Some(parts) => multipart::put(self, key, body, parts, plan).await?,
        };
        match outcome {
            WriteOutcome::Done => Ok(()),
            WriteOutcome::AlreadyExists => Err(BlobError::AlreadyExists),
        }
    }

    async fn contains_body(
        &self,
        key: &BlobKey,
        body: &BlobBody,
        deadlines: Deadlines,
    ) -> Result<bool, BlobError> {
        let chunk_bytes = self.transport.options().multipart_part_bytes;
        let range = |offset, length, deadline| self.get_range(key, None, offset, length, deadline);
        read_back::contains_body(body, chunk_bytes, deadlines, range).await
    }
}

/// Returns the body of a `206` response if it is the requested range.
///
/// # Errors
/// `integrity`: it is a different range.
pub fn part_of(answer: &Answer, offset: u64, length: u64) -> Result<Bytes, BlobError> {
    if !crate::range::is_declared_or_full(answer, offset, length) {
        return Err(BlobError::Integrity(
            "the response does not match the requested range".to_owned(),
        ));
    }
    Ok(answer.body.clone())
}

#[async_trait]
impl Dialect for Bucket {
    async fn authorize(&self, request: &mut Request, deadline: Instant) -> Result<(), BlobError> {
        match &self.signer {
            Signer::Fixed(identity) => sign(request, identity, GENERIC, self.now_ms()).await,
            Signer::Instance(instance) => {
                let identity = instance.identity(deadline).await?;
                sign(request, &identity, GENERIC, self.now_ms()).await
            }
        }
    }

    fn is_from_store(&self, _ask: &Ask, answer: &Answer) -> bool {
        answer.headers.contains_key("opc-request-id")
    }

    fn refusal(&self, answer: &Answer) -> Refusal {
        parse_error(&answer.body)
    }

    async fn drops_credentials(&self, answer: &Answer, _: &Refusal) -> bool {
        match &self.signer {
            Signer::Instance(instance) if answer.status == StatusCode::UNAUTHORIZED => {
                instance.forget().await
            }
            Signer::Instance(_) | Signer::Fixed(_) => false,
        }
    }

    fn is_throttle(&self, refusal: &Refusal) -> bool {
        refusal.code == "TooManyRequests"
    }

    /// When two writers update an object concurrently, one of them must retry.
    fn passes(&self, status: StatusCode, refusal: &Refusal) -> bool {
        status == StatusCode::CONFLICT && refusal.code == "ConcurrentObjectUpdate"
    }
}
