//! The retry schedule of failed deliveries.

use crate::model::units::DAY_MS;

/// The maximum delay that a receiver can request with Retry-After, in milliseconds.
pub const RETRY_AFTER_MAX_MS: u64 = 3_600_000;

/// The waits of [`Retries::slow_repeats`] after the first run, the second, and so on, in seconds. The last one repeats.
const REPEAT_WAITS_S: [u64; 8] = [5, 30, 120, 600, 1_800, 3_600, 7_200, 21_600];

/// From this attempt on the doubling overflows, so every wait is `max_ms`.
const FIRST_OVERFLOWING_ATTEMPT: u32 = u64::BITS + 1;

/// Exponential backoff: the wait after attempt n is `base_ms` doubled n - 1 times, capped at `max_ms`. With `jitter`, it is
/// scaled by a random factor from 0.5 to 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    pub base_ms: u64,
    pub max_ms: u64,
    /// The number of failed attempts after which the delivery is dead-lettered.
    pub max_attempts: u32,
    pub jitter: bool,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self { base_ms: 100, max_ms: 300_000, max_attempts: 84, jitter: true }
    }
}

/// The next step after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Retry after this many milliseconds.
    RetryIn(u64),
    /// Dead-letter the delivery: the attempts are exhausted.
    GiveUp,
}

impl RetryPolicy {
    /// Returns the next step after failed attempt number `attempt`, counted from 1. `unit` is uniformly random in `[0, 1)`.
    pub fn after(&self, attempt: u32, unit: f64) -> Next {
        if attempt >= self.max_attempts {
            return Next::GiveUp;
        }
        let doublings = attempt.saturating_sub(1);
        let doubled =
            1_u64.checked_shl(doublings).and_then(|factor| self.base_ms.checked_mul(factor));
        let wait_ms = doubled.unwrap_or(u64::MAX).min(self.max_ms);
        Next::RetryIn(if self.jitter { jittered(wait_ms, unit) } else { wait_ms })
    }

    /// Returns the sum of all waits without jitter, in milliseconds.
    pub fn horizon_ms(&self) -> u64 {
        let plain = Self { jitter: false, ..*self };
        let wait_ms = |attempt| match plain.after(attempt, 0.0) {
            Next::RetryIn(wait_ms) => wait_ms,
            Next::GiveUp => 0,
        };

        // `max_attempts` can be huge, so the equal waits are multiplied instead of added.
        let capped_waits = self.max_attempts.saturating_sub(FIRST_OVERFLOWING_ATTEMPT);
        let capped_ms = self.max_ms.saturating_mul(capped_waits.into());
        (1..FIRST_OVERFLOWING_ATTEMPT).map(wait_ms).fold(capped_ms, u64::saturating_add)
    }

    /// Like [`RetryPolicy::after`], when the receiver requested a wait of `asked_ms`. Uses the longer of the backoff and
    /// the request, which is capped at one hour.
    pub fn after_asked(&self, attempt: u32, unit: f64, asked_ms: u64) -> Next {
        match self.after(attempt, unit) {
            Next::RetryIn(wait_ms) => Next::RetryIn(wait_ms.max(asked_ms.min(RETRY_AFTER_MAX_MS))),
            Next::GiveUp => Next::GiveUp,
        }
    }
}

/// A backoff, and a limit on the time for which it is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retries {
    pub backoff: RetryPolicy,
    /// An attempt that fails this many milliseconds after the first failure is the last.
    pub max_elapsed_ms: Option<u64>,
    /// `dispatch.retry.slow_repeats`: after an attempt that may have run the handler, wait much longer than the backoff.
    pub slow_repeats: bool,
    /// Nobody has chosen `max_elapsed_ms`, so it does not apply to a sink that sets `max_attempts`.
    pub max_elapsed_is_default: bool,
}

impl Retries {
    /// The maximum of `retry.max_elapsed_ms`: 365 days.
    pub const MAX_ELAPSED_MS: u64 = 365 * DAY_MS;

    pub const fn new(backoff: RetryPolicy, max_elapsed_ms: Option<u64>) -> Self {
        Self { backoff, max_elapsed_ms, slow_repeats: false, max_elapsed_is_default: false }
    }

    /// Like [`RetryPolicy::after_asked`], for an attempt that failed `elapsed_ms` after the first failure.
    pub fn after(&self, attempt: u32, unit: f64, asked_ms: u64, elapsed_ms: u64) -> Next {
        if self.max_elapsed_ms.is_some_and(|max_ms| elapsed_ms >= max_ms) {
            return Next::GiveUp;
        }
        self.backoff.after_asked(attempt, unit, asked_ms)
    }

    /// Returns the wait of `slow_repeats` after run number `run`, counted from 1, in milliseconds. It has no jitter, so that
    /// hooks that have failed together keep their order.
    pub fn repeat_wait_ms(&self, run: u32, elapsed_ms: u64) -> u64 {
        let earlier_runs = usize::try_from(run.saturating_sub(1)).unwrap_or(usize::MAX);
        let wait_ms = REPEAT_WAITS_S[earlier_runs.min(REPEAT_WAITS_S.len() - 1)] * 1_000;

        // The last run is at the time limit, and not hours after it. It replaces a run that would come shortly before.
        let left_ms = self.max_elapsed_ms.unwrap_or(u64::MAX).saturating_sub(elapsed_ms);
        if left_ms < 2 * wait_ms { left_ms } else { wait_ms }
    }

    /// Returns the longest single wait, apart from a `Retry-After`, in milliseconds.
    pub fn longest_wait_ms(&self) -> u64 {
        let longest_repeat_ms = 2 * REPEAT_WAITS_S[REPEAT_WAITS_S.len() - 1] * 1_000;
        self.backoff.max_ms.max(if self.slow_repeats { longest_repeat_ms } else { 0 })
    }

    /// Returns the longest sum of the waits, in milliseconds. The last wait of the backoff can start just before the limit.
    pub fn horizon_ms(&self) -> u64 {
        let mut waits_ms = self.backoff.horizon_ms();
        if self.slow_repeats {
            let retries = u64::from(self.backoff.max_attempts.saturating_sub(1));
            waits_ms = waits_ms.max(retries * self.repeat_wait_ms(u32::MAX, 0));
        }

        let limit_ms = self.max_elapsed_ms.unwrap_or(u64::MAX);
        waits_ms.min(limit_ms.saturating_add(self.backoff.max_ms))
    }
}

/// Returns a wait between half and all of `wait_ms`, rounded.
fn jittered(wait_ms: u64, unit: f64) -> u64 {
    let factor = 0.5 + unit.clamp(0.0, 1.0) / 2.0;
    let wait = (wait_ms as f64 * factor).round();
    // The cast saturates, and the value is in range anyway because the factor is at most 1.
    #[expect(clippy::cast_possible_truncation, reason = "rounded just above, and saturating")]
    let wait_ms = wait as u64;
    wait_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: RetryPolicy =
        RetryPolicy { base_ms: 100, max_ms: 300_000, max_attempts: 84, jitter: false };

    #[test]
    fn slow_repeats_run_a_hook_19_times_and_the_last_run_is_after_three_days() {
        let retries = Retries::new(PLAIN, Some(3 * DAY_MS));
        let mut waits_s = Vec::new();
        let mut elapsed_ms = 0;
        for run in 1..19 {
            let wait_ms = retries.repeat_wait_ms(run, elapsed_ms);
            waits_s.push(wait_ms / 1_000);
            elapsed_ms += wait_ms;
        }
        assert_eq!(waits_s[..9], [5, 30, 120, 600, 1_800, 3_600, 7_200, 21_600, 21_600]);
        assert_eq!((waits_s[17], elapsed_ms), (29_845, 3 * DAY_MS));
    }

    #[test]
    fn the_waits_double_from_100_ms_to_5_minutes_and_sum_to_21709_and_a_half_seconds() {
        let waits: Vec<_> = (1..=84).map(|attempt| PLAIN.after(attempt, 0.9)).collect();
        let doubling = (0..12).map(|n| Next::RetryIn(100 << n));
        let capped = std::iter::repeat_n(Next::RetryIn(300_000), 71);
        let documented: Vec<_> = doubling.chain(capped).chain([Next::GiveUp]).collect();
        assert_eq!(waits, documented);
        let sum_ms = waits.iter().fold(0, |sum, wait| match wait {
            Next::RetryIn(ms) => sum + ms,
            Next::GiveUp => sum,
        });
        assert_eq!(sum_ms, 21_709_500);
    }

    #[test]
    fn the_default_is_the_documented_policy_with_jitter() {
        assert_eq!(RetryPolicy::default(), RetryPolicy { jitter: true, ..PLAIN });
    }

    #[test]
    fn jitter_takes_away_up_to_half_of_the_wait_and_rounds() {
        let policy = RetryPolicy { jitter: true, ..PLAIN };
        let waits = [0.0, 0.25, 0.5, 0.999_999_999].map(|unit| policy.after(1, unit));
        assert_eq!(waits, [50, 63, 75, 100].map(Next::RetryIn));
        assert_eq!(policy.after(40, 0.0), Next::RetryIn(150_000));
        assert_eq!(policy.after(84, 0.0), Next::GiveUp);
    }

    #[test]
    fn what_the_receiver_asks_for_only_lengthens_the_wait_and_by_an_hour_at_most() {
        assert_eq!(PLAIN.after_asked(1, 0.0, 7_000), Next::RetryIn(7_000));
        assert_eq!(PLAIN.after_asked(13, 0.0, 7_000), Next::RetryIn(300_000));
        assert_eq!(PLAIN.after_asked(1, 0.0, 3_600_001), Next::RetryIn(3_600_000));
        assert_eq!(PLAIN.after_asked(1, 0.0, u64::MAX), Next::RetryIn(3_600_000));
        assert_eq!(PLAIN.after_asked(84, 0.0, 7_000), Next::GiveUp);
    }

    #[test]
    fn the_first_limit_that_is_reached_ends_the_retries() {
        let limited = Retries::new(PLAIN, Some(1_000));
        assert_eq!(limited.after(2, 0.0, 7_000, 999), Next::RetryIn(7_000));
        assert_eq!(limited.after(2, 0.0, 0, 1_000), Next::GiveUp);
        assert_eq!(limited.after(84, 0.0, 0, 0), Next::GiveUp);
        assert_eq!(limited.horizon_ms(), 301_000);
        let unlimited = Retries::new(PLAIN, None);
        assert_eq!(unlimited.after(2, 0.0, 0, u64::MAX), Next::RetryIn(200));
        assert_eq!(unlimited.horizon_ms(), PLAIN.horizon_ms());
    }

    #[test]
    fn extreme_settings_saturate_instead_of_overflowing() {
        let policy = RetryPolicy {
            base_ms: u64::MAX,
            max_ms: u64::MAX,
            max_attempts: u32::MAX,
            jitter: false,
        };
        assert_eq!(policy.after(0, 0.0), Next::RetryIn(u64::MAX));
        assert_eq!(policy.after(1, 0.0), Next::RetryIn(u64::MAX));
        assert_eq!(policy.after(u32::MAX - 1, 0.0), Next::RetryIn(u64::MAX));
        assert_eq!(policy.after(u32::MAX, 0.0), Next::GiveUp);
        let none = RetryPolicy { max_attempts: 0, ..PLAIN };
        assert_eq!(none.after(1, 0.0), Next::GiveUp);
    }
}
