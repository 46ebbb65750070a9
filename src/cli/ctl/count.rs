//! Counts the hooks that a replay or a purge would select, for `--dry-run`.
//!
//! A selection has the fields of a request for a replay job. For dead letters it can also have `tenant_id` and `reason`.

use std::collections::HashSet;

use ankusa_actors::model::replay::JobKind;
use hyper::StatusCode;
use serde_json::Value;

use super::super::http::read_body;
use super::super::print_error;
use super::call::{Call, with_query};
use super::client::Client;
use super::named::known_sinks;
use super::{export, render};

/// Entries counted per request: the most that the node lists.
const PAGE_ROWS: usize = 1_000;

/// Warns if the node would reject this request for a job, or if the node is unreachable or older, or the token may not start a
/// job. Scripts rely on a dry run exiting 0 in all of these cases.
pub(super) async fn check(client: &Client, request: &Value) {
    let response = async {
        let call = Call::post("/v1/replays?dry_run=true").body(request.clone());
        read_body(call.send(client).await?).await.map_err(|error| error.to_string())
    };
    let why = match response.await {
        Ok((status, _)) if status.is_success() => return,
        Ok((status, body)) => {
            let error: Value = serde_json::from_slice(&body).unwrap_or_default();
            let is_rejected = [StatusCode::BAD_REQUEST, StatusCode::CONFLICT].contains(&status);
            let why = render::refusal(status, &error);
            if is_rejected && error["field"] != "dry_run" {
                print_error(format_args!("warning: the node at {client} would reject this: {why}"));
                return;
            }
            why
        }
        Err(why) => why,
    };
    print_error(format_args!("warning: cannot check the request: {why}"));
}

/// Returns `None` for lifecycle events, which the node does not list.
pub(super) async fn matches(client: &Client, selection: &Value) -> Result<Option<u64>, String> {
    match selection["kind"].as_str().and_then(JobKind::parse) {
        Some(JobKind::Dlq) => dead_letters(client, selection).await.map(Some),
        Some(JobKind::Quarantine) => quarantined(client, selection).await.map(Some),
        Some(JobKind::Archive) => {
            let names = [
                ("source_id", "source_id"),
                ("since", "from"),
                ("until", "to"),
                ("filter", "filter"),
            ];
            let given = names.map(|(name, field)| text(&selection[field]).map(|it| (name, it)));
            // Like the job, include the hooks from before a step of the clock.
            let given =
                given.into_iter().flatten().filter(|(name, it)| *name != "until" || it != "now");
            let parameters = given.chain([("archived_only", "true".to_owned())]).collect();
            export::count(client, parameters).await.map(Some)
        }
        Some(JobKind::Lifecycle) | None => Ok(None),
    }
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned).or_else(|| value.as_u64().map(|number| number.to_string()))
}

fn has_selected_id(entry: &Value, selection: &Value) -> bool {
    selection["id"].is_null() || selection["id"] == entry["id"]
}

pub(super) async fn dead_letters(client: &Client, selection: &Value) -> Result<u64, String> {
    // The total in a listing takes only the tenant into account.
    let narrowing = ["source_id", "id", "since", "until", "reason", "sinks"];
    let uses_total = narrowing.iter().all(|name| selection[*name].is_null());
    let mut sinks = None;
    if let Some(typed) = selection["sinks"].as_array() {
        let mut known = known_sinks(client, None).await?;
        known.retain(|sink| typed.iter().any(|it| sink.matches(it)));
        sinks = Some(known);
    }
    let is_selected = |entry: &&Value| {
        let has_sink = sinks.as_ref().is_none_or(|sinks| {
            sinks.iter().any(|sink| sink.source == entry["source_id"] && sink.id == entry["sink"])
        });
        (has_sink || selection["gone_sink"] == entry["sink"]) && has_selected_id(entry, selection)
    };
    let field = |name: &'static str| (name, text(&selection[name]));
    let (mut matched, mut cursor) = (0, None);
    loop {
        let query = [
            field("source_id"),
            field("tenant_id"),
            field("since"),
            field("until"),
            field("reason"),
            ("limit", Some(if uses_total { 1 } else { PAGE_ROWS }.to_string())),
            ("cursor", cursor),
        ];
        let page = Value::Object(Call::get(with_query("/v1/dlq", query)).object(client).await?);
        if uses_total {
            return Ok(page["total"].as_u64().unwrap_or(0));
        }
        let entries = page["entries"].as_array().into_iter().flatten();
        matched += entries.filter(is_selected).count() as u64;
        cursor = text(&page["next_cursor"]);
        if cursor.is_none() {
            return Ok(matched);
        }
    }
}

/// The listing has no cursor, so each page ends at the time of the previous page's oldest hook.
async fn quarantined(client: &Client, selection: &Value) -> Result<u64, String> {
    let (mut ids, mut until) = (HashSet::new(), text(&selection["until"]));
    loop {
        let query = [
            ("source_id", text(&selection["source_id"])),
            ("since", text(&selection["since"])),
            ("until", until.clone()),
            ("limit", Some(PAGE_ROWS.to_string())),
        ];
        let call = Call::get(with_query("/v1/quarantine", query));
        let page = Value::Object(call.object(client).await?);
        let entries = page["entries"].as_array().map(Vec::as_slice).unwrap_or_default();
        let selected = entries.iter().filter(|entry| has_selected_id(entry, selection));
        ids.extend(selected.filter_map(|entry| text(&entry["id"])));
        let oldest = entries.last().and_then(|entry| text(&entry["received_at"]));
        if entries.len() < PAGE_ROWS || oldest.is_none() || oldest == until {
            return Ok(ids.len() as u64);
        }
        until = oldest;
    }
}
