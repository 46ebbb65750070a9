//! Ankusa node: a self-hosted webhook receiver that acknowledges a hook only once it is durable.
//!
//! This package contains the node's I/O: configuration, disk, network and clock. Its logic is in `ankusa-actors`.

mod cli;
pub mod config;
mod credentials;
pub mod front;
pub mod host;
mod intake;
#[cfg(feature = "kafka")]
mod kafka;
pub mod node;
mod offline;
mod preflight;
mod priority;
#[cfg(feature = "redis")]
mod redis_sources;
pub mod rocks;
pub mod sinks;
mod sources;
pub mod telemetry;

use std::process::ExitCode;

pub use ankusa_blob as blob;
use mimalloc::MiMalloc;

/// The allocator of every binary that links this library.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Runs the program. `args` excludes the program name, as in `["start", "--config", "ankusa.yml"]`.
pub fn run(args: impl Iterator<Item = String>) -> ExitCode {
    run_command(None, args)
}

/// Like [`run`], and reports `commit` with the version. The binary passes it in, so that a commit does not recompile this library.
#[doc(hidden)]
pub fn run_built_from(commit: Option<&str>, args: impl Iterator<Item = String>) -> ExitCode {
    node::rescue::IS_ANKUSA.get_or_init(|| ());
    run_command(commit, args)
}

fn run_command(commit: Option<&str>, args: impl Iterator<Item = String>) -> ExitCode {
    node::allocators::avoid_huge_pages();
    let code = cli::run(commit, args);

    // The process exits when this returns, so finish the work of the background threads.
    #[cfg(feature = "kafka")]
    kafka::wait_for_closing();
    telemetry::logs::flush();
    code
}
