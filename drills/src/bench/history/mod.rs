//! `bench history`: the cost of keeping history, and the speed of searching it and the payloads.

mod fill;
mod rates;
mod search;
pub(super) mod traffic;

use std::path::PathBuf;

use serde_json::{Value, json};

use super::{BenchOptions, BenchReport, machine};
use crate::harness::drill::{CannotInject, OrCannot};

pub(super) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let scratch = tempfile::Builder::new().prefix("bench-history-").tempdir_in(&base);
    let scratch = scratch.or_cannot(format_args!("create a directory in {}", base.display()))?;
    let directory = scratch.path().canonicalize().or_cannot("resolve the scratch directory")?;
    let mut report =
        BenchReport { bench: "history", bars: Vec::new(), lines: machine::describe(&directory)? };
    rates::compare(options, &directory, &mut report)?;
    search::summaries(options, &directory, &mut report)?;
    search::payloads(options, &directory, &mut report)?;
    Ok(report)
}

/// Turns history on, with a size limit that no run reaches.
fn with_history(mut settings: Value) -> Value {
    settings["history"] = json!({"max_bytes": 1_u64 << 40});
    settings
}
