//! The operations of `ankusa drain`.

use serde::Serialize;

use super::{Admin, AdminError, SinkError};
use crate::dispatch::{Pauses, ReplayStep, RetryStep, SinkSelection};
use crate::model::cf::Cf;
use crate::model::counters::Field;
use crate::model::keys::{QuarantineKey, QuarantinePart};
use crate::replay::repair_dead_letters;
use crate::store::scan;

/// The quarantined hooks that are counted.
const MAX_QUARANTINED: usize = 100_000;

/// The contents of a store that would be lost with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Remaining {
    /// Unfinished deliveries.
    pub deliveries: i64,
    pub dead: i64,
    pub unarchived: i64,
    pub quarantined: usize,
}

impl Admin {
    /// The number of deliveries that are neither complete nor dead.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn unfinished(&self) -> Result<i64, AdminError> {
        Ok(self
            .counters_together([Field::Pending, Field::Scheduled, Field::Inflight])?
            .iter()
            .sum())
    }

    /// # Errors
    /// The store cannot be read.
    pub async fn remaining(&self) -> Result<Remaining, AdminError> {
        // The pen is read first, because a running job moves its hooks to the queue.
        let summaries = QuarantineKey::between(QuarantinePart::Summary, 0, u64::MAX);
        let page =
            self.handles.store.scan(scan(Cf::Quarantine, summaries, MAX_QUARANTINED)).await?;
        let fields =
            [Field::Pending, Field::Scheduled, Field::Inflight, Field::Dead, Field::ArchivePending];
        let [pending, scheduled, inflight, dead, unarchived] = self.counters_together(fields)?;
        let deliveries = pending + scheduled + inflight;
        Ok(Remaining { deliveries, dead, unarchived, quarantined: page.pairs.len() })
    }

    /// Makes every waiting delivery due now. With `is_all`, first ends every pause and replays the dead letters.
    ///
    /// # Errors
    /// [`SinkError::Paused`] if a sink is paused without `is_all`, because its deliveries would never finish.
    pub async fn release_backlog(&self, is_all: bool) -> Result<(), SinkError> {
        let (dispatch, set) = (&self.handles.dispatch, self.sources()?);
        let pauses = Pauses::read(&self.handles.store).await.map_err(AdminError::from)?;
        let all_sinks =
            |id: &String| SinkSelection { source_id: id.clone(), sink_id: String::new() };
        for source_id in pauses.sources() {
            if !is_all {
                return Err(SinkError::Paused);
            }
            self.set_paused(all_sinks(source_id), false).await?;
        }
        repair_dead_letters(&self.handles.store, self.handles.archive.archive().filter(|_| is_all))
            .await;
        let mut step = is_all.then(ReplayStep::default);
        while let Some(this) = step {
            let next = dispatch.replay(this.clone()).await.map_err(AdminError::from)?.next;
            step = next.map(|cursor| ReplayStep { cursor: Some(cursor), ..this });
        }
        for source in set.sources.iter() {
            let source_id = &source.id;
            let mut step =
                Some(RetryStep { sinks: all_sinks(source_id), hook: None, cursor: None });
            while let Some(this) = step {
                let next = dispatch.retry(this.clone()).await.map_err(AdminError::from)?.next;
                step = next.map(|cursor| RetryStep { cursor: Some(cursor), ..this });
            }
        }
        Ok(())
    }
}
