//! `ctl tail`: prints hook events as they happen.

use std::process::ExitCode;

use ankusa_actors::api::tail::{TailEvent, TailEvents, TailQuery};
use clap::Args;

use super::super::{print, print_error, report_write_error};
use super::call::ApiCall;
use super::client::NodeClient;
use super::error::CtlError;
use super::named::SelectedNames;
use super::render::{self, printable};

#[derive(Debug, Args)]
pub(super) struct TailArgs {
    /// Show only this source's events
    #[arg(long, value_name = "SOURCE")]
    source: Option<String>,
}

/// Runs until the node stops or standard output closes.
pub(super) async fn run(
    client: &NodeClient,
    args: &TailArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let query = TailQuery { source_id: args.source.clone(), ..TailQuery::default() };
    let mut events = ApiCall::<TailEvents>::new().query(&query).lines(client).await?;
    // The source may be added while the stream runs.
    SelectedNames::of(args.source.as_deref(), None, None)
        .check_names(std::slice::from_ref(client))
        .await;

    while let Some(event) = events.next().await? {
        let line = if json { event.json.to_string() } else { event_line(&event) };
        if print(&(line + "\n")).inspect_err(report_write_error).is_err() {
            return Ok(ExitCode::FAILURE);
        }
    }

    print_error("the node is stopping");
    Ok(ExitCode::SUCCESS)
}

/// Formats one event of the tail as a line without its line feed. Control characters are escaped.
pub(in crate::cli) fn event_line(event: &TailEvent) -> String {
    if let Some(events) = event.events {
        return format!("{events} events were dropped because this reader was too slow");
    }

    let parts = [
        Some(render::field("at", &event.at.into())),
        Some(format!("{:<11}", event.event)),
        event.source_id.clone(),
        event.id.map(|id| id.to_string()),
        event.event_type.clone(),
        event.event_id.clone(),
        event.sink.as_ref().map(|sink| format!("sink={sink}")),
        event.attempt.map(|number| format!("attempt={number}")),
        status_and_duration(event),
        event.reason.clone(),
    ];
    printable(&Vec::from_iter(parts.into_iter().flatten()).join("  "))
}

/// Returns a text such as `200 in 12 ms`. Only an HTTP response has a status.
fn status_and_duration(event: &TailEvent) -> Option<String> {
    let status = event.status.map(|status| format!("{status} ")).unwrap_or_default();
    Some(format!("{status}in {} ms", event.duration_ms?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_attempt_is_one_line_with_its_event_status_and_duration() {
        let id = "01900000-0000-7000-8000-000000000000";
        let event = json!({
            "at": 1_000, "event": "failed", "source_id": "shop", "id": id, "event_type": "a\nb", "event_id": "evt_1",
            "sink": "worker", "attempt": 2, "status": 500, "duration_ms": 7, "reason": "why",
        });
        let expected = format!(
            r"1000  failed       shop  {id}  a\nb  evt_1  sink=worker  attempt=2  500 in 7 ms  why"
        );
        assert_eq!(event_line(&serde_json::from_value(event).unwrap()), expected);
    }
}
