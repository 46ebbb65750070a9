//! The inputs of a node: its adapters and settings.

use std::sync::Arc;
use std::time::Duration;

use crate::archive::ArchiveSetup;
use crate::audit::AuditConfig;
use crate::backup::{BackupSetup, RestoredFrom};
use crate::catch_up::CatchUpSetup;
use crate::claim_check::ClaimStores;
use crate::direct::DirectConfig;
use crate::dispatch::DispatchConfig;
use crate::dispatch::replies::MAX_WAITING;
use crate::edge::source_store::{SecretsSetup, SharedSetup};
use crate::edge::{IngestConfig, QuarantineConfig, RateLimitsConfig, RoutesSettings};
use crate::fleet::FleetSetup;
use crate::history::HistoryConfig;
use crate::intake::IntakeSetup;
use crate::lifecycle::LifecycleSink;
use crate::lifetimes::Lifetimes;
use crate::model::archive::Codecs;
use crate::model::retry::Retries;
use crate::model::value_version::ValueVersion;
use crate::monitor::HealthSettings;
use crate::ports::{Clock, Cpu, Engine, Entropy, Events, KeyClient};
use crate::presence::Presence;
use crate::purpose::{Access, Purpose};
use crate::queue::{BatcherConfig, DedupeConfig, TenantsConfig};
use crate::store::StoreConfig;
use crate::upkeep::DlqConfig;

/// The enabled roles. All roles share one database, so they run in one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// Ingests hooks.
    pub edge: bool,
    /// Delivers hooks.
    pub dispatch: bool,
    /// Archives hooks.
    pub storage: bool,
}

impl Roles {
    /// Returns the names of the enabled roles, in alphabetical order.
    pub fn names(self) -> Vec<&'static str> {
        let roles = [("dispatch", self.dispatch), ("edge", self.edge), ("storage", self.storage)];
        roles.into_iter().filter(|(_, runs)| *runs).map(|(name, _)| name).collect()
    }
}

/// The storage that holds a hook before it is acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// The local store.
    #[default]
    Disk,
    /// The local store and the intake log.
    Dual,
    /// The sinks. The roles `dispatch` and `storage` should be off.
    Direct(DirectConfig),
}

/// The node's adapters to the outside world.
#[derive(Clone)]
pub struct Ports {
    pub engine: Arc<dyn Engine>,
    pub clock: Arc<dyn Clock>,
    pub cpu: Arc<dyn Cpu>,
    pub entropy: Arc<dyn Entropy>,
    pub events: Arc<dyn Events>,
}

/// Settings that are fixed before the node starts.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The node's name in logs, metrics and responses.
    pub instance: String,
    pub roles: Roles,
    pub value_version: ValueVersion,
    pub ingest: IngestConfig,
    pub rate_limits: RateLimitsConfig,
    pub quarantine: QuarantineConfig,
    /// `None` if the route guard is off.
    pub routes: Option<RoutesSettings>,
    pub batcher: BatcherConfig,
    pub tenants: TenantsConfig,
    pub dedupe: DedupeConfig,
    pub store: StoreConfig,
    pub dispatch: DispatchConfig,
}

/// Optional parts of a node. Build it with `..NodeOptions::default()`: later releases add fields.
#[derive(Clone, Debug, Default)]
pub struct NodeOptions {
    /// Selects the actors that start. Set it with [`Self::for_purpose`].
    pub purpose: Purpose,
    pub mode: Mode,
    /// The node has the role `claim_check`.
    pub serves_claims: bool,
    /// Without it, the role `storage` records archive obligations but writes no segments.
    pub archive: Option<ArchiveSetup>,
    /// The codecs of the archive's segments.
    pub codecs: Codecs,
    /// `archive` again, with separate connections. With it, a search or a replay downloads more segments concurrently.
    pub read_ahead: Option<ArchiveSetup>,
    /// The object store in the data directory, if it exists although `archive` is a bucket. Only a move uses it.
    pub local_archive: Option<ArchiveSetup>,
    /// The last start had its archive in the data directory, and this one has a bucket.
    pub begins_archive_move: bool,
    pub audit: AuditConfig,
    /// Without it, backups are disabled.
    pub backup: Option<BackupSetup>,
    /// `backup.keep_days`.
    pub backup_keep_days: Option<u32>,
    /// The backup of a store that is passed to [`prepare_store`](crate::node::prepare_store).
    pub restored_from: Option<RestoredFrom>,
    /// With it, the node is in dual mode. The store must have been recovered from this log.
    pub intake: Option<IntakeSetup>,
    /// `intake.when_down: accept`. It needs `backup`.
    pub accepts_without_log: bool,
    /// Without it, the key `catch_up` of a source has no effect.
    pub catch_up: Option<CatchUpSetup>,
    /// Without them, no body is checked in.
    pub claims: Option<ClaimStores>,
    /// The enabled sinks of lifecycle events. Without the list, no event is recorded.
    pub lifecycle: Option<Vec<LifecycleSink>>,
    /// Without it, a source that fetches its public keys responds with 503.
    pub key_client: Option<Arc<dyn KeyClient>>,
    pub dlq: DlqConfig,
    /// See [`Retries::max_elapsed_is_default`].
    pub max_elapsed_is_default: bool,
    /// The cap on an HTTP sink's own timeout, in milliseconds. Without it, the cap is `dispatch.attempt_timeout_ms`.
    pub longest_attempt_ms: Option<u64>,
    /// The connections that the ingest port can have, if they are limited.
    pub max_connections: Option<usize>,
    /// Without it, and in direct mode, the node keeps no history and deletes any that its store has.
    pub history: Option<HistoryConfig>,
    /// Without it, API-managed sources are in the local store.
    pub shared_sources: Option<SharedSetup>,
    pub secrets: SecretsSetup,
    pub health: HealthSettings,
    /// The store is new, although the backup store or the data directory shows an earlier one.
    pub has_predecessor: bool,
    /// The places of the backups, as the status of a new store names them.
    pub backup_places: Vec<String>,
    /// The records with which the node keeps a second one from using its keys.
    pub presence: Vec<Presence>,
    /// `intake.peers`. It needs `backup`, with a signing key.
    pub fleet: Option<FleetSetup>,
    /// `intake.fleet`, with `intake.peers`. An offline command has no `fleet`, but applies the peers' erases too.
    pub fleet_name: Option<String>,
}

impl NodeOptions {
    /// Sets the purpose, and turns off the parts that it must not use.
    #[must_use]
    pub fn for_purpose(mut self, purpose: Purpose) -> Self {
        let rules = purpose.rules();
        self.backup.take_if(|_| rules.backups == Access::Unused);
        self.archive.take_if(|_| rules.archive == Access::Unused);
        if let (Some(archive), Access::Read) = (&mut self.archive, rules.archive) {
            // The Compactor runs, but writes no segment by itself.
            archive.config.interval_ms = 0;
        }
        Self { purpose, ..self }
    }

    /// The most requests that may wait for a reply. Each keeps its connection, so half of those are left to other requests.
    pub(crate) fn max_waiting_requests(&self) -> usize {
        self.max_connections.map_or(MAX_WAITING, |connections| MAX_WAITING.min(connections / 2))
    }

    /// Returns the lifetimes that apply until a reload changes them.
    pub(crate) fn lifetimes(&self, settings: &NodeSettings) -> Lifetimes {
        let archive = self.archive.as_ref().map(|archive| &archive.config);
        let history = self.history.unwrap_or_default();
        Lifetimes {
            retry: self.retries(settings),
            archive_days: archive.and_then(|archive| archive.retention_days),
            catalogue_days: archive.map_or(0, |archive| archive.catalogue_retention_days),
            quarantine_days: settings.quarantine.retention_days,
            dlq_days: self.dlq.retention_days,
            audit_days: self.audit.retention_days,
            history_days: history.retention_days,
            history_max_bytes: history.max_bytes,
            backup_count: self.backup.as_ref().map_or(0, |backup| backup.settings.keep),
            backup_days: self.backup_keep_days,
        }
    }

    /// Returns the retries of a sink that has none of its own.
    fn retries(&self, settings: &NodeSettings) -> Retries {
        let mut retries = Retries::from(settings.dispatch.retry);
        retries.max_elapsed_is_default = self.max_elapsed_is_default;
        retries
    }

    /// Returns the longest time of any attempt.
    pub(crate) fn longest_attempt(&self, settings: &NodeSettings) -> Duration {
        let attempt_timeout_ms = settings.dispatch.attempt_timeout_ms;
        Duration::from_millis(self.longest_attempt_ms.unwrap_or(0).max(attempt_timeout_ms))
    }

    /// Identifies the fleet in reports and metrics. Most fleets have the default name, and a ready node of one fleet must not
    /// silence the alerts of another, so the suffix depends on everything that peers share.
    pub(crate) fn fleet_id(&self) -> Option<String> {
        let name = &self.fleet.as_ref()?.fleet;
        let backups = &self.backup.as_ref()?.settings;
        let (parent, _) =
            backups.key_prefix.trim_end_matches('/').rsplit_once('/').unwrap_or_default();
        let place = self.health.places.backups.as_deref().unwrap_or_default();
        let hash = backups.signing_keys.sign(&format!("ankusa fleet id\n{place}\n{parent}"))?;
        Some(format!("{name}-{hash:.6}"))
    }
}

const CLAIM_CHECK_ROLE: &str = "claim_check";

/// The names of a node's roles, in alphabetical order.
#[derive(Clone, Debug)]
pub(crate) struct RoleNames(Vec<&'static str>);

impl RoleNames {
    pub(crate) fn of(settings: &NodeSettings, options: &NodeOptions) -> Self {
        let gateway = options.serves_claims.then_some(CLAIM_CHECK_ROLE);
        Self(gateway.into_iter().chain(settings.roles.names()).collect())
    }

    pub(crate) fn to_vec(&self) -> Vec<&'static str> {
        self.0.clone()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.contains(&name)
    }

    /// Whether the node opens a store. A claim gateway that runs alone does not.
    pub(crate) fn has_store(&self) -> bool {
        self.0 != [CLAIM_CHECK_ROLE]
    }
}
