//! The *content* of a body: the part that a provider's retry repeats.
//!
//! It excludes the fields that describe the attempt, the order of the fields, white space in JSON, and the boundary of a
//! multipart body. Its digest takes one pass over the body, and builds no tree, because the ack waits for it.
//!
//! Dedupe keys contain the digest, so its computation must not change.

use std::fmt;

use memchr::memmem;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use twox_hash::XxHash3_64;

/// A field whose name contains one of these words may describe the attempt, and not the event.
const ATTEMPT_WORDS: [&[u8]; 7] =
    [b"attempt", b"retry", b"retries", b"redeliver", b"timestamp", b"sentat", b"deliveredat"];

/// So may a field with one of these names.
const ATTEMPT_NAMES: [&[u8]; 9] = [
    b"pendingwebhooks",
    b"deliveryid",
    b"deliverycount",
    b"createdat",
    b"eventtime",
    b"time",
    b"ts",
    b"nonce",
    b"signature",
];

/// Only this many letters and digits of a field's name are compared with those lists.
const MAX_NAME_BYTES: usize = 64;

/// The maximum length of a multipart delimiter: two hyphens and the 70 characters of RFC 2046.
const MAX_DELIMITER_BYTES: usize = 72;

/// The seeds that keep the kinds of values apart.
#[derive(Clone, Copy)]
enum Seed {
    Null = 1,
    Boolean,
    Unsigned,
    Signed,
    Float,
    Text,
    Array,
    Object,
    Form,
    Multipart,
}

/// Returns the digest of a body's content. A body that is neither JSON nor multipart is read as a form.
pub(super) fn content_digest(body: &[u8]) -> u64 {
    match serde_json::from_slice::<JsonContent>(body) {
        Ok(json) => json.digest,
        Err(_) => multipart_digest(body).unwrap_or_else(|| form_digest(body)),
    }
}

/// Extends a digest by `bytes`.
pub(super) fn chain(digest: u64, bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(digest, bytes)
}

/// Returns `None` unless the body starts with a delimiter. A sender chooses a new one for each attempt.
fn multipart_digest(body: &[u8]) -> Option<u64> {
    let line_end = body.iter().take(MAX_DELIMITER_BYTES + 1).position(|byte| *byte == b'\r')?;
    let delimiter = Some(&body[..line_end]).filter(|line| line.starts_with(b"--"))?;

    let mut digest = Seed::Multipart as u64;
    let mut part_start = 0;
    for part_end in memmem::find_iter(body, delimiter) {
        digest = chain(digest, &body[part_start..part_end]);
        part_start = part_end + delimiter.len();
    }
    Some(chain(digest, &body[part_start..]))
}

/// The fields' digests are added, so their order does not matter.
fn form_digest(body: &[u8]) -> u64 {
    let is_kept = |field: &&[u8]| match memchr::memchr(b'=', field) {
        Some(name_end) => !may_describe_attempt(innermost_name(&field[..name_end])),
        None => true,
    };
    let fields = body.split(|byte| *byte == b'&').filter(is_kept);
    fields.map(|field| chain(Seed::Form as u64, field)).fold(0, u64::wrapping_add)
}

/// A form nests its fields as `outer[inner]`, usually with escaped brackets.
fn innermost_name(name: &[u8]) -> &[u8] {
    let name = memmem::rfind(name, b"%5B").map_or(name, |at| &name[at + "%5B".len()..]);
    let name = name.rsplit(|byte| *byte == b'[').next().unwrap_or_default();
    name.strip_suffix(b"%5D").unwrap_or(name)
}

/// Whether a field with this name may differ between the attempts of one event.
fn may_describe_attempt(name: &[u8]) -> bool {
    // `sent_at`, `sentAt` and `Sent-At` are one name.
    let mut buffer = [0; MAX_NAME_BYTES];
    let mut len = 0;
    for letter in name.iter().filter(|byte| byte.is_ascii_alphanumeric()).take(MAX_NAME_BYTES) {
        buffer[len] = letter.to_ascii_lowercase();
        len += 1;
    }
    let letters = &buffer[..len];

    let has_word_at = |at: usize| ATTEMPT_WORDS.iter().any(|word| letters[at..].starts_with(word));
    ATTEMPT_NAMES.contains(&letters) || (0..len).any(has_word_at)
}

/// The content of one JSON value. The parser limits the depth.
struct JsonContent {
    digest: u64,
    /// Only a scalar can describe the attempt: an object such as `payment_attempt` can be the event.
    is_scalar: bool,
}

impl JsonContent {
    fn scalar(seed: Seed, bytes: &[u8]) -> Self {
        Self { digest: chain(seed as u64, bytes), is_scalar: true }
    }

    fn container(seed: Seed, members: u64) -> Self {
        Self { digest: chain(seed as u64, &members.to_be_bytes()), is_scalar: false }
    }
}

impl<'de> Deserialize<'de> for JsonContent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ContentVisitor)
    }
}

struct ContentVisitor;

impl<'de> Visitor<'de> for ContentVisitor {
    type Value = JsonContent;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<JsonContent, E> {
        Ok(JsonContent::scalar(Seed::Null, &[]))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<JsonContent, E> {
        Ok(JsonContent::scalar(Seed::Boolean, &[u8::from(value)]))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<JsonContent, E> {
        Ok(JsonContent::scalar(Seed::Unsigned, &value.to_be_bytes()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<JsonContent, E> {
        Ok(JsonContent::scalar(Seed::Signed, &value.to_be_bytes()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<JsonContent, E> {
        Ok(JsonContent::scalar(Seed::Float, &value.to_be_bytes()))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<JsonContent, E> {
        Ok(JsonContent::scalar(Seed::Text, value.as_bytes()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<JsonContent, A::Error> {
        let mut digest = 0;
        while let Some(item) = items.next_element::<JsonContent>()? {
            digest = chain(digest, &item.digest.to_be_bytes());
        }
        Ok(JsonContent::container(Seed::Array, digest))
    }

    /// The members' digests are added, so their order does not matter.
    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<JsonContent, A::Error> {
        let mut sum = 0_u64;
        while let Some((name, value)) = members.next_entry::<MemberName, JsonContent>()? {
            if !(value.is_scalar && name.may_describe_attempt) {
                sum = sum.wrapping_add(chain(name.digest, &value.digest.to_be_bytes()));
            }
        }
        Ok(JsonContent::container(Seed::Object, sum))
    }
}

/// The name of an object's member, which is read without a copy.
struct MemberName {
    digest: u64,
    may_describe_attempt: bool,
}

impl<'de> Deserialize<'de> for MemberName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(NameVisitor)
    }
}

struct NameVisitor;

impl Visitor<'_> for NameVisitor {
    type Value = MemberName;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a member")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<MemberName, E> {
        let name = name.as_bytes();
        Ok(MemberName {
            digest: chain(Seed::Text as u64, name),
            may_describe_attempt: may_describe_attempt(name),
        })
    }
}
