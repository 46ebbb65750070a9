//! Catalogue rows: the value of `?S` in the `archive` column family.

use super::{Codec, Index, Raw, SegmentName};
use crate::model::etf::{EtfError, Term, TermWriter};
use crate::model::ids::{HookId, Seq};

/// One archived segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentRow {
    /// The full object key. Reads use it verbatim, so a changed `storage.key_prefix` strands nothing.
    pub key: String,
    pub idx_key: String,
    pub first_seq: Seq,
    pub last_seq: Seq,
    pub min_id: String,
    pub max_id: String,
    pub count: u64,
    /// Size of the segment object.
    pub bytes: u64,
    pub format: u64,
    /// The name of the codec. Without it, the segment's header decides.
    pub codec: Option<String>,
    /// `node` and `dt` are `None` in the undated layout.
    pub node: Option<String>,
    pub dt: Option<String>,
    /// The segment's trailer in hex. Only the Compactor that wrote the segment records it.
    pub sha256: Option<String>,
}

impl SegmentRow {
    /// The row of a raw segment with this index, format and size; `None` for an empty index.
    pub fn new(name: &SegmentName, index: &Index, format: u8, bytes: u64) -> Option<Self> {
        let (min_id, max_id) = index.id_range()?;
        let directory = name.directory();
        Some(Self {
            key: name.key(),
            idx_key: name.index_key(),
            first_seq: name.first,
            last_seq: name.last,
            min_id: min_id.to_owned(),
            max_id: max_id.to_owned(),
            count: index.entries.len() as u64,
            bytes,
            format: format.into(),
            codec: Some(Raw.name().to_owned()),
            dt: directory.as_ref().map(|directory| directory.day.to_string()),
            node: directory.map(|directory| directory.node),
            sha256: None,
        })
    }

    /// Returns the name of the segment's codec, if the row determines it. Format 0 is always [`Raw`].
    pub fn codec_name(&self) -> Option<&str> {
        if self.format == 0 { Some(Raw.name()) } else { self.codec.as_deref() }
    }

    /// Whether `id` is within the id range.
    pub fn may_hold(&self, id: &str) -> bool {
        (self.min_id.as_str()..=self.max_id.as_str()).contains(&id)
    }

    /// Receive time of the newest hook, in Unix milliseconds; `None` if its id has no time.
    pub fn newest_ms(&self) -> Option<u64> {
        HookId::parse(&self.max_id).map(|id| id.at_ms())
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut value = Vec::new();
        TermWriter::versioned(&mut value).map(13, |map| {
            map.key("bytes").uint(self.bytes);
            map.key("codec").optional_atom(self.codec.as_deref());
            map.key("count").uint(self.count);
            map.key("dt").optional_text(self.dt.as_deref());
            map.key("first_seq").uint(self.first_seq.0);
            map.key("format").uint(self.format);
            map.key("idx_key").text(&self.idx_key);
            map.key("key").text(&self.key);
            map.key("last_seq").uint(self.last_seq.0);
            map.key("max_id").text(&self.max_id);
            map.key("min_id").text(&self.min_id);
            map.key("node").optional_text(self.node.as_deref());
            map.key("sha256").optional_text(self.sha256.as_deref());
        });
        value
    }

    /// Decodes a row. One written before store format 7 lacks the last five fields and is format 0.
    ///
    /// # Errors
    /// The value is not a term, or a required key is missing or has the wrong type.
    pub fn decode(value: &[u8]) -> Result<Self, EtfError> {
        let term = Term::decode(value)?;
        let optional_text = |key: &str| {
            let bytes = term.get(key)?.as_binary()?;
            std::str::from_utf8(bytes).ok().map(str::to_owned)
        };
        let text = |key: &'static str| optional_text(key).ok_or(EtfError::MissingKey(key));
        let number = |key: &'static str| {
            term.get(key).and_then(Term::as_u64).ok_or(EtfError::MissingKey(key))
        };

        let codec = term.get("codec").and_then(Term::as_atom).filter(|name| *name != "nil");
        Ok(Self {
            key: text("key")?,
            idx_key: text("idx_key")?,
            first_seq: Seq(number("first_seq")?),
            last_seq: Seq(number("last_seq")?),
            min_id: text("min_id")?,
            max_id: text("max_id")?,
            count: number("count")?,
            bytes: number("bytes")?,
            format: number("format").unwrap_or(0),
            codec: codec.map(str::to_owned),
            node: optional_text("node"),
            dt: optional_text("dt"),
            sha256: optional_text("sha256"),
        })
    }
}
