//! `ankusa ctl attention`, and the format of the list in `ankusa ctl status`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::super::print;
use super::call::{Call, with_query};
use super::client::Client;
use super::render::cell;

#[derive(Debug, Args)]
pub(super) struct AttentionArgs {
    #[command(subcommand)]
    verb: Option<AttentionVerb>,
}

#[derive(Debug, Subcommand)]
enum AttentionVerb {
    /// Show the list. This is the default
    List,
    /// Remove a loss or a rejection that you have seen from the list. It returns if it happens again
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

/// Whether the list is complete, and has no critical item.
pub(super) fn passes(list: &Value) -> bool {
    let is_complete = list["unchecked"].as_array().is_some_and(Vec::is_empty);
    is_complete && elements(&list["items"]).all(|item| item["severity"] != "critical")
}

/// Formats several lists as one, critical items first. Each list comes with the prefix of its lines.
pub(super) fn text<'a>(lists: impl IntoIterator<Item = (String, &'a Value)>) -> String {
    let mut lines = Vec::new();
    for (prefix, list) in lists {
        for item in elements(&list["items"]) {
            let [severity, title, detail, id] =
                ["severity", "title", "detail", "id"].map(|it| cell(&item[it]));
            let separator = if detail.is_empty() { "" } else { ". " };
            let mut line = format!("  {severity:<9}  {prefix}{title}{separator}{detail}\n");
            if item["dismissible"] == true {
                line += &format!(
                    "  {:<9}  To dismiss it: ankusa ctl attention dismiss {}\n",
                    "",
                    quoted(&id)
                );
            }
            lines.push((u8::from(severity != "critical"), line));
        }
        let details: String = elements(&list["items"]).map(|item| cell(&item["detail"])).collect();
        let unchecked = elements(&list["unchecked"]).map(cell).filter(|why| !details.contains(why));
        lines.extend(unchecked.map(|why| (2, format!("  unchecked  {prefix}{why}\n"))));
    }
    if lines.is_empty() {
        return "Nothing needs attention\n".to_owned();
    }
    lines.sort_by_key(|(rank, _)| *rank);
    format!("Needs attention\n{}", lines.into_iter().map(|(_, line)| line).collect::<String>())
}

/// Quotes a word for a shell, if it needs that.
fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|it| it.is_ascii_alphanumeric() || "_-.:/".contains(it));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(severity: &str, detail: &str, unchecked: &[&str]) -> Value {
        let item = json!({"severity": severity, "title": "Title", "detail": detail, "id": "a:/$b"});
        json!({"items": [item], "unchecked": unchecked})
    }

    #[test]
    fn the_lists_of_several_nodes_are_merged_and_stay_text() {
        let (mut a, b) =
            (list("warning", "", &["No scope"]), list("critical", "x\n\u{1b}[2J", &[]));
        a["items"][0]["dismissible"] = json!(true);
        let expected = "Needs attention\n  critical   b: Title. x\\n\\u{1b}[2J\n  warning    a: Title\n             \
                        To dismiss it: ankusa ctl attention dismiss 'a:/$b'\n  unchecked  a: No scope\n";
        assert_eq!(text([("a: ".to_owned(), &a), ("b: ".to_owned(), &b)]), expected);
    }

    #[test]
    fn only_a_complete_list_without_critical_items_passes() {
        let lists =
            [list("warning", "", &[]), list("critical", "", &[]), unread("timeout"), Value::Null];
        assert_eq!(lists.each_ref().map(passes), [true, false, false, false]);
    }
}
