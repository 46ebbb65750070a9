//! `ctl tail`: prints hook events as they happen.

use std::process::ExitCode;

use clap::Args;
use http_body_util::BodyExt;
use hyper::Method;
use serde_json::Value;

use super::super::{print, print_error, report_write_error};
use super::client::NodeClient;
use super::named::SelectedNames;
use super::untyped::{DEFAULT_TIMEOUT, with_query};
use super::{jobs, render};
use crate::cli::http::RequestError;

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
) -> Result<ExitCode, String> {
    let target = with_query("/v1/tail", [("source_id", args.source.clone())]);
    let response = client.send_empty(Method::GET, &target, DEFAULT_TIMEOUT).await?;
    let Some(response) = jobs::successful(response, json).await? else {
        return Ok(ExitCode::FAILURE);
    };
    // The source may be added while the stream runs.
    SelectedNames::of(args.source.as_deref(), None, None)
        .check_names(std::slice::from_ref(client))
        .await;

    let mut body = response.into_body();
    let mut buffer = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| RequestError::broken(&error).to_string())?;
        buffer.extend_from_slice(frame.data_ref().map_or(&[], |data| data));

        // A frame can end within a line, which stays in the buffer.
        let complete = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let text = format_events(buffer.drain(..complete).as_slice(), json)?;
        if print(&text).inspect_err(report_write_error).is_err() {
            return Ok(ExitCode::FAILURE);
        }
    }

    print_error("the node is stopping");
    Ok(ExitCode::SUCCESS)
}

/// Formats complete lines of the node's stream for output.
fn format_events(lines: &[u8], json: bool) -> Result<String, String> {
    let mut text = String::new();
    for event in serde_json::Deserializer::from_slice(lines).into_iter::<Value>() {
        let event = event.map_err(|error| format!("cannot read an event: {error}"))?;
        text += &if json { event.to_string() } else { event_line(&event) };
        text.push('\n');
    }
    Ok(text)
}

/// Formats one event of the tail as a line without its line feed. Control characters are escaped.
pub(in crate::cli) fn event_line(event: &Value) -> String {
    if let Some(events) = event["events"].as_u64() {
        return format!("{events} events were dropped because this reader was too slow");
    }

    let at = render::field("at", &event["at"]);
    let step = render::cell(&event["event"]);
    let mut line = format!("{at}  {step:<11}  {}", render::cell(&event["source_id"]));
    let labels = [
        ("id", ""),
        ("event_type", ""),
        ("event_id", ""),
        ("sink", "sink="),
        ("attempt", "attempt="),
    ];
    let labelled = labels
        .into_iter()
        .filter_map(|(name, label)| Some(format!("{label}{}", render::cell(event.get(name)?))));
    let reason = event.get("reason").map(render::cell);

    for part in labelled.chain(status_and_duration(event)).chain(reason) {
        line.extend(["  ", &part]);
    }
    line
}

/// Returns a text such as `200 in 12 ms`. Only an HTTP response has a status.
fn status_and_duration(event: &Value) -> Option<String> {
    let duration_ms = event["duration_ms"].as_u64()?;
    let status = event["status"].as_u64().map(|status| format!("{status} ")).unwrap_or_default();
    Some(format!("{status}in {duration_ms} ms"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_attempt_is_one_line_with_its_event_status_and_duration() {
        let event = json!({
            "at": 1_000, "event": "failed", "source_id": "shop", "id": "ID", "event_type": "a\nb", "event_id": "evt_1",
            "sink": "worker", "attempt": 2, "status": 500, "duration_ms": 7, "reason": "why",
        });
        let expected =
            r"failed       shop  ID  a\nb  evt_1  sink=worker  attempt=2  500 in 7 ms  why";
        assert_eq!(event_line(&event).split_once("  ").map(|(_at, rest)| rest), Some(expected));
    }
}
