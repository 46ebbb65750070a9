//! Admin routes that list and delete quarantined hooks.

use ankusa_actors::api::Paging;
use ankusa_actors::api::bulk::delete_limit;
use ankusa_actors::api::quarantine::{
    ListQuarantine, PurgeQuarantine, QuarantinePurgeQuery, QuarantineQuery,
};
use ankusa_actors::edge::QuarantinePurgeOptions;
use ankusa_actors::history::HookPlace;

use super::bulk::names_of;
use super::names::check_names;
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list).add(purge)
}

async fn list(api: Api, request: ApiRequest<ListQuarantine>) -> Handled<ListQuarantine> {
    let head = &request.head;
    let QuarantineQuery { filter, key, limit } = request.query;
    let selection = filter.selection(request.now_ms)?;
    let limit = Paging { limit, cursor: None }.limit();
    check_names(&api, &head.headers, names_of(&selection), HookPlace::Quarantine).await?;

    // An event id can come from the body, so showing or searching it needs a second scope.
    let admit = |scope| api.authorizer.admit(&head.uri, &head.headers, scope);
    Ok(Reply::json(match admit("history:read") {
        Ok(_) => {
            api.admin.search_quarantine(&selection, key, limit, admit("hooks:read").is_ok()).await?
        }
        Err(_) if key.is_none() => api.admin.quarantine(&selection, limit).await?,
        Err(error) => return Err(error),
    }))
}

async fn purge(api: Api, request: ApiRequest<PurgeQuarantine>) -> Handled<PurgeQuarantine> {
    let QuarantinePurgeQuery { filter, id, limit, step } = request.query;
    let mut step =
        step.step(filter.selection(request.now_ms)?, QuarantinePurgeOptions::default())?;
    step.selection.ids.extend(id);
    step.limit = delete_limit(limit);

    if step.cursor.is_none() {
        let names = names_of(&step.selection);
        check_names(&api, &request.head.headers, names, HookPlace::Quarantine).await?;
    }
    Ok(Reply::json(api.admin.purge_quarantine(step).await?))
}
