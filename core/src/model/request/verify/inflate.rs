//! Decompresses a body: that of a provider who signs it before compression, or a worker's response.
//!
//! A few bytes can expand to gigabytes, and the sender is not yet authenticated. The output is therefore capped during
//! decompression, and no more memory than the cap is reserved.

use std::borrow::Cow;
use std::io::Read;

use flate2::read::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};

use super::Reason;

/// The size of each read from the decoder.
const CHUNK_BYTES: usize = 16 * 1024;

/// The first bytes of gzip.
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

/// The compression method of a zlib header, in the low four bits of its first byte.
const ZLIB_DEFLATE: u8 = 8;

/// Decodes the single coding that `encoding`, the value of `Content-Encoding`, names: gzip, or deflate with or without the
/// zlib wrapper.
///
/// # Errors
///
/// The output exceeds `max_bytes`, the coding is unsupported, or the body is not valid in that coding.
pub(in crate::model) fn inflated<'a>(
    encoding: Option<&[u8]>,
    body: &'a [u8],
    max_bytes: usize,
) -> Result<Cow<'a, [u8]>, Reason> {
    match decoder(encoding, body)? {
        Some(decoder) => read_capped(decoder, max_bytes).map(Cow::Owned),
        None => Ok(Cow::Borrowed(body)),
    }
}

/// Like [`inflated`], for the start of a body, which may end anywhere. Returns up to `max_bytes`, or `None` if the coding is
/// unsupported or yields nothing.
pub(in crate::model) fn inflated_start<'a>(
    encoding: Option<&[u8]>,
    start: &'a [u8],
    max_bytes: usize,
) -> Option<Cow<'a, [u8]>> {
    let Some(decoder) = decoder(encoding, start).ok()? else {
        return Some(Cow::Borrowed(&start[..start.len().min(max_bytes)]));
    };

    // A body that is cut off ends with an error, which leaves the bytes before it in `output`.
    let mut output = Vec::new();
    let is_valid = decoder.take(max_bytes as u64).read_to_end(&mut output).is_ok();
    (is_valid || !output.is_empty()).then_some(Cow::Owned(output))
}

/// Returns `None` for a body without a coding.
fn decoder<'a>(
    encoding: Option<&[u8]>,
    body: &'a [u8],
) -> Result<Option<Box<dyn Read + 'a>>, Reason> {
    let encoding = encoding.unwrap_or_default().trim_ascii().to_ascii_lowercase();
    match encoding.as_slice() {
        b"" | b"identity" => Ok(None),
        b"gzip" | b"x-gzip" => Ok(Some(Box::new(MultiGzDecoder::new(body)))),
        // `deflate` means zlib, but some senders omit the zlib wrapper.
        b"deflate" if is_zlib(body) => Ok(Some(Box::new(ZlibDecoder::new(body)))),
        b"deflate" => Ok(Some(Box::new(DeflateDecoder::new(body)))),
        _other => Err(Reason::MalformedBody),
    }
}

/// Returns the coding of a JSON body, recognizing gzip by its first bytes. A proxy may remove `Content-Encoding`, or
/// decompress the body and keep the header.
pub(in crate::model) fn detected<'a>(encoding: Option<&'a [u8]>, body: &[u8]) -> Option<&'a [u8]> {
    if body.starts_with(GZIP_MAGIC) {
        Some(b"gzip")
    } else if body.starts_with(b"{") {
        None
    } else {
        encoding
    }
}

/// Returns whether `body` starts with the two-byte zlib header: the method, and a checksum over both bytes.
fn is_zlib(body: &[u8]) -> bool {
    let [method, flags, ..] = body else { return false };
    method & 0x0f == ZLIB_DEFLATE && u16::from_be_bytes([*method, *flags]).is_multiple_of(31)
}

/// Reads a decoder to its end, but fails as soon as the output would exceed `max_bytes`.
fn read_capped(mut decoder: impl Read, max_bytes: usize) -> Result<Vec<u8>, Reason> {
    let mut output = Vec::new();
    let mut chunk = [0; CHUNK_BYTES];
    loop {
        let read_bytes = decoder.read(&mut chunk).map_err(|_corrupt| Reason::MalformedBody)?;
        if read_bytes == 0 {
            return Ok(output);
        }

        let needed_bytes = output.len() + read_bytes;
        if needed_bytes > max_bytes {
            return Err(Reason::InflatedBodyTooLarge);
        }

        // Double the capacity, as a `Vec` would, but not beyond the cap.
        if needed_bytes > output.capacity() {
            let capacity = (output.len() * 2).max(needed_bytes).min(max_bytes);
            output.reserve_exact(capacity - output.len());
        }
        output.extend_from_slice(&chunk[..read_bytes]);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};

    use super::*;

    fn gzip(body: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(body).unwrap();
        encoder.finish().unwrap()
    }

    fn read(encoding: &str, body: &[u8], max_bytes: usize) -> Result<Vec<u8>, Reason> {
        inflated(Some(encoding.as_bytes()), body, max_bytes).map(Cow::into_owned)
    }

    #[test]
    fn each_coding_is_undone() {
        let body = b"{\"a\":1}".repeat(10_000);
        let mut zlib = ZlibEncoder::new(Vec::new(), Compression::best());
        zlib.write_all(&body).unwrap();
        let mut raw = DeflateEncoder::new(Vec::new(), Compression::best());
        raw.write_all(&body).unwrap();
        let two_members = [gzip(b"one"), gzip(b"two")].concat();
        for (encoding, sent, expected) in [
            ("gzip", gzip(&body), body.as_slice()),
            (" X-GZIP ", gzip(&body), &body),
            ("deflate", zlib.finish().unwrap(), &body),
            ("Deflate", raw.finish().unwrap(), &body),
            ("gzip", two_members, b"onetwo"),
            ("identity", body.clone(), &body),
            ("", body.clone(), &body),
        ] {
            assert_eq!(read(encoding, &sent, body.len()).as_deref(), Ok(expected), "{encoding}");
        }
        assert_eq!(inflated(None, &body, 0), Ok(Cow::Borrowed(body.as_slice())));
    }

    #[test]
    fn a_bomb_is_cut_off_at_the_cap() {
        let bomb = gzip(&vec![0; 8 << 20]);
        assert!(bomb.len() < 16 << 10);
        assert_eq!(read("gzip", &bomb, (8 << 20) - 1), Err(Reason::InflatedBodyTooLarge));
        assert_eq!(read("gzip", &bomb, 0), Err(Reason::InflatedBodyTooLarge));
        let whole = read("gzip", &bomb, 8 << 20).unwrap();
        assert_eq!((whole.len(), whole.capacity()), (8 << 20, 8 << 20));
    }

    #[test]
    fn the_start_of_a_body_is_decoded_up_to_its_cut_or_the_cap() {
        let start = |encoding: &str, body: &[u8], max_bytes| {
            inflated_start(Some(encoding.as_bytes()), body, max_bytes).map(Cow::into_owned)
        };
        let bomb = gzip(&vec![0; 8 << 20]);
        assert_eq!(start("gzip", &bomb, 4_096), Some(vec![0; 4_096]));
        assert_eq!(start("gzip", &bomb[..1_000], 4_096), Some(vec![0; 4_096]));

        let sent = gzip(b"ignored");
        assert_eq!(start("gzip", &sent[..sent.len() - 8], 100).unwrap(), b"ignored");
        assert_eq!(start("identity", b"ignored", 3).unwrap(), b"ign");
        assert_eq!([start("gzip", b"ignored", 100), start("br", &sent, 100)], [None, None]);
    }

    #[test]
    fn what_is_no_such_coding_is_malformed() {
        let sent = gzip(b"{}");
        let mut damaged = sent.clone();
        damaged[sent.len() - 8] ^= 1;
        for (encoding, body) in [
            ("gzip", b"{}".as_slice()),
            ("gzip", b""),
            ("gzip", &sent[..sent.len() - 1]),
            ("gzip", &damaged),
            ("gzip", &[&sent, b"more".as_slice()].concat()),
            ("deflate", b"\xff\xff"),
            ("br", b"{}"),
            ("gzip, gzip", &sent),
        ] {
            assert_eq!(read(encoding, body, 1 << 20), Err(Reason::MalformedBody), "{encoding}");
        }
    }
}
