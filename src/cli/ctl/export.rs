//! `ankusa ctl export`.

mod follow;

use std::collections::{BTreeSet, HashSet};
use std::io::{self, ErrorKind, IsTerminal, Write, stdout};
use std::mem::take;
use std::process::ExitCode;
use std::time::Instant;

use ankusa_actors::api::export_lines::LinePage;
use ankusa_actors::api::history::{ExportHooks, ExportQuery, ExportReport, HookCriteria};
use ankusa_actors::history::CoveredNodes;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::input::format_instant;
use clap::Args;
use futures_util::future::try_join;
use serde::Deserialize;

use self::follow::PastHooks;
use super::super::output::Stdout;
use super::super::print_error;
use super::client::NodeClient;
use super::error::{ClientError, CtlError};
use super::gaps::UndecidedHooks;
use super::scan::{ScanProgress, must_respond, request_page};
use super::search::HookSelection;
use super::{gaps, other_nodes};

#[derive(Debug, Args)]
pub(super) struct ExportArgs {
    #[command(flatten)]
    pub(super) selection: HookSelection,
    /// Also remove the tokens in bodies and the workers' responses, for a file that others can read. Customers' data stays
    #[arg(long)]
    redact: bool,
    /// Do not mask signatures, tokens and a secret source id. Whoever reads the output can then send hooks
    #[arg(long, conflicts_with = "redact")]
    with_credentials: bool,
    /// Print each new hook once it is durable, oldest first, until the output closes. With --since, begin in the past
    #[arg(long, conflicts_with_all = ["outcome", "status", "until"])]
    follow: bool,
}

impl ExportArgs {
    /// `ankusa send --to` needs the member `as_provider` of each line.
    fn query(&self) -> Result<ExportQuery, CtlError> {
        Ok(ExportQuery {
            criteria: self.selection.criteria()?,
            as_provider: true,
            redact: self.redact,
            with_credentials: self.with_credentials,
            ..ExportQuery::default()
        })
    }
}

/// The reason that the export of a node ended early.
enum ExportFailure {
    Node(CtlError),
    Output(io::Error),
}

impl ExportFailure {
    /// Returns the result of a command that this failure ends. A closed pipe needs no message, and standard output has only hooks.
    fn into_exit(self) -> Result<ExitCode, CtlError> {
        match self {
            Self::Node(why) => Err(why.to_string().into()),
            Self::Output(error) if error.kind() == ErrorKind::BrokenPipe => Ok(ExitCode::FAILURE),
            Self::Output(error) => Err(format!("cannot write the export: {error}").into()),
        }
    }
}

impl<E: Into<CtlError>> From<E> for ExportFailure {
    fn from(why: E) -> Self {
        Self::Node(why.into())
    }
}

/// The destination of an export's hooks.
enum ExportOutput {
    Stdout,
    /// The hooks are only counted.
    Nowhere,
    Past(PastHooks),
}

struct ExportState {
    query: ExportQuery,
    /// The ids of the hooks so far. Nodes can share an archive, and a node can repeat a hook that has many replayed copies.
    written: HashSet<u128>,
    /// The warnings about the filter that are already printed.
    warnings: BTreeSet<String>,
    undecided: UndecidedHooks,
    /// One for each exported node that has peers.
    covered: Vec<CoveredNodes>,
    is_complete: bool,
    output: ExportOutput,
}

/// Returns the number of hooks that this export would print, and the nodes that it covers.
pub(super) async fn count(
    node: &NodeClient,
    query: ExportQuery,
) -> Result<(u64, Option<CoveredNodes>), CtlError> {
    let mut export = ExportState { output: ExportOutput::Nowhere, ..ExportState::new(query) };
    export.add_node(node, "").await.map_err(|failure| match failure {
        ExportFailure::Node(why) => why,
        ExportFailure::Output(error) => error.to_string().into(),
    })?;
    export.undecided.report();
    Ok((export.written.len() as u64, export.covered.pop()))
}

/// Exports the nodes one after the other. One that fails does not stop the others.
pub(super) async fn run(nodes: &[NodeClient], args: &ExportArgs) -> Result<ExitCode, CtlError> {
    if args.follow {
        return follow::run(nodes, args).await;
    }

    let mut export = ExportState::new(args.query()?);
    for node in nodes {
        let prefix = node_prefix(nodes, node);
        match export.add_node(node, &prefix).await {
            Ok(()) => {}
            Err(failure @ ExportFailure::Output(_)) => return failure.into_exit(),
            Err(ExportFailure::Node(why)) => {
                print_error(prefixed(&prefix, &why));
                export.is_complete = false;
            }
        }
    }
    export.undecided.report();
    other_nodes::report(&export.covered);

    // A body that cannot be parsed does not match a filter, but a hook whose type or outcome is unknown may match.
    let HookCriteria { event_type, outcome, sink, status, .. } = export.query.criteria;
    let needs_history =
        event_type.is_some() || outcome.is_some() || sink.is_some() || status.is_some();
    let is_complete = export.is_complete && !(needs_history && export.undecided.missing > 0);
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the start of a message about `node`, which is empty if it is the only one.
fn node_prefix(nodes: &[NodeClient], node: &NodeClient) -> String {
    if nodes.len() > 1 { format!("{node}: ") } else { String::new() }
}

/// Connection errors start with the URL already.
fn prefixed(prefix: &str, why: &impl ToString) -> String {
    format!("{prefix}{}", why.to_string().trim_prefix(prefix))
}

impl ExportState {
    fn new(query: ExportQuery) -> Self {
        Self {
            query: ExportQuery { limit: Some(ExportQuery::MAX_LIMIT.into()), ..query },
            written: HashSet::new(),
            undecided: UndecidedHooks::default(),
            warnings: BTreeSet::new(),
            covered: Vec::new(),
            is_complete: true,
            output: ExportOutput::Stdout,
        }
    }

    /// Exports every page of one node. Messages about the node start with `prefix`.
    async fn add_node(&mut self, node: &NodeClient, prefix: &str) -> Result<(), ExportFailure> {
        must_respond(node).await?;

        let began = Some(Instant::now());
        let mut query = self.query.clone();
        let mut lines = String::new();
        loop {
            let progress =
                ScanProgress { began, found: self.written.len(), cursor: query.cursor.as_deref() };

            // The node prepares the next page while the last one is written. A failure of the node does not cut that one short.
            let request = async { Ok(request_page::<ExportHooks>(node, &query, progress).await) };
            let ((), body) = try_join(print_lines(lines), request).await?;
            let body = body?;
            let LinePage { hooks, report } = LinePage::parse(&body).map_err(ClientError::from)?;

            lines = self.new_lines(&hooks)?;
            // A terminal also shows the progress, which must not interrupt the lines.
            if report.coverage.next_cursor.is_none() || stdout().is_terminal() {
                print_lines(take(&mut lines)).await?;
            }
            self.report_problems(&report, prefix);

            let ExportReport { coverage, scan, .. } = report;
            query.cursor = coverage.next_cursor;
            if query.cursor.is_none() {
                // Each page has the gaps of the entire export, so only the last one's are reported.
                gaps::report(coverage.missing.iter().map(|gap| (prefix.to_owned(), gap)));
                self.is_complete &= coverage.missing.iter().all(gaps::is_expired);
                gaps::report_discarding(prefix, &scan.discarding_sources);
                self.covered.extend(coverage.fleet);
                return Ok(());
            }
        }
    }

    /// Counts the hooks that a page left out, and prints its new warnings and its unreadable ranges.
    fn report_problems(&mut self, page: &ExportReport, prefix: &str) {
        self.undecided.add(&page.scan);
        for warning in &page.scan.warnings {
            if self.warnings.insert(warning.clone()) {
                print_error(format_args!("warning: {warning}"));
            }
        }

        for range in &page.coverage.unreadable {
            let from = format_instant(range.from);
            let to = format_instant(range.to);
            let reason = &range.reason;
            print_error(format_args!(
                "{prefix}the export is incomplete: cannot read the hooks from {from} to {to}: {reason}"
            ));
            self.is_complete = false;
        }
    }

    /// Passes the hooks that have not occurred before to the output. Returns the lines that are for standard output.
    fn new_lines(&mut self, hooks: &[&str]) -> Result<String, ExportFailure> {
        let mut lines = String::with_capacity(hooks.iter().map(|hook| hook.len() + 1).sum());
        for &hook in hooks {
            let is_new = match id_bits(hook) {
                Some(bits) => self.written.insert(bits),
                None => true,
            };
            if !is_new {
                continue;
            }
            match &mut self.output {
                ExportOutput::Stdout => lines.extend([hook, "\n"]),
                ExportOutput::Nowhere => {}
                ExportOutput::Past(past) => past.add(hook)?,
            }
        }
        Ok(lines)
    }
}

/// Writes on another thread, so that the runtime serves the node's connections even while the reader is stalled.
async fn print_lines(lines: String) -> Result<(), ExportFailure> {
    let written = tokio::task::spawn_blocking(move || {
        let mut out = Stdout::new();
        out.write_all(lines.as_bytes())?;
        out.flush()
    });
    written
        .await
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(ExportFailure::Output)
}

/// Returns a hook's id as a number, which takes less memory than its text.
fn id_bits(hook: &str) -> Option<u128> {
    // It is the first member, so the rest of the line need not be parsed again.
    let mut members = serde_json::Deserializer::from_str(hook.strip_prefix(r#"{"id":"#)?);
    let id = HookId::deserialize(&mut members).ok()?;
    u128::from_str_radix(&id.as_str().replace('-', ""), 16).ok()
}
