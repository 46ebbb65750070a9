//! `ankusa ctl try`: runs a source's filters and templates on a stored hook. Nothing is saved or delivered.

use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use ankusa_actors::model::ids::{DEFAULT_TENANT, HookId};
use clap::Args;
use serde::Deserialize;
use serde_json::Value;

use super::super::{print_error, print_result};
use super::client::NodeClient;
use super::render::{cell, printable};
use super::reply::Reply;
use super::untyped::{LONG_TIMEOUT, UntypedCall, in_path, of_tenant, with_query};
use super::{search, sources};
use crate::config::{DefinitionKind, References};
use crate::sources::preview::Preview;
use crate::sources::trial::SinkTrial;

#[derive(Debug, Args)]
pub(super) struct TryArgs {
    /// The hook's id. With history, also a short id, an event id or an idempotency key
    id: String,
    /// A YAML or JSON file with the keys of one source; `-` reads standard input. Default: the hook's source as it is now
    file: Option<PathBuf>,
}

/// The response to `POST /v1/hooks/ID/try-filters`.
#[derive(Deserialize)]
struct Trial {
    sinks: Vec<TriedSink>,
    unmatched: Option<String>,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct TriedSink {
    #[serde(flatten)]
    sink: SinkTrial,
    #[serde(default)]
    preview: Preview,
}

/// Exits 1 if a template is invalid or fails.
pub(super) async fn run(
    client: &NodeClient,
    args: &TryArgs,
    json: bool,
) -> Result<ExitCode, String> {
    // An id of another kind is looked up in history.
    let id = match HookId::parse_typed(&args.id) {
        Some(_) => None,
        None => search::identify(std::slice::from_ref(client), &args.id, false)
            .await
            .map_err(|why| why.report(false))?,
    };
    let hook = format!("/v1/hooks/{}", in_path(id.as_ref().unwrap_or(&args.id)));
    let source = match &args.file {
        Some(file) => {
            Value::Object(sources::read_part(file, DefinitionKind::Source, References::Keep)?)
        }
        None => source_of(client, &hook).await?,
    };

    let call = UntypedCall::post(hook + "/try-filters").body(source).timeout(LONG_TIMEOUT);
    let trial: Reply<Trial> = call.fetch(client).await?;

    let printed = print_result(&if json { format!("{}\n", trial.json) } else { text(&trial) });
    if !json {
        for warning in &trial.warnings {
            print_error(format_args!("warning: {}", printable(warning)));
        }
    }
    let has_failed = trial.sinks.iter().any(|sink| sink.preview.error.is_some());
    Ok(if has_failed { ExitCode::FAILURE } else { printed })
}

/// Returns the current settings of the source of the hook at `path`. Only the id of a runtime source contains its tenant.
async fn source_of(client: &NodeClient, path: &str) -> Result<Value, String> {
    let get = async |target: String| {
        UntypedCall::get(target).timeout(LONG_TIMEOUT).object(client).await.map(Value::Object)
    };
    let id = cell(&get(format!("{path}?with_source_id=true")).await?["source_id"]);

    let (tenant, name) = match id.split_once('.') {
        Some((tenant, name)) => (tenant.to_owned(), name),
        None => {
            let target = with_query("/v1/source-health", [("source_id", Some(id.clone()))]);
            let health = get(target).await.unwrap_or_default();
            let tenant = health["sources"][0]["tenant_id"].as_str().unwrap_or(DEFAULT_TENANT);
            (tenant.to_owned(), id.as_str())
        }
    };
    get(format!("{}/sources/{}", of_tenant(&tenant), in_path(name))).await
}

fn text(trial: &Reply<Trial>) -> String {
    let [id, source, event_type] =
        ["id", "source_id", "event_type"].map(|name| cell(&trial.json[name]));
    let mut text = format!("{id}: source {source}, event type {event_type}\n");
    text.extend(trial.sinks.iter().map(sink_text));
    if let Some(fate) = &trial.unmatched {
        let _ =
            writeln!(text, "  no durable sink is selected: the hook would be {}", printable(fate));
    }
    text
}

/// Formats whether a sink is selected, and what its templates render.
fn sink_text(tried: &TriedSink) -> String {
    let SinkTrial { index, name, kind, reason, .. } = &tried.sink;
    let name = printable(name.as_ref().unwrap_or(kind));
    let result = tried.sink.result();
    let mut text = format!("  sinks[{index}] ({name}): {result}\n");

    let preview = &tried.preview;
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
