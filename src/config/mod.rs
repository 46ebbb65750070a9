//! The configuration: defaults, overridden by the file, overridden by the environment. It is fully validated before
//! anything is opened.
//!
//! Each section is a plain struct with its defaults, defined next to the code that it configures. This module composes
//! them and checks each key; the `preflight` module checks the rest. Each error is one line that names its dotted key, and
//! each validation pass reports all of its errors together. `config/reference.yml` documents every key for operators.

pub(crate) mod admin_token;
pub(crate) mod archive;
pub(crate) mod backup;
mod body;
mod broker_warnings;
mod claim_check;
mod credential_files;
pub(crate) mod direct;
mod egress;
mod environment;
mod error;
mod file;
mod ineffective;
mod ingest_warnings;
pub(crate) mod intake;
mod interpolate;
mod json_schema;
pub(crate) mod key;
mod lifecycle;
mod listeners;
mod locate;
mod metrics;
mod node;
mod object_stores;
mod placeholder;
mod provider_warnings;
mod redact;
mod routes;
pub mod schema;
mod secrets;
mod shape;
mod shared_secrets;
mod sources;
mod storage;
mod store_environment;
pub(crate) mod tracing;
mod unredact;
mod yaml;

use std::collections::BTreeMap;
use std::path::PathBuf;

use figment::error::Kind as FigmentKind;
use figment::providers::Serialized;
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};
use serde::{Deserialize, Serialize};

use ankusa_actors::audit::AuditConfig;
use ankusa_actors::dispatch::DispatchConfig;
use ankusa_actors::edge::{QuarantineConfig, RateLimitsConfig};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::queue::{BatcherConfig, DedupeConfig, TenantsConfig};
use ankusa_actors::store::StoreConfig;

pub use crate::credentials::CredentialFiles;
pub use archive::ArchiveRetention;
pub use backup::{BackupConfig, SigningKeyConfig};
pub(crate) use body::{Part, json_object, stored_source, submitted_source};
pub use claim_check::{ClaimAuthConfig, ClaimAuthMode, ClaimCheckConfig, ClaimTokenConfig};
pub use direct::HealthConfig;
pub use egress::EgressSection;
pub use environment::Environment;
use error::Findings;
pub use error::{ConfigError, ConfigErrors};
pub(crate) use file::{read, read_document};
pub(crate) use ineffective::SourceContext;
pub use intake::{IntakeConfig, IntakeKafka, IntakePending, IntakeSasl, IntakeTls, IntakeType};
pub use json_schema::{config_schema, source_schema};
pub use lifecycle::LifecycleConfig;
pub use listeners::{
    AdminConfig, ClientAuth, Http2Config, HttpConfig, Secret, TlsConfig, TokenConfig,
};
pub use metrics::{MetricsConfig, MetricsDetail};
pub use node::{ControlConfig, LogConfig, LogFormat, LogLevel, NodeConfig, Role, ShutdownConfig};
pub(crate) use object_stores::SECONDARY;
pub use object_stores::{Block, LocalConfig, NamedStore, ObjectStore, StorageConfig};
pub(crate) use redact::redacted_source;
pub use redact::{REDACTED, redacted};
pub use routes::{IpRulesConfig, RoutesAdminConfig, RoutesConfig};
pub use secrets::{SecretTexts, SecretsConfig};
use shape::{Origin, Shaper};
pub use sources::{SourceStoreConfig, SourceStoreTls, SourceStoreType};
pub use storage::{
    CompactionStyle, QueueConfig, RocksdbConfig, WalConfig, WalType, WriteBuffersConfig,
};
pub use tracing::TracingConfig;
pub(crate) use unredact::keep_secrets;

/// The path of the configuration in the container image.
pub const DEFAULT_PATH: &str = "/etc/ankusa/ankusa.yml";

/// The exit code for an invalid configuration: EX_CONFIG.
pub const EXIT_CONFIG: u8 = 78;

/// The names of the layers that are not environment variables.
const DEFAULTS: &str = "defaults";
const FILE: &str = "file";

/// The complete configuration of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    pub dispatch: DispatchConfig,
    pub egress: EgressSection,
    pub shutdown: ShutdownConfig,
    pub source_store: SourceStoreConfig,
    pub secrets: SecretsConfig,
    pub routes: RoutesConfig,
    /// Without it, there are no lifecycle events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifecycle: Option<LifecycleConfig>,
    pub storage: StorageConfig,
    pub archive: ArchiveRetention,
    pub intake: IntakeConfig,
    pub backup: BackupConfig,
    pub claim_check: ClaimCheckConfig,
    /// The sources, by id.
    pub sources: BTreeMap<String, SourceSpec>,
    /// Not a key: the credentials above that were read from files.
    #[serde(skip)]
    pub credential_files: CredentialFiles,
}

impl Config {
    /// Merges the layers and checks each key against the schema. Also returns the warnings about how the file and the
    /// environment are written. [`Self::parse`] also runs the remaining checks.
    pub(crate) fn parse_keys(
        text: &str,
        name: &str,
        environment: &Environment,
    ) -> Result<(Self, Vec<String>), ConfigErrors> {
        let mut file = yaml::parse(text, "").map_err(|text| ConfigError::at(name, text))?;
        let references = interpolate::interpolate(&mut file, environment)?;
        claim_check::nest_roots(&mut file);
        intake::rename_tls_flag(&mut file);
        let mut findings = Findings::default();
        let mut config = Self::layered(file, environment, &mut findings)?;
        environment.warn_about_ignored(text, config.storage.store.block.as_str(), &mut findings);
        admin_token::apply(&mut config, text, environment, &mut findings)?;
        for (id, source) in &mut config.sources {
            shared_secrets::add_trimmed(&key::child("sources", id), source, &mut findings);
        }
        if let Some(lifecycle) = &mut config.lifecycle {
            lifecycle.add_trimmed_secrets(&mut findings);
        }
        config.credential_files = credential_files::select(&mut config, &references, environment);
        Ok((config, findings.warnings))
    }

    fn layered(
        file: Dict,
        environment: &Environment,
        findings: &mut Findings,
    ) -> Result<Self, ConfigErrors> {
        let mut given = Figment::from(Layer(file));
        for variable in environment.overrides() {
            match variable {
                Ok(variable) => given = given.merge(variable),
                Err(text) => findings.errors.push(ConfigError::at("environment", text)),
            }
        }
        // A node that has no `storage` or `archive` section must not start to fill its own disk with segments.
        let names_roles = given.contains("node.roles");
        let archives = !names_roles && ["storage", "archive"].iter().any(|key| given.contains(key));
        for block in ["s3", "gcs", "azure", "oci"] {
            let key = key::child("storage", block);
            if given.contains(&key) && !given.contains("storage.type") {
                findings.warn(
                    &key,
                    format!("has no effect unless storage.type is {block}; the default is local"),
                );
            }
        }
        let has_store_type = given.contains("source_store.type");
        let limits_bodies = given.contains("http.max_body_bytes");
        let figment = Figment::from(Defaults).merge(given);
        let merged = figment.find_value("").map_err(|error| at_path(&error, None))?;
        let mut shaped =
            Shaper { origin: Origin::Boot, figment: &figment, findings }.tree(merged, "");
        findings.check()?;
        ConfigErrors::none_of(object_stores::select(&mut shaped))?;
        let environment = environment.of_stores();
        ConfigErrors::none_of(store_environment::complete(&mut shaped, &environment))?;
        let mut config =
            Self::deserialize(&shaped).map_err(|error| at_path(&error, Some(&shaped)))?;
        if config.source_store.url.is_some() && !has_store_type {
            config.source_store.kind = SourceStoreType::Redis;
        }
        config.http.max_body_bytes_is_set = limits_bodies;
        config.node.roles.extend(archives.then_some(Role::Storage));
        direct::drop_queue_roles(&mut config, names_roles, findings);
        Ok(config)
    }

    /// Returns this instance's directory, which contains the store and, by default, the control socket.
    pub fn instance_dir(&self) -> PathBuf {
        self.node.data_dir.join(&self.node.instance)
    }

    /// Returns the path of the control socket.
    pub fn control_socket(&self) -> PathBuf {
        let beside_the_store = || self.instance_dir().join("control.sock");
        self.control.socket.clone().unwrap_or_else(beside_the_store)
    }

    pub fn has_role(&self, role: Role) -> bool {
        self.node.roles.contains(&role)
    }

    /// Whether the node opens a store. A claim gateway that runs alone does not.
    pub fn has_store(&self) -> bool {
        self.node.roles.iter().any(|role| *role != Role::ClaimCheck)
    }

    /// Returns warnings to log at boot about settings that are valid but possibly unintended.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = backup::warnings(self);
        warnings.extend(ingest_warnings::warnings(self));
        warnings.extend(intake::warnings(self));
        if !self.has_role(Role::Storage) && self.archive.retention_days.is_some() {
            warnings.push(
                "archive.retention_days has no effect: node.roles does not include storage"
                    .to_owned(),
            );
        }
        let is_static = self.source_store.kind == SourceStoreType::Static;
        if self.has_role(Role::Edge) && self.sources.is_empty() && is_static {
            warnings.push(
                "sources is empty: every hook is rejected with 404 unknown_source".to_owned(),
            );
        }
        warnings.extend(ineffective::warnings(self));
        warnings.extend(direct::warnings(self));
        warnings.extend(lifecycle::warnings(self));
        warnings.extend(tracing::warning(self));
        warnings.extend(claim_check::warnings(self));
        let context = SourceContext::of(self);
        for (id, source) in &self.sources {
            warnings.extend(context.warnings(&key::child("sources", id), source));
        }
        let without_dedupe: Vec<&str> = self
            .sources
            .iter()
            .filter(|(_, source)| source.dedupe.is_none())
            .map(|(id, _)| id.as_str())
            .collect();
        if self.has_role(Role::Edge) && self.wal.kind != WalType::None && !without_dedupe.is_empty()
        {
            warnings.push(format!(
                "sources without dedupe: {}: a provider's retry after a lost response is stored as a duplicate hook",
                without_dedupe.join(", ")
            ));
        }
        if self.control.allow_crash {
            warnings.push(
                "control.allow_crash is on: `ankusa ctl crash` can panic this node".to_owned(),
            );
        }
        warnings
    }
}

/// Converts a serde error that the schema did not catch into an error at its dotted key.
fn at_path(error: &figment::Error, root: Option<&Value>) -> ConfigError {
    let mut key = String::new();
    let mut place = root;
    for name in &error.path {
        place = match place {
            Some(Value::Array(_, values)) => {
                let at = name.parse().unwrap_or(usize::MAX);
                key = key::element(&key, at);
                values.get(at)
            }
            Some(Value::Dict(_, dict)) => {
                key = key::child(&key, name);
                dict.get(name)
            }
            _leaf => None,
        };
    }
    if let FigmentKind::MissingField(name) = &error.kind {
        ConfigError::at(key::child(&key, name), "is required")
    } else if let FigmentKind::UnknownField(name, known) = &error.kind {
        let text = format!("unknown key; expected one of: {}", known.join(", "));
        ConfigError::at(key::child(&key, name), text)
    } else {
        ConfigError::at(key, error.kind.to_string())
    }
}

/// The bottom layer, which the file and the environment override.
struct Defaults;

impl Provider for Defaults {
    fn metadata(&self) -> Metadata {
        Metadata::named(DEFAULTS)
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Serialized::defaults(Config::default()).data()
    }
}

/// The file's layer.
struct Layer(Dict);

impl Provider for Layer {
    fn metadata(&self) -> Metadata {
        Metadata::named(FILE)
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.0.clone()))
    }
}
