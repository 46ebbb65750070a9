//! Admin routes that search and count history.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::history::{GetHistoryValues, HistoryPage, SearchHistory, SearchQuery};
use ankusa_actors::api::history_traffic::GetHistoryTraffic;
use ankusa_actors::history::HookPlace;

use super::names::check_names;
use super::payloads::{self, ScanRequest};
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::scans;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(search).add(values).add(traffic)
}

async fn search(api: Api, request: ApiRequest<SearchHistory>) -> Handled<SearchHistory> {
    let searched_at = api.admin.ingest.clock.now_ms();
    let ApiRequest { query: SearchQuery { criteria, inherited_only, page }, head, now_ms, .. } =
        request;
    let mut query = criteria.resolve(now_ms)?;
    query.inherited_only = inherited_only;
    let limit = page.limit().max(1);

    if criteria.reads_payloads() {
        api.authorizer.admit(&head.uri, &head.headers, payloads::SCOPE)?;
    } else {
        must_keep_history(&api)?;
    }

    // Only the archive has the hooks of a peer that is gone. The response reveals no more of them than history would.
    let is_scan = criteria.reads_payloads() || inherited_only;
    if page.cursor.is_none() {
        let place = if is_scan { HookPlace::Archive } else { HookPlace::History };
        check_names(&api, &head.headers, criteria.names(), place).await?;
    }

    if is_scan {
        let scan = ScanRequest::new(query, criteria.filter.as_deref(), limit)?;
        let reply = move |found| Reply::json(HistoryPage::of_scan(found, searched_at));
        return scan.newest_first(&api, &head, page.cursor.as_deref(), reply).await;
    }
    let found = api.admin.history(query, page.cursor()?, limit).await?;
    Ok(Reply::json(HistoryPage::of_history(found, searched_at)))
}

async fn values(api: Api, _: ApiRequest<GetHistoryValues>) -> Handled<GetHistoryValues> {
    must_keep_history(&api)?;
    Ok(Reply::json(api.admin.history_values().await?))
}

async fn traffic(api: Api, request: ApiRequest<GetHistoryTraffic>) -> Handled<GetHistoryTraffic> {
    let ApiRequest { query, head, now_ms, .. } = request;
    must_keep_history(&api)?;
    check_names(&api, &head.headers, query.criteria.names(), HookPlace::History).await?;

    let _permit = scans::permit(&head).await?;
    let counted = api.admin.history_traffic(&query, now_ms).await?;
    let reply = crate::priority::bulk().spawn_blocking(move || Reply::json(counted));
    reply.await.map_err(ApiError::store_unavailable)
}

pub(super) fn must_keep_history(api: &Api) -> Result<(), ApiError> {
    if api.admin.keeps_history() {
        return Ok(());
    }
    let message = if api.admin.direct.is_some() {
        "wal.type is none, so no hook is stored"
    } else {
        "add `history: true` to the configuration and restart the node; only later hooks are recorded"
    };
    Err(ApiError::HistoryDisabled { message: message.to_owned() })
}
