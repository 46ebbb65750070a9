//! The config section `store`: the settings for opening, closing and reopening the store.

use serde::{Deserialize, Serialize};

/// Section `store`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreConfig {
    /// The timeout of an open, in milliseconds, > 0; one second is added per GiB of WAL on the disk. The open replays the
    /// WAL: too short a timeout fails the boot after a crash under load, and too long a one hides an open that hangs.
    pub open_deadline_ms: u64,
    /// The minimum time between two reopens after failed writes, in milliseconds, > 0.
    pub reopen_min_interval_ms: u64,
    /// The delay before the first retry of a failed reopen, in milliseconds, > 0. It doubles with every failure.
    pub reopen_backoff_ms: u64,
    /// The cap on that delay, in milliseconds, >= `reopen_backoff_ms`. Noticing a recovered disk can take this long.
    pub reopen_max_backoff_ms: u64,
    /// The time that a failed group's requests wait for the fence that makes their 503 true, in milliseconds, > 0. After
    /// it their connections are closed without a response, and the provider must treat the outcome as unknown.
    pub fence_deadline_ms: u64,
    /// The read rate of the background scrub, in bytes of keys and values per second; 0 turns it off. A slow scrub
    /// detects corruption late, and a fast one competes with deliveries for the disk.
    pub scrub_bytes_per_s: u64,
    /// The time from the end of one scrub to the start of the next, in milliseconds, > 0.
    pub scrub_interval_ms: u64,
    /// The size of the file that is deleted when a full disk would prevent recovery, in bytes; 0 for none. Capped at an
    /// eighth of the disk. It does not help if it is smaller than the WAL that a crash leaves.
    pub reserve_bytes: u64,
    /// With less free space beyond the reserve, new hooks get 503 `store_unavailable`, in bytes, >= 0. Capped at a
    /// sixteenth of the disk, and raised to the space that deliveries, flushes and compactions need; 0 for no floor.
    pub min_free_bytes: u64,
    /// With this much free space, hooks are accepted again, in bytes, >= `min_free_bytes`. Capped at an eighth of the
    /// disk, and raised along with the floor. If it is close to `min_free_bytes`, a nearly full disk flaps.
    pub resume_free_bytes: u64,
    /// Whether an operator must confirm the start of a new store, if the backups show that the node has had another.
    pub confirm_replacement: bool,
    /// Whether a store that is older than its backups skips the deliveries that they show as made.
    pub skip_delivered: bool,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            open_deadline_ms: 120_000,
            reopen_min_interval_ms: 5_000,
            reopen_backoff_ms: 5_000,
            reopen_max_backoff_ms: 60_000,
            fence_deadline_ms: 10_000,
            scrub_bytes_per_s: 8 << 20,
            scrub_interval_ms: 604_800_000,
            reserve_bytes: 64 << 20,
            min_free_bytes: 64 << 20,
            resume_free_bytes: 128 << 20,
            confirm_replacement: true,
            skip_delivered: true,
        }
    }
}
