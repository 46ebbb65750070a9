//! Waits for a job, and explains its result.

use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::replays::Replay;
use ankusa_actors::model::replay::{JobCounts, JobKind, JobStatus, SkipReason};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;
use serde_json::{Value, json};

use super::read_job;
use crate::cli::ctl::client::NodeClient;
use crate::cli::ctl::error::CtlError;
use crate::cli::ctl::gaps;
use crate::cli::ctl::render::{self, OutputShape};
use crate::cli::ctl::reply::Reply;
use crate::cli::print_error;

/// The time between two requests of `--watch`.
const POLL: Duration = Duration::from_millis(200);

/// The names in `skipped_by` that are no [`SkipReason`], and their explanations.
const OTHER_SKIPS: [(&str, &str); 9] = [
    (
        "delivered",
        "another sink lacks them, so the sinks that have them got no copy; name such a sink with --sink",
    ),
    ("still_queued", "still queued for the sink, or just delivered"),
    ("purged", "purged, and sent only by id or with --outcome purged"),
    (
        "filter",
        "the sink's filter cannot decide them, or does not select them; `ankusa ctl try ID` shows why",
    ),
    ("interactive", "interactive, and sent only by id"),
    ("superseded", "superseded by a newer hook, and sent only by id"),
    ("paused", "the sink is paused, and gets them after `ankusa ctl sinks resume`"),
    (
        "waits_for_other_sink",
        "still waiting for --sink, and only a dead letter can be taken over; repeat the command with --outcome dead, or leave out --sink to send copies",
    ),
    (
        "filtered",
        "no sink has selected them; after you correct a filter or add the first sink, add --outcome filtered",
    ),
];

/// A job as the node has sent it. The further fields replace its own.
#[derive(Serialize)]
struct StoppedJob<'a> {
    #[serde(flatten)]
    job: &'a Reply<Replay>,
    /// The gaps from the response that has created it.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delivered: Option<String>,
}

/// Waits until a job no longer runs, and prints it.
pub(super) async fn follow(
    client: &NodeClient,
    first: Reply<Replay>,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let id = render::printable(&first.id);
    let missing = (!first.missing.is_empty()).then(|| json!(first.missing));
    let has_gap = !first.missing.iter().all(gaps::is_expired);

    let job = wait_for_job(client, first, &id).await?;
    explain(&job, &id);

    // Only a lifecycle job has all of its outcomes when it is done.
    let dead = job.counts.dead;
    let has_failed_deliveries = job.kind == JobKind::Lifecycle && dead > 0;
    if has_failed_deliveries {
        print_error(format_args!(
            "failed deliveries: {dead}; `ankusa ctl status` shows the last error"
        ));
    }

    let delivered = label_unfinished(&job.counts, job.queued_deliveries, &id).filter(|_| !json);
    let printed =
        render::print(&StoppedJob { job: &job, missing, delivered }, OutputShape::Facts, json);

    let is_done = job.state == JobStatus::Done && job.error.is_none();
    Ok(if is_done && !has_failed_deliveries && !has_gap { printed } else { ExitCode::FAILURE })
}

/// Polls a job until it no longer runs. Draws a bar if standard error is a terminal.
pub(in crate::cli::ctl) async fn wait_for_job(
    client: &NodeClient,
    mut job: Reply<Replay>,
    id: &str,
) -> Result<Reply<Replay>, CtlError> {
    let style = ProgressStyle::with_template("[{bar:30}] {percent}% {msg} {elapsed}");
    let style = style.map_err(|error| error.to_string())?;
    let bar = ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear);

    let mut reported = None;
    while job.state == JobStatus::Running {
        let JobCounts { scanned, total, moved, skipped, .. } = job.counts;
        let waiting = job.waiting.as_deref().map(render::printable);
        let why = waiting.as_ref().map(|why| format!(", waiting ({why})")).unwrap_or_default();
        bar.set_length(total.max(1));
        bar.set_position(scanned);
        bar.set_message(format!("{} moved, {skipped} skipped{why}", job.unit.counted(moved)));

        // Without a bar, a job that cannot continue would look like a hang.
        if bar.is_hidden() && waiting.is_some() && waiting != reported && moved + skipped == 0 {
            print_error(format_args!("replay job {id} is running{why}"));
            reported = waiting;
        }

        tokio::time::sleep(POLL).await;
        job = read_job(client, &job.id).await.map_err(|why| {
            format!("{why}; the job is not affected: ankusa ctl replays show {id} --watch")
        })?;
    }
    Ok(job)
}

/// A job is done once its deliveries are queued, so its count of those delivered can still rise.
fn label_unfinished(counts: &JobCounts, queued: u64, id: &str) -> Option<String> {
    let JobCounts { delivered, dead, .. } = *counts;
    if delivered + dead >= queued {
        return None;
    }
    Some(format!("{delivered} so far; for the current count: ankusa ctl replays show {id}"))
}

/// Leaves out the causes that do not apply to a job with this `outcome`.
fn skip_explanation(reason: SkipReason, outcome: Option<&str>) -> &'static str {
    if reason == SkipReason::NoSink && outcome == Some("filtered") {
        "still excluded by the sink's filter, or the sink is disabled or gone; `ankusa ctl try ID` shows the test that a hook fails"
    } else {
        reason.explanation()
    }
}

/// Reports on standard error why a stopped job did not send everything.
pub(in crate::cli::ctl) fn explain(job: &Replay, id: &str) {
    for reason in SkipReason::ALL {
        if let count @ 1.. = job.counts.skipped_for(reason) {
            let explanation = skip_explanation(reason, job.filter.outcome.as_deref());
            print_error(format_args!("skipped {}: {explanation}", job.unit.counted(count)));
        }
    }
    if job.counts.skipped_for(SkipReason::Unverified) > 0 {
        print_error(
            "note: if the host's clock was wrong when they arrived, add its error, such as --clock-error 15m. Otherwise a \
             hook with an old timestamp may be a replayed request",
        );
    }
    for (reason, explanation) in OTHER_SKIPS {
        if let Some(&count) = job.counts.skipped_by.get(reason) {
            print_error(format_args!("skipped {}: {explanation}", job.unit.counted(count)));
        }
    }
    gaps::report_undecided(job.counts.skipped_by.get("undecided").copied().unwrap_or(0));

    if job.state == JobStatus::Paused {
        print_error(format_args!(
            "the job is paused; continue it with: ankusa ctl replays resume {id}"
        ));
    }

    // A resend prints its own counts, and a search job has retried the hooks that were still queued.
    let has_retried =
        job.kind == JobKind::Resend || job.counts.skipped_by.contains_key("still_queued");
    if job.state == JobStatus::Done && job.counts.moved == 0 && !has_retried {
        let noun = if job.kind == JobKind::Lifecycle { "event" } else { "hook" };
        match job.counts.skipped {
            0 => print_error(format_args!("no {noun} matched the filter")),
            _ => {
                print_error(format_args!("warning: every {noun} was skipped, so nothing was sent"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_of_deliveries_that_can_still_rise_is_labelled() {
        for (delivered, is_labelled) in [(1, true), (2, false)] {
            let counts = JobCounts { moved: 1, delivered, ..JobCounts::default() };
            assert_eq!(
                label_unfinished(&counts, 2, "7").is_some_and(|it| it.contains("so far")),
                is_labelled
            );
        }
    }

    #[test]
    fn a_hook_that_is_still_filtered_is_explained_by_its_filter() {
        let of_outcome = |name| skip_explanation(SkipReason::NoSink, Some(name));
        assert!(of_outcome("filtered").starts_with("still excluded by the sink's filter"));
        assert_eq!(of_outcome("dead"), SkipReason::NoSink.explanation());
    }
}
