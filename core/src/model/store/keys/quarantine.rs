//! The keys of the `quarantine` column family.

use std::ops::Range;

use super::after_all;
use super::raw::{KeyReader, number_prefix};

/// The two rows of a quarantined hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuarantinePart {
    /// `?b`: the envelope.
    Body,
    /// `?s`: the hook's identity, receive time, failure reason and size.
    Summary,
}

impl QuarantinePart {
    pub(crate) const fn tag(self) -> u8 {
        match self {
            Self::Body => b'b',
            Self::Summary => b's',
        }
    }
}

/// A row of a quarantined hook, in `quarantine`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuarantineKey<'a> {
    pub part: QuarantinePart,
    /// Unix milliseconds.
    pub received_at_ms: u64,
    pub id: &'a [u8],
}

impl<'a> QuarantineKey<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let head = number_prefix(self.part.tag(), self.received_at_ms);
        [&head, self.id].concat()
    }

    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let part = match bytes.first()? {
            b'b' => QuarantinePart::Body,
            b's' => QuarantinePart::Summary,
            _other => return None,
        };
        let mut fields = KeyReader::tagged(bytes, part.tag())?;
        let received_at_ms = fields.u64()?;
        let id = fields.remaining();
        if id.is_empty() { None } else { Some(Self { part, received_at_ms, id }) }
    }

    /// The rows of one part received from `from_ms` up to and including `until_ms`.
    pub fn between(part: QuarantinePart, from_ms: u64, until_ms: u64) -> Range<Vec<u8>> {
        let time = |at_ms| number_prefix(part.tag(), at_ms);
        time(from_ms).to_vec()..after_all(&time(until_ms), 0)
    }
}
