//! Checks of the manual that need only files: links and pointers to it, and its index.

use std::collections::BTreeSet;

use super::source::{Failure, Source};

const INDEX: &str = "docs/README.md";
/// The directory in which the packages repeat the checkout's layout.
const INSTALLED_MANUAL: &str = "/usr/share/doc/ankusa/";

/// Every relative link in a Markdown file leads to a text file or a directory, and its fragment to a heading.
pub(crate) fn links_resolve(sources: &[Source]) -> Vec<Failure> {
    let mut failures = Vec::new();
    for page in sources.iter().filter(|source| source.path.ends_with(".md")) {
        for (number, link) in links(page) {
            if !target(page, link).is_some_and(|(path, anchor)| exists(sources, &path, anchor)) {
                failures.push(page.failure(number, "docs", format!("broken link `{link}`")));
            }
        }
    }
    failures
}

/// Every path of a page in any file, such as an alert's runbook or a hint in a message, leads to that page and its heading.
/// A pointer starts with a top-level directory, which excludes URLs and the file names of examples.
pub(crate) fn pointers_resolve(sources: &[Source]) -> Vec<Failure> {
    let directories: BTreeSet<&str> =
        sources.iter().filter_map(|source| Some(source.path.split_once('/')?.0)).collect();
    let is_separator = |c: char| !c.is_alphanumeric() && !"/.#-_".contains(c);
    let mut failures = Vec::new();
    // The tests of these rules name pages that do not exist.
    for source in sources.iter().filter(|source| !source.path.starts_with("tests/tidy/")) {
        let lines = (1..).zip(source.text.lines()).filter(|(_, line)| line.contains(".md"));
        for (number, line) in lines {
            for word in line.replace("\\n", " ").split(is_separator) {
                let pointer = word.trim_start_matches(INSTALLED_MANUAL).trim_end_matches('.');
                let (path, anchor) = pointer.split_once('#').unwrap_or((pointer, ""));
                let is_pointer = path.ends_with(".md")
                    && path.split_once('/').is_some_and(|(first, _)| directories.contains(first));
                if is_pointer && !exists(sources, path, anchor) {
                    let problem = format!("`{pointer}` is not a page or a heading");
                    failures.push(source.failure(number, "docs", problem));
                }
            }
        }
    }
    failures
}

/// The index links to every page of the manual.
pub(crate) fn the_index_lists_every_page(sources: &[Source]) -> Vec<Failure> {
    let index = find(sources, INDEX);
    let listed: BTreeSet<String> =
        links(index).filter_map(|(_, link)| Some(target(index, link)?.0)).collect();
    sources
        .iter()
        .map(|source| &source.path)
        .filter(|path| path.starts_with("docs/") && path.ends_with(".md"))
        .filter(|path| *path != INDEX && !listed.contains(*path))
        .map(|path| index.failure(1, "docs", format!("add a link to `{path}`")))
        .collect()
}

fn find<'a>(sources: &'a [Source], path: &str) -> &'a Source {
    sources.iter().find(|source| source.path == path).expect(path)
}

/// The numbered lines outside code blocks.
fn prose(page: &Source) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    (1..).zip(page.text.lines()).filter(move |(_, line)| {
        in_code ^= line.trim_start().starts_with("```");
        !in_code
    })
}

/// The relative links of a page, with their line numbers.
fn links(page: &Source) -> impl Iterator<Item = (usize, &str)> {
    prose(page).flat_map(|(number, line)| {
        let inline = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let defined = line.strip_prefix('[').and_then(|rest| rest.split_once("]: "));
        let all = inline.chain(defined.map(|(_, link)| link));
        all.filter(|link| !link.contains("://")).map(move |link| (number, link))
    })
}

/// The path and the anchor that a page's link names. None if the link leaves the checkout.
fn target<'a>(page: &Source, link: &'a str) -> Option<(String, &'a str)> {
    let (relative, anchor) = link.split_once('#').unwrap_or((link, ""));
    let mut parts: Vec<&str> = page.path.split('/').collect();
    if !relative.is_empty() {
        parts.pop();
    }
    for part in relative.split('/').filter(|part| !["", "."].contains(part)) {
        if part == ".." {
            parts.pop()?;
        } else {
            parts.push(part);
        }
    }
    Some((parts.join("/"), anchor))
}

fn exists(sources: &[Source], path: &str, anchor: &str) -> bool {
    let directory = format!("{path}/");
    match sources.iter().find(|source| source.path == path) {
        Some(page) => anchor.is_empty() || anchors(page).any(|heading| heading == anchor),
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
    fn pointers_to_missing_pages_and_headings_are_reported() {
        let text = "See docs/a.md. (docs/a.md#one) https://x.example/docs/b.md notes/b.md docs/a.md#{}\n\
                    runbook: docs/a.md#two\n\
                    \"failed\\ndocs/b.md.\"\n\
                    /usr/share/doc/ankusa/docs/c.md\n";
        let sources = [file("docs/a.md", "# One\n"), file("deploy/alerts.yml", text)];
        let expected = [
            (2, "`docs/a.md#two` is not a page or a heading"),
            (3, "`docs/b.md` is not a page or a heading"),
            (4, "`docs/c.md` is not a page or a heading"),
        ];
        assert_eq!(told(&pointers_resolve(&sources)), expected);
    }

    #[test]
    fn a_page_that_the_index_omits_is_reported() {
        let sources = [
            file(INDEX, "[A](a.md#one), and b.md without a link"),
            file("docs/a.md", ""),
            file("docs/b.md", ""),
            file("docs/c.png", ""),
            file("drills/README.md", ""),
        ];
        let expected = [(1, "add a link to `docs/b.md`")];
        assert_eq!(told(&the_index_lists_every_page(&sources)), expected);
    }
}
