//! A sink's `delay_ms`, which sets the time of a row's first attempt. No I/O.
//!
//! A commit knows nothing of it. Instead, the row's first claim moves its due time, and records that in the row. Every row is
//! claimed before its attempt, so this one rule also holds in a lane, for a pull queue, and after a restore, in a drain and in
//! a rescue. If something makes the row due early, such as a resume, the next claim moves it again.
//!
//! The delay counts from the hook's arrival, which is a time of the wall clock. Due times are on the steady clock, so only the
//! time that is left passes from one to the other.

use crate::model::delivery::{DeliveryRow, RowState};

/// With `latest`, a burst is due at most this many delays after its first hook. A steady stream would otherwise never run.
const MAX_DELAYS_OF_BURST: u64 = 5;

/// The present time on both clocks, in Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BothClocks {
    pub(crate) steady_ms: u64,
    pub(crate) wall_ms: u64,
    /// The start of dispatch, on the steady clock.
    pub(crate) started_ms: u64,
}

/// Returns the end of the delay of a row whose hook has arrived at `arrival_ms`.
pub(crate) fn delay_end_ms(delay_ms: u64, row: &DeliveryRow, arrival_ms: u64) -> u64 {
    let own_end_ms = arrival_ms.saturating_add(delay_ms);
    let Some(first_arrival_ms) = row.burst_start_ms() else { return own_end_ms };
    own_end_ms.min(first_arrival_ms.saturating_add(delay_ms.saturating_mul(MAX_DELAYS_OF_BURST)))
}

/// Returns the end of the delay that a waiting row has, or that its first claim will give it at a sink with `delay_ms`.
pub(crate) fn first_attempt_ms(
    delay_ms: Option<u64>,
    row: &DeliveryRow,
    arrival_ms: u64,
) -> Option<u64> {
    if row.state == RowState::Dead || row.attempts > 0 || row.replay.is_some() {
        return None;
    }
    row.delay_end_ms().or_else(|| Some(delay_end_ms(delay_ms?, row, arrival_ms)))
}

/// Returns the start of the row's burst, if the hook that supersedes the row continues that burst. A pause of a whole delay
/// ends a burst, and so does an attempt.
pub(crate) fn continued_burst_start_ms(
    delay_ms: u64,
    row: &DeliveryRow,
    arrival_ms: u64,
    next_arrival_ms: u64,
) -> Option<u64> {
    let is_continued =
        delay_ms > 0 && row.attempts == 0 && next_arrival_ms < arrival_ms.saturating_add(delay_ms);
    is_continued.then(|| row.burst_start_ms().unwrap_or(arrival_ms))
}

/// Returns the time for which a row must still be delayed, or `None` if it may be attempted.
pub(crate) fn delay_left_ms(
    delay_ms: u64,
    row: &DeliveryRow,
    arrival_ms: u64,
    now: BothClocks,
) -> Option<u64> {
    if row.attempts > 0 || row.replay.is_some() {
        return None;
    }

    // The delay ends when either clock reaches its end. If only the wall clock counted and it was set back, each row of a lane
    // would wait for a full delay after the previous row.
    let (wall_end_ms, steady_end_ms) = match row.delay_end_ms() {
        Some(end_ms) => (end_ms, row.at_ms),
        None => (
            delay_end_ms(delay_ms, row, arrival_ms),
            stored_ms(row, arrival_ms, now).saturating_add(delay_ms),
        ),
    };
    let by_wall_clock_ms = wall_end_ms.saturating_sub(now.wall_ms);
    let by_steady_clock_ms = steady_end_ms.saturating_sub(now.steady_ms);

    // After a restart, both ends may be from a clock that was ahead.
    let left_ms = by_wall_clock_ms.min(by_steady_clock_ms).min(delay_ms);
    (left_ms > 0).then_some(left_ms)
}

/// Returns the time by which a row had been stored, on the steady clock. That clock never goes back, so a row that is in the
/// future of both clocks was stored before the start.
fn stored_ms(row: &DeliveryRow, arrival_ms: u64, now: BothClocks) -> u64 {
    let precedes_start = row.at_ms > now.steady_ms && arrival_ms > now.wall_ms;
    if precedes_start { now.started_ms } else { row.at_ms }
}

/// Returns the row with a delay that ends after `left_ms`. Its due key must get the same time. The error that a pause has left
/// is cleared, because `ctl retry` would otherwise treat the row as failed and end its delay.
pub(crate) fn delayed_by(row: DeliveryRow, left_ms: u64, now: BothClocks) -> DeliveryRow {
    let at_ms = now.steady_ms.saturating_add(left_ms);
    let delay_end_ms = Some(now.wall_ms.saturating_add(left_ms));
    DeliveryRow { at_ms, delay_end_ms, error: None, ..row }
}

/// Whether a claim has delayed the row, and that time has not come.
pub(crate) fn is_in_delay(row: &DeliveryRow, steady_ms: u64) -> bool {
    row.delay_end_ms().is_some() && row.attempts == 0 && row.at_ms > steady_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY_MS: u64 = 1_000;

    fn row() -> DeliveryRow {
        DeliveryRow::pending("M", "s", 1, 90_000)
    }

    const fn at(ms: u64) -> BothClocks {
        BothClocks { steady_ms: ms, wall_ms: ms, started_ms: 0 }
    }

    #[test]
    fn the_delay_counts_from_the_arrival_and_a_burst_bounds_it() {
        let left = |first_ms, now_ms| {
            delay_left_ms(
                DELAY_MS,
                &DeliveryRow { burst_start_ms: first_ms, ..row() },
                10_000,
                at(now_ms),
            )
        };
        assert_eq!(
            [10_000, 10_999, 11_000].map(|now_ms| left(None, now_ms)),
            [Some(1_000), Some(1), None]
        );
        assert_eq!(
            [9_000, 5_400, 5_000].map(|first_ms| left(Some(first_ms), 10_000)),
            [Some(1_000), Some(400), None]
        );
    }

    #[test]
    fn a_retry_and_a_replay_are_not_delayed() {
        let retry = DeliveryRow { attempts: 1, ..row() };
        let replayed = DeliveryRow { replay: Some("id".to_owned()), ..row() };
        for row in [retry, replayed] {
            assert_eq!(delay_left_ms(DELAY_MS, &row, 10_000, at(10_000)), None);
        }
    }

    #[test]
    fn a_hook_from_the_future_waits_for_one_delay() {
        let set_back = BothClocks { steady_ms: 90_000, ..at(2_000) };
        assert_eq!(delay_left_ms(DELAY_MS, &row(), 90_000, set_back), Some(DELAY_MS));

        let delayed = delayed_by(row(), DELAY_MS, set_back);
        let due = BothClocks { steady_ms: 91_000, ..at(3_000) };
        assert_eq!(delay_left_ms(DELAY_MS, &delayed, 90_000, due), None);
    }

    #[test]
    fn after_a_restart_the_hooks_from_the_future_share_one_delay() {
        let left = |now_ms| {
            delay_left_ms(DELAY_MS, &row(), 90_000, BothClocks { started_ms: 2_000, ..at(now_ms) })
        };
        assert_eq!([2_000, 2_600, 3_000].map(left), [Some(1_000), Some(400), None]);
    }
}
