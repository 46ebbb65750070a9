//! The answer to "is anything left?", which a drain, a rescue and a stopping node all use.
//!
//! A hook is *left* if the loss of the store would lose a delivery that somebody expects. So these are not left: a dead letter
//! or a quarantined hook that an operator has dismissed, the dead letter of a test hook or of an interactive hook, and a
//! scanner's request in the quarantine.

use tokio::time::Instant;

use super::pauses::SinkPauses;
use crate::admin::{Admin, Remaining};
use crate::api::ApiError;
use crate::dispatch::SinkRef;
use crate::dispatch::inspect::backlog::{Backlogs, CountScope};
use crate::intake::{awaits_replay, replay_end};
use crate::model::replay::{JobStatus, ReplayJob};
use crate::ports::KvError;
use crate::sources::SourceSet;
use crate::store::StoreHandle;
use crate::store::undelivered::MANY_REQUESTS;

/// The work that would be lost with a store. No delivery is in two of the counts.
#[derive(Clone, Debug, Default)]
pub struct Leftovers {
    /// Everything in the store, including the hooks that are not left.
    pub contents: Remaining,

    /// The deliveries that are due, or wait for a retry.
    pub failing: u64,
    /// The deliveries of the sinks that the store's own node has paused.
    pub paused: u64,
    /// The deliveries that wait only because the rescuer has paused their sink.
    pub held: u64,
    /// The messages of pull sinks.
    pub to_pull: u64,

    /// The hooks that running replay jobs, and paused ones, have yet to examine. A job counts at least one.
    pub replaying: u64,
    pub replay_paused: u64,

    pub dead: u64,
    /// The sinks of dead letters that their sources no longer have.
    pub missing_sinks: Vec<MissingSink>,
    pub quarantined: u64,
    pub unarchived: u64,

    pub unread_log: Option<UnreadLog>,
    /// The rows cannot be read, so the counts come from the store's counters, and may be too low.
    pub count_error: Option<String>,
}

/// A sink that was renamed or removed.
#[derive(Clone, Debug)]
pub struct MissingSink {
    pub source_id: String,
    pub sink_id: String,
    /// The name of the source's sink, if it has only one. `None` if the hooks had several, which may include that one.
    pub only_sink: Option<String>,
}

impl MissingSink {
    /// Returns the likely value of `--renamed-sink`.
    pub fn as_rename(&self) -> String {
        format!("{}={}", self.sink_id, self.only_sink.as_deref().unwrap_or("NEW"))
    }
}

/// The reason that the intake log may have hooks that the store lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreadLog {
    /// The replay has stopped because the volume is full.
    NoSpace,
    /// The replay has not run to its end.
    Awaited,
}

impl Leftovers {
    /// Counts what is left in the store of a node.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn of(admin: &Admin) -> Result<Self, ApiError> {
        let pauses = SinkPauses::of_node(&admin.store).await?;
        Self::count(admin, &pauses).await
    }

    pub(crate) async fn count(admin: &Admin, pauses: &SinkPauses) -> Result<Self, ApiError> {
        let store = &admin.store;

        // The jobs are read first, because they move hooks into the queue.
        let jobs = live_jobs(store).await?;
        let backlogs = count_backlogs(admin).await;
        let contents = admin.remaining().await?;

        // Everything is left, until the rows show otherwise.
        let mut leftovers = Self {
            contents,
            failing: contents.deliveries.unsigned_abs(),
            replaying: unexamined(&jobs, JobStatus::Running),
            replay_paused: unexamined(&jobs, JobStatus::Paused),
            dead: contents.dead.unsigned_abs(),
            quarantined: contents.quarantined as u64,
            unarchived: contents.unarchived.unsigned_abs(),
            unread_log: unread_log(store)?,
            ..Self::default()
        };

        match backlogs {
            Ok(backlogs) => {
                let sources = admin.sources.table().now();
                leftovers.classify_deliveries(&backlogs, &sources, pauses);
                leftovers.classify_dead_letters(&backlogs, &sources);
                if let Ok(quarantined) = count_quarantined(admin, &backlogs).await {
                    leftovers.quarantined = quarantined;
                }
            }
            Err(error) => leftovers.count_error = Some(error.to_string()),
        }
        Ok(leftovers)
    }

    /// The deliveries that need no operator's decision, only time or the end of a pause.
    pub(crate) const fn waiting(&self) -> u64 {
        self.failing + self.paused + self.held + self.to_pull + self.replaying + self.replay_paused
    }

    /// The waiting deliveries, the dead letters and the quarantined hooks.
    pub const fn undelivered(&self) -> u64 {
        self.waiting() + self.dead + self.quarantined
    }

    /// Moves the deliveries that wait for a pause or a consumer from `failing` to their own counts.
    fn classify_deliveries(
        &mut self,
        backlogs: &Backlogs,
        sources: &SourceSet,
        pauses: &SinkPauses,
    ) {
        self.failing = self.failing.max(backlogs.total().rows);

        for ((source_id, index), backlog) in backlogs.by_sink(sources) {
            let Some(source) = sources.sources.get(source_id) else { continue };
            let Some(sink) = SinkRef::all(source).nth(index) else { continue };
            let count = if pauses.of_node.has(sink) {
                &mut self.paused
            } else if pauses.holds(sink) {
                &mut self.held
            } else if sink.sink.pulled().is_some() {
                &mut self.to_pull
            } else {
                continue;
            };
            *count += backlog.rows;
            self.failing -= backlog.rows;
        }
    }

    fn classify_dead_letters(&mut self, backlogs: &Backlogs, sources: &SourceSet) {
        let total = backlogs.total();
        self.dead = self.dead.saturating_sub(total.dead) + total.dead_owed();

        for ((source_id, sink_id), backlog) in backlogs.orphans(sources) {
            let Some(source) = sources.sources.get(&source_id) else { continue };
            if backlog.dead_owed() > 0 {
                let only_sink = match &*source.sinks {
                    [only] if !backlogs.has_several_sinks(&source_id) => {
                        only.name().map(str::to_owned)
                    }
                    _ => None,
                };
                self.missing_sinks.push(MissingSink { source_id, sink_id, only_sink });
            }
        }
    }
}

/// Reads every waiting row, dead letter and quarantined hook's summary.
pub(super) async fn count_backlogs(admin: &Admin) -> Result<Backlogs, KvError> {
    let now_ms = admin.clock.now_ms();
    let now = Instant::now();
    let scope = CountScope { late_ms: 0, quarantine_version: Some(0) };
    admin
        .store
        .read_snapshot(move |snapshot| Backlogs::count(snapshot, now_ms, now, scope, None, None))
        .await
}

/// Counts the quarantined hooks that a provider may have sent.
async fn count_quarantined(admin: &Admin, backlogs: &Backlogs) -> Result<u64, KvError> {
    let mut left = 0;
    for (source_id, counts) in backlogs.quarantined()? {
        left += counts.undelivered;

        // A stranger's request is a provider's hook if the secret has been corrected since, or if there are many of them.
        // Many providers sign only if asked to, so unsigned requests count until the source has verified a hook.
        if counts.implausible >= MANY_REQUESTS && is_unproven(admin, source_id).await? {
            left += counts.implausible;
        } else if counts.signed.are_many() {
            left += counts.signed.count;
        } else {
            for key in &counts.signed.keys {
                left += u64::from(admin.verifies_now(key).await?);
            }
        }
    }
    Ok(left)
}

async fn is_unproven(admin: &Admin, source_id: String) -> Result<bool, KvError> {
    let sources = admin.sources.table().clone();
    admin.store.read_live(move |store| sources.tallies().is_unproven(store, &source_id)).await
}

/// The running and paused replay jobs. They are read from the store, because not every node runs the Replayer.
pub(super) async fn live_jobs(store: &StoreHandle) -> Result<Vec<ReplayJob>, KvError> {
    let jobs = store.replay_jobs().await?.into_iter().filter_map(|(_, job)| job.ok());
    Ok(jobs.filter(|job| job.state.is_live()).collect())
}

fn unexamined(jobs: &[ReplayJob], state: JobStatus) -> u64 {
    // A job's total is an estimate.
    let of_job = |job: &ReplayJob| job.counts.total.saturating_sub(job.counts.scanned).max(1);
    jobs.iter().filter(|job| job.state == state).map(of_job).sum()
}

fn unread_log(store: &StoreHandle) -> Result<Option<UnreadLog>, KvError> {
    if replay_end(store)?.is_some() {
        return Ok(Some(UnreadLog::NoSpace));
    }
    Ok(awaits_replay(store)?.then_some(UnreadLog::Awaited))
}
