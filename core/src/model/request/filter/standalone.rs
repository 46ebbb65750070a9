//! A filter that belongs to no source, for a search or a replay.

use serde_json::Value;

use super::field::{FieldTable, Slot};
use super::node::{FilterNode, PathSet, Truth};
use super::reader::FieldReader;
use super::{Selector, lint, parse};
use crate::model::envelope::Envelope;
use crate::model::verify::VerifySpecError;

/// The place of the event type if no source defines it. It counts as not stored, so its tests are undecided.
const NO_SOURCE: Slot = Slot::MAX;

/// A filter in the grammar of a sink's `filter`, for hooks of any source.
#[derive(Clone, Debug)]
pub struct HookFilter {
    fields: FieldTable,
    node: FilterNode,
}

impl HookFilter {
    /// # Errors
    /// The first invalid part. Its key starts with `filter`.
    pub fn parse(filter: &Value) -> Result<Self, VerifySpecError> {
        let mut fields = FieldTable {
            event_type: vec![NO_SOURCE],
            unstored: vec![NO_SOURCE],
            ..FieldTable::default()
        };
        let node = parse::filter(filter, "filter", &mut fields)?;
        Ok(Self { fields, node })
    }

    /// Returns the result of [`Self::test`], and the right spelling if the hook has another shape than the filter expects.
    pub fn decide(
        &self,
        hook: &Envelope,
        source: Option<&Selector>,
    ) -> (Option<bool>, Option<String>) {
        let source = source.filter(|source| source.defines_event_type());
        let of_source = source.map(|source| FieldReader::new(&source.fields, hook));
        let reader = FieldReader::new(&self.fields, hook).with_event_type_of(of_source.as_ref());

        // This filter records no fitted paths, so no bit belongs to a path, and every mismatch is reported.
        let decision = self.node.decide(&reader, PathSet::MAX);
        let holds = match decision.truth {
            Truth::Holds => Some(true),
            Truth::Fails => Some(false),
            Truth::Undecided => None,
        };
        let advice = if decision.mismatch.is_some() { decision.problem(&reader) } else { None };
        (holds, advice)
    }

    /// Returns a warning for each test that is valid, but probably not what its author meant.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        lint::check(&self.node, &self.fields, &mut warnings);
        warnings.iter().map(|(key, text)| format!("{key}: {text}")).collect()
    }
}
