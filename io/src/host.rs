//! The host's clock, randomness, CPU load, signals and file owners, and an event sink that discards everything.

pub mod file_user;
mod jumps;
pub mod signals;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ankusa_actors::model::units::millis;
use ankusa_actors::ports::{Clock, Cpu, Entropy, Event, Events};
use ankusa_blob::transport::World;
use tokio::runtime::Handle;

pub use self::jumps::WatchedClock;
use crate::priority;

/// The wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostClock;

impl Clock for HostClock {
    fn now_ms(&self) -> u64 {
        // A clock before 1970 has not been set, so the epoch is as good as any other value.
        let since_the_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        millis(since_the_epoch)
    }
}

/// The workers of the node's runtimes.
#[derive(Clone, Debug)]
pub struct HostCpu {
    pub main: Handle,
    /// `None` if dispatch runs on the main runtime.
    pub dispatch: Option<Handle>,
}

impl Cpu for HostCpu {
    fn busy(&self) -> Duration {
        let mut busy = Duration::ZERO;
        let mut workers = 0;
        for runtime in self.dispatch.iter().chain([&self.main]).map(Handle::metrics) {
            for worker in 0..runtime.num_workers() {
                busy += runtime.worker_total_busy_duration(worker);
                workers += 1;
            }
        }
        busy / workers
    }

    fn dispatch_workers(&self) -> Option<Handle> {
        self.dispatch.clone()
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.main.spawn_blocking(work);
    }

    fn spawn_bulk(&self, work: Box<dyn FnOnce() + Send>) {
        priority::bulk().spawn_blocking(work);
    }
}

/// The thread-local random number generator, seeded and reseeded from the kernel.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostEntropy;

impl Entropy for HostEntropy {
    fn bits(&self) -> u128 {
        rand::random()
    }
}

/// Discards all events. For commands that run without a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoEvents;

impl Events for NoEvents {
    fn emit(&self, _: &Event<'_>) {}
}

/// Returns what object stores need: the host's clock and randomness, and new connection pools and circuit breakers.
pub fn world(events: Arc<dyn Events>) -> World {
    World {
        clock: Arc::new(HostClock),
        entropy: Arc::new(HostEntropy),
        events,
        pools: Arc::default(),
        breakers: Arc::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_tells_this_century_and_does_not_run_back() {
        let first = HostClock.now_ms();
        assert!((1_700_000_000_000..4_000_000_000_000).contains(&first), "{first}");
        assert!(HostClock.now_ms() >= first);
    }

    #[tokio::test]
    async fn a_worker_that_has_run_a_task_has_been_busy() {
        let cpu = HostCpu { main: Handle::current(), dispatch: None };
        let before = cpu.busy();
        tokio::spawn(async { HostEntropy.bits() }).await.unwrap();
        // The metric is updated when the worker parks.
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(cpu.busy() > before);
    }

    #[tokio::test]
    async fn blocking_work_runs_off_the_runtime_thread() {
        let cpu: &dyn Cpu = &HostCpu { main: Handle::current(), dispatch: None };
        let thread = cpu.run_blocking(|| std::thread::current().id()).await.unwrap();
        assert_ne!(thread, std::thread::current().id());
    }

    #[test]
    fn no_two_draws_are_alike_and_a_unit_is_below_one() {
        assert_ne!(HostEntropy.bits(), HostEntropy.bits());
        assert!((0.0..1.0).contains(&HostEntropy.unit()));
    }
}
