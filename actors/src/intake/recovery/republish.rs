//! Publishes the stored hooks that the log may lack: those above the watermark that the replay did not read.

use super::{Position, Recovery, RecoveryError};
use crate::intake::read_producer;
use crate::intake::republish::{StoredHooks, records};
use crate::model::ops::Ops;

impl Recovery<'_> {
    /// Returns one past the highest position that it wrote, or 0.
    pub(super) async fn republish(&self, at: &mut Position) -> Result<u64, RecoveryError> {
        let settings = &self.intake.settings;
        let producer = read_producer(self.store, &settings.node_id)?.with_writer(&at.writer);
        let (mut hooks, mut end) = (StoredHooks::above(self.store, at.marks.watermark), 0);
        while let Some(mut page) = hooks.next().await? {
            let Some(&(last, _)) = page.last() else { break };
            page.retain(|(seq, _)| !at.confirmed.contains(seq));
            let records = records(self.store, settings, &producer, page).await?;
            let count = records.len() as u64;
            if count > 0 && !self.request.dry_run {
                if end == 0 {
                    // A publish that fails can still land. The store must not take its records for another store's.
                    at.log.add_writer(&at.writer, at.next_seq);
                    self.write(self.finish(Ops::default(), at)).await?;
                }
                let partition = at.partition;
                let position =
                    self.retry(|| self.intake.log.publish(partition, records.clone())).await?;
                end = position.saturating_add(1);
                // Otherwise there are other records in between, which have to be read.
                if at.next().saturating_add(count) == end {
                    at.marks.offset = Some(position);
                }
                at.marks.watermark = last;
                self.write(self.finish(Ops::default(), at)).await?;
            }
            self.progress.send_modify(|progress| progress.summary.republished += count);
        }
        Ok(end)
    }
}
