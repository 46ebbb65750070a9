//! The keys that only store formats 1 and 2 have. They lack the tenant's ordinal. Both have a [`super::SizeValue`].

use std::ops::Range;

use super::deliveries::DeliveryKey;
use super::raw::{KeyReader, KeyWriter};
use super::starting_with;

/// `?d`: a row that is due at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlyDueKey {
    /// Unix milliseconds.
    pub at_ms: u64,
    pub row: DeliveryKey,
}

impl EarlyDueKey {
    pub const TAG: u8 = b'd';
    pub(crate) const SIZE: usize = 1 + 8 + DeliveryKey::SIZE;

    pub fn encode(self) -> [u8; Self::SIZE] {
        KeyWriter::tagged(Self::TAG).u64(self.at_ms).raw(&self.row.encode()).done()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = KeyReader::tagged(bytes, Self::TAG)?;
        Some(Self { at_ms: fields.u64()?, row: DeliveryKey::decode(fields.remaining())? })
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[Self::TAG], Self::SIZE)
    }
}

/// `?f`: a row claimed by dispatch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlyClaimedKey(pub DeliveryKey);

impl EarlyClaimedKey {
    pub const TAG: u8 = b'f';

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        DeliveryKey::decode(bytes.strip_prefix(&[Self::TAG])?).map(Self)
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[Self::TAG], DeliveryKey::SIZE)
    }
}
