//! `ankusa ctl secrets`.

use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use serde_json::Value;

use super::super::secrets::show;
use super::client::NodeClient;
use super::untyped::{UntypedCall, with_query};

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
) -> Result<ExitCode, String> {
    let SecretsVerb::Rewrap { dry_run } = verb;
    let target = with_query("/v1/secrets/rewrap", [("dry_run", Some(dry_run.to_string()))]);
    let report = UntypedCall::post(target).timeout(REWRAP_TIMEOUT).object(client).await?;
    Ok(show(&Value::Object(report), json))
}
