//! Applies the filter of a search or a replay to stored hooks.

use std::sync::Arc;

use crate::model::envelope::Envelope;
use crate::model::filter::HookFilter;
use crate::sources::SourceSet;

pub(crate) struct HookMatcher {
    filter: HookFilter,
    sources: Arc<SourceSet>,
}

impl HookMatcher {
    pub(crate) const fn new(filter: HookFilter, sources: Arc<SourceSet>) -> Self {
        Self { filter, sources }
    }

    /// The result is `None` if the filter is undecided, or fails only because a path does not fit the hook. Such a path has an advice.
    pub(crate) fn test(&self, hook: &Envelope) -> (Option<bool>, Option<String>) {
        let selector = self.sources.sources.get(&hook.source_id).map(|source| source.selector());
        let hook = self.sources.secrets_of(&hook.source_id).as_stored(hook);
        let (holds, advice) = self.filter.decide(&hook, selector);
        if holds == Some(false) && advice.is_some() { (None, advice) } else { (holds, advice) }
    }
}
