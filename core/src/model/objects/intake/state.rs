//! The rows that name the log of a store's offset, and the processes whose records the store has had.

use serde::{Deserialize, Serialize};

use super::{BadIntakeRow, LogIdentity, LogRecord};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::meta::META_INTAKE_BACK_FILL;
pub use crate::model::keys::meta::{META_INTAKE_LOG, META_INTAKE_WRITER};

/// The records of an older process are far below the offset. If one is read anyway, its hook is delivered again.
const MAX_WRITERS: usize = 64;

/// The limits of the two rows.
const MAX_STATE_BYTES: usize = 64 << 10;
const MAX_TOKEN_BYTES: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LogState {
    /// The log to which the store's partition and offset refer.
    pub identity: LogIdentity,
    /// The store's incarnation at its last recovery. Another one means that it was restored since, in any mode.
    pub incarnation: Option<String>,
    /// No backup is known to contain this identity and partition.
    pub needs_backup: bool,
    /// A lower bound of the first position that a restore of the latest backup reads.
    pub backed_up: Option<u64>,
    /// A Unix time in milliseconds at which the store had read all but the last seconds of the log.
    pub read_at_ms: Option<u64>,
    /// The number of gaps that were reported, and the Unix time in milliseconds of the last.
    pub gaps: u64,
    pub last_gap_ms: Option<u64>,
    /// Tokens of processes, oldest first. The store has had every record of each up to the seq.
    pub writers: Vec<(String, u64)>,
    /// The log has lost the positions before this one, and is not known to have skipped them yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_end: Option<u64>,
    /// The last boot has left its recovery to the running node.
    #[serde(skip_serializing_if = "is_default")]
    pub is_unchecked: bool,
    /// The receive time of the oldest hook that this recovery has to publish.
    #[serde(skip_serializing_if = "is_default")]
    pub unpublished_ms: Option<u64>,
    /// Hooks were acked whose publishes have not succeeded yet.
    #[serde(skip_serializing_if = "is_default")]
    pub has_local_acks: bool,
    /// The [`count`](super::Unlogged::count) of the last period that the log has a record of.
    #[serde(skip)]
    pub unlogged_recorded: u64,
    /// The count of the last one that a backup has too.
    #[serde(skip)]
    pub unlogged_backed_up: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl LogState {
    /// The keys, in the order that [`Self::decode`] expects their values.
    pub const KEYS: [&'static [u8]; 2] = [META_INTAKE_LOG, META_INTAKE_WRITER];

    /// Returns the state, with the process of the second row among its writers.
    ///
    /// # Errors
    /// A row is malformed. It is never treated as absent.
    pub fn decode([state_row, writer_row]: [Option<&[u8]>; 2]) -> Result<Self, BadIntakeRow> {
        let mut state = match state_row {
            Some(row) => read_state(row).ok_or(BadIntakeRow(META_INTAKE_LOG))?,
            None => Self::default(),
        };
        if let Some(row) = writer_row {
            let (token, seq) = read_writer(row).ok_or(BadIntakeRow(META_INTAKE_WRITER))?;
            state.add_writer(token, seq);
        }
        Ok(state)
    }

    pub fn encode(&self) -> Vec<u8> {
        // Cannot fail: the state consists of strings and numbers.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub fn write(&self, batch: &mut Batch) {
        batch.put(Cf::Default, META_INTAKE_LOG, &self.encode());
        if self.unlogged_recorded > 0 {
            let counts = [self.unlogged_recorded, self.unlogged_backed_up].map(u64::to_be_bytes);
            batch.put(Cf::Default, META_INTAKE_BACK_FILL, counts.as_flattened());
        }
    }

    /// Adds the counts of the back-fill. They have their own row, which a release that does not know them leaves unchanged.
    ///
    /// # Errors
    /// The row is malformed.
    pub fn with_back_fill(mut self, row: Option<&[u8]>) -> Result<Self, BadIntakeRow> {
        // The row is exactly two u64. Without it, both are zero.
        let (&[recorded, backed_up], []) = row.unwrap_or(&[0; 16]).as_chunks() else {
            return Err(BadIntakeRow(META_INTAKE_BACK_FILL));
        };
        self.unlogged_recorded = u64::from_be_bytes(recorded);
        self.unlogged_backed_up = u64::from_be_bytes(backed_up);
        Ok(self)
    }

    /// Records that the store has had every record of the process `token` up to `seq`.
    pub fn add_writer(&mut self, token: &str, seq: Seq) {
        match self.writers.iter_mut().find(|(known, _)| known == token) {
            Some((_, through)) => *through = seq.0.max(*through),
            None => self.writers.push((token.to_owned(), seq.0)),
        }
        let excess = self.writers.len().saturating_sub(MAX_WRITERS);
        self.writers.drain(..excess);
    }

    /// Whether the record's hook was in the store. If it is not there now, it was delivered or deleted.
    pub fn has_had(&self, record: &LogRecord) -> bool {
        let Some((token, seq)) = record.origin() else { return false };
        self.writers.iter().any(|(known, through)| known == token && seq.0 <= *through)
    }

    /// Begins a position in another log, or the first one.
    pub fn move_to(&mut self, identity: LogIdentity) {
        // Positions of two logs cannot be compared.
        if self.identity.contradicts(&identity) {
            self.lost_end = None;
        }
        self.identity = identity;
        self.needs_backup = true;
        self.backed_up = None;
    }

    pub fn add_gap(&mut self, now_ms: u64) {
        self.gaps = self.gaps.saturating_add(1);
        self.last_gap_ms = Some(now_ms);
    }
}

/// Writes [`META_INTAKE_WRITER`].
pub fn write_writer(token: &str, through: Seq, batch: &mut Batch) {
    let row = [&through.0.to_be_bytes(), token.as_bytes()].concat();
    batch.put(Cf::Default, META_INTAKE_WRITER, &row);
}

fn read_state(row: &[u8]) -> Option<LogState> {
    if row.len() > MAX_STATE_BYTES {
        return None;
    }
    serde_json::from_slice(row).ok()
}

fn read_writer(row: &[u8]) -> Option<(&str, Seq)> {
    let (seq, token) = row.split_first_chunk()?;
    let token = std::str::from_utf8(token).ok().filter(|token| token.len() <= MAX_TOKEN_BYTES)?;
    Some((token, Seq(u64::from_be_bytes(*seq))))
}
