//! Admin routes that erase hooks.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::erases::{
    EraseHooks, EraseMatches, EraseMatchesQuery, EraseResult, GetHookErase, HookErases,
    HooksToErase, ListHookErases,
};
use ankusa_actors::history::HookPlace;
use ankusa_actors::model::ids::HookId;
use axum::http::StatusCode;

use super::names::check_names;
use super::payloads::{self, parse_filter, read_and_render};
use super::reply::{Handled, Reply};
use super::request::{ApiRequest, read_body_up_to};
use super::router::Api;
use super::table::Table;

/// It fits the most ids of an erase, each on an indented line.
const MAX_BODY_BYTES: usize = 512 << 10;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(by_ids).add(by_search).add(list).add(show)
}

const fn status_of(result: &EraseResult) -> StatusCode {
    if result.erase.is_some() { StatusCode::ACCEPTED } else { StatusCode::OK }
}

async fn by_ids(api: Api, request: ApiRequest<EraseHooks>) -> Handled<EraseHooks> {
    let body = read_body_up_to(request.body, MAX_BODY_BYTES).await?;
    let HooksToErase { ids } = serde_json::from_slice(&body)
        .map_err(|error| ApiError::invalid_because("body", error.to_string()))?;
    let parse = |(at, id): (usize, &String)| {
        let invalid =
            || ApiError::invalid_because("ids", format!("element {at} is not a complete hook id"));
        HookId::parse_typed(id).ok_or_else(invalid)
    };
    let ids = ids.iter().enumerate().map(parse).collect::<Result<_, _>>()?;

    let result = api.admin.erase_hooks(ids, request.query.dry_run).await?;
    let status = status_of(&result);
    Ok(Reply::json(result).status(status))
}

async fn by_search(api: Api, request: ApiRequest<EraseMatches>) -> Handled<EraseMatches> {
    let ApiRequest { query: EraseMatchesQuery { criteria, dry_run }, head, now_ms, .. } = request;
    // The result shows which hooks match.
    api.authorizer.admit(&head.uri, &head.headers, "history:read")?;
    if criteria.reads_payloads() {
        api.authorizer.admit(&head.uri, &head.headers, payloads::SCOPE)?;
    }

    let query = criteria.resolve(now_ms)?;
    let filter = parse_filter(criteria.filter.as_deref())?;
    check_names(&api, &head.headers, criteria.names(), HookPlace::Archive).await?;

    let erase = async move { api.admin.erase_matches(query, filter, dry_run).await };
    let reply = |result| {
        let status = status_of(&result);
        Reply::json(result).status(status)
    };
    read_and_render(&head, erase, reply).await
}

async fn list(api: Api, _: ApiRequest<ListHookErases>) -> Handled<ListHookErases> {
    Ok(Reply::json(HookErases { erases: api.admin.hook_erases().await? }))
}

async fn show(api: Api, request: ApiRequest<GetHookErase>) -> Handled<GetHookErase> {
    Ok(Reply::json(api.admin.hook_erase(&request.path.id)?))
}
