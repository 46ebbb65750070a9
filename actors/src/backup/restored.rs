//! The choice of the target to restore from, and the lineage of a restored store.

use std::time::Duration;

use futures_util::future::try_join;
use tokio::time::timeout;

use super::standing::read_lineage;
use super::{BackupError, RestoredFrom, Target, TargetName};
use crate::model::backup::BackupId;
use crate::model::backup::lineage::{Fork, META_BACKED_UP_AT, META_LINEAGE};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::u64_value;
use crate::ports::KvError;
use crate::store::StoreHandle;

/// The longest wait for the comparison of the targets. One that is down must not delay a restore from the other.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the targets in the order in which a restore tries them: primary first, unless the secondary has a newer backup
/// of the same store. That happens while the primary is down.
pub async fn restore_order(targets: &[Target]) -> Vec<Target> {
    let mut order = targets.to_vec();
    if let [primary, secondary] = targets
        && let Ok(Ok((first, second))) =
            timeout(COMPARE_TIMEOUT, try_join(latest(primary), latest(secondary))).await
        && let Some(((first, first_store), (second, second_store))) = first.zip(second)
        && second > first
        && second_store.is_some()
        && first_store.is_none_or(|id| Some(id) == second_store)
    {
        order.reverse();
    }
    order
}

/// Returns the latest backup of a target, and its store id if that is known.
async fn latest(target: &Target) -> Result<Option<(BackupId, Option<String>)>, BackupError> {
    let head = target.head(0).await?;
    let Some(mut id) = head.latest() else { return Ok(None) };
    // A corrupt `LATEST` can contain a later id that names no backup.
    if head.record.is_some() && head.unrecorded().is_some() {
        id = target.current().await?.map_or(id, |current| current.latest);
    }
    let store_id = match head.record {
        Some(record) => Some(record.store_id),
        None => target.manifest(id).await.ok().and_then(|it| it.manifest.store_id),
    };
    Ok(Some((id, store_id)))
}

/// Records in `batch` that a restored store descends from its backup, and takes over at its first boot. A store whose
/// backup is unknown is treated like one that the operator chose.
pub(crate) fn descend_from(
    store: &StoreHandle,
    from: Option<RestoredFrom>,
    next_seq: Seq,
    batch: &mut Batch,
) -> Result<(), KvError> {
    let mut lineage = read_lineage(store)?;
    lineage.ancestors.extend(from.map(|from| from.backup));
    let targets = [TargetName::Primary, TargetName::Secondary];
    lineage.taking_over = targets.map(|target| target.as_str().to_owned()).into();
    (lineage.behind_in, lineage.earlier_bases) = Default::default();
    let at_ms = from.map(RestoredFrom::at_ms);
    let base = Fork { backup: from.map(|from| from.backup), at_ms, next_seq: next_seq.0 };
    lineage.base = from.map(|_| base).or(lineage.base);
    lineage.is_chosen = from.is_none_or(|from| from.is_chosen);
    lineage.follows_secondary = from.is_some_and(|from| from.target == TargetName::Secondary);
    batch.put(Cf::Default, META_LINEAGE, &lineage.encode());
    if let Some(at_ms) = from.and_then(|from| from.created_at_ms) {
        batch.put(Cf::Default, META_BACKED_UP_AT, &u64_value(at_ms));
    }
    Ok(())
}
