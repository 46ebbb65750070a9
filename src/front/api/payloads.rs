//! Admin routes that scan payloads: `GET /v1/export`, and `GET /v1/history` with a filter or a text.

use ankusa_actors::admin::FollowedPage;
use ankusa_actors::api::ApiError;
use ankusa_actors::api::history::{ExportHooks, ExportQuery, FollowReport};
use ankusa_actors::history::{FollowPosition, HistoryQuery, HookPlace, PayloadCursor, PayloadPage};
use ankusa_actors::model::filter::HookFilter;
use axum::http::HeaderValue;
use axum::http::header::CACHE_CONTROL;
use axum::http::request::Parts;
use serde_json::Value;

use super::lines::LineWriter;
use super::names::check_names;
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::scans;
use super::table::Table;
use crate::config::filter_of;

pub(super) const SCOPE: &str = "payloads:read";

pub(super) fn routes() -> Table<Api> {
    Table::new().add(export)
}

async fn export(api: Api, request: ApiRequest<ExportHooks>) -> Handled<ExportHooks> {
    let ApiRequest { query: export, head, now_ms, .. } = request;
    // An export also has each hook's headers and history.
    api.authorizer.admit(&head.uri, &head.headers, "hooks:read")?;

    let writer = LineWriter::new(&api, &head.headers, &export)?;
    let mut query = export.criteria.resolve(now_ms)?;
    query.archived_only = export.archived_only;
    if export.cursor.is_none() && export.after.is_none() {
        check_names(&api, &head.headers, export.criteria.names(), HookPlace::Archive).await?;
    }

    let scan = ScanRequest::new(query, export.criteria.filter.as_deref(), export.limit())?;
    let reply = if let Some(after) = &export.after {
        check_follow(&api, &export)?;
        let reply = move |FollowedPage { page, position, has_more }| {
            let follow = FollowReport { position: position.to_string(), has_more };
            Reply::of_body(writer.page(page, Some(follow)).into())
        };
        scan.oldest_first(&api, &head, after, reply).await?
    } else {
        let reply = move |page| Reply::of_body(writer.page(page, None).into());
        scan.newest_first(&api, &head, export.cursor.as_deref(), reply).await?
    };
    Ok(reply.header(CACHE_CONTROL, HeaderValue::from_static("no-store")))
}

fn check_follow(api: &Api, export: &ExportQuery) -> Result<(), ApiError> {
    if export.cursor.is_some() || export.archived_only {
        let field = if export.cursor.is_some() { "cursor" } else { "archived_only" };
        return Err(ApiError::invalid_because(field, "cannot be used with `after`"));
    }
    if api.admin.direct.is_some() {
        return Err(ApiError::invalid_because("after", "wal.type is none, so no hook is stored"));
    }
    Ok(())
}

/// Parses the text of a filter, which is YAML or JSON.
pub(super) fn read_filter(text: &str) -> Result<Value, ApiError> {
    filter_of(text).map_err(|why| ApiError::invalid_because("filter", why))
}

pub(super) fn parse_filter(text: Option<&str>) -> Result<Option<HookFilter>, ApiError> {
    let filter = text.map(read_filter).transpose()?;
    let filter = filter.as_ref().map(HookFilter::parse).transpose();
    filter.map_err(|why| ApiError::invalid_because("filter", why))
}

/// The parameters of one page of a scan.
pub(super) struct ScanRequest {
    query: HistoryQuery,
    filter: Option<HookFilter>,
    limit: usize,
}

impl ScanRequest {
    pub(super) fn new(
        query: HistoryQuery,
        filter: Option<&str>,
        limit: usize,
    ) -> Result<Self, ApiError> {
        Ok(Self { query, filter: parse_filter(filter)?, limit })
    }

    /// Scans the page at `cursor`.
    pub(super) async fn newest_first<T: Send + 'static>(
        self,
        api: &Api,
        head: &Parts,
        cursor: Option<&str>,
        render: impl FnOnce(PayloadPage) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let cursor = cursor.map(str::parse::<PayloadCursor>).transpose();
        let cursor = cursor.map_err(|why| ApiError::invalid_because("cursor", why))?;

        let Self { query, filter, limit } = self;
        let admin = api.admin.clone();
        let read = async move { admin.search_payloads(query, filter, cursor, limit).await };
        read_and_render(head, read, render).await
    }

    /// Scans one page of the hooks after a position.
    async fn oldest_first<T: Send + 'static>(
        self,
        api: &Api,
        head: &Parts,
        after: &str,
        render: impl FnOnce(FollowedPage) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let after = (after != "now").then(|| after.parse::<FollowPosition>()).transpose();
        let after = after.map_err(|why| ApiError::invalid_because("after", why))?;

        let Self { query, filter, limit } = self;
        let admin = api.admin.clone();
        let read = async move { admin.follow_payloads(query, filter, after, limit).await };
        read_and_render(head, read, render).await
    }
}

/// Reads a page with a permit, and renders it off the runtime.
pub(super) async fn read_and_render<P: Send + 'static, T: Send + 'static>(
    head: &Parts,
    read: impl Future<Output = Result<P, ApiError>> + Send + 'static,
    render: impl FnOnce(P) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let permit = scans::permit(head).await?;

    // A client that disconnects does not stop the work on other threads, so it must not release the permit either.
    let task = tokio::spawn(async move {
        let _permit = permit;
        let page = read.await?;
        let rendered = crate::priority::bulk().spawn_blocking(move || render(page)).await;
        rendered.map_err(ApiError::store_unavailable)
    });
    task.await.map_err(ApiError::store_unavailable)?
}
