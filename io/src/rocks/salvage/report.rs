//! The result of reading a store.

use std::fmt;
use std::ops::Range;

use serde::{Serialize, Serializer};

/// The condition of a readable hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HookState {
    Intact,
    /// The hook is intact, but a delivery row or its archive obligation had to be rebuilt.
    Rebuilt,
    /// The hook is intact, but lost data may have deleted it. It may have been rejected with 503.
    Undecided,
    Quarantined,
}

impl HookState {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Intact => "intact",
            Self::Rebuilt => "rebuilt",
            Self::Undecided => "undecided",
            Self::Quarantined => "quarantined",
        }
    }
}

/// A corrupt or missing file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FileDamage {
    pub file: String,
    pub problem: String,
    /// The column families that may have lost changes.
    pub column_families: Vec<&'static str>,
}

impl FileDamage {
    pub(super) fn new(file: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { file: file.into(), problem: problem.into(), column_families: Vec::new() }
    }
}

impl fmt::Display for FileDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file, self.problem)?;
        match self.column_families.as_slice() {
            [] => Ok(()),
            families => write!(f, "; affects {}", families.join(", ")),
        }
    }
}

/// What can and cannot be recovered from a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SalvageReport {
    pub damage: Vec<FileDamage>,
    /// The number of hooks that the new store has.
    pub hooks: u64,
    /// Hooks that existed and cannot be read.
    pub lost: SeqRanges,
    /// Seqs of which no trace remains. They may be unused, delivered or lost.
    pub possibly_lost: SeqRanges,
    /// See [`HookState::Undecided`].
    pub undecided: SeqRanges,
    /// See [`HookState::Rebuilt`].
    pub rebuilt: SeqRanges,
    pub quarantined: u64,
    pub quarantined_lost: u64,
    pub dedupe_keys: u64,
    /// Keys that may belong to a hook that is not in the new store, and would suppress the provider's retry.
    pub dedupe_keys_dropped: u64,
    /// The first seq that the new store assigns.
    pub next_seq: u64,
    /// The period in which the lost hooks were received, in Unix milliseconds. Either end may be unbounded.
    #[serde(skip)]
    pub(super) lost_period: Range<u64>,
}

/// A set of seqs. Serialized as `[first, last]` pairs, where a `last` of null means that the end is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeqRanges(Vec<Range<u64>>);

impl SeqRanges {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, seq: u64) -> bool {
        let index = self.0.partition_point(|range| range.end <= seq);
        self.0.get(index).is_some_and(|range| range.contains(&seq))
    }

    /// A range without an end counts as one seq.
    pub(super) fn count(&self) -> u64 {
        self.pairs().map(|(first, last)| last.map_or(1, |last| last - first + 1)).sum()
    }

    /// Adds `seqs`. An end of `u64::MAX` is unknown.
    pub(super) fn insert(&mut self, mut seqs: Range<u64>) {
        if seqs.is_empty() {
            return;
        }

        // Replace the ranges that overlap or adjoin `seqs` with their union.
        let first = self.0.partition_point(|range| range.end < seqs.start);
        let end = self.0.partition_point(|range| range.start <= seqs.end);
        for merged in self.0.drain(first..end) {
            seqs = seqs.start.min(merged.start)..seqs.end.max(merged.end);
        }
        self.0.insert(first, seqs);
    }

    /// Adds the seqs that are in `seqs` and not in `except`.
    pub(super) fn insert_except(&mut self, seqs: Range<u64>, except: &Self) {
        let mut start = seqs.start;
        for skipped in &except.0 {
            self.insert(start..skipped.start.min(seqs.end));
            start = start.max(skipped.end);
        }
        self.insert(start..seqs.end);
    }

    /// Returns the first and the last seq of each range. The last is `None` if it is unknown.
    fn pairs(&self) -> impl Iterator<Item = (u64, Option<u64>)> {
        self.0.iter().map(|range| (range.start, (range.end < u64::MAX).then(|| range.end - 1)))
    }
}

impl Serialize for SeqRanges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.pairs())
    }
}

impl fmt::Display for SeqRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |(first, last): (u64, Option<u64>)| match last {
            None => format!("{first} and later"),
            Some(last) if last == first => first.to_string(),
            Some(last) => format!("{first}-{last}"),
        };
        let ranges: Vec<String> = self.pairs().map(text).collect();
        if ranges.is_empty() { f.write_str("none") } else { f.write_str(&ranges.join(", ")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_merged_subtracted_and_printed() {
        let mut seqs = SeqRanges::default();
        assert_eq!(seqs.to_string(), "none");
        for range in [7..9, 3..4, 9..10, 5..5, 20..u64::MAX, 8..9] {
            seqs.insert(range);
        }
        assert_eq!(seqs.to_string(), "3, 7-9, 20 and later");
        assert_eq!(serde_json::to_string(&seqs).unwrap(), "[[3,3],[7,9],[20,null]]");
        assert_eq!(
            [2, 3, 4, 9, 10].map(|seq| seqs.contains(seq)),
            [false, true, false, true, false]
        );
        let mut rest = SeqRanges::default();
        rest.insert_except(3..15, &seqs);
        assert_eq!(rest.to_string(), "4-6, 10-14");
    }
}
