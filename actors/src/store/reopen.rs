//! The timing of reopens. Performs no I/O.

use std::time::Duration;

use super::StoreConfig;

/// The delay before the next probe of a disk that fails a synced write or is full. Including the reopen, hooks are
/// accepted within two seconds of the end of a fault.
pub const PROBE_RETRY: Duration = Duration::from_millis(250);

/// Keeps the shift that doubles the delay from overflowing.
const MAX_DOUBLINGS: u32 = 16;

/// The backoff state between reopens.
#[derive(Debug, Default)]
pub(crate) struct ReopenPlan {
    /// Consecutive opens that failed.
    failures: u32,
}

impl ReopenPlan {
    /// Returns the delay from a reported failure to its reopen: at most one reopen per `reopen_min_interval_ms`.
    pub(crate) fn after_report(config: &StoreConfig, since_last: Option<Duration>) -> Duration {
        let interval = Duration::from_millis(config.reopen_min_interval_ms);
        since_last.map_or(Duration::ZERO, |since| interval.saturating_sub(since))
    }

    /// Returns the delay after a failed open. It doubles up to the cap, less a jitter of up to a quarter, so that nodes
    /// whose disks recovered together do not replay their WALs simultaneously. `unit` is random in `[0, 1)`.
    pub(crate) fn after_failed_open(&mut self, config: &StoreConfig, unit: f64) -> Duration {
        let doubled =
            config.reopen_backoff_ms.saturating_mul(1 << self.failures.min(MAX_DOUBLINGS));
        self.failures = self.failures.saturating_add(1);
        let wait = Duration::from_millis(doubled.min(config.reopen_max_backoff_ms));
        wait.mul_f64(1.0 - unit.clamp(0.0, 1.0) / 4.0)
    }

    pub(crate) fn opened(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_report_waits_out_the_interval() {
        let config = StoreConfig::default();
        let after = |since: Option<u64>| {
            ReopenPlan::after_report(&config, since.map(Duration::from_millis)).as_millis()
        };
        assert_eq!(
            [after(None), after(Some(0)), after(Some(1_500)), after(Some(9_000))],
            [0, 5_000, 3_500, 0]
        );
    }

    #[test]
    fn waits_double_to_a_minute_and_are_cut_by_up_to_a_quarter() {
        let config = StoreConfig::default();
        let mut plan = ReopenPlan::default();
        let full: Vec<_> = (0..6).map(|_| plan.after_failed_open(&config, 0.0).as_secs()).collect();
        assert_eq!(full, [5, 10, 20, 40, 60, 60]);
        plan.opened();
        assert_eq!(plan.after_failed_open(&config, 1.0).as_millis(), 3_750);
    }
}
