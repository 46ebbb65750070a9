//! `ankusa ctl`: inspects and controls the local node through its control socket.
//!
//! The socket serves HTTP/1.1, so `curl --unix-socket` works too. Responses are printed as tables, or unchanged with
//! `--json`.

mod archive;
mod backup;
mod blob;
mod call;
mod chunked;
mod dlq;
mod jobs;
mod limits;
mod render;
mod routes;
mod socket;
mod sources;
mod verbs;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use serde_json::Value;

use super::{ConfigFile, print_error, run_to_completion};
use render::Shape;
pub(super) use render::cell;
use verbs::Verb;

#[derive(Debug, Args)]
pub(super) struct CtlArgs {
    /// The control socket. Default: the path in the configuration
    #[arg(long, global = true, value_name = "PATH")]
    socket: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigFile,
    /// Print the node's JSON response instead of tables
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    verb: Verb,
}

pub(super) fn run(args: &CtlArgs) -> ExitCode {
    let path = match socket::path(args.socket.as_deref(), &args.config.path) {
        Ok(path) => path,
        Err(why) => {
            print_error(why);
            return ExitCode::FAILURE;
        }
    };
    match run_to_completion(args.verb.run(&path, args.json)) {
        Ok(Ok(code)) => code,
        Ok(Err(why)) => {
            print_error(why);
            ExitCode::FAILURE
        }
        Err(error) => {
            print_error(error);
            ExitCode::FAILURE
        }
    }
}

/// Formats the list of objects under `key` as a table.
pub(super) fn table(key: &'static str, value: &Value) -> String {
    render::answer(Shape::Rows(key), value)
}

/// Formats an object as one line per value.
pub(super) fn facts(value: &Value) -> String {
    render::answer(Shape::Facts, value)
}

/// Returns `text` with exactly one trailing newline, or an empty string if it has no content.
fn with_newline(text: &str) -> String {
    let text = text.trim_end_matches('\n');
    if text.is_empty() { String::new() } else { format!("{text}\n") }
}
