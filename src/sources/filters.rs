//! The rules about filters and empty lists of sinks that depend on the node: no hook may be acknowledged and then lost by accident.

use ankusa_actors::model::filter::{Selector, Unmatched};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_headers::StoredHeaders;

use super::SourceRules;
use crate::config::key::child;
use crate::config::{ConfigError, LifecycleConfig};

const WITHOUT_QUEUE: &str = "every durable sink has a filter, and wal.type none has no archive, so a hook that none selects \
    would be lost. Add a durable sink without a filter, or accept the loss with `unmatched: discard`";

const WITHOUT_ARCHIVE: &str = "every durable sink has a filter and this node does not archive, so a hook that none selects \
    would be lost. Remove `archive: false` (or add storage to node.roles), or accept the loss with \
    `unmatched: discard`";

impl SourceRules {
    /// Returns an error if the source at `key` has no sinks, and no archive would keep its hooks.
    pub(super) fn empty_sinks_error(&self, key: &str, source: &SourceSpec) -> Option<ConfigError> {
        if !source.sinks.is_empty() {
            return None;
        }

        let text = if key == LifecycleConfig::KEY {
            "must hold at least one sink"
        } else if self.is_direct {
            "is empty and wal.type none has no archive, so nothing would keep a hook. Add a durable sink"
        } else if !self.keeps_unmatched {
            "is empty and this node does not archive, so nothing would keep a hook. Add a sink, or remove `archive: false` \
             (or add storage to node.roles)"
        } else if source.unmatched == Some(Unmatched::Discard) {
            "is empty, so `unmatched: discard` would discard every hook. Add a sink, or remove that key to archive the hooks"
        } else {
            return None;
        };
        Some(ConfigError::at(child(key, "sinks"), text))
    }

    /// Returns the errors in the filters of the source at `key`, apart from those in their syntax.
    pub(super) fn filter_errors(&self, key: &str, source: &SourceSpec) -> Vec<ConfigError> {
        let at =
            |below: &str| if key.is_empty() { below.to_owned() } else { format!("{key}.{below}") };
        let first_filter = source.sinks.iter().position(|sink| sink.filter().is_some());
        if first_filter.is_none() && source.event_type.is_none() {
            return Vec::new();
        }
        if key == LifecycleConfig::KEY
            && let Some(first) = first_filter
        {
            let text = "is not supported here: every lifecycle sink gets every event";
            return vec![ConfigError::at(at(&format!("sinks[{first}].filter")), text)];
        }

        // `check_spec` reports the errors of these two.
        let Ok(mut selector) = Selector::of(source) else { return Vec::new() };
        let Ok(verifier) = source.verify.build() else { return Vec::new() };

        let stored_headers = StoredHeaders::new(&self.store_headers, source, &verifier);
        let mut errors = Vec::new();
        for unstored in selector.check_stored(&stored_headers) {
            errors.push(ConfigError::at(at(&unstored.key), unstored.sentence));
        }
        if selector.needs_archive() && !self.keeps_unmatched {
            let text = if self.is_direct { WITHOUT_QUEUE } else { WITHOUT_ARCHIVE };
            errors.push(ConfigError::at(at("unmatched"), text));
        }
        errors
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ankusa_actors::ports::Clock;
    use ankusa_actors::sources::BuildSource;

    use super::SourceRules;
    use crate::config::{Config, Environment};
    use crate::host::HostClock;

    #[tokio::test]
    async fn a_stored_source_keeps_its_conflict_with_a_later_configuration() {
        let config = |text: &str| Config::parse(text, "test.yml", &Environment::default()).unwrap();
        let sink = "{type: http, url: 'https://worker.example/', allow_unsigned: true, filter: {header.x-kind: a}}";
        let first =
            config(&format!("storage: {{type: local}}\nsources: {{a: {{sinks: [{sink}]}}}}"));
        let conflict = |text: &str| {
            let clock: Arc<dyn Clock> = Arc::new(HostClock);
            let rules = SourceRules::new(&config(text), &clock).unwrap();
            let source = rules.build("acme.a", &first.sources["a"]).unwrap();
            source.selector().conflict().map(str::to_owned)
        };
        assert_eq!(conflict("storage: {type: local}"), None);
        for (text, cause) in [
            ("archive: false", "this node does not archive"),
            ("wal: {type: none}", "wal.type none has no archive"),
            (
                "{storage: {type: local}, http: {store_headers: {drop: [x-kind]}}}",
                "store_headers drops it",
            ),
        ] {
            let found = conflict(text).unwrap();
            assert!(found.contains(cause), "{found}");
        }
    }
}
