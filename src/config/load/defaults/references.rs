//! Lets a sink that refers to a destination look like the sink that it stands for, while a provider's defaults are chosen.

use std::collections::BTreeMap;

use figment::value::Dict;

use super::worker::sinks_mut;

/// The keys of a reference that a provider can have a default for.
const WITH_DEFAULTS: [&str; 2] = ["as_provider", "accepted_responses"];

/// Adds the keys of their destinations to a source's references. Returns those as they were written, by position.
pub(super) fn inline(source: &mut Dict, destinations: &Dict) -> BTreeMap<usize, Dict> {
    let mut written = BTreeMap::new();
    for (index, sink) in sinks_mut(source) {
        let Some(name) = sink.get("destination").cloned() else { continue };
        written.insert(index, sink.clone());

        let destination = name.as_str().and_then(|name| destinations.get(name)?.as_dict());
        for (key, value) in destination.into_iter().flatten() {
            if !WITH_DEFAULTS.contains(&key.as_str()) {
                sink.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        sink.entry("name").or_insert(name);
    }
    written
}

/// Undoes [`inline`], but keeps the defaults that the references have gained.
pub(super) fn restore(source: &mut Dict, mut written: BTreeMap<usize, Dict>) {
    for (index, sink) in sinks_mut(source) {
        let Some(mut reference) = written.remove(&index) else { continue };
        for key in WITH_DEFAULTS {
            reference.extend(sink.remove(key).map(|value| (key.to_owned(), value)));
        }
        *sink = reference;
    }
}
