//! Section `claim_check`, except the keys of its stores. `config/reference.yml` describes its keys.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ankusa_actors::claim_check::{
    ClaimCheckSettings, IntegrityCheck, ReadSettings, StorePlacement,
};
use ankusa_actors::model::claim::{KeyLayout, REF_KEY_MIN_BYTES, RefKeys};
use ankusa_actors::model::digest::sha256;
use ankusa_actors::model::ids::is_name;
use ankusa_actors::model::units::millis;
use ankusa_actors::ports::BlobScope;
use figment::util::dict;
use figment::value::{Dict, Value};
use serde::{Deserialize, Serialize};

use super::admin::MIN_TOKEN_BYTES;
use super::secrets::split_keys;
use super::{AdapterChecks, Warnings};
use crate::config::key::{child, element};
use crate::config::schema::{
    GIB, Kind, MANY, MAX_BUDGET_BYTES, MAX_DAYS, MAX_MS, MIB, MS, MS_OR_ZERO, over_zero,
};
use crate::config::{
    ClientAuth, Config, ConfigError, ObjectStore, Role, Secret, SecretTexts, TlsConfig,
};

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
        let read = settings.read;
        Self {
            store: None,
            stores: Vec::new(),
            placement: settings.placement,
            store_cooldown_ms: millis(settings.store_cooldown),
            key_layout: settings.key_layout,
            pack_max_bytes: settings.pack_max_bytes,
            ref_signing_keys: None,
            ref_ttl_ms: None,
            accept_unsigned_refs: settings.accept_unsigned_refs,
            retention_days: None,
            bucket_expiry_days: None,
            redeem_grace_ms: millis(settings.redeem_grace),
            sweep_interval_ms: millis(settings.sweep_interval),
            sweep_max_objects: settings.sweep_max_objects,
            port: 4001,
            ip: IpAddr::V4(Ipv4Addr::LOCALHOST),
            integrity_check: read.integrity_check,
            max_concurrent_reads: 1_024,
            read_deadline_ms: millis(read.deadline),
            read_timeout_ms: millis(read.timeout),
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

const DAYS: Kind = Kind::WholeOrNull { min: 1, max: MAX_DAYS };
const TEN_YEARS_MS: u64 = 3_650 * MAX_MS;

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("placement", Kind::Word(&["ordered", "hash"])),
    ("store_cooldown_ms", MS_OR_ZERO),
    ("key_layout", Kind::Word(&["flat", "sharded"])),
    ("pack_max_bytes", over_zero(GIB)),
    ("ref_signing_keys", Kind::Secrets),
    ("ref_ttl_ms", Kind::WholeOrNull { min: 1, max: TEN_YEARS_MS }),
    ("accept_unsigned_refs", Kind::Flag),
    ("retention_days", DAYS),
    ("bucket_expiry_days", DAYS),
    ("redeem_grace_ms", Kind::Whole { min: 0, max: TEN_YEARS_MS }),
    ("sweep_interval_ms", MS),
    ("sweep_max_objects", over_zero(MANY)),
    ("port", Kind::Port),
    ("ip", Kind::Ip),
    ("integrity_check", Kind::Word(&["manifest", "off"])),
    ("max_concurrent_reads", Kind::Whole { min: 0, max: MANY }),
    ("read_deadline_ms", MS),
    ("read_timeout_ms", MS),
    ("read_retries", Kind::Whole { min: 0, max: 10 }),
    ("read_max_inflight", over_zero(10_000)),
    ("read_queue_max", Kind::Whole { min: 0, max: MANY }),
    ("read_max_memory_bytes", Kind::Whole { min: MIB, max: MAX_BUDGET_BYTES }),
    ("read_cache_bytes", Kind::Whole { min: 0, max: MAX_BUDGET_BYTES }),
    ("read_cache_max_entry_bytes", Kind::Whole { min: 0, max: 256 * MIB }),
    ("auth.mode", Kind::Word(&["auto", "none", "token", "mtls"])),
    ("auth.allow_insecure", Kind::Flag),
    ("auth.token", Kind::SecretOrNull),
    ("auth.tokens[].id", Kind::Text),
    ("auth.tokens[].token", Kind::SecretOrNull),
    ("auth.tokens[].sha256", Kind::SecretOrNull),
    ("auth.tokens[].scopes[]", Kind::Text),
];

impl ClaimCheckConfig {
    fn signing_keys(&self) -> Vec<&str> {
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
            return Some(sha256(token.reveal()));
        }
        let mut digest = [0; 32];
        hex::decode_to_slice(self.sha256.as_ref()?.reveal(), &mut digest).ok()?;
        Some(digest)
    }
}

impl Config {
    fn claim_stores(&self) -> impl Iterator<Item = &ObjectStore> {
        let stores = self.object_stores().into_iter();
        stores.filter(|named| named.scope == BlobScope::Claims).map(|named| named.store)
    }

    fn has_local_claim_store(&self) -> bool {
        self.claim_stores().any(|store| store.block.transport().is_none())
    }

    fn has_remote_claim_store(&self) -> bool {
        self.claim_stores().any(|store| store.block.transport().is_some())
    }

    pub fn claim_check_settings(&self) -> ClaimCheckSettings {
        let claims = &self.claim_check;
        let ms = Duration::from_millis;
        let transports = self.claim_stores().filter_map(|store| store.block.transport());
        let deadlines = transports.map(|transport| transport.op_deadline());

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
pub(in crate::config) fn nest_roots(file: &mut Dict) {
    let Some(Value::Dict(_, section)) = file.get_mut("claim_check") else { return };
    for name in ["store", "stores"] {
        match section.get_mut(name) {
            Some(Value::Array(_, stores)) => stores.iter_mut().for_each(nest_root),
            Some(store) => nest_root(store),
            None => {}
        }
    }
}

fn nest_root(store: &mut Value) {
    if let Value::Dict(_, store) = store
        && store.get("type").and_then(Value::as_str) == Some("local")
        && !store.contains_key("local")
        && let Some(root) = store.remove("root")
    {
        store.insert("local", dict!["root" => root]);
    }
}

pub(super) fn check(config: &Config, adapters: &dyn AdapterChecks, errors: &mut Vec<ConfigError>) {
    let claims = &config.claim_check;
    if claims.store.is_some() && !claims.stores.is_empty() {
        let text = "cannot be combined with claim_check.stores";
        errors.push(ConfigError::at("claim_check.store", text));
    }
    if claims.retention_days.is_some() && !config.has_local_claim_store() {
        let text = "requires a local claim store; in a bucket, use a lifecycle rule for claims/ and set \
                    claim_check.bucket_expiry_days";
        errors.push(ConfigError::at("claim_check.retention_days", text));
    }
    check_signing_keys(claims, errors);

    // Nodes without the role may share their file and variables with the gateways.
    if config.has_role(Role::ClaimCheck) {
        check_listener(config, adapters, errors);
        check_mode(config, errors);
        check_tokens(config, errors);
    }
}

fn check_signing_keys(claims: &ClaimCheckConfig, errors: &mut Vec<ConfigError>) {
    const KEY: &str = "claim_check.ref_signing_keys";
    let keys = claims.signing_keys();
    if claims.ref_signing_keys.is_some() && keys.is_empty() {
        errors.push(ConfigError::at(KEY, "must not be empty; null for unsigned references"));
    }

    for (at, key) in keys.iter().enumerate() {
        if key.len() < REF_KEY_MIN_BYTES {
            let constraint = format!("at least {REF_KEY_MIN_BYTES} bytes long");
            let got = format!("{} bytes", key.len());
            errors.push(ConfigError::must(element(KEY, at), constraint, got));
        }
    }
}

fn check_listener(config: &Config, adapters: &dyn AdapterChecks, errors: &mut Vec<ConfigError>) {
    let claims = &config.claim_check;
    let is_edge = config.has_role(Role::Edge);
    for (key, port, is_bound) in [
        ("http.port", config.http.port, is_edge),
        ("admin.port", config.admin.port, config.admin.enabled),
        ("routes.admin.port", config.routes.admin.port, is_edge && config.routes.enabled),
    ] {
        if is_bound && port == claims.port && port != 0 {
            let constraint = format!("different from {key}");
            errors.push(ConfigError::must("claim_check.port", constraint, port.to_string()));
        }
    }

    errors.extend(adapters.listener_tls("claim_check", &claims.tls).err());
    if !claims.ip.is_loopback() && claims.auth.is_open() && !claims.auth.allow_insecure {
        let text = format!(
            "must have a token, mode mtls or allow_insecure: true, because claim_check.ip {} is not loopback",
            claims.ip
        );
        errors.push(ConfigError::at("claim_check.auth", text));
    }
}

fn check_mode(config: &Config, errors: &mut Vec<ConfigError>) {
    let ClaimCheckConfig { auth, tls, .. } = &config.claim_check;
    let problem = match (auth.mode, auth.has_tokens()) {
        (ClaimAuthMode::Token, false) => {
            "token requires claim_check.auth.tokens, claim_check.auth.token or ANKUSA_CLAIM_CHECK_TOKEN"
        }
        (ClaimAuthMode::None | ClaimAuthMode::Mtls, true) => {
            "must be token or auto, because a token is set in claim_check.auth or ANKUSA_CLAIM_CHECK_TOKEN"
        }
        (ClaimAuthMode::Mtls, false) if tls.client_ca_file.is_none() => {
            "mtls requires claim_check.tls.client_ca_file"
        }
        (_, _) => return,
    };
    errors.push(ConfigError::at("claim_check.auth.mode", problem));
}

fn check_tokens(config: &Config, errors: &mut Vec<ConfigError>) {
    let auth = &config.claim_check.auth;
    let mut fail = |key: String, text: &str| errors.push(ConfigError::at(key, text));
    if let Some(text) = auth.token.as_ref().and_then(token_problem) {
        fail("claim_check.auth.token".to_owned(), &text);
    }

    let mut ids = BTreeSet::new();
    for (at, entry) in auth.tokens.iter().enumerate() {
        let key = element("claim_check.auth.tokens", at);
        if entry.id.is_empty() || !ids.insert(&entry.id) {
            fail(child(&key, "id"), "must be unique and not empty");
        }

        if entry.token.is_some() == entry.sha256.is_some() {
            fail(key.clone(), "must have exactly one of token and sha256");
        } else if entry.sha256.is_some() && entry.digest().is_none() {
            fail(child(&key, "sha256"), "must be 64 hex digits");
        } else if let Some(text) = entry.token.as_ref().and_then(token_problem) {
            fail(child(&key, "token"), &text);
        }

        if entry.scopes.is_empty() {
            fail(child(&key, "scopes"), "must name at least one scope");
        }
    }
}

fn token_problem(token: &Secret) -> Option<String> {
    let token = token.reveal();
    if token.len() < MIN_TOKEN_BYTES {
        Some(format!("must be at least {MIN_TOKEN_BYTES} bytes long"))
    } else if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        Some("must be printable ASCII without spaces, and without the word Bearer".to_owned())
    } else {
        None
    }
}

pub(super) fn warn_if_unsigned(config: &Config, warnings: &mut Warnings) {
    if config.claim_check.ref_signing_keys.is_none() {
        let keys = ["claim_check.ref_ttl_ms", "claim_check.accept_unsigned_refs"];
        warnings.unused(&keys, "claim_check.ref_signing_keys is not set");
    }
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    let claims = &config.claim_check;
    if claims.retention_days.is_some() && config.has_remote_claim_store() {
        let text =
            "applies only to the local stores; give each bucket a lifecycle rule for claims/";
        warnings.warn("claim_check.retention_days", text);
    }

    if config.has_role(Role::ClaimCheck) {
        warn_about_gateway(config, warnings);
    } else if has_gateway_settings(claims) {
        let text = "port, ip, auth and tls have no effect: node.roles does not include claim_check";
        warnings.warn("claim_check", text);
    }
}

fn has_gateway_settings(claims: &ClaimCheckConfig) -> bool {
    let default = ClaimCheckConfig::default();
    claims.port != default.port
        || claims.ip != default.ip
        || claims.auth != default.auth
        || claims.tls != default.tls
}

fn warn_about_gateway(config: &Config, warnings: &mut Warnings) {
    let claims = &config.claim_check;
    if !config.has_store() && config.has_local_claim_store() {
        let text = "this node only serves claims, and a claim store is local: it must be a directory that the \
                    nodes which write claims also use";
        warnings.warn("claim_check", text);
    }
    if !claims.ip.is_loopback() && claims.auth.is_open() {
        let text = format!("requests to {} are not authenticated", claims.ip);
        warnings.warn("claim_check.auth", text);
    }
    warn_about_tokens(claims, warnings);
}

fn warn_about_tokens(claims: &ClaimCheckConfig, warnings: &mut Warnings) {
    let tokens = &claims.auth.tokens;
    for (at, entry) in tokens.iter().enumerate() {
        let key = element("claim_check.auth.tokens", at);
        let scopes = || entry.scopes.iter().map(String::as_str);
        if !scopes().any(grants_reads) || !scopes().any(names_tenant) {
            let text = "reads no claim: that takes claims:read, and tenant:<id> or tenant:*";
            warnings.warn(&child(&key, "scopes"), text);
        } else if let Some(scope) =
            scopes().find(|scope| !grants_reads(scope) && !names_tenant(scope))
        {
            warnings.warn(&child(&key, "scopes"), format!("{scope:?} grants nothing"));
        }

        let mut earlier = tokens.iter().take(at);
        if let Some(first) = earlier.find(|other| other.digest() == entry.digest()) {
            let text =
                format!("has the token of {:?}, so only that entry's scopes apply", first.id);
            warnings.warn(&key, text);
        }
    }
}

fn grants_reads(scope: &str) -> bool {
    ["*", "claims:*", "claims:read"].contains(&scope)
}

fn names_tenant(scope: &str) -> bool {
    match scope.strip_prefix("tenant:") {
        Some(tenant) => tenant == "*" || is_name(tenant),
        None => scope == "*",
    }
}
