//! `ankusa ctl sources`: manages API sources. Definitions are read from a file and shown with secrets redacted.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use hyper::header::{CONTENT_TYPE, IF_MATCH};
use hyper::{Method, Request, StatusCode};
use reqwest::Body;
use serde_json::{Map, Value, json};

use super::super::http::read_body;
use super::super::{print_error, print_result};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs};
use super::named::SelectedNames;
use super::render::OutputShape;
use super::reply::elements;
use super::untyped::{DEFAULT_TIMEOUT, UntypedCall, in_path, of_tenant, with_query};
use super::{render, status, table, with_newline};
use crate::config::{self, DefinitionKind, Environment, References};

#[derive(Debug, Subcommand)]
pub(super) enum SourcesVerb {
    /// List a tenant's sources, including those in the configuration file, and their health
    List {
        /// The tenant. Sources of `default` are shared by all tenants
        tenant: String,
    },
    /// Show a source, with secrets redacted
    Get(SourceArgs),
    /// Create or replace a source. Takes effect immediately
    Put(PutArgs),
    /// Delete a source. Fails while it has unfinished deliveries, unless --dead-letter is set
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// The tenant that owns the source
    tenant: String,
    /// The source's name. Its source id is `<tenant>.<name>`
    name: String,
}

#[derive(Debug, Args)]
pub(super) struct PutArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// A YAML or JSON file with the keys of one source in the configuration; `-` reads standard input
    file: PathBuf,
    /// Replace references to variables and files with their values. Never use this for a file from someone who must not read yours
    #[arg(long, conflicts_with = "no_expand")]
    expand: bool,
    /// Send text that looks like a reference as it is. Without either option, a reference is an error
    #[arg(long)]
    no_expand: bool,
    /// Replace the source only if it is at this revision
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
    /// Also apply a change that does not show whether a sink was removed or got a new URL. Its deliveries become dead letters
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Delete the source even if it has pending deliveries, which become dead letters
    #[arg(long)]
    dead_letter: bool,
    /// Delete the source only if it is at this revision
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

/// Sends the subcommand's request and prints the response.
pub(super) async fn run(
    client: &NodeClient,
    verb: &SourcesVerb,
    json: bool,
) -> Result<ExitCode, String> {
    match verb {
        SourcesVerb::List { tenant } => list(client, tenant, json).await,
        SourcesVerb::Get(source) => {
            let found = get_json(client, &source.path()).await?;
            Ok(print_result(&render_value(&source.existing(client, found).await?, json)))
        }
        SourcesVerb::Put(args) => put(client, args, json).await,
        SourcesVerb::Delete(args) => delete(client, args, json).await,
    }
}

async fn list(client: &NodeClient, tenant: &str, json: bool) -> Result<ExitCode, String> {
    let mut listed = get_json(client, &sources_path(tenant)).await?.into_json()?;

    // Null if the node is older, or the token lacks the scope.
    let query = [("tenant_id", Some(tenant.to_owned())), ("limit", Some("10000".to_owned()))];
    let health =
        json!(UntypedCall::get(with_query("/v1/source-health", query)).object(client).await.ok());

    if !json {
        return Ok(print_result(&(source_table(&listed) + &status::source_health(&health))));
    }
    if let Some(listed) = listed.as_object_mut() {
        listed.insert("source_health".to_owned(), health);
    }
    Ok(print_result(&with_newline(&listed.to_string())))
}

async fn delete(client: &NodeClient, args: &DeleteArgs, json: bool) -> Result<ExitCode, String> {
    let DeleteArgs { source, dead_letter, revision, confirm } = args;
    if let Some(code) = confirm.check(client, json, async || args.plan(client).await).await? {
        return Ok(code);
    }

    let query = if *dead_letter { "?deliveries=dead_letter" } else { "" };
    let target = format!("{}{query}", source.path());
    let deleted = request_json(client, Method::DELETE, &target, *revision, None).await?;
    source.existing(client, deleted).await?;
    Ok(print_result(&render_value(&json!({"deleted": source.id()}), json)))
}

/// Runs `ctl rejections`.
pub(super) async fn rejections(
    client: &NodeClient,
    source: &str,
    json: bool,
) -> Result<ExitCode, String> {
    let call =
        UntypedCall::get(with_query("/v1/source-health", [("source_id", Some(source.to_owned()))]));
    let mut listed = call.object(client).await?;
    listed.retain(|name, _| name == "rejections" || name == "owed");
    if json {
        return Ok(print_result(&format!("{}\n", json!(listed))));
    }

    let rows = |key, columns: &[&str]| -> Vec<Value> {
        let rows = listed.get(key).and_then(Value::as_array).into_iter().flatten();
        rows.map(|row| render::pick(row, columns)).collect()
    };
    let rejections = rows("rejections", &["at", "status", "client", "quarantined", "message"]);
    let missing =
        rows("owed", &["event_id", "hooks", "first_at", "last_at", "tenant_id", "path", "message"]);

    // An empty list is mentioned only if both are empty.
    let mut sections = Vec::new();
    if !rejections.is_empty() || missing.is_empty() {
        sections.push(table("rejections", &json!({"rejections": rejections})));
    }
    if !missing.is_empty() {
        let title = "Refused hooks for the provider to resend\n";
        sections.push(title.to_owned() + &table("owed", &json!({"owed": missing})));
    }
    Ok(print_result(&sections.join("\n")))
}

async fn put(client: &NodeClient, args: &PutArgs, json: bool) -> Result<ExitCode, String> {
    let PutArgs { source, file, expand, no_expand, revision, force } = args;
    let environment = Environment::of_the_process();
    let references = match (expand, no_expand) {
        (true, _) => References::Expand(&environment),
        (false, true) => References::Keep,
        (false, false) => References::Refuse,
    };
    let spec = read_part(file, DefinitionKind::Source, references)?;
    warn_of_ignored(&spec, "tenant", &source.tenant);
    warn_of_ignored(&spec, "name", &source.name);

    // PUT only replaces a source. If there is none, create it with POST, unless a revision was required.
    let body = Value::Object(spec.clone());
    let target = with_query(&source.path(), [("force", force.then(|| "true".to_owned()))]);
    let replaced = request_json(client, Method::PUT, &target, *revision, Some(&body)).await?;
    let is_new = replaced.status == StatusCode::NOT_FOUND && revision.is_none();
    let mut stored = if is_new {
        let mut spec = spec;
        spec.insert("name".to_owned(), json!(source.name));
        let body = Value::Object(spec);
        request_json(client, Method::POST, &sources_path(&source.tenant), None, Some(&body))
            .await?
            .into_json()?
    } else {
        replaced.into_json()?
    };

    if !json
        && let Some(fields) = stored.as_object_mut()
        && let Some(Value::Array(warnings)) = fields.shift_remove("warnings")
    {
        for warning in warnings.iter().filter_map(Value::as_str) {
            print_error(format_args!("warning: {warning}"));
        }
    }
    Ok(print_result(&render_value(&stored, json)))
}

/// Warns if a file's `key` contradicts the command line, which takes precedence.
pub(super) fn warn_of_ignored(file: &Map<String, Value>, key: &str, used: &str) {
    let written = file.get(key).filter(|value| !value.is_null()).map(render::cell);
    if let Some(written) = written
        && written != used
    {
        print_error(format_args!(
            "warning: the file's `{key}: {written}` is ignored; the command line sets the {key} {used}"
        ));
    }
}

impl DeleteArgs {
    async fn plan(&self, client: &NodeClient) -> Result<ActionPlan, String> {
        let found = get_json(client, &self.source.path()).await?;
        let id = self.source.id();

        // A source that cannot be read can still be deleted.
        if !found.is_corrupt() {
            let found = self.source.existing(client, found).await?;
            if found["origin"] == "config" {
                return Err(format!("{} is defined in the configuration file", self.source.name));
            }
            if self.revision.is_some_and(|revision| found["revision"] != revision) {
                return Err(format!("{id} is at revision {}", found["revision"]));
            }
        }

        let deliveries = if self.dead_letter {
            "and dead-letter its unfinished deliveries"
        } else {
            "unless it has unfinished deliveries"
        };
        Ok(ActionPlan::new(format!("delete source {id} {deliveries}"), json!({"source_id": id})))
    }
}

impl SourceArgs {
    /// Returns the body of a response about this source. If the source is unknown, names the nearest one.
    async fn existing(&self, client: &NodeClient, response: JsonResponse) -> Result<Value, String> {
        if response.status == StatusCode::NOT_FOUND {
            let id = self.id();
            SelectedNames::of(Some(&id), None, None)
                .check_names(std::slice::from_ref(client))
                .await;
        }
        response.into_json()
    }

    fn id(&self) -> String {
        format!("{}.{}", self.tenant, self.name)
    }

    fn path(&self) -> String {
        format!("{}/{}", sources_path(&self.tenant), in_path(&self.name))
    }
}

fn sources_path(tenant: &str) -> String {
    format!("{}/sources", of_tenant(tenant))
}

pub(super) struct JsonResponse {
    status: StatusCode,
    body: Value,
}

impl JsonResponse {
    pub(super) fn is_corrupt(&self) -> bool {
        self.body["error"] == "corrupt_value"
    }

    pub(super) fn into_json(self) -> Result<Value, String> {
        let Self { status, body } = self;
        if status.is_success() { Ok(body) } else { Err(render::error_response(status, &body)) }
    }
}

pub(super) async fn get_json(client: &NodeClient, target: &str) -> Result<JsonResponse, String> {
    request_json(client, Method::GET, target, None, None).await
}

/// Sends a request, and returns its response whatever the status. `revision` makes the request conditional.
pub(super) async fn request_json(
    client: &NodeClient,
    method: Method,
    target: &str,
    revision: Option<u64>,
    body: Option<&Value>,
) -> Result<JsonResponse, String> {
    let mut request = Request::builder().method(method).uri(target);
    if let Some(revision) = revision {
        request = request.header(IF_MATCH, format!("\"{revision}\""));
    }
    let request = match body {
        Some(body) => {
            request.header(CONTENT_TYPE, "application/json").body(Body::from(body.to_string()))
        }
        None => request.body(Body::default()),
    };
    let request = request.map_err(|error| error.to_string())?;

    let response = client.send(request, DEFAULT_TIMEOUT).await?;
    let (status, body) = read_body(response).await.map_err(|error| error.to_string())?;
    Ok(JsonResponse { status, body: serde_json::from_slice(&body).unwrap_or_default() })
}

/// Reads a route file.
pub(super) fn read(file: &Path) -> Result<Map<String, Value>, String> {
    read_part(file, DefinitionKind::Route, References::Keep)
}

pub(super) fn read_part(
    file: &Path,
    part: DefinitionKind,
    references: References<'_>,
) -> Result<Map<String, Value>, String> {
    let is_stdin = file == Path::new("-");
    let text = if is_stdin { config::read_document(std::io::stdin()) } else { config::read(file) };
    text.and_then(|text| part.parse(&text, references))
        .map_err(|why| format!("{}: {why}", file.display()))
}

pub(super) fn render_value(value: &Value, json: bool) -> String {
    if json {
        with_newline(&value.to_string())
    } else {
        render::response(OutputShape::Facts, value)
    }
}

/// Formats the sources as a table of their main fields.
fn source_table(listed: &Value) -> String {
    let row = |entry: &Value| {
        let mut row =
            render::pick(entry, &["name", "source_id", "ingest_path", "origin", "revision"]);
        let sinks: Vec<&str> =
            elements(&entry["sinks"]).filter_map(|sink| sink["type"].as_str()).collect();
        row["verify"] = entry["verify"]["type"].clone();
        row["sinks"] = json!(sinks);
        row
    };
    let rows: Vec<Value> = elements(&listed["entries"]).map(row).collect();
    let mut text = table("entries", &json!({"entries": rows}));

    let unreadable: Vec<&Value> = elements(&listed["unreadable"]).collect();
    if !unreadable.is_empty() {
        text.push_str("\nunreadable:\n");
        text.push_str(&table("unreadable", &json!({"unreadable": unreadable})));
    }
    text
}
