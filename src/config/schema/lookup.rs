//! Looks up key patterns in the schema.

use super::{KEYS, Kind, LATER_KEYS, LATER_WORDS, MEANINGLESS_KEYS};

/// The schema's entry for a key pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::config) enum Place {
    Leaf(Kind),
    /// A mapping with fixed keys.
    Section,
    /// A mapping with arbitrary keys.
    Map,
    List,
    Unknown,
    /// An Ankusa key that this release does not implement.
    Later,
    /// An Ankusa key that does not apply to this implementation, with the reason.
    Meaningless(&'static str),
}

/// Looks up `pattern` in the schema. The empty pattern is the root of the file.
pub(in crate::config) fn place(pattern: &str) -> Place {
    if pattern.is_empty() {
        return Place::Section;
    }
    let below = KEYS.iter().filter_map(|(key, kind)| Some((key.strip_prefix(pattern)?, *kind)));
    for (rest, kind) in below {
        if rest.is_empty() {
            return Place::Leaf(kind);
        } else if rest.starts_with(".*") {
            return Place::Map;
        } else if rest.starts_with('.') {
            return Place::Section;
        } else if rest.starts_with("[]") {
            return Place::List;
        }
    }
    if let Some((_, why)) = MEANINGLESS_KEYS.iter().find(|(key, _)| *key == pattern) {
        return Place::Meaningless(why);
    }
    if LATER_KEYS.contains(&pattern) { Place::Later } else { Place::Unknown }
}

/// Returns the key names of a section, in table order.
pub(in crate::config) fn names_in(section: &str) -> Vec<&'static str> {
    let prefix = if section.is_empty() { String::new() } else { format!("{section}.") };
    let mut names: Vec<&str> = Vec::new();
    for (key, _) in KEYS.iter() {
        let Some(rest) = key.strip_prefix(prefix.as_str()) else { continue };
        let name = rest.split(['.', '[']).next().unwrap_or(rest);
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// Returns whether `word` is a value of `pattern` that this release does not implement.
pub(in crate::config) fn is_later_word(pattern: &str, word: &str) -> bool {
    LATER_WORDS.iter().any(|(key, words)| *key == pattern && words.contains(&word))
}
