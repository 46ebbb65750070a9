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

use super::super::adapter::Adapter;
use super::super::answer::{Answer, Refusal};
use super::super::body::{read_in_time, total};
use super::super::checksum::{DigestKind, base64_digest, check};
use super::super::read_back;
use super::super::transport::{Ask, Dialect, Transport};
use super::super::version;
use super::super::write::{Deadlines, Plan, Writer};
use super::instance_principal::InstancePrincipal;
use super::listing::{Page, Pages, parse_page};
use super::multipart;
use super::refused::{error, parse_error};
use super::signing::{CONTENT_SHA256, GENERIC, Identity, sign, value};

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
pub(super) enum Written {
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
        ask.headers.insert(CONTENT_SHA256, value(&digest)?);
        ask.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Self::set_body(&mut ask, vec![details]);
        Ok(ask)
    }

    /// Sets the body, and an explicit `content-length` so that it can be signed.
    pub(super) fn set_body(ask: &mut Ask, pieces: Vec<Bytes>) {
        ask.headers.insert(CONTENT_LENGTH, HeaderValue::from(total(&pieces)));
        ask.body = pieces;
    }

    /// Makes the request conditional on the object's absence, if `only_new` is set.
    pub(super) fn conditions(ask: &mut Ask, only_new: bool) {
        if only_new {
            ask.headers.insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
        }
    }

    pub(super) fn encryption(&self, ask: &mut Ask) {
        if let Some(key) = &self.sse_key {
            ask.headers.insert(OPC_SSE_KMS_KEY_ID, key.clone());
        }
    }

    /// Writes an object in one request.
    async fn put_single(
        &self,
        key: &BlobKey,
        body: &BlobBody,
        only_new: bool,
        deadline: Instant,
    ) -> Result<Written, BlobError> {
        let pieces = read_in_time(body, 0..body.bytes(), deadline).await?;
        let digest = base64_digest(DigestKind::Md5, &pieces).await;
        let mut ask = Ask::new(Method::PUT, self.object(key));
        ask.headers.insert(CONTENT_MD5, value(&digest)?);
        Self::conditions(&mut ask, only_new);
        self.encryption(&mut ask);
        Self::set_body(&mut ask, pieces);
        let answer = self.send(&ask, deadline).await?;
        if answer.status.is_success() {
            Ok(Written::Done)
        } else if only_new && answer.status == StatusCode::PRECONDITION_FAILED {
            Ok(Written::AlreadyExists)
        } else {
            Err(error(&answer, self.now_ms()))
        }
    }

    /// Requests one page, and returns it with its prefixes. A token is the first name of its page.
    async fn page(
        &self,
        listing: &BlobListing,
        deadline: Instant,
    ) -> Result<(Page, Vec<String>), BlobError> {
        let prefix = Some(listing.prefix.as_str()).filter(|prefix| !prefix.is_empty());
        // `start` is inclusive. The caller filters the page.
        let start = listing.token.as_deref().or(listing.start_after.as_deref());
        let delimiter = listing.delimited.then_some("/");
        let mut query = format!("fields={}&limit={PAGE_NAMES}", percent::encode("name,size"));
        for (name, value) in [("prefix", prefix), ("start", start), ("delimiter", delimiter)] {
            if let Some(value) = value {
                query.push_str(&format!("&{name}={}", percent::encode(value)));
            }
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
        let in_parts = answer.headers.contains_key(OPC_MULTIPART_MD5);
        let declared = answer.header("content-md5").filter(|_| !in_parts);
        check(DigestKind::Md5, declared, &answer.body).await?;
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
        ask.headers.insert(RANGE, value(&format!("bytes={offset}-{last}"))?);
        version::if_match(&mut ask, etag)?;
        ask.answer_max_bytes = length.max(RESPONSE_LIMIT_MIN_BYTES);
        let answer = self.send(&ask, deadline).await?;
        version::check_version(&answer, "etag", key, etag)?;
        match answer.status {
            StatusCode::PARTIAL_CONTENT => {}
            StatusCode::RANGE_NOT_SATISFIABLE => return Ok(Bytes::new()),
            StatusCode::OK => {
                let why = "the store ignored the Range header and returned the entire object";
                return Err(BlobError::Misconfigured(why.to_owned()));
            }
            _refused => return Err(error(&answer, self.now_ms())),
        }
        part_of(&answer, offset, length)
    }

    async fn head(&self, key: &BlobKey, deadline: Instant) -> Result<BlobMeta, BlobError> {
        let ask = Ask::new(Method::HEAD, self.object(key));
        version::head(|| self.send(&ask, deadline), self.get_range(key, None, 0, 1, deadline)).await
    }

    async fn delete(&self, key: &BlobKey, deadline: Instant) -> Result<(), BlobError> {
        let ask = Ask::new(Method::DELETE, self.object(key));
        let answer = self.send(&ask, deadline).await?;
        if answer.status.is_success() {
            return Ok(());
        }
        let error = error(&answer, self.now_ms());
        if error == BlobError::NotFound { Ok(()) } else { Err(error) }
    }

    async fn list(
        &self,
        prefix: &str,
        deadline: Option<Instant>,
    ) -> Result<Vec<BlobEntry>, BlobError> {
        let mut pages = Pages::default();
        let mut query = BlobListing { prefix: prefix.to_owned(), ..BlobListing::default() };
        while pages.add(self.page(&query, self.transport.deadline(deadline)).await?.0)? {
            query.token = pages.start().map(str::to_owned);
        }
        pages.into_entries()
    }

    async fn list_page(
        &self,
        query: &BlobListing,
        deadline: Instant,
    ) -> Result<BlobPage, BlobError> {
        let (page, prefixes) = self.page(query, deadline).await?;
        Ok(query.page(page.entries, prefixes, page.next_start))
    }
}

#[async_trait]
impl Writer for Bucket {
    async fn write(
        self: &Arc<Self>,
        key: &BlobKey,
        body: &BlobBody,
        plan: Plan,
    ) -> Result<(), BlobError> {
        let written = match plan.parts(self.transport.options(), body.bytes(), multipart::PARTS_MAX)
        {
            None => self.put_single(key, body, plan.if_absent, plan.deadlines.next()).await?,
            Some(parts) => multipart::put(self, key, body, parts, plan).await?,
        };
        match written {
            Written::Done => Ok(()),
            Written::AlreadyExists => Err(BlobError::AlreadyExists),
        }
    }

    async fn contains_body(
        &self,
        key: &BlobKey,
        body: &BlobBody,
        deadlines: Deadlines,
    ) -> Result<bool, BlobError> {
        let at_once = self.transport.options().multipart_part_bytes;
        let range = |at, length, deadline| self.get_range(key, None, at, length, deadline);
        read_back::contains_body(body, at_once, deadlines, range).await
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
