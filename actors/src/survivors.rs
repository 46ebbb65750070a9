//! The one way into the queue for a *survivor*: an acknowledged hook that the store lacks, and that the archive or the intake
//! log still has. The search of the archive and both readers of the log only find survivors. The rules are here:
//!
//! 1. A survivor counts as archived only if an index lists its id. In doubt it is archived again.
//! 2. It gets the deliveries that were recorded at its ack. Without a record the present filters decide, and the deliveries
//!    that they leave out are counted.
//! 3. It never takes the space that the store needs to deliver and delete hooks.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::archive::{Archive, ArchiveError, CataloguedIds};
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::model::intake::Record;
use crate::model::ops::Ops;
use crate::model::value_version::ValueVersion;
use crate::ports::{Clock, KvError};
use crate::queue::{ReplayCommitter, Requeued, Requeuer, Survivor};
use crate::sources::SourceTable;
use crate::store::{Demand, StoreHandle};

/// The time without progress after which a boot continues without the archive.
pub(crate) const BOOT_PATIENCE: Duration = Duration::from_secs(15);

/// The time for which no index is read after a failure.
const ARCHIVE_RETRY: Duration = Duration::from_secs(300);

/// The way in which survivors reach the store.
enum SurvivorQueue {
    /// Before the node starts. The caller chooses the seqs, and writes the batch.
    Offline(Box<Requeuer>),
    Writer(ReplayCommitter, ValueVersion),
}

pub(crate) struct Survivors {
    store: StoreHandle,
    sources: SourceTable,
    queue: SurvivorQueue,
    /// `None` without the role `storage`.
    catalogued: Option<CataloguedIds>,
    archive_failed_at: Option<Instant>,
}

/// The result of [`Survivors::admit`].
pub(crate) struct AdmittedSurvivors {
    /// The outcomes, up to the first survivor whose commit is not confirmed. The caller repeats the rest later.
    pub(crate) outcomes: Vec<Requeued>,
    /// The deliveries that may be missing, by rule 2.
    pub(crate) unsure: u64,
}

impl Survivors {
    /// For a store whose Writer is not running. `archives` is whether the node has the role `storage`.
    pub(crate) async fn offline(
        store: &StoreHandle,
        sources: &SourceTable,
        version: ValueVersion,
        archives: bool,
    ) -> Result<Self, KvError> {
        let requeuer = Requeuer::load(store, version, archives).await?;
        Ok(Self::new(store, sources, SurvivorQueue::Offline(Box::new(requeuer))))
    }

    pub(crate) fn running(
        committer: &ReplayCommitter,
        sources: &SourceTable,
        version: ValueVersion,
    ) -> Self {
        Self::new(&committer.store, sources, SurvivorQueue::Writer(committer.clone(), version))
    }

    fn new(store: &StoreHandle, sources: &SourceTable, queue: SurvivorQueue) -> Self {
        Self {
            store: store.clone(),
            sources: sources.clone(),
            queue,
            catalogued: None,
            archive_failed_at: None,
        }
    }

    /// Makes [`Self::of_records`] look for the hooks in this archive.
    pub(crate) fn checking(self, archive: Option<&Archive>) -> Self {
        Self { catalogued: archive.map(CataloguedIds::new), ..self }
    }

    pub(crate) const fn is_offline(&self) -> bool {
        matches!(self.queue, SurvivorQueue::Offline(_))
    }

    /// The Writer checks this itself.
    pub(crate) fn is_erased(&self, hook: &Envelope) -> bool {
        matches!(&self.queue, SurvivorQueue::Offline(requeuer) if requeuer.is_erased(hook))
    }

    /// Whether survivors of this total size may be admitted now.
    pub(crate) async fn has_space_for(&self, bytes: usize) -> bool {
        match self.queue {
            SurvivorQueue::Offline(_) => {
                self.store.has_space_for(Demand::Hooks(bytes as u64)).await
            }
            SurvivorQueue::Writer(..) => self.store.state().takes_hooks(),
        }
    }

    /// Returns the survivors in these records of the intake log, each with the seq that its record has.
    pub(crate) async fn of_records(
        &mut self,
        records: Vec<Record>,
    ) -> Result<Vec<(Seq, Survivor)>, KvError> {
        let ids = records.iter().map(|record| record.envelope.id).collect();
        let archived = self.archived(ids).await?;
        let survivor = |Record { seq, envelope, value }| {
            let is_archived = archived.contains(&envelope.id);
            (seq, Survivor::new(envelope, value, is_archived))
        };
        Ok(records.into_iter().map(survivor).collect())
    }

    /// Returns those of `ids` that an index lists. While the archive fails, that is none.
    async fn archived(&mut self, ids: BTreeSet<HookId>) -> Result<BTreeSet<HookId>, KvError> {
        let has_failed_recently =
            self.archive_failed_at.is_some_and(|at| at.elapsed() < ARCHIVE_RETRY);
        let Some(catalogued) = &mut self.catalogued else { return Ok(BTreeSet::new()) };
        if has_failed_recently || ids.is_empty() {
            return Ok(BTreeSet::new());
        }

        // The catalogue is local, so only the reads of the indexes have a time limit.
        let timed_out = ArchiveError::Interrupted("the object store did not respond in time");
        let found = match catalogued.load(&ids).await {
            Ok(()) => {
                timeout(BOOT_PATIENCE, catalogued.among(&ids)).await.unwrap_or(Err(timed_out))
            }
            Err(error) => Err(error),
        };

        match found {
            Ok(found) => Ok(found),
            Err(ArchiveError::Store(error)) => Err(error),
            Err(error) => {
                warn!(%error, "cannot check which recovered hooks are archived; archiving them again");
                self.archive_failed_at = Some(Instant::now());
                Ok(BTreeSet::new())
            }
        }
    }

    /// Queues survivors in order. Offline they are added to `ops` under the given seqs, which must be free, and the caller
    /// writes `ops` before the next call. The Writer assigns new seqs.
    pub(crate) async fn admit(
        &mut self,
        survivors: Vec<(Seq, Survivor)>,
        clock: &dyn Clock,
        ops: &mut Ops,
    ) -> Result<AdmittedSurvivors, KvError> {
        let sources = self.sources.now();
        let unsure_per_hook: Vec<_> =
            survivors.iter().map(|(_, survivor)| survivor.unsure(&sources)).collect();
        let outcomes = match &mut self.queue {
            SurvivorQueue::Offline(requeuer) => requeuer.write(&sources, survivors, clock, ops)?,
            SurvivorQueue::Writer(committer, version) => {
                let survivors = survivors.into_iter().map(|(_, survivor)| survivor).collect();
                committer.requeue(&sources, *version, clock.settled_ms(), survivors).await
            }
        };

        // Only a hook that was written now can lack deliveries.
        let mut unsure = 0;
        for (outcome, deliveries) in outcomes.iter().zip(unsure_per_hook) {
            if !matches!(outcome, Requeued::Present | Requeued::Erased) {
                unsure += deliveries;
            }
        }
        if unsure > 0 {
            warn!(
                deliveries = unsure,
                "recovered hooks have no record of their sinks, and the present filters leave out these deliveries; if a \
                 filter has changed since the hooks were accepted, correct it and run `ankusa ctl resend` with --since and --to-sink"
            );
        }
        Ok(AdmittedSurvivors { outcomes, unsure })
    }
}
