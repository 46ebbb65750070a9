//! The rows of history, under the tag `h` of the `audit` column family. Releases without history ignore them.
//!
//! | Key after the tag | Value |
//! | --- | --- |
//! | Hook id (16 bytes), seq (8) | A [`Summary`] |
//! | The same, sink index (2) | An [`End`], for a delivery that was deleted unfinished |
//! | The same, run (4), slot (1) | An [`Attempt`] |
//!
//! Ids sort by time, so the rows of a hook are adjacent, also those of its replays, and the oldest hooks come first.
//! Every row is written without a read, and none is counted, so repeating a write is harmless.

mod fields;
mod rows;
#[cfg(test)]
mod tests;

use std::ops::Range;

pub use self::rows::{Attempt, End, Ending, SinkSummary, Summary};
use super::batch::Batch;
use super::cf::Cf;
use super::ids::{HookId, Seq};
use super::keys::DeliveryKey;
use crate::model::digest::sha256_hex;

pub const FAMILY: Cf = Cf::Audit;

const TAG: u8 = b'h';

/// The length of the tag and the id.
const HOOK_BYTES: usize = 17;

/// The attempts that a run keeps besides its first. A later attempt overwrites the oldest of them.
const LAST_ATTEMPTS: u32 = 9;

/// The kind of a row, with its sink index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Summary,
    End {
        sink: u16,
    },
    /// A run is the attempts since the commit, or since a replay of the dead letter.
    Attempt {
        sink: u16,
        run: u32,
        slot: u8,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryKey {
    pub id: HookId,
    pub seq: Seq,
    pub part: Part,
}

impl HistoryKey {
    pub fn encode(self) -> Vec<u8> {
        let mut key = tagged(&self.id.to_bytes());
        key.extend(self.seq.0.to_be_bytes());
        match self.part {
            Part::Summary => {}
            Part::End { sink } => key.extend(sink.to_be_bytes()),
            Part::Attempt { sink, run, slot } => {
                key.extend(sink.to_be_bytes());
                key.extend(run.to_be_bytes());
                key.push(slot);
            }
        }
        key
    }

    pub fn decode(key: &[u8]) -> Option<Self> {
        let id = HookId::from_bytes(*key.strip_prefix(&[TAG])?.first_chunk()?)?;
        Self::decode_after_id(key).map(|(seq, part)| Self { id, seq, part })
    }

    pub fn decode_after_id(key: &[u8]) -> Option<(Seq, Part)> {
        let (seq, rest) = key.get(HOOK_BYTES..)?.split_first_chunk()?;
        // The length of the rest determines the kind of row.
        let part = match *rest {
            [] => Part::Summary,
            [s0, s1] => Part::End { sink: u16::from_be_bytes([s0, s1]) },
            [s0, s1, r0, r1, r2, r3, slot] => Part::Attempt {
                sink: u16::from_be_bytes([s0, s1]),
                run: u32::from_be_bytes([r0, r1, r2, r3]),
                slot,
            },
            _ => return None,
        };
        Some((Seq(u64::from_be_bytes(*seq)), part))
    }

    pub fn is_same_hook(key: &[u8], other: &[u8]) -> bool {
        key.get(..HOOK_BYTES) == other.get(..HOOK_BYTES)
    }

    pub fn all() -> Range<Vec<u8>> {
        vec![TAG]..vec![TAG + 1]
    }

    pub fn of_hook(id: HookId) -> Range<Vec<u8>> {
        let id = id.to_bytes();
        let next_id = u128::from_be_bytes(id).saturating_add(1).to_be_bytes();
        tagged(&id)..tagged(&next_id)
    }

    /// The rows of the hooks received from `from_ms` up to and including `until_ms`.
    pub fn between(from_ms: u64, until_ms: u64) -> Range<Vec<u8>> {
        // An id has 48 bits of time.
        let first_key_at = |ms: u64| match ms.to_be_bytes() {
            [0, 0, time @ ..] => tagged(&time),
            _later => Self::all().end,
        };
        first_key_at(from_ms)..first_key_at(until_ms.saturating_add(1))
    }
}

fn tagged(bytes: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(32);
    key.push(TAG);
    key.extend_from_slice(bytes);
    key
}

/// An encoded row, for the batch that makes the change it records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    id: HookId,
    part: Part,
    value: Vec<u8>,
}

impl Record {
    pub fn summary(id: HookId, summary: &Summary<'_>) -> Self {
        Self { id, part: Part::Summary, value: summary.encode() }
    }

    pub fn attempt(id: HookId, sink: u16, attempt: &Attempt<'_>) -> Self {
        let part =
            Part::Attempt { sink, run: run_of(attempt.replay_id), slot: slot_of(attempt.number) };
        Self { id, part, value: attempt.encode() }
    }

    pub fn superseded(id: HookId, sink: u16, at_ms: u64, successor: &str) -> Self {
        Self { id, part: Part::End { sink }, value: End::encode_superseded(at_ms, successor) }
    }

    pub fn write(&self, seq: Seq, batch: &mut Batch) {
        batch.put(FAMILY, &HistoryKey { id: self.id, seq, part: self.part }.encode(), &self.value);
    }
}

/// The run of the commit is 0. That of a replay is the first 32 bits of the SHA-256 of its id.
fn run_of(replay_id: Option<&str>) -> u32 {
    const RUN_HEX_DIGITS: usize = 8;
    let Some(replay_id) = replay_id else { return 0 };
    let digest = sha256_hex(replay_id.as_bytes());
    u32::from_str_radix(&digest[..RUN_HEX_DIGITS], 16).unwrap_or(0)
}

/// The first attempt keeps slot 0. The later ones rotate through the slots from 1 to [`LAST_ATTEMPTS`].
fn slot_of(attempt_number: u32) -> u8 {
    if attempt_number <= 1 {
        return 0;
    }
    let slot = 1 + (attempt_number - 2) % LAST_ATTEMPTS;
    u8::try_from(slot).unwrap_or(u8::MAX)
}

impl End {
    pub fn write(self, id: HookId, DeliveryKey { seq, sink }: DeliveryKey, batch: &mut Batch) {
        Record { id, part: Part::End { sink }, value: self.encode() }.write(seq, batch);
    }
}
