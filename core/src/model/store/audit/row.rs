//! The stored forms: a row (`?a` and `?p`), and the trail's size (`m:audit_usage`).

use serde_json::{Map, Value, json};

use super::term;
use crate::model::etf::{Term, TermWriter};

const MAGIC: &[u8] = b"AA";
const VERSION: u8 = 1;

/// The maximum size of a value that is decoded, in bytes.
const MAX_VALUE_BYTES: usize = 1 << 20;

/// One change. The value is `"AA"`, a version byte, and a term: a map with atom keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditRow {
    pub seq: u64,
    /// Unix milliseconds.
    pub at_ms: u64,
    pub actor: String,
    pub remote_ip: Option<String>,
    pub request_id: Option<String>,
    pub action: String,
    pub tenant: Option<String>,
    pub resource: Option<String>,
    pub before_hash: Option<String>,
    pub after_hash: Option<String>,
    /// An [`Outcome`](super::Outcome).
    pub result: String,
    pub revision: Option<u64>,
    pub detail: Map<String, Value>,
    /// Whether it has a lifecycle event.
    pub publish: bool,
    /// The event's verb, if the action does not imply it. Only the Elixir implementation writes it.
    pub event: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuditRowError {
    #[error("unsupported_audit_row_version: {0}")]
    UnsupportedVersion(u8),
    #[error("undecodable")]
    Undecodable,
}

impl AuditRow {
    pub fn encode(&self) -> Vec<u8> {
        const REQUIRED_KEYS: usize = 14;
        let optional_keys = usize::from(self.event.is_some());

        let mut out = [MAGIC, &[VERSION]].concat();
        TermWriter::versioned(&mut out).map(REQUIRED_KEYS + optional_keys, |map| {
            map.key("action").text(&self.action);
            map.key("actor").text(&self.actor);
            map.key("after_hash").optional_text(self.after_hash.as_deref());
            map.key("at").uint(self.at_ms);
            map.key("before_hash").optional_text(self.before_hash.as_deref());
            term::write_object(map.key("detail"), &self.detail);
            if let Some(event) = &self.event {
                map.key("event").text(event);
            }
            map.key("publish").bool(self.publish);
            map.key("remote_ip").optional_text(self.remote_ip.as_deref());
            map.key("request_id").optional_text(self.request_id.as_deref());
            map.key("resource").optional_text(self.resource.as_deref());
            map.key("result").text(&self.result);
            term::write(map.key("revision"), &json!(self.revision));
            map.key("seq").uint(self.seq);
            map.key("tenant").optional_text(self.tenant.as_deref());
        });
        out
    }

    /// Only `seq` and `at` are required, and unknown keys are ignored.
    ///
    /// # Errors
    /// The value has another version, or is not a row.
    pub fn decode(value: &[u8]) -> Result<Self, AuditRowError> {
        let Some([version, encoded @ ..]) = value.strip_prefix(MAGIC) else {
            return Err(AuditRowError::Undecodable);
        };
        if *version != VERSION {
            return Err(AuditRowError::UnsupportedVersion(*version));
        }
        if value.len() > MAX_VALUE_BYTES {
            return Err(AuditRowError::Undecodable);
        }

        let term = Term::decode(encoded).map_err(|_| AuditRowError::Undecodable)?;
        Self::from_term(&term).ok_or(AuditRowError::Undecodable)
    }

    fn from_term(map: &Term<'_>) -> Option<Self> {
        let text =
            |key| map.get(key).filter(|value| value.as_atom() != Some("nil")).map(term::text);
        let detail = match map.get("detail") {
            Some(Term::Map(pairs)) => term::read_object(pairs),
            Some(_) | None => Map::new(),
        };

        Some(Self {
            seq: map.get("seq")?.as_u64()?,
            at_ms: map.get("at")?.as_u64()?,
            actor: text("actor").unwrap_or_default(),
            remote_ip: text("remote_ip"),
            request_id: text("request_id"),
            action: text("action").unwrap_or_default(),
            tenant: text("tenant"),
            resource: text("resource"),
            before_hash: text("before_hash"),
            after_hash: text("after_hash"),
            result: text("result").unwrap_or_default(),
            revision: map.get("revision").and_then(Term::as_u64),
            detail,
            publish: map.get("publish").and_then(Term::as_atom) == Some("true"),
            event: text("event"),
        })
    }
}

/// The size of the trail. The value is three big-endian u64s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub rows: u64,
    /// The size of the values of the rows and their entities.
    pub bytes: u64,
    /// The seq of the newest row that is counted.
    pub newest_seq: u64,
}

impl Usage {
    pub fn encode(self) -> Vec<u8> {
        [self.rows, self.bytes, self.newest_seq].map(u64::to_be_bytes).concat()
    }

    pub fn decode(value: &[u8]) -> Option<Self> {
        let (&[rows, bytes, newest_seq], []) = value.as_chunks::<8>() else { return None };
        Some(Self {
            rows: u64::from_be_bytes(rows),
            bytes: u64::from_be_bytes(bytes),
            newest_seq: u64::from_be_bytes(newest_seq),
        })
    }
}
