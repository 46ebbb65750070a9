//! Deterministic simulation of the whole supervision tree: seeded plans and scripted stories.
#![allow(
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::disallowed_methods
)]

mod audit;
mod breaker;
mod determinism;
mod erase;
mod fleet;
mod health;
mod intake;
mod latest;
mod lifecycle;
mod notify;
mod process;
mod replacement;
mod replays;
mod replies;
mod scripts;
mod seeds;
mod simulation;

#[allow(dead_code)] // The `actors` binary uses the rest.
#[path = "../actors/common/mod.rs"]
mod common;
