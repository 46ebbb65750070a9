//! The stored form of a delivery row: one term, a map whose keys are in ascending order.

use std::borrow::Cow;

use super::{DeliveryRow, DeliveryRowError, RowState};
use crate::model::etf::{EtfError, Reader, Term, TermWriter};
use crate::model::selected::SelectedSinks;
use crate::model::value_version::{ValueVersion, Versioned};

/// The type prefix of a versioned row.
const KIND: [u8; 2] = *b"AD";

/// The keys without which a row is undecodable.
const REQUIRED: [&str; 4] = ["state", "attempts", "at", "size"];

/// The value of a key.
#[derive(Clone, Copy)]
pub(super) enum Stored<'a> {
    Number(u64),
    Text(&'a str),
    Atom(&'a str),
    Lane(u128),
    Term(&'a [u8]),
}

use Stored::{Atom, Lane, Number, Text};

pub(super) const NIL: Stored<'_> = Atom("nil");

impl DeliveryRow {
    /// Encodes the row deterministically.
    pub fn encode(&self, version: ValueVersion) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        self.encode_into(version, &mut out);
        out
    }

    /// Appends the encoded row to `out`. Only `error` and `module` have a key when they are absent.
    pub(crate) fn encode_into(&self, version: ValueVersion, out: &mut Vec<u8>) {
        let mark = |is_set: bool| is_set.then_some(Atom("true"));
        let known = [
            ("at", Some(Number(self.at_ms))),
            ("attempts", Some(Number(self.attempts.into()))),
            ("burst_start", self.burst_start_ms.map(Number)),
            ("by_hand", mark(self.is_by_hand)),
            ("copy", mark(self.is_of_copy)),
            ("delay_end", self.delay_end_ms.map(Number)),
            ("error", Some(self.error.as_deref().map_or(NIL, Text))),
            ("first_failure", self.first_failure_ms.map(Number)),
            ("lane", self.lane.map(Lane)),
            ("module", Some(self.module.as_deref().map_or(NIL, Atom))),
            ("out_of_order", mark(self.is_out_of_order)),
            ("regular_run", self.regular_run_ms.map(Number)),
            ("replay", self.replay.as_deref().map(Text)),
            ("response", self.response.as_deref().map(Text)),
            ("runs", (self.runs > 0).then(|| Number(self.runs.into()))),
            ("sink_digest", self.sink_digest.map(|digest| Number(digest.into()))),
            ("sink_name", self.sink_name.as_deref().map(Text)),
            ("sinks", self.selected_sinks.as_ref().map(|sinks| Stored::Term(&sinks.0))),
            ("size", Some(Number(self.size.into()))),
            ("source_id", self.source_id.as_deref().map(Text)),
            ("state", Some(Atom(self.state.as_str()))),
            ("undecided", mark(self.is_undecided)),
            ("waiting_since", self.waiting_since_ms.map(Number)),
        ];
        write_row(&known, &self.unknown, version, out);
    }

    /// Decodes a stored value.
    ///
    /// # Errors
    /// The version is unknown to this release, or the bytes are not a valid row.
    pub fn decode(value: &[u8]) -> Result<Self, DeliveryRowError> {
        match Versioned::of(KIND, value) {
            Versioned::Term(term) => Ok(Self::read(term)?),
            Versioned::Unsupported(version) => {
                Err(DeliveryRowError::UnsupportedDeliveryRowVersion(version))
            }
        }
    }

    fn read(term: &[u8]) -> Result<Self, EtfError> {
        let mut row = Self::default();
        let mut missing = REQUIRED.map(Some);
        let mut reader = Reader::versioned(term)?;
        reader.map(|key, value| {
            if let Some(found) = missing.iter_mut().find(|name| **name == key.as_atom()) {
                *found = None;
            }
            row.read_pair(key, value)
        })?;
        reader.end()?;

        if let Some(name) = missing.into_iter().flatten().next() {
            return Err(EtfError::MissingKey(name));
        }

        // `None` sorts first, so compare `is_none` first to put the keys that are not atoms last.
        row.unknown.sort_by(|(one, _), (other, _)| {
            let rank = |key| (atom_name(key).is_none(), atom_name(key));
            rank(one).cmp(&rank(other))
        });
        Ok(row)
    }

    fn read_pair(&mut self, key: &Term<'_>, value: &mut Reader<'_>) -> Result<(), EtfError> {
        // A key that is not an atom gets the empty name, which matches no known key.
        match key.as_atom().unwrap_or_default() {
            "at" => self.at_ms = value.uint()?,
            "attempts" => self.attempts = value.uint32()?,
            // The text may contain a worker's bytes, cut in the middle of a character.
            "error" => {
                self.error =
                    value.optional_binary()?.map(|text| String::from_utf8_lossy(text).into_owned())
            }
            "module" => self.module = value.optional_atom()?.map(Cow::into_owned),
            "replay" => self.replay = value.optional_text()?.map(str::to_owned),
            "size" => self.size = value.uint32()?,
            "source_id" => self.source_id = value.optional_text()?.map(str::to_owned),
            "state" => match value.atom()?.as_ref() {
                "pending" => self.state = RowState::Pending,
                "dead" => self.state = RowState::Dead,
                _unknown => return Err(value.unexpected("pending or dead")),
            },
            name => {
                let term = value.raw()?;
                if self.read_optional(name, term).is_none() {
                    self.unknown.push((key.canonical(), term.to_vec()));
                }
            }
        }
        Ok(())
    }

    /// Returns `None` for an unknown key, and for a value of another form, to which another release may give a meaning.
    fn read_optional(&mut self, name: &str, term: &[u8]) -> Option<()> {
        let number = || Reader::bare(term).uint().ok();
        let text = || Reader::bare(term).text().ok().map(str::to_owned);
        let mark = || (atom_name(term)? == "true").then_some(true);
        match name {
            "burst_start" => self.burst_start_ms = Some(number()?),
            "by_hand" => self.is_by_hand = mark()?,
            "copy" => self.is_of_copy = mark()?,
            "delay_end" => self.delay_end_ms = Some(number()?),
            "first_failure" => self.first_failure_ms = Some(number()?),
            "lane" => {
                self.lane =
                    Some(u128::from_be_bytes(Reader::bare(term).binary().ok()?.try_into().ok()?))
            }
            "out_of_order" => self.is_out_of_order = mark()?,
            "regular_run" => self.regular_run_ms = Some(number()?),
            "response" => self.response = Some(text()?),
            "runs" => self.runs = number()?.try_into().ok()?,
            "sink_digest" => self.sink_digest = Some(number()?.try_into().ok()?),
            "sink_name" => self.sink_name = Some(text()?),
            "sinks" => self.selected_sinks = Some(SelectedSinks::of_term(term)?),
            "undecided" => self.is_undecided = mark()?,
            "waiting_since" => self.waiting_since_ms = Some(number()?),
            _unknown => return None,
        }
        Some(())
    }
}

/// Returns the name of an encoded atom, or `None` for any other term.
fn atom_name(term: &[u8]) -> Option<Cow<'_, str>> {
    Reader::bare(term).atom().ok()
}

/// Writes the `known` keys that have a value, and the `unknown` ones in their order among them. Both lists are sorted.
pub(super) fn write_row(
    known: &[(&str, Option<Stored<'_>>)],
    unknown: &[(Vec<u8>, Vec<u8>)],
    version: ValueVersion,
    out: &mut Vec<u8>,
) {
    let known = || known.iter().filter_map(|(name, value)| Some((*name, (*value)?)));
    let is_replaced =
        |key: &[u8]| known().any(|(name, _)| atom_name(key).is_some_and(|key| key == name));
    let mut unknown = unknown.iter().filter(|(key, _)| !is_replaced(key)).peekable();

    version.write_prefix(KIND, out);
    TermWriter::versioned(out).map(known().count() + unknown.clone().count(), |map| {
        for (name, value) in known() {
            let sorts_before = |key: &[u8]| atom_name(key).is_some_and(|key| *key < *name);
            while let Some((key, value)) = unknown.next_if(|(key, _)| sorts_before(key)) {
                map.raw_pair(key, value);
            }

            let writer = map.key(name);
            match value {
                Number(number) => writer.uint(number),
                Text(text) => writer.text(text),
                Atom(atom) => writer.atom(atom),
                Lane(lane) => writer.binary(&lane.to_be_bytes()),
                Stored::Term(term) => writer.raw(term),
            }
        }
        unknown.for_each(|(key, value)| map.raw_pair(key, value));
    });
}

#[cfg(test)]
#[test]
fn each_optional_key_keeps_its_bytes_and_leaves_none_behind() {
    type Set = fn(&mut DeliveryRow);
    let keys: [(&[u8], Set); 13] = [
        (b"w\x0bburst_starta\x05", |row| row.burst_start_ms = Some(5)),
        (b"w\x07by_handw\x04true", |row| row.is_by_hand = true),
        (b"w\x04copyw\x04true", |row| row.is_of_copy = true),
        (b"w\x09delay_enda\x07", |row| row.delay_end_ms = Some(7)),
        (b"w\x0dfirst_failurea\x07", |row| row.first_failure_ms = Some(7)),
        (b"w\x0cout_of_orderw\x04true", |row| row.is_out_of_order = true),
        (b"w\x0bregular_runn\x06\0\x06\x05\x04\x03\x02\x01", |row| {
            row.regular_run_ms = Some(0x0102_0304_0506)
        }),
        (b"w\x08responsem\0\0\0\x02no", |row| row.response = Some("no".to_owned())),
        (b"w\x04runsa\x03", |row| row.runs = 3),
        (b"w\x0bsink_digesta\x09", |row| row.sink_digest = Some(9)),
        (b"w\x09sink_namem\0\0\0\x01a", |row| row.sink_name = Some("a".to_owned())),
        (b"w\x09undecidedw\x04true", |row| row.is_undecided = true),
        (b"w\x0dwaiting_sincea\x07", |row| row.waiting_since_ms = Some(7)),
    ];
    for (pair, set) in keys {
        let mut row = DeliveryRow::pending("M", "s", 1, 2);
        let plain = row.encode(ValueVersion::V0);
        set(&mut row);

        let encoded = row.encode(ValueVersion::V0);
        assert!(encoded.windows(pair.len()).any(|bytes| bytes == pair), "{}", pair.escape_ascii());
        assert_eq!(encoded.len(), plain.len() + pair.len());
        assert_eq!(DeliveryRow::decode(&encoded), Ok(row));
    }
}
