//! Identifiers of backups, stores and writers.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

const CROCKFORD: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const LOWERCASE_BASE32: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

const ID_CHARS: u32 = 26;
const TOKEN_CHARS: u32 = 16;
const MAX_MS: u64 = (1 << 48) - 1;

/// The positions of the time and of the random bits in an id.
const TIME_SHIFT: u32 = 80;
const RANDOM_SHIFT: u32 = 16;

/// A ULID: 48 bits of Unix milliseconds, 64 random bits and 16 zero bits. Ids sort by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, JsonSchema)]
#[schemars(inline, description = "")]
pub struct BackupId(#[schemars(with = "String")] u128);

impl BackupId {
    /// The time in the id, in Unix milliseconds.
    pub fn at_ms(self) -> u64 {
        u64::try_from(self.0 >> TIME_SHIFT).unwrap_or(u64::MAX)
    }

    /// Creates an id that sorts after `previous`, even if the clock has stepped back.
    pub fn after(previous: Option<Self>, now_ms: u64, random: u128) -> Self {
        let earliest_ms = previous.map_or(0, |id| (id.0 >> TIME_SHIFT) + 1);
        let ms = u128::from(now_ms).max(earliest_ms).min(u128::from(MAX_MS));
        Self(ms << TIME_SHIFT | (random & u128::from(u64::MAX)) << RANDOM_SHIFT)
    }

    /// The random bits, which all ids of one writer share.
    pub fn writer_bits(self) -> u64 {
        u64::try_from(self.0 >> RANDOM_SHIFT & u128::from(u64::MAX)).unwrap_or_default()
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&base32(self.0, ID_CHARS, CROCKFORD))
    }
}

impl Serialize for BackupId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for BackupId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

impl FromStr for BackupId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = parse_ulid(text);
        id.map(Self).ok_or("a backup id is 26 characters, as `ankusa backup list` prints it")
    }
}

/// Returns the 128 bits of a ULID, which has exactly 26 uppercase characters.
pub(in crate::model) fn parse_ulid(text: &str) -> Option<u128> {
    if text.len() != ID_CHARS as usize {
        return None;
    }
    let mut bits = 0_u128;
    for byte in text.bytes() {
        let digit = CROCKFORD.iter().position(|known| *known == byte)?;
        bits = bits.checked_mul(32)? | digit as u128;
    }
    Some(bits)
}

/// 80 random bits as 16 characters of lowercase base32: a store id, a writer nonce or an incarnation id.
pub fn random_token(random: u128) -> String {
    base32(random, TOKEN_CHARS, LOWERCASE_BASE32)
}

/// Writes the low `5 * chars` bits of `value`, most significant first.
fn base32(value: u128, chars: u32, alphabet: &[u8; 32]) -> String {
    (0..chars).rev().map(|at| char::from(alphabet[((value >> (5 * at)) & 31) as usize])).collect()
}
