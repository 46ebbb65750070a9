//! The node's sources, which define how ingest verifies a hook and where dispatch delivers it.
//!
//! A reload replaces the configured sources, and the source store replaces the API-managed ones. Each change atomically
//! publishes a new [`SourceSet`] in the [`SourceTable`]. A lookup takes no lock and never waits, and the set that it
//! returns is immutable.

mod lineages;
mod recovered;
mod table;

use std::collections::{BTreeMap, BTreeSet, VecDeque, vec_deque};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

pub(crate) use lineages::LineagesBySource;
pub use table::SourceTable;

use crate::model::dedupe::DedupeRule;
use crate::model::envelope::Envelope;
use crate::model::filter::{EVENT_TYPE_HEADER, Selection, Selector};
use crate::model::forward::{self, ForwardPolicy};
use crate::model::hook_secrets::HookSecrets;
use crate::model::ids::DEFAULT_TENANT;
use crate::model::keys::SourceKey;
pub use crate::model::ordering::LaneRules;
use crate::model::rate_limit::Limits;
use crate::model::reply::cookie_header;
use crate::model::sink_lineage::SinkLineage;
use crate::model::source::SourceSpec;
pub use crate::model::source::{Answers, OnVerifyFailure};
use crate::model::stored_headers::StoredHeaders;
use crate::model::stored_source::{self, SourceName, StoredSourceError};
use crate::model::subpath::Subpath;
use crate::model::verify::Verifier;
use crate::ports::{Delivery, Sink};
use crate::tallies::Tallies;

/// The changes of single sources that a set remembers. A reader that has missed more compares all sources.
const RECENT_CHANGES: usize = 1_024;

/// A source, with its verifier and sinks built.
#[derive(Clone)]
pub struct Source {
    /// The source's name in ingest URLs and stored hooks.
    pub id: String,
    /// The tenant its hooks belong to unless the URL names one.
    pub tenant: String,
    pub verifier: Verifier,
    /// The verification result that is stored with each verified hook: [`Verifier::passed`].
    pub passed: Bytes,
    pub on_verify_failure: OnVerifyFailure,
    /// The responses to the provider that are specific to this source, and its filters.
    pub answers: Answers,
    /// In config order.
    pub sinks: Vec<Arc<dyn Sink>>,
    /// The modules of `sinks`, in the same order: see [`Source::modules_of`].
    pub modules: Arc<[&'static str]>,
    /// The ordering rule of each of `sinks`, in the same order. By default, no sink is ordered.
    pub lanes: LaneRules,
    /// The rule for the key that distinguishes retries from new hooks; `None` if every request is a new hook.
    pub dedupe: Option<DedupeRule>,
    /// Selects the provider's headers that the sinks receive.
    pub forward: ForwardPolicy,
    /// The headers and query parameters that are stored with its hooks.
    pub stored_headers: StoredHeaders,
    /// Whether to accept the tenant in an ingest URL without proof that the sender belongs to that tenant.
    pub trust_url_tenant: bool,
    /// The rate limits on its verified hooks.
    pub rate_limit: Limits,
    pub switches: Switches,
    /// The past of `sinks`. Without it, a row belongs to the sink with its name, or else at its position.
    pub lineage: Option<Arc<SinkLineage>>,
}

/// The disabled parts of a source (`enabled: false`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Switches {
    /// The source accepts no hooks, and its pending deliveries are dead-lettered.
    pub is_off: bool,
    /// The indexes of the disabled sinks, whose deliveries are dead-lettered.
    pub sinks_off: BTreeSet<usize>,
}

impl Switches {
    /// Reads the switches from a spec.
    pub fn of(spec: &SourceSpec) -> Self {
        let off = spec.sinks.iter().enumerate().filter(|(_, sink)| !sink.is_enabled());
        Self { is_off: !spec.enabled, sinks_off: off.map(|(at, _)| at).collect() }
    }
}

impl Source {
    /// Returns a source of the default tenant that verifies nothing, and delivers every hook to `sinks`.
    pub fn new(id: impl Into<String>, sinks: Vec<Arc<dyn Sink>>) -> Self {
        Self {
            id: id.into(),
            tenant: DEFAULT_TENANT.to_owned(),
            verifier: Verifier::None,
            passed: Verifier::None.passed(),
            on_verify_failure: OnVerifyFailure::Reject,
            answers: Answers::default(),
            modules: Self::modules_of(&sinks),
            sinks,
            lanes: LaneRules::default(),
            dedupe: None,
            forward: ForwardPolicy::default(),
            stored_headers: StoredHeaders::default(),
            trust_url_tenant: false,
            rate_limit: Limits::default(),
            switches: Switches::default(),
            lineage: None,
        }
    }

    /// Returns the tenant of a hook whose URL names `url_tenant`, or `None` if that URL does not reach this source. A
    /// source of the tenant `default` serves every tenant's URL; any other source serves only its own tenant's.
    pub(crate) fn tenant_of<'a>(&'a self, url_tenant: Option<&'a str>) -> Option<&'a str> {
        let tenant = url_tenant.unwrap_or(&self.tenant);
        (self.tenant == DEFAULT_TENANT || self.tenant == tenant).then_some(tenant)
    }

    pub(crate) const fn secrets(&self) -> HookSecrets<'_> {
        HookSecrets::new(&self.answers.secrets, &self.stored_headers)
    }

    /// Returns the first attempt to deliver a hook to the sink at this index, without the secrets that this sink must not get.
    pub fn delivery(&self, sink: usize, hook: &Arc<Envelope>) -> Delivery {
        let mut forwarded = forward::headers(hook, &self.forward);
        forwarded.retain(|(name, _)| !self.stored_headers.withholds(name));
        let masked = self.secrets().withhold(sink, hook, &mut forwarded);

        let event_type = self.selector().event_type(hook);
        forwarded.extend(event_type.map(|value| (EVENT_TYPE_HEADER.into(), value.into())));
        if Subpath::of_hook(hook).is_some() {
            let sent = masked.as_ref().unwrap_or(hook);
            forwarded.extend(Subpath::in_headers(&sent.headers).map(Subpath::header));
        }

        // Only the sink whose replies set the cookies gets them.
        if self.stored_headers.passes_cookies() && self.replies_through(sink) {
            forwarded.extend(cookie_header(hook));
        }
        Delivery { forwarded, ..Delivery::new(masked.map_or_else(|| Arc::clone(hook), Arc::new)) }
    }

    /// Whether the sink at this index is that of the source's `reply`.
    pub(crate) fn replies_through(&self, sink: usize) -> bool {
        self.answers.reply.is_some_and(|rule| rule.sink == sink)
    }

    /// Returns the index of the sink that replies, if the hook is interactive. For every other sink it is an event.
    pub(crate) fn interactive_sink(&self, hook: &Envelope) -> Option<usize> {
        let rule = self.answers.reply?;
        self.selector().is_interactive(hook).then_some(rule.sink)
    }

    /// Returns the rules that select the sinks of a hook.
    pub const fn selector(&self) -> &Selector {
        &self.answers.selector
    }

    /// Applies the filters, given the paths that have fitted. Takes no lock if the filters have no path.
    pub(crate) fn select_tallied(&self, tallies: &Tallies, hook: &Envelope) -> Selection {
        let has_paths = self.selector().paths().next().is_some();
        let fitted = if has_paths { tallies.fitted(&self.id) } else { Vec::new() };
        self.selector().select_with(hook, &fitted)
    }

    /// Returns the index and the module of each selected sink.
    pub(crate) fn selected(&self, selection: &Selection) -> Vec<(u16, &'static str)> {
        let modules = (0..).zip(self.modules.iter().copied());
        modules.filter(|(index, _)| selection.contains(usize::from(*index))).collect()
    }

    /// Whether the source has no sinks, so that only the archive can keep its hooks.
    pub(crate) fn only_archives(&self) -> bool {
        self.modules.is_empty()
    }

    /// Whether a hook that no sink selects is still kept, on a node that `archives` or does not.
    pub(crate) fn keeps_unmatched(&self, archives: bool) -> bool {
        archives && !self.selector().discards()
    }

    /// Returns the value of `modules` for these sinks.
    pub fn modules_of(sinks: &[Arc<dyn Sink>]) -> Arc<[&'static str]> {
        sinks.iter().map(|sink| sink.module()).collect()
    }
}

impl fmt::Debug for Source {
    /// Omits the verifier, which contains secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source")
            .field("id", &self.id)
            .field("tenant", &self.tenant)
            .field("on_verify_failure", &self.on_verify_failure)
            .field("modules", &self.modules)
            .field("lanes", &self.lanes)
            .field("dedupe", &self.dedupe)
            .field("forward", &self.forward)
            .field("stored_headers", &self.stored_headers)
            .field("trust_url_tenant", &self.trust_url_tenant)
            .field("rate_limit", &self.rate_limit)
            .field("switches", &self.switches)
            .finish_non_exhaustive()
    }
}

/// Every source, by its id.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    by_id: BTreeMap<String, Arc<Source>>,
    /// By name. Only the sources of the configuration come with them.
    pub destinations: BTreeMap<String, DestinationAddress>,
}

/// The place to which a destination delivers. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DestinationAddress {
    /// See [`Sink::kind`].
    pub kind: &'static str,
    /// See [`Sink::destination`].
    pub server: Option<String>,
    /// See [`Selector::address`].
    pub digest: u16,
}

impl Sources {
    pub fn get(&self, id: &str) -> Option<&Arc<Source>> {
        self.by_id.get(id)
    }

    /// Iterates in id order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Source>> {
        self.by_id.values()
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

impl FromIterator<Source> for Sources {
    /// If two sources have the same id, the later one wins.
    fn from_iter<I: IntoIterator<Item = Source>>(sources: I) -> Self {
        sources.into_iter().map(Arc::new).collect()
    }
}

impl FromIterator<Arc<Source>> for Sources {
    fn from_iter<I: IntoIterator<Item = Arc<Source>>>(sources: I) -> Self {
        let by_id = sources.into_iter().map(|source| (source.id.clone(), source)).collect();
        Self { by_id, destinations: BTreeMap::new() }
    }
}

/// An API-managed source: its stored spec and the source built from it.
#[derive(Debug)]
pub struct StoredSource {
    pub name: SourceName,
    /// Counts the changes to every source that ever had this name, starting at 1.
    pub revision: u64,
    pub spec: SourceSpec,
    pub source: Arc<Source>,
}

/// A snapshot of all sources.
#[derive(Clone, Debug, Default)]
pub struct SourceSet {
    /// Configured and API-managed sources, by id.
    pub sources: Sources,
    /// The sources of the active configuration.
    pub(crate) configured: Sources,
    /// The API-managed sources.
    pub stored: BTreeMap<SourceName, Arc<StoredSource>>,
    /// Sources whose rows cannot be read, with the reason. They exist, but their settings are unknown.
    pub unreadable: BTreeMap<SourceName, String>,
    /// The ids of the sources in `unreadable`.
    unreadable_ids: BTreeSet<String>,
    /// The rows have not been read yet, so an unknown id may belong to an API-managed source.
    pub is_loading: bool,
    /// Shared by the sets that derive from one another through [`Self::set_stored`].
    origin: Arc<()>,
    /// The number of changes since the origin.
    version: usize,
    /// The sources of the latest changes, oldest first.
    recent: VecDeque<SourceName>,
}

/// The result of looking up a source id.
#[derive(Debug)]
pub enum Found<'a> {
    Source(&'a Arc<Source>),
    Unknown,
    /// The source may exist, but cannot be read now.
    Unreadable,
}

impl SourceSet {
    pub fn new(
        configured: &Sources,
        stored: BTreeMap<SourceName, Arc<StoredSource>>,
        unreadable: BTreeMap<SourceName, String>,
    ) -> Self {
        let of_api = stored.values().map(|stored| &stored.source);
        Self {
            sources: configured.iter().chain(of_api).map(Arc::clone).collect(),
            configured: configured.clone(),
            unreadable_ids: unreadable.keys().map(SourceName::source_id).collect(),
            stored,
            unreadable,
            ..Self::default()
        }
    }

    /// Returns a set of only the configured sources, for use until the API-managed ones are loaded.
    pub(crate) fn loading(configured: &Sources) -> Self {
        let none = Self::new(configured, BTreeMap::new(), BTreeMap::new());
        Self { is_loading: true, ..none }
    }

    pub fn find(&self, id: &str) -> Found<'_> {
        match self.sources.get(id) {
            Some(source) => Found::Source(source),
            // The id of an API-managed source always contains a dot.
            None if self.unreadable_ids.contains(id) || (self.is_loading && id.contains('.')) => {
                Found::Unreadable
            }
            None => Found::Unknown,
        }
    }

    /// Returns the secrets in the hooks of a source, which may no longer exist.
    pub fn secrets_of(&self, id: &str) -> HookSecrets<'_> {
        self.sources.get(id).map_or_else(HookSecrets::of_unknown_source, |source| source.secrets())
    }

    /// Returns the sources that have changed since `earlier`, or `None` if any source may have.
    pub(crate) fn changes_since(&self, earlier: &Self) -> Option<vec_deque::Iter<'_, SourceName>> {
        if !Arc::ptr_eq(&self.origin, &earlier.origin) {
            return None;
        }
        let missed = self.version.checked_sub(earlier.version)?;
        let first = self.recent.len().checked_sub(missed)?;
        Some(self.recent.range(first..))
    }

    /// Adds, replaces or removes a readable API-managed source.
    fn set_stored(&mut self, name: &SourceName, source: Option<&Arc<StoredSource>>) {
        if let Some(stored) = source {
            self.sources.by_id.insert(name.source_id(), Arc::clone(&stored.source));
            self.stored.insert(name.clone(), Arc::clone(stored));
        } else {
            self.sources.by_id.remove(&name.source_id());
            self.stored.remove(name);
        }

        if self.recent.len() == RECENT_CHANGES {
            self.recent.pop_front();
        }
        self.recent.push_back(name.clone());
        self.version += 1;
    }
}

/// Builds a source, with its verifier and sinks, from a spec. Implemented by an adapter.
pub trait BuildSource: Send + Sync + 'static {
    /// # Errors
    /// A human-readable description of the problems in the spec. It never contains a secret.
    fn build(&self, id: &str, spec: &SourceSpec) -> Result<Source, String>;

    /// Completes the sinks of a stored spec that refer to destinations.
    fn resolve(&self, _spec: &mut SourceSpec) {}

    /// The source as the admin API shows it, without secrets, for its lifecycle events.
    fn describe(&self, _source: &StoredSource) -> Option<serde_json::Value> {
        None
    }

    /// Reads a stored spec as the API reads a request: it accepts more spellings, and its error names each invalid key.
    fn read_stored(
        &self,
        _tenant: &str,
        _spec: serde_json::Map<String, serde_json::Value>,
    ) -> Option<Result<SourceSpec, String>> {
        None
    }
}

/// Decodes the decrypted row of a source, which the Elixir implementation or a newer release may have written.
///
/// # Errors
/// The reason that the source is unusable. It never contains a secret.
pub fn decode_stored(
    builder: &dyn BuildSource,
    name: &SourceName,
    json: &[u8],
) -> Result<SourceSpec, String> {
    let key = SourceKey { tenant: &name.tenant, name: &name.name }.encode();
    match stored_source::decode(&key, json) {
        Ok((_, spec)) => Ok(spec),
        Err(StoredSourceError::Spec(why)) => {
            // The builder may accept the spelling, or can at least name the invalid keys.
            let spec = serde_json::from_slice(json).ok();
            match spec.and_then(|spec| builder.read_stored(&name.tenant, spec)) {
                Some(read) => read.map_err(|errors| format!("{why}: {errors}")),
                None => Err(why),
            }
        }
        Err(error @ (StoredSourceError::Key | StoredSourceError::TooLarge(_))) => {
            Err(error.to_string())
        }
    }
}

/// The settings for storing API-managed sources.
#[derive(Clone)]
pub struct StoreSetup {
    pub builder: Arc<dyn BuildSource>,
    /// `source_store.max_sources`: creating a source beyond this limit fails.
    pub max_sources: usize,
}

/// The sources a node starts with.
#[derive(Clone)]
pub struct SourceSetup {
    pub configured: Arc<Sources>,
    /// `None` if there are no API-managed sources (`source_store.type: static`).
    pub store: Option<StoreSetup>,
}

impl From<Arc<Sources>> for SourceSetup {
    fn from(configured: Arc<Sources>) -> Self {
        Self { configured, store: None }
    }
}
