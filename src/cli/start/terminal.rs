//! The output of a node that a person watches: a summary, and then the lines of `ctl tail`.
//!
//! A thread of its own prints both, so a stalled terminal blocks only that thread. The tail then drops the oldest events, and
//! they take no space from the warnings in the log's buffer.

use std::fmt::Write;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::thread;

use ankusa_actors::secret_ids;
use tracing::warn;

use crate::cli::ctl::tail::event_line;
use crate::cli::{print_remark, run_to_completion};
use crate::config::{Config, ConfigText, urls};
use crate::node::{self, BoundPorts, NodeOverview};
use crate::telemetry::logs;
use crate::telemetry::tail::TailReader;

/// The most sources whose URLs the summary lists.
const LISTED_SOURCES: usize = 10;

/// Decides whether the node gets this output, and if so shortens the log. Call it before the log starts.
pub(in crate::cli) fn select(config: &Config) -> bool {
    let is_selected =
        io::stdout().is_terminal() && io::stderr().is_terminal() && !configures_log(config);
    if is_selected {
        logs::omit_routine_lines();
    }
    is_selected
}

/// Whether the user has set a key of `log`, even if to its default.
fn configures_log(config: &Config) -> bool {
    let file = config.text.0.as_deref().and_then(|text| ConfigText::read(text.as_bytes()).ok());
    file.is_some_and(|file| file.has_section("log"))
        || std::env::var_os("ANKUSA_LOG_LEVEL").is_some_and(|level| !level.is_empty())
}

/// Prints the summary, `instructions` and then the events, until the process exits. Returns immediately.
pub(in crate::cli) fn show(overview: NodeOverview, instructions: &str) {
    let NodeOverview { config, ports, events } = overview;
    let way_to_stop = if is_in_background() { "`ankusa ctl stop`" } else { "Ctrl-C" };
    let text = format!(
        "{}\n{instructions}Hooks appear below. {way_to_stop} stops the node.\n",
        summary(&config, ports)
    );

    let started = thread::Builder::new().name("ankusa-terminal".to_owned()).spawn(move || {
        print_remark(&text);
        if let Err(error) = run_to_completion(print_events(events)) {
            warn!(%error, "cannot print the hooks; use `ankusa ctl tail`");
        }
    });
    if let Err(error) = started {
        warn!(%error, "cannot print the hooks; use `ankusa ctl tail`");
    }
}

/// Whether the terminal sends Ctrl-C to another process group.
fn is_in_background() -> bool {
    // The fields after the program's name are described in proc_pid_stat(5).
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<&str> =
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    matches!(fields[..], [_state, _parent, group, _session, _terminal, foreground, ..] if group != foreground)
}

async fn print_events(events: Option<TailReader>) {
    let Some(mut events) = events else { return };
    while let Some(mut event) = events.next().await.map(Arc::unwrap_or_clone) {
        if let Some(id) = &mut event.source_id {
            *id = secret_ids::hide(id).into_owned();
        }
        print_remark(&format!("{}\n", event_line(&event)));
    }
}

/// Lists the node's URLs and its store. It has no token, and no worker's URL, which may contain one.
fn summary(config: &Config, ports: BoundPorts) -> String {
    let mut rows = ports.ingest.map(|port| source_rows(config, port)).unwrap_or_default();
    if let Some(address) = config.http.public_address() {
        rows.push(("Public URL", address.to_owned()));
    }
    if let Some(port) = ports.admin {
        rows.push(("Console", urls::console(&config.admin, port)));
    }
    if let Some(store) = node::describe_store(config) {
        rows.push(("Store", store));
    }

    let mut text = format!("Ankusa {} is running.\n", node::boot::VERSION);
    for (name, value) in rows {
        let _ = writeln!(text, "  {name:<12}{value}");
    }
    text
}

/// Returns a row for each of the first sources of the file. One row with a placeholder represents any others.
fn source_rows(config: &Config, port: u16) -> Vec<(&'static str, String)> {
    let url = |id: &str| urls::ingest(&config.http, port, id);
    let ids = config.sources.keys().take(LISTED_SOURCES);
    let mut rows: Vec<_> = ids.map(|id| ("Source", url(&secret_ids::hide(id)))).collect();
    if rows.is_empty() || config.sources.len() > LISTED_SOURCES {
        rows.push(("Any source", url("SOURCE")));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Environment;

    fn config(text: &str) -> Config {
        Config::parse(text, "test", &Environment::default()).unwrap()
    }

    #[test]
    fn the_summary_has_the_bound_ports_and_no_secret_id() {
        let source = "{verify: {type: none}, sinks: [{type: log}]}";
        let secret = "0123456789abcdef".repeat(2);
        let config = config(&format!("sources: {{my_shop: {source}, strava_{secret}: {source}}}"));

        let text = summary(&config, BoundPorts { ingest: Some(7), admin: Some(8) });
        for url in ["7/webhooks/my_shop", "7/webhooks/strava_HIDDEN3eb1bd43", "8/ui"] {
            assert!(text.contains(&format!(" http://127.0.0.1:{url}\n")), "{text}");
        }
        assert!(!summary(&config, BoundPorts { ingest: None, admin: None }).contains("http://"));
    }

    #[test]
    fn a_key_of_the_log_counts_even_with_its_default() {
        assert!(configures_log(&config("log: {level: info}")));
    }
}
