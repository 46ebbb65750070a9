//! `ankusa ctl try`: runs a source's filters and templates on a stored hook. Nothing is saved or delivered.

use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use ankusa_actors::api::hooks::{GetHook, HookQuery};
use ankusa_actors::api::source_health::{ListSourceHealth, SourceHealthQuery};
use ankusa_actors::api::sources::{GetSource, SourcePath};
use ankusa_actors::api::trial::{
    FilterTrial, SinkTrial, TemplatePreview, TrialSource, TriedSink, TryFilters,
};
use ankusa_actors::api::{HookPath, TenantPath};
use ankusa_actors::model::ids::{DEFAULT_TENANT, HookId};
use clap::Args;

use super::super::{print_error, print_result};
use super::call::{ApiCall, LONG_TIMEOUT};
use super::client::NodeClient;
use super::error::{ClientError, CtlError};
use super::render::printable;
use super::{search, sources};
use crate::config::{DefinitionKind, References};

#[derive(Debug, Args)]
pub(super) struct TryArgs {
    /// The hook's id. With history, also a short id, an event id or an idempotency key
    id: String,
    /// A YAML or JSON file with the keys of one source; `-` reads standard input. Default: the hook's source as it is now
    file: Option<PathBuf>,
}

/// Exits 1 if a template is invalid or fails.
pub(super) async fn run(
    client: &NodeClient,
    args: &TryArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    // An id of another kind is looked up in history.
    let id = match HookId::parse_typed(&args.id) {
        Some(_) => None,
        None => search::identify(std::slice::from_ref(client), &args.id, false)
            .await
            .map_err(|why| why.report(false))?,
    };
    let hook = HookPath::new(id.as_ref().unwrap_or(&args.id));
    let source = match &args.file {
        Some(file) => {
            TrialSource(sources::read_part(file, DefinitionKind::Source, References::Keep)?)
        }
        None => source_of(client, &hook).await?,
    };

    let call = ApiCall::<TryFilters>::at(&hook).body(&source).timeout(LONG_TIMEOUT);
    let trial = call.fetch(client).await?;

    let printed = print_result(&if json { format!("{}\n", trial.json) } else { text(&trial) });
    if !json {
        for warning in &trial.warnings {
            print_error(format_args!("warning: {}", printable(warning)));
        }
    }
    let has_failed =
        trial.sinks.iter().flat_map(|sink| &sink.preview).any(|preview| preview.error.is_some());
    Ok(if has_failed { ExitCode::FAILURE } else { printed })
}

/// Returns the current settings of the hook's source. Only the id of a runtime source contains its tenant.
async fn source_of(client: &NodeClient, hook: &HookPath) -> Result<TrialSource, ClientError> {
    let query = HookQuery { with_source_id: true, ..HookQuery::default() };
    let call = ApiCall::<GetHook>::at(hook).query(&query).timeout(LONG_TIMEOUT);
    let id = call.fetch(client).await?.into_typed().metadata.source_id;

    let path = match id.split_once('.') {
        Some((tenant, name)) => {
            SourcePath { tenant: TenantPath::new(tenant), name: name.to_owned() }
        }
        None => {
            let tenant = tenant_of(client, &id).await;
            SourcePath {
                tenant: TenantPath::new(tenant.as_deref().unwrap_or(DEFAULT_TENANT)),
                name: id,
            }
        }
    };
    let source = ApiCall::<GetSource>::at(&path).timeout(LONG_TIMEOUT).fetch(client).await?;
    Ok(serde_json::from_value(source.json)?)
}

async fn tenant_of(client: &NodeClient, source_id: &str) -> Option<String> {
    let query =
        SourceHealthQuery { source_id: Some(source_id.to_owned()), tenant_id: None, limit: None };
    let call = ApiCall::<ListSourceHealth>::new().query(&query).timeout(LONG_TIMEOUT);
    Some(call.fetch(client).await.ok()?.sources.first()?.tenant_id.clone())
}

fn text(trial: &FilterTrial) -> String {
    let source = printable(&trial.source_id);
    let event_type = printable(trial.event_type.as_deref().unwrap_or("-"));
    let mut text = format!("{}: source {source}, event type {event_type}\n", trial.id);
    text.extend(trial.sinks.iter().map(sink_text));
    if let Some(fate) = trial.unmatched {
        let _ = writeln!(text, "  no durable sink is selected: the hook would be {fate}");
    }
    text
}

/// Formats whether a sink is selected, and what its templates render.
fn sink_text(tried: &TriedSink) -> String {
    let SinkTrial { index, name, kind, reason, .. } = &tried.trial;
    let name = printable(name.as_ref().unwrap_or(kind));
    let result = tried.trial.result();
    let mut text = format!("  sinks[{index}] ({name}): {result}\n");

    let empty = TemplatePreview::default();
    let preview = tried.preview.as_ref().unwrap_or(&empty);
    let headers = Some(preview.headers.join(",")).filter(|names| !names.is_empty());
    let facts = [
        ("", reason),
        ("error: ", &preview.error),
        ("content type: ", &preview.content_type),
        ("headers: ", &headers),
    ];
    for (label, value) in facts {
        if let Some(value) = value {
            let _ = writeln!(text, "    {label}{}", printable(value));
        }
    }

    if let Some(body) = &preview.body {
        text += if preview.truncated { "    start of the body:\n" } else { "    body:\n" };
        text.extend(body.lines().map(|line| format!("      {}\n", printable(line))));
    }
    text
}
