//! Reads of an object, its metadata or a range; listing requests; and deletes.

use ankusa_core::ports::{
    BlobEntry, BlobError, BlobKey, BlobListing, BlobMeta, BlobPage, GET_MAX_BYTES,
};
use async_trait::async_trait;
use bytes::Bytes;
use http::header::RANGE;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use tokio::time::Instant;

use super::listing::{ListPage, Pages, parse_page};
use super::{CHECKSUM_SHA256, ErrorResponse, S3, as_misconfigured, header_value};
use crate::adapter::{Adapter, Deletion};
use crate::answer::Answer;
use crate::checksum::{DigestKind, check};
use crate::pages::PageWithPrefixes;
use crate::range::slice_of_object;
use crate::transport::{PAGE_MAX_BYTES, Transport};
use crate::{missing, version};

const CHECKSUM_MODE: HeaderName = HeaderName::from_static("x-amz-checksum-mode");

/// The largest offset that stores accept.
const OFFSET_MAX: u64 = i64::MAX.unsigned_abs();

#[async_trait]
impl Adapter for S3 {
    fn transport(&self) -> &Transport {
        &self.transport
    }

    async fn get(&self, key: &BlobKey, deadline: Instant) -> Result<Bytes, BlobError> {
        let mut ask = self.new_request(Method::GET, self.address.of_key(key.as_str(), &[]));
        ask.headers.insert(CHECKSUM_MODE, HeaderValue::from_static("ENABLED"));
        ask.answer_max_bytes = GET_MAX_BYTES;

        let answer = self.send_with_checksum(ask, &CHECKSUM_MODE, deadline).await?;
        if !answer.status.is_success() {
            return Err(self.object_error(key, &answer, deadline).await);
        }

        // The checksum of a multipart object is a digest of digests with the part count as a suffix. It is ignored.
        check(DigestKind::Sha256, answer.header(CHECKSUM_SHA256.as_str()), &answer.body).await?;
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
        let first = offset.min(OFFSET_MAX);
        let last = first.saturating_add(length.saturating_sub(1)).min(OFFSET_MAX);
        let mut ask = self.new_request(Method::GET, self.address.of_key(key.as_str(), &[]));
        ask.headers.insert(RANGE, header_value(&format!("bytes={first}-{last}"))?);
        version::if_match(&mut ask, etag)?;
        // The limit must also allow for an error response.
        ask.answer_max_bytes = length.max(PAGE_MAX_BYTES);

        let answer = self.transport.send(&self.dialect, &ask, deadline).await?;
        version::check_version(&answer, "etag", key, etag)?;
        match answer.status {
            StatusCode::RANGE_NOT_SATISFIABLE => Ok(Bytes::new()),
            StatusCode::PARTIAL_CONTENT => part_of(&answer, first, length),
            // The body is the entire object. A store may ignore ranges in general, or for an empty object.
            status if status.is_success() => Ok(slice_of_object(&answer.body, offset, length)),
            _refused => Err(self.object_error(key, &answer, deadline).await),
        }
    }

    async fn head(&self, key: &BlobKey, deadline: Instant) -> Result<BlobMeta, BlobError> {
        let ask = self.new_request(Method::HEAD, self.address.of_key(key.as_str(), &[]));
        let send = || self.transport.send(&self.dialect, &ask, deadline);
        let get_first_byte = self.get_range(key, None, 0, 1, deadline);
        version::head(send, get_first_byte).await
    }

    async fn delete(&self, key: &BlobKey, deadline: Instant) -> Result<Deletion, BlobError> {
        let ask = self.new_request(Method::DELETE, self.address.of_key(key.as_str(), &[]));
        let answer = self.transport.send(&self.dialect, &ask, deadline).await?;
        if answer.status.is_success() {
            return Ok(Deletion::of(&answer, "x-amz-delete-marker"));
        }
        let error = self.object_error(key, &answer, deadline).await;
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
            let deadline = self.transport.deadline(deadline);
            let page = self.request_page(&query, deadline).await?.page;
            query.token = pages.add(page)?;
            if query.token.is_none() {
                return pages.into_listing(prefix);
            }
        }
    }

    async fn list_page(
        &self,
        query: &BlobListing,
        deadline: Instant,
    ) -> Result<BlobPage, BlobError> {
        let PageWithPrefixes { page, prefixes } = self.request_page(query, deadline).await?;
        page.check_token(query.token.as_deref())?;
        Ok(query.page(page.entries, prefixes, page.next))
    }
}

impl S3 {
    /// Returns the error of a failed read or delete.
    async fn object_error(&self, key: &BlobKey, answer: &Answer, deadline: Instant) -> BlobError {
        let ErrorResponse { refusal, error } = self.parse_refusal(answer);
        let names_what_is_missing = matches!(refusal.code.as_str(), "NoSuchKey" | "NoSuchBucket");
        if answer.status != StatusCode::NOT_FOUND || names_what_is_missing {
            return error;
        }

        // This 404 may not come from the store, so a listing must confirm it.
        let list = |query: BlobListing| async move {
            let PageWithPrefixes { page, prefixes } = self.request_page(&query, deadline).await?;
            Ok(query.page(page.entries, prefixes, page.next))
        };
        missing::confirm(key, list).await
    }

    /// Requests one page, and returns it with its common prefixes.
    async fn request_page(
        &self,
        listing: &BlobListing,
        deadline: Instant,
    ) -> Result<PageWithPrefixes<ListPage>, BlobError> {
        let prefix = listing.prefix.as_str();
        let mut query = vec![("list-type", "2"), ("encoding-type", "url"), ("prefix", prefix)];
        if listing.delimited {
            query.push(("delimiter", "/"));
        }
        if let Some(token) = &listing.token {
            query.push(("continuation-token", token));
        } else if let Some(key) = start_key(listing, self.is_aws) {
            query.push(("start-after", key));
        }

        let ask = self.new_request(Method::GET, self.address.of_bucket(&query));
        let answer = self.send(&ask, deadline).await.map_err(as_misconfigured)?;
        parse_page(&answer.body, listing.delimited)
    }
}

/// Returns the start key to send. It may be earlier than the listing's, because the caller filters the page.
///
/// Stores that keep directories, such as SeaweedFS, compare names without the slash. After `b.x` they would skip `b/`,
/// although `.` sorts before `/`. For stores other than AWS, the key therefore ends before any such name.
fn start_key(listing: &BlobListing, is_aws: bool) -> Option<&str> {
    let after = listing.start_after.as_deref()?;
    // Some stores reject a start key outside the prefix.
    let rest = after.strip_prefix(&listing.prefix)?;
    if is_aws {
        return Some(after);
    }

    // Cut the key before the first character that sorts before a slash: `seg-7` has the name `seg`.
    let Some(name_end) = rest.find(|c| c < '/') else { return Some(after) };
    let name = rest.get(..name_end)?;

    // Drop the name's last character too, so that the key sorts before the directory `seg`. If nothing is left, the
    // listing starts at the prefix.
    let (last_char_start, _) = name.char_indices().next_back()?;
    if last_char_start == 0 {
        return None;
    }
    after.get(..listing.prefix.len() + last_char_start)
}

/// Returns the body of a range response if it is the requested range.
///
/// # Errors
/// `integrity`: it is a different range, or does not specify one.
pub fn part_of(answer: &Answer, first: u64, length: u64) -> Result<Bytes, BlobError> {
    if !crate::range::is_declared(answer, first, length) {
        return Err(BlobError::Integrity(format!(
            "requested {length} bytes at offset {first}, but received a different range"
        )));
    }
    Ok(answer.body.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_key_never_passes_a_directory_that_sorts_after_it() {
        for (after, aws, other) in [
            ("p-/seg/7", Some("p-/seg/7"), Some("p-/seg/7")),
            ("p-/seg-7", Some("p-/seg-7"), Some("p-/se")),
            ("p-/\u{e4}.x", Some("p-/\u{e4}.x"), None),
            ("q", None, None),
        ] {
            let start_after = Some(after.to_owned());
            let listing =
                BlobListing { prefix: "p-/".to_owned(), start_after, ..BlobListing::default() };
            assert_eq!((start_key(&listing, true), start_key(&listing, false)), (aws, other));
        }
    }
}
