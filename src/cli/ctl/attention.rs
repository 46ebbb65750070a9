//! `ankusa ctl attention`, and the format of the list in `ankusa ctl status`.

use std::process::ExitCode;

use ankusa_actors::admin::FleetReport;
use ankusa_actors::health::{Incident, Severity, shell_word};
use clap::{Args, Subcommand};
use console::{Color, Term, measure_text_width};
use serde::Deserialize;
use serde_json::{Value, json};

use super::super::output::print_coloured;
use super::client::NodeClient;
use super::render::cell;
use super::untyped::{UntypedCall, with_query};

/// The margin of an entry, which has its severity.
const INDENT: &str = "             ";

const HEALTHY: &str = "Nothing needs attention";

#[derive(Debug, Args)]
pub(super) struct AttentionArgs {
    #[command(subcommand)]
    verb: Option<AttentionVerb>,
}

#[derive(Debug, Subcommand)]
enum AttentionVerb {
    /// Show the list. This is the default
    List,
    /// Remove an item that you have seen from the list. Deletes no hook. Any further hook raises the item again
    Dismiss {
        /// The id that the list shows, or a kind to dismiss every item of that kind
        id: String,
    },
}

pub(super) async fn run(
    client: &NodeClient,
    args: &AttentionArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let list = UntypedCall::get("/v1/attention");
    match &args.verb {
        Some(AttentionVerb::Dismiss { id }) => {
            let target = with_query("/v1/attention/dismiss", [("id", Some(id.clone()))]);
            UntypedCall::post(target).show(client, json).await
        }
        Some(AttentionVerb::List) | None if json => list.show(client, json).await,
        Some(AttentionVerb::List) | None => {
            Ok(print(&text([(String::new(), &list.object(client).await?.into())])))
        }
    }
}

/// Returns the list of a node that did not send one.
pub(super) fn unread(why: &str) -> Value {
    json!({"items": [], "unchecked": [format!("Cannot read the list: {why}")]})
}

/// The reply of `/v1/attention`.
#[derive(Deserialize)]
struct List {
    items: Vec<Item>,
    /// 0.3.0 and earlier have none.
    incidents: Option<Vec<Incident>>,
    unchecked: Vec<String>,
    fleet: Option<FleetReport>,
}

#[derive(Deserialize)]
struct Item {
    severity: Severity,
    title: String,
    detail: String,
    id: Option<String>,
    #[serde(default)]
    dismissible: bool,
}

impl From<Item> for Incident {
    fn from(item: Item) -> Self {
        Self {
            severity: item.severity,
            title: item.title,
            effects: vec![item.detail],
            dismiss: if item.dismissible { Vec::from_iter(item.id) } else { Vec::new() },
            thing: Default::default(),
            next: Default::default(),
            view: Default::default(),
            items: Default::default(),
            all_kinds: Default::default(),
        }
    }
}

impl From<FleetReport> for List {
    fn from(fleet: FleetReport) -> Self {
        Self {
            items: Vec::new(),
            incidents: Some(fleet.incidents),
            unchecked: Vec::from_iter(fleet.unchecked),
            fleet: None,
        }
    }
}

/// The order in which entries are printed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EntryRank {
    Critical,
    NotCritical,
    Unchecked,
}

/// The formatted lines of one incident, or of one check that could not run.
struct ListEntry {
    rank: EntryRank,
    text: String,
}

impl List {
    /// An invalid list becomes one that reports the error as unchecked.
    fn read(list: &Value) -> Self {
        Self::deserialize(list).unwrap_or_else(|why| Self::read(&unread(&why.to_string())))
    }

    /// Formats the entries, each with `prefix` before its title.
    fn entries(self, prefix: &str, width: usize) -> Vec<ListEntry> {
        let Self { items, incidents, mut unchecked, fleet } = self;
        // Do not repeat a reason that an item quotes.
        unchecked.retain(|why| !items.iter().any(|item| item.detail.contains(why)));

        let is_in_fleet = fleet.is_some_and(|fleet| fleet.nodes.iter().any(|node| node.is_self));
        let incidents = if is_in_fleet {
            // The list of its fleet has the node's incidents.
            Vec::new()
        } else {
            incidents.unwrap_or_else(|| items.into_iter().map(Incident::from).collect())
        };

        let mut entries: Vec<_> =
            incidents.iter().map(|incident| incident_entry(incident, prefix, width)).collect();
        for why in unchecked {
            let text = line("unchecked", &format!("{prefix}{why}"), width);
            entries.push(ListEntry { rank: EntryRank::Unchecked, text });
        }
        entries
    }
}

/// Formats an incident: its title, its effects, the next step, and the commands that dismiss it.
fn incident_entry(incident: &Incident, prefix: &str, width: usize) -> ListEntry {
    let Incident { severity, title, effects, next, dismiss, .. } = incident;
    let mut text = line(severity.name(), &format!("{prefix}{title}"), width);

    for effect in effects.iter().filter(|effect| !effect.is_empty()) {
        text += &line("", effect, width);
    }
    if !next.is_empty() {
        text += &line("", &format!("Next: {next}"), width);
    }
    for id in dismiss {
        let command = format!("`ankusa ctl attention dismiss {}`", shell_word(id));
        if !next.contains(&command) {
            text += &line("", &format!("To dismiss: {command}"), width);
        }
    }

    let is_critical = *severity == Severity::Critical;
    ListEntry { rank: if is_critical { EntryRank::Critical } else { EntryRank::NotCritical }, text }
}

/// Whether the list is complete, and has nothing critical. Peers count. The notifier has the same rule for its heartbeat.
pub(super) fn passes(list: &Value) -> bool {
    let List { items, unchecked, fleet, .. } = List::read(list);
    let of_fleet =
        fleet.iter().flat_map(|fleet| &fleet.incidents).map(|incident| incident.severity);
    let mut severities = items.iter().map(|item| item.severity).chain(of_fleet);
    unchecked.is_empty() && severities.all(|severity| severity != Severity::Critical)
}

/// Prints a text that may have a list, with its severities in colour.
pub(super) fn print(text: &str) -> ExitCode {
    use Color::{Green, Red, Yellow};
    print_coloured(
        text,
        &[("  critical ", Red), ("  warning ", Yellow), ("  unchecked ", Yellow), (HEALTHY, Green)],
    )
}

/// Formats several lists as one, critical entries first. Each list comes with the prefix of its titles.
pub(super) fn text<'a>(lists: impl IntoIterator<Item = (String, &'a Value)>) -> String {
    text_for(lists, width())
}

/// Returns the width of the terminal. A pipe or a file has no limit.
pub(super) fn width() -> usize {
    Term::stdout().size_checked().map_or(usize::MAX, |(_, columns)| columns.into())
}

/// Formats a text with a label in its margin.
pub(super) fn line(label: &str, text: &str, width: usize) -> String {
    let text = wrapped(&cell(&text.into()), width.saturating_sub(INDENT.len()));
    format!("  {label:<9}  {text}\n")
}

/// Returns the fleets of the nodes that sent these lists, each once.
pub(super) fn fleets<'a>(lists: impl IntoIterator<Item = &'a Value>) -> Vec<FleetReport> {
    FleetReport::merge(lists.into_iter().filter_map(|list| List::read(list).fleet))
}

fn text_for<'a>(lists: impl IntoIterator<Item = (String, &'a Value)>, width: usize) -> String {
    let lists: Vec<_> =
        lists.into_iter().map(|(prefix, list)| (prefix, List::read(list))).collect();
    // Several nodes can report the same fleet, whose incidents must appear once.
    let fleets = FleetReport::merge(lists.iter().filter_map(|(_, list)| list.fleet.clone()));

    let mut entries = Vec::new();
    for (prefix, list) in lists {
        entries.extend(list.entries(&prefix, width));
    }
    for fleet in fleets {
        entries.extend(List::from(fleet).entries("", width));
    }

    if entries.is_empty() {
        return format!("{HEALTHY}\n");
    }
    entries.sort_by_key(|entry| entry.rank);
    let text: String = entries.into_iter().map(|entry| entry.text).collect();
    format!("Needs attention\n{text}")
}

/// Breaks a text between words, but not within a command, which people copy.
fn wrapped(text: &str, width: usize) -> String {
    // A command is between backticks, and counts as one word.
    let mut is_command = false;
    let words = text.split(|c| {
        if c == '`' {
            is_command = !is_command;
        }
        c == ' ' && !is_command
    });

    let mut lines = Vec::<String>::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if measure_text_width(line) + measure_text_width(word) < width => {
                line.extend([" ", word])
            }
            Some(_) | None => lines.push(word.to_owned()),
        }
    }
    lines.join(&format!("\n{INDENT}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_critical_incident_of_a_peer_fails_the_check() {
        let with = |severity| {
            let incident = json!({"severity": severity, "thing": "", "title": "", "effects": [], "next": "", "items": [], "dismiss": []});
            let fleet = json!({"id": "", "nodes": [], "incidents": [incident], "unchecked": []});
            passes(&json!({"items": [], "unchecked": [], "fleet": fleet}))
        };
        assert_eq!(["warning", "critical"].map(with), [true, false]);
    }

    fn list(severity: &str, detail: &str, unchecked: &[&str]) -> Value {
        let item = json!({"severity": severity, "title": "Title", "detail": detail, "id": "a:/$b"});
        json!({"items": [item], "unchecked": unchecked})
    }

    #[test]
    fn the_lists_of_several_nodes_are_merged_and_stay_text() {
        let (mut a, b) =
            (list("warning", "", &["No scope"]), list("critical", "x\n\u{1b}[2J", &[]));
        a["items"][0]["dismissible"] = json!(true);
        let expected = "Needs attention\n  critical   b: Title\n             x\\n\\u{1b}[2J\n  warning    a: Title\n             \
                        To dismiss: `ankusa ctl attention dismiss 'a:/$b'`\n  unchecked  a: No scope\n";
        let lists = [("a: ".to_owned(), &a), ("b: ".to_owned(), &b)];
        assert_eq!(text_for(lists, usize::MAX), expected);
    }

    #[test]
    fn a_terminal_gets_short_lines_with_intact_commands() {
        let list = list("critical", "Repair it, and run `ankusa ctl retry`.", &[]);
        let text = text_for([(String::new(), &list)], 40);
        assert!(text.ends_with(&format!("and run\n{INDENT}`ankusa ctl retry`.\n")), "{text}");
    }

    #[test]
    fn only_a_complete_list_without_critical_items_passes() {
        let lists =
            [list("warning", "", &[]), list("critical", "", &[]), unread("timeout"), Value::Null];
        assert_eq!(lists.each_ref().map(passes), [true, false, false, false]);
    }
}
