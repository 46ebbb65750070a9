//! Renders the node's JSON as tables. Rendering depends on shapes, not keys, so fields added by a newer node are shown
//! too.

use std::fmt::Write;
use std::ops::Range;
use std::process::ExitCode;

use ankusa_actors::model::input::format_instant;
use hyper::StatusCode;
use serde::Serialize;
use serde_json::{Map, Value};

use super::super::output::is_control;
use super::super::print_result;
use super::columns::{GAP, aligned, fitted};

/// The placeholder for a null or missing value.
pub(super) const NOTHING: &str = "-";
/// The numbers that are printed as times: Unix milliseconds from 2001 to 9999. Others are seqs or open bounds.
const TIMES_MS: Range<u64> = 1_000_000_000_000..253_402_300_800_000;

/// The layout in which a response is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutputShape {
    /// One object, printed as one line per value.
    Facts,
    /// A list of similar objects under this key, printed as a table.
    Rows(&'static str),
    /// Like [`Self::Rows`], with only these columns. Of the other values, only those that are not null are printed.
    Columns(&'static str, &'static [&'static str]),
    /// The supervision tree.
    Tree,
    /// Text of any length, copied to standard output as it arrives.
    Lines,
}

/// Formats a successful response.
pub(super) fn response(shape: OutputShape, value: &Value) -> String {
    match shape {
        OutputShape::Facts => facts(value),
        OutputShape::Rows(key) => rows(key, value),
        OutputShape::Columns(key, names) => rows(key, &with_columns(value, key, names)),
        OutputShape::Tree => tree(value),
        OutputShape::Lines => format!("{value}\n"),
    }
}

/// Returns the elements of an array. Any other value has none.
fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn with_columns(value: &Value, key: &str, names: &[&str]) -> Value {
    let mut shown = value.as_object().cloned().unwrap_or_default();
    shown.retain(|_, value| !value.is_null());
    shown.insert(key.to_owned(), elements(&value[key]).map(|row| pick(row, names)).collect());
    shown.into()
}

/// Returns these fields of `row`, in this order. A missing field is null.
pub(super) fn pick(row: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| (*name, row[name].clone())).collect()
}

/// Formats `rows` as a table of these columns. `key` names them if there are none.
pub(super) fn table_of(key: &str, rows: &[impl Serialize], columns: &[&str]) -> String {
    self::rows(key, &with_columns(&serde_json::json!({key: rows}), key, columns))
}

/// Prints a result that the command has put together, as a response is printed.
pub(super) fn print(result: &impl Serialize, shape: OutputShape, json: bool) -> ExitCode {
    let value = serde_json::json!(result);
    print_result(&if json { format!("{value}\n") } else { response(shape, &value) })
}

/// Formats an error response: the error code, followed by the other fields.
pub(super) fn error_response(status: StatusCode, value: &Value) -> String {
    let error = value.get("error").map_or_else(|| status.to_string(), cell);
    let more: Vec<String> = value
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(key, _)| *key != "error")
        .map(|(key, value)| format!("{}={}", printable(key), field(key, value)))
        .collect();
    if more.is_empty() { error } else { format!("{error} ({})", more.join(", ")) }
}

/// Formats one line per value. Nested values get dotted names.
fn facts(value: &Value) -> String {
    let mut table = Vec::new();
    flatten("", value, &mut table);
    aligned(&table)
}

/// Adds a row with a name and a value for each value in `value`, whose own name is `name`.
fn flatten(name: &str, value: &Value, table: &mut Vec<Vec<String>>) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                let name = if name.is_empty() { key.clone() } else { format!("{name}.{key}") };
                flatten(&name, value, table);
            }
        }
        // Each warning gets a line, instead of a place in a list with commas.
        Value::Array(warnings) if name == "warnings" && !warnings.is_empty() => {
            table.extend(warnings.iter().map(|warning| vec![name.to_owned(), cell(warning)]));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
            table.push(vec![printable(name), field(name, value)]);
        }
    }
}

/// Formats the list under `key` as a table, followed by one line for each other value.
fn rows(key: &str, value: &Value) -> String {
    let empty = Vec::new();
    let list = value.get(key).and_then(Value::as_array).unwrap_or(&empty);

    // The columns are the fields of all rows, in the order in which they first appear.
    let mut names: Vec<&String> = Vec::new();
    for name in list.iter().filter_map(Value::as_object).flat_map(Map::keys) {
        if !names.contains(&name) {
            names.push(name);
        }
    }

    let mut table = vec![names.iter().map(|name| heading(name)).collect::<Vec<_>>()];
    for row in list {
        table.push(names.iter().map(|name| field(name, &row[name.as_str()])).collect());
    }
    let mut text = if list.is_empty() { format!("no {key}\n") } else { fitted(&table) };

    let others = value.as_object().into_iter().flatten().filter(|(name, _)| *name != key);
    for (name, value) in others {
        let is_dlq_total = key == "entries" && name == "total";
        let scope = if is_dlq_total {
            " (without --sink, ignores all filters except --tenant)"
        } else {
            ""
        };
        let _ = writeln!(text, "{}: {}{scope}", printable(name), field(name, value));
    }
    text
}

/// Formats the children indented below their supervisors, followed by one line for each other value.
fn tree(value: &Value) -> String {
    let mut text = fitted(&children_table(&value["children"]));

    let mut others = Vec::new();
    for (name, value) in value.as_object().into_iter().flatten() {
        if name != "children" && name != "instance" {
            flatten(name, value, &mut others);
        }
    }
    if !others.is_empty() {
        text.push('\n');
        text.push_str(&aligned(&others));
    }
    text
}

/// Returns the headings, and a row for each child of the supervision tree.
fn children_table(children: &Value) -> Vec<Vec<String>> {
    let text = |child: &Value, key: &str| child.get(key).map_or(NOTHING.to_owned(), cell);
    let titles = ["CHILD", "STRATEGY", "STATE", "FOR", "RESTARTS", "DOWNS", "LAST FAILURE"];
    let mut table = vec![titles.map(str::to_owned).to_vec()];

    let mut depths: Vec<(String, usize)> = Vec::new();
    for child in elements(children) {
        let id = text(child, "id");
        let parent = text(child, "parent");
        // Supervisors come before their children.
        let above = depths.iter().rev().find(|(id, _)| *id == parent);
        let depth = above.map_or(0, |(_, depth)| depth + 1);

        let for_ms = child.get("for_ms").and_then(Value::as_u64);
        table.push(vec![
            format!("{}{id}", GAP.repeat(depth)),
            text(child, "strategy"),
            text(child, "state"),
            for_ms.map_or(NOTHING.to_owned(), age),
            text(child, "restarts"),
            text(child, "downs"),
            text(child, "last_failure"),
        ]);
        depths.push((id, depth));
    }
    table
}

/// Converts a field name to a heading: `received_at` becomes `RECEIVED AT`. A point in time is printed as a date, so its
/// heading has no unit.
fn heading(name: &str) -> String {
    let name = name.strip_suffix("_ms").filter(|name| is_time(name)).unwrap_or(name);
    printable(&name.replace('_', " ").to_uppercase())
}

fn is_time(name: &str) -> bool {
    name.ends_with("_at") || ["at", "since", "until", "from", "to"].contains(&name)
}

/// Formats the value of the field `name` like [`cell`], but a point in time as RFC 3339.
pub(super) fn field(name: &str, value: &Value) -> String {
    let name = name.rsplit('.').next().unwrap_or(name);
    let name = name.trim_suffix("_ms");
    match value.as_u64() {
        Some(ms) if is_time(name) && TIMES_MS.contains(&ms) => format_instant(ms),
        Some(_) | None => cell(value),
    }
}

/// Formats a value on one line, with control characters escaped so that a terminal does not interpret them.
pub(in crate::cli) fn cell(value: &Value) -> String {
    match value {
        Value::Null => NOTHING.to_owned(),
        Value::String(text) => printable(text),
        Value::Array(values) => values.iter().map(cell).collect::<Vec<_>>().join(","),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => printable(&value.to_string()),
    }
}

/// Escapes every control character, including line breaks.
pub(super) fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if is_control(c) {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    shown
}

/// Formats a duration in its two largest units.
pub(super) fn age(ms: u64) -> String {
    let s = ms / 1_000;
    match (s / 86_400, s / 3_600 % 24, s / 60 % 60, s % 60) {
        (0, 0, 0, 0) => format!("{ms}ms"),
        (0, 0, 0, s) => format!("{s}s"),
        (0, 0, m, s) => format!("{m}m{s}s"),
        (0, h, m, _) => format!("{h}h{m}m"),
        (d, h, _, _) => format!("{d}d{h}h"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn facts_are_a_line_each() {
        let value = json!({"instance": "default", "roles": ["dispatch", "edge"], "draining": false,
            "store": {"open": true, "failing": null}, "queue": {"pending": 12}});
        let expected = "instance       default\n\
                        roles          dispatch,edge\n\
                        draining       false\n\
                        store.open     true\n\
                        store.failing  -\n\
                        queue.pending  12\n";
        assert_eq!(response(OutputShape::Facts, &value), expected);
    }

    #[test]
    fn rows_are_a_table_and_the_rest_below() {
        let value = json!({"total": 2, "entries": [
            {"id": "a", "dead_lettered_at": 7, "reason": "status 503"},
            {"id": "bbb", "dead_lettered_at": 17, "reason": "line\n\u{1b}[2J", "more": 1},
        ]});
        let expected = "ID   DEAD LETTERED AT  REASON           MORE\n\
                        a    7                 status 503       -\n\
                        bbb  17                line\\n\\u{1b}[2J  1\n\
                        total: 2 (without --sink, ignores all filters except --tenant)\n";
        assert_eq!(response(OutputShape::Rows("entries"), &value), expected);
        let none = json!({"hooks": [], "more": false});
        assert_eq!(response(OutputShape::Rows("hooks"), &none), "no hooks\nmore: false\n");
    }

    #[test]
    fn only_the_heading_of_a_duration_has_a_unit() {
        assert_eq!(["created_at_ms", "took_ms"].map(heading), ["CREATED AT", "TOOK MS"]);
    }

    #[test]
    fn children_are_indented_below_their_supervisors() {
        let child = |id: &str, parent: &str, strategy: Option<&str>, failure: Option<&str>| {
            json!({"id": id, "parent": parent, "strategy": strategy, "state": "running", "for_ms": 61_000,
                "restarts": 1, "downs": 0, "last_failure": failure})
        };
        let value = json!({"instance": "default", "children": [
            child("core", "", Some("rest_for_one"), None),
            child("store", "core", None, None),
            child("queue", "core", Some("one_for_all"), None),
            child("syncer", "queue", None, Some("panicked")),
            child("front", "", Some("one_for_one"), None),
        ]});
        let expected = "CHILD       STRATEGY      STATE    FOR   RESTARTS  DOWNS  LAST FAILURE\n\
                        core        rest_for_one  running  1m1s  1         0      -\n\
                        ..store     -             running  1m1s  1         0      -\n\
                        ..queue     one_for_all   running  1m1s  1         0      -\n\
                        ....syncer  -             running  1m1s  1         0      panicked\n\
                        front       one_for_one   running  1m1s  1         0      -\n";
        assert_eq!(response(OutputShape::Tree, &value), expected.replace("..", GAP));
    }

    #[test]
    fn what_a_tree_says_besides_stands_below_it() {
        let store = json!({"open": false, "last_failure": {"class": "no_space", "op": "open"}});
        let value = json!({"instance": "default", "children": [], "store": store});
        let expected = "CHILD  STRATEGY  STATE  FOR  RESTARTS  DOWNS  LAST FAILURE\n\
                        \n\
                        store.open                false\n\
                        store.last_failure.class  no_space\n\
                        store.last_failure.op     open\n";
        assert_eq!(response(OutputShape::Tree, &value), expected);
    }

    #[test]
    fn a_time_is_told_in_its_two_largest_units() {
        for (ms, told) in [
            (0, "0ms"),
            (999, "999ms"),
            (1_000, "1s"),
            (61_000, "1m1s"),
            (3_600_000, "1h0m"),
            (90_061_000, "1d1h"),
        ] {
            assert_eq!(age(ms), told);
        }
    }

    #[test]
    fn a_refusal_names_the_error_and_what_is_known_about_it() {
        let conflict = StatusCode::CONFLICT;
        let role = json!({"error": "role_not_enabled", "role": "dispatch"});
        assert_eq!(error_response(conflict, &role), "role_not_enabled (role=dispatch)");
        assert_eq!(error_response(conflict, &json!({"error": "not_found"})), "not_found");
        assert_eq!(error_response(conflict, &json!({})), "409 Conflict");
    }
}
