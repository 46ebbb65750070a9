//! Decoders of format 1 segments and indexes, day manifests and catalogue rows. Numbers are big endian.
//!
//! * Segment: `ANKSEG`, format 1, codec 1, a `u32` count, the frames, and the SHA-256 of everything before it.
//! * Frame: a `u32` length, the IEEE CRC-32 of the payload, and the payload, which is a stored hook.
//! * Index: `ANKIDX`, format 1, a `u32` count, a term that maps each id to `{offset, length, seq}`, and the SHA-256.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use serde::Deserialize;

use crate::ledger::Digest;
use crate::rows::{self, Hook, Refusal};
use crate::term::{self, Term};

/// A decoded segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// From its key, `…/dt=<day>/<node>/seg-<first>-<last>`.
    pub day: String,
    pub node: String,
    pub seqs: RangeInclusive<u64>,
    /// Each hook, with the position of its frame in the object.
    pub frames: Vec<(Range<u64>, Hook)>,
    pub min_id: String,
    pub max_id: String,
    pub bytes: u64,
    pub trailer: Digest,
}

/// The position of each hook's frame, and its seq, by id.
pub type Index = BTreeMap<String, (Range<u64>, u64)>;

/// The totals of one node's segments of one day.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Manifest {
    pub format: u64,
    pub dt: String,
    pub node: String,
    pub segments: u64,
    pub bytes: u64,
    pub first_seq: u64,
    pub last_seq: u64,
    pub min_id: String,
    pub max_id: String,
}

/// A catalogue row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Catalogued {
    pub key: String,
    pub idx_key: String,
    pub seqs: RangeInclusive<u64>,
    pub min_id: String,
    pub max_id: String,
    pub count: u64,
    pub bytes: u64,
    /// The segment's trailer. A row that reconcile rebuilt has none.
    pub sha256: Option<Digest>,
}

/// Checks the header and the trailer. Returns the count, the bytes between them, and the trailer.
fn unwrapped<'a>(object: &'a [u8], header: &[u8]) -> Result<(u64, &'a [u8], Digest), Refusal> {
    let (covered, trailer) = object.split_last_chunk().ok_or("has no trailer")?;
    let rest = covered.strip_prefix(header).ok_or("has the wrong header")?;
    let (count, content) = rest.split_first_chunk().ok_or("has no count")?;
    let trailer = Digest::from_bytes(*trailer);
    if Digest::of(covered) != trailer {
        return Err("does not match its SHA-256".to_owned());
    }
    Ok((u32::from_be_bytes(*count).into(), content, trailer))
}

/// Decodes the segment whose key, without the extension, is `stem`.
///
/// # Errors
/// The key or the object is malformed, or the segment is empty.
pub fn segment(stem: &str, object: &[u8]) -> Result<Segment, Refusal> {
    let (day, node, seqs) = parse_key(stem).ok_or("has a malformed key")?;
    let (payloads, trailer) = frames(object)?;
    let hook = |(at, payload)| {
        Ok((at, rows::hook(payload).map_err(|why| format!("has a hook that {why}"))?))
    };
    let frames: Vec<_> = payloads.into_iter().map(hook).collect::<Result<_, Refusal>>()?;
    let ids = || frames.iter().map(|(_, hook)| &hook.id);
    let (min_id, max_id) = ids().min().cloned().zip(ids().max().cloned()).ok_or("is empty")?;
    Ok(Segment { day, node, seqs, frames, min_id, max_id, bytes: len(object), trailer })
}

fn parse_key(stem: &str) -> Option<(String, String, RangeInclusive<u64>)> {
    let (day, rest) = stem.split_once("archive/v1/dt=")?.1.split_once('/')?;
    let (node, seqs) = rest.split_once("/seg-")?;
    let (first, last) = seqs.split_once('-').filter(|(a, b)| a.len() == 20 && b.len() == 20)?;
    Some((day.to_owned(), node.to_owned(), first.parse().ok()?..=last.parse().ok()?))
}

type Frame<'a> = (Range<u64>, &'a [u8]);

fn frames(object: &[u8]) -> Result<(Vec<Frame<'_>>, Digest), Refusal> {
    let (count, mut rest, trailer) = unwrapped(object, b"ANKSEG\x01\x01")?;
    let (mut frames, mut at) = (Vec::new(), 12);
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk().ok_or("ends inside a frame")?;
        let (crc, after) = after.split_first_chunk().ok_or("ends inside a frame")?;
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        let (payload, after) = after.split_at_checked(length).ok_or("ends inside a frame")?;
        if crc32(payload) != u32::from_be_bytes(*crc) {
            return Err(format!("has a wrong CRC at byte {at}"));
        }
        let end = at + 8 + len(payload);
        frames.push((at..end, payload));
        (rest, at) = (after, end);
    }
    if len(&frames) != count {
        return Err(format!("declares {count} frames and has {}", frames.len()));
    }
    Ok((frames, trailer))
}

/// Decodes an index.
///
/// # Errors
/// The object is malformed.
pub fn index(object: &[u8]) -> Result<Index, Refusal> {
    let (count, content, _) = unwrapped(object, b"ANKIDX\x01")?;
    let Term::Map(pairs) = term::read(content).map_err(|error| error.to_string())? else {
        return Err("is not a map".to_owned());
    };
    let entry = |(id, value): &(Term<'_>, Term<'_>)| {
        let Term::Tuple(fields) = value else { return None };
        let [offset, length, seq] = fields.as_slice() else { return None };
        let (offset, length) = (number(offset)?, number(length)?);
        Some((id.as_text()?.to_owned(), (offset..offset.checked_add(length)?, number(seq)?)))
    };
    let index: Index =
        pairs.iter().map(entry).collect::<Option<_>>().ok_or("has a malformed entry")?;
    if len(&pairs) != count || index.len() != pairs.len() {
        return Err(format!("declares {count} ids and has {}", index.len()));
    }
    Ok(index)
}

/// Decodes a day manifest.
///
/// # Errors
/// The object is malformed.
pub fn manifest(object: &[u8]) -> Result<Manifest, Refusal> {
    serde_json::from_slice(object).map_err(|error| format!("is not a manifest: {error}"))
}

/// Decodes the catalogue row whose key is `S` and the first seq.
///
/// # Errors
/// The key or the value is malformed.
pub fn catalogued(key: &[u8], value: &[u8]) -> Result<Catalogued, Refusal> {
    let slot = rows::whole_u64(key.strip_prefix(b"S").ok_or("has an unknown tag")?)?;
    // Above 2^63, each first seq has 4,096 keys for the segments of other stores.
    let first_seq = slot.checked_sub(1 << 63).map_or(slot, |shared| shared / 4_096);
    let row = term::read(value).map_err(|error| error.to_string())?;
    let missing = |name: &str| format!("has no usable {name}");
    let text = |name| {
        row.get(name).and_then(Term::as_text).map(str::to_owned).ok_or_else(|| missing(name))
    };
    let number = |name| row.get(name).and_then(number).ok_or_else(|| missing(name));
    if number("first_seq")? != first_seq {
        return Err("has another first seq than its key".to_owned());
    }
    let sha256 = text("sha256").ok().map(|hex| hex.parse().map_err(|_| missing("sha256")));
    Ok(Catalogued {
        key: text("key")?,
        idx_key: text("idx_key")?,
        seqs: first_seq..=number("last_seq")?,
        min_id: text("min_id")?,
        max_id: text("max_id")?,
        count: number("count")?,
        bytes: number("bytes")?,
        sha256: sha256.transpose()?,
    })
}

/// Returns the UTC day of a UUIDv7, as `YYYY-MM-DD`.
#[must_use]
pub fn day_of(id: &str) -> Option<String> {
    let ms = u64::from_str_radix(&id.get(..13)?.replace('-', ""), 16).ok()?;
    let (mut year, mut month, mut days) = (1970, 1, ms / 86_400_000);
    loop {
        let length = match month {
            2 => 28 + u64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if days < length {
            return Some(format!("{year}-{month:02}-{:02}", days + 1));
        }
        (year, month, days) = (year + month / 12, month % 12 + 1, days - length);
    }
}

fn crc32(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ (0xEDB8_8320 * (crc & 1));
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

fn number(term: &Term<'_>) -> Option<u64> {
    u64::try_from(term.as_int()?).ok()
}

pub(crate) fn len<T>(items: &[T]) -> u64 {
    u64::try_from(items.len()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: &str = "414e4b534547010100000002000000053610a68668656c6c6f0000000730cb1101776f726c642121bffe4930a29d9037fc1763ffcd2f0e5b6afdeed4cf8654798f572c97c687bf8d";
    const INDEX: &str = "414e4b49445801000000028374000000026d00000001616803610c610d61016d000000016268036119610f610272a0b6bfbda825f730dc78ccc614756391d2d19e08182595f7481a969b879e0c";

    #[test]
    fn the_golden_segment_and_index_decode() {
        let segment = hex::decode(SEGMENT).unwrap();
        assert_eq!(frames(&segment).unwrap().0, [(12..25, &b"hello"[..]), (25..40, b"world!!")]);
        let expected = [("a".to_owned(), (12..25, 1)), ("b".to_owned(), (25..40, 2))];
        assert_eq!(index(&hex::decode(INDEX).unwrap()), Ok(expected.into()));
    }

    #[test]
    fn every_flip_and_truncation_is_rejected() {
        for object in [SEGMENT, INDEX].map(|hex| hex::decode(hex).unwrap()) {
            for at in 0..object.len() {
                let mut flipped = object.clone();
                flipped[at] ^= 1;
                for corrupt in [&flipped[..], &object[..at]] {
                    assert!(frames(corrupt).is_err() && index(corrupt).is_err(), "{at}");
                }
            }
        }
    }

    #[test]
    fn an_id_has_a_utc_day() {
        assert_eq!(day_of("01890a5d-ac96-774b").as_deref(), Some("2023-06-30"));
        assert_eq!(day_of("018df74f-83ff-7000").as_deref(), Some("2024-02-29"));
        assert_eq!(day_of("018df74f-8400-7000").as_deref(), Some("2024-03-01"));
        assert_eq!(day_of("a"), None);
    }
}
