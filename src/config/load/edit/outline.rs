//! The positions of the keys and the values in a YAML text.

use std::ops::Range;

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, StructureStyle};

use super::BYTE_ORDER_MARK;

/// A value, and the bytes that it occupies. An omitted value has an empty range after its colon.
pub(super) struct Outline {
    pub(super) range: Range<usize>,
    pub(super) layout: ValueLayout,
    /// Empty unless the value is a mapping.
    pub(super) entries: Vec<OutlineEntry>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueLayout {
    /// A mapping with a line for each key.
    Lines,
    /// A mapping in braces.
    Braces,
    /// A scalar, a list or an alias.
    Other,
}

pub(super) struct OutlineEntry {
    pub(super) key: String,
    /// The position of the key.
    pub(super) start: usize,
    pub(super) value: Outline,
}

impl Outline {
    /// Returns the root of the first document, or `None` if there is none or the text is not YAML.
    pub(super) fn of(text: &str) -> Option<Self> {
        let body = text.trim_start_matches(BYTE_ORDER_MARK);
        let offset = text.len() - body.len();
        let events = Parser::new_from_str(body).map_while(|parsed| {
            let (event, span) = parsed.ok()?;
            let range = span.byte_range()?;
            Some((event, range.start + offset..range.end + offset))
        });
        OutlineReader { text, events, position: offset, end: offset }.value()
    }

    pub(super) fn entry(&self, key: &str) -> Option<&OutlineEntry> {
        self.entries.iter().find(|entry| entry.key == key)
    }

    pub(super) fn find(&self, path: &[&str]) -> Option<&Self> {
        path.iter().try_fold(self, |parent, key| Some(&parent.entry(key)?.value))
    }
}

struct OutlineReader<'a, I> {
    text: &'a str,
    events: I,
    /// The end of the last value that was read.
    position: usize,
    /// The position at which the parser has ended the last mapping or list.
    end: usize,
}

impl<'a, I: Iterator<Item = (Event<'a>, Range<usize>)>> OutlineReader<'a, I> {
    /// Reads the next value. Returns `None` at the end of a mapping or a list.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other events are not values")]
    fn value(&mut self) -> Option<Outline> {
        loop {
            let (event, range) = self.events.next()?;
            match event {
                Event::MappingStart { style, .. } => return self.mapping(style, range.start),
                Event::SequenceStart { style, .. } => {
                    while self.value().is_some() {}
                    self.close(style);
                    return Some(self.leaf(range.start..self.position));
                }
                Event::Scalar {
                    style: ScalarStyle::Plain { implicit: true, .. },
                    tag: None,
                    ..
                } => {
                    let after_colon = self.text[self.position..].trim_start().strip_prefix(':');
                    let at = after_colon.map_or(self.position, |rest| self.text.len() - rest.len());
                    return Some(self.leaf(at..at));
                }
                Event::Scalar { .. } | Event::Alias { .. } => {
                    let length = self.text.get(range.clone())?.trim_end().len();
                    return Some(self.leaf(range.start..range.start + length));
                }
                Event::MappingEnd { .. } | Event::SequenceEnd { .. } => {
                    self.end = range.start;
                    return None;
                }
                _ => {}
            }
        }
    }

    fn mapping(&mut self, style: StructureStyle, start: usize) -> Option<Outline> {
        let mut entries = Vec::new();
        while let Some(key) = self.value() {
            let name = self.text.get(key.range.clone())?.trim_matches(['"', '\'']).to_owned();
            entries.push(OutlineEntry { key: name, start: key.range.start, value: self.value()? });
        }
        self.close(style);

        let is_flow = style == StructureStyle::Flow;
        let layout = if is_flow { ValueLayout::Braces } else { ValueLayout::Lines };
        Some(Outline { range: start..self.position, layout, entries })
    }

    /// Moves past the closing bracket. A collection without brackets ends with its last value.
    fn close(&mut self, style: StructureStyle) {
        if style == StructureStyle::Flow {
            self.position = self.end + 1;
        }
    }

    fn leaf(&mut self, range: Range<usize>) -> Outline {
        self.position = range.end;
        Outline { range, layout: ValueLayout::Other, entries: Vec::new() }
    }
}
