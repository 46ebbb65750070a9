//! In-memory adapters for the ports: a disk that can lose power, a test-controlled clock and seeded randomness.
//!
//! These adapters and the real ones pass the same [`super::contract`], so a test result on one also holds for the other.
//! The adapters know nothing about their callers: the test injects faults from outside.

mod blob;
mod disk;
mod fault;
mod host;
mod intake;
mod journal;
mod lanes;
mod room;
mod sink;
mod store;
#[cfg(test)]
mod tests;

pub use blob::{BlobFault, MinimalBlob, SimBlob};
pub use disk::{SimCounts, SimDisk};
pub use fault::{Fault, SimOp};
pub use host::{SimClock, SimCpu, SimEntropy};
pub use intake::{LogFault, SimLog};
pub use journal::JournalEvents;
pub use sink::SimSink;
pub use store::SimEngine;
