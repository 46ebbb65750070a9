//! Runs the steps of replays between the other turns of dispatch.

use serde_json::json;

use super::DispatchState;
use crate::bulk::{BulkChunk, BulkCounts, BulkPage, BulkStages, Decision, KeepReason, run_stages};
use crate::dispatch::dlq::{DeadCursor, DeadPage, find, find_rows, newest_ms};
use crate::dispatch::operator::replay::{
    CHUNK, FoundDeadLetter, RevivedRows, Reviver, RowDecisions, RowReplay,
};
use crate::dispatch::{ReplayChunk, ReplayCursor, ReplayReport, ReplayRequest, ReplayStep};
use crate::model::audit::Entry;
use crate::model::bulk::Selection;
use crate::model::ids::HookId;
use crate::model::keys::DeadKey;
use crate::model::replay::{JobCursor, JobStatus, ReplayJob, SkipReason};
use crate::ports::{Direction, Event, KvError};

/// One step of a replay.
struct ReplayStages<'a> {
    state: &'a mut DispatchState,
    reviver: Reviver,
    after: Option<DeadCursor>,
    limit: usize,
    record: ReplayRecord<'a>,
    /// The rows that the step has examined, without its matches.
    page: DeadPage,
}

/// What is written in the same batch as the rows.
enum ReplayRecord<'a> {
    /// The audit row of this request.
    Audit(&'a ReplayStep),
    /// The job, with its new cursor and counts.
    Job(&'a mut ReplayJob),
}

impl BulkStages for ReplayStages<'_> {
    type Found = FoundDeadLetter;
    type Cursor = DeadCursor;
    type Error = KvError;

    async fn select(&mut self) -> Result<BulkPage<FoundDeadLetter, DeadCursor>, KvError> {
        let Reviver { store, selection, .. } = &self.reviver;
        let limit = self.limit.min(CHUNK);
        self.page = find(store, selection, None, Direction::Forward, self.after, limit).await?;
        let found = self.reviver.examine(std::mem::take(&mut self.page.found)).await?;
        Ok(BulkPage { found, next: self.page.next })
    }

    fn decide(&self, found: &FoundDeadLetter) -> Decision {
        self.reviver.decide(found)
    }

    async fn apply(
        &mut self,
        decided: Vec<(Decision, FoundDeadLetter)>,
        counts: &mut BulkCounts,
    ) -> Result<(), KvError> {
        let state = &mut *self.state;
        let now_ms = state.clock.now_ms();
        let mut revived = self.reviver.batch(decided, now_ms, state.args.version);

        let mut entries = Vec::new();
        match &mut self.record {
            // The audit trail gets the first step of a replay, and each later one that has found rows.
            ReplayRecord::Audit(step) => {
                if step.cursor.is_none() || counts.revived() + counts.skipped() > 0 {
                    entries.push(audit_entry(&step.selection, &self.reviver, counts));
                }
            }
            ReplayRecord::Job(job) => {
                advance(job, &self.page, counts, state.clock.shown_ms(now_ms));
                job.put(revived.ops.batch_mut());
            }
        }
        state.write_revived(revived, entries, counts).await
    }
}

impl DispatchState {
    pub(in crate::dispatch) async fn serve_replay(&mut self, request: ReplayRequest) {
        match request {
            ReplayRequest::Job(job, limit, reply) => {
                let _ = reply.send(self.advance_job(*job, limit).await);
                self.turn().await;
            }
            ReplayRequest::Rows(request, reply) => {
                let _ = reply.send(self.replay_rows(*request).await);
                self.turn().await;
            }
            ReplayRequest::Report(reply) => {
                let _ = reply.send(Ok(self.replay_report()));
            }
        }
    }

    /// Makes a chunk of dead letters pending again.
    pub(in crate::dispatch) async fn replay(
        &mut self,
        step: &ReplayStep,
    ) -> Result<ReplayChunk, KvError> {
        self.require_resync().await?;
        let new_id = HookId::v7(self.clock.shown_ms(self.clock.now_ms()), self.args.entropy.bits());

        // A new replay ends at the newest dead letter, so that it terminates.
        let (id, until_ms, after) = match step.cursor {
            Some(ReplayCursor { id, until_ms, after }) => (id, until_ms, Some(after)),
            None => (new_id, newest_ms(self.writer.store()).await?, None),
        };
        let bounded =
            ReplayStep { selection: step.selection.clone().up_to(until_ms), ..step.clone() };

        let BulkChunk { counts, next, .. } =
            self.revive(bounded, id, after, ReplayRecord::Audit(step)).await?;
        let next = next.map(|after| ReplayCursor { id, until_ms, after });
        Ok(BulkChunk { counts, replay_id: Some(id), next })
    }

    /// Makes up to `limit` dead letters of a job pending again, and stores its new cursor in the same batch.
    async fn advance_job(
        &mut self,
        mut job: ReplayJob,
        limit: usize,
    ) -> Result<ReplayJob, KvError> {
        self.require_resync().await?;
        let after = match &job.cursor {
            JobCursor::After(key) => DeadKey::decode(key).map(DeadCursor),
            JobCursor::Start | JobCursor::Segment { .. } => None,
        };

        let step = ReplayStep { limit: limit.max(1), ..ReplayStep::of(Selection::of_job(&job)) };
        self.revive(step, job.id, after, ReplayRecord::Job(&mut job)).await?;
        Ok(job)
    }

    async fn replay_rows(&mut self, request: RowReplay) -> Result<RowDecisions, KvError> {
        self.require_resync().await?;
        let RowReplay { replay_id, rows, selection, options } = request;
        let (store, sources) = (self.writer.store().clone(), self.args.sources.now());
        let reviver = Reviver { store, sources, selection, options, replay_id };
        let found = reviver.examine(find_rows(&reviver.store, &rows).await?).await?;

        let mut counts = BulkCounts::default();
        let mut decisions = RowDecisions::new();
        let mut decided = Vec::new();
        for dead in found {
            let decision = reviver.decide(&dead);
            counts.count(decision, 0);
            decisions.insert(dead.key(), decision);
            decided.push((decision, dead));
        }

        let has_effect = counts.revived() + counts.skipped() > 0;
        let entry = has_effect.then(|| audit_entry(&reviver.selection, &reviver, &counts));
        let revived = reviver.batch(decided, self.clock.now_ms(), self.args.version);
        self.write_revived(revived, Vec::from_iter(entry), &counts).await?;
        Ok(decisions)
    }

    async fn write_revived(
        &mut self,
        revived: RevivedRows,
        entries: Vec<Entry>,
        counts: &BulkCounts,
    ) -> Result<(), KvError> {
        // Record this before the write: a write that fails may still have been applied.
        let RevivedRows { ops, tenants } = revived;
        self.lanes.rejoined(ops.marked_lanes());
        self.record_due_now(tenants, self.clock.now_ms());

        self.writer.commit_or_apply(self.audit.as_ref(), ops.finish(), entries).await?;
        self.args.events.emit(&Event::Replayed { rows: counts.revived() });
        Ok(())
    }

    async fn revive<'a>(
        &'a mut self,
        step: ReplayStep,
        replay_id: HookId,
        after: Option<DeadCursor>,
        record: ReplayRecord<'a>,
    ) -> Result<BulkChunk<DeadCursor>, KvError> {
        let ReplayStep { selection, options, limit, is_dry_run, .. } = step;
        let store = self.writer.store().clone();
        let sources = self.args.sources.now();
        let reviver = Reviver { store, sources, selection, options, replay_id };

        let page = DeadPage::default();
        let mut stages = ReplayStages { state: self, reviver, after, limit, record, page };
        run_stages(&mut stages, is_dry_run).await
    }

    fn replay_report(&mut self) -> ReplayReport {
        let now_ms = self.clock.now_ms();
        ReplayReport {
            outcomes: std::mem::take(&mut self.replays.outcomes),
            lag_ms: self.oldest_due_ms().map_or(0, |due_ms| now_ms.saturating_sub(due_ms)),
            has_capacity: self.has_capacity(),
        }
    }
}

/// Moves a job past the rows that a step has examined.
fn advance(job: &mut ReplayJob, page: &DeadPage, counts: &BulkCounts, shown_ms: u64) {
    if let Some(DeadCursor(key)) = page.last {
        job.cursor = JobCursor::After(key.encode().to_vec());
    }
    if page.next.is_none() {
        job.set_state(JobStatus::Done, shown_ms);
    }

    job.counts.scanned += page.examined;
    job.counts.moved += counts.revived();
    job.counts.skip(SkipReason::Unreadable, counts.unreadable());
    job.counts.skip(SkipReason::NoSink, counts.kept(KeepReason::NoSink));
}

/// `requested` is the selection before the replay has bounded it.
fn audit_entry(requested: &Selection, reviver: &Reviver, counts: &BulkCounts) -> Entry {
    let selection = requested.clone();
    let detail = json!({
        "id": selection.ids.first(),
        "source_id": selection.source_id,
        "sink": selection.sinks.first(),
        "since": selection.since_ms,
        "until": selection.until_ms,
        "class": selection.reason,
        "moved": counts.revived(),
        "skipped": counts.skipped(),
        "to_sink": reviver.options.to_sink,
    });
    Entry::new("dlq.replay", reviver.replay_id.as_str())
        .tenant_if(selection.tenant_id)
        .detail(detail)
}
