//! Real message brokers on loopback, for tests, drills and benchmarks. `scripts/setup.sh --servers` installs them.
//!
//! Each broker runs in a temporary directory of its own, and is killed when its value is dropped.

mod broker;
mod process;

pub use broker::{Broker, Message};
pub use process::{PATIENCE, Process, cache_dir, free_port, program, wait_for};

/// A failure to start or query a broker.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

pub type Result<T> = std::result::Result<T, Error>;
