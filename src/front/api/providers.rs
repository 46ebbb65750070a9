//! The admin route that shows the source that `ankusa init` writes for a provider. It changes nothing.

use std::path::PathBuf;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::sources::{ListProviders, ProviderList, ProviderQuery, SuggestedSource};
use ankusa_actors::model::ids::is_name;

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;
use crate::config::{Config, PROVIDERS, ProviderTable};
use crate::sources::provider_block::{
    self, NameLookup, ProviderSource, file_name, missing_egress, variables, with_file,
};

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list)
}

async fn list(api: Api, request: ApiRequest<ListProviders>) -> Handled<ListProviders> {
    // The user runs `init --add` in another directory.
    let file = api.sources.file.as_deref().and_then(|file| std::path::absolute(file).ok());
    let secrets_dir = file.as_ref().map(|file| file.with_extension("secrets"));

    let config = api.sources.config.now();
    let source = chosen_source(&request.query)?.map(|source| SuggestedSource {
        text: text_of(&source, secrets_dir),
        instructions: source.instructions().into_iter().map(str::to_owned).collect(),
        exists: config.sources.contains_key(&source.id),
        egress: rules_to_add(&config, &source),
    });

    let file = file.map(|file| file.display().to_string());
    Ok(Reply::json(ProviderList { providers: &PROVIDERS, file, source }))
}

fn chosen_source(query: &ProviderQuery) -> Result<Option<ProviderSource>, ApiError> {
    let Some(name) = query.provider.as_deref() else { return Ok(None) };
    let table = ProviderTable::named(name)
        .ok_or_else(|| ApiError::invalid_because("provider", "is not a known provider"))?;

    let id = query.id.as_deref().or(ProviderTable::source_id(name)).unwrap_or(table.name());
    if !is_name(id) {
        return Err(ApiError::invalid_because("id", "must be 1 to 64 of A-Z a-z 0-9 _ -"));
    }
    let worker = query.worker.as_deref().map(provider_block::worker_url).transpose();
    let worker = worker.map_err(|why| ApiError::invalid_because("worker", why))?;

    ProviderSource::new(&table, id, worker).map(Some).map_err(|_| ApiError::NoRandomness)
}

/// Returns the egress rules that the worker needs, if `init --add` does not add them itself.
fn rules_to_add(config: &Config, source: &ProviderSource) -> Option<String> {
    // A caller must not make the node resolve a host name.
    let rules = missing_egress(&config.egress, &source.worker, NameLookup::Skip)?;
    config.has_chosen_egress().then_some(rules)
}

fn text_of(source: &ProviderSource, secrets_dir: Option<PathBuf>) -> String {
    let plain = source.text();
    let Some(directory) = secrets_dir else { return plain };
    variables(&plain).fold(plain.clone(), |text, variable| {
        with_file(&text, variable, &directory.join(file_name(variable)))
    })
}
