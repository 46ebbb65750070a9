//! The limits of history.

use serde::{Deserialize, Serialize};

/// Section `history`. The oldest hooks leave history at either limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct HistoryConfig {
    /// The age of the oldest hook, in days; default 30.
    pub retention_days: u32,
    /// The size on disk, in bytes; default 2 GiB.
    pub max_bytes: u64,
}

impl Default for HistoryConfig {
    fn default() -> Self {
        Self { retention_days: 30, max_bytes: 2 << 30 }
    }
}
