//! `ankusa check-config`: prints every configuration error, or a one-line summary if there are none.

pub(super) mod file_access;
mod production;
pub(super) mod sample;
pub(super) mod sandbox;
mod test_notify;
mod trial;

use std::path::PathBuf;
use std::process::ExitCode;

use bytes::Bytes;
use clap::{ArgGroup, Args};

use super::{ConfigFile, print_error, print_result};
use crate::config::{Config, Environment, Role};
use crate::node::boot::predecessor;
use crate::node::sink_history;
use crate::sources::as_provider;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("report").args(["hook", "production"])))]
pub(super) struct CheckArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// Also check the file and this host against the production checklist. Exits 1 if hooks could be lost
    #[arg(long)]
    production: bool,
    /// Check the file where its variables and files are missing, as in CI. Lists the keys that it cannot check
    #[arg(long, conflicts_with_all = ["production", "test_notify"])]
    without_secrets: bool,
    /// Also send a test message to each URL of health.notify. Exits 1 if one does not confirm it
    #[arg(long, conflicts_with = "report")]
    test_notify: bool,
    /// Show which sinks a hook selects and what their templates render. FILE is a request body, or the output of
    /// `ctl hook ID --with-body`; - is standard input. Can be repeated
    #[arg(long, value_name = "FILE")]
    hook: Vec<PathBuf>,
    /// The hook's source. Default: the one that FILE names, or the only one
    #[arg(long, value_name = "ID", requires = "hook")]
    source: Option<String>,
    /// A header of the hook, as 'Name: value'. Can be repeated
    #[arg(long, value_name = "HEADER", requires = "hook", value_parser = sample::header)]
    header: Vec<(Bytes, Bytes)>,
    /// The hook's query string
    #[arg(long, value_name = "QUERY", requires = "hook")]
    query: Option<String>,
    /// Print one line of JSON for each hook, or for --production
    #[arg(long, requires = "report")]
    json: bool,
}

pub(super) fn run(args: &CheckArgs) -> ExitCode {
    if args.without_secrets {
        return run_without_secrets(args);
    }
    let (config, of_file) = match args.config.load_with_warnings() {
        Ok(loaded) => loaded,
        Err(code) => return code,
    };

    // Some checks need the file as it is written. A pipe cannot be read twice, so its text is empty.
    let path = args.config.path();
    let text = if path.is_file() {
        std::fs::read_to_string(path).unwrap_or_default()
    } else {
        String::new()
    };

    let of_stores = config.store_warnings(&Environment::of_the_process());
    let all = of_file.into_iter().chain(warnings(&config)).chain(of_stores);
    for warning in all.chain(file_access::warnings(&config, &text)) {
        print_error(format_args!("warning: {warning}"));
    }
    for note in as_provider::notes(&config) {
        print_error(format_args!("note: {note}"));
    }

    if !args.hook.is_empty() {
        trial::run(&config, args)
    } else if args.test_notify {
        test_notify::run(&config)
    } else if args.production {
        production::run(&config, path, &text, args.json)
    } else {
        print_result(&format!("config OK: {}\n", summary(&config)))
    }
}

/// Leaves out the checks of this host, which is not the node's.
fn run_without_secrets(args: &CheckArgs) -> ExitCode {
    let (config, of_file) = match args.config.load_without_secrets() {
        Ok(loaded) => loaded,
        Err(code) => return code,
    };

    for missing in &config.unexpanded {
        print_error(format_args!("skipped: {missing}"));
    }
    let warnings = of_file.into_iter().chain(config.warnings());
    for warning in warnings.filter(|warning| !config.is_about_unexpanded(warning)) {
        print_error(format_args!("warning: {warning}"));
    }

    if !args.hook.is_empty() {
        return trial::run(&config, args);
    }
    let skipped = config.unexpanded.len();
    print_result(&format!("config OK: {} skipped={skipped}\n", summary(&config)))
}

/// Returns the warnings that `start` also logs before it opens anything.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = config.warnings();
    warnings.extend(config.proxy_warning(&Environment::of_the_process()));
    warnings.extend(sink_history::warnings(config));
    warnings.extend(predecessor::warnings(config));
    warnings
}

/// Formats the summary, for example `roles=edge,dispatch sources=demo,stripe wal=disk`.
fn summary(config: &Config) -> String {
    let roles: Vec<&str> = config.node.roles.iter().copied().map(Role::as_str).collect();
    let sources: Vec<&str> = config.sources.keys().map(String::as_str).collect();
    let wal = config.wal.kind.as_str();
    format!("roles={} sources={} wal={wal}", roles.join(","), sources.join(","))
}
