//! Section `destinations`: named definitions of sinks, to which the sinks of many sources refer.

use ankusa_actors::model::ids::is_name;
use ankusa_actors::model::sink_spec::{
    Destination, Destinations, KEYS_OF_SOURCE, SinkKind, SinkSpec,
};

use super::{sinks, wal};
use crate::config::key::child;
use crate::config::schema::Kind;
use crate::config::{Config, ConfigError, NAME};

pub(crate) const KEY: &str = "destinations";

/// The rows of one destination: those of a sink, without the keys that each source sets for itself.
pub(super) fn keys() -> Vec<(&'static str, Kind)> {
    let is_of_source =
        |key: &str| KEYS_OF_SOURCE.iter().any(|own| key.split('.').next() == Some(own));
    sinks::KEYS.iter().copied().filter(|(key, _)| !is_of_source(key)).collect()
}

impl Config {
    /// Returns the destinations in the form from which sinks are resolved.
    pub(crate) fn resolvable_destinations(&self) -> Destinations {
        let resolvable = |(name, sink): (&String, &SinkSpec)| {
            let mut sink = sink.clone();

            // The default of this key is meant for a provider's handler.
            let keep_host = child(&child(KEY, name), "keep_host");
            let keeps_host_of_providers = self.added_defaults.contains(&keep_host);
            if keeps_host_of_providers {
                sink.withhold_provider();
            }
            (name.clone(), Destination { sink, keeps_host_of_providers })
        };
        self.destinations.iter().map(resolvable).collect()
    }

    /// Returns the destinations, and the sinks of the sources.
    pub(crate) fn sinks(&self) -> impl Iterator<Item = &SinkSpec> {
        self.destinations.values().chain(self.sources.values().flat_map(|source| &source.sinks))
    }
}

/// Runs the checks that need no adapter.
pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    for (name, sink) in &config.destinations {
        let key = child(KEY, name);
        if !is_name(name) {
            errors.push(ConfigError::at(&key, format!("a destination's name must be {NAME}")));
        }
        if config.direct().is_none() {
            continue;
        }

        errors.extend(wal::sink_errors(&key, sink));
        let has_concurrency = matches!(sink.kind(), SinkKind::Http(it) if it.concurrency.is_some())
            || matches!(sink.kind(), SinkKind::Broker(it) if it.concurrency.is_some());
        if has_concurrency {
            let why = "each source publishes on its own; set wal.sink_concurrency";
            errors.push(wal::unsupported(child(&key, "concurrency"), why));
        }
    }
}
