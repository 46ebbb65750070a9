//! The keys that every type of sink has, and the choice of the type.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::{
    Destinations, HttpSinkSpec, LogSinkSpec, PullSpec, SinkKind, SinkReference, SinkSpec, broker,
};
use crate::model::ordering::{OrderBy, Ordered};

impl SinkSpec {
    /// Returns the sink's type.
    pub const fn kind(&self) -> SinkKind<'_> {
        match self {
            Self::Log(_) => SinkKind::Log,
            Self::Pull(spec) => SinkKind::Pull(spec),
            Self::Http(spec) => SinkKind::Http(spec),
            Self::Broker(spec) => SinkKind::Broker(spec),
            Self::Reference(reference) => reference.definition.kind(),
        }
    }

    /// Returns the sink's reference to a destination, if it is written as one.
    pub fn reference(&self) -> Option<&SinkReference> {
        if let Self::Reference(reference) = self { Some(reference) } else { None }
    }

    /// Returns the sink as it would be written without a destination.
    pub fn definition(&self) -> &Self {
        self.reference().map_or(self, |reference| &reference.definition)
    }

    /// See [`SinkReference::resolve`].
    pub fn resolve(&mut self, destinations: &Destinations) {
        if let Self::Reference(reference) = self {
            reference.resolve(destinations);
        }
    }

    /// Makes the sink an ordinary one, instead of the provider's handler.
    pub fn withhold_provider(&mut self) {
        match self {
            Self::Http(http) => {
                http.as_provider = false;
                http.keep_host = false;
            }
            Self::Reference(reference) => reference.withhold_provider(),
            Self::Log(_) | Self::Pull(_) | Self::Broker(_) => {}
        }
    }

    /// Returns the name that the sink's delivery rows bind to.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Log(spec) => spec.name.as_deref(),
            Self::Pull(spec) => spec.name.as_deref(),
            Self::Http(spec) => spec.name.as_deref(),
            Self::Broker(spec) => spec.name.as_deref(),
            Self::Reference(reference) => reference.definition.name(),
        }
    }

    pub const fn is_enabled(&self) -> bool {
        match self {
            Self::Log(spec) => spec.enabled,
            Self::Pull(spec) => spec.enabled,
            Self::Http(spec) => spec.enabled,
            Self::Broker(spec) => spec.enabled,
            Self::Reference(reference) => reference.definition.is_enabled(),
        }
    }

    /// Returns the sink's filter, or `None` if it gets every hook.
    pub const fn filter(&self) -> Option<&Value> {
        match self {
            Self::Log(spec) => spec.filter.as_ref(),
            Self::Pull(spec) => spec.filter.as_ref(),
            Self::Http(spec) => spec.filter.as_ref(),
            Self::Broker(spec) => spec.filter.as_ref(),
            Self::Reference(reference) => reference.definition.filter(),
        }
    }

    /// Returns the sink's ordering rule, or `None` if hooks may be delivered in any order.
    pub const fn ordered(&self) -> Option<&Ordered> {
        match self {
            Self::Log(spec) => spec.ordered.as_ref(),
            Self::Pull(spec) => spec.ordered.as_ref(),
            Self::Http(spec) => spec.ordered.as_ref(),
            Self::Broker(spec) => spec.ordered.as_ref(),
            Self::Reference(reference) => reference.definition.ordered(),
        }
    }

    /// Returns the sink's `delay_ms`, which is 0 if it has none.
    pub const fn delay_ms(&self) -> u64 {
        match self {
            Self::Log(spec) => spec.delay_ms,
            Self::Pull(spec) => spec.delay_ms,
            Self::Http(spec) => spec.delay_ms,
            Self::Broker(spec) => spec.delay_ms,
            Self::Reference(reference) => reference.definition.delay_ms(),
        }
    }

    /// Returns every entry of `ordered.by`.
    pub fn ordered_by(&self) -> impl Iterator<Item = &OrderBy> {
        self.ordered().into_iter().flat_map(Ordered::entries)
    }

    /// Whether the sink has `ordered.latest`.
    pub fn wants_latest(&self) -> bool {
        self.ordered().is_some_and(|ordered| ordered.options.latest)
    }
}

// Not derived, because an untagged variant would replace every error message with "did not match any variant".
impl<'de> Deserialize<'de> for SinkSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(tag = "type", rename_all = "snake_case")]
        enum Tagged {
            Log(Box<LogSinkSpec>),
            Pull(Box<PullSpec>),
            Http(Box<HttpSinkSpec>),
        }

        let sink = Value::deserialize(deserializer)?;
        let parsed = match sink.get("type").and_then(Value::as_str) {
            None if sink.get("destination").is_some() => {
                Box::deserialize(sink).map(Self::Reference)
            }
            Some(kind) if broker::TYPES.contains(&kind) => Box::deserialize(sink).map(Self::Broker),
            // The derived code reports a `type` that is missing or not a string.
            Some("log" | "pull" | "http") | None => {
                Tagged::deserialize(sink).map(|tagged| match tagged {
                    Tagged::Log(spec) => Self::Log(*spec),
                    Tagged::Pull(spec) => Self::Pull(*spec),
                    Tagged::Http(spec) => Self::Http(*spec),
                })
            }
            Some(kind) => {
                let brokers = broker::TYPES.join(", ");
                return Err(D::Error::custom(format!(
                    "unknown variant `{kind}`, expected `log` or `http` or one of {brokers}, pull"
                )));
            }
        };
        parsed.map_err(D::Error::custom)
    }
}
