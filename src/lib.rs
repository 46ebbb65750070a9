//! Ankusa node: a self-hosted webhook receiver that acknowledges a hook only once it is durable.
//!
//! This package contains the command line, the configuration and the admin API, and assembles the node. The logic is in
//! `ankusa-actors`, and the I/O of each hook is in `ankusa-io`.

mod cli;
pub mod config;
pub mod front;
pub mod node;
mod offline;
mod preflight;
mod sources;
pub mod telemetry;

use std::process::ExitCode;

pub use ankusa_blob as blob;
#[cfg(feature = "redis")]
use ankusa_io::redis_sources;
use ankusa_io::{credentials, intake, priority};
pub use ankusa_io::{host, rocks, sinks};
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
    ankusa_io::kafka::wait_for_closing();
    telemetry::logs::flush();
    code
}
