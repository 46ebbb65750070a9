//! Long jobs of the control socket, which stream their progress as JSON lines.

use std::time::Duration;

use ankusa_actors::api::{JobEnd, Lines};
use axum::body::Body;
use futures_util::stream;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::reply::Reply;

/// Time between two progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// The state of a job, from which one line is built.
pub(super) struct JobSnapshot<Progress, Output> {
    pub(super) progress: Progress,
    /// `None` unless the job has finished.
    pub(super) output: Option<Output>,
    pub(super) end: JobEnd,
}

/// Runs a job, and streams a `line` for each snapshot. A panic ends the job with the error from `panicked`.
///
/// A client that disconnects cancels the job. A client that stops reading does not pause it, because a paused job could delay a
/// reopen of the store.
pub(super) fn stream<Progress, Output, Error, Line>(
    progress: watch::Receiver<Progress>,
    job: impl Future<Output = Result<Output, Error>> + Send + 'static,
    panicked: fn() -> Error,
    line: fn(JobSnapshot<Progress, Output>) -> Line,
) -> Reply<Lines<Line>>
where
    Progress: Clone + Send + Sync + 'static,
    Output: Send + 'static,
    Error: Into<JobEnd> + Send + 'static,
    Line: Serialize + JsonSchema + 'static,
{
    let mut task = JoinSet::new();
    task.spawn(job);

    // The stream owns the task, so dropping the response aborts it.
    let lines = stream::unfold((task, progress), move |(mut task, progress)| async move {
        let (output, end) = match timeout(PROGRESS_INTERVAL, task.join_next()).await {
            Err(_running) => (None, JobEnd::default()),
            Ok(Some(joined)) => match joined.unwrap_or_else(|_| Err(panicked())) {
                Ok(output) => (Some(output), JobEnd::done()),
                Err(error) => (None, error.into()),
            },
            // The previous line was the last.
            Ok(None) => return None,
        };

        let snapshot = JobSnapshot { progress: progress.borrow().clone(), output, end };
        let text = serde_json::to_string(&line(snapshot)).map(|json| json + "\n");
        Some((text, (task, progress)))
    });
    Reply::lines(Body::from_stream(lines))
}
