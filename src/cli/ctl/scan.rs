//! The request for one page of a search or an export.

use std::time::{Duration, Instant};

use ankusa_actors::api::node::GetHealth;
use ankusa_actors::api::{ApiError, Operation};
use ankusa_actors::history::PayloadCursor;
use ankusa_actors::model::input::format_instant;
use bytes::Bytes;
use indicatif::{ProgressBar, ProgressFinish};
use serde::Deserialize;

use super::super::http::read_body;
use super::super::print_error;
use super::call::{ApiCall, LONG_TIMEOUT};
use super::client::NodeClient;
use super::error::ClientError;

/// The most requests for one scan. The node lets each wait for 20 seconds behind other scans.
const BUSY_ATTEMPTS: u32 = 30;

/// The duration of a scan from which it shows its progress, and the time between two updates.
const PROGRESS_AFTER: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A `HistoryPage` whose hooks keep their JSON, so that they are printed as the node has sent them.
#[derive(Deserialize)]
pub(super) struct ReceivedPage<Hook, Report> {
    pub(super) hooks: Vec<Hook>,
    #[serde(flatten)]
    pub(super) report: Report,
}

/// The state of a scan before one of its pages.
#[derive(Default)]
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

/// Requests one page and returns its body.
pub(super) async fn request_page<O: Operation<Path = ()>>(
    node: &NodeClient,
    query: &O::Query,
    progress: ScanProgress<'_>,
) -> Result<Bytes, ClientError> {
    let call = ApiCall::<O>::new().query(query).timeout(LONG_TIMEOUT);
    let response = in_turn(|| progress.during(call.send(node))).await?;
    Ok(read_body(response).await?.1)
}

/// Repeats the request for a scan for up to ten minutes, while the node runs other scans.
pub(super) async fn in_turn<T, F: Future<Output = Result<T, ClientError>>>(
    request: impl Fn() -> F,
) -> Result<T, ClientError> {
    for attempt in 1..BUSY_ATTEMPTS {
        match request().await {
            Err(error) if matches!(error.api(), Some(ApiError::TooManyScans { .. })) => {}
            result => return result,
        }
        if attempt == 1 {
            print_error("waiting for other searches or exports on the node");
        }
    }
    request().await
}

/// Detects a frozen node, which accepts connections, and would delay a command by the long timeout of a page. Any response will do.
pub(super) async fn must_respond(node: &NodeClient) -> Result<(), ClientError> {
    match ApiCall::<GetHealth>::new().send(node).await {
        Ok(_) | Err(ClientError::Rejected { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
