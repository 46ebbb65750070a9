//! The settings of the batchers, the Writer and the Syncer: the config sections `batcher`, `tenants` and `dedupe`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Section `batcher`: from an accepted request to a synced group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BatcherConfig {
    /// Batchers that run in parallel, > 0. One cannot keep two cores busy; many only contend for the single Writer.
    pub partitions: usize,
    /// Hooks in a batch, > 0. Small batches cost the Writer more messages per hook; large ones delay their first hook.
    pub max_batch: usize,
    /// The time a partial batch waits for more hooks, in milliseconds, >= 0. At low load it is added to every hook.
    pub max_delay_ms: u64,
    /// The longest wait of a batch while deliveries fall behind for lack of CPU, in milliseconds, 0 to 100. Larger groups
    /// leave more CPU for deliveries. With 0, acks are never delayed in favour of deliveries.
    pub busy_delay_ms: u64,
    /// Hooks per partition, buffered and in flight, > 0. Further hooks get 503 `overload`.
    pub max_queue: usize,
    /// The same limit in body bytes, > 0. Bodies can use up to `partitions` times this much memory.
    pub max_queue_bytes: usize,
    /// The share that one tenant may use of the partition capacity that others leave, in percent, 1 to 100. Further hooks
    /// get 429 `tenant_overload`, and the rest stays available to the next tenant. A tenant can use the full capacity if
    /// this is 100, or until a second tenant appears.
    pub tenant_share_percent: u32,
    /// Bytes of one Writer group, > 0. Also sizes the Writer's queue, which holds twice this: a low value keeps groups
    /// small.
    pub group_commit_max_bytes: usize,
    /// Hooks of one writer group, > 0.
    pub group_commit_max_records: usize,
    /// The longest the Writer waits for a group to fill, in milliseconds, >= 0. At 400 to 10,000 hooks per second, small groups
    /// are this far apart, but at most 10 ms, which saves CPU and fsyncs. Nothing waits at a lower load, or with 0.
    pub group_commit_delay_ms: u64,
    /// A hook whose commit has not started within this time gets 503 and is never stored, in milliseconds, > 0. Providers
    /// disconnect after about five seconds, so a longer deadline stores hooks that no client is waiting for.
    pub start_deadline_ms: u64,
    /// Once the oldest unacknowledged group is older than this, new hooks immediately get 503 `overload`, in
    /// milliseconds, > 0. A value below the duration of a slow fsync rejects hooks needlessly.
    pub stall_ms: u64,
    /// Groups applied ahead of the fsync that makes them durable, > 0. With 1 the pipeline stops at every fsync. A low
    /// limit is used up by small groups during a slow fsync, and the hooks behind them miss the next fsync too. The
    /// capacity of the batchers bounds the amount of unsynced data.
    pub max_unsynced_groups: usize,
}

impl Default for BatcherConfig {
    fn default() -> Self {
        Self {
            partitions: 2,
            max_batch: 256,
            max_delay_ms: 0,
            busy_delay_ms: 10,
            max_queue: 10_000,
            max_queue_bytes: 256 << 20,
            tenant_share_percent: 87,
            group_commit_max_bytes: 4 << 20,
            group_commit_max_records: 4_096,
            group_commit_delay_ms: 5,
            start_deadline_ms: 2_000,
            stall_ms: 1_000,
            max_unsynced_groups: 128,
        }
    }
}

impl BatcherConfig {
    /// `busy_delay_ms`, capped at a tenth of `start_deadline_ms`.
    pub(crate) fn max_linger(&self) -> Duration {
        Duration::from_millis(self.busy_delay_ms.min(self.start_deadline_ms / 10))
    }
}

/// Section `tenants`: the limit on their number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TenantsConfig {
    /// Tenant ordinals that this node assigns, > 0. Hooks of a further tenant get 503 `tenant_limit`. Ordinals are never
    /// reused, and with `tenant_path` any URL can allocate one, so without a limit any client could create them
    /// endlessly.
    pub max: u32,
}

impl Default for TenantsConfig {
    fn default() -> Self {
        Self { max: 100_000 }
    }
}

/// Section `dedupe`: the limits on stored keys, and the removal of expired ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DedupeConfig {
    /// Keys on this node, > 0. A hook with a further key gets 503 `dedupe_quota`: it is never stored without its key. A
    /// key costs about 200 bytes of disk, and 2.5 bytes of the block cache for its filter.
    pub max_entries: u64,
    /// The same limit per tenant, > 0.
    pub max_entries_per_tenant: u64,
    /// Time between two sweeps of expired keys, in milliseconds, > 0. A key counts towards the limits until it is
    /// removed.
    pub sweep_interval_ms: u64,
    /// Keys that the Writer removes at a time, > 0. No hook is committed meanwhile; a thousand take a few milliseconds.
    pub sweep_chunk: usize,
}

impl Default for DedupeConfig {
    fn default() -> Self {
        Self {
            max_entries: 100_000_000,
            max_entries_per_tenant: 30_000_000,
            sweep_interval_ms: 10_000,
            sweep_chunk: 1_000,
        }
    }
}
