//! Checks of the manual that need only files: relative links, and the metrics reference.

use std::collections::BTreeMap;

use super::source::{Failure, Source};

const METRICS_PAGE: &str = "docs/metrics.md";
const GOLDEN_METRICS: &str = "tests/golden/metrics.txt";

/// Families that the golden file lacks, with their types and labels. Its node has no TLS certificate and no version.
const NOT_IN_GOLDEN: [(&str, &str, &str); 2] = [
    ("ankusa_build_info", "gauge", "version"),
    ("ankusa_tls_certificate_expiry_timestamp_seconds", "gauge", "listener"),
];

/// Every relative link in a Markdown file leads to a text file or a directory, and its fragment to a heading.
pub(crate) fn links_resolve(sources: &[Source]) -> Vec<Failure> {
    let mut failures = Vec::new();
    for page in sources.iter().filter(|source| source.path.ends_with(".md")) {
        for (number, line) in prose(page) {
            let inline = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
            let defined = line.strip_prefix('[').and_then(|rest| rest.split_once("]: "));
            for link in inline.chain(defined.map(|(_, link)| link)) {
                if !link.contains("://") && !resolves(sources, page, link) {
                    failures.push(page.failure(number, "docs", format!("broken link `{link}`")));
                }
            }
        }
    }
    failures
}

/// The numbered lines outside code blocks.
fn prose(page: &Source) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    (1..).zip(page.text.lines()).filter(move |(_, line)| {
        in_code ^= line.trim_start().starts_with("```");
        !in_code
    })
}

fn resolves(sources: &[Source], page: &Source, link: &str) -> bool {
    let (relative, fragment) = link.split_once('#').unwrap_or((link, ""));
    let mut parts: Vec<&str> = page.path.split('/').collect();
    if !relative.is_empty() {
        parts.pop();
    }
    for part in relative.split('/').filter(|part| !["", "."].contains(part)) {
        if part != ".." {
            parts.push(part);
        } else if parts.pop().is_none() {
            return false;
        }
    }
    let path = parts.join("/");
    let directory = format!("{path}/");
    match sources.iter().find(|source| source.path == path) {
        Some(target) => fragment.is_empty() || anchors(target).any(|anchor| anchor == fragment),
        None => sources.iter().any(|source| source.path.starts_with(&directory)),
    }
}

/// The anchors that GitHub generates for the headings.
fn anchors(page: &Source) -> impl Iterator<Item = String> {
    prose(page).filter(|(_, line)| line.starts_with('#')).map(|(_, line)| {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || ['-', '_'].contains(c)).collect()
    })
}

/// The metrics page has exactly one table row for each metric family, with its labels and type.
pub(crate) fn metrics_page_matches_the_golden_file(sources: &[Source]) -> Vec<Failure> {
    let find = |path: &str| sources.iter().find(|source| source.path == path).expect(path);
    let page = find(METRICS_PAGE);
    let mut expected = expected_rows(&find(GOLDEN_METRICS).text);
    let mut failures = Vec::new();
    // The table of alerts also starts with metric names; only the reference tables have three columns.
    let rows = prose(page).filter(|(_, line)| line.matches(" | ").count() == 2);
    for (number, line) in rows.filter(|(_, line)| line.starts_with("| `ankusa_")) {
        let name = line.split(['`', '{']).nth(1).unwrap_or_default();
        let problem = match expected.remove(name) {
            Some(start) if line.starts_with(&start) => continue,
            Some(start) => format!("the row must start with: {start}"),
            None => format!("`{name}` is repeated, or is not in {GOLDEN_METRICS}"),
        };
        failures.push(page.failure(number, "docs", problem));
    }
    let missing = expected.into_values().map(|start| format!("add a row: {start}"));
    failures.extend(missing.map(|problem| page.failure(1, "docs", problem)));
    failures
}

/// The first two cells of each family's row, by name.
fn expected_rows(golden: &str) -> BTreeMap<&str, String> {
    let row = |name: &str, kind: &str, labels: &str| match labels {
        "" => format!("| `{name}` | {kind} |"),
        labels => format!("| `{name}{{{labels}}}` | {kind} |"),
    };
    let mut rows: BTreeMap<&str, String> =
        NOT_IN_GOLDEN.map(|(name, kind, labels)| (name, row(name, kind, labels))).into();
    let implicit = ["instance", "le"];
    for family in golden.split("# TYPE ").skip(1) {
        let mut lines = family.lines();
        let (name, kind) = lines.next().and_then(|line| line.split_once(' ')).expect(family);
        let sample = lines.next().and_then(|line| line.split_once('{')).unwrap_or_default().1;
        let pairs = sample.split("\",").filter_map(|pair| pair.split_once('='));
        let labels: Vec<&str> =
            pairs.map(|(label, _)| label).filter(|label| !implicit.contains(label)).collect();
        rows.insert(name, row(name, kind, &labels.join(",")));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::super::source::{file, told};
    use super::*;

    #[test]
    fn broken_links_and_fragments_are_reported() {
        let page = "# The `a` page\n[ok](b.md#two-words) [ok](#the-a-page) [ok](../src) [ok](https://x.example)\n\
                    [no](c.md) [no](b.md#comment)\n[ref]: ../../src\n```\n[code](c.md)\n```\n";
        let sources = [
            file("docs/a.md", page),
            file("docs/b.md", "## Two words\n```\n# comment\n```\n"),
            file("src/lib.rs", ""),
        ];
        let expected = [
            (3, "broken link `c.md`"),
            (3, "broken link `b.md#comment`"),
            (4, "broken link `../../src`"),
        ];
        assert_eq!(told(&links_resolve(&sources)), expected);
    }

    #[test]
    fn missing_unknown_and_wrong_metric_rows_are_reported() {
        let golden = "# TYPE ankusa_a counter\nankusa_a{instance=\"i\",x=\"1\",y=\"2\"} 1\n\
                      # TYPE ankusa_b gauge\nankusa_b{instance=\"i\",x=\"1\"} 1\n\
                      # TYPE ankusa_c histogram\nankusa_c_bucket{instance=\"i\",le=\"1\"} 1\n";
        let page = "| `ankusa_a{x,y}` | counter | A |\n| `ankusa_b` | gauge | B |\n| `ankusa_d` | gauge | D |\n\
                    | `ankusa_tls_certificate_expiry_timestamp_seconds{listener}` | gauge | E |\n";
        let sources = [file(GOLDEN_METRICS, golden), file(METRICS_PAGE, page)];
        let expected = [
            (2, "the row must start with: | `ankusa_b{x}` | gauge |"),
            (3, "`ankusa_d` is repeated, or is not in tests/golden/metrics.txt"),
            (1, "add a row: | `ankusa_build_info{version}` | gauge |"),
            (1, "add a row: | `ankusa_c` | histogram |"),
        ];
        assert_eq!(told(&metrics_page_matches_the_golden_file(&sources)), expected);
    }
}
