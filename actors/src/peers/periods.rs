//! The periods in which this node, and its peers, were ready.

use crate::model::fleet::{Period, Status};

/// The latest periods that a list keeps.
const MAX_PERIODS: usize = 32;

/// Adds a period to a list of disjoint ones. It drops the time after `now_ms`, which is left when the clock is set back.
pub(super) fn add(periods: &mut Vec<Period>, period: Period, now_ms: u64) {
    periods.push(period);
    periods.retain_mut(|(from, to)| {
        *to = now_ms.min(*to);
        from <= to
    });
    periods.sort_unstable();
    periods.dedup_by(|next, kept| {
        let overlaps = next.0 <= kept.1;
        kept.1 = if overlaps { kept.1.max(next.1) } else { kept.1 };
        overlaps
    });
    periods.drain(..periods.len().saturating_sub(MAX_PERIODS));
}

/// Adds the periods of a new status. It was written between the previous read and now, which bounds the error of its clock.
pub(super) fn add_of_peer(
    periods: &mut Vec<Period>,
    status: &Status,
    previous_read_ms: Option<u64>,
    now_ms: u64,
) {
    let written_ms = match previous_read_ms {
        Some(ms) => status.written_ms.max(ms.saturating_sub(status.every_ms)).min(now_ms),
        None if status.written_ms <= now_ms => status.written_ms,
        None => return,
    };
    let here = |ms: u64| written_ms.saturating_sub(status.written_ms.saturating_sub(ms));
    for (from, to) in status.ready.iter().rev().take(MAX_PERIODS) {
        add(periods, (here(*from), here(*to)), now_ms);
    }
}
