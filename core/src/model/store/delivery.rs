//! The delivery row: the state of one hook's delivery to one sink.

mod delay;
mod extra_keys;
mod first_failure;
mod interactive;
mod replayed;
mod response;
mod runs;
mod undecided;
mod waiting_since;

use std::borrow::Cow;
use std::iter::Peekable;
use std::slice;

use self::extra_keys::{EncodedPair, atom_name, encode_pair, sorts_before};
use super::etf::{EtfError, MapWriter, Reader, Term, TermWriter};
use super::value_version::{ValueVersion, Versioned};

pub use response::{MAX_RESPONSE_TEXT_BYTES, response_text};

/// The type prefix of a versioned row.
const KIND: [u8; 2] = *b"AD";

/// The key of the sink's name. Only rows of named sinks have it.
const SINK_NAME: &str = "sink_name";

/// The key of the sink's digest. The rows of earlier releases lack it.
const SINK_DIGEST: &str = "sink_digest";

/// The stored state of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowState {
    Pending,
    Dead,
}

impl RowState {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Dead => "dead",
        }
    }
}

/// The row stored under `(seq, sink)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryRow {
    /// The sink's module atom, e.g. `Elixir.Ankusa.Sink.Http`; bound at ack time.
    pub module: Option<String>,
    pub state: RowState,
    pub attempts: u32,
    /// Unix milliseconds: the due time if pending, or the time it was dead-lettered.
    pub at_ms: u64,
    /// The last failure, as human-readable text.
    pub error: Option<String>,
    /// The row's lane, if its sink is ordered.
    pub lane: Option<u128>,
    /// Bytes of the stored hook value.
    pub size: u32,
    pub source_id: Option<String>,
    /// The replay job that requeued it.
    pub replay: Option<String>,
    /// The other keys, as encoded `(key, value)` terms, preserved when the row is rewritten: [`Self::sink_name`],
    /// [`Self::response`], [`Self::first_failure_ms`] and keys unknown to this release. Sorted by name, with non-atom keys
    /// last, so that all keys are written in ascending order.
    pub unknown: Vec<(Vec<u8>, Vec<u8>)>,
}

/// An error decoding a delivery row.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeliveryRowError {
    #[error("delivery row version {0} is not known to this release")]
    UnsupportedDeliveryRowVersion(u8),
    #[error("undecodable delivery row: {0}")]
    Undecodable(#[from] EtfError),
}

impl DeliveryRowError {
    /// Returns the error code.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::UnsupportedDeliveryRowVersion(_) => "unsupported_delivery_row_version",
            Self::Undecodable(_) => "undecodable",
        }
    }
}

impl DeliveryRow {
    /// Creates a row in its initial state.
    pub fn pending(module: &str, source_id: &str, size: u32, at_ms: u64) -> Self {
        Self {
            module: Some(module.to_owned()),
            state: RowState::Pending,
            attempts: 0,
            at_ms,
            error: None,
            lane: None,
            size,
            source_id: Some(source_id.to_owned()),
            replay: None,
            unknown: Vec::new(),
        }
    }

    /// Returns the name that the row's sink had when the hook was acknowledged.
    pub fn sink_name(&self) -> Option<&str> {
        Reader::bare(self.extra_value(SINK_NAME)?).text().ok()
    }

    /// Replaces the name of the row's sink.
    #[must_use]
    pub fn with_sink_name(self, name: Option<&str>) -> Self {
        self.with_extra_text(SINK_NAME, name)
    }

    /// Returns the digest by which [the lineage](crate::model::sink_lineage) of its source recognizes the row's sink.
    pub fn sink_digest(&self) -> Option<u16> {
        Reader::bare(self.extra_value(SINK_DIGEST)?).uint().ok()?.try_into().ok()
    }

    #[must_use]
    pub fn with_sink_digest(self, digest: Option<u16>) -> Self {
        self.with_extra(SINK_DIGEST, digest.map(encode_sink_digest))
    }

    /// Encodes the row deterministically, with keys in alphabetical order.
    pub fn encode(&self, version: ValueVersion) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        self.encode_into(version, &mut out);
        out
    }

    /// Appends the encoded row to `out`. `replay`, `lane` and `source_id` are omitted when absent, so such rows keep the
    /// encoding that they have always had.
    pub fn encode_into(&self, version: ValueVersion, out: &mut Vec<u8>) {
        let fields = RowFields {
            module: self.module.as_deref(),
            state: self.state,
            attempts: self.attempts,
            at_ms: self.at_ms,
            error: self.error.as_deref(),
            lane: self.lane,
            size: self.size,
            source_id: self.source_id.as_deref(),
            replay: self.replay.as_deref(),
            unknown: &self.unknown,
        };
        fields.encode_into(version, out);
    }

    /// Decodes a stored value.
    ///
    /// # Errors
    /// The version is unknown to this release, or the bytes are not a valid row.
    pub fn decode(value: &[u8]) -> Result<Self, DeliveryRowError> {
        match Versioned::of(KIND, value) {
            Versioned::Term(term) => Ok(PartialRow::read(term)?.finish()?),
            Versioned::Unsupported(version) => {
                Err(DeliveryRowError::UnsupportedDeliveryRowVersion(version))
            }
        }
    }
}

fn encode_sink_digest(digest: u16) -> EncodedPair {
    encode_pair(SINK_DIGEST, |value| value.uint(digest.into()))
}

/// The borrowed fields of a row, for encoding.
struct RowFields<'a> {
    module: Option<&'a str>,
    state: RowState,
    attempts: u32,
    at_ms: u64,
    error: Option<&'a str>,
    lane: Option<u128>,
    size: u32,
    source_id: Option<&'a str>,
    replay: Option<&'a str>,
    unknown: &'a [EncodedPair],
}

impl RowFields<'_> {
    fn encode_into(&self, version: ValueVersion, out: &mut Vec<u8>) {
        const REQUIRED_KEYS: usize = 6;
        let optional = [self.lane.is_some(), self.replay.is_some(), self.source_id.is_some()];
        let optional_keys = optional.into_iter().filter(|is_present| *is_present).count();

        version.write_prefix(KIND, out);
        TermWriter::versioned(out).map(REQUIRED_KEYS + optional_keys + self.unknown.len(), |map| {
            let mut map = MergingMapWriter { map, unknown: self.unknown.iter().peekable() };
            map.key("at").uint(self.at_ms);
            map.key("attempts").uint(self.attempts.into());
            map.key("error").optional_text(self.error);
            if let Some(lane) = self.lane {
                map.key("lane").binary(&lane.to_be_bytes());
            }
            map.key("module").optional_atom(self.module);
            if let Some(replay) = self.replay {
                map.key("replay").text(replay);
            }
            map.key("size").uint(self.size.into());
            if let Some(source_id) = self.source_id {
                map.key("source_id").text(source_id);
            }
            map.key("state").atom(self.state.as_str());
            map.finish();
        });
    }
}

/// Writes the unknown keys in sorted order among the known ones.
struct MergingMapWriter<'m, 'w, 'b, 'k> {
    map: &'m mut MapWriter<'w, 'b, 'k>,
    unknown: Peekable<slice::Iter<'k, EncodedPair>>,
}

impl<'b> MergingMapWriter<'_, '_, 'b, '_> {
    /// Writes the unknown pairs that sort before `name`, and then starts the pair of `name`.
    fn key(&mut self, name: &'static str) -> &mut TermWriter<'b> {
        while let Some((key, value)) = self.unknown.next_if(|(key, _)| sorts_before(key, name)) {
            self.map.raw_pair(key, value);
        }
        self.map.key(name)
    }

    /// Writes the remaining unknown pairs.
    fn finish(self) {
        for (key, value) in self.unknown {
            self.map.raw_pair(key, value);
        }
    }
}

/// Collects the fields during decoding, in any order.
#[derive(Default)]
struct PartialRow {
    module: Option<String>,
    state: Option<RowState>,
    attempts: Option<u32>,
    at_ms: Option<u64>,
    error: Option<String>,
    lane: Option<u128>,
    size: Option<u32>,
    source_id: Option<String>,
    replay: Option<String>,
    unknown: Vec<EncodedPair>,
}

impl PartialRow {
    fn read(term: &[u8]) -> Result<Self, EtfError> {
        let mut row = Self::default();
        let mut reader = Reader::versioned(term)?;
        reader.map(|key, value| row.read_field(key, value))?;
        reader.end()?;

        // `None` sorts first, so compare `is_none` first to put non-atom keys last.
        row.unknown.sort_by(|(one, _), (other, _)| {
            let rank = |key| (atom_name(key).is_none(), atom_name(key));
            rank(one).cmp(&rank(other))
        });
        Ok(row)
    }

    fn read_field(&mut self, key: &Term<'_>, value: &mut Reader<'_>) -> Result<(), EtfError> {
        // A non-atom key maps to the empty name, which matches no known key.
        match key.as_atom().unwrap_or_default() {
            "at" => self.at_ms = Some(value.uint()?),
            "attempts" => self.attempts = Some(value.uint32()?),
            "error" => self.error = value.optional_binary()?.map(lossy),
            "lane" => {
                let raw = value.raw()?;
                self.lane = decode_lane(raw);
                // Preserve a value of another form: another release may give it a different meaning.
                if self.lane.is_none() {
                    self.unknown.push((key.canonical(), raw.to_vec()));
                }
            }
            "module" => self.module = value.optional_atom()?.map(Cow::into_owned),
            "replay" => self.replay = value.optional_text()?.map(str::to_owned),
            "size" => self.size = Some(value.uint32()?),
            "source_id" => self.source_id = value.optional_text()?.map(str::to_owned),
            "state" => match value.atom()?.as_ref() {
                "pending" => self.state = Some(RowState::Pending),
                "dead" => self.state = Some(RowState::Dead),
                _unknown => return Err(value.unexpected("pending or dead")),
            },
            _unknown => self.unknown.push((key.canonical(), value.raw()?.to_vec())),
        }
        Ok(())
    }

    fn finish(self) -> Result<DeliveryRow, EtfError> {
        let missing = EtfError::MissingKey;
        Ok(DeliveryRow {
            module: self.module,
            state: self.state.ok_or(missing("state"))?,
            attempts: self.attempts.ok_or(missing("attempts"))?,
            at_ms: self.at_ms.ok_or(missing("at"))?,
            error: self.error,
            lane: self.lane,
            size: self.size.ok_or(missing("size"))?,
            source_id: self.source_id,
            replay: self.replay,
            unknown: self.unknown,
        })
    }
}

fn decode_lane(raw: &[u8]) -> Option<u128> {
    let bytes = Reader::bare(raw).binary().ok()?;
    bytes.try_into().ok().map(u128::from_be_bytes)
}

/// Decodes error text lossily: it may contain external bytes, truncated in the middle of a character.
fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The bytes before the value of `at`: the version byte, the map's tag and count, and the key.
const DUE_TIME_OFFSET: usize = 1 + 5 + 2 + "at".len();

/// A new row, encoded before its commit time (and therefore its due time) is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRow {
    /// The row, encoded with a due time of zero.
    encoded: Vec<u8>,
    /// The offset in `encoded` of the value of `at`, the row's first key.
    due_time_offset: usize,
    lane: Option<u128>,
}

impl PendingRow {
    pub fn new(module: &str, source_id: &str, size: u32, version: ValueVersion) -> Self {
        Self::in_lane(None, module, source_id, size, version)
    }

    /// Creates a row in `lane`, which is set if the sink is ordered.
    pub fn in_lane(
        lane: Option<u128>,
        module: &str,
        source_id: &str,
        size: u32,
        version: ValueVersion,
    ) -> Self {
        Self::of_sink(None, None, lane, module, source_id, size, version)
    }

    /// Creates a row with the name and the digest of its sink.
    pub fn of_sink(
        sink_name: Option<&str>,
        sink_digest: Option<u16>,
        lane: Option<u128>,
        module: &str,
        source_id: &str,
        size: u32,
        version: ValueVersion,
    ) -> Self {
        /// Space for everything except the two names: keys, tags, lengths and numbers.
        const FIXED: usize = 144;
        let mut encoded = Vec::with_capacity(FIXED + module.len() + source_id.len());

        let sink_name = sink_name.map(|name| encode_pair(SINK_NAME, |value| value.text(name)));
        let unknown: Vec<_> =
            sink_digest.map(encode_sink_digest).into_iter().chain(sink_name).collect();
        let row = RowFields {
            module: Some(module),
            state: RowState::Pending,
            attempts: 0,
            at_ms: 0,
            error: None,
            lane,
            size,
            source_id: Some(source_id),
            replay: None,
            unknown: &unknown,
        };
        row.encode_into(version, &mut encoded);
        Self { encoded, due_time_offset: version.prefix_bytes() + DUE_TIME_OFFSET, lane }
    }

    /// Returns the row's lane.
    pub const fn lane(&self) -> Option<u128> {
        self.lane
    }

    /// Returns the encoded bytes before and after the value of `at`.
    fn around_due_time(&self) -> (&[u8], &[u8]) {
        /// The encoded size of zero: a tag and one byte.
        const ZERO_BYTES: usize = 2;
        let (before, rest) =
            self.encoded.split_at_checked(self.due_time_offset).unwrap_or_default();
        (before, rest.get(ZERO_BYTES..).unwrap_or_default())
    }

    /// Returns the same bytes as [`DeliveryRow::encode`] for the row due at `at_ms`.
    pub fn bytes(&self, at_ms: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.encoded.len() + 16);
        self.write_stamped(at_ms, &mut out);
        out
    }

    /// Appends the same bytes as [`DeliveryRow::encode`] for the row due at `at_ms`.
    pub fn write_stamped(&self, at_ms: u64, out: &mut Vec<u8>) {
        let (before, after) = self.around_due_time();
        out.extend_from_slice(before);
        TermWriter::bare(out).uint(at_ms);
        out.extend_from_slice(after);
    }
}
