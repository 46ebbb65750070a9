//! Reports on standard error what the workers have answered to a test hook, or why it waits. The hook is accepted by then,
//! so nothing here fails the command.

use std::path::Path;
use std::time::Duration;

use ankusa_actors::model::units::millis;
use ankusa_actors::ports::Clock;
use bytes::Bytes;
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::{Instant, sleep, timeout};

use crate::cli::ctl::client::NodeClient;
use crate::cli::http::read_body;
use crate::cli::print_error;
use crate::host::HostClock;

/// The longest wait for the first attempts, and for each response of the node.
const WAIT: Duration = Duration::from_secs(3);

const POLL_EVERY: Duration = Duration::from_millis(100);

/// The parts of `GET /v1/hooks/{id}` that show the deliveries.
#[derive(Default, Deserialize)]
struct HookProgress {
    source_id: Option<String>,
    /// The unfinished and dead deliveries.
    deliveries: Vec<OpenDelivery>,
    history: Option<HookHistory>,
}

#[derive(Deserialize)]
struct OpenDelivery {
    sink: String,
    state: String,
    held_by: Option<String>,
    last_error: Option<String>,
    response: Option<String>,
    /// A sentence that begins with "Waits".
    wait: Option<String>,
    wait_until: Option<u64>,
}

#[derive(Deserialize)]
struct HookHistory {
    deliveries: Vec<RecordedDelivery>,
}

#[derive(Deserialize)]
struct RecordedDelivery {
    sink: String,
    attempts: Vec<RecordedAttempt>,
}

#[derive(Deserialize)]
struct RecordedAttempt {
    is_delivered: bool,
    status: Option<u16>,
    response: Option<String>,
}

/// The part of `GET /v1/sinks` that shows whether a source has sinks.
#[derive(Deserialize)]
struct SinkList {
    sinks: Vec<IgnoredAny>,
}

fn quoted(response: Option<&String>) -> String {
    response.map(|text| format!(": {text}")).unwrap_or_default()
}

impl OpenDelivery {
    /// Whether its first attempt may start by this time, in Unix milliseconds.
    fn may_start_by(&self, limit_ms: u64) -> bool {
        self.last_error.is_none()
            && self.held_by.is_none()
            && self.wait_until.is_none_or(|until_ms| until_ms <= limit_ms)
    }

    /// Returns a line about its last attempt, a line about its wait, or both.
    fn describe(&self, id: &str) -> impl Iterator<Item = String> {
        let Self { sink, state, held_by, last_error, response, wait, .. } = self;
        let response = quoted(response.as_ref());
        let result = match (held_by, last_error) {
            (_, Some(error)) if state == "dead" => Some(format!(
                "sink {sink} failed, and the hook is a dead letter: {error}{response}"
            )),
            (None, Some(error)) => {
                Some(format!("sink {sink} failed, and the node will retry: {error}{response}"))
            }
            _ if wait.is_some() => None,
            (Some(cause), _) => {
                Some(format!("sink {sink} has not got the hook yet (held by: {cause})"))
            }
            (None, None) => Some(format!(
                "sink {sink} has not answered yet; `ankusa ctl hook {id}` shows the result"
            )),
        };

        let subject = format!("the delivery to sink {sink} waits");
        result.into_iter().chain(wait.as_ref().map(|wait| wait.replacen("Waits", &subject, 1)))
    }
}

impl HookProgress {
    /// Returns a line for each sink. Without history, the node keeps nothing about a successful delivery.
    fn describe(&self, id: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for RecordedDelivery { sink, attempts } in
            self.history.iter().flat_map(|history| &history.deliveries)
        {
            let Some(attempt) = attempts.iter().find(|attempt| attempt.is_delivered) else {
                continue;
            };
            let status = attempt.status.map(|status| format!(", and answered {status}"));
            let response = quoted(attempt.response.as_ref());
            lines.push(format!(
                "sink {sink} accepted the hook{}{response}",
                status.unwrap_or_default()
            ));
        }

        lines.extend(self.deliveries.iter().flat_map(|delivery| delivery.describe(id)));
        lines
    }

    /// Returns the line for a hook of which no delivery is known.
    async fn describe_without_deliveries(&self, socket: &Path) -> &'static str {
        if let Some(source_id) = &self.source_id
            && let Some((_, body)) = get(socket, &format!("/v1/sinks?source_id={source_id}")).await
            && serde_json::from_slice(&body).is_ok_and(|list: SinkList| list.sinks.is_empty())
        {
            return "the source has no sinks, so the hook is only archived";
        }
        "every selected sink has accepted the hook"
    }
}

async fn get(socket: &Path, target: &str) -> Option<(StatusCode, Bytes)> {
    let node = NodeClient::Socket(socket.to_owned());
    read_body(node.send_empty(Method::GET, target, WAIT).await.ok()?).await.ok()
}

/// Returns `None` if the node does not respond, or if it lacks the hook and may not be the one that got it.
async fn read(socket: &Path, id: &str, is_same_node: bool) -> Option<HookProgress> {
    let (status, body) = get(socket, &format!("/v1/hooks/{id}")).await?;

    // A node without history and archive forgets a hook with its last delivery.
    if status == StatusCode::NOT_FOUND && is_same_node {
        return Some(HookProgress::default());
    }
    if status.is_success() { serde_json::from_slice(&body).ok() } else { None }
}

/// Waits briefly for the first attempts. `is_same_node` means that the hook has certainly gone to the node at `socket`.
pub(super) async fn report(socket: &Path, id: &str, is_same_node: bool) {
    let latest_start_ms = HostClock.now_ms().saturating_add(millis(WAIT));
    let mut deadline = Instant::now() + WAIT;
    // The first response can show a wait that this hook is about to shorten: a new hook probes a failing worker early.
    let mut limit_ms = u64::MAX;
    loop {
        let Ok(Some(progress)) = timeout(WAIT, read(socket, id, is_same_node)).await else {
            return;
        };
        let mut expected = progress.deliveries.iter().filter(|it| it.may_start_by(limit_ms));

        // A short delay does not use up the worker's time.
        if expected.clone().any(|delivery| delivery.wait_until.is_some()) {
            deadline = Instant::now() + WAIT;
        }
        if Instant::now() >= deadline || expected.next().is_none() {
            let mut lines = progress.describe(id);
            if lines.is_empty() {
                lines.push(progress.describe_without_deliveries(socket).await.to_owned());
            }
            for line in lines {
                print_error(format_args!("note: {line}"));
            }
            return;
        }
        limit_ms = latest_start_ms;
        sleep(POLL_EVERY).await;
    }
}
