//! The counts of each hour of the last week, for the console's charts. Pure data: the `gauges` actor feeds and stores it.
//!
//! * The hours form a ring of [`HOURS`] rows, so no row is ever deleted, and a wrong clock overwrites only the hours that it
//!   shows.
//! * A row changes only when a count does, or a hook has been committed.
//! * Each row has the store's next seq. If the store is further at a start, hooks were not counted: before a crash, without
//!   history, or by another release. The hours since that row are then *partial*.
//! * A fast clock puts counts into future hours. When it steps back, those hours are partial, and so are the hours that they
//!   have overwritten or may belong to.

use std::collections::{BTreeMap, BTreeSet};

use ankusa_actors::api::traffic::{TrafficCounts, TrafficHour};
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::keys::meta::META_TRAFFIC;
use ankusa_actors::ports::Pair;
use serde::{Deserialize, Serialize};

const HOURS: u64 = 168;
const HOUR_MS: u64 = 3_600_000;

fn combine(
    one: TrafficCounts,
    other: TrafficCounts,
    operation: fn(u64, u64) -> u64,
) -> TrafficCounts {
    TrafficCounts {
        acks: operation(one.acks, other.acks),
        quarantined: operation(one.quarantined, other.quarantined),
        refused: operation(one.refused, other.refused),
        no_source: operation(one.no_source, other.no_source),
        delivered: operation(one.delivered, other.delivered),
        failed: operation(one.failed, other.failed),
    }
}

/// A stored format. Hours count from the Unix epoch.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct HourRow {
    hour: u64,
    next_seq: u64,
    /// The first of the partial hours that end with this one.
    partial_from: Option<u64>,
    counts: TrafficCounts,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Week {
    /// By position in the ring.
    rows: BTreeMap<u64, HourRow>,
    unsaved: BTreeSet<u64>,
    /// Whether there is a reason to write the unsaved rows. A start alone is none.
    has_changed: bool,
    /// The totals of this process that the rows include.
    totals: TrafficCounts,
    next_seq: u64,
    /// The hour of the latest change.
    last_hour: u64,
}

impl Week {
    /// The start of the keys of this version's rows.
    pub(crate) fn prefix() -> Vec<u8> {
        [META_TRAFFIC, b"v1:"].concat()
    }

    /// Restores the stored rows, and marks the hours in which hooks may not have been counted. `next_seq` is the store's.
    pub(crate) fn load(stored: &[Pair], next_seq: u64, now_ms: u64) -> Self {
        let rows = stored.iter().filter_map(|(_, row)| serde_json::from_slice::<HourRow>(row).ok());
        let rows: BTreeMap<_, _> = rows.map(|row| (row.hour % HOURS, row)).collect();
        let is_intact = rows.len() == stored.len();

        // The latest change is in the row with the highest seq. Its hour need not be the highest, if the clock has stepped.
        let latest = rows.values().max_by_key(|row| (row.next_seq, row.hour));
        let counted_seq = latest.map_or(Seq::FIRST.0, |row| row.next_seq);
        let last_hour = latest.map_or(0, |row| row.hour);

        let mut week = Self { rows, next_seq, last_hour, ..Self::default() };
        week.follow_clock(now_ms);
        if !is_intact {
            // An unreadable row can belong to any hour.
            week.mark_partial(0, now_ms);
        } else if next_seq > counted_seq {
            week.mark_partial(last_hour, now_ms);
        }
        week
    }

    /// Marks the hours from `from_hour` to the one that contains `to_ms`.
    fn mark_partial(&mut self, from_hour: u64, to_ms: u64) {
        let row = self.row(to_ms);
        row.partial_from = Some(row.partial_from.unwrap_or(row.hour).min(from_hour));
    }

    /// If the clock has stepped back to an earlier hour, marks the hours whose counts may be misplaced.
    fn follow_clock(&mut self, now_ms: u64) {
        let now = now_ms / HOUR_MS;
        if now >= self.last_hour {
            return;
        }

        let hours = || self.rows.values().map(|row| row.hour);
        let future_hours: Vec<u64> = hours().filter(|hour| *hour > now).collect();
        let last_past_hour = hours().filter(|hour| *hour < now).max().unwrap_or(0);

        // The counts in future hours may belong to any hour since the last past one that has a row.
        for hour in future_hours {
            self.mark_partial(hour, hour.saturating_mul(HOUR_MS));
        }
        self.mark_partial(last_past_hour, now_ms);

        self.last_hour = now;
        self.has_changed = true;
    }

    /// Returns the row of the current hour, for a change.
    fn row(&mut self, now_ms: u64) -> &mut HourRow {
        let hour = now_ms / HOUR_MS;
        self.unsaved.insert(hour % HOURS);
        let row = self.rows.entry(hour % HOURS).or_default();
        if row.hour != hour {
            *row = HourRow { hour, ..HourRow::default() };
        }
        row.next_seq = self.next_seq;
        row
    }

    /// Adds the growth of the totals to the current hour. `next_seq` is `None` if it is not known.
    pub(crate) fn advance(&mut self, totals: TrafficCounts, next_seq: Option<u64>, now_ms: u64) {
        self.follow_clock(now_ms);
        let next_seq = next_seq.unwrap_or(self.next_seq);
        if totals == self.totals && next_seq == self.next_seq {
            return;
        }

        let growth = combine(totals, self.totals, u64::saturating_sub);
        self.totals = totals;
        self.next_seq = next_seq;
        self.last_hour = now_ms / HOUR_MS;
        self.has_changed = true;

        let row = self.row(now_ms);
        row.counts = combine(row.counts, growth, u64::saturating_add);
    }

    /// Returns the rows to write, until [`Self::mark_saved`].
    pub(crate) fn unsaved(&self) -> Vec<Pair> {
        if !self.has_changed {
            return Vec::new();
        }

        let pair = |position: &u64| {
            let key = [Self::prefix(), position.to_string().into_bytes()].concat();
            Some((key, serde_json::to_vec(self.rows.get(position)?).ok()?))
        };
        self.unsaved.iter().filter_map(pair).collect()
    }

    pub(crate) fn mark_saved(&mut self) {
        self.unsaved.clear();
        self.has_changed = false;
    }

    /// Returns every hour of the week, oldest first. The last one is in progress.
    pub(super) fn hours(&self, now_ms: u64) -> Vec<TrafficHour> {
        let now = now_ms / HOUR_MS;
        let partial_ranges: Vec<_> =
            self.rows.values().filter_map(|row| Some(row.partial_from?..=row.hour)).collect();

        let hours = (now.saturating_sub(HOURS - 1)..=now).map(|hour| {
            // The position in the ring may hold the row of another week.
            let row = self.rows.get(&(hour % HOURS)).copied().unwrap_or_default();
            let is_overwritten = row.hour > hour;
            TrafficHour {
                from: hour * HOUR_MS,
                to: (hour + 1) * HOUR_MS,
                counts: if row.hour == hour { row.counts } else { TrafficCounts::default() },
                partial: is_overwritten || partial_ranges.iter().any(|range| range.contains(&hour)),
            }
        });
        hours.collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value};

    use super::*;

    const fn at(hour: u64) -> u64 {
        (500_000 + hour) * HOUR_MS + 1
    }

    fn acks(acks: u64) -> TrafficCounts {
        TrafficCounts { acks, ..TrafficCounts::default() }
    }

    #[test]
    fn the_rows_keep_their_format() {
        let golden: Map<String, Value> =
            serde_json::from_str(include_str!("../../../tests/golden/traffic.json")).unwrap();
        let rows = golden.into_iter().map(|(key, row)| (key.into(), row.to_string().into()));
        let (rows, mut week): (Vec<Pair>, _) = (rows.collect(), Week::load(&[], 7, at(0)));
        let totals = TrafficCounts {
            acks: 1,
            quarantined: 2,
            refused: 3,
            no_source: 4,
            delivered: 5,
            failed: 6,
        };
        week.advance(totals, Some(8), at(1));
        assert_eq!(week.unsaved(), rows);
        assert_eq!(Week::load(&rows, 8, at(1)).hours(at(1))[167].counts, totals);
    }

    #[test]
    fn only_traffic_writes_a_row_and_the_ring_keeps_a_week() {
        let mut week = Week::load(&[], 9, at(0));
        week.advance(acks(0), Some(9), at(1));
        assert_eq!(week.unsaved(), []);
        (1..=400).for_each(|hour| week.advance(acks(3 * hour), None, at(hour)));
        assert_eq!(week.unsaved().len(), 168);
        week.mark_saved();
        week.advance(acks(1_200), Some(9), at(402));
        assert_eq!(week.unsaved(), []);
        let shown: Vec<_> = week.hours(at(402)).iter().map(|it| it.counts.acks).collect();
        assert_eq!(shown, [vec![3; 166], vec![0; 2]].concat());
    }

    #[test]
    fn the_hours_whose_counts_a_fast_clock_has_misplaced_are_partial() {
        let mut week = Week::load(&[], 1, at(200));
        week.advance(acks(1), Some(2), at(200));
        week.advance(acks(2), Some(3), at(210));
        let restarted = Week::load(&week.unsaved(), 3, at(202));
        week.advance(acks(2), Some(3), at(202));
        for week in [week, restarted] {
            for (now, expected) in [(202, [42, 200, 201, 202]), (220, [200, 201, 202, 210])] {
                let partial = week.hours(at(now)).into_iter().filter(|it| it.partial);
                assert_eq!(partial.map(|it| it.from + 1).collect::<Vec<_>>(), expected.map(at));
            }
        }
    }

    #[test]
    fn the_hours_in_which_hooks_were_not_counted_are_partial() {
        let mut week = Week::load(&[], 1, at(0));
        week.advance(acks(4), Some(5), at(1));
        let partial = |rows: &[Pair], next_seq| {
            Week::load(rows, next_seq, at(3)).hours(at(5)).iter().filter(|it| it.partial).count()
        };
        let (rows, corrupt) = (week.unsaved(), [(Week::prefix(), b"{".to_vec())]);
        assert_eq!([partial(&[], 1), partial(&rows, 5), partial(&rows, 6)], [0, 0, 3]);
        assert_eq!([partial(&[], 5), partial(&corrupt, 1)], [166; 2]);
    }
}
