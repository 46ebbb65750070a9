//! A clock that never goes backwards while the process runs, used to schedule rows and to expire dedupe keys.
//!
//! If rows followed a wall clock that is set back by an hour, every scheduled retry would wait an hour longer, and rows
//! timestamped before the change would not be found. This clock instead advances at the rate of the monotonic clock, and
//! follows the wall clock only forward: immediately for rows, because an early retry loses nothing, and once the jump has
//! settled for dedupe keys.
//!
//! It can therefore be far ahead of the correct time. Times that people see pass through [`Clock::shown_ms`].

use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use crate::model::units::millis;
use crate::ports::Clock;
use crate::ports::lock;

/// A smaller difference from the wall clock is not shown, so that a converted time does not change between readings.
const IGNORED_MS: u64 = 1_000;

/// Created with the tree, so that a restarted actor continues from the same time.
pub(crate) struct SteadyClock {
    wall: Arc<dyn Clock>,
    now: ForwardClock,
    settled: ForwardClock,
}

/// Follows one reading of the wall clock forward, and otherwise the monotonic clock.
struct ForwardClock(Mutex<AdoptedTime>);

/// The latest wall-clock time adopted, and the instant at which it was read.
struct AdoptedTime {
    wall_ms: u64,
    read_at: Instant,
}

impl ForwardClock {
    fn at(wall_ms: u64) -> Self {
        Self(Mutex::new(AdoptedTime { wall_ms, read_at: Instant::now() }))
    }

    fn advance(&self, read_wall_ms: impl FnOnce() -> u64) -> u64 {
        let mut adopted = lock(&self.0);
        let now = Instant::now();
        let steady_ms = adopted.wall_ms.saturating_add(millis(now.duration_since(adopted.read_at)));

        let wall_ms = read_wall_ms();
        if wall_ms > steady_ms {
            *adopted = AdoptedTime { wall_ms, read_at: now };
        }
        wall_ms.max(steady_ms)
    }
}

impl SteadyClock {
    pub(crate) fn over(wall: Arc<dyn Clock>) -> Self {
        Self {
            now: ForwardClock::at(wall.now_ms()),
            settled: ForwardClock::at(wall.settled_ms()),
            wall,
        }
    }
}

impl Clock for SteadyClock {
    fn now_ms(&self) -> u64 {
        self.now.advance(|| self.wall.now_ms())
    }

    fn settled_ms(&self) -> u64 {
        self.settled.advance(|| self.wall.settled_ms())
    }

    fn retention_ms(&self) -> u64 {
        self.wall.retention_ms()
    }

    fn shown_ms(&self, at_ms: u64) -> u64 {
        let steady_ms = self.now_ms();
        let wall_ms = self.wall.now_ms();
        if steady_ms.abs_diff(wall_ms) < IGNORED_MS {
            return at_ms;
        }
        at_ms.saturating_add(wall_ms).saturating_sub(steady_ms)
    }
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;
    use crate::ports::sim::SimClock;

    #[tokio::test(start_paused = true)]
    async fn it_goes_on_where_the_wall_clock_is_set_back_and_follows_it_forward() {
        let wall = Arc::new(SimClock::at(1_000_000));
        let steady = SteadyClock::over(Arc::clone(&wall) as Arc<dyn Clock>);
        sleep(Duration::from_millis(10)).await;
        assert_eq!(steady.now_ms(), 1_000_010);
        wall.step_ms(-500_000);
        sleep(Duration::from_millis(10)).await;
        assert_eq!(steady.now_ms(), 1_000_020);
        wall.step_ms(500_000);
        sleep(Duration::from_millis(10)).await;
        assert_eq!(steady.now_ms(), 1_000_030);
        wall.step_ms(3_600_000);
        assert_eq!(steady.now_ms(), 4_600_030);
        wall.step_ms(-3_600_000);
        sleep(Duration::from_millis(10)).await;
        assert_eq!(steady.now_ms(), 4_600_040);
    }
}
