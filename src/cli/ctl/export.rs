//! `ankusa ctl export`, and the request for one page of a scan.

use std::collections::BTreeSet;
use std::collections::HashSet;
use std::io::{ErrorKind, Write};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use ankusa_actors::history::{PayloadCursor, Unreadable};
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

use super::super::http::read_body;
use super::super::output::Stdout;
use super::super::print_error;
use super::call::{Call, LONG_LIMIT};
use super::client::Client;
use super::gaps::{Undecided, WithoutHistory};
use super::reply::Reply;
use super::search::Selection;
use super::{gaps, render};

/// Enough for a segment of small hooks, so that the node reads it once.
const PAGE_HOOKS: &str = "50000";

/// The wait before a request is repeated while the node runs other scans, and the number of attempts.
const BUSY_WAIT: Duration = Duration::from_millis(250);
const BUSY_ATTEMPTS: u32 = 2_400;

/// The duration of a scan from which it shows its progress, and the time between two updates.
const PROGRESS_AFTER: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct ExportArgs {
    #[command(flatten)]
    pub(super) selection: Selection,
}

/// A page of an export or a search. A search of history, and an older node, lack the members that have defaults.
#[derive(Deserialize)]
pub(super) struct Page<Hook> {
    pub(super) hooks: Vec<Hook>,
    pub(super) next_cursor: Option<String>,
    pub(super) unreadable: Vec<Reply<Unreadable>>,
    pub(super) oldest_at: Option<u64>,
    #[serde(default)]
    pub(super) undecided: u64,
    #[serde(default)]
    pub(super) warnings: Vec<String>,
    pub(super) without_history: Option<WithoutHistory>,
    #[serde(default)]
    pub(super) missing: Vec<Reply<Unreadable>>,
    #[serde(default)]
    pub(super) discarding_sources: Value,
}

#[derive(Deserialize)]
struct Identified<'a> {
    id: &'a str,
}

/// The state of a scan before one of its pages.
pub(super) struct Progress<'a> {
    /// `None` hides the progress.
    pub(super) began: Option<Instant>,
    pub(super) found: usize,
    pub(super) cursor: Option<&'a str>,
}

impl Progress<'_> {
    /// Draws a line during `request` if standard error is a terminal, and clears it before the caller prints anything.
    async fn during<T>(&self, request: impl Future<Output = T>) -> T {
        let reached = self.cursor.and_then(|it| it.parse::<PayloadCursor>().ok()?.reached_ms());
        let reached = reached.map(|ms| format!(", back to {}", format_instant(ms)));
        let state = format!("{} found{}", self.found, reached.unwrap_or_default());
        let (mut request, mut line) = (std::pin::pin!(request), None);
        loop {
            if let Ok(response) = tokio::time::timeout(PROGRESS_INTERVAL, &mut request).await {
                return response;
            }
            if let Some(age) = self.began.map(|at| at.elapsed()).filter(|it| *it > PROGRESS_AFTER) {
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
    node: &Client,
    target: &str,
    progress: Progress<'_>,
) -> Result<(StatusCode, Bytes), String> {
    let mut attempts = 0;
    loop {
        let response = progress.during(node.send_empty(Method::GET, target, LONG_LIMIT)).await?;
        let (status, body) = read_body(response).await.map_err(|error| error.to_string())?;
        let is_busy = status == StatusCode::SERVICE_UNAVAILABLE
            && serde_json::from_slice::<Value>(&body)
                .is_ok_and(|it| it["error"] == "too_many_scans");
        attempts += 1;
        if !is_busy || attempts == BUSY_ATTEMPTS {
            return Ok((status, body));
        }
        if attempts == 8 {
            print_error("waiting for other searches or exports on the node");
        }
        tokio::time::sleep(BUSY_WAIT).await;
    }
}

/// The reason that the export of a node ended early.
enum Failure {
    Node(String),
    Output(std::io::Error),
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Node(why)
    }
}

struct Export {
    parameters: Vec<(&'static str, String)>,
    /// Nodes can share an archive, and a node can repeat a hook that has many replayed copies.
    written: HashSet<u128>,
    /// Those about the filter that are already printed.
    warnings: BTreeSet<String>,
    undecided: Undecided,
    is_complete: bool,
    /// The hooks are only counted.
    is_silent: bool,
}

/// Returns the number of hooks that an export with these parameters would print.
pub(super) async fn count(
    node: &Client,
    parameters: Vec<(&'static str, String)>,
) -> Result<u64, String> {
    let mut export = Export { is_silent: true, ..Export::new(parameters) };
    export.node(node, "").await.map_err(|failure| match failure {
        Failure::Node(why) => why,
        Failure::Output(error) => error.to_string(),
    })?;
    export.undecided.report();
    Ok(export.written.len() as u64)
}

/// Exports the nodes one after the other. One that fails does not stop the others.
pub(super) async fn run(nodes: &[Client], args: &ExportArgs) -> Result<ExitCode, String> {
    let mut export = Export::new(args.selection.parameters()?);
    for node in nodes {
        let prefix = if nodes.len() > 1 { format!("{node}: ") } else { String::new() };
        match export.node(node, &prefix).await {
            Ok(()) => {}
            Err(Failure::Output(error)) if error.kind() == ErrorKind::BrokenPipe => {
                return Ok(ExitCode::FAILURE);
            }
            Err(Failure::Output(error)) => return Err(format!("cannot write the export: {error}")),
            Err(Failure::Node(why)) => {
                // Connection errors start with the URL.
                print_error(format_args!("{prefix}{}", why.strip_prefix(&prefix).unwrap_or(&why)));
                export.is_complete = false;
            }
        }
    }
    export.undecided.report();
    // A body that cannot be parsed does not match a filter, but a hook whose type or outcome is unknown may match.
    let needs_history = export
        .parameters
        .iter()
        .any(|it| matches!(it.0, "event_type" | "outcome" | "sink" | "status"));
    let is_complete = export.is_complete && !(needs_history && export.undecided.missing > 0);
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Export {
    fn new(parameters: Vec<(&'static str, String)>) -> Self {
        Self {
            parameters,
            written: HashSet::new(),
            undecided: Undecided::default(),
            warnings: BTreeSet::new(),
            is_complete: true,
            is_silent: false,
        }
    }

    async fn node(&mut self, node: &Client, prefix: &str) -> Result<(), Failure> {
        // A frozen node accepts connections, and would delay the others by the long timeout.
        Call::get("/health").send(node).await?;
        let (mut cursor, began) = (None::<String>, Some(Instant::now()));
        loop {
            let progress = Progress { began, found: self.written.len(), cursor: cursor.as_deref() };
            let (status, body) = page(node, &self.target(progress.cursor), progress).await?;
            if !status.is_success() {
                let error = serde_json::from_slice(&body).unwrap_or_default();
                return Err(render::search_refusal(status, &error).into());
            }
            let page: Page<&RawValue> = serde_json::from_slice(&body)
                .map_err(|error| format!("cannot read the node's response: {error}"))?;
            self.write(&page.hooks).map_err(Failure::Output)?;
            self.undecided.add(page.undecided, page.without_history);
            for warning in page.warnings {
                if self.warnings.insert(warning.clone()) {
                    print_error(format_args!("warning: {warning}"));
                }
            }
            for range in page.unreadable {
                let ([from, to], reason) =
                    ([range.from, range.to].map(format_instant), &range.reason);
                print_error(format_args!(
                    "{prefix}the export is incomplete: cannot read the hooks from {from} to {to}: {reason}"
                ));
                self.is_complete = false;
            }
            cursor = page.next_cursor;
            if cursor.is_none() {
                // Each page has those of the entire export.
                gaps::report(page.missing.iter().map(|gap| (prefix.to_owned(), &**gap)));
                self.is_complete &= page.missing.iter().all(|gap| gaps::is_expired(gap));
                gaps::report_discarding(prefix, &page.discarding_sources);
                return Ok(());
            }
        }
    }

    fn target(&self, cursor: Option<&str>) -> String {
        let mut query = Serializer::new(String::new());
        query.extend_pairs(&self.parameters).append_pair("limit", PAGE_HOOKS);
        query.extend_pairs(cursor.map(|cursor| ("cursor", cursor)));
        format!("/v1/export?{}", query.finish())
    }

    fn write(&mut self, hooks: &[&RawValue]) -> std::io::Result<()> {
        let mut lines = String::new();
        for hook in hooks {
            let id = serde_json::from_str::<Identified<'_>>(hook.get()).ok();
            let id = id.and_then(|it| HookId::parse(it.id));
            let bits =
                id.and_then(|id| u128::from_str_radix(&id.as_str().replace('-', ""), 16).ok());
            if bits.is_none_or(|bits| self.written.insert(bits)) && !self.is_silent {
                lines.extend([hook.get(), "\n"]);
            }
        }
        let mut out = Stdout::new();
        out.write_all(lines.as_bytes())?;
        out.flush()
    }
}
