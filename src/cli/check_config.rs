//! `ankusa check-config`: prints every configuration error, or a one-line summary if there are none.

use std::process::ExitCode;

use super::{ConfigFile, complain, print};
use crate::config::{Config, Environment, Role, WalType};

pub(super) fn run(file: &ConfigFile) -> ExitCode {
    match file.load() {
        Ok(config) => {
            let of_stores = config.store_warnings(&Environment::of_the_process());
            for warning in config.warnings().into_iter().chain(of_stores) {
                complain(format_args!("warning: {warning}"));
            }
            print(&format!("config OK: {}\n", summary(&config)))
        }
        Err(code) => code,
    }
}

/// Formats the summary, for example `roles=edge,dispatch sources=demo,stripe wal=disk`.
fn summary(config: &Config) -> String {
    let roles: Vec<&str> = config.node.roles.iter().copied().map(Role::as_str).collect();
    let sources: Vec<&str> = config.sources.keys().map(String::as_str).collect();
    let wal = match config.wal.kind {
        WalType::Disk => "disk",
    };
    format!("roles={} sources={} wal={wal}", roles.join(","), sources.join(","))
}
