//! Dedupe keys and their expiry index.

use std::ops::Range;

use bytes::BufMut;

use super::raw::{KeyReader, KeyWriter, number_prefix};
use super::{after_all, starting_with};
use crate::model::ids::HookId;

/// `?u`: a dedupe key, scoped to its tenant and source. The tag is followed by the tenant, a NUL, the length of the source id as
/// a u16, the source id and the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DedupeKey<'a> {
    tenant: &'a str,
    source_id: &'a str,
    key: &'a [u8],
}

impl<'a> DedupeKey<'a> {
    pub const TAG: u8 = b'u';

    /// Returns `None` if the encoding would be ambiguous: the tenant contains a NUL, or the source id exceeds 65,535 bytes.
    /// Such a hook is not deduplicated.
    pub fn new(tenant: &'a str, source_id: &'a str, key: &'a [u8]) -> Option<Self> {
        if tenant.contains('\0') || source_id.len() > usize::from(u16::MAX) {
            return None;
        }
        Some(Self { tenant, source_id, key })
    }

    pub const fn tenant(&self) -> &'a str {
        self.tenant
    }

    pub const fn source_id(&self) -> &'a str {
        self.source_id
    }

    pub const fn key(&self) -> &'a [u8] {
        self.key
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.encoded_len());
        self.encode_to(&mut out);
        out
    }

    pub fn encoded_len(&self) -> usize {
        1 + self.len()
    }

    pub fn encode_to(&self, out: &mut impl BufMut) {
        out.put_u8(Self::TAG);
        self.write(out);
    }

    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        Self::read(KeyReader::tagged(bytes, Self::TAG)?)
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[Self::TAG], 0)
    }

    /// Returns the number of bytes that [`Self::write`] appends.
    fn len(&self) -> usize {
        self.tenant.len() + 1 + 2 + self.source_id.len() + self.key.len()
    }

    fn write(&self, out: &mut impl BufMut) {
        // `new` has checked the length.
        let source_len = u16::try_from(self.source_id.len()).unwrap_or(u16::MAX);
        out.put_slice(self.tenant.as_bytes());
        out.put_u8(0);
        out.put_u16(source_len);
        out.put_slice(self.source_id.as_bytes());
        out.put_slice(self.key);
    }

    fn read(mut fields: KeyReader<'a>) -> Option<Self> {
        let tenant = fields.text_to_nul()?;
        let source_len = usize::from(fields.u16()?);
        let source_id = std::str::from_utf8(fields.take(source_len)?).ok()?;
        Some(Self { tenant, source_id, key: fields.remaining() })
    }
}

/// The value of `?u`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DedupeValue {
    /// Unix milliseconds; the key is live while this is in the future.
    pub expires_at_ms: u64,
    /// The first hook with this key.
    pub original: HookId,
}

impl DedupeValue {
    pub(crate) const SIZE: usize = 8 + HookId::SIZE;

    pub fn encode(self) -> [u8; Self::SIZE] {
        KeyWriter::new().u64(self.expires_at_ms).raw(self.original.as_str().as_bytes()).done()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = KeyReader::new(bytes);
        let expires_at_ms = fields.u64()?;
        let original = HookId::parse(std::str::from_utf8(fields.remaining()).ok()?)?;
        Some(Self { expires_at_ms, original })
    }
}

/// The stored state of a dedupe key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    Nothing,
    /// An invalid value. The next hook with this key replaces it.
    Unreadable,
    By(DedupeValue),
}

impl Held {
    /// Decodes the result of reading the key.
    pub fn read(value: Option<&[u8]>) -> Self {
        match value {
            None => Self::Nothing,
            Some(value) => DedupeValue::decode(value).map_or(Self::Unreadable, Self::By),
        }
    }

    /// Returns the value if it has not expired at `now_ms`.
    pub fn live_at(self, now_ms: u64) -> Option<DedupeValue> {
        match self {
            Self::By(value) if value.expires_at_ms > now_ms => Some(value),
            Self::By(_) | Self::Unreadable | Self::Nothing => None,
        }
    }
}

/// `?e`: the expiry time of a dedupe key. The value is empty, or [`Self::EXACT`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryKey<'a> {
    /// Unix milliseconds.
    pub expires_at_ms: u64,
    pub dedupe: DedupeKey<'a>,
}

impl<'a> ExpiryKey<'a> {
    pub(crate) const TAG: u8 = b'e';

    /// The value for a key that [is exact](crate::model::dedupe::KeyAliases::is_exact). Release 0.7.0 ignores it here, but
    /// could not read a longer [`DedupeValue`].
    pub const EXACT: &'static [u8] = &[1];

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(size_of::<u64>() + self.dedupe.encoded_len());
        self.encode_to(&mut out);
        out
    }

    pub(in crate::model) fn encode_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&number_prefix(Self::TAG, self.expires_at_ms));
        self.dedupe.write(out);
    }

    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut fields = KeyReader::tagged(bytes, Self::TAG)?;
        let expires_at_ms = fields.u64()?;
        Some(Self { expires_at_ms, dedupe: DedupeKey::read(fields)? })
    }

    pub fn all() -> Range<Vec<u8>> {
        starting_with(&[Self::TAG], 0)
    }

    /// Every key that has expired by `now_ms`, inclusive.
    pub fn expired_by(now_ms: u64) -> Range<Vec<u8>> {
        vec![Self::TAG]..after_all(&number_prefix(Self::TAG, now_ms), 0)
    }
}

const _: () = assert!(DedupeValue::SIZE == 44);
