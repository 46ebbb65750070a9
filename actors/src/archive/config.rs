//! Archive settings.

use std::fmt;
use std::sync::Arc;

use crate::ports::Blob;

/// When segments are written, where, and how long they are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveConfig {
    /// `storage.key_prefix`.
    pub key_prefix: String,
    /// This node's directory name, from [`crate::model::archive::node_name`].
    pub node: String,
    /// A segment is full when its hooks reach this many bytes.
    pub roll_bytes: u64,
    /// A partial segment is written after its first hook has waited this long.
    pub roll_ms: u64,
    /// Time between ticks. With 0, only a flush writes segments.
    pub interval_ms: u64,
    pub max_segments_per_tick: u32,
    /// Age at which catalogue rows are deleted.
    pub catalogue_retention_days: u32,
    /// Age at which the objects are deleted together with their rows; `None` keeps the objects.
    pub retention_days: Option<u32>,
    /// Whether the day scan includes the siblings of `key_prefix`.
    pub search_siblings: bool,
}

impl Default for ArchiveConfig {
    fn default() -> Self {
        Self {
            key_prefix: String::new(),
            node: "node".to_owned(),
            roll_bytes: 16 << 20,
            roll_ms: 30_000,
            interval_ms: 1_000,
            max_segments_per_tick: 16,
            catalogue_retention_days: 365,
            retention_days: None,
            search_siblings: true,
        }
    }
}

/// The object store of the archive and its settings. Hooks can be fetched from it under any role; segments are written
/// only under the role `storage`.
#[derive(Clone)]
pub struct ArchiveSetup {
    pub blob: Arc<dyn Blob>,
    pub config: ArchiveConfig,
}

impl fmt::Debug for ArchiveSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ArchiveSetup").field("config", &self.config).finish_non_exhaustive()
    }
}
