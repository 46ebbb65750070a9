//! `ankusa ctl export --follow`: prints each new hook once it is durable.
//!
//! The command keeps a position, and requests the hooks after it. The tail only wakes it, so a lost event or connection loses
//! no hook. The command closes the tail while its output is stalled, and then holds nothing on the node.

use std::collections::{BTreeMap, HashSet};
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::history::{ExportHooks, ExportQuery, FollowReport};
use ankusa_actors::api::tail::TailEvents;
use bytes::Bytes;
use futures_util::future::try_join_all;
use http_body_util::BodyExt;
use reqwest::Body;
use serde::de::Error;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::{
    ExportArgs, ExportFailure, ExportOutput, ExportState, LinePage, id_bits, node_prefix, prefixed,
    print_lines,
};
use crate::cli::ctl::call::ApiCall;
use crate::cli::ctl::client::NodeClient;
use crate::cli::ctl::error::{ClientError, CtlError};
use crate::cli::ctl::scan::{ScanProgress, request_page};
use crate::cli::ctl::{gaps, other_nodes};
use crate::cli::output::output_closed;
use crate::cli::print_error;

/// The shortest time between two requests of a reader that has caught up. On a busy node it collects hooks into pages.
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);

/// The wait before a failed request is repeated.
const RETRY_WAIT: Duration = Duration::from_secs(1);

/// A write that takes longer shows that the reader has stalled.
const STALLED_AFTER: Duration = Duration::from_secs(1);

/// A tail that is silent for this long has missed three heartbeats, and is opened again.
const TAIL_SILENCE: Duration = Duration::from_secs(35);

/// The most memory for the hooks of `--since`. The command often runs on the node's host.
const MAX_PAST_MIB: usize = 256;

/// Whether the node is down or busy, so that a later request can succeed.
fn is_temporary(error: &ClientError) -> bool {
    match error {
        ClientError::Rejected { status, .. } => status.is_server_error(),
        ClientError::Unreadable(_) | ClientError::OnlyOnSocket { .. } => false,
        ClientError::NoSocket { .. }
        | ClientError::Unreachable { .. }
        | ClientError::NotANode { .. }
        | ClientError::Request(_) => true,
    }
}

/// Runs until standard output closes, or a node rejects a request.
pub(super) async fn run(nodes: &[NodeClient], args: &ExportArgs) -> Result<ExitCode, CtlError> {
    tokio::select! {
        () = output_closed() => Ok(ExitCode::FAILURE),
        result = follow(nodes, args) => result.map_or_else(ExportFailure::into_exit, |()| Ok(ExitCode::SUCCESS)),
    }
}

async fn follow(nodes: &[NodeClient], args: &ExportArgs) -> Result<(), ExportFailure> {
    let query = args.query()?;

    // Take the positions before the export of the past, so that the two overlap instead of leaving a gap.
    let mut followers = Vec::new();
    for node in nodes {
        let export =
            ExportState::new(ExportQuery { after: Some("now".to_owned()), ..query.clone() });
        followers.push(Follower::start(node, node_prefix(nodes, node), export).await?);
    }
    let covered = followers.iter_mut().flat_map(|follower| follower.export.covered.pop());
    other_nodes::report(&covered.collect::<Vec<_>>());
    // Other commands check their values at the end, which this one may never reach.
    args.selection.named().warn_of_values(nodes).await;

    let has_past = query.criteria.time.since.is_some();
    let printed = if has_past { print_past(nodes, query).await? } else { HashSet::new() };

    print_error("waiting for new hooks");
    try_join_all(followers.into_iter().map(|follower| follower.run(&printed))).await?;
    Ok(())
}

/// Prints an ordinary export, but oldest first. Returns the ids of its hooks.
async fn print_past(
    nodes: &[NodeClient],
    query: ExportQuery,
) -> Result<HashSet<u128>, ExportFailure> {
    let mut export = ExportState::new(query);
    export.output = ExportOutput::Past(PastHooks::default());
    for node in nodes {
        export.add_node(node, &node_prefix(nodes, node)).await?;
    }
    export.undecided.report();

    if let ExportOutput::Past(past) = export.output {
        for line in past.lines.into_values() {
            print_lines(line).await?;
        }
    }
    Ok(export.written)
}

/// The hooks of `--since`, which wait in memory because the node returns the newest first.
#[derive(Default)]
pub(super) struct PastHooks {
    /// By id, which sorts by time.
    lines: BTreeMap<Option<u128>, String>,
    bytes: usize,
}

impl PastHooks {
    pub(super) fn add(&mut self, hook: &str) -> Result<(), CtlError> {
        self.bytes += hook.len();
        if self.bytes > MAX_PAST_MIB << 20 {
            return Err(format!(
                "--follow sorts the hooks of --since in memory, and they exceed {MAX_PAST_MIB} MiB; choose a later time or fewer hooks"
            ).into());
        }
        self.lines.entry(id_bits(hook)).or_default().push_str(&marked_line(hook));
        Ok(())
    }
}

/// Returns a hook's line with the member `follow`, which tells `ankusa send` that the lines are in order.
fn marked_line(hook: &str) -> String {
    let members = hook.strip_suffix('}').unwrap_or_default();
    format!("{members},\"follow\":true}}\n")
}

/// The new hooks of one page.
struct NewLines {
    text: String,
    /// The node has further hooks already.
    has_more: bool,
}

/// Follows one node.
struct Follower<'a> {
    node: &'a NodeClient,
    /// The start of a message about the node.
    prefix: String,
    /// `after` in its query is the position.
    export: ExportState,
    tail: Option<Body>,
    /// The reason that the last request failed, which is printed already.
    outage: Option<String>,
}

impl<'a> Follower<'a> {
    /// Takes the node's newest position. Any failure is final, so that a wrong address does not look like a quiet node.
    async fn start(
        node: &'a NodeClient,
        prefix: String,
        export: ExportState,
    ) -> Result<Self, CtlError> {
        let failed = |why: ClientError| prefixed(&prefix, &why);
        let mut follower = Self { node, prefix: prefix.clone(), export, tail: None, outage: None };
        let body = follower.request_page().await.map_err(failed)?;

        let report = follower.pass_page(&body).map_err(failed)?.report;
        gaps::report_discarding(&prefix, &report.scan.discarding_sources);
        follower.export.covered.extend(report.coverage.fleet);
        Ok(follower)
    }

    /// Prints the new hooks that are not among the ids `printed`. It ends only with an error.
    async fn run(mut self, printed: &HashSet<u128>) -> Result<(), ExportFailure> {
        loop {
            let began = Instant::now();
            match self.next_lines(printed).await {
                Ok(NewLines { text, has_more }) => {
                    self.print(text).await?;
                    if !has_more {
                        self.wait_for_hook(began + REQUEST_INTERVAL).await;
                    }
                }
                Err(error) => {
                    let why = prefixed(&self.prefix, &error);
                    if !is_temporary(&error) {
                        return Err(why.into());
                    }
                    if self.outage.as_ref() != Some(&why) {
                        print_error(format_args!("waiting for the node: {why}"));
                    }
                    self.outage = Some(why);
                    sleep(RETRY_WAIT).await;
                }
            }
        }
    }

    async fn next_lines(&mut self, printed: &HashSet<u128>) -> Result<NewLines, ClientError> {
        // The tail is opened first, so that it has an event for each hook that is too new for the page.
        if self.tail.is_none() {
            self.tail = Some(self.open_tail().await?);
        }
        let body = self.request_page().await?;
        if self.outage.take().is_some() {
            print_error(format_args!("{}the node responds again", self.prefix));
        }

        let LinePage { hooks, report } = self.pass_page(&body)?;
        let has_more = report.follow.is_some_and(|follow| follow.has_more);
        let is_new = |hook: &&str| id_bits(hook).is_none_or(|id| !printed.contains(&id));
        Ok(NewLines { text: hooks.into_iter().filter(is_new).map(marked_line).collect(), has_more })
    }

    async fn print(&mut self, text: String) -> Result<(), ExportFailure> {
        let mut printing = pin!(print_lines(text));
        if let Ok(result) = timeout(STALLED_AFTER, &mut printing).await {
            return result;
        }
        self.tail = None;
        printing.await
    }

    /// Waits until the node may have another hook, and at least until `earliest`.
    async fn wait_for_hook(&mut self, earliest: Instant) {
        let Some(tail) = &mut self.tail else { return };
        let mut is_open = next_event(tail).await;

        // The next page covers the further events of this time too.
        while is_open && Instant::now() < earliest {
            is_open = timeout_at(earliest, next_event(tail)).await.unwrap_or(true);
        }
        if !is_open {
            self.tail = None;
            sleep_until(earliest).await;
        }
    }

    /// Opens the tail of all sources. With that of one quiet source, the position would fall behind the others' hooks, and
    /// the next page would have to read them from the archive.
    async fn open_tail(&self) -> Result<Body, ClientError> {
        Ok(ApiCall::<TailEvents>::new().send(self.node).await?.into_body())
    }

    async fn request_page(&self) -> Result<Bytes, ClientError> {
        request_page::<ExportHooks>(self.node, &self.export.query, ScanProgress::default()).await
    }

    /// Parses a page, moves the position past it, and reports the hooks that it has left out.
    fn pass_page<'b>(&mut self, body: &'b [u8]) -> Result<LinePage<'b>, ClientError> {
        let page = LinePage::parse(body)?;
        let Some(FollowReport { position, .. }) = &page.report.follow else {
            return Err(serde_json::Error::missing_field("position").into());
        };
        self.export.query.after = Some(position.clone());

        self.export.report_problems(&page.report, &self.prefix);
        std::mem::take(&mut self.export.undecided).report();
        gaps::report(page.report.coverage.missing.iter().map(|gap| (self.prefix.clone(), gap)));
        Ok(page)
    }
}

/// Waits for an event. Returns false if the tail ends, breaks or stays silent instead. An empty line is only a heartbeat.
async fn next_event(tail: &mut Body) -> bool {
    while let Ok(Some(Ok(frame))) = timeout(TAIL_SILENCE, tail.frame()).await {
        if frame.data_ref().is_some_and(|data| !data.trim_ascii().is_empty()) {
            return true;
        }
    }
    false
}
