//! The configuration: defaults, overridden by the file, overridden by the environment. It is fully validated before
//! anything is opened.
//!
//! `load` adds the defaults, merges the layers and checks each key against the schema. `sections` has each section's struct,
//! schema rows, checks and warnings; the `preflight` module adds the checks that build an adapter. Each error is one line that
//! names its dotted key, and each validation pass reports all of its errors together. `config/reference.yml` documents every key
//! for operators.

mod elixir;
mod error;
mod json_schema;
pub(crate) mod key;
mod load;
mod patch;
mod redact;
pub(crate) mod reloadable;
pub mod schema;
pub(crate) mod sections;
pub(crate) mod urls;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use ankusa_actors::audit::AuditConfig;
use ankusa_actors::dispatch::DispatchConfig;
use ankusa_actors::edge::{QuarantineConfig, RateLimitsConfig};
use ankusa_actors::health::HealthSettings;
use ankusa_actors::history::HistoryConfig;
use ankusa_actors::model::archive::Codecs;
use ankusa_actors::model::sink_spec::SinkSpec;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::ports::BlobScope;
use ankusa_actors::queue::{BatcherConfig, DedupeConfig, TenantsConfig};
use ankusa_actors::store::StoreConfig;

pub use crate::credentials::CredentialFiles;
pub(crate) use error::NAME;
pub use error::{ConfigError, ConfigErrors};
pub use json_schema::{config_schema, source_schema};
pub(crate) use load::TextOrigin;
pub(crate) use load::body::{
    DefinitionKind, References, SHOWN_ONLY, filter_of, json_object, stored_source, submitted_source,
};
pub(crate) use load::data_dir::{ORIGIN_FILE, SERVICE_DATA_DIR, file_identity, is_of_service};
pub use load::defaults::AddedDefaults;
pub(crate) use load::defaults::{PROVIDERS, ProviderTable, SourceDefaults};
pub(crate) use load::edit::{ConfigText, MergedKeys};
pub use load::environment::Environment;
pub use load::file::Text;
pub(crate) use load::file::{bounded, read, read_document};
pub(crate) use load::interpolate::is_variable;
pub(crate) use load::needs::Needs;
pub(crate) use load::placeholder::{add_causes, is_assignment};
pub(crate) use load::shape::number::per_second;
pub(crate) use load::written_text;
pub(crate) use patch::patched_source;
pub(crate) use redact::{KeptSecrets, keep_secrets, redacted_source};
pub use redact::{REDACTED, Secret, redacted};
pub use sections::admin::{AdminConfig, TokenConfig};
pub use sections::archive::ArchiveRetention;
pub use sections::backup::{BackupConfig, SigningKeyConfig};
pub use sections::claim_check::{
    ClaimAuthConfig, ClaimAuthMode, ClaimCheckConfig, ClaimTokenConfig,
};
pub use sections::control::ControlConfig;
pub use sections::egress::EgressSection;
pub use sections::health::HealthConfig;
pub use sections::http::{Http2Config, HttpConfig};
pub use sections::intake::{
    IntakeBucket, IntakeConfig, IntakeKafka, IntakePending, IntakeSasl, IntakeTls, IntakeType,
    WhenDown,
};
pub use sections::lifecycle::LifecycleConfig;
pub use sections::log::{LogConfig, LogFormat, LogLevel};
pub use sections::metrics::{MetricsConfig, MetricsDetail};
pub use sections::node::{NodeConfig, Role};
pub(crate) use sections::object_store::SECONDARY;
pub use sections::object_store::{Block, LocalConfig, NamedStore, ObjectStore};
pub use sections::pull::{PullConfig, PullTokenConfig};
pub use sections::queue::{CompactionStyle, QueueConfig, RocksdbConfig, WriteBuffersConfig};
pub use sections::routes::{IpRulesConfig, RoutesAdminConfig, RoutesConfig};
pub use sections::secrets::{SecretTexts, SecretsConfig};
pub use sections::shutdown::ShutdownConfig;
pub(crate) use sections::sinks::unknown_in_sink;
pub use sections::source_store::{SourceStoreConfig, SourceStoreTls, SourceStoreType};
pub use sections::storage::StorageConfig;
pub use sections::tls::{ClientAuth, TlsConfig};
pub use sections::tracing::TracingConfig;
pub use sections::wal::{WalConfig, WalType};

/// The path of the configuration in the container image.
pub const DEFAULT_PATH: &str = "/etc/ankusa/ankusa.yml";

/// The exit code for an invalid configuration: EX_CONFIG.
pub(crate) const EXIT_CONFIG: u8 = 78;

/// The complete configuration of a node. Its default is that of an empty file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    pub node: NodeConfig,
    pub log: LogConfig,
    pub http: HttpConfig,
    pub admin: AdminConfig,
    pub control: ControlConfig,
    pub metrics: MetricsConfig,
    pub tracing: TracingConfig,
    pub wal: WalConfig,
    pub health: HealthConfig,
    pub batcher: BatcherConfig,
    pub queue: QueueConfig,
    pub store: StoreConfig,
    pub tenants: TenantsConfig,
    pub dedupe: DedupeConfig,
    pub rate_limits: RateLimitsConfig,
    pub quarantine: QuarantineConfig,
    pub audit: AuditConfig,
    /// Without it, the node keeps no history, and deletes any that it finds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryConfig>,
    pub dispatch: DispatchConfig,
    /// Not a key: the file sets `dispatch.retry.max_elapsed_ms`, even if to its default.
    #[serde(skip)]
    pub retry_max_elapsed_is_set: bool,
    /// Not a key: the file or a variable sets `dispatch.attempt_timeout_ms`, even if to its default.
    #[serde(skip)]
    pub attempt_timeout_is_set: bool,
    /// Without it, the node has no pull port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull: Option<PullConfig>,
    pub egress: EgressSection,
    pub shutdown: ShutdownConfig,
    pub source_store: SourceStoreConfig,
    pub secrets: SecretsConfig,
    pub routes: RoutesConfig,
    /// Without it, there are no lifecycle events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifecycle: Option<LifecycleConfig>,
    pub storage: StorageConfig,
    /// Not a key: the codecs of the archive's segments, which only a program can set.
    #[serde(skip)]
    pub codecs: Codecs,
    pub archive: ArchiveRetention,
    pub intake: IntakeConfig,
    pub backup: BackupConfig,
    pub claim_check: ClaimCheckConfig,
    /// The definitions that sinks refer to, by name.
    pub destinations: BTreeMap<String, SinkSpec>,
    /// The sources, by id.
    pub sources: BTreeMap<String, SourceSpec>,
    /// Not a key: the ids of the sources that have no sink, although the file does not have `sinks: []` for them.
    #[serde(skip)]
    pub sources_lacking_sinks: BTreeSet<String>,
    /// Not a key: the references that were not expanded, because the command does not use their keys.
    #[serde(skip)]
    pub unexpanded: Vec<ConfigError>,
    /// Not a key: the credentials above that were read from files.
    #[serde(skip)]
    pub credential_files: CredentialFiles,
    /// Not a key.
    #[serde(skip)]
    pub added_defaults: AddedDefaults,
    /// Not a key.
    #[serde(skip)]
    pub text: Text,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            node: NodeConfig::default(),
            log: LogConfig::default(),
            http: HttpConfig::default(),
            admin: AdminConfig::default(),
            control: ControlConfig::default(),
            metrics: MetricsConfig::default(),
            tracing: TracingConfig::default(),
            wal: WalConfig::default(),
            health: HealthConfig::default(),
            batcher: BatcherConfig::default(),
            queue: QueueConfig::default(),
            store: StoreConfig::default(),
            tenants: TenantsConfig::default(),
            dedupe: DedupeConfig::default(),
            rate_limits: RateLimitsConfig::default(),
            quarantine: QuarantineConfig::default(),
            audit: AuditConfig::default(),
            history: Some(HistoryConfig::default()),
            dispatch: DispatchConfig::default(),
            retry_max_elapsed_is_set: false,
            attempt_timeout_is_set: false,
            pull: None,
            egress: EgressSection::default(),
            shutdown: ShutdownConfig::default(),
            source_store: SourceStoreConfig::default(),
            secrets: SecretsConfig::default(),
            routes: RoutesConfig::default(),
            lifecycle: None,
            storage: StorageConfig::default(),
            codecs: Codecs::default(),
            archive: ArchiveRetention::default(),
            intake: IntakeConfig::default(),
            backup: BackupConfig::default(),
            claim_check: ClaimCheckConfig::default(),
            destinations: BTreeMap::new(),
            sources: BTreeMap::new(),
            sources_lacking_sinks: BTreeSet::new(),
            unexpanded: Vec::new(),
            credential_files: CredentialFiles::default(),
            added_defaults: AddedDefaults::default(),
            text: Text::default(),
        }
    }
}

impl Config {
    /// Returns the keys and their values. Sources and object stores are not redacted.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        // Every map in a config has string keys, so it always serializes to JSON.
        serde_json::to_value(self).unwrap_or_default()
    }

    pub(crate) fn health_settings(&self) -> HealthSettings {
        let mut settings = HealthSettings::default();
        settings.late_after = Duration::from_millis(self.health.late_after_ms);
        settings.critical_from = self.health.critical_from;

        let stores = self.object_stores();
        let place_of = |scope| stores.iter().find(|named| named.scope == scope)?.store.place();
        let places = &mut settings.places;
        places.archive = place_of(BlobScope::Segments);
        places.backups = place_of(BlobScope::Backup);
        places.claims = place_of(BlobScope::Claims);
        // An intake log in a bucket is in the backup store.
        places.log = if self.bucket_log().is_some() { places.backups.clone() } else { None };
        settings
    }

    /// Returns this instance's directory, which contains the store and, by default, the control socket.
    pub(crate) fn instance_dir(&self) -> PathBuf {
        self.node.data_dir.join(&self.node.instance)
    }

    /// Returns the path of the control socket.
    pub fn control_socket(&self) -> PathBuf {
        let in_instance_dir = || self.instance_dir().join("control.sock");
        self.control.socket.clone().unwrap_or_else(in_instance_dir)
    }

    pub fn has_role(&self, role: Role) -> bool {
        self.node.roles.contains(&role)
    }

    /// Whether the node opens a store. A claim gateway that runs alone does not.
    pub fn has_store(&self) -> bool {
        self.node.roles.iter().any(|role| *role != Role::ClaimCheck)
    }
}
