//! Aligns the columns of a table, and fits it to the terminal. A pipe or a file gets every column in full.

use console::{Term, measure_text_width, truncate_str};

pub(super) const GAP: &str = "  ";

/// A wider cell overflows its column, so that one long value does not widen every row.
const MAX_PADDING: usize = 1_000;

/// The width to which text is cut before a column is omitted.
const MIN_TEXT_WIDTH: usize = 20;

/// The columns that a narrow terminal omits first, in this order.
const OMITTED_FIRST: [&str; 23] = [
    "CONTENT TYPE",
    "SEQ",
    "SIZE",
    "DESTINATION",
    "REASON CLASS",
    "TENANT ID",
    "RESPONSE",
    "RECEIVED AT",
    "LAST POLL AT",
    "LAST SUCCESS AT",
    "LAST ACCEPTED AT",
    "CREATED AT",
    "HELD BY",
    "ATTEMPTS",
    "NEXT ATTEMPT AT",
    "DEAD LETTERED AT",
    "BREAKER",
    "DEDUPE KEY",
    "EVENT TYPE",
    "P50",
    "SUCCESS",
    "DUPLICATE",
    "LAST REJECTION",
];

/// The counts of undelivered hooks, which are omitted last.
const OMITTED_LAST: [&str; 4] = ["DEAD", "QUARANTINED", "REJECTED", "BACKLOG"];

/// The same for a list of hooks with their outcomes, which keeps the time and the outcome.
const OMITTED_FIRST_OF_SEARCH: [&str; 6] =
    ["EVENT ID", "TENANT", "DELIVERIES", "TYPE", "SOURCE", "NODE"];

/// Pads each column to the width of its widest cell.
pub(super) fn aligned(table: &[Vec<String>]) -> String {
    let (widths, mut text) = (widths(table), String::new());
    for row in table {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            let padding = (*width).min(MAX_PADDING).saturating_sub(measure_text_width(cell));
            line.extend([cell.as_str(), " ".repeat(padding).as_str(), GAP]);
        }
        text.extend([line.trim_end(), "\n"]);
    }
    text
}

/// Like [`aligned`], and no wider than the terminal. The first row has the headings.
pub(super) fn fitted(table: &[Vec<String>]) -> String {
    let size = Term::stdout().size_checked();
    size.map_or_else(|| aligned(table), |(_, columns)| within(table, columns.into()))
}

fn widths(table: &[Vec<String>]) -> Vec<usize> {
    let width = |column: usize| {
        table.iter().filter_map(|row| row.get(column)).map(|cell| measure_text_width(cell)).max()
    };
    let columns = table.iter().map(Vec::len).max().unwrap_or(0);
    (0..columns).map(|column| width(column).unwrap_or(0)).collect()
}

struct Column<'a> {
    index: usize,
    heading: &'a str,
    width: usize,
    min_width: usize,
}

/// Cuts text and omits columns until the table fits. The first column, ids and times are never cut, because they are copied
/// into other commands. Two columns remain, even if they do not fit.
fn within(table: &[Vec<String>], limit: usize) -> String {
    let (widths, mut columns) = (widths(table), Vec::new());
    for (index, (heading, &width)) in table.first().into_iter().flatten().zip(&widths).enumerate() {
        let last_word = heading.rsplit(' ').next().unwrap_or_default();
        let is_exact = index == 0 || ["ID", "KEY", "NODE", "SINK", "AT"].contains(&last_word);
        let min_width = if is_exact { width } else { width.min(MIN_TEXT_WIDTH) };
        columns.push(Column { index, heading, width, min_width });
    }
    let gaps = |count: usize| GAP.len() * count.saturating_sub(1);
    if widths.iter().sum::<usize>() + gaps(widths.len()) <= limit {
        return aligned(table);
    }
    let is_search = columns.iter().any(|it| it.heading == "OUTCOME");
    let order: &[&str] = if is_search { &OMITTED_FIRST_OF_SEARCH } else { &OMITTED_FIRST };
    while columns.len() > 2
        && columns.iter().map(|it| it.min_width).sum::<usize>() + gaps(columns.len()) > limit
    {
        let position =
            |name: &&str| columns.iter().position(|it| it.index > 0 && it.heading == *name);
        let last = columns.len() - 1;
        // In a table with such counts, the final text goes before the columns that identify a row.
        let kept =
            columns.iter().position(|it| OMITTED_LAST.contains(&it.heading)).unwrap_or(1).max(1);
        let mut others = (kept..last).rev().chain([last]).chain((1..kept).rev());
        let other = others.find(|at| !OMITTED_LAST.contains(&columns[*at].heading));
        let omitted = order.iter().find_map(position).or(other).unwrap_or(last - 1);
        columns.remove(omitted);
    }
    let needed = columns.iter().map(|it| it.min_width).sum::<usize>() + gaps(columns.len());
    let mut spare = limit.saturating_sub(needed);
    // The narrowest text is completed first.
    columns.sort_by_key(|it| it.width);
    for column in &mut columns {
        let extra = (column.width - column.min_width).min(spare);
        column.width = column.min_width + extra;
        spare -= extra;
    }
    columns.sort_by_key(|it| it.index);
    let cut = |row: &Vec<String>| -> Vec<String> {
        let cells = columns.iter().filter_map(|it| Some((row.get(it.index)?, it.width)));
        cells.map(|(cell, width)| truncate_str(cell, width, "...").into_owned()).collect()
    };
    let rows: Vec<Vec<String>> = table.iter().map(cut).collect();
    aligned(&rows) + "(cut to fit; use --json or a pipe to see everything)\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(rows: &[&[&str]]) -> Vec<Vec<String>> {
        rows.iter().map(|row| row.iter().map(|cell| (*cell).to_owned()).collect()).collect()
    }

    #[test]
    fn a_cell_of_any_length_is_printed_and_does_not_widen_the_other_rows() {
        let long = "x".repeat(100_000);
        let text = aligned(&table(&[&[&long, "a"], &["y", "b"]]));
        let lengths: Vec<usize> = text.lines().map(str::len).collect();
        assert_eq!(lengths, [100_003, MAX_PADDING + 3]);
    }

    #[test]
    fn the_counts_of_undelivered_hooks_stay() {
        let (id, text) = ("i".repeat(20), "t".repeat(40));
        let headings =
            ["SOURCE ID", "SINK", "STATE", "OLDEST", "QUARANTINED", "DEAD", "LAST ERROR"];
        let text = within(&table(&[&headings, &[&id, &id, "failing", "1m", "2", "3", &text]]), 80);
        assert!(text.contains("STATE") && text.contains("QUARANTINED  DEAD"), "{text}");
    }

    #[test]
    fn a_search_keeps_the_time_and_the_outcome() {
        let (id, at) = ("i".repeat(36), "t".repeat(24));
        let headings = ["ID", "RECEIVED AT", "SOURCE", "EVENT ID", "OUTCOME", "DELIVERIES"];
        let table = table(&[&headings, &[&id, &at, "github", &id, "delivered", "ci=dead"]]);
        for limit in [80, 120] {
            let text = within(&table, limit);
            assert!(text.contains(&at) && text.contains("delivered"), "{text}");
        }
    }

    #[test]
    fn a_narrow_terminal_cuts_text_then_omits_columns_and_keeps_ids() {
        let (id, reason) = ("i".repeat(36), "界".repeat(30));
        let table = table(&[&["ID", "SIZE", "STATE", "REASON"], &[&id, "12", "dead", &reason]]);
        assert_eq!(within(&table, 111), aligned(&table));
        for (limit, headings) in
            [(110, "ID SIZE STATE REASON"), (70, "ID STATE REASON"), (60, "ID REASON")]
        {
            let text = within(&table, limit);
            let lines: Vec<&str> = text.lines().collect();
            assert_eq!(lines[0].split_whitespace().collect::<Vec<_>>().join(" "), headings);
            assert!(lines[1].starts_with(&id) && lines[1].ends_with("界..."), "{text}");
            assert!(lines.iter().all(|line| measure_text_width(line) <= limit), "{text}");
        }
        assert!(within(&table, 1).contains(&id));
    }
}
