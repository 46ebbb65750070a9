//! End-to-end tests with real brokers: sinks, the claim check, the intake log and the shared source store.
#![allow(unreachable_pub, clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[allow(dead_code, unused_imports, reason = "shared with the `node` tests, which use all of it")]
#[path = "../node/common/mod.rs"]
mod common;

mod claims;
mod contract;
mod direct;
mod intake_gate;
mod kafka;
mod kafka_intake;
mod queues;
mod redis_sink;
mod shared_sources;
mod traces;
