//! The CPU port: the node's worker threads and their load.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The threads that run the node's tasks.
pub trait Cpu: Send + Sync + 'static {
    /// Returns the average time that a worker thread has been busy so far. It includes time spent waiting for a core, so it
    /// is also accurate under a CPU quota or on a shared host. Never decreases.
    fn busy(&self) -> Duration;

    /// Returns the runtime dedicated to dispatch, if there is one.
    fn dispatch_workers(&self) -> Option<Handle>;

    /// Runs `work` on a thread where it cannot delay an ack. The default runs it inline, which keeps a simulation
    /// deterministic.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    /// The same for work that no ack or delivery waits for. The thread may have a lower priority.
    fn spawn_bulk(&self, work: Box<dyn FnOnce() + Send>) {
        self.spawn_blocking(work);
    }
}

impl dyn Cpu {
    /// Runs CPU-heavy or blocking `work` through [`Cpu::spawn_blocking`] and returns its result; `None` if it panicked or
    /// the runtime is shutting down.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (done, result) = oneshot::channel();
        self.spawn_blocking(Box::new(move || {
            let _ = done.send(work());
        }));
        result.await.ok()
    }

    /// The same through [`Cpu::spawn_bulk`].
    pub async fn run_bulk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (done, result) = oneshot::channel();
        self.spawn_bulk(Box::new(move || _ = done.send(work())));
        result.await.ok()
    }
}
