//! Admin routes for catch-up.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::catch_up::{CatchUpList, ListCatchUp, RunCatchUp, RunCatchUpQuery};
use ankusa_actors::catch_up::RunOptions;

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list).add(run)
}

async fn list(api: Api, request: ApiRequest<ListCatchUp>) -> Handled<ListCatchUp> {
    let mut sources = api.admin.catch_up_status().to_vec();
    if let Some(id) = request.query.source_id {
        sources.retain(|status| status.source_id == id);
    }
    Ok(Reply::json(CatchUpList { sources }))
}

async fn run(api: Api, request: ApiRequest<RunCatchUp>) -> Handled<RunCatchUp> {
    let RunCatchUpQuery { source_id, since, include_accepted, dry_run } = request.query;
    if include_accepted && since.is_none() {
        return Err(ApiError::invalid_because("since", "is required with include_accepted"));
    }

    let mut options = RunOptions::default();
    options.since_ms = since.map(|since| since.resolve("since", request.now_ms)).transpose()?;
    options.includes_accepted = include_accepted;
    options.is_dry_run = dry_run;
    Ok(Reply::json(api.admin.catch_up(&source_id, options).await?))
}
