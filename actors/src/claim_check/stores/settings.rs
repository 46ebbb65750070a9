//! The settings of the claim check. `config/reference.yml` describes them, in the section `claim_check`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::claim::{KeyLayout, RefKeys};

const DAY: Duration = Duration::from_secs(86_400);

/// The lifetime of a signed reference if neither `ref_ttl_ms` nor `retention_days` is set.
const DEFAULT_REF_TTL: Duration = Duration::from_secs(30 * 86_400);

/// The settings of check-in, the sweeper and reads. Build it with `..ClaimCheckSettings::default()`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimCheckSettings {
    /// The target size of a pack. A larger body gets a pack of its own.
    pub pack_max_bytes: u64,
    /// The limit of one check-in, across all pack ids and stores.
    pub write_deadline: Duration,
    pub placement: StorePlacement,
    /// The time for which a store that failed is tried last.
    pub store_cooldown: Duration,
    /// The layout of new packs. Reads accept both.
    pub key_layout: KeyLayout,
    pub ref_signing_keys: RefKeys,
    /// See [`Self::ref_lifetime`].
    pub ref_ttl: Option<Duration>,
    pub accept_unsigned_refs: bool,
    /// The age at which the sweeper deletes unleased packs from local stores; `None` to keep them.
    pub retention_days: Option<u32>,
    /// The age at which the lifecycle rule of a bucket deletes packs, if it is known.
    pub bucket_expiry_days: Option<u32>,
    pub sweep_interval: Duration,
    /// The limit of lease rows, and of objects, that one sweep handles.
    pub sweep_max_objects: usize,
    /// The time for which a lease outlives its hook.
    pub redeem_grace: Duration,
    pub read: ReadSettings,
}

/// `claim_check.placement`: the rule that selects the first store to try for a pack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StorePlacement {
    /// The first store of the list.
    #[default]
    Ordered,
    /// The pack id's random bits, modulo the number of stores.
    Hash,
}

/// `claim_check.integrity_check`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IntegrityCheck {
    /// A claim is compared with the digest in its pack's manifest before it is served.
    #[default]
    Manifest,
    Off,
}

/// The settings of the gateway's reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadSettings {
    pub integrity_check: IntegrityCheck,
    /// The limit of a read, across all stores.
    pub deadline: Duration,
    /// The limit of one call to one store.
    pub timeout: Duration,
    /// Further rounds over the stores that did not respond.
    pub retries: u32,
    /// The limit of concurrent calls to one store.
    pub max_inflight: usize,
    /// The limit of calls that wait for one store.
    pub queue_max: usize,
    /// The memory budget of the claims that are being read or sent.
    pub max_memory_bytes: u64,
    pub cache_bytes: u64,
    pub cache_max_entry_bytes: u64,
}

impl Default for ClaimCheckSettings {
    fn default() -> Self {
        Self {
            pack_max_bytes: 16 << 20,
            write_deadline: Duration::from_secs(120),
            placement: StorePlacement::default(),
            store_cooldown: Duration::from_secs(30),
            key_layout: KeyLayout::default(),
            ref_signing_keys: RefKeys::default(),
            ref_ttl: None,
            accept_unsigned_refs: false,
            retention_days: None,
            bucket_expiry_days: None,
            sweep_interval: Duration::from_secs(3_600),
            sweep_max_objects: 10_000,
            redeem_grace: DAY,
            read: ReadSettings::default(),
        }
    }
}

impl Default for ReadSettings {
    fn default() -> Self {
        Self {
            integrity_check: IntegrityCheck::default(),
            deadline: Duration::from_secs(5),
            timeout: Duration::from_secs(3),
            retries: 1,
            max_inflight: 48,
            queue_max: 256,
            max_memory_bytes: 256 << 20,
            cache_bytes: 128 << 20,
            cache_max_entry_bytes: 1 << 20,
        }
    }
}

impl ClaimCheckSettings {
    /// Returns the lifetime of a signed reference: `ref_ttl`, else the retention, else 30 days.
    pub fn ref_lifetime(&self) -> Duration {
        let retention = self.retention_days.map(|days| DAY * days);
        self.ref_ttl.or(retention).unwrap_or(DEFAULT_REF_TTL)
    }
}
