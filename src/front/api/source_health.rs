//! The admin route for the health of sources.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::source_health::{ListSourceHealth, SourceHealthList, SourceHealthQuery};
use ankusa_actors::health::Probe;
use ankusa_actors::sources::Found;

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list)
}

/// Lists the most serious states first, so that the limit hides only healthier sources.
async fn list(api: Api, request: ApiRequest<ListSourceHealth>) -> Handled<ListSourceHealth> {
    let limit = request.query.limit();
    let SourceHealthQuery { source_id: id, tenant_id: tenant, .. } = request.query;

    let set = api.admin.sources()?;
    let health = api.admin.check(Probe::Skip).await;

    // A request for one source also gets its missing hooks. They remain after the source is removed.
    let mut missing_hooks = Vec::new();
    if let Some(id) = &id {
        // An event id can come from the body.
        let shows_ids = api.authorizer.check(&request.head.headers, "history:read").is_ok();
        missing_hooks = health.owed(id, shows_ids);
        if missing_hooks.is_empty() && matches!(set.find(id), Found::Unknown) {
            return Err(ApiError::SourceNotFound { message: None });
        }
    }

    let mut sources = health.sources;
    sources.retain(|source| {
        id.as_ref().is_none_or(|id| *id == source.source_id)
            && tenant.as_ref().is_none_or(|tenant| tenant.0 == source.tenant_id)
    });
    let rejections = match sources.first() {
        Some(source) if id.is_some() => Some(source.rejections()),
        // The source was removed, and only its missing hooks remain.
        None if tenant.is_none() && !missing_hooks.is_empty() => Some(Vec::new()),
        Some(_) | None => None,
    };

    let total = sources.len();
    sources.sort_by_key(|health| health.state);
    sources.truncate(limit);

    let owed = rejections.is_some().then_some(missing_hooks);
    Ok(Reply::json(SourceHealthList { sources, total, rejections, owed }))
}
