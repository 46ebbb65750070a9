//! Parses object metadata from upload responses and download headers.

use http::HeaderMap;
use serde_json::Value;

use crate::answer::one_line;

/// The object that an upload created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uploaded {
    pub bytes: u64,
    /// In base64; composite objects have none.
    pub md5: Option<String>,
    /// The version of the object.
    pub generation: Option<String>,
}

/// The metadata fields to request.
pub(super) const UPLOADED_FIELDS: &str = "name,size,md5Hash,generation";

/// Parses an upload response. Returns `None` if it has no object size, which means that it did not come from the store.
pub fn parse_uploaded(body: &[u8]) -> Option<Uploaded> {
    let reported: Value = serde_json::from_slice(body).ok()?;
    let text = |field: &str| reported.get(field).and_then(Value::as_str).map(str::to_owned);
    let size = reported.get("size")?;
    let bytes = size.as_u64().or_else(|| size.as_str()?.parse().ok())?;
    Some(Uploaded { bytes, md5: text("md5Hash"), generation: text("generation") })
}

/// Returns the base64 MD5 of a download. The digests may be in one header or in several.
pub fn md5_of(headers: &HeaderMap) -> Option<&str> {
    let values = headers.get_all("x-goog-hash").into_iter().filter_map(|value| value.to_str().ok());
    let mut digests = values.flat_map(|value| value.split(','));
    digests.find_map(|digest| digest.trim().strip_prefix("md5="))
}

/// Returns the bytes persisted by an unfinished upload, from the `Range` header of a 308; 0 without the header.
///
/// # Errors
/// The range is invalid or does not start at 0.
pub(crate) fn persisted(range: Option<&str>) -> Result<u64, String> {
    let Some(range) = range else { return Ok(0) };
    let last = range.trim().strip_prefix("bytes=0-").and_then(|last| last.parse::<u64>().ok());
    match last {
        // The store persists multiples of 256 KiB, never a single byte, and emulators use `0-0` for an empty upload.
        // Resending a byte is harmless: the store skips what it already has.
        Some(0) => Ok(0),
        Some(last) => Ok(last.saturating_add(1)),
        None => Err(format!("the upload session reports an invalid range {:?}", one_line(range))),
    }
}

/// Returns the first offset and the object size from a `Content-Range` such as `bytes 2-5/10`.
pub(crate) fn content_range(reported: &str) -> Option<(u64, u64)> {
    let (range, size) = reported.trim().strip_prefix("bytes ")?.split_once('/')?;
    let (first, _last) = range.split_once('-')?;
    Some((first.parse().ok()?, size.parse().ok()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use http::HeaderValue;

    use super::*;

    #[test]
    fn the_answer_to_an_upload_is_an_object_or_nothing() {
        let whole = br#"{"name":"a","size":"12","md5Hash":"bQ==","generation":"7","acl":[]}"#;
        let uploaded =
            Uploaded { bytes: 12, md5: Some("bQ==".into()), generation: Some("7".into()) };
        assert_eq!(parse_uploaded(whole), Some(uploaded));
        let bare = Uploaded { bytes: 3, md5: None, generation: None };
        assert_eq!(parse_uploaded(br#"{"size":3}"#), Some(bare));
        for no in [&b""[..], b"{}", b"ok", b"[]", br#"{"size":"x"}"#, br#"{"size":null}"#] {
            assert_eq!(parse_uploaded(no), None);
        }
    }

    #[test]
    fn the_md5_is_found_wherever_it_stands() {
        let cases: [(&[&'static str], Option<&str>); 5] = [
            (&["crc32c=AAAA==,md5=bQ=="], Some("bQ==")),
            (&["crc32c=AAAA==", "md5=bQ=="], Some("bQ==")),
            (&["md5=bQ==, crc32c=AAAA=="], Some("bQ==")),
            (&["crc32c=AAAA=="], None),
            (&[], None),
        ];
        for (values, md5) in cases {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append("x-goog-hash", HeaderValue::from_static(value));
            }
            assert_eq!(md5_of(&headers), md5);
        }
    }

    #[test]
    fn what_an_upload_has_is_counted_from_its_beginning() {
        assert_eq!(persisted(None), Ok(0));
        assert_eq!(persisted(Some("bytes=0-0")), Ok(0));
        assert_eq!(persisted(Some("bytes=0-262143")), Ok(262_144));
        assert_eq!(persisted(Some("bytes=0-18446744073709551615")), Ok(u64::MAX));
        for wrong in ["", "bytes=1-5", "bytes=0-", "0-5", "bytes=0-x", "bytes 0-5/6"] {
            assert!(persisted(Some(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_part_says_where_it_begins_and_how_much_there_is() {
        assert_eq!(content_range("bytes 2-5/10"), Some((2, 10)));
        for no in ["", "bytes */10", "bytes 2-5/*", "bytes 2/10", "2-5/10", "bytes x-5/10"] {
            assert_eq!(content_range(no), None, "{no}");
        }
    }
}
