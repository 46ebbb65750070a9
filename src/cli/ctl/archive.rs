//! `ankusa ctl archive`.

use std::process::ExitCode;

use ankusa_actors::api::JobEnd;
use ankusa_actors::api::archive::{
    ArchivePruneLine, FlushArchive, GetArchive, PruneArchive, PruneQuery, ReconcileArchive,
    ReconcileQuery, VerifyArchive, VerifyArchiveQuery,
};
use ankusa_actors::archive::{BadObject, PruneReport, ReconcileReport};
use ankusa_actors::model::archive::Day;
use clap::Subcommand;
use hyper::StatusCode;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;
use serde_json::json;

use super::super::{print_error, print_remark};
use super::call::ApiCall;
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::error::CtlError;
use super::job_lines::last_line;
use super::render::{self, OutputShape};
use super::reply::Reply;
use super::time::TimeArg;

#[derive(Debug, Subcommand)]
pub(super) enum ArchiveVerb {
    /// Show the unarchived backlog, the last segment and the last error
    Status,
    /// Archive every accepted hook now, without waiting for a segment to fill
    Flush,
    /// Permanently delete this node's old segments, except those that a delivery or a replay needs
    Prune {
        /// Delete the segments that have only hooks up to this time, such as 2026-12-25 or 7d
        #[arg(long, value_name = "TIME")]
        until: TimeArg,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Rebuild catalogue rows from the segments in the object store; by default this node's segments. Exits 1 if one of
    /// those is missing or short
    Reconcile {
        /// Catalogue this node's segments instead
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
        /// Catalogue the segments of every node under this key prefix, and those of the peers
        #[arg(long, conflicts_with = "node")]
        all: bool,
    },
    /// Read the archive back, check every digest and list each bad object. Exits 1 if there is one
    Verify {
        /// Check only this UTC day
        #[arg(long, value_name = "YYYY-MM-DD")]
        day: Option<Day>,
    },
}

pub(super) async fn run(
    client: &NodeClient,
    verb: &ArchiveVerb,
    json: bool,
) -> Result<ExitCode, CtlError> {
    match verb {
        ArchiveVerb::Status => {
            ApiCall::<GetArchive>::new().show(client, OutputShape::Facts, json).await
        }
        ArchiveVerb::Flush => flush(client, json).await,
        ArchiveVerb::Prune { until, confirm } => prune(client, *until, confirm, json).await,
        ArchiveVerb::Reconcile { node, all } => {
            reconcile(client, &ReconcileQuery { node: node.clone(), all: *all }, json).await
        }
        ArchiveVerb::Verify { day } => verify(client, *day, json).await,
    }
}

async fn flush(client: &NodeClient, json: bool) -> Result<ExitCode, CtlError> {
    let pending = ApiCall::<GetArchive>::new().fetch(client).await?.pending;
    let pending = u64::try_from(pending).unwrap_or(0);

    let bar = SegmentBar::new("hooks");
    let call = ApiCall::<FlushArchive>::new();
    let last = last_line(
        client,
        call,
        |line| &line.end,
        move |line| {
            bar.draw(line.totals.hooks, pending, line.totals.segments);
        },
    );
    let last = last.await?;
    Ok(finish(&last, &last.end, &last.totals, json))
}

async fn prune(
    client: &NodeClient,
    until: TimeArg,
    confirm: &ConfirmArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    if confirm.needs_plan() {
        let counted = run_prune(client, &PruneQuery { until: until.text(), dry_run: true }).await?;
        if !counted.end.done {
            return Err(error_text(&counted.end).into());
        }
        if let Some(code) = confirm.decide(client, json, prune_plan(&counted.totals)) {
            return Ok(code);
        }
    }

    let last = run_prune(client, &PruneQuery { until: until.text(), dry_run: false }).await?;
    let PruneReport { segments, kept, .. } = last.totals;
    if kept > 0 {
        print_error(format_args!(
            "warning: deliveries or replays still need {}; `ankusa ctl resend --outcome dead` and `dlq purge` end dead letters",
            counted(kept, "segment")
        ));
    } else if last.end.done && segments == 0 {
        super::warn_of_no_effect("", "segment");
    }
    Ok(finish(&last, &last.end, &last.totals, json))
}

async fn run_prune(
    client: &NodeClient,
    query: &PruneQuery,
) -> Result<Reply<ArchivePruneLine>, CtlError> {
    let bar = SegmentBar::new("days");
    let call = ApiCall::<PruneArchive>::new().query(query);
    last_line(client, call, |line| &line.end, |line| bar.draw(0, 0, line.totals.segments)).await
}

fn prune_plan(totals: &PruneReport) -> ActionPlan {
    let segments = counted(totals.segments, "archive segment");
    let hooks = counted(totals.hooks, "hook");
    let mut action =
        format!("permanently delete {segments} of {} bytes, with {hooks}", totals.bytes);
    if totals.kept > 0 {
        let kept = counted(totals.kept, "segment");
        action += &format!(", and keep {kept} that deliveries or replays need");
    }
    ActionPlan::new(action, json!(totals))
}

async fn reconcile(
    client: &NodeClient,
    query: &ReconcileQuery,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let bar = SegmentBar::new("days");
    let call = ApiCall::<ReconcileArchive>::new().query(query);
    let last = last_line(
        client,
        call,
        |line| &line.end,
        move |line| {
            let totals = &line.totals;
            bar.draw(totals.days_done as u64, totals.days as u64, segments_read(totals));
        },
    );
    let last = last.await?;
    let ReconcileReport { skipped, missing, .. } = last.totals;
    let bad = last.bad.as_deref().unwrap_or_default();

    if let Some(node) = &query.node
        && last.end.done
        && segments_read(&last.totals) == 0
    {
        print_error(format_args!(
            "warning: the archive has no segment of the node {node:?}; its name is its intake.node_id, or else its host name"
        ));
    }
    if !json {
        if skipped > 0 {
            print_error(
                "some segments are unreadable; `ctl archive verify` lists them. If it lists none, they wait for the search that follows a restore or `ctl backup take-over`",
            );
        }
        print_bad(bad);
        if missing > 0 {
            print_error(format_args!(
                "the configured place of the archive lacks {} of its catalogue. Keep the originals, copy them there, and repeat this command",
                counted(missing, "segment")
            ));
        }
    }

    let printed = finish(&last, &last.end, &last.totals, json);
    Ok(if bad.is_empty() && skipped == 0 { printed } else { ExitCode::FAILURE })
}

fn segments_read(totals: &ReconcileReport) -> u64 {
    totals.catalogued + totals.present + totals.conflicts + totals.skipped
}

async fn verify(client: &NodeClient, day: Option<Day>, json: bool) -> Result<ExitCode, CtlError> {
    let bar = SegmentBar::new("days");
    let query = VerifyArchiveQuery { day: day.map(|day| day.to_string()) };
    let call = ApiCall::<VerifyArchive>::new().query(&query);
    let last = last_line(
        client,
        call,
        |line| &line.end,
        move |line| {
            let totals = &line.totals;
            bar.draw(totals.days_done as u64, totals.days as u64, totals.segments);
        },
    );
    let last = last.await?;
    let bad = last.bad.as_deref().unwrap_or_default();

    if !json {
        print_bad(bad);
    }
    let mut counts = json!(last.totals);
    counts["bad"] = bad.len().into();
    let printed = finish(&last, &last.end, &counts, json);
    Ok(if bad.is_empty() { printed } else { ExitCode::FAILURE })
}

fn print_bad(objects: &[BadObject]) {
    for BadObject { key, reason } in objects {
        print_remark(&format!("bad: {}: {}\n", render::printable(key), render::printable(reason)));
    }
}

/// Prints a job's last line: unchanged with `json`, and otherwise as its error and its `counts`. An error is a failure.
fn finish<Line>(last: &Reply<Line>, end: &JobEnd, counts: &impl Serialize, json: bool) -> ExitCode {
    let printed = if json {
        last.print(OutputShape::Facts, json)
    } else {
        if !end.done {
            print_error(error_text(end));
        }
        let mut counts = json!(counts);
        counts.as_object_mut().and_then(|counts| counts.shift_remove("days_done"));
        render::print(&counts, OutputShape::Facts, json)
    };
    if end.done { printed } else { ExitCode::FAILURE }
}

fn error_text(end: &JobEnd) -> String {
    render::error_response(StatusCode::OK, &json!(end))
}

/// The progress of a job, on standard error. It is hidden unless that is a terminal, and cleared when it is dropped.
struct SegmentBar(ProgressBar);

impl SegmentBar {
    fn new(unit: &str) -> Self {
        let template = format!("[{{bar:30}}] {{pos}}/{{len}} {unit}, {{msg}} {{elapsed}}");
        let style = ProgressStyle::with_template(&template)
            .unwrap_or_else(|_| ProgressStyle::default_bar());
        Self(ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear))
    }

    fn draw(&self, position: u64, length: u64, segments: u64) {
        self.0.set_length(length);
        self.0.set_position(position);
        self.0.set_message(format!("{segments} segments"));
    }
}
