//! Runs deliveries: `scheduler` picks the next claimed row, and `runner` calls the sink. Each sink has a `sink_queue`, a
//! `breaker` that pauses it while it is down, and a `pacer` that limits its rate.

pub(super) mod breaker;
pub(super) mod pacer;
pub(super) mod runner;
pub(super) mod scheduler;
mod sink_queue;
