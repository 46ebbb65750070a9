//! The I/O that every hook passes through: the ingest listener, the RocksDB adapter, the sinks and the intake log.
//!
//! This is a package of its own so that it can be optimized for speed, while the command line, the configuration and the admin
//! API in `ankusa-node` are optimized for size. Programs that embed the node use it through `ankusa-node`.

pub mod credentials;
pub mod front;
pub mod host;
pub mod intake;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod priority;
#[cfg(feature = "redis")]
pub mod redis_sources;
pub mod rocks;
pub mod sinks;
