//! `ankusa ctl attention`, and the format of the list in `ankusa ctl status`.

use std::process::ExitCode;

use ankusa_actors::api::attention::{
    AttentionList, DismissAttention, DismissQuery, FleetReport, ListAttention,
};
use ankusa_actors::health::{Incident, Severity, shell_word};
use clap::{Args, Subcommand};
use console::{Color, Term, measure_text_width};

use super::super::output::print_coloured;
use super::call::ApiCall;
use super::client::NodeClient;
use super::error::CtlError;
use super::render::{OutputShape, printable};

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
) -> Result<ExitCode, CtlError> {
    let list = ApiCall::<ListAttention>::new();
    match &args.verb {
        Some(AttentionVerb::Dismiss { id }) => {
            let dismiss =
                ApiCall::<DismissAttention>::new().query(&DismissQuery { id: id.clone() });
            dismiss.show(client, OutputShape::Facts, json).await
        }
        Some(AttentionVerb::List) | None if json => {
            list.show(client, OutputShape::Facts, json).await
        }
        Some(AttentionVerb::List) | None => {
            Ok(print(&text(&[(String::new(), &list.fetch(client).await?.into_typed())])))
        }
    }
}

/// Returns the list of a node that did not send one.
pub(super) fn unread(why: &str) -> AttentionList {
    AttentionList {
        unchecked: [format!("Cannot read the list: {why}")].into(),
        ..AttentionList::default()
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

/// Formats the entries of one node's list, each with `prefix` before its title.
fn node_entries(list: &AttentionList, prefix: &str, width: usize) -> Vec<ListEntry> {
    let mut entries = Vec::new();

    // The list of a fleet has the incidents of its nodes.
    let is_in_fleet = list.fleet.iter().flat_map(|fleet| &fleet.nodes).any(|node| node.is_self);
    if !is_in_fleet {
        entries
            .extend(list.incidents.iter().map(|incident| incident_entry(incident, prefix, width)));
    }

    // Do not repeat a reason that an item quotes.
    let is_quoted = |why: &str| list.items.iter().any(|item| item.detail.contains(why));
    let unchecked = list.unchecked.iter().filter(|why| !is_quoted(why));
    entries.extend(unchecked.map(|why| unchecked_entry(&format!("{prefix}{why}"), width)));
    entries
}

fn unchecked_entry(why: &str, width: usize) -> ListEntry {
    ListEntry { rank: EntryRank::Unchecked, text: line("unchecked", why, width) }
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
pub(super) fn passes(list: &AttentionList) -> bool {
    let AttentionList { items, unchecked, fleet, .. } = list;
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
pub(super) fn text(lists: &[(String, &AttentionList)]) -> String {
    text_for(lists, width())
}

/// Returns the width of the terminal. A pipe or a file has no limit.
pub(super) fn width() -> usize {
    Term::stdout().size_checked().map_or(usize::MAX, |(_, columns)| columns.into())
}

/// Formats a text with a label in its margin.
pub(super) fn line(label: &str, text: &str, width: usize) -> String {
    let text = wrapped(&printable(text), width.saturating_sub(INDENT.len()));
    format!("  {label:<9}  {text}\n")
}

/// Returns the fleets of the nodes that sent these lists, each once.
pub(super) fn fleets<'a>(lists: impl IntoIterator<Item = &'a AttentionList>) -> Vec<FleetReport> {
    FleetReport::merge(lists.into_iter().filter_map(|list| list.fleet.clone()))
}

fn text_for(lists: &[(String, &AttentionList)], width: usize) -> String {
    let mut entries = Vec::new();
    for (prefix, list) in lists {
        entries.extend(node_entries(list, prefix, width));
    }

    // Several nodes can report the same fleet, whose incidents must appear once.
    for fleet in fleets(lists.iter().map(|(_, list)| *list)) {
        entries.extend(fleet.incidents.iter().map(|incident| incident_entry(incident, "", width)));
        entries.extend(fleet.unchecked.iter().map(|why| unchecked_entry(why, width)));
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
    use serde_json::{from_value, json};

    use super::*;

    /// A list with one item, and its incident.
    fn list(severity: &str, detail: &str, unchecked: &[&str]) -> AttentionList {
        let item = json!({"severity": severity, "kind": "a", "title": "Title", "detail": detail, "id": "a:/$b", "dismissible": false,
            "thing": "", "next": "", "hooks": 0});
        let incident = json!({"severity": severity, "thing": "", "title": "Title", "effects": [detail], "next": "", "items": [], "dismiss": []});
        from_value(json!({"items": [item], "incidents": [incident], "unchecked": unchecked}))
            .unwrap()
    }

    #[test]
    fn a_critical_incident_of_a_peer_fails_the_check() {
        let with = |severity| {
            let incidents = list(severity, "", &[]).incidents;
            let fleet = Some(FleetReport { incidents, ..FleetReport::default() });
            passes(&AttentionList { fleet, ..AttentionList::default() })
        };
        assert_eq!(["warning", "critical"].map(with), [true, false]);
    }

    #[test]
    fn the_lists_of_several_nodes_are_merged_and_stay_text() {
        let (mut a, b) =
            (list("warning", "", &["No scope"]), list("critical", "x\n\u{1b}[2J", &[]));
        a.incidents[0].dismiss.push("a:/$b".to_owned());
        let expected = "Needs attention\n  critical   b: Title\n             x\\n\\u{1b}[2J\n  warning    a: Title\n             \
                        To dismiss: `ankusa ctl attention dismiss 'a:/$b'`\n  unchecked  a: No scope\n";
        let lists = [("a: ".to_owned(), &a), ("b: ".to_owned(), &b)];
        assert_eq!(text_for(&lists, usize::MAX), expected);
    }

    #[test]
    fn a_terminal_gets_short_lines_with_intact_commands() {
        let list = list("critical", "Repair it, and run `ankusa ctl retry`.", &[]);
        let text = text_for(&[(String::new(), &list)], 40);
        assert!(text.ends_with(&format!("and run\n{INDENT}`ankusa ctl retry`.\n")), "{text}");
    }

    #[test]
    fn only_a_complete_list_without_critical_items_passes() {
        let lists = [list("warning", "", &[]), list("critical", "", &[]), unread("timeout")];
        assert_eq!(lists.each_ref().map(passes), [true, false, false]);
    }
}
