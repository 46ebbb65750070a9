//! A record of the intake log: the stored value of one hook, with its seq and its node in text headers.

use bytes::Bytes;

use crate::model::envelope::{Envelope, EnvelopeError};
use crate::model::ids::Seq;

const VERSION: &str = "ankusa_intake_v";
const KIND: &str = "ankusa_intake_kind";
const NODE: &str = "ankusa_intake_node";
const SEQ: &str = "ankusa_intake_seq";
const ID: &str = "ankusa_intake_id";
const INCARNATION: &str = "ankusa_intake_incarnation";
const TENANT: &str = "ankusa_intake_tenant";
const SOURCE: &str = "ankusa_intake_source";

const VERSION_1: &[u8] = b"1";
const KIND_HOOK: &[u8] = b"hook";

/// The incarnation of a store that was never restored.
pub const FIRST_INCARNATION: &str = "0";

/// An upper bound of the bytes that a record needs in addition to its value: key, headers and the log's own framing.
pub const RECORD_OVERHEAD_BYTES: usize = 1_024;

/// The highest seq that a record may have. A higher one would exhaust the seqs of the store that replays it.
const MAX_SEQ: u64 = 1 << 62;

/// A record as the log stores it. A record that is read may have any content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogRecord {
    pub key: Bytes,
    /// Names and values, in order.
    pub headers: Vec<(Bytes, Bytes)>,
    pub value: Bytes,
}

/// The identity under which a node publishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Producer {
    node: Bytes,
    incarnation: Bytes,
}

impl Producer {
    pub fn new(node: &str, incarnation: &str) -> Self {
        Self { node: node.to_owned().into(), incarnation: incarnation.to_owned().into() }
    }

    /// Builds the record of the stored hook `value`.
    ///
    /// # Errors
    /// `value` is not a valid envelope.
    pub fn record(&self, seq: Seq, value: Bytes) -> Result<LogRecord, EnvelopeError> {
        let envelope = Envelope::decode_shared(&value)?;
        let headers = [
            (VERSION, Bytes::from_static(VERSION_1)),
            (KIND, Bytes::from_static(KIND_HOOK)),
            (NODE, self.node.clone()),
            (SEQ, seq.to_string().into()),
            (ID, envelope.id.as_str().to_owned().into()),
            (INCARNATION, self.incarnation.clone()),
            (TENANT, envelope.tenant().to_owned().into()),
            (SOURCE, envelope.source_id.into()),
        ];
        let headers = headers.map(|(name, value)| (Bytes::from_static(name.as_bytes()), value));
        Ok(LogRecord { key: self.node.clone(), headers: headers.into(), value })
    }
}

/// A decoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub seq: Seq,
    pub envelope: Envelope,
    /// The encoded `envelope`, exactly as it was stored.
    pub value: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRecord {
    /// A reader skips and counts such a record.
    #[error("the record has a version or kind that this release does not know")]
    Unknown,
    #[error("the record's header {0} is missing, repeated or invalid")]
    Header(&'static str),
    #[error(transparent)]
    Value(#[from] EnvelopeError),
}

impl LogRecord {
    /// Whether `node` published this record. The key identifies the node in every version.
    pub fn is_of(&self, node: &str) -> bool {
        self.key == node.as_bytes()
    }

    /// # Errors
    /// The record is not a hook of version 1, or is malformed.
    pub fn decode(&self) -> Result<Record, BadRecord> {
        if self.header(VERSION) != Some(VERSION_1) || self.header(KIND) != Some(KIND_HOOK) {
            return Err(BadRecord::Unknown);
        }
        let digits = self.header(SEQ).filter(|seq| seq.iter().all(u8::is_ascii_digit));
        let seq = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        let seq = seq.filter(|seq| (1..=MAX_SEQ).contains(seq)).ok_or(BadRecord::Header(SEQ))?;
        let envelope = Envelope::decode_shared(&self.value)?;
        for (name, expected) in [(NODE, &*self.key), (ID, envelope.id.as_str().as_bytes())] {
            if self.header(name) != Some(expected) {
                return Err(BadRecord::Header(name));
            }
        }
        Ok(Record { seq: Seq(seq), envelope, value: self.value.clone() })
    }

    /// Returns the value of a header that occurs exactly once.
    fn header(&self, name: &str) -> Option<&[u8]> {
        let mut named = self.headers.iter().filter(|(key, _)| key == name.as_bytes());
        let (_, value) = named.next()?;
        named.next().is_none().then_some(value)
    }
}
