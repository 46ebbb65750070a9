//! Admin routes that list, replay and delete dead letters.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::bulk::delete_limit;
use ankusa_actors::api::dead_letters::{
    DeadLettersQuery, DlqPurgeQuery, DlqReplayQuery, ListDeadLetters, PurgeDeadLetters,
    ReplayDeadLetters,
};
use ankusa_actors::dispatch::ReplayOptions;
use ankusa_actors::history::{HookPlace, SelectedNames};
use ankusa_actors::upkeep::DlqPurgeOptions;

use super::bulk::names_of;
use super::names::check_names;
use super::replays::is_by_hand;
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list).add(replay).add(purge)
}

async fn list(api: Api, request: ApiRequest<ListDeadLetters>) -> Handled<ListDeadLetters> {
    let DeadLettersQuery { filter, page } = request.query;
    let selection = filter.selection(request.now_ms)?;
    let cursor = page.cursor()?;

    if cursor.is_none() {
        check_names(&api, &request.head.headers, names_of(&selection), HookPlace::Queue).await?;
    }
    Ok(Reply::json(api.admin.dlq(&selection, cursor, page.limit()).await?))
}

async fn replay(api: Api, request: ApiRequest<ReplayDeadLetters>) -> Handled<ReplayDeadLetters> {
    let headers = &request.head.headers;
    let DlqReplayQuery { filter, to_sink, id, step } = request.query;
    let mut selection = filter.selection(request.now_ms)?;
    selection.ids.extend(id.map(|id| id.to_string()));

    let options =
        ReplayOptions { to_sink, is_one_of_many: !is_by_hand(headers), moves_unrouted: false };
    let step = step.step(selection, options)?;
    if step.cursor.is_none() {
        let names =
            SelectedNames { to_sink: step.options.to_sink.as_deref(), ..names_of(&step.selection) };
        check_names(&api, headers, names, HookPlace::Queue).await?;
    }
    Ok(Reply::json(api.admin.replay(step).await?))
}

async fn purge(api: Api, request: ApiRequest<PurgeDeadLetters>) -> Handled<PurgeDeadLetters> {
    let DlqPurgeQuery { mut filter, tenant, id, limit, step } = request.query;
    if let Some(tenant) = tenant
        && filter.tenant_id.replace(tenant).is_some()
    {
        return Err(ApiError::invalid("tenant"));
    }

    let mut selection = filter.selection(request.now_ms)?;
    selection.ids.extend(id.map(|id| id.to_string()));

    let mut step = step.step(selection, DlqPurgeOptions::default())?;
    step.limit = delete_limit(limit);
    if step.cursor.is_none() {
        check_names(&api, &request.head.headers, names_of(&step.selection), HookPlace::Queue)
            .await?;
    }
    Ok(Reply::json(api.admin.purge_dlq(step).await?))
}
