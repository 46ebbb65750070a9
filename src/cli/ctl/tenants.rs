//! `ankusa ctl tenants`.

use std::process::ExitCode;

use ankusa_actors::api::queue::ListTenants;
use clap::{Args, Subcommand};

use super::call::{ApiCall, PageArgs};
use super::client::NodeClient;
use super::erase::{self, EraseArgs};
use super::error::CtlError;
use super::render::OutputShape;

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
    match &args.verb {
        None => list(client, &args.page, json).await,
        Some(TenantsVerb::List(page)) => list(client, page, json).await,
        Some(TenantsVerb::Erase(args)) => erase::run(client, args, json).await,
        Some(TenantsVerb::EraseStatus { tenant }) => erase::show_status(client, tenant, json).await,
    }
}

async fn list(client: &NodeClient, page: &PageArgs, json: bool) -> Result<ExitCode, CtlError> {
    let call = ApiCall::<ListTenants>::new().query(&page.paging());
    call.show(client, OutputShape::Rows("tenants"), json).await
}
