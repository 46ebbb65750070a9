//! The admin route that tries a source's filters and templates on a stored hook. It changes nothing.

use std::panic::resume_unwind;

use ankusa_actors::model::envelope::Envelope;
use axum::Json;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, State};
use axum::http::HeaderMap;
use serde_json::{Map, Value, json};
use tokio::task::spawn_blocking;

use super::archive;
use super::lines::CREDENTIALS_SCOPE;
use super::refusal::Refusal;
use super::router::Api;
use super::sources::{not_a_source, read_object, spec_of};
use super::table::{POST, Table};
use crate::config::{ConfigErrors, keep_secrets};
use crate::sources::preview::with_previews;

pub(super) fn routes() -> Table<Api> {
    let statuses = [200, 400, 404, 410, 413, 500, 502, 503];
    // The reason for a failed test quotes the payload.
    Table::new().row(POST, "/v1/hooks/{id}/try-filters", try_filters, "payloads:read", &statuses)
}

async fn try_filters(
    State(api): State<Api>,
    id: Result<Path<String>, PathRejection>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, Refusal> {
    let source = read_object(body).await?;
    let hook = archive::find(&api, id, query).await?.envelope;

    // A template or a failed test can quote any part of the hook.
    let sources = api.admin.sources.table().now();
    let secrets = sources.secrets_of(&hook.source_id);
    let hook = match api.authorizer.check(&headers, CREDENTIALS_SCOPE) {
        Ok(()) => secrets.as_stored(&hook).into_owned(),
        Err(_) => secrets.masked(&hook).hook,
    };

    // Parsing a large body would delay the other tasks of this thread.
    let tried = spawn_blocking(move || try_on_hook(&api, source, &hook)).await;
    let tried = tried.unwrap_or_else(|error| resume_unwind(error.into_panic()));
    tried.map(Json).map_err(|errors| not_a_source(&errors).into())
}

/// Tries the submitted `source` on `hook`, and returns the body of the response. Blocks.
fn try_on_hook(
    api: &Api,
    source: Map<String, Value>,
    hook: &Envelope,
) -> Result<Value, ConfigErrors> {
    let (source, _added) = api.sources.rules.with_defaults(&hook.source_id, source)?;
    let unredacted = with_secrets(api, source.clone(), &hook.source_id);
    let fitted = api.admin.sources.table().fitted(&hook.source_id);
    let (trial, mut warnings) = api.sources.rules.try_filters(source, hook, &fitted)?;
    let sinks = with_previews(&trial, &unredacted, hook, &mut warnings);

    Ok(json!({
        "id": hook.id.as_str(),
        "source_id": hook.source_id,
        "event_type": trial.event_type,
        "sinks": sinks,
        "unmatched": trial.unmatched,
        "warnings": warnings,
    }))
}

/// Restores the redacted values that a replacement of the hook's source would keep, so that its header templates are tried.
fn with_secrets(api: &Api, mut source: Map<String, Value>, source_id: &str) -> Map<String, Value> {
    let config = api.sources.config.now();
    let set = api.admin.sources.table().now();
    if let Some(spec) = spec_of(&config, &set, source_id) {
        keep_secrets(&mut source, spec);
    }
    source
}
