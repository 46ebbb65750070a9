//! `ankusa secrets`: rewraps the secrets in a stopped node's store. For a running node, use `ankusa ctl secrets`.

use std::process::ExitCode;

use ankusa_actors::edge::source_store::{RewrapError, Rewrapped, rewrap_offline};
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::store::{OfflineError, check_current};
use clap::Subcommand;
use serde::Serialize;
use serde_json::json;

use super::node_user::Opens;
use super::{ConfigFile, print_error, print_result, run_to_completion, try_to_completion};
use crate::config::{Config, Needs, SourceStoreType};
use crate::host::HostEntropy;
use crate::rocks::RocksEngine;
use crate::{node, telemetry};

#[derive(Debug, Subcommand)]
pub(super) enum SecretsCommand {
    /// Encrypt the secrets in a stopped node's store with the current key, and compact the old values out of its files.
    /// Safe to rerun after an interruption
    Rewrap {
        #[command(flatten)]
        config: ConfigFile,
        /// Only count the sources that would change
        #[arg(long)]
        dry_run: bool,
        /// Print JSON instead of a summary
        #[arg(long)]
        json: bool,
    },
}

pub(super) fn run(command: &SecretsCommand) -> ExitCode {
    let SecretsCommand::Rewrap { config, dry_run, json } = command;
    let config = match config.load_to_write(Needs::Keys, Opens::Own) {
        Ok(config) => config,
        Err(code) => return code,
    };
    telemetry::logs::start(&config.log);
    match rewrap(&config, *dry_run) {
        Ok(report) => show(&report, json.then_some(&report)),
        Err(why) => {
            print_error(why);
            ExitCode::FAILURE
        }
    }
}

fn rewrap(config: &Config, dry_run: bool) -> Result<Rewrapped, String> {
    if config.source_store.kind == SourceStoreType::Redis {
        return Err("the sources are in Redis: use `ankusa ctl secrets rewrap` on a running node"
            .to_owned());
    }
    let store = config.instance_dir().join("store");
    // Opening a missing store would create it.
    if !store.join("CURRENT").exists() {
        return Err(format!("there is no store at {}", store.display()));
    }

    let setup = try_to_completion(node::boot::keys::load(&config.secrets))?;
    let keys = setup.keys.ok_or_else(|| RewrapError::NoKek.to_string())?;

    let engine = RocksEngine::new(&store, node::rocks_options(config))
        .admitting(node::boot::upgrade::admit(check_current));
    let done = run_to_completion(rewrap_offline(&engine, &keys, &HostEntropy, dry_run));
    match done.map_err(|error| error.to_string())? {
        Err(RewrapError::Offline(OfflineError::Open(open))) if open.class == FailureClass::Busy => {
            Err(format!(
                "a node has the store at {} open: stop it first, or use `ankusa ctl secrets rewrap`",
                store.display()
            ))
        }
        done => done.map_err(|error| error.to_string()),
    }
}

/// Prints the report of a rewrap, and a warning for each place where old values remain. `as_json` replaces the summary.
pub(super) fn show(report: &Rewrapped, as_json: Option<impl Serialize>) -> ExitCode {
    let Rewrapped { dry_run, key, rewrapped, current, unreadable, preserved } = report;
    if *unreadable > 0 {
        print_error(format_args!(
            "warning: corrupt source rows were left as they are ({unreadable}); replace or delete the sources that \
             `ankusa ctl sources list` shows as unreadable, and run this again"
        ));
    }
    for directory in preserved {
        print_error(format_args!(
            "warning: {directory} preserves the store's files from before a power cut, with the old values; the node \
             does not use it, and you can remove it"
        ));
    }

    if let Some(report) = as_json {
        return print_result(&format!("{}\n", json!(report)));
    }
    let verb = if *dry_run { "would rewrap" } else { "rewrapped" };
    print_result(&format!("{verb}={rewrapped} current={current} key={key}\n"))
}
