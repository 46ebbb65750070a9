//! `ankusa ctl rejections`, and the table of the sources' health.

use std::process::ExitCode;

use ankusa_actors::api::source_health::{ListSourceHealth, SourceHealthList, SourceHealthQuery};
use ankusa_actors::health::{
    ExplainedRejection, FilterCounts, MissingHookRow, RecentRejection, SourceHealth, SourceState,
};
use ankusa_actors::model::input::format_instant;
use serde::Serialize;
use serde_json::json;

use super::super::print_result;
use super::call::ApiCall;
use super::client::NodeClient;
use super::error::CtlError;
use super::render::{self, OutputShape, cell, printable};

/// The fields in the tables. `--json` has all of them.
const REJECTION_COLUMNS: [&str; 5] = ["at", "status", "client", "quarantined", "message"];
const OWED_COLUMNS: [&str; 7] =
    ["event_id", "hooks", "first_at", "last_at", "tenant_id", "path", "message"];

/// The output of `ctl rejections --json`.
#[derive(Serialize)]
struct SourceRejections {
    rejections: Vec<RecentRejection>,
    owed: Vec<MissingHookRow>,
}

pub(super) async fn rejections(
    client: &NodeClient,
    source: &str,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let query = SourceHealthQuery { source_id: Some(source.to_owned()), ..Default::default() };
    let health = ApiCall::<ListSourceHealth>::new().query(&query).fetch(client).await?.into_typed();
    let rejections = health.rejections.unwrap_or_default();
    let owed = health.owed.unwrap_or_default();
    if json {
        return Ok(render::print(&SourceRejections { rejections, owed }, OutputShape::Facts, json));
    }

    // An empty list is mentioned only if both are empty.
    let mut sections = Vec::new();
    if !rejections.is_empty() || owed.is_empty() {
        sections.push(render::table_of("rejections", &rejections, &REJECTION_COLUMNS));
    }
    if !owed.is_empty() {
        let title = "Refused hooks for the provider to resend\n";
        sections.push(title.to_owned() + &render::table_of("owed", &owed, &OWED_COLUMNS));
    }
    Ok(print_result(&sections.join("\n")))
}

/// Formats the sources as a table that follows a blank line. Empty if there are none.
pub(super) fn table(health: &SourceHealthList) -> String {
    let SourceHealthList { sources, total, .. } = health;
    if sources.is_empty() {
        return String::new();
    }

    let rows = Vec::from_iter(sources.iter().map(SourceRow::of));
    let mut text = format!("\n{}", super::table("sources", &json!({"sources": rows})));
    text += "These counts begin at the node's last start.\n";
    if *total > sources.len() {
        text += &format!("{} of {total} sources, those with problems first\n", sources.len());
    }
    text.extend(sources.iter().filter_map(secret_uses));
    text
}

#[derive(Serialize)]
struct SourceRow<'a> {
    source_id: &'a str,
    state: SourceState,
    accepted: u64,
    duplicate: u64,
    rejected: u64,
    quarantined: u64,
    last_accepted_at: Option<u64>,
    last_rejection: Option<String>,
    /// These columns appear only if a source has filters.
    #[serde(flatten)]
    filters: Option<FilterCounts>,
}

impl<'a> SourceRow<'a> {
    fn of(source: &'a SourceHealth) -> Self {
        let describe = |ExplainedRejection { status, at, message, .. }: &_| {
            format!("{} {message} at {}", cell(&json!(status)), format_instant(*at))
        };
        Self {
            source_id: &source.source_id,
            state: source.state,
            accepted: source.accepted,
            duplicate: source.duplicate,
            rejected: source.rejected,
            quarantined: source.quarantined,
            last_accepted_at: source.last_accepted_at,
            last_rejection: source.last_rejection.as_ref().map(describe),
            filters: source.filters,
        }
    }
}

/// Formats the last use of each secret, if the source has several.
fn secret_uses(source: &SourceHealth) -> Option<String> {
    if source.secrets.len() <= 1 {
        return None;
    }
    let uses = source.secrets.iter().enumerate().map(|(index, secret)| match secret.last_used_at {
        Some(at_ms) => format!("[{index}] last used at {}", format_instant(at_ms)),
        None => format!("[{index}] not used yet"),
    });
    let uses = Vec::from_iter(uses).join(", ");
    Some(format!("Secrets of {}: {uses}\n", printable(&source.source_id)))
}

#[cfg(test)]
#[test]
fn the_table_of_sources_states_when_its_counts_begin() {
    let sources = vec![SourceHealth::default()];
    let text = table(&SourceHealthList { sources, total: 1, rejections: None, owed: None });
    assert!(text.ends_with("\nThese counts begin at the node's last start.\n"), "{text}");
}
