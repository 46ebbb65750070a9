//! A gap: a part of the log that the store can no longer read, or a period whose hooks have no records there.
//!
//! The store has every hook that it acked itself. It cannot tell whether another store of its node id, such as a replaced
//! node or the original of a volume snapshot, acked hooks in the gap, so every gap is reported.

use serde_json::json;
use tracing::error;

use crate::model::audit::Entry;
use crate::model::intake::{LogRecord, Unlogged};
use crate::ports::LogPage;
use crate::store::restore_record::LogFacts;

const GAP_ACTION: &str = "intake.gap";
const ALLOW_GAP_ACTION: &str = "intake.recover.allow_gap";

#[derive(Clone, Copy, Debug)]
pub(super) struct Gap {
    /// The first position that was not read.
    pub(super) wanted: u64,
    /// The position at which reading continues.
    pub(super) earliest: u64,
    pub(super) cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Expired,
    /// The positions are of two different logs.
    Replaced,
    Damaged(&'static str),
    Unlogged(Unlogged),
}

impl Gap {
    /// Ends `page` before its first `wanted` record that yields no hook. If the page begins with such records, returns their gap
    /// and their number instead.
    pub(super) fn cut(
        page: &mut LogPage,
        wanted: impl Fn(u64, &LogRecord) -> bool,
    ) -> Option<(Self, u64)> {
        let cause_of = |(position, record): &(u64, LogRecord)| {
            let unreadable = Cause::Damaged("a record is malformed, or of a later release");
            (wanted(*position, record) && record.content().is_err())
                .then(|| record.unlogged().map_or(unreadable, Cause::Unlogged))
        };
        let (index, cause) =
            page.records.iter().enumerate().find_map(|(index, it)| Some((index, cause_of(it)?)))?;
        let wanted = page.records[index].0;
        if index > 0 {
            page.next = wanted;
            page.records.truncate(index);
            return None;
        }
        let records = page.records.iter().take_while(|it| cause_of(it) == Some(cause)).count();
        Some((Self { wanted, earliest: page.records[records - 1].0 + 1, cause }, records as u64))
    }

    /// Adds the gap to the restore report. `since_ms` is as for [`LogFacts::add_gap`].
    pub(super) fn add_to(self, facts: &mut LogFacts, since_ms: Option<u64>, now_ms: u64) {
        match self.cause {
            Cause::Unlogged(period) => facts.add_gap(Some(period.from_ms), period.to_ms),
            Cause::Expired | Cause::Replaced | Cause::Damaged(_) => facts.add_gap(since_ms, now_ms),
        }
    }

    /// The size of the gap is unknown if the log was replaced.
    pub(super) fn lost_positions(self) -> Option<u64> {
        self.earliest.checked_sub(self.wanted).filter(|_| self.cause != Cause::Replaced)
    }

    /// Logs the gap, and returns its audit entry. `is_allowed` means that an operator has accepted it.
    pub(super) fn report(self, node: &str, is_allowed: bool) -> Entry {
        let (Self { wanted, earliest, cause }, lost_positions) = (self, self.lost_positions());
        let cause = match cause {
            Cause::Expired => "records expired unread",
            Cause::Replaced => "the log was replaced",
            Cause::Damaged(cause) => cause,
            Cause::Unlogged(_) => "another copy of the store has accepted hooks without the log",
        };
        error!(
            wanted,
            earliest,
            lost_positions,
            cause,
            "intake_truncated: the intake log has a gap. If another volume of this node accepted hooks in it, only that \
             volume has them: run `ankusa drain` on it, or have the providers resend"
        );
        let detail = json!({"wanted": wanted, "earliest": earliest, "lost_positions": lost_positions, "node": node});
        Entry::new(if is_allowed { ALLOW_GAP_ACTION } else { GAP_ACTION }, node).detail(detail)
    }
}
