//! The binary: hands its commit and its arguments to the library.

use std::process::ExitCode;

fn main() -> ExitCode {
    // All valid arguments are UTF-8. The lossy conversion turns any other into an error that names it, instead of a panic.
    let args = std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned());
    ankusa_node::run_built_from(ankusa_git_hash::commit!(), args)
}
