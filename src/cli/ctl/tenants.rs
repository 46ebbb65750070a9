//! `ankusa ctl tenants`.

use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::client::NodeClient;
use super::erase::{self, EraseArgs};
use super::error::CtlError;
use super::render::OutputShape;
use super::untyped::{PageArgs, UntypedCall, with_query};

#[derive(Debug, Args)]
pub(super) struct TenantsArgs {
    #[command(flatten)]
    page: PageArgs,
    #[command(subcommand)]
    verb: Option<TenantsVerb>,
}

#[derive(Debug, Subcommand)]
enum TenantsVerb {
    /// List the queue counters of each tenant. The default
    List(PageArgs),
    /// Permanently delete a tenant's sources, routes, rate limit, hooks and dedupe keys from this node, and block access
    /// to its archived hooks. Cannot be cancelled
    Erase(EraseArgs),
    /// Show the progress or the time of a tenant's erase
    EraseStatus {
        /// The tenant
        tenant: String,
    },
}

pub(super) async fn run(
    client: &NodeClient,
    args: &TenantsArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let list = |PageArgs { limit, cursor }: &PageArgs| {
        let query = [("limit", Some(limit.to_string())), ("cursor", cursor.clone())];
        UntypedCall::get(with_query("/v1/queue/tenants", query)).shape(OutputShape::Rows("tenants"))
    };
    let call = match &args.verb {
        None => list(&args.page),
        Some(TenantsVerb::List(page)) => list(page),
        Some(TenantsVerb::Erase(args)) => return erase::run(client, args, json).await,
        Some(TenantsVerb::EraseStatus { tenant }) => {
            return erase::show_status(client, tenant, json).await;
        }
    };
    Ok(call.show(client, json).await?)
}
