//! Runs deliveries: `scheduler` picks the next claimed row, `breaker` pauses a failing sink, and `runner` calls the sink.

pub(super) mod breaker;
pub(super) mod runner;
pub(super) mod scheduler;
