//! The keys of the audit trail, in the `audit` column family.

use std::ops::Range;

use super::raw::{KeyReader, KeyWriter};
use super::starting_with;

/// `?a` in `audit`: one change, in commit order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuditKey {
    pub audit_seq: u64,
    /// Unix milliseconds.
    pub at_ms: u64,
}

impl AuditKey {
    pub(crate) const TAG: u8 = b'a';
    pub(crate) const SIZE: usize = 1 + 8 + 8;

    pub fn encode(self) -> [u8; Self::SIZE] {
        KeyWriter::tagged(Self::TAG).u64(self.audit_seq).u64(self.at_ms).done()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = KeyReader::tagged(bytes, Self::TAG)?;
        let key = Self { audit_seq: fields.u64()?, at_ms: fields.u64()? };
        fields.done(key)
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[Self::TAG], Self::SIZE)
    }
}

/// `?p` in `audit`: a change still in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuditPendingKey {
    pub audit_seq: u64,
}

impl AuditPendingKey {
    pub(crate) const TAG: u8 = b'p';
    pub(crate) const SIZE: usize = 1 + 8;

    pub fn encode(self) -> [u8; Self::SIZE] {
        KeyWriter::tagged(Self::TAG).u64(self.audit_seq).done()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = KeyReader::tagged(bytes, Self::TAG)?;
        let key = Self { audit_seq: fields.u64()? };
        fields.done(key)
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[Self::TAG], Self::SIZE)
    }
}

/// `?o` in `audit`: the data of a row's lifecycle event. The value is JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuditEntityKey {
    pub audit_seq: u64,
}

impl AuditEntityKey {
    pub(crate) const TAG: u8 = b'o';
    pub(crate) const SIZE: usize = 1 + 8;

    pub fn encode(self) -> [u8; Self::SIZE] {
        KeyWriter::tagged(Self::TAG).u64(self.audit_seq).done()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = KeyReader::tagged(bytes, Self::TAG)?;
        let key = Self { audit_seq: fields.u64()? };
        fields.done(key)
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[Self::TAG], Self::SIZE)
    }
}

const _: () = assert!(AuditKey::SIZE == 17 && AuditPendingKey::SIZE == 9);
