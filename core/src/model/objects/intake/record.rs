//! A record of the intake log: the stored value of one hook, with its seq and its node in text headers.

use bytes::Bytes;

use super::Unlogged;
use crate::model::envelope::{Envelope, EnvelopeError};
use crate::model::ids::Seq;
use crate::model::quarantine::{HeldKey, Summary};

const VERSION: &str = "ankusa_intake_v";
const KIND: &str = "ankusa_intake_kind";
const NODE: &str = "ankusa_intake_node";
const SEQ: &str = "ankusa_intake_seq";
const ID: &str = "ankusa_intake_id";
const INCARNATION: &str = "ankusa_intake_incarnation";
const TENANT: &str = "ankusa_intake_tenant";
const SOURCE: &str = "ankusa_intake_source";
const WRITER: &str = "ankusa_intake_writer";
const REASON: &str = "ankusa_intake_reason";
const FROM: &str = "ankusa_intake_from_ms";
const TO: &str = "ankusa_intake_to_ms";

const VERSION_1: &[u8] = b"1";
const KIND_HOOK: &[u8] = b"hook";
const KIND_QUARANTINED: &[u8] = b"quarantined";
const KIND_UNLOGGED: &[u8] = b"unlogged";

/// The longest reason of a quarantined hook, which is stored as an atom.
const MAX_REASON_BYTES: usize = 64;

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
    writer: Option<Bytes>,
}

impl Producer {
    pub fn new(node: &str, incarnation: &str) -> Self {
        Self {
            node: node.to_owned().into(),
            incarnation: incarnation.to_owned().into(),
            writer: None,
        }
    }

    /// Adds the token of the publishing process to every record. The incarnation cannot identify a process, because a copy
    /// of a volume shares it with the original.
    #[must_use]
    pub fn with_writer(self, writer: &str) -> Self {
        Self { writer: Some(writer.to_owned().into()), ..self }
    }

    /// Builds the record of the stored hook `value`.
    ///
    /// # Errors
    /// `value` is not a valid envelope.
    pub fn record(&self, seq: Seq, value: Bytes) -> Result<LogRecord, EnvelopeError> {
        self.build(KIND_HOOK, seq, value)
    }

    /// Builds the record of a hook that is durable in the quarantine pen. It has no seq of its own: `next_seq` is the
    /// lowest one that its process has not assigned, so a store that has had that seq has had this hook too.
    ///
    /// # Errors
    /// `value` is not a valid envelope.
    pub fn quarantined(
        &self,
        next_seq: Seq,
        reason: &str,
        value: Bytes,
    ) -> Result<LogRecord, EnvelopeError> {
        let mut record = self.build(KIND_QUARANTINED, next_seq, value)?;
        record.headers.push((Bytes::from_static(REASON.as_bytes()), reason.to_owned().into()));
        Ok(record)
    }

    /// Builds the record of a period whose hooks have no records. It has no value, and its seq is the period's count.
    pub fn unlogged(&self, Unlogged { count, from_ms, to_ms }: Unlogged) -> LogRecord {
        let headers = [
            (VERSION, Bytes::from_static(VERSION_1)),
            (KIND, Bytes::from_static(KIND_UNLOGGED)),
            (NODE, self.node.clone()),
            (SEQ, count.to_string().into()),
            (INCARNATION, self.incarnation.clone()),
            (FROM, from_ms.to_string().into()),
            (TO, to_ms.to_string().into()),
        ];
        self.finish(headers, Bytes::new())
    }

    fn build(
        &self,
        kind: &'static [u8],
        seq: Seq,
        value: Bytes,
    ) -> Result<LogRecord, EnvelopeError> {
        let envelope = Envelope::decode_shared(&value)?;
        let headers = [
            (VERSION, Bytes::from_static(VERSION_1)),
            (KIND, Bytes::from_static(kind)),
            (NODE, self.node.clone()),
            (SEQ, seq.to_string().into()),
            (ID, envelope.id.as_str().to_owned().into()),
            (INCARNATION, self.incarnation.clone()),
            (TENANT, envelope.tenant().to_owned().into()),
            (SOURCE, envelope.source_id.into()),
        ];
        Ok(self.finish(headers, value))
    }

    fn finish(
        &self,
        headers: impl IntoIterator<Item = (&'static str, Bytes)>,
        value: Bytes,
    ) -> LogRecord {
        let headers = headers.into_iter().chain(self.writer.clone().map(|writer| (WRITER, writer)));
        let headers = headers.map(|(name, value)| (Bytes::from_static(name.as_bytes()), value));
        LogRecord { key: self.node.clone(), headers: headers.collect(), value }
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

/// A decoded record of a hook that failed verification.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuarantinedRecord {
    pub envelope: Envelope,
    /// The encoded `envelope`, exactly as it was stored.
    pub value: Bytes,
    pub reason: String,
}

impl QuarantinedRecord {
    pub fn key(&self) -> HeldKey {
        HeldKey::of_hook(&self.envelope)
    }

    /// Returns the summary row for the quarantine, and the hook's size there.
    pub fn summary(&self) -> (Vec<u8>, u64) {
        Summary::of_hook(&self.envelope, "").encode_with(&self.reason, self.value.len())
    }
}

/// A decoded record of any known kind.
#[derive(Clone, Debug)]
pub enum Content {
    Hook(Record),
    Quarantined(QuarantinedRecord),
}

impl Content {
    pub const fn envelope(&self) -> &Envelope {
        match self {
            Self::Hook(Record { envelope, .. })
            | Self::Quarantined(QuarantinedRecord { envelope, .. }) => envelope,
        }
    }

    pub const fn value(&self) -> &Bytes {
        match self {
            Self::Hook(Record { value, .. })
            | Self::Quarantined(QuarantinedRecord { value, .. }) => value,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRecord {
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
        self.decode_kind(KIND_HOOK)
    }

    /// # Errors
    /// The record is not a quarantined hook of version 1, or is malformed.
    pub fn decode_quarantined(&self) -> Result<QuarantinedRecord, BadRecord> {
        let Record { envelope, value, .. } = self.decode_kind(KIND_QUARANTINED)?;

        let reason = self.header(REASON).ok_or(BadRecord::Header(REASON))?;
        let is_valid = (1..=MAX_REASON_BYTES).contains(&reason.len())
            && reason.iter().all(u8::is_ascii_graphic);
        if !is_valid {
            return Err(BadRecord::Header(REASON));
        }
        let reason = String::from_utf8_lossy(reason).into_owned();
        Ok(QuarantinedRecord { envelope, value, reason })
    }

    pub fn content(&self) -> Result<Content, BadRecord> {
        if self.header(KIND) == Some(KIND_QUARANTINED) {
            return self.decode_quarantined().map(Content::Quarantined);
        }
        self.decode().map(Content::Hook)
    }

    /// Returns the token of the process that published the record, and the record's seq. Earlier releases wrote no token.
    pub fn origin(&self) -> Option<(&str, Seq)> {
        Some((std::str::from_utf8(self.header(WRITER)?).ok()?, self.seq()?))
    }

    pub fn incarnation(&self) -> Option<&str> {
        std::str::from_utf8(self.header(INCARNATION)?).ok()
    }

    /// Returns the period, if this is a valid record of [`Producer::unlogged`].
    pub fn unlogged(&self) -> Option<Unlogged> {
        if !self.is_version_1_of(KIND_UNLOGGED) {
            return None;
        }
        Some(Unlogged {
            count: self.seq()?.0,
            from_ms: self.number(FROM)?,
            to_ms: self.number(TO)?,
        })
    }

    fn seq(&self) -> Option<Seq> {
        self.number(SEQ).filter(|seq| (1..=MAX_SEQ).contains(seq)).map(Seq)
    }

    fn number(&self, name: &str) -> Option<u64> {
        let digits = self.header(name).filter(|value| value.iter().all(u8::is_ascii_digit))?;
        std::str::from_utf8(digits).ok()?.parse().ok()
    }

    fn is_version_1_of(&self, kind: &[u8]) -> bool {
        self.header(VERSION) == Some(VERSION_1) && self.header(KIND) == Some(kind)
    }

    fn decode_kind(&self, kind: &[u8]) -> Result<Record, BadRecord> {
        if !self.is_version_1_of(kind) {
            return Err(BadRecord::Unknown);
        }
        let seq = self.seq().ok_or(BadRecord::Header(SEQ))?;
        let envelope = Envelope::decode_shared(&self.value)?;

        // The headers must agree with the key and the value.
        for (name, expected) in [(NODE, &*self.key), (ID, envelope.id.as_str().as_bytes())] {
            if self.header(name) != Some(expected) {
                return Err(BadRecord::Header(name));
            }
        }
        Ok(Record { seq, envelope, value: self.value.clone() })
    }

    /// Returns the value of a header that occurs exactly once.
    fn header(&self, name: &str) -> Option<&[u8]> {
        let mut named = self.headers.iter().filter(|(key, _)| key == name.as_bytes());
        let (_, value) = named.next()?;
        let is_repeated = named.next().is_some();
        if is_repeated { None } else { Some(value) }
    }
}
