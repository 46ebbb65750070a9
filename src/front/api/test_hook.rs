//! The route that signs a test hook for `ankusa send`. It is served on the control socket only, because the result is a
//! valid hook, and contains the token of a source that verifies one.

use ankusa_actors::model::audit::Entry;
use ankusa_actors::model::ids::DEFAULT_TENANT;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::sources::SourceSet;
use axum::Json;
use axum::extract::{DefaultBodyLimit, RawQuery, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use bytes::Bytes;
use serde_json::json;

use super::caller::acting;
use super::query::{Fields, InvalidFilter};
use super::refusal::Refusal;
use super::router::{Control, failed};
use super::table::{POST, Table};
use crate::config::Config;
use crate::sources::test_request::{Sample, TestRequest};

/// The number of sources that an error lists.
const MAX_LISTED: usize = 20;

pub(super) fn control_routes() -> Table<Control> {
    let sign = acting(sign).layer(DefaultBodyLimit::max(8 * Sample::MAX_BYTES));
    Table::new().local_row(POST, "/v1/test-hook", sign, &[200, 400, 404, 409, 413, 503])
}

async fn sign(
    State(control): State<Control>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Json<TestRequest>, Refusal> {
    let fields = Fields::read(query.as_deref(), &["source", "key", "tenant", "sample"])?;
    let sample =
        if body.is_empty() { Ok(Sample::default()) } else { serde_json::from_slice(&body) };
    let sample = sample.map_err(|_| InvalidFilter::of("sample"))?;
    let source = fields.text("source").ok_or_else(|| InvalidFilter::of("source"))?;
    let key = fields.text("key").ok_or_else(|| InvalidFilter::of("key"))?;
    let tenant = fields.text("tenant");

    let config = control.api.sources.config.now();
    let set = control.api.admin.sources().map_err(|error| Refusal::from(failed(error)))?;
    let (id, spec) = find_source(&config, &set, source, tenant)?;

    let request = TestRequest::new(&config.http, id, spec, tenant, key, &sample);
    let request = request.map_err(|message| cannot_sign(&message))?.with_public_host(&config, spec);

    control.api.admin.audit.record(Entry::new("source.test_hook", id)).await;
    Ok(Json(request))
}

/// Returns the id and the definition of `source`: a configured source, or a stored one as `tenant.name` or as a name of `tenant`.
fn find_source<'a>(
    config: &'a Config,
    set: &'a SourceSet,
    source: &'a str,
    tenant: Option<&str>,
) -> Result<(&'a str, &'a SourceSpec), Refusal> {
    if let Some(spec) = config.sources.get(source) {
        return Ok((source, spec));
    }

    let (owner, name) =
        source.split_once('.').unwrap_or((tenant.unwrap_or(DEFAULT_TENANT), source));
    if let Some(name) = SourceName::new(owner, name) {
        if let Some(stored) = set.stored.get(&name) {
            return Ok((&stored.source.id, &stored.spec));
        }
        if let Some(reason) = set.unreadable.get(&name) {
            return Err(cannot_sign(&format!("the node cannot read it: {reason}")));
        }
    }

    let mut known: Vec<&str> =
        set.sources.iter().take(MAX_LISTED).map(|source| source.id.as_str()).collect();
    if set.sources.len() > MAX_LISTED {
        known.push("...");
    }
    let message = format!("the node has no such source; it has: [{}]", known.join(", "));
    let body = json!({"error": "source_not_found", "message": message});
    Err(Refusal::new(StatusCode::NOT_FOUND, &body))
}

fn cannot_sign(message: &str) -> Refusal {
    Refusal::new(StatusCode::CONFLICT, &json!({"error": "cannot_sign", "message": message}))
}
