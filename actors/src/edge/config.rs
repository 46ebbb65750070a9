//! The ingest settings of the config section `http`, and the sections `rate_limits` and `quarantine`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::gcra::{Gcra, Rate};
use crate::model::network::Network;
use crate::model::rate_limit::{RateLimit, TenantLimit};

/// The layout of an ingest URL: `http.routing`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Routing {
    /// `POST <prefix>/<source_id>`.
    #[default]
    Path,
    /// `POST <prefix>/<tenant_id>/<source_id>`; the tenant in the URL takes precedence.
    TenantPath,
}

/// The part of section `http` that applies to requests rather than connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngestConfig {
    pub routing: Routing,
    /// `http.prefix` with a leading and without a trailing slash; empty for none.
    pub prefix: String,
    /// `http.max_body_bytes`: a larger body gets 413.
    pub max_body_bytes: usize,
    /// `http.trusted_proxies`: the peers that are trusted to report the client's address.
    pub trusted_proxies: Arc<[Network]>,
}

/// Section `rate_limits`: the limits on verified traffic. A hook over a limit gets 429 and is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RateLimitsConfig {
    /// The limit of each tenant that has none of its own; `null` for no limit.
    pub default: Option<RateLimit>,
    /// The limits of individual tenants, by id.
    pub tenants: BTreeMap<String, TenantLimit>,
    /// The limit of each client address, or of each /64 for IPv6; `null` for no limit.
    pub client_ip: Option<RateLimit>,
    /// The limit of the entire node; `null` for no limit.
    pub node: Option<RateLimit>,
}

/// Section `quarantine`: the limits and retention for hooks that fail verification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QuarantineConfig {
    /// The burst size per source for unverified hooks, quarantined or flagged, > 0. Further hooks get 429
    /// `quarantine_rate_limited`.
    pub burst: u64,
    /// The refill rate of that burst, in hooks per second, > 0.
    pub rate: Rate,
    /// The capacity of the quarantine across all sources, in bytes, > 0. A hook that does not fit into its source's share gets 503
    /// `quarantine_full`; nothing is evicted for it.
    pub max_bytes: u64,
    /// Days after which a quarantined hook is deleted, > 0. With `null`, only a hook that got 401 is deleted, after
    /// [`UNACKNOWLEDGED_DAYS`](crate::model::quarantine::UNACKNOWLEDGED_DAYS).
    pub retention_days: Option<u64>,
}

impl QuarantineConfig {
    /// The limit of each source's bucket. An invalid one, which config validation rules out, falls back to `Rate::MIN`.
    pub(super) fn limit(&self) -> Gcra {
        let least = || Gcra::of_ones(Rate::MIN, 1);
        let limit = Gcra::of_ones(self.rate, self.burst).or_else(least);
        limit.unwrap_or(Gcra::CLOSED)
    }
}

impl Default for QuarantineConfig {
    fn default() -> Self {
        // A provider that resends its backlog while the secret is wrong exceeds a smaller burst.
        let rate = Rate::whole(200).unwrap_or(Rate::MIN);
        Self { burst: 10_000, rate, max_bytes: 1 << 30, retention_days: None }
    }
}
