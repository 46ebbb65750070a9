//! `ankusa config-schema`: prints a JSON Schema for editors.

use std::process::ExitCode;

use clap::Args;

use super::print_result;
use crate::config::{config_schema, source_schema};

#[derive(Debug, Args)]
pub(super) struct SchemaArgs {
    /// Print the schema of a file for `ctl sources put` instead
    #[arg(long)]
    source: bool,
}

pub(super) fn run(args: &SchemaArgs) -> ExitCode {
    let schema = if args.source { source_schema() } else { config_schema() };
    print_result(&format!("{schema:#}\n"))
}
