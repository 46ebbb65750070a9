//! `ankusa ctl status`: what needs attention, and the health of the sources and sinks.

use std::process::ExitCode;

use clap::Args;
use serde_json::{Map, Value, json};

use super::super::http::read_body;
use super::attention;
use super::client::NodeClient;
use super::deliveries::sink_table;
use super::render::{cell, field, pick};
use super::reply::elements;
use super::untyped::UntypedCall;
use super::{facts, peers, table};

type Object = Map<String, Value>;

/// The members that `ctl` adds to the node's status. The sinks are only for the text.
const ATTENTION: &str = "attention";
const SOURCE_HEALTH: &str = "source_health";
const SINKS: &str = "sinks";

/// The fields of a source that its row shows unchanged.
const SOURCE_COLUMNS: [&str; 7] =
    ["source_id", "state", "accepted", "duplicate", "rejected", "quarantined", "last_accepted_at"];

/// The number of sources shown, and of sinks. Those with problems come first.
const SHOWN: usize = 20;

#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    /// Exit 1 if an item of the node or of a peer is critical, or if a check could not run
    #[arg(long)]
    check: bool,
    /// Also show the node's roles, store state, queue counters, backups and last restore
    #[arg(long, short)]
    verbose: bool,
}

impl StatusArgs {
    /// Returns `printed`, unless `--check` fails for one of the statuses.
    pub(super) fn exit_code<'a>(
        &self,
        statuses: impl IntoIterator<Item = &'a Object>,
        printed: ExitCode,
    ) -> ExitCode {
        let passes = statuses.into_iter().map(list).all(attention::passes);
        if passes || !self.check { printed } else { ExitCode::FAILURE }
    }

    /// Formats everything in a status but its attention list.
    pub(super) fn details(&self, status: &Object) -> String {
        let mut status = status.clone();
        status.shift_remove(ATTENTION);
        let sources = status.shift_remove(SOURCE_HEALTH).unwrap_or_default();
        let sinks = status.shift_remove(SINKS).unwrap_or_default();

        // The messages about a new store and about the archive are shown also without --verbose.
        let internals = if self.verbose {
            facts(&status.into())
        } else {
            let message = |name: &str| Some(cell(status.get(name)?.get("message")?) + "\n");
            ["new_store", "archive_move", "archive_trimmed"]
                .into_iter()
                .filter_map(message)
                .collect()
        };
        (internals + &source_health(&sources) + &sink_health(&sinks)).trim_start().to_owned()
    }
}

pub(super) async fn run(
    client: &NodeClient,
    args: &StatusArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let is_remote = matches!(client, NodeClient::Remote(_));
    let call = UntypedCall::get(if is_remote { "/v1/node" } else { "/v1/status" });
    let response = call.send(client).await?;
    if !response.status().is_success() {
        return call.print(response, json).await;
    }
    let (_, body) = read_body(response).await.map_err(|error| error.to_string())?;
    let status = serde_json::from_slice(&body)
        .map_err(|error| format!("cannot read the node's response: {error}"))?;
    let status = with_health(client, status, json).await;

    let text = if json {
        format!("{}\n", json!(status))
    } else {
        let nodes = peers::summary(&attention::fleets([list(&status)]));
        attention::text([(String::new(), list(&status))]) + "\n" + &nodes + &args.details(&status)
    };
    Ok(args.exit_code([&status], attention::print(&text)))
}

/// Adds the attention list and the health of the sources and sinks. The status is still useful without them: the node may be
/// older, or the token may lack a scope.
pub(super) async fn with_health(client: &NodeClient, mut status: Object, json: bool) -> Object {
    let list = UntypedCall::get("/v1/attention");
    let sources = UntypedCall::get(format!("/v1/source-health?limit={SHOWN}"));
    let sinks =
        async { if json { None } else { UntypedCall::get("/v1/sinks").object(client).await.ok() } };
    let (list, sources, sinks) = tokio::join!(list.object(client), sources.object(client), sinks);

    let list = match list {
        Ok(list) => Value::Object(list),
        Err(why) => attention::unread(&why),
    };
    status.insert(ATTENTION.to_owned(), list);
    status.insert(SOURCE_HEALTH.to_owned(), json!(sources.ok()));
    status.extend(sinks.and_then(|mut sinks| sinks.remove_entry(SINKS)));
    status
}

/// Returns the attention list of a status.
pub(super) fn list(status: &Object) -> &Value {
    status.get(ATTENTION).unwrap_or(&Value::Null)
}

/// Formats the sinks as a table that follows a blank line. Empty if there are none.
fn sink_health(sinks: &Value) -> String {
    let mut sinks: Vec<&Value> = elements(sinks).collect();
    sinks.sort_by_key(|sink| super::deliveries::severity(sink));
    let shown = sink_table(sinks.iter().copied().take(SHOWN).cloned().collect());
    match sinks.len() {
        0 => String::new(),
        1..=SHOWN => format!("\n{shown}"),
        total => format!("\n{shown}{SHOWN} of {total} sinks, those with problems first\n"),
    }
}

/// Formats a response of `/v1/source-health` as a table that follows a blank line. Empty if it has no sources.
pub(super) fn source_health(health: &Value) -> String {
    let rows: Vec<Value> = elements(&health["sources"]).map(source_row).collect();
    if rows.is_empty() {
        return String::new();
    }
    let shown = rows.len() as u64;
    let total = health["total"].as_u64().unwrap_or(0);

    let mut text = format!("\n{}", table("sources", &json!({"sources": rows})));
    text += "These counts begin at the node's last start.\n";
    if total > shown {
        text += &format!("{shown} of {total} sources, those with problems first\n");
    }
    text.extend(elements(&health["sources"]).filter_map(secret_uses));
    text
}

fn source_row(source: &Value) -> Value {
    let mut row = pick(source, &SOURCE_COLUMNS);

    let last = &source["last_rejection"];
    row["last_rejection"] = if last.is_null() {
        Value::Null
    } else {
        let message = last.get("message").unwrap_or(&last["reason"]);
        format!("{} {} at {}", cell(&last["status"]), cell(message), field("at", &last["at"]))
            .into()
    };

    // These columns appear only if a source has filters.
    for (name, value) in source["filters"].as_object().into_iter().flatten() {
        row[name] = value.clone();
    }
    row
}

/// Formats the last use of each secret, if the source has several.
fn secret_uses(source: &Value) -> Option<String> {
    let mut uses = Vec::new();
    for (at, secret) in elements(&source["secrets"]).enumerate() {
        let time = &secret["last_used_at"];
        uses.push(if time.is_null() {
            format!("[{at}] not used yet")
        } else {
            format!("[{at}] last used at {}", field("at", time))
        });
    }
    if uses.len() <= 1 {
        return None;
    }
    Some(format!("Secrets of {}: {}\n", cell(&source["source_id"]), uses.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_sources_states_when_its_counts_begin() {
        let text = source_health(&json!({"sources": [{"source_id": "a", "quarantined": 0}]}));
        assert!(text.ends_with("\nThese counts begin at the node's last start.\n"), "{text}");
    }
}
