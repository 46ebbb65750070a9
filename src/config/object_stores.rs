//! The object store sections, which share one schema: `storage`, `backup.store`, `backup.secondary`,
//! `claim_check.store` and `claim_check.stores`.
//!
//! A store consists of a `type` and the block of that type. Blocks of other types are validated against the schema and
//! then dropped, so one file can contain several.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ankusa_actors::archive::ArchiveConfig;
use ankusa_actors::ports::{Blob, BlobScope};
use figment::value::{Dict, Value};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use url::Url;

use super::Config;
use super::error::ConfigError;
use super::key::{child, element};
use super::redact::redacted_endpoint;
use super::store_environment::of_azure;
use crate::blob::azure::{self, AzureSpec};
use crate::blob::environment::Environment;
use crate::blob::gcs::{self, GcsSpec};
use crate::blob::local_fs::{self, LocalFsSpec};
use crate::blob::oci::{self, OciSpec};
use crate::blob::options::TransportOptions;
use crate::blob::s3::{self, S3Spec};
use crate::blob::spec_error::BlobSpecError;
use crate::blob::transport::World;

/// The name of `backup.secondary` among the stores.
pub(crate) const SECONDARY: &str = "secondary backup";

/// Section `storage`: the object store for segments, and for backups and claims that have no store of their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageConfig {
    /// The key prefix of segments and backups, but never of claims: empty, or components that each end with `/`.
    pub key_prefix: String,
    /// These five are described at [`ArchiveConfig`].
    pub roll_bytes: u64,
    pub roll_ms: u64,
    pub interval_ms: u64,
    pub max_segments_per_tick: u32,
    pub catalogue_retention_days: u32,
    #[serde(flatten)]
    pub store: ObjectStore,
}

impl Default for StorageConfig {
    fn default() -> Self {
        let archive = ArchiveConfig::default();
        Self {
            key_prefix: archive.key_prefix,
            roll_bytes: archive.roll_bytes,
            roll_ms: archive.roll_ms,
            interval_ms: archive.interval_ms,
            max_segments_per_tick: archive.max_segments_per_tick,
            catalogue_retention_days: archive.catalogue_retention_days,
            store: ObjectStore::default(),
        }
    }
}

/// The configuration of one object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectStore {
    /// Whether the store is probed at boot. `None` probes only an S3-compatible endpoint that is not AWS.
    pub probe: Option<bool>,
    pub block: Block,
}

/// The settings that are specific to a store's type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Block {
    Local(LocalConfig),
    S3(Box<S3Spec>),
    Gcs(Box<GcsSpec>),
    Azure(Box<AzureSpec>),
    Oci(Box<OciSpec>),
}

/// Block `local`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalConfig {
    /// The directory of the objects, an absolute path; `None` for `<data_dir>/<instance>/segments`.
    pub root: Option<PathBuf>,
}

impl Default for Block {
    fn default() -> Self {
        Self::Local(LocalConfig::default())
    }
}

impl Block {
    /// Returns the value of `type`, which is also the name of the block.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Local(_) => "local",
            Self::S3(_) => "s3",
            Self::Gcs(_) => "gcs",
            Self::Azure(_) => "azure",
            Self::Oci(_) => "oci",
        }
    }

    /// Returns the HTTP transport options, or `None` for a local store.
    pub const fn transport(&self) -> Option<&TransportOptions> {
        match self {
            Self::Local(_) => None,
            Self::S3(spec) => Some(&spec.transport),
            Self::Gcs(spec) => Some(&spec.transport),
            Self::Azure(spec) => Some(&spec.transport),
            Self::Oci(spec) => Some(&spec.transport),
        }
    }
}

impl ObjectStore {
    /// Returns whether the store is probed at boot.
    pub fn probes(&self) -> bool {
        self.probe.unwrap_or(match &self.block {
            Block::S3(spec) => spec.endpoint.as_deref().is_some_and(|endpoint| !is_aws(endpoint)),
            Block::Local(_) | Block::Gcs(_) | Block::Azure(_) | Block::Oci(_) => false,
        })
    }

    /// Returns the directory of a local store, which defaults to `otherwise`, or `None` for a remote store.
    pub fn local_root(&self, otherwise: &Path) -> Option<PathBuf> {
        match &self.block {
            Block::Local(local) => Some(local.root.clone().unwrap_or_else(|| otherwise.to_owned())),
            Block::S3(_) | Block::Gcs(_) | Block::Azure(_) | Block::Oci(_) => None,
        }
    }

    /// Builds the store's adapter without sending a request. A local store without a `root` uses `otherwise`.
    ///
    /// # Errors
    /// The first configuration error in the block, with a key relative to the block.
    pub fn open(
        &self,
        otherwise: &Path,
        scope: BlobScope,
        world: &World,
    ) -> Result<Arc<dyn Blob>, BlobSpecError> {
        self.open_in(otherwise, scope, world, &Environment::of_process())
    }

    /// Like [`Self::open`], with the given environment variables.
    pub(crate) fn open_in(
        &self,
        otherwise: &Path,
        scope: BlobScope,
        world: &World,
        environment: &Environment,
    ) -> Result<Arc<dyn Blob>, BlobSpecError> {
        match &self.block {
            Block::Local(local) => {
                let root = local.root.clone().unwrap_or_else(|| otherwise.to_owned());
                local_fs::open(&LocalFsSpec { root }, scope, world)
            }
            Block::S3(spec) => s3::open_in(spec, scope, world, environment),
            Block::Gcs(spec) => gcs::open_in(spec, scope, world, environment),
            Block::Azure(spec) => azure::open_in(spec, scope, world, &of_azure(environment)),
            Block::Oci(spec) => oci::open(spec, scope, world),
        }
    }

    /// Describes the store for display, without secrets.
    pub fn shown(&self, otherwise: &Path) -> String {
        let at = |endpoint: Option<&str>| {
            endpoint
                .map(|endpoint| format!(" at {}", redacted_endpoint(endpoint)))
                .unwrap_or_default()
        };
        match &self.block {
            Block::Local(local) => {
                format!("local {}", local.root.as_deref().unwrap_or(otherwise).display())
            }
            Block::S3(spec) => format!("s3 {}{}", spec.bucket, at(spec.endpoint.as_deref())),
            Block::Gcs(spec) => format!("gcs {}{}", spec.bucket, at(Some(&spec.endpoint))),
            Block::Azure(spec) => {
                let name = format!("azure {}/{}", spec.account_name, spec.container);
                format!("{name}{}", at(spec.endpoint.as_deref()))
            }
            Block::Oci(spec) => {
                let name = format!("oci {}/{}", spec.namespace, spec.bucket);
                format!("{name}{}", at(spec.endpoint.as_deref()))
            }
        }
    }
}

fn is_aws(endpoint: &str) -> bool {
    Url::parse(endpoint).is_ok_and(|url| s3::is_aws_endpoint(&url))
}

impl Serialize for ObjectStore {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let name = self.block.as_str();
        let mut map = serializer.serialize_map(Some(3))?;
        map.serialize_entry("type", name)?;
        map.serialize_entry("probe", &self.probe)?;
        match &self.block {
            Block::Local(block) => map.serialize_entry(name, block)?,
            Block::S3(block) => map.serialize_entry(name, block)?,
            Block::Gcs(block) => map.serialize_entry(name, block)?,
            Block::Azure(block) => map.serialize_entry(name, block)?,
            Block::Oci(block) => map.serialize_entry(name, block)?,
        }
        map.end()
    }
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Type {
    Local,
    S3,
    Gcs,
    Azure,
    Oci,
}

/// A store as written in the file, with the blocks of all types.
#[derive(Debug, Deserialize)]
struct Written {
    #[serde(rename = "type")]
    kind: Type,
    #[serde(default)]
    probe: Option<bool>,
    #[serde(default)]
    local: LocalConfig,
    #[serde(default)]
    s3: Box<S3Spec>,
    #[serde(default)]
    gcs: Box<GcsSpec>,
    #[serde(default)]
    azure: Box<AzureSpec>,
    #[serde(default)]
    oci: Box<OciSpec>,
}

impl<'de> Deserialize<'de> for ObjectStore {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let written = Written::deserialize(deserializer)?;
        let block = match written.kind {
            Type::Local => Block::Local(written.local),
            Type::S3 => Block::S3(written.s3),
            Type::Gcs => Block::Gcs(written.gcs),
            Type::Azure => Block::Azure(written.azure),
            Type::Oci => Block::Oci(written.oci),
        };
        Ok(Self { probe: written.probe, block })
    }
}

/// A configured store, with the kind of objects that it holds and the names that refer to it.
#[derive(Clone, Debug)]
pub struct NamedStore<'a> {
    /// The store's configuration key: `storage`, `backup.store`, `claim_check.stores[1]`.
    pub key: String,
    pub scope: BlobScope,
    /// The store's name in `ankusa ctl blob --store`.
    pub name: String,
    /// The prefix of its object keys.
    pub prefix: &'a str,
    pub store: &'a ObjectStore,
}

impl Config {
    /// Returns the stores for segments, backups and claims, in that order. The store of `storage` appears again for each
    /// use that has no store of its own.
    pub fn object_stores(&self) -> Vec<NamedStore<'_>> {
        let storage = &self.storage;
        let prefix = storage.key_prefix.as_str();
        let named = |key: &str, scope: BlobScope, store| {
            let name = scope.as_str().to_owned();
            NamedStore { key: key.to_owned(), scope, name, prefix, store }
        };
        let backup = match &self.backup.store {
            Some(store) => named("backup.store", BlobScope::Backup, store),
            None => named("storage", BlobScope::Backup, &storage.store),
        };
        let mut stores = vec![named("storage", BlobScope::Segments, &storage.store), backup];
        stores.extend(self.backup.secondary.iter().map(|store| NamedStore {
            name: SECONDARY.to_owned(),
            ..named("backup.secondary", BlobScope::Backup, store)
        }));
        let claims = &self.claim_check.stores;
        if let Some(store) = &self.claim_check.store {
            let claims = named("claim_check.store", BlobScope::Claims, store);
            stores.push(NamedStore { prefix: "", ..claims });
        } else if claims.is_empty() {
            let claims = named("storage", BlobScope::Claims, &storage.store);
            stores.push(NamedStore { prefix: "", ..claims });
        }
        for (at, store) in claims.iter().enumerate() {
            let key = element("claim_check.stores", at);
            let name = if at == 0 { "claims".to_owned() } else { format!("claims[{at}]") };
            let scope = BlobScope::Claims;
            stores.push(NamedStore { key, scope, name, prefix: "", store });
        }
        stores
    }

    /// Returns the default directory of a local store.
    pub fn local_root(&self) -> PathBuf {
        self.instance_dir().join("segments")
    }
}

/// Drops the unselected blocks from every store in a tree that has passed the schema. Also checks `type` and `sse`, for
/// which serde's errors would not name the offending key.
pub(super) fn select(root: &mut Value) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    let Value::Dict(_, root) = root else { return errors };
    if let Some(Value::Dict(_, storage)) = root.get_mut("storage") {
        select_block(storage, "storage", &mut errors);
    }
    for (section, name) in [("backup", "store"), ("backup", "secondary"), ("claim_check", "store")]
    {
        if let Some(Value::Dict(_, fields)) = root.get_mut(section)
            && let Some(Value::Dict(_, store)) = fields.get_mut(name)
        {
            select_block(store, &child(section, name), &mut errors);
        }
    }
    if let Some(Value::Dict(_, claims)) = root.get_mut("claim_check")
        && let Some(Value::Array(_, stores)) = claims.get_mut("stores")
    {
        for (at, store) in stores.iter_mut().enumerate() {
            if let Value::Dict(_, store) = store {
                select_block(store, &element("claim_check.stores", at), &mut errors);
            }
        }
    }
    errors
}

fn select_block(store: &mut Dict, key: &str, errors: &mut Vec<ConfigError>) {
    let Some(kind) = store.get("type").and_then(Value::as_str).map(str::to_owned) else {
        errors.push(ConfigError::at(child(key, "type"), "is required"));
        return;
    };
    store.retain(|name, _| {
        !matches!(name.as_str(), "local" | "s3" | "gcs" | "azure" | "oci") || *name == kind
    });
    let sse = store.get(&kind).and_then(Value::as_dict).and_then(|block| block.get("sse"));
    let Some(Value::Dict(_, sse)) = sse else { return };
    let key = child(&child(key, &kind), "sse");
    let word = sse.get("type").and_then(Value::as_str);
    match (word, sse.contains_key("key_id")) {
        (None, _) => errors.push(ConfigError::at(child(&key, "type"), "is required")),
        (Some("kms"), false) => {
            errors.push(ConfigError::at(child(&key, "key_id"), "is required with type kms"));
        }
        (Some("aes256"), true) => {
            errors.push(ConfigError::at(child(&key, "key_id"), "is only valid with type kms"));
        }
        (Some(_), _) => {}
    }
}
