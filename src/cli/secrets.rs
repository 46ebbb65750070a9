//! `ankusa secrets`: rewraps the secrets in a stopped node's store. For a running node, use `ankusa ctl secrets`.

use std::process::ExitCode;

use ankusa_actors::edge::source_store::{RewrapError, Rewrapped, rewrap_offline};
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::store::OfflineError;
use clap::Subcommand;
use serde::Serialize;
use serde_json::json;

use super::node_user::Opens;
use super::{ConfigFile, print_error, print_result, run_offline};
use crate::config::{Config, Needs, SourceStoreType};
use crate::host::HostEntropy;
use crate::node::boot::keys;
use crate::node::open::{Purpose, open, store_path};
use crate::offline::CommandError;
use crate::telemetry;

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
    match run_offline(rewrap(&config, *dry_run)) {
        Ok(report) => show(&report, json.then_some(&report)),
        Err(why) => {
            print_error(why);
            ExitCode::FAILURE
        }
    }
}

async fn rewrap(config: &Config, dry_run: bool) -> Result<Rewrapped, CommandError> {
    if config.source_store.kind == SourceStoreType::Redis {
        return Err(CommandError::SourcesInRedis);
    }
    let store = open(config, &store_path(config), Purpose::Maintain).await?;
    let keys = keys::load(&config.secrets).await?.keys.ok_or(RewrapError::NoKek)?;

    match rewrap_offline(&store, &keys, &HostEntropy, dry_run).await {
        Err(RewrapError::Offline(OfflineError::Open(error)))
            if error.class == FailureClass::Busy =>
        {
            Err(CommandError::of_engine(error, Some("ankusa ctl secrets rewrap")))
        }
        done => Ok(done?),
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
