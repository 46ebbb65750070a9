//! Follows a job that streams its progress.

use ankusa_actors::api::{JobEnd, Lines, Operation};
use serde::de::DeserializeOwned;

use super::call::{ApiCall, JOB_TIMEOUT};
use super::client::NodeClient;
use super::error::CtlError;
use super::reply::Reply;

/// Starts a job and returns its last line, which can have an error. `draw` gets each earlier line.
pub(super) async fn last_line<Line: DeserializeOwned, O: Operation<Response = Lines<Line>>>(
    client: &NodeClient,
    call: ApiCall<O>,
    end: fn(&Line) -> &JobEnd,
    draw: impl Fn(&Line),
) -> Result<Reply<Line>, CtlError> {
    let mut lines = call.timeout(JOB_TIMEOUT).lines(client).await?;
    while let Some(line) = lines.next().await? {
        if end(&line).is_last_line() {
            return Ok(line);
        }
        draw(&line);
    }
    Err("the node stopped before the job finished".into())
}
