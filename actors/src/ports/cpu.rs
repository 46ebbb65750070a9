//! What runs the node, and how much it has to do.

use std::time::Duration;

use tokio::runtime::Handle;

/// The threads that run the node's tasks.
pub trait Cpu: Send + Sync + 'static {
    /// For how long one of them has had work so far, on average. The wait for a core counts, so it tells the truth under a
    /// quota or beside other programs too. Never goes back.
    fn busy(&self) -> Duration;

    /// Those that run dispatch and nothing else, if there are such.
    fn dispatch_workers(&self) -> Option<Handle>;
}
