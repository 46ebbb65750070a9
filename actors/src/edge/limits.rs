//! Rate limits: the configured limits, the overrides set by an operator, and the buckets.
//!
//! A hook is charged only after verification, so a forged hook neither consumes a limit nor creates a bucket. It is
//! charged to its node, source, tenant and client together, or to none of them. The buckets are in memory only: after a
//! restart of the node all are full. If no limit applies, no bucket is looked up.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use arc_swap::ArcSwap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use tokio::time::Instant;

use super::cells::{RateCell, RateCells, take_all};
use super::config::RateLimitsConfig;
use super::rate_limiter::RateLimiterMsg;
use crate::audit::AuditHandle;
use crate::model::gcra::{Gcra, retry_after_s};
use crate::model::rate_limit::{Limits, RateLimit, TenantLimit};
use crate::supervision::Slot;

/// The most tenant buckets: more than the tenants that send to one node concurrently.
const MAX_TENANT_CELLS: usize = 100_000;

/// The most source buckets.
const MAX_SOURCE_CELLS: usize = 16_384;

/// The most client address buckets. When all are in use, the three kinds together take some tens of megabytes.
const MAX_CLIENT_CELLS: usize = 65_536;

/// The origin of a tenant's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LimitSource {
    /// Set by an operator at runtime.
    Override,
    /// `rate_limits.tenants`.
    Config,
    /// `rate_limits.default`.
    Default,
    /// The tenant has no limit.
    None,
}

/// The sender of a verified hook.
#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    pub tenant: &'a str,
    pub source_id: &'a str,
    /// The limits of its source.
    pub source: Limits,
    /// The client's address, if known.
    pub client: Option<IpAddr>,
}

/// A tenant's limit, as written and in the form that the buckets use.
#[derive(Clone, Copy, Debug)]
struct TenantRule {
    written: TenantLimit,
    limits: Limits,
}

/// The section `rate_limits`. A reload replaces it.
#[derive(Debug)]
struct ConfiguredLimits {
    default: Option<RateLimit>,
    default_limits: Limits,
    tenants: BTreeMap<String, TenantRule>,
    client_ip: Limits,
    node: Limits,
}

impl ConfiguredLimits {
    fn new(config: &RateLimitsConfig, max_body_bytes: u64) -> Self {
        let limits = |written: Option<RateLimit>| {
            written.and_then(|written| written.limits(max_body_bytes).ok()).unwrap_or_default()
        };
        let rule = |(id, written): (&String, &TenantLimit)| {
            let limits = written.limits(max_body_bytes).unwrap_or_default();
            (id.clone(), TenantRule { written: *written, limits })
        };
        Self {
            default: config.default,
            default_limits: limits(config.default),
            tenants: config.tenants.iter().map(rule).collect(),
            client_ip: limits(config.client_ip),
            node: limits(config.node),
        }
    }

    fn of_tenant(&self, tenant: &str) -> Limits {
        self.tenants.get(tenant).map_or(self.default_limits, |rule| rule.limits)
    }
}

/// The longest pause of the node whose hooks the limits admit as one burst.
const PAUSE_NS: u64 = 10_000_000_000;

/// The time for which the limits admit that burst.
const CREDIT_FOR_NS: u64 = 3_000_000_000;

#[derive(Debug)]
struct SharedLimits {
    configured: ArcSwap<ConfiguredLimits>,
    max_body_bytes: u64,
    overrides: RwLock<BTreeMap<String, TenantRule>>,
    /// Spares hooks the lock of `overrides` while there are none.
    has_overrides: AtomicBool,
    /// The overrides have been read since the start of this node.
    has_read: AtomicBool,
    node_cell: RateCell,
    tenant_cells: RateCells,
    source_cells: RateCells,
    client_cells: RateCells,
    since: Instant,
    /// The time until which a bucket also has the credit of a pause.
    credit_until_ns: AtomicU64,
}

/// The shared handle to the limits. Cheap to clone; survives restarts of the actor that stores the overrides.
#[derive(Clone)]
pub struct LimitsHandle {
    slot: Slot<RateLimiterMsg>,
    shared: Arc<SharedLimits>,
    pub(super) audit: Option<AuditHandle>,
}

impl Default for LimitsHandle {
    fn default() -> Self {
        Self::new(&RateLimitsConfig::default(), 0)
    }
}

impl LimitsHandle {
    /// An invalid limit, which config validation rules out, is treated as no limit.
    pub fn new(config: &RateLimitsConfig, max_body_bytes: usize) -> Self {
        let max_body_bytes = u64::try_from(max_body_bytes).unwrap_or(u64::MAX);
        let shared = SharedLimits {
            configured: ArcSwap::from_pointee(ConfiguredLimits::new(config, max_body_bytes)),
            max_body_bytes,
            overrides: RwLock::default(),
            has_overrides: AtomicBool::new(false),
            has_read: AtomicBool::new(false),
            node_cell: RateCell::default(),
            tenant_cells: RateCells::new(MAX_TENANT_CELLS),
            source_cells: RateCells::new(MAX_SOURCE_CELLS),
            client_cells: RateCells::new(MAX_CLIENT_CELLS),
            since: Instant::now(),
            credit_until_ns: AtomicU64::new(0),
        };
        Self { slot: Slot::default(), shared: Arc::new(shared), audit: None }
    }

    pub(crate) fn slot(&self) -> &Slot<RateLimiterMsg> {
        &self.slot
    }

    /// `http.max_body_bytes`, the minimum for any byte limit.
    pub(crate) fn max_body_bytes(&self) -> u64 {
        self.shared.max_body_bytes
    }

    /// Whether there is a limit per client address.
    pub(crate) fn limits_clients(&self) -> bool {
        !self.shared.configured.load().client_ip.is_none()
    }

    /// Lets the hooks that have queued during a restart pass, as far as they were sent within the limits.
    pub fn credit_pause(&self) {
        self.shared.credit_until_ns.store(self.shared.now_ns() + CREDIT_FOR_NS, Ordering::Relaxed);
    }

    /// Charges a hook of `bytes` to every limit that applies to it.
    ///
    /// # Errors
    /// A limit is exceeded, and nothing was charged. The error is the wait in seconds, at least one.
    pub fn charge(&self, sender: Sender<'_>, bytes: usize) -> Result<(), u32> {
        let shared = &*self.shared;
        let configured = shared.configured.load();
        let tenant_limits = match self.overridden(sender.tenant) {
            Some(rule) => rule.limits,
            None => configured.of_tenant(sender.tenant),
        };
        let client = if configured.client_ip.is_none() { None } else { sender.client };
        if configured.node.is_none()
            && sender.source.is_none()
            && tenant_limits.is_none()
            && client.is_none()
        {
            return Ok(());
        }

        // With the credit, each bucket has been filling since the start of the pause, and is larger by as much.
        let now = shared.now_ns();
        let has_credit = now < shared.credit_until_ns.load(Ordering::Relaxed);
        let credit_ns = if has_credit { PAUSE_NS } else { 0 };
        let now = now - credit_ns;

        // A lookup creates the bucket, so look up only those that have a limit.
        let tenant_cell = (!tenant_limits.is_none())
            .then(|| shared.tenant_cells.of(sender.tenant.as_bytes(), now));
        let source_cell = (!sender.source.is_none())
            .then(|| shared.source_cells.of(sender.source_id.as_bytes(), now));
        let client_cell = client.map(|address| shared.client_cells.of(&client_key(address), now));

        let cells = [
            (Some(&shared.node_cell), configured.node),
            (source_cell.as_deref(), sender.source),
            (tenant_cell.as_deref(), tenant_limits),
            (client_cell.as_deref(), configured.client_ip),
        ];
        let cells = cells
            .into_iter()
            .filter_map(|(cell, limits)| Some((cell?, with_credit(limits, credit_ns))));
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        take_all(cells, bytes, || shared.now_ns() - credit_ns).map_err(retry_after_s)
    }

    /// The tenant's own share of the batcher capacity that others leave, in percent, if one is set.
    pub fn share_percent(&self, tenant: &str) -> Option<u32> {
        let share = |rule: &TenantRule| rule.written.overload_share_percent;
        let overridden = self.overridden(tenant).as_ref().and_then(share);
        overridden.or_else(|| self.shared.configured.load().tenants.get(tenant).and_then(share))
    }

    /// The limit of a tenant as written, and its origin.
    pub fn of_tenant(&self, tenant: &str) -> (TenantLimit, LimitSource) {
        if let Some(rule) = self.overridden(tenant) {
            return (rule.written, LimitSource::Override);
        }
        let configured = self.shared.configured.load();
        match (configured.tenants.get(tenant), configured.default) {
            (Some(rule), _) => (rule.written, LimitSource::Config),
            (None, Some(limit)) => {
                (TenantLimit { limit, ..TenantLimit::default() }, LimitSource::Default)
            }
            (None, None) => (TenantLimit::default(), LimitSource::None),
        }
    }

    /// `rate_limits.default`.
    pub(crate) fn of_others(&self) -> Option<RateLimit> {
        self.shared.configured.load().default
    }

    /// Every tenant that has a limit of its own, in the order of their ids.
    pub(crate) fn named(&self) -> Vec<String> {
        let overrides = self.shared.overrides.read().unwrap_or_else(PoisonError::into_inner);
        let mut all: Vec<String> =
            overrides.keys().chain(self.shared.configured.load().tenants.keys()).cloned().collect();
        all.sort();
        all.dedup();
        all
    }

    /// The current numbers of tenant, source and client buckets.
    pub fn cells(&self) -> [usize; 3] {
        let SharedLimits { tenant_cells, source_cells, client_cells, .. } = &*self.shared;
        [tenant_cells, source_cells, client_cells].map(RateCells::len)
    }

    /// Replaces the configured limits, and refills the buckets whose limit changed. A bucket stores its deficit as time, so
    /// a deficit from a slow rate would otherwise outlast a change to a faster one.
    pub(crate) fn reconfigure(&self, config: &RateLimitsConfig) {
        let shared = &*self.shared;
        let new = Arc::new(ConfiguredLimits::new(config, shared.max_body_bytes));
        let old = shared.configured.swap(Arc::clone(&new));

        if old.node != new.node {
            shared.node_cell.reset();
        }
        if old.client_ip != new.client_ip {
            shared.client_cells.reset_matching(|_| true);
        }

        // Lock the overrides before any bucket, in the order of `set_overrides`.
        let overrides = shared.overrides.read().unwrap_or_else(PoisonError::into_inner);
        shared.tenant_cells.reset_matching(|tenant| {
            str::from_utf8(tenant).is_ok_and(|tenant| {
                !overrides.contains_key(tenant) && old.of_tenant(tenant) != new.of_tenant(tenant)
            })
        });
    }

    /// Refills the bucket of a source.
    pub(crate) fn reset_source(&self, source_id: &str) {
        self.shared.source_cells.reset(source_id.as_bytes());
    }

    /// Replaces the overrides, and refills the buckets of the tenants whose limit changed.
    pub(super) fn set_overrides(&self, written: &BTreeMap<String, TenantLimit>) {
        let rule = |(tenant, written): (&String, &TenantLimit)| {
            // An override that was written under a smaller `http.max_body_bytes` remains effective.
            let limits = written.limits(0).unwrap_or_default();
            (tenant.clone(), TenantRule { written: *written, limits })
        };
        let new: BTreeMap<String, TenantRule> = written.iter().map(rule).collect();

        let mut overrides = self.shared.overrides.write().unwrap_or_else(PoisonError::into_inner);
        self.shared.has_overrides.store(!new.is_empty(), Ordering::Release);
        self.shared.has_read.store(true, Ordering::Release);
        let old = std::mem::replace(&mut *overrides, new);

        for tenant in old.keys().chain(overrides.keys()) {
            let before = old.get(tenant).map(|rule| rule.written);
            let after = overrides.get(tenant).map(|rule| rule.written);
            if before != after {
                self.shared.tenant_cells.reset(tenant.as_bytes());
            }
        }
    }

    /// Whether the overrides have been read since the node started.
    pub(super) fn has_read(&self) -> bool {
        self.shared.has_read.load(Ordering::Acquire)
    }

    /// Refills the bucket of a tenant.
    pub(super) fn reset(&self, tenant: &str) {
        self.shared.tenant_cells.reset(tenant.as_bytes());
    }

    fn overridden(&self, tenant: &str) -> Option<TenantRule> {
        if !self.shared.has_overrides.load(Ordering::Acquire) {
            return None;
        }
        let overrides = self.shared.overrides.read().unwrap_or_else(PoisonError::into_inner);
        overrides.get(tenant).copied()
    }
}

impl SharedLimits {
    /// Starts at [`PAUSE_NS`], so that the credit of a pause can be subtracted.
    fn now_ns(&self) -> u64 {
        u64::try_from(self.since.elapsed().as_nanos()).unwrap_or(u64::MAX).saturating_add(PAUSE_NS)
    }
}

/// Returns `limits` with bursts that are longer by `credit_ns`.
fn with_credit(limits: Limits, credit_ns: u64) -> Limits {
    let longer = |limit: Gcra| limit.with_longer_burst(credit_ns);
    Limits { hooks: limits.hooks.map(longer), bytes: limits.bytes.map(longer) }
}

/// IPv6 clients are keyed by /64, because the holder of one address usually has the entire prefix.
fn client_key(client: IpAddr) -> SmallVec<u8, 8> {
    match client.to_canonical() {
        IpAddr::V4(address) => address.octets().into_iter().collect(),
        IpAddr::V6(address) => address.octets().into_iter().take(8).collect(),
    }
}
