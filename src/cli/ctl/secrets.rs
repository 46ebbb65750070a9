//! `ankusa ctl secrets`.

use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::sources::{RewrapQuery, RewrapSecrets};
use clap::Subcommand;

use super::super::secrets::show;
use super::call::ApiCall;
use super::client::NodeClient;
use super::error::CtlError;

/// The timeout for a rewrap, which flushes the store and may have to wait for a backup.
const REWRAP_TIMEOUT: Duration = Duration::from_secs(900);

#[derive(Debug, Subcommand)]
pub(super) enum SecretsVerb {
    /// Encrypt the secrets of every runtime source with the current key, and compact the old values out of the store's
    /// files. Safe to rerun after an interruption
    Rewrap {
        /// Only count the sources that would change
        #[arg(long)]
        dry_run: bool,
    },
}

pub(super) async fn run(
    client: &NodeClient,
    verb: &SecretsVerb,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let SecretsVerb::Rewrap { dry_run } = *verb;
    let call = ApiCall::<RewrapSecrets>::new().query(&RewrapQuery { dry_run });
    let report = call.timeout(REWRAP_TIMEOUT).fetch(client).await?;
    Ok(show(&report, json.then_some(&report)))
}
