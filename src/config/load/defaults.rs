//! The defaults of sources and sinks that depend on their `provider`, or on the node's own settings.
//!
//! They are copied into the tree of the file before that is validated, wherever the file has no value. So the rest of the
//! node sees the same configuration as if the user had written every default.

mod added;
mod references;
mod source;
mod tables;
mod worker;

use figment::value::{Dict, Value};

pub use self::added::AddedDefaults;
pub(crate) use self::source::SourceDefaults;
pub(crate) use self::tables::{PROVIDERS, ProviderTable};
use crate::config::error::Findings;
use crate::config::key::child;
use crate::config::sections::destinations;
use crate::config::{Config, Environment, LifecycleConfig};

/// The sections that have sinks.
const WITH_SINKS: [&str; 3] = ["sources", destinations::KEY, LifecycleConfig::KEY];

/// Adds the defaults to the sources and the sinks of `file`. The errors of a source go to `findings`.
pub(super) fn add_to_sources(
    file: &mut Dict,
    environment: &Environment,
    findings: &mut Findings,
) -> AddedDefaults {
    let mut defaults = SourceDefaults::of(&node_settings(file, environment, findings));
    let mut added = AddedDefaults::default();

    if let Some(Value::Dict(_, destinations)) = file.get_mut(destinations::KEY) {
        defaults.adopt_destinations(destinations, &mut added);
    }

    if let Some(Value::Dict(_, sources)) = file.get_mut("sources") {
        // A source without its defaults would cause further errors, so it is removed.
        sources.retain(|id, source| {
            let Value::Dict(_, source) = source else { return true };
            let result = defaults.add_to(source, id, &child("sources", id), &mut added);
            result.map_err(|error| findings.errors.push(error)).is_ok()
        });
    }
    if let Some(Value::Dict(_, lifecycle)) = file.get_mut(LifecycleConfig::KEY) {
        defaults.add_to_sinks(lifecycle);
    }
    added
}

/// Returns the configuration without its sources. It decides which of their defaults fit.
fn node_settings(file: &Dict, environment: &Environment, findings: &Findings) -> Config {
    let settings = file.iter().filter(|(name, _)| !WITH_SINKS.contains(&name.as_str()));
    let settings = settings.map(|(name, value)| (name.clone(), value.clone())).collect();
    let mut ignored = Findings { unexpanded: findings.unexpanded.clone(), ..Findings::default() };

    // The caller finds the same errors later, together with those of the sources.
    Config::layered(settings, environment, &mut ignored).unwrap_or_default()
}
