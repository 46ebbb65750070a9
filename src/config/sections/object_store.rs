//! The keys of an object store, which are the same in `storage`, `backup.store`, `backup.secondary`, `claim_check.store`
//! and `claim_check.stores`.
//!
//! A store consists of a `type` and the block of that type. Blocks of other types are validated against the schema and
//! then dropped, so one file can contain several.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ankusa_actors::ports::{Blob, BlobScope};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use url::Url;

use super::Warnings;
use crate::blob::azure::{self, AzureSpec};
use crate::blob::environment::{CredentialReport, Environment};
use crate::blob::gcs::{self, GcsSpec};
use crate::blob::local_fs::{self, LocalFsSpec};
use crate::blob::oci::{self, OciSpec};
use crate::blob::options::TransportOptions;
use crate::blob::s3::{self, S3Spec};
use crate::blob::spec_error::BlobSpecError;
use crate::blob::transport::World;
use crate::config::key::{child, element};
use crate::config::redact::redacted_endpoint;
use crate::config::schema::{Kind, MAX_MS, MIB, MS, over_zero};
use crate::config::{Config, ConfigError};
use crate::credentials::read_pem;

/// The unit of `multipart_part_bytes`, in bytes.
const PART_UNIT_BYTES: u64 = 256 << 10;

pub(super) const PROXY_VARIABLES: [&str; 6] =
    ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];

/// The name of `backup.secondary` among the stores.
pub(crate) const SECONDARY: &str = "secondary backup";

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

    pub(crate) const fn transport_mut(&mut self) -> Option<&mut TransportOptions> {
        match self {
            Self::Local(_) => None,
            Self::S3(spec) => Some(&mut spec.transport),
            Self::Gcs(spec) => Some(&mut spec.transport),
            Self::Azure(spec) => Some(&mut spec.transport),
            Self::Oci(spec) => Some(&mut spec.transport),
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

    /// Returns the directory of a local store, which defaults to `default_root`, or `None` for a remote store.
    pub(crate) fn local_root(&self, default_root: &Path) -> Option<PathBuf> {
        match &self.block {
            Block::Local(local) => {
                Some(local.root.clone().unwrap_or_else(|| default_root.to_owned()))
            }
            Block::S3(_) | Block::Gcs(_) | Block::Azure(_) | Block::Oci(_) => None,
        }
    }

    /// Builds the store's adapter without sending a request. A local store without a `root` uses `default_root`.
    ///
    /// # Errors
    /// The first configuration error in the block, with a key relative to the block.
    pub(crate) fn open(
        &self,
        default_root: &Path,
        scope: BlobScope,
        world: &World,
    ) -> Result<Arc<dyn Blob>, BlobSpecError> {
        self.open_in(default_root, scope, world, &Environment::of_process())
    }

    /// Like [`Self::open`], with the given environment variables.
    pub(crate) fn open_in(
        &self,
        default_root: &Path,
        scope: BlobScope,
        world: &World,
        environment: &Environment,
    ) -> Result<Arc<dyn Blob>, BlobSpecError> {
        match &self.block {
            Block::Local(local) => {
                let root = local.root.clone().unwrap_or_else(|| default_root.to_owned());
                local_fs::open(&LocalFsSpec { root }, scope, world)
            }
            Block::S3(spec) => s3::open_in(spec, scope, world, environment),
            Block::Gcs(spec) => gcs::open_in(spec, scope, world, environment),
            Block::Azure(spec) => azure::open_in(spec, scope, world, &of_azure(environment)),
            Block::Oci(spec) => oci::open(spec, scope, world),
        }
    }

    /// Describes the credential source of a remote store.
    pub(crate) fn credentials(&self, environment: &Environment) -> Option<CredentialReport> {
        let mut report = match &self.block {
            Block::Local(_) => return None,
            Block::S3(spec) => s3::credentials::report(spec, environment),
            Block::Gcs(spec) => gcs::report(spec, environment),
            Block::Azure(spec) => azure::report(spec, &of_azure(environment)),
            Block::Oci(spec) => oci::report(spec),
        };

        if self.block.transport()?.proxy.is_none()
            && let Some((variable, _)) = environment.first(&PROXY_VARIABLES)
        {
            report.warnings.push(format!(
                "{variable} is ignored and connections are direct; set proxy: \"${{{variable}}}\" to use \
                 it, or proxy: \"\" to silence this warning"
            ));
        }
        Some(report)
    }

    /// Names the store in a sentence. `None` for the default directory, which is on the node's own disk.
    pub(crate) fn place(&self) -> Option<String> {
        Some(match &self.block {
            Block::Local(local) => format!("the directory {}", local.root.as_ref()?.display()),
            Block::S3(spec) => format!("the bucket s3://{}", spec.bucket),
            Block::Gcs(spec) => format!("the bucket gs://{}", spec.bucket),
            Block::Azure(spec) => format!("the container {}/{}", spec.account_name, spec.container),
            Block::Oci(spec) => format!("the bucket {}/{}", spec.namespace, spec.bucket),
        })
    }

    /// Describes the store for display, without secrets.
    pub(crate) fn shown(&self, default_root: &Path) -> String {
        let at = |endpoint: Option<&str>| {
            endpoint
                .map(|endpoint| format!(" at {}", redacted_endpoint(endpoint)))
                .unwrap_or_default()
        };
        match &self.block {
            Block::Local(local) => {
                format!("local {}", local.root.as_deref().unwrap_or(default_root).display())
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

        let mut stores = vec![named("storage", BlobScope::Segments, &storage.store)];

        stores.push(match &self.backup.store {
            Some(store) => named("backup.store", BlobScope::Backup, store),
            None => named("storage", BlobScope::Backup, &storage.store),
        });
        if let Some(store) = &self.backup.secondary {
            let secondary = named("backup.secondary", BlobScope::Backup, store);
            stores.push(NamedStore { name: SECONDARY.to_owned(), ..secondary });
        }

        // `storage.key_prefix` never applies to claims.
        let of_claims =
            |key: &str, store| NamedStore { prefix: "", ..named(key, BlobScope::Claims, store) };
        if let Some(store) = &self.claim_check.store {
            stores.push(of_claims("claim_check.store", store));
        } else if self.claim_check.stores.is_empty() {
            stores.push(of_claims("storage", &storage.store));
        }
        for (at, store) in self.claim_check.stores.iter().enumerate() {
            let key = element("claim_check.stores", at);
            let name = if at == 0 { "claims".to_owned() } else { format!("claims[{at}]") };
            stores.push(NamedStore { name, ..of_claims(&key, store) });
        }
        stores
    }

    /// Returns the warnings about the environment of each configured store, prefixed with the store's key.
    pub fn store_warnings(&self, environment: &crate::config::Environment) -> Vec<String> {
        let environment = environment.of_stores();
        let mut warnings = Vec::new();
        for named in self.object_stores() {
            let key = child(&named.key, named.store.block.as_str());
            let Some(report) = named.store.credentials(&environment) else { continue };
            for text in report.warnings {
                let warning = format!("{key}: {text}");
                // The store of `storage` may appear several times.
                if !warnings.contains(&warning) {
                    warnings.push(warning);
                }
            }
        }
        warnings
    }

    /// Returns the default directory of a local store.
    pub(crate) fn local_root(&self) -> PathBuf {
        self.instance_dir().join("segments")
    }
}

/// The keys at which an object store can be configured.
pub(in crate::config) const STORES: [&str; 5] =
    ["storage", "backup.store", "backup.secondary", "claim_check.store", "claim_check.stores[]"];

/// The blocks of stores that are reached over HTTP.
const REMOTE: [&str; 4] = ["s3", "gcs", "azure", "oci"];

/// The maximum part size. S3 allows 5 GiB, but each part in flight is held in memory.
const MAX_PART_BYTES: u64 = 256 * MIB;

#[rustfmt::skip]
const KEYS: &[(&str, Kind)] = &[
    ("type", Kind::Word(&["local", "s3", "gcs", "azure", "oci"])),
    ("probe", Kind::FlagOrNull),
    ("local.root", Kind::TextOrNull),
    ("s3.bucket", Kind::Text),
    ("s3.region", Kind::Text),
    ("s3.endpoint", Kind::TextOrNull),
    ("s3.path_style", Kind::Flag),
    ("s3.auth", Kind::Word(&["auto", "instance"])),
    ("s3.profile", Kind::TextOrNull),
    ("s3.access_key_id", Kind::SecretOrNull),
    ("s3.secret_access_key", Kind::SecretOrNull),
    ("s3.session_token", Kind::SecretOrNull),
    ("gcs.bucket", Kind::Text),
    ("gcs.endpoint", Kind::Text),
    ("gcs.auth", Kind::Word(&["metadata", "service_account", "token", "none"])),
    ("gcs.token", Kind::SecretOrNull),
    ("gcs.service_account_key", Kind::SecretOrNull),
    ("azure.account_name", Kind::Text),
    ("azure.container", Kind::Text),
    ("azure.endpoint", Kind::TextOrNull),
    ("azure.auth", Kind::Word(&["sas", "managed_identity", "workload_identity", "none"])),
    ("azure.sas_token", Kind::SecretOrNull),
    ("azure.client_id", Kind::TextOrNull),
    ("oci.region", Kind::TextOrNull),
    ("oci.namespace", Kind::Text),
    ("oci.bucket", Kind::Text),
    ("oci.endpoint", Kind::TextOrNull),
    ("oci.auth", Kind::Word(&["api_key", "instance_principal", "session_token"])),
    ("oci.tenancy_ocid", Kind::TextOrNull),
    ("oci.user_ocid", Kind::TextOrNull),
    ("oci.key_fingerprint", Kind::TextOrNull),
    ("oci.private_key", Kind::SecretOrNull),
    ("oci.key_id", Kind::SecretOrNull),
    ("oci.metadata_endpoint", Kind::TextOrNull),
    ("oci.federation_endpoint", Kind::TextOrNull),
];

/// The keys that all blocks of [`REMOTE`] share.
#[rustfmt::skip]
const TRANSPORT: &[(&str, Kind)] = &[
    ("sse.type", Kind::Word(&["aes256", "kms"])),
    ("sse.key_id", Kind::Text),
    ("op_deadline_ms", MS),
    ("timeout_ms", MS),
    ("upload_timeout_ms", MS),
    ("retries", Kind::Whole { min: 0, max: 100 }),
    ("breaker_failures", Kind::Whole { min: 0, max: 1_000_000 }),
    ("breaker_slow_ms", MS),
    ("breaker_open_ms", MS),
    ("multipart_threshold_bytes", Kind::Whole { min: 5 * MIB, max: MAX_PART_BYTES }),
    ("multipart_part_bytes", Kind::Whole { min: 5 * MIB, max: MAX_PART_BYTES }),
    ("pool_size", over_zero(10_000)),
    ("pool_count", over_zero(100)),
    ("pool_timeout", over_zero(MAX_MS)),
    ("cacertfile", Kind::TextOrNull),
    ("proxy", Kind::SecretOrNull),
    ("no_proxy", Kind::TextOrNull),
];

/// Returns the keys of a store, block by block.
pub(super) fn keys() -> Vec<(String, Kind)> {
    let mut keys: Vec<_> = rows_of(None).collect();
    for name in REMOTE {
        keys.extend(rows_of(Some(name)));
        keys.extend(TRANSPORT.iter().map(|(key, kind)| (format!("{name}.{key}"), *kind)));
    }
    keys
}

/// Returns the rows of [`KEYS`] that are in a block of [`REMOTE`], or with `None` all the others.
fn rows_of(block: Option<&str>) -> impl Iterator<Item = (String, Kind)> {
    let block_of = |key: &str| REMOTE.into_iter().find(|name| key.starts_with(name));
    let rows = KEYS.iter().filter(move |(key, _)| block_of(key) == block);
    rows.map(|(key, kind)| ((*key).to_owned(), *kind))
}

/// Checks the block at `key` without building its adapter.
pub(crate) fn check(key: &str, block: &Block) -> Result<(), ConfigError> {
    if let Block::Local(LocalConfig { root: Some(root) }) = block
        && !root.is_absolute()
    {
        let got = format!("{:?}", root.display().to_string());
        return Err(ConfigError::must(child(key, "root"), "an absolute path", got));
    }

    let (name, bucket) = match block {
        Block::Local(_) => return Ok(()),
        Block::S3(spec) => ("bucket", &spec.bucket),
        Block::Gcs(spec) => ("bucket", &spec.bucket),
        Block::Azure(spec) => ("container", &spec.container),
        Block::Oci(spec) => ("bucket", &spec.bucket),
    };
    if bucket.contains('/') {
        let text = "must be only the name, without a scheme or a path; put a prefix in storage.key_prefix, and a host in \
                    endpoint";
        return Err(ConfigError::at(child(key, name), text));
    }

    match block.transport() {
        Some(transport) => check_transport(key, transport),
        None => Ok(()),
    }
}

/// # Errors
/// The multipart sizes are inconsistent, or `cacertfile` cannot be read.
fn check_transport(key: &str, transport: &TransportOptions) -> Result<(), ConfigError> {
    let part = transport.multipart_part_bytes;
    let threshold = transport.multipart_threshold_bytes;
    if !part.is_multiple_of(PART_UNIT_BYTES) {
        let key = child(key, "multipart_part_bytes");
        let constraint = format!("a multiple of {PART_UNIT_BYTES}");
        return Err(ConfigError::must(key, constraint, part.to_string()));
    }
    if threshold < part {
        let constraint = format!(">= multipart_part_bytes ({part})");
        let key = child(key, "multipart_threshold_bytes");
        return Err(ConfigError::must(key, constraint, threshold.to_string()));
    }

    if let Some(path) = &transport.cacertfile
        && let Err(error) = read_pem(path)
    {
        let text = format!("cannot read {}: {error}", path.display());
        return Err(ConfigError::at(child(key, "cacertfile"), text));
    }
    Ok(())
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    let mut keys = Vec::new();
    for named in config.object_stores() {
        if let Some(transport) = named.store.block.transport()
            && transport.no_proxy.is_some()
            && transport.proxy.is_none()
        {
            keys.push(format!("{}.{}.no_proxy", named.key, named.store.block.as_str()));
        }
    }

    keys.dedup();
    for key in keys {
        warnings.warn(&key, "has no effect: the store has no proxy");
    }
}

pub(in crate::config) fn of_azure(environment: &Environment) -> azure::Environment {
    azure::Environment::of(|name| environment.get(name))
}
