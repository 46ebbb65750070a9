//! `ankusa ctl attention`, and the format of the list in `ankusa ctl status`.

use std::process::ExitCode;

use ankusa_actors::admin::FleetReport;
use ankusa_actors::health::{Incident, Severity, quoted};
use clap::{Args, Subcommand};
use console::{Color, Term, measure_text_width};
use serde::Deserialize;
use serde_json::{Value, json};

use super::super::output::print_coloured;
use super::call::{Call, with_query};
use super::client::Client;
use super::render::cell;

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
    client: &Client,
    args: &AttentionArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let list = Call::get("/v1/attention");
    match &args.verb {
        Some(AttentionVerb::Dismiss { id }) => {
            let target = with_query("/v1/attention/dismiss", [("id", Some(id.clone()))]);
            Call::post(target).show(client, json).await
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

pub(super) fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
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
    fn from(Item { severity, title, detail, id, dismissible }: Item) -> Self {
        let (effects, dismiss) = (vec![detail], Vec::from_iter(id.filter(|_| dismissible)));
        let (thing, next, view, items, all_kinds) = Default::default();
        Self { severity, thing, title, effects, next, view, items, dismiss, all_kinds }
    }
}

impl List {
    fn read(list: &Value) -> Self {
        Self::deserialize(list).unwrap_or_else(|why| Self::read(&unread(&why.to_string())))
    }
}

/// Whether the list is complete, and has nothing critical. Peers count, so that the nodes can share one heartbeat.
pub(super) fn passes(list: &Value) -> bool {
    let List { items, unchecked, fleet, .. } = List::read(list);
    let of_fleet = fleet.iter().flat_map(|it| &it.incidents).map(|it| it.severity);
    let mut severities = items.iter().map(|it| it.severity).chain(of_fleet);
    unchecked.is_empty() && severities.all(|it| it != Severity::Critical)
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
    let line = |label: &str, text: &str| line(label, text, width);
    let mut lists: Vec<_> =
        lists.into_iter().map(|(prefix, it)| (prefix, List::read(it))).collect();
    for fleet in FleetReport::merge(lists.iter().filter_map(|it| it.1.fleet.clone())) {
        let (incidents, unchecked) = (Some(fleet.incidents), Vec::from_iter(fleet.unchecked));
        lists.push((String::new(), List { items: Vec::new(), incidents, unchecked, fleet: None }));
    }
    let mut entries = Vec::new();
    for (prefix, list) in lists {
        let List { items, mut incidents, mut unchecked, fleet } = list;
        // The list of its fleet has the node's incidents.
        if fleet.is_some_and(|it| it.nodes.iter().any(|node| node.is_self)) {
            incidents = Some(Vec::new());
        }
        unchecked.retain(|why| !items.iter().any(|item| item.detail.contains(why)));
        for it in incidents.unwrap_or_else(|| items.into_iter().map(Incident::from).collect()) {
            let rank = u8::from(it.severity != Severity::Critical);
            let mut entry = line(it.severity.name(), &format!("{prefix}{}", it.title));
            let next = (!it.next.is_empty()).then(|| format!("Next: {}", it.next));
            let commands = it
                .dismiss
                .iter()
                .map(|id| format!("`ankusa ctl attention dismiss {}`", quoted(id)));
            let dismiss = commands.filter(|command| !it.next.contains(command));
            let texts = it.effects.into_iter().filter(|it| !it.is_empty()).chain(next);
            let texts = texts.chain(dismiss.map(|command| format!("To dismiss: {command}")));
            entry.extend(texts.map(|text| line("", &text)));
            entries.push((rank, entry));
        }
        let unchecked = unchecked.iter().map(|why| format!("{prefix}{why}"));
        entries.extend(unchecked.map(|why| (2, line("unchecked", &why))));
    }
    if entries.is_empty() {
        return format!("{HEALTHY}\n");
    }
    entries.sort_by_key(|(rank, _)| *rank);
    format!("Needs attention\n{}", entries.into_iter().map(|(_, it)| it).collect::<String>())
}

/// Breaks a text between words, but not within a command, which people copy.
fn wrapped(text: &str, width: usize) -> String {
    let (mut lines, mut is_command) = (Vec::<String>::new(), false);
    let words = text.split(|it| {
        is_command ^= it == '`';
        it == ' ' && !is_command
    });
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
