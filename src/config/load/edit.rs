//! Adds to the text of a configuration, and keeps every other byte.
//!
//! After each edit, the parser confirms that the text means what it did before, plus the addition. An unusual layout is
//! therefore rejected and never corrupted.

mod merge;
mod outline;

use std::io::Read;

use figment::value::{Dict, Value};

pub(crate) use self::merge::MergedKeys;
use super::file::{MAX_DOCUMENT_BYTES, bounded};
use super::yaml;
use crate::config::{Config, SourceStoreType};

const SOURCES: &str = "sources";

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The indentation that the entries of [`ConfigText::add_sources`] have.
const ENTRY_INDENT: usize = 2;

const UNSUPPORTED_LAYOUT: &str = "it can be edited only if each section and each source starts on its own line, without braces \
    around them or an alias; use --print instead of --add, and insert the source yourself";

/// The text of a configuration that is valid YAML.
#[derive(Clone)]
pub(crate) struct ConfigText {
    text: String,
    /// The parsed `text`, in which no reference is expanded.
    tree: Dict,
}

impl ConfigText {
    pub(crate) fn read(file: impl Read) -> Result<Self, String> {
        let bytes = bounded(file, MAX_DOCUMENT_BYTES).map_err(|error| error.to_string())?;
        let bytes = bytes.ok_or_else(|| format!("it is larger than {MAX_DOCUMENT_BYTES} bytes"))?;

        // UTF-16 without a byte order mark is valid UTF-8, with zero bytes.
        let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
        let text = text.ok_or("it is not UTF-8; save it as UTF-8")?;
        if text.contains('\r') && !text.contains('\n') {
            return Err("its lines end with CR alone; save it with LF or CRLF".to_owned());
        }
        Ok(Self { tree: yaml::parse(&text, "")?, text })
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    pub(crate) fn has_section(&self, name: &str) -> bool {
        self.tree.contains_key(name)
    }

    /// Replaces a text in the comments, if the file has it.
    pub(crate) fn replace_comment(&mut self, old: &str, new: &str) -> Result<(), String> {
        let new = new.replace('\n', self.line_break());
        self.replace(self.text.replace(old, &new), self.tree.clone())
    }

    /// Puts a section that the text lacks in the place of a line of comment, if the text has that line.
    pub(crate) fn replace_with_section(
        &mut self,
        comment: &str,
        section: &str,
    ) -> Result<(), String> {
        if !self.text.contains(comment) {
            return Ok(());
        }
        let mut expected = self.tree.clone();
        expected.extend(yaml::parse(section, "")?);

        let section = self.indented(section.lines(), self.root_indent());
        self.replace(self.text.replacen(comment, section.trim_start(), 1), expected)
    }

    /// Inserts `entries` as the first sources. The start of the section is certain, but comments and long strings blur its end.
    pub(crate) fn add_sources(&mut self, entries: &str) -> Result<(), String> {
        let mut sources =
            self.tree.get(SOURCES).and_then(Value::as_dict).cloned().unwrap_or_default();
        let section = format!("{SOURCES}:\n{entries}");
        let added = yaml::parse(&section, "")?.remove(SOURCES).and_then(Value::into_dict);
        sources.extend(added.unwrap_or_default());
        let mut expected = self.tree.clone();
        expected.insert(SOURCES, sources);

        let Some(heading) = self.sources_heading() else {
            return self.replace(self.appended(&section), expected);
        };
        let (before, after) = (&self.text[..heading.start], &self.text[heading.end..]);

        // The new entries must be indented like the existing ones.
        let root_indent = self.root_indent();
        let indent = content_lines(after).next().map(indent_of).filter(|next| *next > root_indent);
        let indent = indent.unwrap_or(root_indent + ENTRY_INDENT);
        let entries = self.indented(entries.lines().map(|line| &line[ENTRY_INDENT..]), indent);

        // An empty section may be written as `{}`.
        let line = self.text[heading].trim_end_matches(['\r', '\n']);
        let (key, comment) = line.split_at(line.find('#').unwrap_or(line.len()));
        let key = key.replacen(" {}", "", 1);
        let line_break = self.line_break();
        self.replace(format!("{before}{key}{comment}{line_break}{entries}{after}"), expected)
    }

    /// Adds a section that the text lacks, before `sources`.
    pub(crate) fn add_section(&mut self, section: &str) -> Result<(), String> {
        let mut expected = self.tree.clone();
        expected.extend(yaml::parse(section, "")?);

        // The comments above a section belong to it.
        let heading = self.sources_heading().ok_or(UNSUPPORTED_LAYOUT)?;
        let comments = comments_above(&self.text[..heading.start]);
        let (before, after) = self.text.split_at(heading.start - comments.len());

        let section = self.indented(section.lines(), self.root_indent());
        self.replace(format!("{before}{section}{}{after}", self.line_break()), expected)
    }

    fn replace(&mut self, text: String, expected: Dict) -> Result<(), String> {
        if !yaml::parse(&text, "").is_ok_and(|tree| tree == expected) {
            return Err(UNSUPPORTED_LAYOUT.to_owned());
        }
        *self = Self { text, tree: expected };
        Ok(())
    }

    /// Returns the range of the line that starts the section `sources`, with its line break.
    fn sources_heading(&self) -> Option<std::ops::Range<usize>> {
        let root_indent = self.root_indent();
        let mut start = self.text.len() - self.body().len();
        for line in self.body().split_inclusive('\n') {
            let key = line.split_once(':').map(|(key, _)| key.trim().trim_matches(['"', '\'']));
            if key == Some(SOURCES) && indent_of(line) == root_indent {
                return Some(start..start + line.len());
            }
            start += line.len();
        }
        None
    }

    fn appended(&self, section: &str) -> String {
        let is_terminated = self.body().is_empty() || self.text.ends_with('\n');
        let line_break = if is_terminated { "" } else { self.line_break() };
        format!("{}{line_break}{}", self.text, self.indented(section.lines(), self.root_indent()))
    }

    fn indented<'a>(&self, lines: impl Iterator<Item = &'a str>, indent: usize) -> String {
        let spaces = " ".repeat(indent);
        lines.flat_map(|line| [spaces.as_str(), line, self.line_break()]).collect()
    }

    fn body(&self) -> &str {
        self.text.trim_start_matches(BYTE_ORDER_MARK)
    }

    fn root_indent(&self) -> usize {
        content_lines(self.body()).next().map_or(0, indent_of)
    }

    fn line_break(&self) -> &'static str {
        if self.text.contains("\r\n") { "\r\n" } else { "\n" }
    }
}

/// Returns the lines that are not blank, a comment or the start of the document.
fn content_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| {
        let line = line.trim();
        !line.is_empty() && !line.starts_with(['#', '%']) && !line.starts_with("---")
    })
}

/// Returns the lines of comments with which `text` ends.
fn comments_above(text: &str) -> &str {
    let above = text.split_inclusive('\n').rev();
    let comments = above.take_while(|line| line.trim_start().starts_with('#'));
    &text[text.len() - comments.map(str::len).sum::<usize>()..]
}

fn indent_of(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

impl Config {
    /// Whether the egress rules are the operator's choice, or also confine the authors of runtime sources. No command widens
    /// such rules.
    pub(crate) fn has_chosen_egress(&self) -> bool {
        let file = yaml::parse(self.text.0.as_deref().unwrap_or_default(), "");
        file.is_ok_and(|file| file.contains_key("egress"))
            || self.source_store.kind != SourceStoreType::Static
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(text: &str) -> Result<String, String> {
        let mut text = ConfigText::read(text.as_bytes())?;
        text.add_sources("  new:\n    a: b\n")?;
        Ok(text.text)
    }

    #[test]
    fn a_source_is_inserted_in_the_style_of_the_file() {
        for (text, expected) in [
            ("", "sources:\n  new:\n    a: b\n"),
            ("log: {} # end", "log: {} # end\nsources:\n  new:\n    a: b\n"),
            ("sources: {} # none\nlog: {}\n", "sources: # none\n  new:\n    a: b\nlog: {}\n"),
            ("---\n 'sources':", "---\n 'sources':\n   new:\n     a: b\n"),
            (
                "\u{feff}sources:\r\n# old\r\n    old: {}\r\nlog: {}",
                "\u{feff}sources:\r\n    new:\r\n      a: b\r\n# old\r\n    old: {}\r\nlog: {}",
            ),
            (
                "x-note: |\n  sources:\nsources:\n  old: {}\n",
                "x-note: |\n  sources:\nsources:\n  new:\n    a: b\n  old: {}\n",
            ),
        ] {
            assert_eq!(added(text).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn a_layout_in_which_the_lines_would_mean_something_else_is_rejected() {
        for text in [
            "sources: {old: {}}\n",
            "{\n  \"sources\": {\n    \"old\": {}\n  }\n}\n",
            "x-all: &all {old: {}}\nsources: *all\n",
            "x-base: &base {sources: {old: {}}}\n<<: *base\n",
            "log: {}\n...\n",
        ] {
            assert_eq!(added(text), Err(UNSUPPORTED_LAYOUT.to_owned()), "{text}");
        }
    }
}
