//! The names in a selection of hooks, and the places in which a stored hook can have them.

use std::collections::BTreeSet;

use crate::sources::SourceSet;

/// The names by which a request selects hooks.
#[derive(Clone, Copy, Debug, Default)]
pub struct SelectedNames<'a> {
    pub source_id: Option<&'a str>,
    pub tenant_id: Option<&'a str>,
    pub sink: Option<&'a str>,
    /// The sink that gets the hooks. Only the configuration can have it.
    pub to_sink: Option<&'a str>,
}

/// The places that keep hooks. A request that reads one place may also read the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HookPlace {
    Quarantine,
    Queue,
    History,
    Archive,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownName {
    /// The field of [`SelectedNames`].
    pub field: &'static str,
    /// `source`, `tenant` or `sink`.
    pub noun: &'static str,
    pub name: String,
    pub known: BTreeSet<String>,
}

impl UnknownName {
    pub fn of_source(name: &str, sources: &SourceSet) -> Self {
        let known = sources.sources.iter().map(|source| source.id.clone()).collect();
        Self { field: "source_id", noun: "source", name: name.to_owned(), known }
    }
}
