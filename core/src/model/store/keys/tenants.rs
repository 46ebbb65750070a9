//! Keys that map tenant ids to ordinals and back, and the keys of per-tenant counters.

use std::ops::Range;

use super::raw::{KeyReader, KeyWriter};
use super::starting_with;
use crate::model::counters::Field;
use crate::model::ids::TenantOrd;

/// `?t` in `tenants`: an ordinal. The value is the tenant's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TenantKey(pub TenantOrd);

impl TenantKey {
    pub(crate) const TAG: u8 = b't';
    pub(crate) const SIZE: usize = 1 + 4;

    pub fn encode(self) -> [u8; Self::SIZE] {
        KeyWriter::tagged(Self::TAG).tenant(self.0).done()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = KeyReader::tagged(bytes, Self::TAG)?;
        let key = Self(fields.tenant()?);
        fields.done(key)
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[Self::TAG], Self::SIZE)
    }
}

/// `?n` in `tenants`: a tenant's id. The value is its ordinal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TenantNameKey<'a>(pub &'a str);

impl<'a> TenantNameKey<'a> {
    pub(crate) const TAG: u8 = b'n';

    pub fn encode(&self) -> Vec<u8> {
        [&[Self::TAG], self.0.as_bytes()].concat()
    }

    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut fields = KeyReader::tagged(bytes, Self::TAG)?;
        let id = std::str::from_utf8(fields.remaining()).ok()?;
        if id.is_empty() { None } else { Some(Self(id)) }
    }

    pub fn value(tenant: TenantOrd) -> [u8; 4] {
        KeyWriter::new().tenant(tenant).done()
    }

    pub fn read_value(bytes: &[u8]) -> Option<TenantOrd> {
        let mut fields = KeyReader::new(bytes);
        let tenant = fields.tenant()?;
        fields.done(tenant)
    }
}

/// A key in `counters`: a counter of a tenant, or of the node under [`TenantOrd::NODE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CounterKey {
    pub tenant: TenantOrd,
    pub field: Field,
}

impl CounterKey {
    pub(crate) const SIZE: usize = 4 + 1;

    pub fn encode(self) -> [u8; Self::SIZE] {
        KeyWriter::new().tenant(self.tenant).u8(self.field.number()).done()
    }

    /// Decodes the key. Also returns `None` for a field unknown to this release.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = KeyReader::new(bytes);
        let key = Self { tenant: fields.tenant()?, field: Field::from_number(fields.u8()?)? };
        fields.done(key)
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[], Self::SIZE)
    }

    pub fn of_tenant(tenant: TenantOrd) -> Range<Vec<u8>> {
        starting_with(&tenant.0.to_be_bytes(), size_of::<u8>())
    }
}

const _: () = assert!(TenantKey::SIZE == 5 && CounterKey::SIZE == 5);
