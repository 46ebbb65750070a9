//! A source as the admin API and the lifecycle events show it. It contains no secret.

use ankusa_actors::api::sources::{Source, SourceOrigin};
use ankusa_actors::edge::Routing;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::sources::StoredSource;

use super::SourceRules;
use crate::config::redacted_source;

impl SourceRules {
    pub(crate) fn stored(&self, stored: &StoredSource) -> Source {
        let StoredSource { name, revision, spec, source } = stored;
        self.entry(&name.name, &source.id, spec, Some(*revision))
    }

    /// Shows a runtime source as a change would leave it. `revision` is its current one, if it exists.
    pub(crate) fn proposed(
        &self,
        name: &SourceName,
        spec: &SourceSpec,
        revision: Option<u64>,
    ) -> Source {
        Source {
            origin: SourceOrigin::Api,
            ..self.entry(&name.name, &name.source_id(), spec, revision)
        }
    }

    /// A source from the configuration has no revision.
    pub(crate) fn entry(
        &self,
        name: &str,
        id: &str,
        spec: &SourceSpec,
        revision: Option<u64>,
    ) -> Source {
        let prefix = &self.prefix;
        let ingest_path = match self.routing {
            Routing::Path => format!("{prefix}/{id}"),
            Routing::TenantPath => format!("{prefix}/{}/{id}", spec.tenant),
        };

        // These two keys have fields of their own.
        let mut settings = redacted_source(spec).as_object().cloned().unwrap_or_default();
        settings.retain(|key, _| key != "tenant" && key != "enabled");
        Source {
            tenant: spec.tenant.clone(),
            name: name.to_owned(),
            source_id: id.to_owned(),
            ingest_path,
            origin: if revision.is_some() { SourceOrigin::Api } else { SourceOrigin::Config },
            revision,
            enabled: spec.enabled,
            settings,
            warnings: Vec::new(),
        }
    }
}
