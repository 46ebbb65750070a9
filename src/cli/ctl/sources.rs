//! `ankusa ctl sources`: manages API sources. Definitions are read from a file and shown with secrets redacted.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ankusa_actors::api::source_health::{ListSourceHealth, SourceHealthList, SourceHealthQuery};
use ankusa_actors::api::sources::{
    ChangeSourceQuery, CreateSource, CreateSourceQuery, DeleteSource, DeleteSourceQuery, GetSource,
    IF_MATCH, ListAllSources, ListSources, PatchSource, ReplaceSource, Source, SourceList,
    SourceOrigin, SourcePatch, SourcePath, SourceSpec, SourcesQuery, UnfinishedDeliveries,
    UnreadableSource,
};
use ankusa_actors::api::{ApiError, Operation, TenantName, TenantPath};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::super::{print_error, print_result};
use super::call::{ApiCall, PageArgs};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs};
use super::error::{ClientError, CtlError};
use super::named::SelectedNames;
use super::render::OutputShape;
use super::reply::Reply;
use super::{render, table};
use crate::config::{self, DefinitionKind, Environment, References};

#[derive(Debug, Subcommand)]
pub(super) enum SourcesVerb {
    /// List all sources in pages, or a tenant's sources with their health. Includes those in the configuration file
    List(ListArgs),
    /// Show a source, with secrets redacted
    Get(SourceArgs),
    /// Create or replace a source. Takes effect immediately
    Put(PutArgs),
    /// Change only the keys that a file has; `null` removes one. In a list of secrets, "[REDACTED]" keeps the stored ones
    Patch(PutArgs),
    /// Delete a source. Fails while it has unfinished deliveries, unless --dead-letter is set
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// The tenant. Sources of `default` are shared by all tenants
    #[arg(conflicts_with_all = ["search", "destination", "limit", "cursor"])]
    pub(super) tenant: Option<String>,
    /// List only the sources whose id or tenant contains this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// List only the sources that deliver to this destination
    #[arg(long, value_name = "NAME")]
    destination: Option<String>,
    #[command(flatten)]
    page: PageArgs,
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
    /// Change the source only if it is at this revision
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
    /// Also apply a change that does not show whether a sink was removed or got a new URL. Its deliveries become dead letters
    #[arg(long)]
    force: bool,
    /// Check the change, show the resulting source and the effects on pending deliveries, and change nothing
    #[arg(long)]
    dry_run: bool,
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
) -> Result<ExitCode, CtlError> {
    match verb {
        SourcesVerb::List(ListArgs { tenant: Some(tenant), .. }) => {
            list(client, tenant, json).await
        }
        SourcesVerb::List(args) => list_all(client, args, json).await,
        SourcesVerb::Get(source) => Ok(source.get(client).await?.print(OutputShape::Facts, json)),
        SourcesVerb::Put(args) => put(client, args, json).await,
        SourcesVerb::Patch(args) => patch(client, args, json).await,
        SourcesVerb::Delete(args) => delete(client, args, json).await,
    }
}

/// The result of `ctl sources list --json`.
#[derive(Serialize)]
struct SourcesWithHealth {
    #[serde(flatten)]
    sources: Reply<SourceList>,
    /// Null if the token lacks the scope.
    source_health: Option<Reply<SourceHealthList>>,
}

async fn list(client: &NodeClient, tenant: &str, json: bool) -> Result<ExitCode, CtlError> {
    let sources = ApiCall::<ListSources>::at(&TenantPath::new(tenant)).fetch(client).await?;

    let tenant_id = Some(TenantName(tenant.to_owned()));
    let query = SourceHealthQuery { source_id: None, tenant_id, limit: Some(10_000) };
    let source_health = ApiCall::<ListSourceHealth>::new().query(&query).fetch(client).await.ok();

    if json {
        let listed = SourcesWithHealth { sources, source_health };
        return Ok(render::print(&listed, OutputShape::Facts, json));
    }
    let health = source_health.as_deref().map_or_default(super::source_health::table);
    Ok(print_result(&(source_table(&sources.entries, &sources.unreadable) + &health)))
}

async fn list_all(client: &NodeClient, args: &ListArgs, json: bool) -> Result<ExitCode, CtlError> {
    let query = SourcesQuery {
        search: args.search.clone(),
        destination_name: args.destination.clone(),
        page: args.page.paging(),
    };
    let page = ApiCall::<ListAllSources>::new().query(&query).fetch(client).await?;
    if json {
        return Ok(page.print(OutputShape::Facts, json));
    }

    let mut text = source_table(&page.entries, &page.unreadable);
    if let Some(cursor) = &page.next_cursor {
        text += &format!(
            "{} of {} sources; continue with --cursor {cursor}\n",
            page.entries.len(),
            page.total
        );
    }
    Ok(print_result(&text))
}

async fn delete(client: &NodeClient, args: &DeleteArgs, json: bool) -> Result<ExitCode, CtlError> {
    let DeleteArgs { source, dead_letter, revision, confirm } = args;
    let plan = async || args.plan(client).await;
    if let Some(code) = confirm.check(client, json, plan).await? {
        return Ok(code);
    }

    let deliveries = dead_letter.then_some(UnfinishedDeliveries::DeadLetter);
    let call = source.call::<DeleteSource>(*revision).query(&DeleteSourceQuery { deliveries });
    source.existing(client, call.send(client).await).await?;
    Ok(render::print(&json!({"deleted": source.id()}), OutputShape::Facts, json))
}

impl PutArgs {
    const fn query(&self) -> ChangeSourceQuery {
        ChangeSourceQuery { force: self.force, dry_run: self.dry_run }
    }

    /// Prints a source after its change, and its warnings.
    fn print(&self, source: Reply<Source>, json: bool) -> ExitCode {
        if json {
            return source.print(OutputShape::Facts, json);
        }

        let mut source = source.into_typed();
        for warning in source.warnings.drain(..) {
            print_error(format_args!("warning: {warning}"));
        }
        if self.dry_run {
            print_error(format_args!("dry run: nothing was changed"));
        }
        render::print(&source, OutputShape::Facts, json)
    }

    fn read_file(&self) -> Result<Map<String, Value>, CtlError> {
        let environment = Environment::of_the_process();
        let references = match (self.expand, self.no_expand) {
            (true, _) => References::Expand(&environment),
            (false, true) => References::Keep,
            (false, false) => References::Refuse,
        };
        read_part(&self.file, DefinitionKind::Source, references)
    }
}

async fn patch(client: &NodeClient, args: &PutArgs, json: bool) -> Result<ExitCode, CtlError> {
    let PutArgs { source, revision, .. } = args;
    let call = source.call::<PatchSource>(*revision).query(&args.query());
    let patched = call.body(&SourcePatch(args.read_file()?)).fetch(client).await;
    Ok(args.print(source.existing(client, patched).await?, json))
}

async fn put(client: &NodeClient, args: &PutArgs, json: bool) -> Result<ExitCode, CtlError> {
    let PutArgs { source, revision, dry_run, .. } = args;
    let spec = args.read_file()?;
    warn_of_ignored(&spec, "tenant", &source.tenant);
    warn_of_ignored(&spec, "name", &source.name);

    // PUT only replaces a source. If there is none, create it with POST, unless a revision was required.
    let mut spec = SourceSpec(spec);
    let replace = source.call::<ReplaceSource>(*revision).query(&args.query());
    let stored = match replace.body(&spec).fetch(client).await {
        Err(error) if is_unknown_source(&error) && revision.is_none() => {
            spec.0.insert("name".to_owned(), json!(source.name));
            let create = ApiCall::<CreateSource>::at(&TenantPath::new(&source.tenant));
            create.query(&CreateSourceQuery { dry_run: *dry_run }).body(&spec).fetch(client).await?
        }
        replaced => replaced?,
    };
    Ok(args.print(stored, json))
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
    async fn plan(&self, client: &NodeClient) -> Result<ActionPlan, CtlError> {
        let id = self.source.id();
        match self.source.get(client).await.map(Reply::into_typed) {
            Ok(Source { origin: SourceOrigin::Config, name, .. }) => {
                return Err(format!("{name} is defined in the configuration file").into());
            }
            Ok(Source { revision: Some(revision), .. })
                if self.revision.is_some_and(|expected| expected != revision) =>
            {
                return Err(format!("{id} is at revision {revision}").into());
            }
            Ok(_deletable) => {}
            // A source that cannot be read can still be deleted.
            Err(error) if matches!(error.api(), Some(ApiError::CorruptValue { .. })) => {}
            Err(error) => return Err(error.into()),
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
    fn id(&self) -> String {
        format!("{}.{}", self.tenant, self.name)
    }

    /// Returns a request about this source. `revision` makes it conditional.
    fn call<O: Operation<Path = SourcePath>>(&self, revision: Option<u64>) -> ApiCall<O> {
        let path = SourcePath { tenant: TenantPath::new(&self.tenant), name: self.name.clone() };
        let call = ApiCall::at(&path);
        match revision {
            Some(revision) => call.header(IF_MATCH.name, &format!("\"{revision}\"")),
            None => call,
        }
    }

    async fn get(&self, client: &NodeClient) -> Result<Reply<Source>, ClientError> {
        self.existing(client, self.call::<GetSource>(None).fetch(client).await).await
    }

    /// Passes on the result of a request about this source. If the source is unknown, names the nearest one.
    async fn existing<T>(
        &self,
        client: &NodeClient,
        result: Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        if result.as_ref().is_err_and(is_unknown_source) {
            let id = self.id();
            SelectedNames::of(Some(&id), None, None)
                .check_names(std::slice::from_ref(client))
                .await;
        }
        result
    }
}

fn is_unknown_source(error: &ClientError) -> bool {
    matches!(error.api(), Some(ApiError::SourceNotFound { .. }))
}

/// Reads the file of a source or a route.
pub(super) fn read_part(
    file: &Path,
    part: DefinitionKind,
    references: References<'_>,
) -> Result<Map<String, Value>, CtlError> {
    let is_stdin = file == Path::new("-");
    let text = if is_stdin { config::read_document(std::io::stdin()) } else { config::read(file) };
    text.and_then(|text| part.parse(&text, references))
        .map_err(|why| format!("{}: {why}", file.display()).into())
}

/// Formats the sources as a table of their main fields.
fn source_table(entries: &[Source], unreadable: &[UnreadableSource]) -> String {
    let row = |source: &Source| {
        json!({
            "name": source.name,
            "source_id": source.source_id,
            "ingest_path": source.ingest_path,
            "origin": source.origin,
            "revision": source.revision,
            "verify": source.verify_type(),
            "sinks": source.sink_types(),
        })
    };
    let rows = Vec::from_iter(entries.iter().map(row));
    let mut text = table("entries", &json!({"entries": rows}));

    if !unreadable.is_empty() {
        text.push_str("\nunreadable:\n");
        text.push_str(&table("unreadable", &json!({"unreadable": unreadable})));
    }
    text
}
