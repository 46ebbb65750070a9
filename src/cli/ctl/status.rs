//! `ankusa ctl status`: what needs attention, and the health of the sources and sinks.

use std::process::ExitCode;

use clap::Args;
use serde_json::{Map, Value, json};

use super::super::http::read_body;
use super::attention::{self, elements};
use super::call::Call;
use super::client::Client;
use super::deliveries::sink_table;
use super::render::{cell, field};
use super::{facts, peers, table};

type Object = Map<String, Value>;

/// The members that `ctl` adds to the node's status. The sinks are only for the text.
const ATTENTION: &str = "attention";
const SOURCE_HEALTH: &str = "source_health";
const SINKS: &str = "sinks";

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
        let [_, sources, sinks] =
            [ATTENTION, SOURCE_HEALTH, SINKS].map(|it| status.shift_remove(it).unwrap_or_default());
        let new_store = status.get("new_store").and_then(|it| it.get("message"));
        let new_store = new_store.map(|it| cell(it) + "\n").unwrap_or_default();
        let internals = if self.verbose { facts(&status.into()) } else { new_store };
        (internals + &source_health(&sources) + &sink_health(&sinks)).trim_start().to_owned()
    }
}

pub(super) async fn run(
    client: &Client,
    args: &StatusArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let is_remote = matches!(client, Client::Remote(_));
    let call = Call::get(if is_remote { "/v1/node" } else { "/v1/status" });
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
pub(super) async fn with_health(client: &Client, mut status: Object, json: bool) -> Object {
    let list = Call::get("/v1/attention");
    let sources = Call::get(format!("/v1/source-health?limit={SHOWN}"));
    let sinks =
        async { if json { None } else { Call::get("/v1/sinks").object(client).await.ok() } };
    let (list, sources, sinks) = tokio::join!(list.object(client), sources.object(client), sinks);
    status.insert(
        ATTENTION.to_owned(),
        list.map_or_else(|why| attention::unread(&why), Value::Object),
    );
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
    let row = |source: &Value| {
        let same = ["source_id", "state", "accepted", "duplicate", "rejected", "quarantined"];
        let mut row: Object =
            same.iter().map(|it| ((*it).to_owned(), source[it].clone())).collect();
        row.insert("last_accepted_at".to_owned(), source["last_accepted_at"].clone());
        let last = Some(&source["last_rejection"]).filter(|last| !last.is_null()).map(|last| {
            format!(
                "{} {} at {}",
                cell(&last["status"]),
                cell(last.get("message").unwrap_or(&last["reason"])),
                field("at", &last["at"])
            )
        });
        row.insert("last_rejection".to_owned(), json!(last));
        // These columns appear only if a source has filters.
        row.extend(source["filters"].as_object().cloned().unwrap_or_default());
        row
    };
    let rows: Vec<Object> = elements(&health["sources"]).map(row).collect();
    let (shown, total) = (rows.len() as u64, health["total"].as_u64().unwrap_or(0));
    if shown == 0 {
        return String::new();
    }
    let mut text = format!("\n{}", table("sources", &json!({"sources": rows})));
    text += "These counts begin at the node's last start.\n";
    if total > shown {
        text += &format!("{shown} of {total} sources, those with problems first\n");
    }
    for source in elements(&health["sources"]).filter(|it| elements(&it["secrets"]).count() > 1) {
        let uses =
            elements(&source["secrets"]).enumerate().map(
                |(at, secret)| match &secret["last_used_at"] {
                    time if time.is_null() => format!("[{at}] not used yet"),
                    time => format!("[{at}] last used at {}", field("at", time)),
                },
            );
        text += &format!(
            "Secrets of {}: {}\n",
            cell(&source["source_id"]),
            uses.collect::<Vec<_>>().join(", ")
        );
    }
    text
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
