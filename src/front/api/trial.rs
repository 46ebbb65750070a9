//! The admin route that tries a source's filters and templates on a stored hook. It changes nothing.

use std::panic::resume_unwind;

use ankusa_actors::api::trial::{FilterTrial, TryFilters};
use ankusa_actors::model::envelope::Envelope;
use serde_json::{Map, Value};
use tokio::task::spawn_blocking;

use super::hooks;
use super::lines::CREDENTIALS_SCOPE;
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::sources::{not_a_source, read_object, spec_of};
use super::table::Table;
use crate::config::{ConfigErrors, keep_secrets};
use crate::sources::preview::with_previews;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(try_filters)
}

async fn try_filters(api: Api, request: ApiRequest<TryFilters>) -> Handled<TryFilters> {
    let ApiRequest { path, query, body, head, .. } = request;
    let source = read_object(body).await?;
    let hook = hooks::find(&api, &path, query).await?.envelope;

    // A template or a failed test can quote any part of the hook.
    let sources = api.admin.sources.table().now();
    let secrets = sources.secrets_of(&hook.source_id);
    let hook = match api.authorizer.check(&head.headers, CREDENTIALS_SCOPE) {
        Ok(()) => secrets.as_stored(&hook).into_owned(),
        Err(_) => secrets.masked(&hook).hook,
    };

    // Parsing a large body would delay the other tasks of this thread.
    let tried = spawn_blocking(move || try_on_hook(&api, source, &hook)).await;
    let tried = tried.unwrap_or_else(|error| resume_unwind(error.into_panic()));
    tried.map(Reply::json).map_err(|errors| not_a_source(&errors))
}

/// Tries the submitted `source` on `hook`, and returns the body of the response. Blocks.
fn try_on_hook(
    api: &Api,
    source: Map<String, Value>,
    hook: &Envelope,
) -> Result<FilterTrial, ConfigErrors> {
    let (source, _added) = api.sources.rules.with_defaults(&hook.source_id, source)?;
    let unredacted = with_secrets(api, source.clone(), &hook.source_id);
    let fitted = api.admin.sources.table().fitted(&hook.source_id);
    let (trial, mut warnings) = api.sources.rules.try_filters(source, hook, &fitted)?;
    let sinks = with_previews(&trial, &unredacted, hook, &mut warnings);

    Ok(FilterTrial {
        id: hook.id,
        source_id: hook.source_id.clone(),
        event_type: trial.event_type,
        sinks,
        unmatched: trial.unmatched,
        warnings,
    })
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
