//! Opens the node's object stores at boot, without sending any request. Stores whose conditional writes must be verified
//! are probed afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use ankusa_actors::backup::BackupSetup;
use ankusa_actors::claim_check::{ClaimStore, ClaimStores};
use ankusa_actors::model::intake::LogObject;
use ankusa_actors::ports::{Blob, BlobScope, BlobStores};

use super::SetupError;
use crate::blob::local_fs::{LocalFs, LocalFsSpec};
use crate::blob::observed::Observed;
use crate::blob::probe::{Check, Verdict};
use crate::blob::transport::World;
use crate::config::{Config, Environment, NamedStore, ObjectStore, SECONDARY};

/// The objects that a recovery fetches concurrently.
const LOG_CONNECTIONS: u32 = 64;

/// The opened stores, by purpose and as a list without duplicates.
pub(crate) struct OpenedStores {
    pub(crate) stores: BlobStores,
    pub(crate) backup: BackupSetup,
    pub(crate) claims: ClaimStores,
    /// The primary backup store again, if the intake log is in it.
    pub(crate) intake: Option<Arc<dyn Blob>>,
    /// The store of the segments again, if it is remote.
    pub(crate) read_ahead: Option<Arc<dyn Blob>>,
    pub(crate) distinct: Vec<DistinctStore>,
}

/// One object store, which may serve several purposes.
#[derive(Clone)]
pub(crate) struct DistinctStore {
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

/// Whether the store ignores or rejects the condition of a create.
pub(crate) fn is_unconditional(verdict: &Verdict) -> bool {
    match verdict {
        Verdict::Safe => false,
        Verdict::Unsafe { check, .. } => *check == Check::CreateAgain,
        Verdict::Unknown { error, .. } => error.lacks_conditional_writes(),
    }
}

/// Returns `advice` if the store [has no conditional writes](is_unconditional), and otherwise nothing.
pub(crate) fn if_unconditional<'a>(verdict: &Verdict, advice: &'a str) -> &'a str {
    if is_unconditional(verdict) { advice } else { "" }
}

/// Opens every store. Stores with the same endpoint share connections, and stores in the same bucket share a circuit
/// breaker.
///
/// # Errors
/// The dotted configuration key that is invalid, and the reason.
pub(crate) fn open(config: &Config, world: &World) -> Result<OpenedStores, SetupError> {
    let configured = config.object_stores();
    let mut opener = StoreOpener::new(config, &configured);
    let mut opened = Vec::new();
    for named in &configured {
        opened.push(OpenStore { named, blob: opener.open(named, world)? });
    }
    log_credentials(config, &configured);

    // Group the stores by purpose.
    let in_scope = |scope: BlobScope| opened.iter().filter(move |store| store.named.scope == scope);
    let first = |scope: BlobScope| in_scope(scope).next().ok_or(SetupError::NoObjectStore(scope));
    let segments = first(BlobScope::Segments)?;
    let primary = first(BlobScope::Backup)?;
    let secondary = opened.iter().find(|store| store.named.name == SECONDARY);
    let stores = BlobStores {
        segments: Arc::clone(&segments.blob),
        backup: Arc::clone(&primary.blob),
        claims: in_scope(BlobScope::Claims).map(|store| Arc::clone(&store.blob)).collect(),
    };
    let mut backup = BackupSetup {
        primary: Arc::clone(&primary.blob),
        secondary: secondary.map(|store| Arc::clone(&store.blob)),
        settings: config.backup_settings(),
    };
    let claims = in_scope(BlobScope::Claims).map(|store| claim_store(config, store)).collect();
    let claims = ClaimStores::new(claims, config.claim_check_settings(), &world.events);

    // The back-fill and the final backup must not wait for a circuit breaker after an outage.
    if config.intake.accepts_without_log() && config.intake_settings().is_some() {
        backup.primary = opener.without_breaker(primary.named, world)?;
    }

    // Two purposes open their store again, with connections of their own.
    let intake = match config.bucket_log() {
        Some(_) => Some(opener.for_log(primary.named, world)?),
        None => None,
    };
    let read_ahead = opener.for_read_ahead(segments.named, world)?;

    Ok(OpenedStores {
        stores,
        backup,
        claims,
        intake,
        read_ahead,
        distinct: distinct(config, &opened),
    })
}

/// A configured store, and its adapter.
struct OpenStore<'a> {
    named: &'a NamedStore<'a>,
    blob: Arc<dyn Blob>,
}

/// The connections for reading ahead, as a multiple of the store's pool.
pub(super) const READ_AHEAD_POOLS: u32 = 2;

struct StoreOpener<'a> {
    config: &'a Config,
    /// The adapters of the local stores, by their root.
    directories: BTreeMap<PathBuf, Arc<dyn Blob>>,
}

impl<'a> StoreOpener<'a> {
    /// Begins with the local stores whose configured root must never be created.
    fn new(config: &'a Config, configured: &[NamedStore<'_>]) -> Self {
        let mut directories: BTreeMap<PathBuf, Arc<dyn Blob>> = BTreeMap::new();
        for named in configured {
            let must_exist = match named.scope {
                // It may be a volume that is not mounted. Not even the archive creates it.
                BlobScope::Backup => config.backup.enabled,
                // On a node that only serves claims, a missing volume would make every claim a permanent 404.
                BlobScope::Claims => !config.has_store(),
                BlobScope::Segments => false,
            };
            if must_exist
                && let Some(root) = named.store.local_root(&config.local_root())
                && root != config.local_root()
            {
                directories
                    .insert(root.clone(), Arc::new(LocalFs::existing(&LocalFsSpec { root })));
            }
        }
        Self { config, directories }
    }

    /// Opens a store for the intake log. It has connections of its own, so that no upload delays an ack, and no circuit breaker,
    /// because the gate is one and closes sooner. Every create is one request, whose condition the boot tests.
    fn for_log(
        &mut self,
        named: &NamedStore<'_>,
        world: &World,
    ) -> Result<Arc<dyn Blob>, SetupError> {
        let mut store = named.store.clone();
        if let Some(transport) = store.block.transport_mut() {
            transport.pool_size = transport.pool_size.max(LOG_CONNECTIONS);
            transport.multipart_threshold_bytes =
                transport.multipart_part_bytes.max(LogObject::MAX_BYTES as u64);
        }
        let world = World { pools: Arc::default(), ..world.clone() };
        self.without_breaker(&NamedStore { store: &store, ..named.clone() }, &world)
    }

    /// Opens a remote store for the downloads of searches and replays, so that they neither use the connections nor open the
    /// circuit breaker that claims, backups and the Compactor need. It repeats no request, so that the reader sees throttling.
    /// Returns `None` for a local store.
    fn for_read_ahead(
        &mut self,
        named: &NamedStore<'_>,
        world: &World,
    ) -> Result<Option<Arc<dyn Blob>>, SetupError> {
        let mut store = named.store.clone();
        let Some(transport) = store.block.transport_mut() else { return Ok(None) };
        transport.pool_size = transport.pool_size.saturating_mul(READ_AHEAD_POOLS);
        transport.retries = 0;
        let world = World { pools: Arc::default(), ..world.clone() };
        self.without_breaker(&NamedStore { store: &store, ..named.clone() }, &world).map(Some)
    }

    fn without_breaker(
        &mut self,
        named: &NamedStore<'_>,
        world: &World,
    ) -> Result<Arc<dyn Blob>, SetupError> {
        let mut store = named.store.clone();
        if let Some(transport) = store.block.transport_mut() {
            transport.breaker_failures = 0;
        }
        let world = World { breakers: Arc::default(), ..world.clone() };
        self.open(&NamedStore { store: &store, ..named.clone() }, &world)
    }

    /// Opens one store. Stores in the same directory share one instance, and thus its synchronization of writes.
    fn open(&mut self, named: &NamedStore<'_>, world: &World) -> Result<Arc<dyn Blob>, SetupError> {
        let default_root = self.config.local_root();
        let new_adapter = || {
            let opened = named.store.open(&default_root, named.scope, world);
            let key = format!("{}.{}", named.key, named.store.block.as_str());
            opened.map_err(|source| SetupError::ObjectStore { key, source })
        };

        let store = match named.store.local_root(&default_root) {
            None => super::rotating_store::wrap(new_adapter()?, self.config, named, world),
            Some(root) => match self.directories.get(&root) {
                Some(store) => Arc::clone(store),
                None => Arc::clone(self.directories.entry(root).or_insert(new_adapter()?)),
            },
        };
        Ok(Arc::new(Observed::new(named.scope, store, Arc::clone(&world.events))))
    }
}

fn claim_store(config: &Config, OpenStore { named, blob }: &OpenStore<'_>) -> ClaimStore {
    let root = named.store.local_root(&config.local_root());
    let mut store = ClaimStore::new(&named.name, Arc::clone(blob), root.is_some());

    // Every node has the default store, but only one that writes to it should get its directory.
    if let Some(root) = root
        && root == config.local_root()
    {
        store.is_created = Arc::new(move || root.try_exists().unwrap_or(true));
    }
    store
}

/// Logs the credential source of each configured remote store once, and the warnings about its environment.
fn log_credentials(config: &Config, configured: &[NamedStore<'_>]) {
    let environment = Environment::of_the_process();
    let mut logged = BTreeSet::new();
    for named in configured {
        if !logged.insert(&named.key) {
            continue;
        }
        let Some(report) = named.store.credentials(&environment.of_stores()) else { continue };
        let proxy = named.store.block.transport().and_then(|options| options.active_proxy());
        tracing::info!(
            key = named.key,
            store = named.store.shown(&config.local_root()),
            source = report.source,
            proxy = proxy.map(ToString::to_string),
            "object store credentials"
        );
    }

    for warning in config.store_warnings(&environment) {
        tracing::warn!("{warning}");
    }
}

/// Merges the stores that have the same configuration.
fn distinct(config: &Config, opened: &[OpenStore<'_>]) -> Vec<DistinctStore> {
    let primary_backup = config.backup.store.as_ref().unwrap_or(&config.storage.store);
    let mut distinct: Vec<(&ObjectStore, DistinctStore)> = Vec::new();

    for OpenStore { named, blob } in opened {
        // A node that only serves claims uses no other store.
        if !config.has_store() && named.scope != BlobScope::Claims {
            continue;
        }

        let same = distinct.iter_mut().find(|(spec, _)| spec.block == named.store.block);
        if let Some((_, known)) = same {
            known.names = format!("{}, {}", known.names, named.name);
            known.probes |= named.store.probes();
            continue;
        }

        let is_primary = primary_backup.block == named.store.block;
        let found = DistinctStore {
            names: named.name.clone(),
            shown: named.store.shown(&config.local_root()),
            prefix: named.prefix.to_owned(),
            probes: named.store.probes(),
            fallback_advice: if is_primary { config.fallback_advice() } else { String::new() },
            store: Arc::clone(blob),
        };
        distinct.push((named.store, found));
    }
    distinct.into_iter().map(|(_, distinct)| distinct).collect()
}
