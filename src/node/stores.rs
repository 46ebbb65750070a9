//! Opens the node's object stores at boot, without sending any request. Stores whose conditional writes must be verified
//! are probed afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use ankusa_actors::backup::BackupSetup;
use ankusa_actors::claim_check::{ClaimStore, ClaimStores};
use ankusa_actors::model::intake::LogObject;
use ankusa_actors::ports::{Blob, BlobScope, BlobStores};

use crate::blob::local_fs::{LocalFs, LocalFsSpec};
use crate::blob::observed::Observed;
use crate::blob::probe::{Check, Verdict};
use crate::blob::transport::World;
use crate::config::{Config, Environment, NamedStore, ObjectStore, SECONDARY};

/// The objects that a recovery fetches concurrently.
const LOG_CONNECTIONS: u32 = 64;

/// The opened stores, by purpose and as a list without duplicates.
pub(crate) struct Opened {
    pub(crate) stores: BlobStores,
    pub(crate) backup: BackupSetup,
    pub(crate) claims: ClaimStores,
    /// The primary backup store again, if the intake log is in it.
    pub(crate) intake: Option<Arc<dyn Blob>>,
    /// The store of the segments again, if it is remote.
    pub(crate) read_ahead: Option<Arc<dyn Blob>>,
    pub(crate) distinct: Vec<Distinct>,
}

/// One object store, which may serve several purposes.
#[derive(Clone)]
pub(crate) struct Distinct {
    /// Its purposes, as `--store` names them: `segments, backup, claims`.
    pub(crate) names: String,
    /// A human-readable description of its location.
    pub(crate) shown: String,
    /// The prefix of the probe's key.
    pub(crate) prefix: String,
    /// Whether it is probed at boot.
    pub(crate) probes: bool,
    /// [`Config::fallback_advice`] for the primary backup store, and otherwise empty.
    pub(crate) fallback_advice: String,
    pub(crate) store: Arc<dyn Blob>,
}

/// Returns `advice` if the store ignores or rejects the condition of a create, and otherwise nothing.
pub(crate) fn if_unconditional<'a>(verdict: &Verdict, advice: &'a str) -> &'a str {
    let applies = match verdict {
        Verdict::Safe => false,
        Verdict::Unsafe { check, .. } => *check == Check::CreateAgain,
        Verdict::Unknown { error, .. } => error.lacks_conditional_writes(),
    };
    if applies { advice } else { "" }
}

/// Opens every store. Stores with the same endpoint share connections, and stores in the same bucket share a circuit
/// breaker.
///
/// # Errors
/// The dotted configuration key that is invalid, and the reason.
pub(crate) fn open(config: &Config, world: &World) -> Result<Opened, String> {
    let named = config.object_stores();
    let mut opener = Opener { config, folders: BTreeMap::new() };
    // A configured root for backups is never created, not even by the archive: it may be a volume that is not mounted.
    let backups = named.iter().filter(|of| of.scope == BlobScope::Backup && config.backup.enabled);
    // Nor does a node that only serves claims create theirs: a missing volume would make every claim a permanent 404.
    let served = named.iter().filter(|of| of.scope == BlobScope::Claims && !config.has_store());
    let roots = backups.chain(served).filter_map(|of| of.store.local_root(&config.local_root()));
    for root in roots.filter(|root| *root != config.local_root()) {
        opener.folders.insert(root.clone(), Arc::new(LocalFs::existing(&LocalFsSpec { root })));
    }
    let mut opened: Vec<(&NamedStore<'_>, Arc<dyn Blob>)> = Vec::new();
    for of in &named {
        opened.push((of, opener.one(of, world)?));
    }
    log_credentials(config, &named);
    let in_scope = |scope: BlobScope| {
        let found = opened.iter().filter(move |(of, _)| of.scope == scope);
        found.map(|(_, store)| Arc::clone(store))
    };
    let first = |scope: BlobScope| {
        in_scope(scope).next().ok_or_else(|| format!("there is no store of {}", scope.as_str()))
    };
    let stores = BlobStores {
        segments: first(BlobScope::Segments)?,
        backup: first(BlobScope::Backup)?,
        claims: in_scope(BlobScope::Claims).collect(),
    };
    let secondary = opened.iter().find(|(of, _)| of.name == SECONDARY);
    let mut backup = BackupSetup {
        primary: Arc::clone(&stores.backup),
        secondary: secondary.map(|(_, store)| Arc::clone(store)),
        settings: config.backup_settings(),
    };
    let claims = opened.iter().filter(|(of, _)| of.scope == BlobScope::Claims);
    let claims = claims.map(|(of, blob)| claim_store(config, of, blob)).collect();
    let claims = ClaimStores::new(claims, config.claim_check_settings(), &world.events);
    let primary = opened.iter().find(|(of, _)| of.scope == BlobScope::Backup);
    let intake = primary.filter(|_| config.bucket_log().is_some());
    // The back-fill and the final backup must not wait for a circuit breaker after an outage.
    if let Some((of, _)) =
        primary.filter(|_| config.accepts_without_log && config.intake_settings().is_some())
    {
        backup.primary = opener.without_breaker(of, world)?;
    }
    let intake = intake.map(|(of, _)| opener.for_log(of, world)).transpose()?;
    let segments = named.iter().find(|of| of.scope == BlobScope::Segments);
    let read_ahead = segments.and_then(|of| opener.for_read_ahead(of, world)).transpose()?;
    Ok(Opened { stores, backup, claims, intake, read_ahead, distinct: distinct(config, &opened) })
}

/// The connections for reading ahead, as a multiple of the store's pool.
pub(super) const READ_AHEAD_POOLS: u32 = 2;

struct Opener<'a> {
    config: &'a Config,
    folders: BTreeMap<PathBuf, Arc<dyn Blob>>,
}

impl Opener<'_> {
    /// Opens a store for the intake log. It has connections of its own, so that no upload delays an ack, and no circuit breaker,
    /// because the gate is one and closes sooner. Every create is one request, whose condition the boot tests.
    fn for_log(&mut self, of: &NamedStore<'_>, world: &World) -> Result<Arc<dyn Blob>, String> {
        let mut store = of.store.clone();
        if let Some(transport) = store.block.transport_mut() {
            transport.pool_size = transport.pool_size.max(LOG_CONNECTIONS);
            transport.multipart_threshold_bytes =
                transport.multipart_part_bytes.max(LogObject::MAX_BYTES as u64);
        }
        let world = World { pools: Arc::default(), ..world.clone() };
        self.without_breaker(&NamedStore { store: &store, ..of.clone() }, &world)
    }

    /// Opens a remote store for the downloads of searches and replays, so that they neither use the connections nor open the
    /// circuit breaker that claims, backups and the Compactor need. It repeats no request, so that the reader sees throttling.
    fn for_read_ahead(
        &mut self,
        of: &NamedStore<'_>,
        world: &World,
    ) -> Option<Result<Arc<dyn Blob>, String>> {
        let mut store = of.store.clone();
        let transport = store.block.transport_mut()?;
        transport.pool_size = transport.pool_size.saturating_mul(READ_AHEAD_POOLS);
        transport.retries = 0;
        let world = World { pools: Arc::default(), ..world.clone() };
        Some(self.without_breaker(&NamedStore { store: &store, ..of.clone() }, &world))
    }

    fn without_breaker(
        &mut self,
        of: &NamedStore<'_>,
        world: &World,
    ) -> Result<Arc<dyn Blob>, String> {
        let mut store = of.store.clone();
        if let Some(transport) = store.block.transport_mut() {
            transport.breaker_failures = 0;
        }
        let world = World { breakers: Arc::default(), ..world.clone() };
        self.one(&NamedStore { store: &store, ..of.clone() }, &world)
    }

    /// Opens one store. Stores in the same directory share one instance, and thus its synchronization of writes.
    fn one(&mut self, of: &NamedStore<'_>, world: &World) -> Result<Arc<dyn Blob>, String> {
        let (config, folders) = (self.config, &mut self.folders);
        let (otherwise, block) = (config.local_root(), of.store.block.as_str());
        let open = || {
            let opened = of.store.open(&otherwise, of.scope, world);
            opened.map_err(|error| format!("{}.{block}.{error}", of.key))
        };
        let store = match of.store.local_root(&otherwise) {
            None => super::rotating_store::wrap(open()?, config, of, world),
            Some(root) => match folders.get(&root) {
                Some(store) => Arc::clone(store),
                None => Arc::clone(folders.entry(root).or_insert(open()?)),
            },
        };
        Ok(Arc::new(Observed::new(of.scope, store, Arc::clone(&world.events))))
    }
}

fn claim_store(config: &Config, of: &NamedStore<'_>, blob: &Arc<dyn Blob>) -> ClaimStore {
    let root = of.store.local_root(&config.local_root());
    let mut store = ClaimStore::new(&of.name, Arc::clone(blob), root.is_some());
    // Every node has the default store, but only one that writes to it should get its directory.
    if let Some(root) = root.filter(|root| *root == config.local_root()) {
        store.is_created = Arc::new(move || root.try_exists().unwrap_or(true));
    }
    store
}

/// Logs the credential source of each configured remote store once, and the warnings about its environment.
fn log_credentials(config: &Config, named: &[NamedStore<'_>]) {
    let environment = Environment::of_the_process();
    let mut logged = BTreeSet::new();
    for of in named.iter().filter(|of| logged.insert(&of.key)) {
        let Some(report) = of.store.credentials(&environment.of_stores()) else { continue };
        let proxy = of.store.block.transport().and_then(|options| options.active_proxy());
        tracing::info!(
            key = of.key,
            store = of.store.shown(&config.local_root()),
            source = report.source,
            proxy = proxy.map(ToString::to_string),
            "object store credentials"
        );
    }
    for warning in config.store_warnings(&environment) {
        tracing::warn!("{warning}");
    }
}

fn distinct(config: &Config, opened: &[(&NamedStore<'_>, Arc<dyn Blob>)]) -> Vec<Distinct> {
    let mut distinct: Vec<(&ObjectStore, Distinct)> = Vec::new();
    // A node that only serves claims uses no other store.
    let used = opened.iter().filter(|(of, _)| config.has_store() || of.scope == BlobScope::Claims);
    for (of, store) in used {
        if let Some((_, known)) = distinct.iter_mut().find(|(spec, _)| spec.block == of.store.block)
        {
            known.names = format!("{}, {}", known.names, of.name);
            known.probes |= of.store.probes();
            continue;
        }
        let is_primary =
            config.backup.store.as_ref().unwrap_or(&config.storage.store).block == of.store.block;
        let found = Distinct {
            names: of.name.clone(),
            shown: of.store.shown(&config.local_root()),
            prefix: of.prefix.to_owned(),
            probes: of.store.probes(),
            fallback_advice: if is_primary { config.fallback_advice() } else { String::new() },
            store: Arc::clone(store),
        };
        distinct.push((of.store, found));
    }
    distinct.into_iter().map(|(_, distinct)| distinct).collect()
}
