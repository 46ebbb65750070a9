//! Estimates when the lost hooks were received, in Unix milliseconds.
//!
//! The id of a lost hook, which has its time, is lost with it. Hooks get their seqs in about the order of receipt, so the
//! readable hooks before and after it bound that time.

use std::ops::Range;

use ankusa_actors::model::ids::Seq;

/// Hooks get their seqs in the order of receipt, give or take this many milliseconds.
const RECEIPT_SKEW_MS: u64 = 30_000;

/// The end of a period that no readable hook follows.
const OPEN_END: u64 = u64::MAX;

/// All time, for a loss that cannot be placed.
pub(super) const UNKNOWN_PERIOD: Range<u64> = 0..OPEN_END;

/// The first gap in the WAL. Its hooks may have left no row, so the walk cannot report them one by one.
struct WalGapStart {
    /// The first seq that the gap may have taken.
    seq: u64,
    /// The earliest time at which that hook may have been received.
    from_ms: u64,
}

/// Collects the periods while the hooks are visited in seq order.
pub(super) struct LostPeriods {
    /// One for each run of lost hooks.
    periods: Vec<Range<u64>>,
    last_received_ms: u64,
    wal_gap: Option<WalGapStart>,
}

impl LostPeriods {
    /// `wal_gap_seq` is the first seq that a gap in the WAL may have taken.
    pub(super) fn new(wal_gap_seq: Option<u64>) -> Self {
        let wal_gap = wal_gap_seq.map(|seq| WalGapStart { seq, from_ms: 0 });
        Self { periods: Vec::new(), last_received_ms: 0, wal_gap }
    }

    /// Begins a period at the previous readable hook, unless one is open.
    pub(super) fn add_lost_hook(&mut self) {
        if self.open_period().is_none() {
            self.periods.push(self.last_received_ms.saturating_sub(RECEIPT_SKEW_MS)..OPEN_END);
        }
    }

    /// Ends the open period, if any, at this hook.
    pub(super) fn add_readable_hook(&mut self, seq: Seq, received_ms: u64) {
        self.last_received_ms = received_ms;
        if let Some(gap) = &mut self.wal_gap
            && seq.0 < gap.seq
        {
            gap.from_ms = received_ms.saturating_sub(RECEIPT_SKEW_MS);
        }
        if let Some(period) = self.open_period() {
            period.end = received_ms + RECEIPT_SKEW_MS;
        }
    }

    fn open_period(&mut self) -> Option<&mut Range<u64>> {
        self.periods.last_mut().filter(|period| period.end == OPEN_END)
    }

    /// Whether [`Self::add_lost_hook`] has never been called. A gap in the WAL does not count.
    pub(super) const fn is_empty(&self) -> bool {
        self.periods.is_empty()
    }

    /// Whether a hook that was added as lost may have been received at `at_ms`.
    pub(super) fn contains(&self, at_ms: u64) -> bool {
        self.periods.iter().any(|period| period.contains(&at_ms))
    }

    /// Returns one period that includes all the others, and all time after a gap in the WAL.
    pub(super) fn overall(self) -> Range<u64> {
        let after_wal_gap = self.wal_gap.map(|gap| gap.from_ms..OPEN_END);
        let periods = self.periods.into_iter().chain(after_wal_gap);
        let overall = periods.reduce(|all, next| all.start.min(next.start)..all.end.max(next.end));
        overall.unwrap_or(UNKNOWN_PERIOD)
    }
}
