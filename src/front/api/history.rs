//! Admin routes that search history.

use ankusa_actors::history::HookPlace;
use ankusa_actors::history::{HistoryQuery, Outcome, parse_statuses};
use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::request::Parts;
use serde_json::{Value, json};

use super::names;
use super::payloads::{self, ScanRequest};
use super::query::{Fields, InvalidFilter, tenant_name};
use super::refusal::Refusal;
use super::router::{Api, failed};
use super::table::{GET, Table};

/// Default and maximum number of hooks in a page.
const LIMIT: usize = 100;
const MAX_LIMIT: usize = 1_000;

pub(super) const PARAMETERS: &[&str] = &[
    "since",
    "until",
    "source_id",
    "tenant_id",
    "event_type",
    "key",
    "outcome",
    "sink",
    "status",
    "text",
    "filter",
    "limit",
    "cursor",
];

pub(super) type Answer = Result<Json<Value>, Refusal>;

pub(super) fn routes() -> Table<Api> {
    Table::new().row(GET, "/v1/history", search, "history:read", &[200, 400, 409, 503]).row(
        GET,
        "/v1/history/values",
        values,
        "history:read",
        &[200, 400, 409, 503],
    )
}

/// Reads all of [`PARAMETERS`] but `filter`, `limit` and `cursor`.
pub(super) fn read_query(fields: &Fields) -> Result<HistoryQuery, InvalidFilter> {
    // An empty value, such as an unset shell variable, would report that a hook did not arrive.
    let text = |name: &str| match fields.text(name) {
        Some(text) if text.trim().is_empty() => {
            Err(InvalidFilter::of(name).because("must not be empty"))
        }
        text => Ok(text.map(str::to_owned)),
    };
    let outcome = |text: &str| {
        Outcome::parse(text).ok_or_else(|| {
            let all = Outcome::ALL.map(Outcome::as_str).join(", ");
            InvalidFilter::of("outcome").because(format!("must be one of {all}"))
        })
    };
    let statuses =
        |text| parse_statuses(text).map_err(|why| InvalidFilter::of("status").because(why));

    let mut query = HistoryQuery::default();
    (query.since_ms, query.until_ms) = fields.time_range()?;
    query.source_id = text("source_id")?;
    query.tenant_id = fields.parsed("tenant_id", tenant_name)?;
    query.event_type = text("event_type")?;
    query.key = text("key")?;
    query.outcome = fields.text("outcome").map(outcome).transpose()?;
    query.sink = text("sink")?;
    query.statuses = fields.text("status").map(statuses).transpose()?;
    query.text = text("text")?;
    Ok(query)
}

async fn search(State(api): State<Api>, parts: Parts) -> Answer {
    let searched_at = api.admin.ingest.clock.now_ms();
    let Json(mut page) = read_page(&api, &parts).await?;
    page["searched_at"] = json!(searched_at);
    Ok(Json(page))
}

async fn read_page(api: &Api, parts: &Parts) -> Answer {
    let fields = Fields::read(parts.uri.query(), &[PARAMETERS, &["inherited_only"][..]].concat())?;
    let mut query = read_query(&fields)?;
    query.inherited_only = fields.flag("inherited_only")?;
    let limit = fields.limit(LIMIT, MAX_LIMIT)?.max(1);

    // A filter or a text is matched against the payloads, which history does not have.
    let reads_payloads = fields.text("filter").is_some() || query.text.is_some();
    if reads_payloads {
        api.authorizer.admit(&parts.uri, &parts.headers, payloads::SCOPE)?;
    } else {
        must_keep_history(api)?;
    }

    // Only the archive has the hooks of a peer that is gone. The response reveals no more of them than history would.
    let is_scan = reads_payloads || query.inherited_only;
    let place = if is_scan { HookPlace::Archive } else { HookPlace::History };
    names::check_query(api, &parts.headers, &fields, place).await?;
    if is_scan {
        return payloads::search(api, ScanRequest::new(query, &fields, limit)).await;
    }

    let cursor = fields.read_as("cursor")?;
    let page = api.admin.history(query, cursor, limit).await.map_err(failed)?;
    Ok(Json(json!(page)))
}

async fn values(State(api): State<Api>, RawQuery(query): RawQuery) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    must_keep_history(&api)?;
    Ok(Json(api.admin.history_values().await.map_err(failed)?))
}

pub(super) fn must_keep_history(api: &Api) -> Result<(), ankusa_actors::api::ApiError> {
    if api.admin.keeps_history() {
        return Ok(());
    }
    let message = if api.admin.direct.is_some() {
        "wal.type is none, so no hook is stored"
    } else {
        "add `history: true` to the configuration and restart the node; only later hooks are recorded"
    };
    Err(ankusa_actors::api::ApiError::HistoryDisabled { message: message.to_owned() })
}
