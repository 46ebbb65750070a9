//! The commands that inspect and maintain the store of a running node: `stats`, `recount`, `dump`, `scrub` and `store reopen`.

use std::process::ExitCode;

use ankusa_actors::api::TenantPath;
use ankusa_actors::api::queue::{GetQueue, GetTenantQueue};
use ankusa_actors::api::store::{
    BeginScrub, DumpStore, GetScrub, RecountQuery, RecountStore, ReopenStore,
};

use super::super::EXIT_WRONG_COUNTERS;
use super::call::{ApiCall, JOB_TIMEOUT, LONG_TIMEOUT, stream};
use super::client::NodeClient;
use super::error::CtlError;
use super::render::OutputShape::{Facts, Rows};

pub(super) async fn stats(
    client: &NodeClient,
    tenant: Option<&str>,
    json: bool,
) -> Result<ExitCode, CtlError> {
    match tenant.map(TenantPath::new) {
        Some(tenant) => ApiCall::<GetTenantQueue>::at(&tenant).show(client, Facts, json).await,
        None => ApiCall::<GetQueue>::new().show(client, Facts, json).await,
    }
}

pub(super) async fn recount(
    client: &NodeClient,
    repair: bool,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let call = ApiCall::<RecountStore>::new().query(&RecountQuery { repair }).timeout(JOB_TIMEOUT);
    let result = call.fetch(client).await?;

    let printed = result.print(Rows("miscounts"), json);
    let is_right = result.counters.wrong_counters == 0 || result.counters.repaired;
    Ok(if is_right { printed } else { ExitCode::from(EXIT_WRONG_COUNTERS) })
}

pub(super) async fn dump(client: &NodeClient) -> Result<ExitCode, CtlError> {
    let response = ApiCall::<DumpStore>::new().send(client).await?;
    stream(response).await
}

pub(super) async fn scrub(
    client: &NodeClient,
    now: bool,
    json: bool,
) -> Result<ExitCode, CtlError> {
    if now {
        ApiCall::<BeginScrub>::new().show(client, Facts, json).await
    } else {
        ApiCall::<GetScrub>::new().show(client, Facts, json).await
    }
}

pub(super) async fn reopen(client: &NodeClient, json: bool) -> Result<ExitCode, CtlError> {
    ApiCall::<ReopenStore>::new().timeout(LONG_TIMEOUT).show(client, Facts, json).await
}
