//! Checks the destinations of a configuration, and builds the sinks that refer to them.
//!
//! A destination is part of the file, so it may use the node's files and cloud identity, whoever has created the source.

use std::collections::BTreeMap;
use std::sync::Arc;

use ankusa_actors::model::filter::Selector;
use ankusa_actors::model::sink_spec::{
    Destinations, KEYS_OF_SOURCE, SinkReference, SinkSpec, SinkSpecError,
};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::verify::Resigner;
use ankusa_actors::ports::Sink;
use ankusa_actors::sources::DestinationAddress;
use serde_json::{Map, Value, json};

use super::SourceRules;
use crate::config::key::{child, is_within};
use crate::config::sections::destinations::KEY;
use crate::config::{Config, ConfigError, ConfigErrors};
use crate::credentials::CredentialFiles;
use crate::sinks::{self, SharedLogin};

/// The destinations of one configuration.
pub(super) struct SharedDestinations {
    pub(super) definitions: Destinations,
    files: CredentialFiles,
    logins: BTreeMap<String, SharedLogin>,
}

impl SharedDestinations {
    pub(super) fn of(config: &Config) -> Self {
        let names = config.destinations.keys();
        Self {
            definitions: config.resolvable_destinations(),
            files: config.credential_files.below(KEY),
            logins: names.map(|name| (name.clone(), SharedLogin::default())).collect(),
        }
    }
}

impl SourceRules {
    /// Builds the sink of a reference. `definition` is the reference's, and `signer` that of its source.
    ///
    /// # Errors
    /// The invalid key of the reference. An error in a key of the destination is at the key `destination`.
    pub(super) fn referring_sink(
        &self,
        reference: &SinkReference,
        definition: &SinkSpec,
        signer: Option<Arc<Resigner>>,
    ) -> Result<Arc<dyn Sink>, SinkSpecError> {
        if let Some(error) = self.reference_error(reference) {
            return Err(error);
        }

        let name = reference.destination_name();
        self.shared_sink(name, definition, signer).map_err(|error| {
            if KEYS_OF_SOURCE.iter().any(|own| is_within(&error.key, own)) {
                return error;
            }
            SinkSpecError::new("destination", format!("{}.{error}", child(KEY, name)))
        })
    }

    fn shared_sink(
        &self,
        name: &str,
        definition: &SinkSpec,
        signer: Option<Arc<Resigner>>,
    ) -> Result<Arc<dyn Sink>, SinkSpecError> {
        let shared = self.destinations();
        let files = shared.files.below(name);
        let login = shared.logins.get(name);
        sinks::build_as(definition, &self.routes().outbound, Some(files), signer, login)
    }

    /// Builds each destination on its own, and returns its address.
    ///
    /// # Errors
    /// The first error of each invalid destination.
    pub(crate) fn destination_addresses(
        &self,
    ) -> Result<BTreeMap<String, DestinationAddress>, ConfigErrors> {
        let mut addresses = BTreeMap::new();
        let mut errors = Vec::new();
        for (name, destination) in &self.destinations().definitions {
            // A source with `as_provider` needs no secret of the destination, so each reference is checked for that.
            let mut definition = destination.sink.clone();
            if let SinkSpec::Http(http) = &mut definition {
                http.allow_unsigned = true;
            }

            match self.shared_sink(name, &definition, None) {
                Ok(sink) => drop(addresses.insert(name.clone(), address_of(&*sink, definition))),
                Err(SinkSpecError { key, problem }) => {
                    errors.push(ConfigError::at(format!("{}.{key}", child(KEY, name)), problem));
                }
            }
        }
        ConfigErrors::none_of(errors).map(|()| addresses)
    }

    /// Gives a reference that has not been validated the type and the default name that its destination implies.
    pub(super) fn add_type_of_destination(&self, sink: &mut Map<String, Value>) {
        let Some(name) = sink.get("destination").and_then(Value::as_str) else { return };
        if let Some((name, destination)) = self.destinations().definitions.get_key_value(name) {
            sink.entry("type").or_insert_with(|| json!(destination.sink)["type"].take());
            sink.entry("name").or_insert_with(|| json!(name));
        }
    }

    /// Returns the error of a reference that cannot be resolved. That of an unknown destination names the known ones.
    fn reference_error(&self, reference: &SinkReference) -> Option<SinkSpecError> {
        let mut error = reference.problem()?.clone();
        let known = &self.destinations().definitions;
        if !known.is_empty() && !known.contains_key(reference.destination_name()) {
            let names: Vec<_> = known.keys().map(String::as_str).collect();
            error.problem += &format!("; it has {}", names.join(", "));
        }
        Some(error)
    }
}

fn address_of(sink: &dyn Sink, definition: SinkSpec) -> DestinationAddress {
    let selector = Selector::of(&SourceSpec::open(vec![definition])).unwrap_or_default();
    DestinationAddress {
        kind: sink.kind(),
        server: sink.destination().map(str::to_owned),
        digest: selector.address(0).unwrap_or(0),
    }
}
