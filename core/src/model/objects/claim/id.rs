//! Pack ids and claim ids: ULIDs of 48 bits of Unix milliseconds, 64 random bits and a 16-bit position in the pack.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::model::backup::parse_ulid;

const CROCKFORD: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const CHARS: usize = 26;

/// The leading characters of an id, which encode its time.
const TIME_CHARS: usize = 10;

/// The positions of the time and of the random bits in an id.
const TIME_SHIFT: u32 = 80;
const RANDOM_SHIFT: u32 = 16;

/// The last millisecond of the year 9999. A later time has no `dt=` directory.
const MAX_MS: u64 = 253_402_300_799_999;

/// The id of a pack. It equals the id of the pack's first claim.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PackId {
    at_ms: u64,
    random: u64,
}

/// The id of a claim.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClaimId {
    pack: PackId,
    position: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a valid claim or pack id: expected a ULID of 26 uppercase characters")]
pub struct InvalidClaimId;

impl PackId {
    pub fn new(at_ms: u64, random: u64) -> Self {
        Self { at_ms: at_ms.min(MAX_MS), random }
    }

    /// The time of the check-in, in Unix milliseconds.
    pub const fn at_ms(self) -> u64 {
        self.at_ms
    }

    /// The random bits, which select the home store under `placement: hash`.
    pub const fn random(self) -> u64 {
        self.random
    }

    pub const fn claim(self, position: u16) -> ClaimId {
        ClaimId { pack: self, position }
    }

    /// The first character that is random, which names the pack's shard.
    pub(crate) fn shard(self) -> char {
        char::from(self.text()[TIME_CHARS])
    }

    pub fn text(self) -> [u8; CHARS] {
        self.claim(0).text()
    }
}

impl ClaimId {
    pub const fn pack(self) -> PackId {
        self.pack
    }

    pub const fn position(self) -> u16 {
        self.position
    }

    pub(crate) fn text(self) -> [u8; CHARS] {
        let PackId { at_ms, random } = self.pack;
        let bits = u128::from(at_ms) << TIME_SHIFT
            | u128::from(random) << RANDOM_SHIFT
            | u128::from(self.position);
        // Five bits per character, most significant first.
        std::array::from_fn(|at| CROCKFORD[(bits >> (5 * (CHARS - 1 - at)) & 31) as usize])
    }

    fn from_bits(bits: u128) -> Option<Self> {
        let at_ms = u64::try_from(bits >> TIME_SHIFT).ok().filter(|ms| *ms <= MAX_MS)?;
        let random = u64::try_from(bits >> RANDOM_SHIFT & u128::from(u64::MAX)).ok()?;
        let position = u16::try_from(bits & u128::from(u16::MAX)).ok()?;
        Some(PackId { at_ms, random }.claim(position))
    }
}

impl FromStr for ClaimId {
    type Err = InvalidClaimId;

    fn from_str(text: &str) -> Result<Self, InvalidClaimId> {
        parse_ulid(text).and_then(Self::from_bits).ok_or(InvalidClaimId)
    }
}

impl FromStr for PackId {
    type Err = InvalidClaimId;

    fn from_str(text: &str) -> Result<Self, InvalidClaimId> {
        let claim: ClaimId = text.parse()?;
        if claim.position == 0 { Ok(claim.pack) } else { Err(InvalidClaimId) }
    }
}

impl fmt::Display for ClaimId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The characters are always ASCII.
        f.write_str(std::str::from_utf8(&self.text()).unwrap_or_default())
    }
}

impl fmt::Display for PackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.claim(0), f)
    }
}

impl fmt::Debug for ClaimId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Debug for PackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for ClaimId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ClaimId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
