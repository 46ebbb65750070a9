//! `ankusa ctl export`, and the request for one page of a scan.

mod follow;
pub(super) mod line_options;

use std::collections::{BTreeSet, HashSet};
use std::io::{ErrorKind, Write};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use ankusa_actors::history::{CoveredNodes, PayloadCursor, Unreadable};
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::input::format_instant;
use bytes::Bytes;
use clap::Args;
use hyper::{Method, StatusCode};
use indicatif::{ProgressBar, ProgressFinish};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use url::form_urlencoded::Serializer;

use self::follow::PastHooks;
use super::super::http::read_body;
use super::super::output::Stdout;
use super::super::print_error;
use super::client::NodeClient;
use super::gaps::{UndecidedHooks, WithoutHistory};
use super::reply::Reply;
use super::search::HookSelection;
use super::untyped::{LONG_TIMEOUT, UntypedCall};
use super::{gaps, other_nodes, render};

/// Enough for a segment of small hooks, so that the node reads it once.
const PAGE_HOOKS: &str = "50000";

/// The wait before a request is repeated while the node runs other scans, and the number of attempts.
const BUSY_WAIT: Duration = Duration::from_millis(250);
const BUSY_ATTEMPTS: u32 = 2_400;

/// The attempt after which the user is told of the wait.
const BUSY_NOTE_ATTEMPT: u32 = 8;

/// The parameters that select by facts from a hook's history.
const HISTORY_PARAMETERS: [&str; 4] = ["event_type", "outcome", "sink", "status"];

/// The duration of a scan from which it shows its progress, and the time between two updates.
const PROGRESS_AFTER: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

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
    /// Returns the query parameters that select the hooks, and the members of their lines.
    pub(super) fn parameters(&self) -> Result<Vec<(&'static str, String)>, String> {
        let mut parameters = self.selection.parameters()?;
        parameters.extend(line_options::parameters(self.redact, self.with_credentials));
        Ok(parameters)
    }
}

/// A page of an export or a search. A search of history lacks the members that have defaults.
#[derive(Deserialize)]
pub(super) struct Page<Hook> {
    pub(super) hooks: Vec<Hook>,
    pub(super) next_cursor: Option<String>,
    pub(super) unreadable: Vec<Reply<Unreadable>>,
    pub(super) oldest_at: Option<u64>,
    pub(super) searched_at: Option<u64>,
    #[serde(default)]
    pub(super) undecided: u64,
    #[serde(default)]
    pub(super) warnings: Vec<String>,
    pub(super) without_history: Option<WithoutHistory>,
    #[serde(default)]
    pub(super) missing: Vec<Reply<Unreadable>>,
    #[serde(default)]
    pub(super) discarding_sources: Value,
    pub(super) fleet: Option<CoveredNodes>,
    /// Only a page of `--follow` has this member and the next.
    position: Option<String>,
    #[serde(default)]
    has_more: bool,
}

impl<'a> Page<&'a RawValue> {
    fn parse(body: &'a [u8]) -> Result<Self, String> {
        serde_json::from_slice(body)
            .map_err(|error| format!("cannot read the node's response: {error}"))
    }
}

#[derive(Deserialize)]
struct Identified<'a> {
    id: &'a str,
}

/// The state of a scan before one of its pages.
pub(super) struct ScanProgress<'a> {
    /// `None` hides the progress.
    pub(super) began: Option<Instant>,
    pub(super) found: usize,
    pub(super) cursor: Option<&'a str>,
}

impl ScanProgress<'_> {
    /// Draws a line during `request` if standard error is a terminal, and clears it before the caller prints anything.
    async fn during<T>(&self, request: impl Future<Output = T>) -> T {
        let mut state = format!("{} found", self.found);
        let cursor = self.cursor.and_then(|cursor| cursor.parse::<PayloadCursor>().ok());
        if let Some(ms) = cursor.and_then(|cursor| cursor.reached_ms()) {
            state += &format!(", back to {}", format_instant(ms));
        }

        let mut request = std::pin::pin!(request);
        let mut line = None;
        loop {
            if let Ok(response) = tokio::time::timeout(PROGRESS_INTERVAL, &mut request).await {
                return response;
            }
            let Some(age) = self.began.map(|began| began.elapsed()) else { continue };
            if age > PROGRESS_AFTER {
                let new = || ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
                let line = line.get_or_insert_with(new);
                line.set_message(format!("searching for {} s: {state}", age.as_secs()));
                line.tick();
            }
        }
    }
}

/// Requests one page and returns its status and body. Waits for up to ten minutes while the node runs other scans.
pub(super) async fn page(
    node: &NodeClient,
    target: &str,
    progress: ScanProgress<'_>,
) -> Result<(StatusCode, Bytes), String> {
    let mut attempts = 0;
    loop {
        let response = progress.during(node.send_empty(Method::GET, target, LONG_TIMEOUT)).await?;
        let (status, body) = read_body(response).await.map_err(|error| error.to_string())?;

        let is_busy = status == StatusCode::SERVICE_UNAVAILABLE
            && serde_json::from_slice::<Value>(&body)
                .is_ok_and(|body| body["error"] == "too_many_scans");
        attempts += 1;
        if !is_busy || attempts == BUSY_ATTEMPTS {
            return Ok((status, body));
        }

        if attempts == BUSY_NOTE_ATTEMPT {
            print_error("waiting for other searches or exports on the node");
        }
        tokio::time::sleep(BUSY_WAIT).await;
    }
}

/// The reason that the export of a node ended early.
enum ExportFailure {
    Node(String),
    Output(std::io::Error),
}

impl ExportFailure {
    /// Returns the result of a command that this failure ends. A closed pipe needs no message.
    fn into_exit(self) -> Result<ExitCode, String> {
        match self {
            Self::Node(why) => Err(why),
            Self::Output(error) if error.kind() == ErrorKind::BrokenPipe => Ok(ExitCode::FAILURE),
            Self::Output(error) => Err(format!("cannot write the export: {error}")),
        }
    }
}

impl From<String> for ExportFailure {
    fn from(why: String) -> Self {
        Self::Node(why)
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
    parameters: Vec<(&'static str, String)>,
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

/// Returns the number of hooks that an export with these parameters would print, and the nodes that it covers.
pub(super) async fn count(
    node: &NodeClient,
    parameters: Vec<(&'static str, String)>,
) -> Result<(u64, Option<CoveredNodes>), String> {
    let mut export = ExportState { output: ExportOutput::Nowhere, ..ExportState::new(parameters) };
    export.add_node(node, "").await.map_err(|failure| match failure {
        ExportFailure::Node(why) => why,
        ExportFailure::Output(error) => error.to_string(),
    })?;
    export.undecided.report();
    Ok((export.written.len() as u64, export.covered.pop()))
}

/// Exports the nodes one after the other. One that fails does not stop the others.
pub(super) async fn run(nodes: &[NodeClient], args: &ExportArgs) -> Result<ExitCode, String> {
    if args.follow {
        return follow::run(nodes, args).await;
    }

    let mut export = ExportState::new(args.parameters()?);
    for node in nodes {
        let prefix = node_prefix(nodes, node);
        match export.add_node(node, &prefix).await {
            Ok(()) => {}
            Err(failure @ ExportFailure::Output(_)) => return failure.into_exit(),
            Err(ExportFailure::Node(why)) => {
                // Connection errors start with the URL.
                print_error(format_args!("{prefix}{}", why.trim_prefix(&prefix)));
                export.is_complete = false;
            }
        }
    }
    export.undecided.report();
    other_nodes::report(&export.covered);

    // A body that cannot be parsed does not match a filter, but a hook whose type or outcome is unknown may match.
    let needs_history = export.parameters.iter().any(|(name, _)| HISTORY_PARAMETERS.contains(name));
    let is_complete = export.is_complete && !(needs_history && export.undecided.missing > 0);
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the start of a message about `node`, which is empty if it is the only one.
fn node_prefix(nodes: &[NodeClient], node: &NodeClient) -> String {
    if nodes.len() > 1 { format!("{node}: ") } else { String::new() }
}

impl ExportState {
    fn new(parameters: Vec<(&'static str, String)>) -> Self {
        Self {
            parameters,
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
        // A frozen node accepts connections, and would delay the others by the long timeout.
        UntypedCall::get("/health").send(node).await?;

        let began = Some(Instant::now());
        let mut cursor = None::<String>;
        loop {
            let progress =
                ScanProgress { began, found: self.written.len(), cursor: cursor.as_deref() };
            let target = self.target(progress.cursor.map(|cursor| ("cursor", cursor)));
            let (status, body) = page(node, &target, progress).await?;
            if !status.is_success() {
                let error = serde_json::from_slice(&body).unwrap_or_default();
                return Err(render::error_response(status, &error).into());
            }
            let page = Page::parse(&body)?;

            self.write(&page.hooks)?;
            self.report_problems(&page, prefix);

            cursor = page.next_cursor;
            if cursor.is_none() {
                // Each page has the gaps of the entire export, so only the last one's are reported.
                gaps::report(page.missing.iter().map(|gap| (prefix.to_owned(), &**gap)));
                self.is_complete &= page.missing.iter().all(|gap| gaps::is_expired(gap));
                gaps::report_discarding(prefix, &page.discarding_sources);
                self.covered.extend(page.fleet);
                return Ok(());
            }
        }
    }

    /// Counts the hooks that a page left out, and prints its new warnings and its unreadable ranges.
    fn report_problems(&mut self, page: &Page<&RawValue>, prefix: &str) {
        self.undecided.add(page.undecided, page.without_history);
        for warning in &page.warnings {
            if self.warnings.insert(warning.clone()) {
                print_error(format_args!("warning: {warning}"));
            }
        }

        for range in &page.unreadable {
            let from = format_instant(range.from);
            let to = format_instant(range.to);
            let reason = &range.reason;
            print_error(format_args!(
                "{prefix}the export is incomplete: cannot read the hooks from {from} to {to}: {reason}"
            ));
            self.is_complete = false;
        }
    }

    /// `start` is the parameter that names the start of the page.
    fn target(&self, start: Option<(&str, &str)>) -> String {
        let mut query = Serializer::new(String::new());
        query.extend_pairs(&self.parameters).append_pair("limit", PAGE_HOOKS);
        query.extend_pairs(start);
        format!("/v1/export?{}", query.finish())
    }

    /// Outputs the hooks that have not occurred before.
    fn write(&mut self, hooks: &[&RawValue]) -> Result<(), ExportFailure> {
        let mut lines = String::new();
        for hook in hooks {
            let is_new = match id_bits(hook) {
                Some(bits) => self.written.insert(bits),
                None => true,
            };
            if !is_new {
                continue;
            }
            match &mut self.output {
                ExportOutput::Stdout => lines.extend([hook.get(), "\n"]),
                ExportOutput::Nowhere => {}
                ExportOutput::Past(past) => past.add(hook)?,
            }
        }

        let mut out = Stdout::new();
        out.write_all(lines.as_bytes()).and_then(|()| out.flush()).map_err(ExportFailure::Output)
    }
}

/// Returns a hook's id as a number, which takes less memory than its text.
fn id_bits(hook: &RawValue) -> Option<u128> {
    let identified: Identified<'_> = serde_json::from_str(hook.get()).ok()?;
    let id = HookId::parse(identified.id)?;
    u128::from_str_radix(&id.as_str().replace('-', ""), 16).ok()
}
