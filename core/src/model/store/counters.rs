//! Queue counters, per tenant and per node. They change only by merge operands, in the same batch as the rows they count.
//!
//! A value is an Erlang integer term and an operand is the term `{int_add, N}`, for compatibility with the merge operator
//! of the Elixir implementation. Either may also be ASCII decimal, which its other operator uses.
//!
//! The fold must not fail, or the key would become unreadable: invalid input counts as 0 and is reported. The fold must
//! also be associative, because RocksDB merges operands in any grouping. Sums are therefore 128 bits wide, which no chain
//! of 64-bit deltas can overflow.

/// The merge operator's name, which RocksDB records in the database's options.
pub const OPERATOR_NAME: &str = "ErlangMergeOperator";

/// The quantity that a counter tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    /// Rows waiting for their first attempt, except lane members. The `pending` that operators see adds those.
    Pending,
    /// Rows waiting for a retry. A row whose backoff has ended counts here until it is claimed.
    Scheduled,
    /// Rows claimed by dispatch.
    Inflight,
    /// Dead rows.
    Dead,
    /// Stored bytes of every delivery row. A hook with three sinks counts three times.
    Bytes,
    /// Archive obligations.
    ArchivePending,
    /// Dedupe keys.
    Dedupe,
    /// Stored bytes of the dead rows.
    DeadBytes,
    /// Leases on claim packs.
    ClaimLeases,
    /// Lane heads.
    Lanes,
    /// Lane heads waiting for a retry.
    LanesBlocked,
    /// Rows waiting in a lane.
    LaneMembers,
}

impl Field {
    pub const COUNT: usize = 12;

    pub const ALL: [Self; Self::COUNT] = [
        Self::Pending,
        Self::Scheduled,
        Self::Inflight,
        Self::Dead,
        Self::Bytes,
        Self::ArchivePending,
        Self::Dedupe,
        Self::DeadBytes,
        Self::ClaimLeases,
        Self::Lanes,
        Self::LanesBlocked,
        Self::LaneMembers,
    ];

    /// Returns its number in the key. The Elixir implementation documents 7, 8 and 9; the others follow its listed order.
    pub(crate) const fn number(self) -> u8 {
        match self {
            Self::Pending => 1,
            Self::Scheduled => 2,
            Self::Inflight => 3,
            Self::Dead => 4,
            Self::Bytes => 5,
            Self::ArchivePending => 6,
            Self::Dedupe => 7,
            Self::DeadBytes => 8,
            Self::ClaimLeases => 9,
            Self::Lanes => 10,
            Self::LanesBlocked => 11,
            Self::LaneMembers => 12,
        }
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|field| field.number() == number)
    }

    /// Returns its public name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Scheduled => "scheduled",
            Self::Inflight => "inflight",
            Self::Dead => "dead",
            Self::Bytes => "bytes",
            Self::ArchivePending => "archive_pending",
            Self::Dedupe => "dedupe",
            Self::DeadBytes => "dead_bytes",
            Self::ClaimLeases => "claim_leases",
            Self::Lanes => "lanes",
            Self::LanesBlocked => "lanes_blocked",
            Self::LaneMembers => "lane_members",
        }
    }

    /// Returns its index in [`Field::ALL`].
    pub const fn index(self) -> usize {
        self as usize
    }
}

const VERSION: u8 = 131;
const SMALL_INTEGER: u8 = 97;
const INTEGER: u8 = 98;
const SMALL_BIG: u8 = 110;
/// The sign bytes of a big integer.
const POSITIVE: u8 = 0;
const NEGATIVE: u8 = 1;
/// The most digits of a big integer that are read. A digit is a byte, and the lowest comes first.
const MAX_DIGITS: usize = size_of::<u128>();
/// The size of a 64-bit number as a big integer: the tag, the length, the sign and the digits.
const I64_TERM_BYTES: usize = 3 + size_of::<i64>();
/// The operand prefix: the version byte, a 2-tuple and a small atom of 7 bytes.
const INT_ADD: &[u8] = b"\x83\x68\x02\x77\x07int_add";
/// The same prefix with the atom tags of older Erlang VMs.
const INT_ADD_OLD: [&[u8]; 2] =
    [b"\x83\x68\x02\x64\x00\x07int_add", b"\x83\x68\x02\x73\x07int_add"];

/// Encodes an operand that adds `delta`.
pub fn operand(delta: i64) -> Vec<u8> {
    wide_operand(i128::from(delta))
}

/// Encodes an operand that corrects a counter from `stored` to `counted`, preserving deltas merged before or after it. An
/// invalid stored value counts as 0, as in a fold.
pub(crate) fn correction(stored: Option<i128>, counted: i64) -> Vec<u8> {
    wide_operand(i128::from(counted).saturating_sub(stored.unwrap_or(0)))
}

/// Encodes `count` as a stored value.
pub fn value(count: i64) -> Vec<u8> {
    wide_value(i128::from(count))
}

/// Decodes a stored counter, clamped to `i64`. Returns `None` if it is not a number.
pub fn read(stored: &[u8]) -> Option<i64> {
    number(stored).map(clamped)
}

/// Clamps `number` to `i64`.
pub fn clamped(number: i128) -> i64 {
    i64::try_from(number).unwrap_or(if number < 0 { i64::MIN } else { i64::MAX })
}

/// The result of a fold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folded {
    pub bytes: Vec<u8>,
    /// The number of invalid inputs, each counted as 0. If above 0, the counter needs a recount.
    pub unreadable: usize,
}

/// Adds `operands` to the `existing` value (a full merge).
pub fn fold<'a>(existing: Option<&[u8]>, operands: impl IntoIterator<Item = &'a [u8]>) -> Folded {
    let stored = Sum::of(existing);
    let added = Sum::of(operands);
    Folded {
        bytes: wide_value(stored.total.saturating_add(added.total)),
        unreadable: stored.unreadable + added.unreadable,
    }
}

/// Combines `operands` into one equivalent operand (a partial merge).
pub fn fold_operands<'a>(operands: impl IntoIterator<Item = &'a [u8]>) -> Folded {
    let Sum { total, unreadable } = Sum::of(operands);
    Folded { bytes: wide_operand(total), unreadable }
}

/// The sum of encoded values or operands.
struct Sum {
    total: i128,
    /// The number of invalid inputs.
    unreadable: usize,
}

impl Sum {
    fn of<'a>(inputs: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut sum = Self { total: 0, unreadable: 0 };
        for input in inputs {
            match number(input) {
                Some(number) => sum.total = sum.total.saturating_add(number),
                None => sum.unreadable += 1,
            }
        }
        sum
    }
}

/// Decodes the number in an operand or a value, in any supported encoding.
pub fn number(bytes: &[u8]) -> Option<i128> {
    for operand_prefix in std::iter::once(INT_ADD).chain(INT_ADD_OLD) {
        if let Some(term) = bytes.strip_prefix(operand_prefix) {
            return integer(term);
        }
    }
    match bytes {
        [VERSION, term @ ..] => integer(term),
        _text => ascii(bytes),
    }
}

/// Decodes all of `term` as one integer of up to [`MAX_DIGITS`] bytes.
fn integer(term: &[u8]) -> Option<i128> {
    match term {
        [SMALL_INTEGER, value] => Some(i128::from(*value)),
        [INTEGER, value @ ..] => Some(i128::from(i32::from_be_bytes(value.try_into().ok()?))),
        [SMALL_BIG, len, sign, digits @ ..] => {
            if digits.len() != usize::from(*len) || digits.len() > MAX_DIGITS {
                return None;
            }
            let mut padded = [0; MAX_DIGITS];
            padded[..digits.len()].copy_from_slice(digits);
            let magnitude = u128::from_le_bytes(padded);
            match *sign {
                POSITIVE => i128::try_from(magnitude).ok(),
                NEGATIVE => 0_i128.checked_sub_unsigned(magnitude),
                _other => None,
            }
        }
        _other => None,
    }
}

fn ascii(bytes: &[u8]) -> Option<i128> {
    // `parse` also accepts a plus sign, and rejects empty text and overflow.
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

fn wide_operand(delta: i128) -> Vec<u8> {
    let mut out = Vec::with_capacity(INT_ADD.len() + I64_TERM_BYTES);
    out.extend_from_slice(INT_ADD);
    write_integer(&mut out, delta);
    out
}

fn wide_value(count: i128) -> Vec<u8> {
    let mut out = Vec::with_capacity(size_of_val(&VERSION) + I64_TERM_BYTES);
    out.push(VERSION);
    write_integer(&mut out, count);
    out
}

fn write_integer(out: &mut Vec<u8>, number: i128) {
    if let Ok(small) = u8::try_from(number) {
        out.extend_from_slice(&[SMALL_INTEGER, small]);
    } else if let Ok(word) = i32::try_from(number) {
        out.push(INTEGER);
        out.extend_from_slice(&word.to_be_bytes());
    } else {
        let digits = number.unsigned_abs().to_le_bytes();
        let len = digits.iter().rposition(|digit| *digit != 0).map_or(0, |last| last + 1);
        let sign = if number < 0 { NEGATIVE } else { POSITIVE };
        out.extend_from_slice(&[SMALL_BIG, u8::try_from(len).unwrap_or(16), sign]);
        out.extend(digits.iter().take(len));
    }
}

#[cfg(test)]
mod tests;
