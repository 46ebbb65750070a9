//! A sink that refers to a *destination*: a definition under `destinations` in the configuration, which many sources share.
//!
//! Only the source's own keys are stored and shown. The rest is taken from the destination whenever the source is built, so one
//! reload changes every source.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    AcceptedResponse, HttpSinkSpec, LogSinkSpec, SinkSpec, SinkSpecError, enabled_by_default,
    is_enabled, is_zero,
};
use crate::model::ordering::{self, Ordered};
use crate::model::transform::TransformSpec;

/// The keys that each source sets for itself. Both a reference and its destination can have `accepted_responses`.
pub const KEYS_OF_SOURCE: [&str; 7] =
    ["name", "enabled", "filter", "transform", "ordered", "delay_ms", "as_provider"];

/// The destinations of a node, by name.
pub type Destinations = BTreeMap<String, Destination>;

/// The shared part of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    pub sink: SinkSpec,
    /// The references with `as_provider` get `keep_host`, even if `sink` lacks it.
    pub keeps_host_of_providers: bool,
}

/// A reference as it is written. See [`HttpSinkSpec`] for its keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenKeys {
    destination: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(default = "enabled_by_default", skip_serializing_if = "is_enabled")]
    enabled: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    filter: Option<Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    transform: Option<Box<TransformSpec>>,
    #[serde(default, with = "ordering", skip_serializing_if = "Option::is_none")]
    ordered: Option<Ordered>,
    #[serde(default, skip_serializing_if = "is_zero")]
    delay_ms: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    as_provider: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    accepted_responses: Vec<AcceptedResponse>,
}

/// A sink with the key `destination`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "WrittenKeys", into = "WrittenKeys")]
pub struct SinkReference {
    written: WrittenKeys,
    /// The destination with the written keys. While there is a `problem`, it is an HTTP sink without a URL, so that its source
    /// still stores all that a handler needs.
    pub(super) definition: SinkSpec,
    problem: Option<SinkSpecError>,
}

impl From<WrittenKeys> for SinkReference {
    fn from(written: WrittenKeys) -> Self {
        Self::resolved(written, &Destinations::new())
    }
}

impl From<SinkReference> for WrittenKeys {
    fn from(reference: SinkReference) -> Self {
        reference.written
    }
}

impl SinkReference {
    fn resolved(written: WrittenKeys, destinations: &Destinations) -> Self {
        match written.definition_in(destinations) {
            Ok(definition) => Self { written, definition, problem: None },
            Err(problem) => {
                let definition = SinkSpec::Http(written.over_http(HttpSinkSpec::new("")));
                Self { written, definition, problem: Some(problem) }
            }
        }
    }

    pub fn destination_name(&self) -> &str {
        &self.written.destination
    }

    /// The reason that the sink cannot deliver: its destination is missing, or does not support one of its keys.
    pub const fn problem(&self) -> Option<&SinkSpecError> {
        self.problem.as_ref()
    }

    /// Takes the shared keys from the current `destinations`.
    pub fn resolve(&mut self, destinations: &Destinations) {
        *self = Self::resolved(self.written.clone(), destinations);
    }

    pub(super) fn withhold_provider(&mut self) {
        self.written.as_provider = false;
        self.definition.withhold_provider();
    }
}

impl WrittenKeys {
    fn definition_in(&self, destinations: &Destinations) -> Result<SinkSpec, SinkSpecError> {
        let name = &self.destination;
        let Some(Destination { sink, keeps_host_of_providers }) = destinations.get(name) else {
            let problem = format!("the configuration has no destination {name:?}");
            return Err(SinkSpecError::new("destination", problem));
        };

        if !matches!(sink, SinkSpec::Http(_))
            && let Some(key) = self.http_key()
        {
            let problem = format!("is only for HTTP, and the destination {name} has another type");
            return Err(SinkSpecError::new(key, problem));
        }

        let Self { enabled, filter, ordered, delay_ms, .. } = self.clone();
        match sink.clone() {
            SinkSpec::Http(mut http) => {
                http.keep_host |= *keeps_host_of_providers && self.as_provider;
                Ok(SinkSpec::Http(self.over_http(http)))
            }
            SinkSpec::Broker(mut broker) => {
                broker.name = self.sink_name();
                broker.enabled = enabled;
                broker.filter = filter;
                broker.ordered = ordered;
                broker.delay_ms = delay_ms;
                Ok(SinkSpec::Broker(broker))
            }
            SinkSpec::Log(_) => {
                let name = self.sink_name();
                Ok(SinkSpec::Log(LogSinkSpec { name, enabled, ordered, filter, delay_ms }))
            }
            SinkSpec::Pull(_) | SinkSpec::Reference(_) => {
                Err(SinkSpecError::new("destination", format!("{name} cannot be a destination")))
            }
        }
    }

    fn sink_name(&self) -> Option<String> {
        Some(self.name.as_ref().unwrap_or(&self.destination).clone())
    }

    /// Returns a written key that only an HTTP sink has.
    fn http_key(&self) -> Option<&'static str> {
        let keys = [
            ("transform", self.transform.is_some()),
            ("as_provider", self.as_provider),
            ("accepted_responses", !self.accepted_responses.is_empty()),
        ];
        keys.into_iter().find_map(|(key, is_written)| is_written.then_some(key))
    }

    fn over_http(&self, shared: HttpSinkSpec) -> HttpSinkSpec {
        let Self { enabled, filter, transform, ordered, delay_ms, as_provider, .. } = self.clone();
        HttpSinkSpec {
            name: self.sink_name(),
            enabled,
            filter,
            transform,
            ordered,
            delay_ms,
            as_provider,
            accepted_responses: [&*self.accepted_responses, &shared.accepted_responses].concat(),
            ..shared
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    fn resolved(reference: Value, destination: Value) -> SinkSpec {
        let sink = from_value(destination).unwrap();
        let destination = Destination { sink, keeps_host_of_providers: true };
        let mut sink: SinkSpec = from_value(reference).unwrap();
        sink.resolve(&[("app".to_owned(), destination)].into());
        sink
    }

    #[test]
    fn a_reference_acts_as_the_sink_with_both_sets_of_keys_and_stores_only_its_own() {
        let shared = json!({"type": "http", "url": "http://localhost/", "secret": "s"});
        let own = json!({"destination": "app", "delay_ms": 5, "as_provider": true});
        let sink = resolved(own.clone(), shared);

        let inline = json!({"type": "http", "url": "http://localhost/", "secret": "s", "name": "app",
            "delay_ms": 5, "as_provider": true, "keep_host": true});
        assert_eq!(*sink.definition(), from_value(inline).unwrap());
        assert_eq!(to_value(&sink).unwrap(), own);
    }

    #[test]
    fn a_reference_that_cannot_be_resolved_keeps_its_name_and_names_the_key() {
        for (reference, key) in [
            (json!({"destination": "other", "name": "worker"}), "destination"),
            (json!({"destination": "app", "name": "worker", "as_provider": true}), "as_provider"),
        ] {
            let sink = resolved(reference, json!({"type": "log"}));
            assert_eq!(sink.reference().unwrap().problem().unwrap().key, key);
            assert_eq!(sink.name(), Some("worker"));
        }
    }
}
