//! The admin route that shows the source that `ankusa init` writes for a provider. It changes nothing.

use std::path::{Path, PathBuf};

use ankusa_actors::model::ids::is_name;
use axum::Json;
use axum::extract::{RawQuery, State};
use serde_json::{Value, json};

use super::query::{Fields, InvalidFilter};
use super::refusal::Refusal;
use super::router::{Api, unavailable};
use super::table::{GET, Table};
use crate::config::{Config, PROVIDERS, ProviderTable};
use crate::sources::provider_block::{
    self, NameLookup, ProviderSource, file_name, missing_egress, variables, with_file,
};

pub(super) fn routes() -> Table<Api> {
    Table::new().row(GET, "/v1/providers", providers, "config:read", &[200, 400, 503])
}

async fn providers(
    State(api): State<Api>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, Refusal> {
    let fields = Fields::read(query.as_deref(), &["provider", "id", "worker", "egress"])?;
    // The response has the egress rules whether or not the caller asks for them.
    fields.flag("egress")?;

    // The user runs `init --add` in another directory.
    let file = api.sources.file.as_deref().and_then(|file| std::path::absolute(file).ok());
    let mut response = json!({
        "providers": *PROVIDERS,
        "file": file.as_deref().map(Path::to_string_lossy),
    });
    let Some(name) = fields.text("provider") else { return Ok(Json(response)) };

    let table = ProviderTable::named(name)
        .ok_or_else(|| InvalidFilter::of("provider").because("is not a known provider"))?;
    let id = fields.text("id").or(ProviderTable::source_id(name)).unwrap_or(table.name());
    if !is_name(id) {
        return Err(InvalidFilter::of("id").because("must be 1 to 64 of A-Z a-z 0-9 _ -").into());
    }
    let worker = fields.text("worker").map(provider_block::worker_url).transpose();
    let worker = worker.map_err(|why| InvalidFilter::of("worker").because(why))?;
    let source = ProviderSource::new(&table, id, worker)
        .map_err(|_| unavailable(&json!({"error": "no_randomness"})))?;

    let config = api.sources.config.now();
    let secrets_dir = file.map(|file| file.with_extension("secrets"));
    response["source"] = json!({
        "text": text_of(&source, secrets_dir),
        "instructions": source.instructions(),
        "exists": config.sources.contains_key(&source.id),
    });

    if let Some(rules) = rules_to_add(&config, &source) {
        response["source"]["egress"] = rules.into();
    }
    Ok(Json(response))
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
