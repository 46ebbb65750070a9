//! The objects of an intake log in a bucket. Anyone who can write the bucket can write them. Numbers are big-endian.
//!
//! ```text
//! object = "ANKL" version:u8 length:u32 log:u128 number:u64 writer:u128 created_at_ms:u64 count:u32 record*
//!          sha256:[u8; 32] signature:[u8; 64]
//! record = key:field count:u32 (name:field value:field)* value:field
//! field  = length:u32 bytes
//! ```
//!
//! The signature covers the digest, and so the log and the number: a signed object is valid only under its own key.

use bytes::{Buf, BufMut, Bytes};

use super::LogRecord;
use crate::model::backup::SigningKeys;
use crate::model::digest::{hex, sha256, sha256_hex};

const MAGIC: &[u8] = b"ANKL";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 61;
const DIGEST_BYTES: usize = 32;
const SIGNATURE_BYTES: usize = 64;
const MAX_HEADERS: usize = 64;

/// A batch of records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogObject {
    pub log: u128,
    pub number: u64,
    /// Random for each process, so that two processes never create equal objects.
    pub writer: u128,
    pub created_at_ms: u64,
    pub records: Vec<LogRecord>,
}

/// The reason that an object cannot be used.
pub type BadObject = &'static str;

const MALFORMED: BadObject = "an object is malformed";

impl LogObject {
    /// Also the number of positions per object, so that a position shows its object's number in decimal.
    pub const MAX_RECORDS: usize = 100_000;
    pub const MAX_BYTES: usize = 65 << 20;

    /// The bytes that `record` takes in an object.
    pub fn size_of(record: &LogRecord) -> usize {
        let headers = record.headers.iter().map(|(name, value)| 8 + name.len() + value.len());
        12 + record.key.len() + record.value.len() + headers.sum::<usize>()
    }

    /// Returns `None` if the object exceeds a limit.
    pub fn encode(&self, keys: &SigningKeys) -> Option<Vec<u8>> {
        let records: usize = self.records.iter().map(Self::size_of).sum();
        let length = HEADER_BYTES + records + DIGEST_BYTES + SIGNATURE_BYTES;
        if length > Self::MAX_BYTES
            || self.records.len() > Self::MAX_RECORDS
            || self.records.iter().any(|record| record.headers.len() > MAX_HEADERS)
        {
            return None;
        }
        let mut out = Vec::with_capacity(length);
        out.put_slice(MAGIC);
        out.put_u8(VERSION);
        put_count(&mut out, length);
        out.put_u128(self.log);
        out.put_u64(self.number);
        out.put_u128(self.writer);
        out.put_u64(self.created_at_ms);
        put_count(&mut out, self.records.len());
        for LogRecord { key, headers, value } in &self.records {
            put_field(&mut out, key);
            put_count(&mut out, headers.len());
            for field in headers.iter().flat_map(|(name, value)| [name, value]).chain([value]) {
                put_field(&mut out, field);
            }
        }
        let digest = sha256(&out);
        out.put_slice(&digest);
        out.put_slice(keys.sign(&signed_text(&digest)).unwrap_or_default().as_bytes());
        out.resize(length, 0);
        Some(out)
    }

    /// Returns the length that the object which begins with `start` declares.
    ///
    /// # Errors
    /// `start` is not the beginning of an object of this version.
    pub fn length(start: &[u8]) -> Result<usize, BadObject> {
        let mut rest = start.strip_prefix(MAGIC).ok_or(MALFORMED)?;
        if rest.try_get_u8().or(Err(MALFORMED))? != VERSION {
            return Err("an object has a version that this release does not know");
        }
        let length = count(&mut rest, Self::MAX_BYTES).ok_or(MALFORMED)?;
        (length >= HEADER_BYTES + DIGEST_BYTES + SIGNATURE_BYTES).then_some(length).ok_or(MALFORMED)
    }

    /// Without keys, the signature is not checked.
    ///
    /// # Errors
    /// The first defect.
    pub fn decode(object: &Bytes, keys: &SigningKeys) -> Result<Self, BadObject> {
        if Self::length(object)? != object.len() {
            return Err("an object has the wrong length");
        }
        let content = object.slice(..object.len() - DIGEST_BYTES - SIGNATURE_BYTES);
        let (digest, signature) = object[content.len()..].split_at(DIGEST_BYTES);
        if sha256(&content)[..] != *digest {
            return Err("an object has the wrong checksum");
        }
        let signature = String::from_utf8_lossy(signature);
        if !keys.is_empty() && !keys.verifies(&signed_text(digest), &signature) {
            return Err("an object is not signed with a key of backup.signing_key");
        }
        Self::parse(content.slice(MAGIC.len() + 5..)).ok_or(MALFORMED)
    }

    fn parse(mut rest: Bytes) -> Option<Self> {
        let rest = &mut rest;
        let (log, number) = (rest.try_get_u128().ok()?, rest.try_get_u64().ok()?);
        let (writer, created_at_ms) = (rest.try_get_u128().ok()?, rest.try_get_u64().ok()?);
        let mut records = Vec::new();
        for _ in 0..count(rest, Self::MAX_RECORDS)? {
            let (key, headers) = (field(rest)?, 0..count(rest, MAX_HEADERS)?);
            let headers = headers.map(|_| field(rest).zip(field(rest))).collect::<Option<_>>()?;
            records.push(LogRecord { key, headers, value: field(rest)? });
        }
        rest.is_empty().then_some(Self { log, number, writer, created_at_ms, records })
    }
}

/// It is not JSON, so no signature of a manifest is valid for an object.
fn signed_text(digest: &[u8]) -> String {
    format!("ankusa intake object {}", hex(digest))
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32(u32::try_from(count).unwrap_or(u32::MAX));
}

fn put_field(out: &mut Vec<u8>, field: &[u8]) {
    put_count(out, field.len());
    out.put_slice(field);
}

fn count(rest: &mut impl Buf, max: usize) -> Option<usize> {
    usize::try_from(rest.try_get_u32().ok()?).ok().filter(|count| *count <= max)
}

fn field(rest: &mut Bytes) -> Option<Bytes> {
    let length = count(rest, usize::MAX).filter(|length| *length <= rest.len())?;
    Some(rest.split_to(length))
}

/// Returns the object that records a floor: the version, the floor and a checksum, as one line.
pub fn encode_floor(floor: u64) -> String {
    let text = format!("{VERSION} {floor}");
    format!("{text} {}\n", &sha256_hex(text.as_bytes())[..16])
}

pub fn decode_floor(object: &[u8]) -> Option<u64> {
    let floor = str::from_utf8(object).ok()?.split(' ').nth(1)?.parse().ok()?;
    (encode_floor(floor).as_bytes() == object).then_some(floor)
}

/// Returns the id that the object `id` names: 32 hex digits. Any other content names a log of its own, so that damage replaces
/// the log instead of blocking it.
pub fn decode_log_id(object: &[u8]) -> u128 {
    let text = str::from_utf8(object).ok().map(str::trim).filter(|text| text.len() == 32);
    let id = text.and_then(|text| u128::from_str_radix(text, 16).ok());
    id.unwrap_or_else(|| (&sha256(object)[..]).get_u128())
}
