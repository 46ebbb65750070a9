//! The config section `claim_check`. `config/reference.yml` describes its keys.

mod warnings;

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ankusa_actors::claim_check::{
    ClaimCheckSettings, IntegrityCheck, ReadSettings, StorePlacement,
};
use ankusa_actors::model::claim::{KeyLayout, RefKeys};
use ankusa_actors::ports::BlobScope;
use figment::value::{Dict, Value};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::secrets::split_keys;
use super::{ClientAuth, Config, ObjectStore, Secret, SecretTexts, TlsConfig};

pub(super) use warnings::warnings;

/// Section `claim_check`. Build it with `..ClaimCheckConfig::default()`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClaimCheckConfig {
    /// The only store. It excludes `stores`.
    pub store: Option<ObjectStore>,
    /// The stores in failover order for writes. Without these and `store`, the store of `storage` is used.
    pub stores: Vec<ObjectStore>,
    pub placement: StorePlacement,
    pub store_cooldown_ms: u64,
    pub key_layout: KeyLayout,
    pub pack_max_bytes: u64,
    /// Each string may have several keys, separated by commas.
    pub ref_signing_keys: Option<SecretTexts>,
    pub ref_ttl_ms: Option<u64>,
    pub accept_unsigned_refs: bool,
    pub retention_days: Option<u32>,
    pub bucket_expiry_days: Option<u32>,
    pub redeem_grace_ms: u64,
    pub sweep_interval_ms: u64,
    pub sweep_max_objects: usize,
    pub port: u16,
    pub ip: IpAddr,
    pub integrity_check: IntegrityCheck,
    /// 0 for no limit.
    pub max_concurrent_reads: usize,
    pub read_deadline_ms: u64,
    pub read_timeout_ms: u64,
    pub read_retries: u32,
    pub read_max_inflight: usize,
    pub read_queue_max: usize,
    pub read_max_memory_bytes: u64,
    pub read_cache_bytes: u64,
    pub read_cache_max_entry_bytes: u64,
    pub auth: ClaimAuthConfig,
    pub tls: TlsConfig,
}

/// Section `claim_check.auth`: access to the gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClaimAuthConfig {
    pub mode: ClaimAuthMode,
    /// Allows a gateway without authentication on an address that is not loopback.
    pub allow_insecure: bool,
    /// A token for all tenants.
    pub token: Option<Secret>,
    pub tokens: Vec<ClaimTokenConfig>,
}

/// `claim_check.auth.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ClaimAuthMode {
    /// `token` if there is a token, otherwise `none`.
    #[default]
    Auto,
    None,
    Token,
    /// A client certificate grants access to all tenants.
    Mtls,
}

/// An element of `claim_check.auth.tokens`. It has either `token` or `sha256`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClaimTokenConfig {
    pub id: String,
    #[serde(default)]
    pub token: Option<Secret>,
    /// The SHA-256 of the token, in hex.
    #[serde(default)]
    pub sha256: Option<Secret>,
    pub scopes: Vec<String>,
}

impl Default for ClaimCheckConfig {
    fn default() -> Self {
        let settings = ClaimCheckSettings::default();
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let read = settings.read;
        Self {
            store: None,
            stores: Vec::new(),
            placement: settings.placement,
            store_cooldown_ms: ms(settings.store_cooldown),
            key_layout: settings.key_layout,
            pack_max_bytes: settings.pack_max_bytes,
            ref_signing_keys: None,
            ref_ttl_ms: None,
            accept_unsigned_refs: settings.accept_unsigned_refs,
            retention_days: None,
            bucket_expiry_days: None,
            redeem_grace_ms: ms(settings.redeem_grace),
            sweep_interval_ms: ms(settings.sweep_interval),
            sweep_max_objects: settings.sweep_max_objects,
            port: 4001,
            ip: IpAddr::V4(Ipv4Addr::LOCALHOST),
            integrity_check: read.integrity_check,
            max_concurrent_reads: 1_024,
            read_deadline_ms: ms(read.deadline),
            read_timeout_ms: ms(read.timeout),
            read_retries: read.retries,
            read_max_inflight: read.max_inflight,
            read_queue_max: read.queue_max,
            read_max_memory_bytes: read.max_memory_bytes,
            read_cache_bytes: read.cache_bytes,
            read_cache_max_entry_bytes: read.cache_max_entry_bytes,
            auth: ClaimAuthConfig::default(),
            tls: TlsConfig { client_auth: ClientAuth::Required, ..TlsConfig::default() },
        }
    }
}

impl ClaimCheckConfig {
    pub(crate) fn signing_keys(&self) -> Vec<&str> {
        self.ref_signing_keys.iter().flat_map(SecretTexts::reveal).flat_map(split_keys).collect()
    }
}

impl ClaimAuthConfig {
    pub(crate) const fn has_tokens(&self) -> bool {
        self.token.is_some() || !self.tokens.is_empty()
    }

    /// Returns whether requests need no credential.
    pub(crate) fn is_open(&self) -> bool {
        self.mode != ClaimAuthMode::Mtls && !self.has_tokens()
    }
}

impl ClaimTokenConfig {
    /// Returns the token's SHA-256; `None` if there is no `token`, and `sha256` is not 64 hex digits.
    pub(crate) fn digest(&self) -> Option<[u8; 32]> {
        if let Some(token) = &self.token {
            return Some(Sha256::digest(token.reveal()).into());
        }
        let mut digest = [0; 32];
        hex::decode_to_slice(self.sha256.as_ref()?.reveal(), &mut digest).ok().map(|()| digest)
    }
}

impl Config {
    /// Returns the numbers of local and of remote claim stores.
    pub(crate) fn local_claim_stores(&self) -> (usize, usize) {
        let stores = self.object_stores().into_iter().filter(|of| of.scope == BlobScope::Claims);
        let (local, remote): (Vec<_>, Vec<_>) =
            stores.partition(|of| of.store.block.transport().is_none());
        (local.len(), remote.len())
    }

    pub fn claim_check_settings(&self) -> ClaimCheckSettings {
        let (claims, ms) = (&self.claim_check, Duration::from_millis);
        let stores = self.object_stores().into_iter().filter(|of| of.scope == BlobScope::Claims);
        let deadlines = stores.filter_map(|of| Some(of.store.block.transport()?.op_deadline()));
        ClaimCheckSettings {
            pack_max_bytes: claims.pack_max_bytes,
            write_deadline: deadlines.max().unwrap_or(ClaimCheckSettings::default().write_deadline),
            placement: claims.placement,
            store_cooldown: ms(claims.store_cooldown_ms),
            key_layout: claims.key_layout,
            ref_signing_keys: RefKeys::new(claims.signing_keys()),
            ref_ttl: claims.ref_ttl_ms.map(ms),
            accept_unsigned_refs: claims.accept_unsigned_refs,
            retention_days: claims.retention_days,
            bucket_expiry_days: claims.bucket_expiry_days,
            sweep_interval: ms(claims.sweep_interval_ms),
            sweep_max_objects: claims.sweep_max_objects,
            redeem_grace: ms(claims.redeem_grace_ms),
            read: ReadSettings {
                integrity_check: claims.integrity_check,
                deadline: ms(claims.read_deadline_ms),
                timeout: ms(claims.read_timeout_ms),
                retries: claims.read_retries,
                max_inflight: claims.read_max_inflight,
                queue_max: claims.read_queue_max,
                max_memory_bytes: claims.read_max_memory_bytes,
                cache_bytes: claims.read_cache_bytes,
                cache_max_entry_bytes: claims.read_cache_max_entry_bytes,
            },
        }
    }
}

/// Rewrites a claim store's `root` to `local.root`, of which it is a short form.
pub(super) fn nest_roots(file: &mut Dict) {
    let Some(Value::Dict(_, section)) = file.get_mut("claim_check") else { return };
    for (_, value) in section.iter_mut().filter(|(name, _)| *name == "store" || *name == "stores") {
        let stores = if let Value::Array(_, stores) = value {
            stores.as_mut_slice()
        } else {
            std::slice::from_mut(value)
        };
        for store in stores {
            if let Value::Dict(_, store) = store
                && store.get("type").and_then(Value::as_str) == Some("local")
                && !store.contains_key("local")
                && let Some(root) = store.remove_entry("root")
            {
                store.insert("local".to_owned(), Dict::from([root]).into());
            }
        }
    }
}
