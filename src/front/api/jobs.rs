//! Long jobs of the control socket, which stream their progress as JSON lines.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Time between two progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Runs a job and streams `report`. The last line also has the members that the job returns, including `done` or `error`,
/// or those from `panicked` if it panics. A client that disconnects cancels the job. A client that stops reading does not
/// pause it, because a paused job could delay a reopen of the store.
pub(super) fn stream<R: Serialize + Send + Sync + 'static>(
    report: watch::Receiver<R>,
    job: impl Future<Output = Value> + Send + 'static,
    panicked: fn() -> Value,
) -> Response {
    let mut task = JoinSet::new();
    task.spawn(job);

    // The stream owns the task, so dropping the response aborts it.
    let lines = stream::unfold((task, report), move |(mut task, report)| async move {
        let ended = timeout(PROGRESS_INTERVAL, task.join_next()).await;
        let mut line = json!(&*report.borrow());
        let fields = line.as_object_mut()?;

        match ended {
            // The previous line was the last.
            Ok(None) => return None,
            // Lists can be long, and are sent once.
            Err(_running) => fields.retain(|_, value| !value.is_array()),
            Ok(Some(ended)) => {
                let result = ended.unwrap_or_else(|_| panicked());
                fields.extend(result.as_object()?.clone());
            }
        }
        Some((Ok::<_, !>(format!("{line}\n")), (task, report)))
    });

    ([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}
