//! What runs the node, and how much it has to do.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The threads that run the node's tasks.
pub trait Cpu: Send + Sync + 'static {
    /// For how long one of them has had work so far, on average. The wait for a core counts, so it tells the truth under a
    /// quota or beside other programs too. Never goes back.
    fn busy(&self) -> Duration;

    /// Those that run dispatch and nothing else, if there are such.
    fn dispatch_workers(&self) -> Option<Handle>;

    /// Runs `work` on a thread where it cannot delay an ack. The default runs it inline, which keeps a simulation
    /// deterministic.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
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
}
