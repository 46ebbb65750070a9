//! Records that the archive has hooks of this node which its store never had: the volume was lost or rolled back, and no
//! backup was restored. The hooks that the other store had not archived are lost, so the period is a gap and an item.
//!
//! The seqs of a period are those that the other store has archived. A period without any is not confirmed yet.

use tracing::warn;

use super::{Archive, ArchiveError};
use crate::model::batch::Batch;
use crate::model::ids::{HookId, Seq};
use crate::ports::Lane;
use crate::store::gaps::{Cause, Period};

/// The best protection that the node has against the loss of its volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Protection {
    #[default]
    None,
    /// The restore watcher detects a rollback.
    Backups,
    /// The intake log returns the hooks, or reports its own gap.
    Log,
}

impl Archive {
    /// Adds to the first batch of a new store the period of its possible predecessor, which has archived up to `highest`.
    pub(crate) fn suspect_predecessor(&self, highest: Seq, batch: &mut Batch) {
        if self.protection != Protection::Log {
            let seqs = Some((Seq::FIRST.0, highest.0.saturating_add(1)));
            let period = Period { from_ms: 0, to_ms: Some(self.clock.now_ms()), seqs };
            Cause::StoreReplaced.write(vec![period], batch);
        }
    }

    /// Once the predecessor's segments are catalogued, narrows its period to the time after the last of them.
    pub(crate) async fn settle_predecessor(&self, batch: &mut Batch) -> Result<(), ArchiveError> {
        let mut periods = Cause::StoreReplaced.read(&self.store)?.unwrap_or_default();
        let [Period { from_ms: from_ms @ 0, to_ms: Some(to_ms), seqs: Some((_, end)) }] =
            periods.as_mut_slice()
        else {
            return Ok(());
        };
        if let Some((at_ms, seq)) = self.last_archived(*to_ms, Seq(*end)).await? {
            (*from_ms, *end) = (at_ms.saturating_add(1).min(*to_ms), seq.plus(1).0.max(*end));
            Cause::StoreReplaced.write(periods, batch);
        }
        Ok(())
    }

    /// Compares the archive with the store as it was at `start_ms`, when its next seq was `next_seq`.
    pub(super) async fn check_rollback(
        &self,
        (start_ms, next_seq): (u64, Seq),
    ) -> Result<(), ArchiveError> {
        let mut periods = Cause::StoreReplaced.read(&self.store)?.unwrap_or_default();
        let reported = periods.iter().filter_map(|it| Some(Seq(it.seqs?.1))).max();
        let Some(highest) =
            self.highest_unknown(reported.map_or(next_seq, |it| it.max(next_seq))).await?
        else {
            return Ok(());
        };
        let from_ms = self.last_archived(start_ms, next_seq).await?.map_or(0, |it| it.0 + 1);
        let seqs = Some((next_seq.0, highest.plus(1).0));
        periods.push(Period { from_ms: from_ms.min(start_ms), to_ms: Some(start_ms), seqs });
        let mut batch = Batch::default();
        Cause::StoreReplaced.write(periods, &mut batch);
        self.store.apply_synced(batch, Lane::Background).await?;
        warn!("the archive has hooks that this store lacks, as after a rollback of its volume");
        Ok(())
    }

    /// Returns the time and the seq of the newest catalogued hook that precedes either bound.
    async fn last_archived(
        &self,
        before_ms: u64,
        before: Seq,
    ) -> Result<Option<(u64, Seq)>, ArchiveError> {
        let (mut scan, mut last) = (self.all_rows(), None);
        while let Some(rows) = self.next_rows(&mut scan).await? {
            let ends = rows.into_iter().flatten();
            let ends =
                ends.filter_map(|row| Some((HookId::parse(&row.max_id)?.at_ms(), row.last_seq)));
            last = last.max(ends.filter(|(at_ms, seq)| *at_ms < before_ms || *seq < before).max());
        }
        Ok(last)
    }
}
