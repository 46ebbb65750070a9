//! Runs deliveries: `scheduler` picks the next claimed row, and `runner` calls the sink. Each sink has a `sink_queue`, and a
//! `governor` with a `breaker` that pauses it while it is down, a `pacer` that limits its rate, and an `overload` limit that
//! follows its timeouts.

mod arrival_gaps;
pub(super) mod breaker;
pub(super) mod governor;
mod members;
pub(super) mod overload;
mod pacer;
mod results;
pub(super) mod runner;
pub(super) mod scheduler;
mod sink_queue;
mod tenant_shares;
