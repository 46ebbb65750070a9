//! The wall clock of a host. Like the binary's, it lets nothing expire by a distance of many weeks that is not confirmed.

use std::sync::atomic::{AtomicI64, Ordering};

use ankusa_actors::ports::Clock;
use ankusa_actors::ports::sim::SimClock;

const FAR_AHEAD_MS: i64 = 31 * 86_400_000;

pub struct HostClock {
    correct: SimClock,
    offset_ms: AtomicI64,
}

impl HostClock {
    pub fn new(now_ms: u64, offset_ms: i64) -> Self {
        Self { correct: SimClock::at(now_ms), offset_ms: offset_ms.into() }
    }

    pub fn set_offset(&self, offset_ms: i64) {
        self.offset_ms.store(offset_ms, Ordering::Relaxed);
    }
}

impl Clock for HostClock {
    fn now_ms(&self) -> u64 {
        self.correct.now_ms().saturating_add_signed(self.offset_ms.load(Ordering::Relaxed))
    }

    fn settled_ms(&self) -> u64 {
        self.far_ahead_of_ms().unwrap_or_else(|| self.now_ms())
    }

    fn far_ahead_of_ms(&self) -> Option<u64> {
        (self.offset_ms.load(Ordering::Relaxed) > FAR_AHEAD_MS).then(|| self.correct.now_ms())
    }
}
