//! Aligns the columns of a table, and fits it to the terminal. A pipe or a file gets every column in full.

use console::{Term, measure_text_width, truncate_str};

pub(super) const GAP: &str = "  ";

/// A wider cell overflows its column, so that one long value does not widen every row.
const MAX_PADDING: usize = 1_000;

/// The width to which text is cut before a column is omitted.
const MIN_TEXT_WIDTH: usize = 20;

/// The number of columns that remain, even if they do not fit.
const MIN_COLUMNS: usize = 2;

/// The last words of the headings of ids and times. These are never cut, because they are copied into other commands.
const NEVER_CUT: [&str; 5] = ["ID", "KEY", "NODE", "SINK", "AT"];

/// The characters at the end of a hook's id that a search keeps, after an ellipsis. The console shows the same form, and
/// history finds a hook by it.
const SHORT_ID_CHARS: usize = 12;

/// The columns that a narrow terminal omits first, in this order.
const OMITTED_FIRST: [&str; 28] = [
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
    "DELAY P95",
    "HANDLER P50",
    "FIRST TRY",
    "OTHER",
    "RETRIED",
];

/// The counts of undelivered hooks, which are omitted last.
const OMITTED_LAST: [&str; 5] = ["DEAD", "QUARANTINED", "REJECTED", "BACKLOG", "UNDELIVERED"];

/// Replaces [`OMITTED_FIRST`] for a list of hooks with their outcomes, which keeps the time and the outcome.
const OMITTED_FIRST_OF_SEARCH: [&str; 7] =
    ["TENANT", "DELIVERIES", "SUBPATH", "TYPE", "SOURCE", "NODE", "EVENT ID"];

/// Pads each column to the width of its widest cell.
pub(super) fn aligned(table: &[Vec<String>]) -> String {
    let widths = widths(table);
    let mut text = String::new();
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
    match Term::stdout().size_checked() {
        Some((_, terminal_width)) => within(table, terminal_width.into()),
        None => aligned(table),
    }
}

fn widths(table: &[Vec<String>]) -> Vec<usize> {
    let width = |column: usize| {
        table.iter().filter_map(|row| row.get(column)).map(|cell| measure_text_width(cell)).max()
    };
    let columns = table.iter().map(Vec::len).max().unwrap_or(0);
    (0..columns).map(|column| width(column).unwrap_or(0)).collect()
}

struct TableColumn<'a> {
    /// Its position in the complete table.
    index: usize,
    heading: &'a str,
    width: usize,
    /// The width to which it may be cut.
    min_width: usize,
    /// It has the ids of a search, which are either complete or short.
    has_short_form: bool,
}

impl<'a> TableColumn<'a> {
    fn new(index: usize, heading: &'a str, width: usize) -> Self {
        let last_word = heading.rsplit(' ').next().unwrap_or_default();
        let is_exact = index == 0 || NEVER_CUT.contains(&last_word);
        let min_width = if is_exact { width } else { width.min(MIN_TEXT_WIDTH) };
        Self { index, heading, width, min_width, has_short_form: false }
    }

    fn allow_short_ids(&mut self) {
        self.has_short_form = true;
        self.min_width = self.width.min(SHORT_ID_CHARS + 1);
    }

    /// Returns `cell` within the column's width.
    fn cut(&self, cell: &str) -> String {
        if self.has_short_form && measure_text_width(cell) > self.width {
            let start = cell.floor_char_boundary(cell.len().saturating_sub(SHORT_ID_CHARS));
            format!("…{}", &cell[start..])
        } else {
            truncate_str(cell, self.width, "...").into_owned()
        }
    }

    fn is_omitted_last(&self) -> bool {
        OMITTED_LAST.contains(&self.heading)
    }
}

/// Cuts text and omits columns until the table fits `limit`. The first column, ids and times are never cut, except that
/// a search shortens its hooks' ids.
fn within(table: &[Vec<String>], limit: usize) -> String {
    let widths = widths(table);
    if widths.iter().sum::<usize>() + gaps_width(widths.len()) <= limit {
        return aligned(table);
    }

    let mut columns = Vec::new();
    let headings = table.first().into_iter().flatten();
    for (index, (heading, &width)) in headings.zip(&widths).enumerate() {
        columns.push(TableColumn::new(index, heading, width));
    }

    let has_heading = |heading| columns.iter().any(|column| column.heading == heading);
    let is_search = has_heading("OUTCOME");
    if is_search && has_heading("EVENT ID") {
        columns[0].allow_short_ids();
    }
    omit_columns(
        &mut columns,
        if is_search { &OMITTED_FIRST_OF_SEARCH } else { &OMITTED_FIRST },
        limit,
    );

    let spare = limit.saturating_sub(min_width(&columns));
    share_spare_width(&mut columns, spare);

    let cut = |row: &Vec<String>| -> Vec<String> {
        columns.iter().filter_map(|column| Some(column.cut(row.get(column.index)?))).collect()
    };
    let rows: Vec<Vec<String>> = table.iter().map(cut).collect();
    aligned(&rows) + "(cut to fit; use --json or a pipe to see everything)\n"
}

/// Returns the width of the gaps between this many columns.
fn gaps_width(columns: usize) -> usize {
    GAP.len() * columns.saturating_sub(1)
}

fn min_width(columns: &[TableColumn<'_>]) -> usize {
    columns.iter().map(|column| column.min_width).sum::<usize>() + gaps_width(columns.len())
}

/// Omits columns until the others fit `limit` with their text cut. `first` has the headings to try first.
fn omit_columns(columns: &mut Vec<TableColumn<'_>>, first: &[&str], limit: usize) {
    let mut omitted = Vec::new();
    while columns.len() > MIN_COLUMNS && min_width(columns) > limit {
        omitted.push(columns.remove(next_to_omit(columns, first)));
    }

    // A wide column can leave room for narrower ones that were omitted before it.
    for column in omitted.into_iter().rev() {
        if min_width(columns) + GAP.len() + column.min_width <= limit {
            columns.push(column);
        }
    }
    columns.sort_by_key(|column| column.index);
}

/// Returns the position of the column to omit next, which is never the first. `first` has the headings to try first.
fn next_to_omit(columns: &[TableColumn<'_>], first: &[&str]) -> usize {
    for heading in first {
        let is_named = |column: &TableColumn<'_>| column.index > 0 && column.heading == *heading;
        if let Some(at) = columns.iter().position(is_named) {
            return at;
        }
    }

    // Otherwise go from right to left, and keep the final text for last. In a table with counts of undelivered hooks, that
    // text goes before the columns to the left of the counts, which identify a row.
    let last = columns.len() - 1;
    let first_count = columns.iter().position(TableColumn::is_omitted_last).unwrap_or(1).max(1);
    let mut candidates = (first_count..last).rev().chain([last]).chain((1..first_count).rev());
    candidates.find(|at| !columns[*at].is_omitted_last()).unwrap_or(last - 1)
}

/// Sets each column's width to its minimum and a part of `spare`. The narrowest text is completed first.
fn share_spare_width(columns: &mut [TableColumn<'_>], mut spare: usize) {
    columns.sort_by_key(|column| column.width);
    for column in columns.iter_mut() {
        let missing = column.width - column.min_width;
        let extra = if column.has_short_form && missing > spare { 0 } else { missing.min(spare) };
        column.width = column.min_width + extra;
        spare -= extra;
    }
    columns.sort_by_key(|column| column.index);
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
    fn a_search_shortens_the_hooks_id_before_it_omits_the_providers() {
        let (id, short, at) =
            ("01a2b948-f639-79b7-949a-697fc6428086", "…697fc6428086", "t".repeat(24));
        let (event, long_event) = ("evt_1QtXk29LmZp04RtYu77aBcDe", "e".repeat(200));
        let headings = ["ID", "RECEIVED AT", "SOURCE", "TYPE", "EVENT ID", "OUTCOME", "DELIVERIES"];
        for (limit, event_id, expected) in [
            (
                120,
                event,
                format!("{short} {at} stripe invoice.paid {event} delivered worker=delivered"),
            ),
            (110, event, format!("{short} {at} stripe invoice.paid {event} delivered")),
            (80, event, format!("{short} {at} {event} delivered")),
            (120, &long_event, format!("{id} {at} stripe invoice.paid delivered worker=delivered")),
        ] {
            let row =
                [id, &at, "stripe", "invoice.paid", event_id, "delivered", "worker=delivered"];
            let text = within(&table(&[&headings, &row]), limit);
            let row = text.lines().nth(1).unwrap();
            assert_eq!(row.split_whitespace().collect::<Vec<_>>().join(" "), expected);
            assert!(measure_text_width(row) <= limit, "{text}");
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
