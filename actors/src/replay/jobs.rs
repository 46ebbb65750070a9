//! The jobs in memory, and their rows. Every change is written first, and then adopted and published.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tracing::warn;

use super::handle::{JobView, ReplayError};
use super::{ReplayHandle, ReplayerArgs};
use crate::audit::AuditHandle;
use crate::model::audit::Entry;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::digest::sha256_hex;
use crate::model::ids::HookId;
use crate::model::keys::ReplayKey;
use crate::model::replay::{JobStatus, ReplayJob};
use crate::ports::{Event, KvError, Lane, ReplayEvent, ReplayWait};
use crate::store::{Lease, RowWriter, not_settled};

/// Finished jobs that are kept. The one that finished first is deleted first.
const MAX_FINISHED_JOBS: usize = 100;

pub(super) struct Jobs {
    args: ReplayerArgs,
    rows: RowWriter,
    jobs: BTreeMap<HookId, ReplayJob>,
    /// The generation of the store that `jobs` matches; `None` if they must be read again.
    generation: Option<u64>,
}

impl Jobs {
    pub(super) fn new(args: &ReplayerArgs) -> Self {
        let rows = RowWriter::new(args.store.clone());
        Self { args: args.clone(), rows, jobs: BTreeMap::new(), generation: None }
    }

    pub(super) fn get(&self, id: HookId) -> Option<&ReplayJob> {
        self.jobs.get(&id)
    }

    /// Iterates oldest first.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &ReplayJob> {
        self.jobs.values()
    }

    pub(super) fn is_current(&self) -> bool {
        self.generation == Some(self.args.store.state().generation)
    }

    /// Records that a row may differ from the job in memory.
    pub(super) fn invalidate(&mut self) {
        self.generation = None;
    }

    /// Keeps the store in the generation that the jobs were read in, for as long as the lease exists.
    pub(super) fn lease(&self) -> Result<Lease, KvError> {
        let lease = self.args.store.lease()?;
        if self.generation == Some(lease.generation()) { Ok(lease) } else { Err(not_settled()) }
    }

    /// Reads the jobs from the store.
    pub(super) async fn load(&mut self) -> Result<(), ReplayError> {
        self.rows.check_reopened()?;
        let generation = self.args.store.state().generation;
        if self.args.handle.published.borrow().has_had_jobs {
            // A barrier: this lane is ordered, so a write that a killed predecessor left in flight lands first.
            let mut barrier = Batch::default();
            barrier.delete(Cf::Default, ReplayKey::PREFIX);
            self.rows.apply_on(barrier, Lane::Commit).await?;
        }
        let rows = self.args.store.replay_jobs().await?;
        self.jobs.clear();
        for (key, job) in rows {
            let key = String::from_utf8_lossy(&key);
            match job {
                Ok(job) if key.get(ReplayKey::PREFIX.len()..) == Some(job.id.as_str()) => {
                    self.jobs.insert(job.id, job);
                }
                Ok(_) => warn!(?key, "ignoring a replay job that is stored under another id"),
                Err(error) => warn!(?key, %error, "ignoring a replay job that cannot be decoded"),
            }
        }
        self.rows.settled();
        self.generation = Some(generation);
        let views =
            self.jobs.values().map(|job| (job.id, JobView { job: job.clone(), waiting: None }));
        self.publish(|jobs| *jobs = views.collect());
        Ok(())
    }

    /// Writes a job, with an fsync if `is_synced`. Without one, a power cut only returns it to an earlier position.
    pub(super) async fn save(&mut self, job: ReplayJob, is_synced: bool) -> Result<(), KvError> {
        self.save_audited(job, is_synced, None).await
    }

    /// Like [`Self::save`]. With a trail, the change gets a row and is always synced.
    pub(super) async fn save_audited(
        &mut self,
        job: ReplayJob,
        is_synced: bool,
        audit: Option<&AuditHandle>,
    ) -> Result<(), KvError> {
        let _lease = self.lease()?;
        let (mut batch, expired) = (Batch::default(), self.expired_by(&job));
        job.put(&mut batch);
        for id in &expired {
            batch.delete(Cf::Default, &ReplayKey(id.as_str()).encode());
        }
        self.args.handle.published.send_modify(|published| published.has_had_jobs = true);
        let written = if let Some(audit) = audit {
            let entry = self.entry(&job);
            self.rows.commit(audit, batch, [entry]).await
        } else if is_synced {
            self.rows.apply_synced(batch, Lane::Commit).await
        } else {
            self.rows.apply_on(batch, Lane::Commit).await
        };
        written.inspect_err(|_| self.invalidate())?;
        self.jobs.retain(|id, _| !expired.contains(id));
        self.jobs.insert(job.id, job.clone());
        self.publish(|jobs| {
            jobs.retain(|id, _| !expired.contains(id));
            let is_running = job.state == JobStatus::Running;
            let waiting = jobs.remove(&job.id).and_then(|view| view.waiting).filter(|_| is_running);
            jobs.insert(job.id, JobView { job, waiting });
        });
        Ok(())
    }

    /// Describes the change from the stored job to `job`.
    fn entry(&self, job: &ReplayJob) -> Entry {
        let action = match self.get(job.id) {
            None => "replay.create",
            Some(_) if job.state == JobStatus::Cancelled => "replay.cancel",
            Some(_) => "replay.update",
        };
        Entry::new(action, job.id.as_str()).detail(json!({
            "kind": job.kind.as_str(),
            "filter": recorded_selection(job),
            "state": job.state.as_str(),
            "rate": job.rate,
            "max_lag_ms": job.max_lag_ms,
        }))
    }

    pub(super) async fn delete(&mut self, id: HookId) -> Result<(), KvError> {
        let (_lease, mut batch) = (self.lease()?, Batch::default());
        batch.delete(Cf::Default, &ReplayKey(id.as_str()).encode());
        self.rows.apply_synced(batch, Lane::Commit).await.inspect_err(|_| self.invalidate())?;
        self.jobs.remove(&id);
        self.publish(|jobs| drop(jobs.remove(&id)));
        Ok(())
    }

    /// The other finished jobs that exceed the limit once `job` is written. Failed ones go last, because they need attention.
    fn expired_by(&self, job: &ReplayJob) -> Vec<HookId> {
        if job.state.is_live() {
            return Vec::new();
        }
        let others = self.iter().filter(|other| !other.state.is_live() && other.id != job.id);
        let mut finished: Vec<_> =
            others.map(|it| ((it.state == JobStatus::Failed, it.finished_at_ms), it.id)).collect();
        finished.sort_unstable();
        finished.truncate((finished.len() + 1).saturating_sub(MAX_FINISHED_JOBS));
        finished.into_iter().map(|(_, id)| id).collect()
    }

    pub(super) fn set_waiting(&self, id: HookId, waiting: Option<(ReplayWait, Option<String>)>) {
        self.publish(|jobs| {
            let view = jobs.get_mut(&id).filter(|view| view.job.state == JobStatus::Running);
            if let Some(view) = view {
                view.waiting = waiting;
            }
        });
    }

    fn publish(&self, change: impl FnOnce(&mut BTreeMap<HookId, JobView>)) {
        let ReplayHandle { published, .. } = &self.args.handle;
        let count = |jobs: &BTreeMap<HookId, JobView>| {
            [JobStatus::Running, JobStatus::Paused]
                .map(|state| jobs.values().filter(|view| view.job.state == state).count() as u64)
        };
        let (mut before, mut after) = ([0; 2], [0; 2]);
        published.send_modify(|published| {
            let jobs = published.jobs.get_or_insert_default();
            before = count(jobs);
            change(jobs);
            after = count(jobs);
            published.has_had_jobs |= !jobs.is_empty();
        });
        if before != after {
            let [running, paused] = after;
            self.args.events.emit(&Event::Replay(ReplayEvent::Jobs { running, paused }));
        }
    }
}

/// Returns a job's selection for the audit trail and the log. A payload filter can name a customer, so they get its digest.
pub(super) fn recorded_selection(job: &ReplayJob) -> Value {
    let mut selection = job.selection();
    if let Some(filter) = selection.get_mut("filter") {
        *filter = json!(format!("sha256:{}", sha256_hex(filter.to_string().as_bytes())));
    }
    selection
}
