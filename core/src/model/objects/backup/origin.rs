//! The names of the targets, and the origin of a restored store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::BackupId;

/// One of the two object stores that can receive backups.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "BackupTarget")]
pub enum TargetName {
    Primary,
    Secondary,
}

impl TargetName {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Secondary => "secondary",
        }
    }
}

/// The backup that a store was restored from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoredFrom {
    pub backup: BackupId,
    /// The time of its checkpoint. `None` if an earlier release downloaded it.
    pub created_at_ms: Option<u64>,
    pub target: TargetName,
    /// The operator named this backup, so the store takes over even if newer ones exist.
    pub is_chosen: bool,
}

impl RestoredFrom {
    pub fn at_ms(self) -> u64 {
        self.created_at_ms.unwrap_or(self.backup.at_ms())
    }

    /// The latest backup of the primary.
    pub const fn new(backup: BackupId) -> Self {
        Self { backup, created_at_ms: None, target: TargetName::Primary, is_chosen: false }
    }
}
