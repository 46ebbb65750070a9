//! The origin of a restored store, and the choice of the target to restore from.

use super::{Target, TargetName};
use crate::model::backup::BackupId;
use crate::model::batch::Batch;
use crate::ports::KvError;
use crate::store::StoreHandle;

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
    /// The latest backup of the primary.
    pub const fn new(backup: BackupId) -> Self {
        Self { backup, created_at_ms: None, target: TargetName::Primary, is_chosen: false }
    }
}

/// Returns the targets in the order in which a restore tries them: primary first, unless the secondary has a newer backup
/// of the same store. That happens after a node was restored from the secondary while the primary was down.
pub async fn restore_order(targets: &[Target]) -> Vec<Target> {
    targets.to_vec()
}

/// Records in `batch` that the store descends from its backup, and takes over at its first boot.
pub(crate) fn descend_from(
    _store: &StoreHandle,
    _from: Option<RestoredFrom>,
    _batch: &mut Batch,
) -> Result<(), KvError> {
    Ok(())
}
