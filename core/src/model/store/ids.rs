//! Identifiers: seqs, tenant ordinals and hook ids.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A committed hook's sequence number: strictly increasing, never reused, gaps allowed. The first is 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seq(pub u64);

impl Seq {
    pub const FIRST: Self = Self(1);

    /// Adds `n`. Saturates, because 2^64 hooks are unreachable in practice.
    #[must_use]
    pub const fn plus(self, n: u64) -> Self {
        Self(self.0.saturating_add(n))
    }
}

impl fmt::Display for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A tenant's dense ordinal, assigned by the Writer at its first committed hook and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantOrd(pub u32);

impl TenantOrd {
    /// The ordinal of the node-wide totals in the counters.
    pub const NODE: Self = Self(0);
    /// The first ordinal assigned to a tenant.
    pub const FIRST: Self = Self(1);
}

/// The tenant of a hook that does not specify one.
pub const DEFAULT_TENANT: &str = "default";

/// A reserved source id, which no configuration may use.
pub const LIFECYCLE_SOURCE: &str = "ankusa:lifecycle";

/// Whether `name` can be a tenant id or a source name: `[A-Za-z0-9_-]{1,64}`.
pub fn is_name(name: &str) -> bool {
    (1..=64).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'-')
}

/// The positions of the version and of the variant in the bits of a UUID.
const VERSION_SHIFT: u32 = 76;
const VARIANT_SHIFT: u32 = 62;
const VERSION_MASK: u128 = 0xf << VERSION_SHIFT;
const VARIANT_MASK: u128 = 0b11 << VARIANT_SHIFT;

const VERSION_7: u128 = 7 << VERSION_SHIFT;
const VERSION_8: u128 = 8 << VERSION_SHIFT;
const VARIANT: u128 = 0b10 << VARIANT_SHIFT;

/// The positions of the version and of the variant in the text of a UUID.
const VERSION_CHAR: usize = 14;
const VARIANT_CHAR: usize = 19;

const fn is_hyphen_position(at: usize) -> bool {
    matches!(at, 8 | 13 | 18 | 23)
}

/// A hook's id: a lowercase, hyphenated UUIDv7, generated on receipt and stable across retries and replays.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HookId([u8; Self::SIZE]);

impl HookId {
    pub const SIZE: usize = 36;

    /// Builds an id with the layout `u48 ms, u4 7, u12 random, u2 0b10, u62 random`, from the low 74 bits of `random`.
    pub fn v7(at_ms: u64, random: u128) -> Self {
        let ms = u128::from(at_ms & 0xffff_ffff_ffff) << 80;
        let rand_a = (random >> 62 & 0xfff) << 64;
        let rand_b = random & 0x3fff_ffff_ffff_ffff;
        Self::from_bits(ms | VERSION_7 | rand_a | VARIANT | rand_b)
    }

    /// Builds the id of a lifecycle event, a UUID of version 8, from a hash. It has no time, and is never stored or parsed.
    pub(crate) fn v8(hash: u128) -> Self {
        Self::from_bits((hash & !(VERSION_MASK | VARIANT_MASK)) | VERSION_8 | VARIANT)
    }

    fn from_bits(bits: u128) -> Self {
        let mut digits = [0; 32];
        // Cannot fail: 16 bytes are 32 digits.
        let _ = hex::encode_to_slice(bits.to_be_bytes(), &mut digits);

        let mut text = [b'-'; Self::SIZE];
        for (hyphens, group) in [0..8, 8..12, 12..16, 16..20, 20..32].into_iter().enumerate() {
            text[group.start + hyphens..group.end + hyphens].copy_from_slice(&digits[group]);
        }
        Self(text)
    }

    pub(super) fn to_bytes(self) -> [u8; 16] {
        let digits = self.0.iter().filter_map(|byte| char::from(*byte).to_digit(16));
        digits.fold(0, |bits, digit| bits << 4 | u128::from(digit)).to_be_bytes()
    }

    pub(super) fn from_bytes(bytes: [u8; 16]) -> Option<Self> {
        let bits = u128::from_be_bytes(bytes);
        let is_v7 = bits & VERSION_MASK == VERSION_7 && bits & VARIANT_MASK == VARIANT;
        if is_v7 { Some(Self::from_bits(bits)) } else { None }
    }

    /// Parses a lowercase UUID of version 7 and variant 8, 9, a or b. Returns `None` for anything else.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes: [u8; Self::SIZE] = text.as_bytes().try_into().ok()?;
        let well_formed = bytes.iter().enumerate().all(|(at, byte)| match at {
            at if is_hyphen_position(at) => *byte == b'-',
            VERSION_CHAR => *byte == b'7',
            VARIANT_CHAR => matches!(byte, b'8' | b'9' | b'a' | b'b'),
            _other => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
        });
        well_formed.then_some(Self(bytes))
    }

    /// Like [`HookId::parse`], for an id that a person typed or pasted: any case, with or without surrounding spaces.
    pub fn parse_typed(text: &str) -> Option<Self> {
        Self::parse(&text.trim().to_ascii_lowercase())
    }

    /// Returns the time the hook was received, in Unix milliseconds.
    pub fn at_ms(&self) -> u64 {
        // The time is the first two groups of hex digits.
        let digits = self.0[..8].iter().chain(&self.0[9..13]);
        digits.fold(0, |ms, byte| ms << 4 | u64::from((*byte as char).to_digit(16).unwrap_or(0)))
    }

    pub fn as_str(&self) -> &str {
        // The bytes are always ASCII.
        std::str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl fmt::Display for HookId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for HookId {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for HookId {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let id = Self::parse_typed(&String::deserialize(from)?);
        id.ok_or_else(|| D::Error::custom("must be the id of a hook, which is a UUIDv7"))
    }
}

impl JsonSchema for HookId {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "HookId".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let pattern = "^[0-9a-fA-F]{8}-[0-9a-fA-F]{4}-7[0-9a-fA-F]{3}-[89abAB][0-9a-fA-F]{3}-[0-9a-fA-F]{12}$";
        json_schema!({"type": "string", "pattern": pattern})
    }
}

impl fmt::Debug for HookId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_and_the_largest_id_of_a_millisecond_are_the_documented_ones() {
        let ms = 1_688_169_000_086;
        assert_eq!(HookId::v7(ms, 0).as_str(), "01890eb6-ac96-7000-8000-000000000000");
        assert_eq!(HookId::v7(ms, u128::MAX).as_str(), "01890eb6-ac96-7fff-bfff-ffffffffffff");
        assert_eq!(HookId::v7(ms, 7).at_ms(), ms);
    }

    #[test]
    fn only_a_lowercase_version_7_uuid_is_an_id() {
        let id = "01890a5d-ac96-774b-bcce-b302099a8057";
        assert_eq!(HookId::parse(id).map(|id| id.to_string()).as_deref(), Some(id));
        for wrong in [
            "01890A5D-ac96-774b-bcce-b302099a8057",
            "01890a5d-ac96-474b-bcce-b302099a8057",
            "01890a5d-ac96-774b-ccce-b302099a8057",
            "01890a5dac96-774b-bcce-b302099a8057-",
            "01890a5d-ac96-774b-bcce-b302099a805",
            "",
        ] {
            assert_eq!(HookId::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_name_is_1_to_64_of_the_documented_characters() {
        assert!(is_name("acme-1_B"));
        assert!(is_name(&"a".repeat(64)));
        for wrong in ["", "a.b", "a/b", "ä", "a\0", LIFECYCLE_SOURCE] {
            assert!(!is_name(wrong), "{wrong}");
        }
        assert!(!is_name(&"a".repeat(65)));
    }
}
