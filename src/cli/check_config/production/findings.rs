//! The results of the production checks, and the advice that quotes the [recommended settings](crate::sources::recommended).

use std::collections::BTreeMap;

use serde::Serialize;

use crate::sources::recommended;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    /// Hooks could be lost.
    Loss,
    Advice,
}

#[derive(Serialize)]
pub(super) struct Finding {
    pub(super) level: Level,
    pub(super) key: String,
    pub(super) message: String,
}

#[derive(Default)]
pub(super) struct Findings {
    pub(super) all: Vec<Finding>,
    /// The advised entries that can be copied unchanged, by the mapping that they belong in.
    pub(super) entries: BTreeMap<String, Vec<String>>,
}

impl Findings {
    pub(super) fn add(&mut self, level: Level, key: &str, message: impl Into<String>) {
        self.all.push(Finding { level, key: key.to_owned(), message: message.into() });
    }

    pub(super) fn loss(&mut self, key: &str, message: impl Into<String>) {
        self.add(Level::Loss, key, message);
    }

    pub(super) fn advice(&mut self, key: &str, message: impl Into<String>) {
        self.add(Level::Advice, key, message);
    }

    /// Advises the recommended value of `key`, which starts with the name of its section.
    pub(super) fn advise_setting(&mut self, key: &str, consequence: &str) {
        let mut path = key.split('.');
        let section = path.next().unwrap_or_default();
        let name = path.next().unwrap_or_default();
        self.advice(key, with_recommended_key(consequence, section, name));
        self.add_entry(section, recommended::entry(section, name));
    }

    /// Advises an `entry` of the mapping `parent`.
    pub(super) fn advise_entry(&mut self, key: &str, consequence: &str, parent: &str, entry: &str) {
        self.advice(key, format!("{consequence}; write {entry}"));
        self.add_entry(parent, entry);
    }

    pub(super) fn add_entry(&mut self, parent: &str, entry: &str) {
        self.entries.entry(parent.to_owned()).or_default().push(entry.to_owned());
    }

    pub(super) fn has_loss(&self) -> bool {
        self.all.iter().any(|finding| finding.level == Level::Loss)
    }
}

/// Describes a consequence, and quotes the recommended section.
pub(super) fn with_recommended_section(consequence: &str, section: &str) -> String {
    format!("{consequence}; write {}", recommended::section(section))
}

/// The same for one key. The section's other keys may have values that must not change.
pub(super) fn with_recommended_key(consequence: &str, section: &str, key: &str) -> String {
    format!("{consequence}; under {section}, write {}", recommended::entry(section, key))
}
