//! Admin routes that scan payloads: `GET /v1/export`, and `GET /v1/history` with a filter or a text.

use ankusa_actors::admin::{Admin, FollowedPage};
use ankusa_actors::api::ApiError;
use ankusa_actors::history::HookPlace;
use ankusa_actors::history::{FollowPosition, HistoryQuery, PayloadCursor, PayloadPage};
use ankusa_actors::model::filter::HookFilter;
use axum::Json;
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::task::JoinError;

use super::history::{PARAMETERS, read_query};
use super::lines::{LineEditor, LineOptions};
use super::names;
use super::query::{Fields, InvalidFilter};
use super::refusal::Refusal;
use super::router::{Api, failed, unavailable};
use super::table::{GET, Table};
use crate::config::filter_of;

pub(super) const SCOPE: &str = "payloads:read";

/// The permits for scans, shared by the admin port and the control socket. Each scan can occupy a core and 64 MiB.
static SCANS: Semaphore = Semaphore::const_new(2);

/// Default and maximum number of hooks in a page of an export.
const LIMIT: usize = 100;
const MAX_LIMIT: usize = 50_000;

pub(super) fn routes() -> Table<Api> {
    Table::new().row(GET, "/v1/export", export, SCOPE, &[200, 400, 503])
}

/// The parameters of one page of a scan.
pub(super) struct ScanRequest<'a> {
    query: HistoryQuery,
    /// The filter and the cursor are not parsed yet.
    filter: Option<&'a str>,
    cursor: Option<&'a str>,
    limit: usize,
}

impl<'a> ScanRequest<'a> {
    pub(super) fn new(query: HistoryQuery, fields: &'a Fields, limit: usize) -> Self {
        Self { query, filter: fields.text("filter"), cursor: fields.text("cursor"), limit }
    }
}

/// Handles a `GET /v1/history` that needs a scan.
pub(super) async fn search(api: &Api, request: ScanRequest<'_>) -> Result<Json<Value>, Refusal> {
    let render = |page: PayloadPage| {
        let mut response = progress(&page);
        response["hooks"] = page.hooks.iter().map(|(entry, _)| json!(entry)).collect();
        Json(response)
    };
    scan(api, request, render).await
}

async fn export(State(api): State<Api>, parts: Parts) -> Result<Response, Refusal> {
    // An export also has each hook's headers and history.
    api.authorizer.admit(&parts.uri, &parts.headers, "hooks:read")?;

    let names =
        [PARAMETERS, &["archived_only", "as_provider", "redact", "with_credentials", "after"][..]]
            .concat();
    let fields = Fields::read(parts.uri.query(), &names)?;
    let options = LineOptions::read(&api, &parts.headers, &fields)?;
    let mut query = read_query(&fields)?;
    let limit = fields.limit(LIMIT, MAX_LIMIT)?;
    query.archived_only = fields.flag("archived_only")?;
    names::check_query(&api, &parts.headers, &fields, HookPlace::Archive).await?;

    let admin = api.admin.clone();
    let editor = LineEditor::new(&api, options);
    let request = ScanRequest::new(query, &fields, limit);
    let body = if let Some(after) = fields.text("after") {
        let render = move |FollowedPage { page, position, has_more }| {
            let added = json!({"position": position.to_string(), "has_more": has_more});
            render_export(&admin, editor, page, &added)
        };
        follow(&api, request, after, render).await?
    } else {
        scan(&api, request, move |page| render_export(&admin, editor, page, &json!({}))).await?
    };

    let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")];
    Ok((headers, body).into_response())
}

/// Writes the JSON text one hook at a time: a tree of the entire page would be many times its size.
/// `added` is an object with further members.
fn render_export(
    admin: &Admin,
    mut editor: LineEditor,
    mut page: PayloadPage,
    added: &Value,
) -> String {
    let mut body = String::from(r#"{"hooks":["#);
    for (index, (entry, hook)) in page.hooks.iter().enumerate() {
        if index > 0 {
            body.push(',');
        }
        let mut line = admin.export_hook(entry, hook);
        editor.edit(&mut line, hook);
        body += &line.to_string();
    }
    page.warnings.extend(editor.warnings);

    // The other members continue the same object.
    let mut members = progress(&page);
    for (name, value) in added.as_object().into_iter().flatten() {
        members[name] = value.clone();
    }
    body + "]," + members.to_string().trim_start_matches('{')
}

/// Returns the members of a response other than `hooks`.
fn progress(page: &PayloadPage) -> Value {
    let mut members = json!({
        "next_cursor": page.next_cursor.as_ref().map(ToString::to_string),
        "unreadable": page.unreadable,
        "missing": page.missing,
        "discarding_sources": page.discarding_sources,
        "oldest_at": null,
        "undecided": page.undecided,
        "without_history": {
            "missing": page.history_missing,
            "expired": page.history_expired,
            "retained_since": page.history_since,
        },
        "warnings": page.warnings,
        "scanned_bytes": page.scanned_bytes,
    });
    if let Some(nodes) = &page.fleet {
        members["fleet"] = json!(nodes);
    }
    members
}

/// Parses the text of a filter, which is YAML or JSON.
pub(super) fn read_filter(text: &str) -> Result<Value, InvalidFilter> {
    filter_of(text).map_err(|why| InvalidFilter::of("filter").because(why))
}

fn parse_filter(text: &str) -> Result<HookFilter, InvalidFilter> {
    HookFilter::parse(&read_filter(text)?)
        .map_err(|why| InvalidFilter::of("filter").because(why.to_string()))
}

/// Scans one page, newest first.
async fn scan<T: Send + 'static>(
    api: &Api,
    ScanRequest { query, filter, cursor, limit }: ScanRequest<'_>,
    render: impl FnOnce(PayloadPage) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let filter = filter.map(parse_filter).transpose()?;
    let cursor = cursor.map(str::parse::<PayloadCursor>).transpose();
    let cursor = cursor.map_err(|why| InvalidFilter::of("cursor").because(why))?;

    let admin = api.admin.clone();
    let read = async move { admin.search_payloads(query, filter, cursor, limit).await };
    read_and_render(read, render).await
}

/// Scans one page of the hooks after a position, oldest first.
async fn follow(
    api: &Api,
    ScanRequest { query, filter, cursor, limit }: ScanRequest<'_>,
    after: &str,
    render: impl FnOnce(FollowedPage) -> String + Send + 'static,
) -> Result<String, Refusal> {
    if cursor.is_some() || query.archived_only {
        let field = if cursor.is_some() { "cursor" } else { "archived_only" };
        return Err(InvalidFilter::of(field).because("cannot be used with `after`").into());
    }
    if api.admin.direct.is_some() {
        return Err(InvalidFilter::of("after")
            .because("wal.type is none, so no hook is stored")
            .into());
    }

    let filter = filter.map(parse_filter).transpose()?;
    let after = (after != "now").then(|| after.parse::<FollowPosition>()).transpose();
    let after = after.map_err(|why| InvalidFilter::of("after").because(why))?;

    let admin = api.admin.clone();
    let read = async move { admin.follow_payloads(query, filter, after, limit).await };
    read_and_render(read, render).await
}

/// Reads a page with a permit, and renders it off the runtime.
async fn read_and_render<P: Send + 'static, T: Send + 'static>(
    read: impl Future<Output = Result<P, ApiError>> + Send + 'static,
    render: impl FnOnce(P) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let Ok(permit) = SCANS.try_acquire() else {
        let message = "two searches in payloads or exports are running; retry in a moment";
        return Err(unavailable(&json!({"error": "too_many_scans", "message": message})).into());
    };

    // A client that disconnects does not stop the work on other threads, so it must not release the permit either.
    let task = tokio::spawn(async move {
        let _permit = permit;
        let page = read.await?;
        crate::priority::bulk().spawn_blocking(move || render(page)).await.map_err(task_failed)
    });

    match task.await.unwrap_or_else(|error| Err(task_failed(error))) {
        Ok(rendered) => Ok(rendered),
        Err(ApiError::InvalidFilter { field, .. }) => {
            let message = "the store was restored during the search; search again without a cursor";
            Err(InvalidFilter::of(field).because(message).into())
        }
        Err(error) => Err(failed(error).into()),
    }
}

fn task_failed(error: JoinError) -> ApiError {
    ApiError::store_unavailable(error)
}
