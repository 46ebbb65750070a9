//! Admin routes that list, pause and resume destinations.

use ankusa_actors::api::destinations::{ListDestinations, PauseDestination, ResumeDestination};

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list).add(pause).add(resume)
}

async fn list(api: Api, _: ApiRequest<ListDestinations>) -> Handled<ListDestinations> {
    Ok(Reply::json(api.admin.destinations().await?))
}

async fn pause(api: Api, request: ApiRequest<PauseDestination>) -> Handled<PauseDestination> {
    Ok(Reply::json(api.admin.set_destination_paused(&request.path.name, true).await?))
}

async fn resume(api: Api, request: ApiRequest<ResumeDestination>) -> Handled<ResumeDestination> {
    Ok(Reply::json(api.admin.set_destination_paused(&request.path.name, false).await?))
}
