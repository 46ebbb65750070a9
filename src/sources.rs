//! Validates source specifications and builds sources from them. The configuration and the API share these rules.

pub(crate) mod as_provider;
mod catch_up;
mod claim_expiry;
pub(crate) mod denied_workers;
mod destinations;
mod filters;
mod notify;
pub(crate) mod preview;
pub(crate) mod provider_block;
mod pull;
pub(crate) mod recommended;
mod reloadable;
pub(crate) mod source_change;
pub(crate) mod test_request;
pub(crate) mod trial;
mod view;

use std::sync::Arc;

use ankusa_actors::edge::Routing;
use ankusa_actors::model::conventions::BodyLimits;
use ankusa_actors::model::dedupe::DedupeRule;
use ankusa_actors::model::forward::ForwardPolicy;
use ankusa_actors::model::ids::is_name;
use ankusa_actors::model::message::with_distinct_ids;
use ankusa_actors::model::sink_change::SinkSummary;
use ankusa_actors::model::sink_lineage::SinkLineage;
use ankusa_actors::model::sink_spec::{SinkAuth, SinkKind, SinkSpec, SinkSpecError};
use ankusa_actors::model::source::{Answers, Protocol, SourceSpec};
use ankusa_actors::model::stored_headers::{StoreHeadersConfig, StoredHeaders};
use ankusa_actors::model::verify::Resigner;
use ankusa_actors::ports::{Clock, Events, Sink};
use ankusa_actors::secret_ids;
use ankusa_actors::sources::{BuildSource, LaneRules, Source, Sources, StoredSource, Switches};
use serde_json::{Map, Value};
use tokio::sync::watch;
use tracing::warn;

use self::reloadable::{EgressRoutes, ReloadableRules};
use crate::config::key::{child, element};
use crate::config::sections::rate_limits::check_limit;
use crate::config::sections::sources::{
    SourceContext, check_spec, has_unverified_url_tenant, report_lacking_sinks,
};
use crate::config::sections::wal;
use crate::config::{
    self, AddedDefaults, Config, ConfigError, ConfigErrors, LifecycleConfig, Role,
};
use crate::credentials::CredentialFiles;
use crate::sinks::{self, MissingDestination};

/// The settings from the rest of the configuration that apply to every source.
pub(crate) struct SourceRules {
    routing: Routing,
    /// The path prefix of the ingest URLs.
    prefix: String,
    context: SourceContext,
    reloadable: watch::Sender<ReloadableRules>,
    max_body_bytes: u64,
    intake_body_limit: Option<usize>,
    body_limits: BodyLimits,
    store_headers: StoreHeadersConfig,
    is_direct: bool,
    serves_pull: bool,
    /// A hook that no sink selects cannot be lost: the node archives, or accepts no hooks.
    keeps_unmatched: bool,
    /// Those of the configuration that the node booted with.
    credential_files: CredentialFiles,
}

/// The place where a source is defined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SourceOrigin {
    Config,
    /// Its author may have no access to the host, and so must not be able to read the host's files.
    Api,
}

impl SourceOrigin {
    /// `key` is a source's path in the configuration, or empty for the API.
    const fn of_key(key: &str) -> Self {
        if key.is_empty() { Self::Api } else { Self::Config }
    }

    /// Only the id of an API-managed source is not a name: it contains a dot.
    fn of_id(id: &str) -> Self {
        if is_name(id) { Self::Config } else { Self::Api }
    }
}

impl SourceRules {
    /// # Errors
    /// The `egress` section is invalid.
    pub(crate) fn new(config: &Config, clock: &Arc<dyn Clock>) -> Result<Self, ConfigError> {
        Ok(Self::with_routes(config, Arc::new(EgressRoutes::new(config, clock, None)?)))
    }

    /// Like [`Self::new`], with sinks that report to `events`.
    pub(crate) fn with_events(
        config: &Config,
        clock: &Arc<dyn Clock>,
        events: Arc<dyn Events>,
    ) -> Result<Self, ConfigError> {
        Ok(Self::with_routes(config, Arc::new(EgressRoutes::new(config, clock, Some(events))?)))
    }

    fn with_routes(config: &Config, routes: Arc<EgressRoutes>) -> Self {
        config.sources.iter().for_each(|(id, source)| secret_ids::add(id, source));

        let is_direct = config.direct().is_some();
        let archives = config.has_role(Role::Storage) && !is_direct;
        Self {
            routing: config.http.routing,
            context: SourceContext::of(config),
            reloadable: watch::Sender::new(ReloadableRules::new(config, routes)),
            prefix: config.http.ingest().prefix,
            max_body_bytes: config.http.max_body_bytes as u64,
            intake_body_limit: config.intake_body_limit(),
            body_limits: config.body_limits(),
            store_headers: config.http.store_headers.clone(),
            is_direct,
            serves_pull: config.pull.is_some(),
            keeps_unmatched: archives || !config.has_role(Role::Edge),
            credential_files: config.credential_files.clone(),
        }
    }

    pub(crate) const fn credential_files(&self) -> &CredentialFiles {
        &self.credential_files
    }

    /// Builds one sink, from the `spec` that its `written` form stands for. `files` applies only to a source of the configuration.
    fn sink(
        &self,
        written: &SinkSpec,
        spec: &SinkSpec,
        origin: SourceOrigin,
        files: CredentialFiles,
        signer: Option<Arc<Resigner>>,
    ) -> Result<Arc<dyn Sink>, SinkSpecError> {
        if let Some(reference) = written.reference() {
            return self.referring_sink(reference, spec, signer);
        }

        let routes = self.routes();
        if origin == SourceOrigin::Config {
            return sinks::build_as(spec, &routes.outbound, Some(files), signer, None);
        }

        // An API-managed source may name only the files in `egress.api_tls_dir`.
        if let Some(tls) = spec.tls() {
            tls.check_confined(routes.egress.api_tls_dir.as_deref())?;
        }
        if let SinkKind::Http(http) = spec.kind()
            && let Some(SinkAuth::Oauth2(auth)) = http.auth.as_deref()
            && let Some(tls) = &auth.tls
        {
            tls.check_confined(routes.egress.api_tls_dir.as_deref()).map_err(|error| {
                SinkSpecError::new(format!("auth.{}", error.key), error.problem)
            })?;
        }
        sinks::build_as(spec, &routes.outbound, None, signer, None)
    }

    /// Returns the smallest `bytes_burst` that a source's rate limit may have.
    fn min_burst_bytes(&self, source: &SourceSpec) -> u64 {
        source.max_body_bytes.map_or(u64::MAX, |bytes| bytes as u64).min(self.max_body_bytes)
    }

    /// Collects every error in a well-formed source. `key` is its path in the configuration, or empty for the API.
    pub(crate) fn check(&self, key: &str, source: &SourceSpec, errors: &mut Vec<ConfigError>) {
        check_spec(self.routing, key, source, errors);
        // Lifecycle events have a queue of their own in every mode.
        if self.is_direct && key != LifecycleConfig::KEY {
            errors.extend(wal::source_errors(key, source));
        }

        errors.extend(self.catch_up_error(key, source));
        errors.extend(self.empty_sinks_error(key, source));
        errors.extend(self.filter_errors(key, source));
        errors.extend(self.pull_errors(key, source));
        errors.extend(self.as_provider_error(key, source));
        if let Some((name, url)) = source.verify.fetched_url()
            && let Err(denied) = self.routes().key_client.check(&url)
        {
            errors.push(ConfigError::at(child(&child(key, "verify"), name), denied));
        }

        errors.extend(self.body_limit_error(key, source));
        if let Some(limit) = source.rate_limit {
            let limits = limit.limits(self.min_burst_bytes(source));
            check_limit(child(key, "rate_limit"), limits, errors);
        }

        self.check_sinks(key, source, errors);
    }

    fn body_limit_error(&self, key: &str, source: &SourceSpec) -> Option<ConfigError> {
        let bytes = source.max_body_bytes?;
        let ceiling = self.body_limits.ceiling_bytes;
        if bytes <= ceiling {
            return None;
        }

        // Name the keys that the ceiling comes from.
        let bound = if self.intake_body_limit == Some(ceiling) {
            format!("<= intake.max_record_bytes - 65536 ({ceiling})")
        } else if self.is_direct {
            format!("<= wal.max_inflight_bytes and http.max_body_memory_bytes ({ceiling})")
        } else {
            format!("<= batcher.max_queue_bytes and http.max_body_memory_bytes ({ceiling})")
        };
        Some(ConfigError::must(child(key, "max_body_bytes"), bound, bytes.to_string()))
    }

    /// Builds every sink as the node will, then drops it, so that any error is reported now.
    fn check_sinks(&self, key: &str, source: &SourceSpec, errors: &mut Vec<ConfigError>) {
        let list = child(key, "sinks");
        let origin = SourceOrigin::of_key(key);
        let signer = as_provider::signer(source).map(Arc::new);
        for (at, sink) in source.sinks.iter().enumerate() {
            let files = CredentialFiles::default();
            if let Err(error) = self.sink(sink, sink.definition(), origin, files, signer.clone()) {
                let key = format!("{}.{}", element(&list, at), error.key);
                errors.push(ConfigError::at(key, error.problem));
            }
        }
    }

    /// Adds the defaults to a source that is submitted through the API. A stored source thus has all its values, and keeps them
    /// if a release changes a default.
    ///
    /// # Errors
    /// The source's provider is unknown, or needs a choice or a value that the source lacks.
    pub(crate) fn with_defaults(
        &self,
        id: &str,
        body: Map<String, Value>,
    ) -> Result<(Map<String, Value>, AddedDefaults), ConfigErrors> {
        let defaults = Arc::clone(&self.reloadable.borrow().source_defaults);
        let mut added = AddedDefaults::default();
        Ok((defaults.expanded(id, body, &mut added)?, added))
    }

    /// Parses a source submitted through the API, and returns it with its warnings. References to variables and files are
    /// not expanded: the sender must not be able to read the node's.
    ///
    /// # Errors
    /// All validation errors.
    pub(crate) fn read(
        &self,
        tenant: &str,
        body: Map<String, Value>,
    ) -> Result<(SourceSpec, Vec<String>), ConfigErrors> {
        let is_archive_only =
            body.get("sinks").and_then(Value::as_array).is_some_and(Vec::is_empty);
        let (spec, mut warnings) = config::submitted_source(body)?;
        let mut spec = SourceSpec { tenant: tenant.to_owned(), ..spec };
        self.resolve(&mut spec);
        let mut errors = Vec::new();
        self.check("", &spec, &mut errors);
        if spec.sinks.is_empty() && !is_archive_only {
            report_lacking_sinks("", &mut errors);
        }
        ConfigErrors::none_of(errors)?;
        warnings.extend(self.context.warnings("", &spec));
        Ok((spec, warnings))
    }

    /// Returns the warnings that a stored source would get if it were submitted again.
    pub(crate) fn warnings_of_stored(&self, stored: &SourceSpec) -> Vec<String> {
        let Ok(Value::Object(body)) = serde_json::to_value(stored) else { return Vec::new() };
        self.read(&stored.tenant, body).map_or_default(|(_spec, warnings)| warnings)
    }

    /// Logs the warnings of an API-managed source, and returns the source as it is used.
    fn reviewed(&self, id: &str, stored: &SourceSpec) -> SourceSpec {
        let (spec, warnings) = config::stored_source(stored);
        for warning in warnings.into_iter().chain(self.context.warnings("", &spec)) {
            warn!(source = %id, "{warning}");
        }
        if has_unverified_url_tenant(self.routing, &spec) {
            warn!(
                source = %id,
                "a stored source has no verification and trusts the tenant in its URL: set trust_url_tenant: true, or configure verify"
            );
        }
        // The hooks of such a sink wait in its queue.
        for error in self.pull_errors("", &spec) {
            warn!(source = %id, "a stored source has a queue that cannot be polled: {error}");
        }
        spec
    }
}

/// Returns the id and the conflict of each enabled source whose sinks or filters do not suit the node's configuration.
pub(crate) fn misconfigured(sources: &Sources) -> impl Iterator<Item = (&str, &str)> {
    let enabled = sources.iter().filter(|source| !source.switches.is_off);
    enabled.filter_map(|source| Some((source.id.as_str(), source.selector().conflict()?)))
}

impl BuildSource for SourceRules {
    fn resolve(&self, spec: &mut SourceSpec) {
        spec.resolve(&self.destinations().definitions);
    }

    fn describe(&self, source: &StoredSource) -> Option<Value> {
        serde_json::to_value(self.stored(source)).ok()
    }

    fn read_stored(
        &self,
        tenant: &str,
        spec: Map<String, Value>,
    ) -> Option<Result<SourceSpec, String>> {
        let read = self.read(tenant, spec).map(|(spec, _warnings)| spec);
        Some(read.map_err(|errors| errors.to_string().replace('\n', "; ")))
    }

    fn build(&self, id: &str, spec: &SourceSpec) -> Result<Source, String> {
        self.build_with(id, spec, &self.credential_files.below(&child("sources", id)))
    }
}

impl SourceRules {
    /// Builds a source. The keys of `files` are relative to it.
    ///
    /// # Errors
    /// The invalid key, and the reason.
    pub(crate) fn build_with(
        &self,
        id: &str,
        spec: &SourceSpec,
        files: &CredentialFiles,
    ) -> Result<Source, String> {
        secret_ids::add(id, spec);

        // A source of the configuration has passed `check`. A stored one may date from another configuration.
        let origin = SourceOrigin::of_id(id);
        let reviewed;
        let (spec, conflict) = match origin {
            SourceOrigin::Config => (spec, None),
            SourceOrigin::Api => {
                reviewed = self.reviewed(id, spec);
                (&reviewed, self.conflict_of_stored(id, &reviewed)?)
            }
        };

        let Protocol { verifier, mut answers } =
            spec.protocol().map_err(|error| error.to_string())?;
        answers.conventions.max_body_bytes = self.body_limits.of(spec);
        let node_limit = usize::try_from(self.max_body_bytes).unwrap_or(usize::MAX);
        let body_limit = answers.conventions.max_body_bytes.unwrap_or(node_limit);
        answers.resigner =
            as_provider::signer(spec).map(|signer| Arc::new(signer.with_body_limit(body_limit)));

        let dedupe = self.dedupe_rule(spec)?;
        let rate_limit = spec.rate_limit.unwrap_or_default().limits(self.min_burst_bytes(spec));
        let rate_limit = rate_limit.map_err(|error| format!("rate_limit.{error}"))?;

        answers.selector.set_conflict(conflict);
        let sinks = self.sinks(spec, origin, files, &mut answers)?;

        let stored_headers = StoredHeaders::new(&self.store_headers, spec, &verifier);
        answers.selector.check_stored(&stored_headers);
        if let Some(header) = stored_headers.kept_token_header() {
            warn!(
                source = %id,
                header,
                "the source's token is stored with every hook because forward_headers or ordered.by names its header"
            );
        }

        let signer = answers.resigner.as_deref();
        Ok(Source {
            id: id.to_owned(),
            tenant: spec.tenant.clone(),
            passed: signer.map_or_else(|| verifier.passed(), Resigner::passed),
            verifier,
            on_verify_failure: spec.on_verify_failure,
            answers,
            dedupe,
            modules: Source::modules_of(&sinks),
            sinks,
            lanes: LaneRules::of(&spec.sinks),
            forward: ForwardPolicy::new(spec.forward_headers.as_deref()),
            stored_headers,
            trust_url_tenant: spec.trust_url_tenant,
            rate_limit,
            switches: Switches::of(spec),
            lineage: Some(Arc::new(SinkLineage::of(&SinkSummary::of_source(spec)))),
        })
    }

    /// Builds the sinks of a source. A runtime source must keep accepting hooks whatever has happened to its destination, so
    /// such an error is only recorded in `answers`.
    fn sinks(
        &self,
        spec: &SourceSpec,
        origin: SourceOrigin,
        files: &CredentialFiles,
        answers: &mut Answers,
    ) -> Result<Vec<Arc<dyn Sink>>, String> {
        let mut sinks: Vec<Arc<dyn Sink>> = Vec::new();
        for (at, definition) in with_distinct_ids(&spec.sinks).iter().enumerate() {
            let key = element("sinks", at);
            let signer = answers.resigner.clone();
            let sink = self.sink(&spec.sinks[at], definition, origin, files.below(&key), signer);

            match (
                sink.map_err(|error| format!("{key}.{error}")),
                answers.destinations.get_mut(&at),
            ) {
                (Ok(sink), _) => sinks.push(sink),
                (Err(error), Some(destination)) if origin == SourceOrigin::Api => {
                    destination.problem = Some(error.clone());
                    answers.selector.set_conflict(Some(error));
                    sinks.push(Arc::new(MissingDestination::new(definition.name())));
                }
                (Err(error), _) => return Err(error),
            }
        }
        Ok(sinks)
    }

    /// Logs each conflict of a stored source's sinks or filters with this configuration, and returns the first.
    ///
    /// # Errors
    /// The node is in direct mode, which does not support the source.
    fn conflict_of_stored(&self, id: &str, spec: &SourceSpec) -> Result<Option<String>, String> {
        // A source that was stored in another mode has not passed these checks.
        if self.is_direct
            && let Some(error) = wal::source_errors("", spec).first()
        {
            return Err(error.to_string());
        }

        // Such a source loses nothing: an unreadable field selects its sink, and a hook that nothing would keep gets 503.
        let mut conflicts = self.filter_errors("", spec);
        conflicts.extend(self.empty_sinks_error("", spec));
        for error in &conflicts {
            warn!(source = %id, "a stored source does not suit this configuration; update it: {error}");
        }
        Ok(conflicts.first().map(ToString::to_string))
    }

    fn dedupe_rule(&self, spec: &SourceSpec) -> Result<Option<DedupeRule>, String> {
        // Direct mode stores no keys, so a type's default does not apply.
        let dedupe = if self.is_direct { spec.dedupe.clone() } else { spec.effective_dedupe() };
        let Some(dedupe) = dedupe else { return Ok(None) };
        let rule = dedupe.build().map_err(|error| format!("dedupe.{error}"))?;
        Ok(Some(rule.for_source(spec)))
    }
}
