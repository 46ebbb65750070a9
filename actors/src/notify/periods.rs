//! The times of the notifier. A delivery target below the default shortens all of them in proportion.

use std::time::Duration;

use crate::health::HealthSettings;

const MINUTE: Duration = Duration::from_secs(60);

/// No period is shorter, so that a tiny delivery target causes neither a busy loop nor a flood.
const MIN_READ_EVERY: Duration = Duration::from_millis(250);
const MIN_PERIOD: Duration = Duration::from_secs(1);

/// Each return of an entry multiplies its quiet period by this factor.
const QUIET_FACTOR: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct Periods {
    /// The time between two readings of the health.
    pub(super) read_every: Duration,
    pub(super) heartbeat_every: Duration,
    /// The time between two checks of the public URL. After a failure it is [`Self::max_retry`].
    pub(super) check_url_every: Duration,
    /// A shorter warning is not reported.
    pub(super) warning_after: Duration,
    pub(super) remind_every: Duration,
    /// The bounds of the *quiet period*, for which an entry must be absent or less severe before that is reported.
    min_quiet: Duration,
    max_quiet: Duration,
    /// The quiet period of an entry that this process has not seen yet. After a restart, a dependency must fail again, and
    /// for several minutes, before its entry is as severe as it was.
    pub(super) quiet_after_restart: Duration,
    /// The message about a further problem of an entry waits until the entry's last message is this old.
    pub(super) repeat_after: Duration,
    /// An entry that comes back within this time is flapping.
    pub(super) flapping_within: Duration,
    /// The longest wait after a failed message, unless the server requests more.
    pub(super) max_retry: Duration,
    /// The time between two messages to a URL that has used up its burst.
    pub(super) spacing: Duration,
}

impl Periods {
    pub(super) fn new(late_after: Duration) -> Self {
        let scale = late_after.div_duration_f64(HealthSettings::default().late_after).min(1.0);
        let minutes = |count: u32| (count * MINUTE).mul_f64(scale).max(MIN_PERIOD);
        Self {
            read_every: Duration::from_secs(10).mul_f64(scale).max(MIN_READ_EVERY),
            heartbeat_every: minutes(1),
            check_url_every: minutes(5),
            warning_after: minutes(1),
            remind_every: minutes(24 * 60),
            min_quiet: minutes(1),
            max_quiet: minutes(60),
            // The grace of a late backlog is a minute or the target, so it shrinks less than the other times.
            quiet_after_restart: minutes(10).max(2 * late_after.min(MINUTE)),
            repeat_after: minutes(60),
            flapping_within: minutes(6 * 60),
            max_retry: minutes(1),
            spacing: minutes(3),
        }
    }

    /// Returns the quiet period of an entry that has come back `returns` times.
    pub(super) fn quiet(&self, returns: u32) -> Duration {
        self.min_quiet.saturating_mul(QUIET_FACTOR.saturating_pow(returns)).min(self.max_quiet)
    }
}
