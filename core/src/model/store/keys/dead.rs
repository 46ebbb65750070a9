//! The two indexes of dead letters: node-wide by time, and by tenant.

use std::ops::Range;

use super::deliveries::DeliveryKey;
use super::raw::{KeyReader, KeyWriter, number_prefix, tenant_prefix, tenant_time_prefix};
use super::{after_all, starting_with};
use crate::model::etf::{Reader, TermWriter};
use crate::model::ids::{Seq, TenantOrd};

/// `?x`: a dead row, ordered node-wide by the time it was dead-lettered. The value identifies its hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeadKey {
    /// The time it was dead-lettered, in Unix milliseconds.
    pub at_ms: u64,
    pub seq: Seq,
    pub sink: u16,
}

impl DeadKey {
    pub const TAG: u8 = b'x';
    pub(crate) const SIZE: usize = 1 + 8 + 8 + 2;

    pub fn encode(self) -> [u8; Self::SIZE] {
        KeyWriter::tagged(Self::TAG).u64(self.at_ms).seq(self.seq).u16(self.sink).done()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = KeyReader::tagged(bytes, Self::TAG)?;
        let key = Self { at_ms: fields.u64()?, seq: fields.seq()?, sink: fields.u16()? };
        fields.done(key)
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[Self::TAG], Self::SIZE)
    }

    /// Rows dead-lettered from `from_ms` up to and including `until_ms`.
    pub fn died_between(from_ms: u64, until_ms: u64) -> Range<Vec<u8>> {
        let time = |at_ms| number_prefix(Self::TAG, at_ms);
        time(from_ms).to_vec()..after_all(&time(until_ms), Self::SIZE)
    }

    pub const fn row(self) -> DeliveryKey {
        DeliveryKey { seq: self.seq, sink: self.sink }
    }

    pub const fn by_tenant(self, tenant: TenantOrd) -> DeadByTenantKey {
        DeadByTenantKey { tenant, at_ms: self.at_ms, seq: self.seq, sink: self.sink }
    }
}

/// `?X`: the same dead row, by tenant. The value is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeadByTenantKey {
    pub tenant: TenantOrd,
    /// The time it was dead-lettered, in Unix milliseconds.
    pub at_ms: u64,
    pub seq: Seq,
    pub sink: u16,
}

impl DeadByTenantKey {
    pub(crate) const TAG: u8 = b'X';
    pub(crate) const SIZE: usize = 1 + 4 + 8 + 8 + 2;

    pub fn encode(self) -> [u8; Self::SIZE] {
        KeyWriter::tagged(Self::TAG)
            .tenant(self.tenant)
            .u64(self.at_ms)
            .seq(self.seq)
            .u16(self.sink)
            .done()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = KeyReader::tagged(bytes, Self::TAG)?;
        let key = Self {
            tenant: fields.tenant()?,
            at_ms: fields.u64()?,
            seq: fields.seq()?,
            sink: fields.u16()?,
        };
        fields.done(key)
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[Self::TAG], Self::SIZE)
    }

    pub fn of_tenant(tenant: TenantOrd) -> Range<Vec<u8>> {
        starting_with(&tenant_prefix(Self::TAG, tenant), Self::SIZE)
    }

    /// A tenant's rows dead-lettered from `from_ms` up to and including `until_ms`.
    pub fn died_between(tenant: TenantOrd, from_ms: u64, until_ms: u64) -> Range<Vec<u8>> {
        let time = |at_ms| tenant_time_prefix(Self::TAG, tenant, at_ms);
        time(from_ms).to_vec()..after_all(&time(until_ms), Self::SIZE)
    }

    pub const fn dead(self) -> DeadKey {
        DeadKey { at_ms: self.at_ms, seq: self.seq, sink: self.sink }
    }
}

/// The value of `?x`: the term `{source_id, id, ordinal}`. Early store formats omit the ordinal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadValue<'a> {
    pub source_id: &'a str,
    pub hook_id: &'a str,
    pub tenant: Option<TenantOrd>,
}

impl<'a> DeadValue<'a> {
    const ARITY: u8 = 3;
    const ARITY_WITHOUT_TENANT: u8 = 2;

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(32 + self.source_id.len() + self.hook_id.len());
        let mut term = TermWriter::versioned(&mut out);
        term.tuple(if self.tenant.is_some() { Self::ARITY } else { Self::ARITY_WITHOUT_TENANT });
        term.text(self.source_id);
        term.text(self.hook_id);
        if let Some(tenant) = self.tenant {
            term.uint(tenant.0.into());
        }
        out
    }

    /// Decodes the value, with or without the ordinal.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        Self::read(bytes, Self::ARITY).or_else(|| Self::read(bytes, Self::ARITY_WITHOUT_TENANT))
    }

    fn read(bytes: &'a [u8], arity: u8) -> Option<Self> {
        let mut term = Reader::versioned(bytes).ok()?;
        term.tuple(arity.into()).ok()?;
        let source_id = term.text().ok()?;
        let hook_id = term.text().ok()?;
        let tenant = if arity == Self::ARITY { Some(TenantOrd(term.uint32().ok()?)) } else { None };
        term.end().ok()?;
        Some(Self { source_id, hook_id, tenant })
    }
}

const _: () = assert!(DeadKey::SIZE == 19 && DeadByTenantKey::SIZE == 23);
