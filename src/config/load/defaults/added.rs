//! Copies a table of defaults into a tree, and remembers the keys that the user did not write.

use std::collections::BTreeMap;

use figment::value::{Dict, Value};

use crate::config::ConfigError;
use crate::config::key::child;
use crate::config::load::shape::is_null;
use crate::config::schema::{self, Place, join};

/// The keys that `provider` has added to a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddedDefaults {
    /// For each added key, the written key that has selected its table.
    origins: BTreeMap<String, String>,
    /// The provider of each source that has one, by the key of the source.
    pub(super) providers: BTreeMap<String, &'static str>,
}

/// A mapping that gets defaults.
#[derive(Clone, Copy)]
pub(super) struct FillTarget<'a> {
    /// Its key, such as `sources.a.sinks[0]`.
    pub(super) key: &'a str,
    /// Its pattern in the schema, such as `sources.*.sinks[]`.
    pub(super) pattern: &'a str,
    /// The written key that has selected the table.
    pub(super) origin: &'a str,
}

impl AddedDefaults {
    pub(crate) fn contains(&self, key: &str) -> bool {
        self.origins.contains_key(key)
    }

    pub(crate) fn provider_of(&self, source_key: &str) -> Option<&'static str> {
        self.providers.get(source_key).copied()
    }

    /// Moves an error at an added key to the line of the file that has caused it.
    pub(crate) fn attributed(&self, error: ConfigError) -> ConfigError {
        let Some(origin) = self.origins.get(error.key()) else { return error };
        let text = format!("a default does not suit this file, so set its key yourself: {error}");
        ConfigError::at(origin, text)
    }

    /// Copies each value of `table` that `mapping` lacks. A section is filled key by key. Any other value, such as that of
    /// `dedupe` or a list, is copied whole or not at all.
    pub(super) fn fill(&mut self, mapping: &mut Dict, table: &Dict, target: FillTarget<'_>) {
        let is_map = schema::place(target.pattern) == Place::Map;
        for (name, default) in table {
            let key = child(target.key, name);
            let pattern = join(target.pattern, if is_map { "*" } else { name });
            if mapping.get(name).is_some_and(|written| asks_for_defaults(written, &pattern)) {
                mapping.remove(name);
            }

            let is_leaf = matches!(schema::place(&pattern), Place::Leaf(_));
            if let Some(table) = default.as_dict().filter(|_| !is_leaf) {
                let section = mapping.entry(name.clone()).or_insert_with(Dict::new);
                // Any other value turns the section off, or is an error.
                if let Value::Dict(_, section) = section {
                    self.fill(
                        section,
                        table,
                        FillTarget { key: &key, pattern: &pattern, ..target },
                    );
                }
            } else if !mapping.contains_key(name) {
                mapping.insert(name.clone(), default.clone());
                self.origins.insert(key, target.origin.to_owned());
            }
        }
    }
}

/// Whether a written value means the same as none. A section whose keys are all commented out parses as null.
fn asks_for_defaults(written: &Value, pattern: &str) -> bool {
    is_null(written) && !matches!(schema::place(pattern), Place::Leaf(_))
}
