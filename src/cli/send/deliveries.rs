//! Reports on standard error what the workers have answered to a test hook, or why it waits. The hook is accepted by then,
//! so nothing here fails the command.

use std::path::Path;
use std::time::Duration;

use ankusa_actors::api::deliveries::{ExplainedDelivery, ListSinks, SinksQuery};
use ankusa_actors::api::hooks::{GetHook, Hook};
use ankusa_actors::api::{ApiError, HookPath};
use ankusa_actors::dispatch::{DeliveryEntry, DeliveryStatus};
use ankusa_actors::history::HistoryEntry;
use ankusa_actors::model::failure_cause::FailureCause;
use ankusa_actors::model::units::millis;
use ankusa_actors::ports::Clock;
use tokio::time::{Instant, sleep, timeout};

use crate::cli::ctl::call::ApiCall;
use crate::cli::ctl::client::NodeClient;
use crate::cli::print_error;
use crate::host::HostClock;

/// The longest wait for the first attempts, and for each response of the node.
const WAIT: Duration = Duration::from_secs(3);

const POLL_EVERY: Duration = Duration::from_millis(100);

/// The deliveries of a hook. It is empty for a hook that the node no longer has.
#[derive(Default)]
struct HookProgress {
    source_id: Option<String>,
    /// The unfinished and dead deliveries.
    deliveries: Vec<ExplainedDelivery>,
    history: Option<HistoryEntry>,
}

fn quoted(response: Option<&String>) -> String {
    response.map(|text| format!(": {text}")).unwrap_or_default()
}

/// Whether the delivery's first attempt may start by this time, in Unix milliseconds.
fn may_start_by(delivery: &ExplainedDelivery, limit_ms: u64) -> bool {
    delivery.entry.last_error.is_none()
        && delivery.entry.held_by.is_none()
        && delivery.wait_until.is_none_or(|until_ms| until_ms <= limit_ms)
}

fn was_rejected(delivery: &ExplainedDelivery) -> bool {
    let cause = delivery.entry.last_error.as_deref().map(FailureCause::of_reason);
    matches!(cause, Some(FailureCause::Response { .. }))
}

/// Returns a line about the delivery's last attempt, a line about its wait, or both.
fn describe_open(delivery: &ExplainedDelivery, id: &str) -> impl Iterator<Item = String> {
    let ExplainedDelivery { entry, wait, .. } = delivery;
    let DeliveryEntry { sink, state, held_by, last_error, response, .. } = entry;
    let response = quoted(response.as_ref());
    let result = match (held_by, last_error) {
        (_, Some(error)) if *state == DeliveryStatus::Dead => {
            Some(format!("sink {sink} failed, and the hook is a dead letter: {error}{response}"))
        }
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

impl HookProgress {
    /// Returns a line for each sink. Without history, the node keeps nothing about a successful delivery.
    fn describe(&self, id: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for delivery in self.history.iter().flat_map(|history| &history.deliveries) {
            let Some(attempt) = delivery.attempts.iter().find(|attempt| attempt.is_delivered)
            else {
                continue;
            };
            let sink = &delivery.sink;
            let status = attempt.status.map(|status| format!(", and answered {status}"));
            let response = quoted(attempt.response.as_ref());
            lines.push(format!(
                "sink {sink} accepted the hook{}{response}",
                status.unwrap_or_default()
            ));
        }

        lines.extend(self.deliveries.iter().flat_map(|delivery| describe_open(delivery, id)));
        lines
    }

    /// Returns the line for a hook of which no delivery is known.
    async fn describe_without_deliveries(&self, node: &NodeClient) -> &'static str {
        let query = SinksQuery { source_id: self.source_id.clone(), ..SinksQuery::default() };
        let call = ApiCall::<ListSinks>::new().query(&query).timeout(WAIT);
        if self.source_id.is_some()
            && call.fetch(node).await.is_ok_and(|list| list.sinks.is_empty())
        {
            return "the source has no sinks, so the hook is only archived";
        }
        "every selected sink has accepted the hook"
    }
}

/// Returns `None` if the node does not respond, or if it lacks the hook and may not be the one that got it.
async fn read(node: &NodeClient, id: &str, is_same_node: bool) -> Option<HookProgress> {
    match ApiCall::<GetHook>::at(&HookPath::new(id)).timeout(WAIT).fetch(node).await {
        Ok(hook) => {
            let Hook { metadata, deliveries, history, .. } = hook.into_typed();
            Some(HookProgress { source_id: Some(metadata.source_id), deliveries, history })
        }
        // A node without history and archive forgets a hook with its last delivery.
        Err(error)
            if is_same_node && matches!(error.api(), Some(ApiError::HookNotFound { .. })) =>
        {
            Some(HookProgress::default())
        }
        Err(_) => None,
    }
}

/// Waits briefly for the first attempts. `is_same_node` means that the hook has certainly gone to the node at `socket`.
/// Returns whether a worker is known to have rejected the hook.
pub(super) async fn report(socket: &Path, id: &str, is_same_node: bool) -> bool {
    let node = NodeClient::Socket(socket.to_owned());
    let latest_start_ms = HostClock.now_ms().saturating_add(millis(WAIT));
    let mut deadline = Instant::now() + WAIT;
    // The first response can show a wait that this hook is about to shorten: a new hook probes a failing worker early.
    let mut limit_ms = u64::MAX;
    loop {
        let Ok(Some(progress)) = timeout(WAIT, read(&node, id, is_same_node)).await else {
            return false;
        };
        let mut expected = progress.deliveries.iter().filter(|it| may_start_by(it, limit_ms));

        // A short delay does not use up the worker's time.
        if expected.clone().any(|delivery| delivery.wait_until.is_some()) {
            deadline = Instant::now() + WAIT;
        }
        if Instant::now() >= deadline || expected.next().is_none() {
            let mut lines = progress.describe(id);
            if lines.is_empty() {
                lines.push(progress.describe_without_deliveries(&node).await.to_owned());
            }
            for line in lines {
                print_error(format_args!("note: {line}"));
            }
            return progress.deliveries.iter().any(was_rejected);
        }
        limit_ms = latest_start_ms;
        sleep(POLL_EVERY).await;
    }
}
