//! A sink's `ordered`, and its written forms.

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, from_value, json};

use super::{EXPECTED, OrderBy};
use crate::model::sink_spec::SinkSpecError;

/// The most entries of a list in `by`.
pub const MAX_LANE_VALUES: usize = 8;

/// The ordering rule of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ordered {
    /// The first entry of `by`, which gives the delivered ordering key.
    pub by: OrderBy,
    pub options: LaneOptions,
}

/// A rule with any of these also reads the values of a form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneOptions {
    /// The entries of `by` after its first.
    pub also_by: Vec<OrderBy>,
    /// A newer hook supersedes the waiting deliveries of its lane.
    pub latest: bool,
}

impl LaneOptions {
    pub(in crate::model) const fn is_default(&self) -> bool {
        self.also_by.is_empty() && !self.latest
    }
}

impl From<OrderBy> for Ordered {
    fn from(by: OrderBy) -> Self {
        Self { by, options: LaneOptions::default() }
    }
}

impl Ordered {
    /// Returns every entry of `by`.
    pub(in crate::model) fn entries(&self) -> impl Iterator<Item = &OrderBy> {
        [&self.by].into_iter().chain(&self.options.also_by)
    }

    /// # Errors
    /// The invalid key, relative to the sink, and the reason.
    pub fn check(&self) -> Result<(), SinkSpecError> {
        let count = self.entries().count();
        if count > 1 && self.entries().any(|by| *by == OrderBy::Source) {
            let problem = "must list only headers and JSON paths; a lane never spans sources";
            return Err(SinkSpecError::new("ordered.by", problem));
        }
        if count > MAX_LANE_VALUES {
            let problem = format!("must have at most {MAX_LANE_VALUES} entries");
            return Err(SinkSpecError::new("ordered.by", problem));
        }
        self.entries().try_for_each(OrderBy::check)
    }
}

/// The mapping form of [`Ordered`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Mapping {
    /// One entry, or a list.
    by: Value,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    latest: bool,
}

/// Reads `true`, `false` or a mapping.
///
/// # Errors
/// The value has any other form.
pub fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Ordered>, D::Error> {
    deserializer.deserialize_any(OrderedVisitor)
}

/// Writes `false` or a mapping.
///
/// # Errors
/// The serializer fails.
pub fn serialize<S: Serializer>(
    ordered: &Option<Ordered>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let Some(ordered) = ordered else { return false.serialize(serializer) };
    let by = if ordered.options.also_by.is_empty() {
        json!(ordered.by)
    } else {
        json!(Vec::from_iter(ordered.entries()))
    };
    Mapping { by, latest: ordered.options.latest }.serialize(serializer)
}

struct OrderedVisitor;

impl<'de> Visitor<'de> for OrderedVisitor {
    type Value = Option<Ordered>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(EXPECTED)
    }

    fn visit_bool<E>(self, is_ordered: bool) -> Result<Self::Value, E> {
        Ok(is_ordered.then(|| OrderBy::Source.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let Mapping { by, latest } = Mapping::deserialize(MapAccessDeserializer::new(map))?;
        let list = if by.is_array() { by } else { json!([by]) };
        let mut entries = from_value::<Vec<OrderBy>>(list).map_err(A::Error::custom)?.into_iter();

        let by = entries.next().ok_or_else(|| A::Error::custom("ordered.by is empty"))?;
        Ok(Some(Ordered { by, options: LaneOptions { also_by: entries.collect(), latest } }))
    }
}
