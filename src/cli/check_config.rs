//! `ankusa check-config`: prints every configuration error, or a one-line summary if there are none.

use std::process::ExitCode;

use super::{ConfigFile, print, print_error};
use crate::config::{Config, Environment, Role};
use crate::node::sink_history;

pub(super) fn run(file: &ConfigFile) -> ExitCode {
    match file.load_with_warnings() {
        Ok((config, of_file)) => {
            let of_stores = config.store_warnings(&Environment::of_the_process());
            for warning in of_file.into_iter().chain(warnings(&config)).chain(of_stores) {
                print_error(format_args!("warning: {warning}"));
            }
            print(&format!("config OK: {}\n", summary(&config)))
        }
        Err(code) => code,
    }
}

/// Returns the warnings that `start` also logs before it opens anything.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = config.warnings();
    warnings.extend(config.proxy_warning(&Environment::of_the_process()));
    warnings.extend(sink_history::warnings(config));
    warnings
}

/// Formats the summary, for example `roles=edge,dispatch sources=demo,stripe wal=disk`.
fn summary(config: &Config) -> String {
    let roles: Vec<&str> = config.node.roles.iter().copied().map(Role::as_str).collect();
    let sources: Vec<&str> = config.sources.keys().map(String::as_str).collect();
    let wal = config.wal.kind.as_str();
    format!("roles={} sources={} wal={wal}", roles.join(","), sources.join(","))
}
