//! Generates the OpenAPI documents, the console's types and six pages of the manual's reference, and fails if one of them is
//! outdated. `make docs` writes them.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::path::{Path, PathBuf};
use std::{env, fs};

use serde_json::Value;

#[path = "reference/alerts.rs"]
mod alerts;
#[path = "reference/commands.rs"]
mod commands;
#[path = "reference/console_types.rs"]
mod console_types;
#[path = "reference/documents.rs"]
mod documents;
#[path = "reference/keys.rs"]
mod keys;
#[path = "reference/metrics.rs"]
mod metrics;
#[path = "reference/providers.rs"]
mod providers;
#[path = "reference/routes.rs"]
mod routes;

/// Checks a page, which has `body` below its header.
fn check(name: &str, title: &str, source: &str, body: &str) {
    let page = format!(
        "# {title}\n\n`make docs` generates this page from {source}. Do not edit it.\n\n{body}"
    );
    check_file(&format!("docs/reference/{name}.md"), &page);
}

/// Compares a file with `text`. With `ANKUSA_UPDATE_GOLDEN`, writes the file first.
fn check_file(name: &str, text: &str) {
    if env::var_os("ANKUSA_UPDATE_GOLDEN").is_some() {
        fs::write(path(name), text).unwrap();
    }
    let is_current = fs::read_to_string(path(name)).is_ok_and(|written| written == text);
    assert!(is_current, "{name} is outdated; run `make docs`");
}

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).expect(name)
}

/// The members of a JSON object. Any other value has none.
fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The elements of a JSON array. Any other value has none.
fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Converts plain text, which may have code in backticks, to Markdown. The path of a page of the manual becomes a link.
fn text(plain: &str) -> String {
    let (mut escaped, mut in_code) = (String::new(), false);
    for c in plain.chars() {
        in_code ^= c == '`';
        if !in_code && "\\<*$~".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    let link = |word: &str| {
        let pointer = word.trim_matches(['(', ')', '.', ',', ';', ':']);
        match pointer.strip_prefix("docs/") {
            Some(page) => word.replace(pointer, &format!("[{page}](../{page})")),
            None => word.to_owned(),
        }
    };
    escaped.split_whitespace().map(link).collect::<Vec<_>>().join(" ")
}

/// Formats words as code, with commas between them.
fn codes<T: AsRef<str>>(words: impl IntoIterator<Item = T>) -> String {
    words.into_iter().map(|word| format!("`{}`", word.as_ref())).collect::<Vec<_>>().join(", ")
}

/// Formats a table after an empty line, or nothing if it has no rows. The cells are Markdown.
fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| {
        format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
    };
    let rows: String = rows.into_iter().map(line).collect();
    if rows.is_empty() {
        return rows;
    }
    format!("\n{}|{}\n{rows}", line(head.map(str::to_owned)), " --- |".repeat(N))
}

#[test]
fn text_stays_text_in_a_table() {
    let row = [text("<a> or b|c, `<d>|*` (docs/README.md).")];
    let expected = "| \\<a> or b\\|c, `<d>\\|*` ([README.md](../README.md)). |\n";
    assert_eq!(table(["A"], [row]), format!("\n| A |\n| --- |\n{expected}"));
}
