//! The parts of `ordered` that the released [`OrderBy`] cannot hold: a list in `by`, and `latest`.

use serde::de::Error as _;
use serde_json::{Value, from_value, json};

use super::OrderBy;
use crate::model::sink_spec::SinkSpecError;

/// The most entries of a list in `by`.
pub const MAX_LANE_VALUES: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneOptions {
    /// The entries of `by` after its first.
    pub also_by: Vec<OrderBy>,
    /// A newer hook supersedes the waiting deliveries of its lane.
    pub latest: bool,
}

impl LaneOptions {
    /// Removes the options from the JSON form of a sink, which leaves the released form of `ordered`.
    pub(in crate::model) fn take(sink: &mut Value) -> Result<Self, serde_json::Error> {
        let mut options = Self::default();
        let Some(Value::Object(ordered)) = sink.get_mut("ordered") else { return Ok(options) };

        if let Some(latest) = ordered.shift_remove("latest") {
            options.latest = from_value(latest)?;
        }
        if let Some(by) = ordered.get_mut("by")
            && let Value::Array(entries) = by
        {
            let mut entries = std::mem::take(entries).into_iter();
            *by = entries.next().ok_or_else(|| serde_json::Error::custom("ordered.by is empty"))?;
            options.also_by = from_value(entries.collect())?;
        }
        Ok(options)
    }

    /// The inverse of [`Self::take`].
    pub(in crate::model) fn put(&self, sink: &mut Value) {
        let Some(Value::Object(ordered)) = sink.get_mut("ordered") else { return };

        if let Some(by) = ordered.get_mut("by")
            && !self.also_by.is_empty()
        {
            let others = self.also_by.iter().map(|other| json!(other));
            *by = [by.take()].into_iter().chain(others).collect();
        }
        if self.latest {
            ordered.insert("latest".to_owned(), true.into());
        }
    }

    pub(in crate::model) const fn is_default(&self) -> bool {
        self.also_by.is_empty() && !self.latest
    }

    /// Validates the whole rule, of which `first` is the first entry of `by`.
    ///
    /// # Errors
    /// The invalid key, relative to the sink, and the reason.
    pub fn check(&self, first: &OrderBy) -> Result<(), SinkSpecError> {
        let entries = || [first].into_iter().chain(&self.also_by);
        if !self.also_by.is_empty() && entries().any(|by| *by == OrderBy::Source) {
            let problem = "must list only headers and JSON paths; a lane never spans sources";
            return Err(SinkSpecError::new("ordered.by", problem));
        }
        if self.also_by.len() >= MAX_LANE_VALUES {
            let problem = format!("must have at most {MAX_LANE_VALUES} entries");
            return Err(SinkSpecError::new("ordered.by", problem));
        }
        entries().try_for_each(OrderBy::check)
    }
}
