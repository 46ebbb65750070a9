//! `ankusa version`.

use std::process::ExitCode;

use super::print_result;

pub(super) fn run(commit: Option<&str>) -> ExitCode {
    let commit = commit.map(|commit| format!(" ({commit})")).unwrap_or_default();
    print_result(&format!("ankusa {}{commit}\n", env!("CARGO_PKG_VERSION")))
}
