//! Serves the requests of replays between the other turns of dispatch.

use ractor::RpcReplyPort;
use serde_json::json;

use super::DispatchState;
use crate::dispatch::operator::replay::{ReplayBuilder, ReplayScope, RevivedChunk};
use crate::dispatch::{ReplayChunk, ReplayReport, ReplayRequest, ReplayStep};
use crate::model::audit::Entry;
use crate::model::ids::HookId;
use crate::model::reason::INTERACTIVE;
use crate::model::replay::ReplayJob;
use crate::ports::{Event, KvError};

impl DispatchState {
    pub(in crate::dispatch) async fn serve_replay(&mut self, request: ReplayRequest) {
        match request {
            ReplayRequest::Job(job, limit, reply) => {
                let _ = reply.send(self.advance_job(*job, limit).await);
                self.turn().await;
            }
            ReplayRequest::Report(reply) => {
                let _ = reply.send(Ok(self.replay_report()));
            }
        }
    }

    /// Replays a chunk, responds, and starts the deliveries that are then due.
    pub(in crate::dispatch) async fn serve_chunk(
        &mut self,
        step: &ReplayStep,
        scope: &ReplayScope,
        reply: RpcReplyPort<Result<ReplayChunk, KvError>>,
    ) {
        let _ = reply.send(self.replay(step, scope).await);
        self.turn().await;
    }

    /// Makes a chunk of dead letters pending again.
    async fn replay(
        &mut self,
        step: &ReplayStep,
        scope: &ReplayScope,
    ) -> Result<ReplayChunk, KvError> {
        let now_ms = self.time_of_replay().await?;
        let new_id = HookId::v7(self.clock.shown_ms(now_ms), self.args.entropy.bits());
        let (_, class) = step.filter.source_and_class();
        let is_named = scope.hook_id.is_some() && !scope.is_one_of_many;
        let is_by_hand = is_named || class == Some(INTERACTIVE);
        let (to_sink, moves_unrouted) = (scope.to_sink.as_deref(), scope.moves_unrouted);
        let builder =
            ReplayBuilder { to_sink, moves_unrouted, is_by_hand, ..self.replay_builder(now_ms) };
        let revived = builder.step(step, scope.hook_id, scope.sink_id.as_deref(), new_id).await?;

        // The audit trail gets the first chunk of a replay, and each later one that has found rows.
        let chunk = revived.chunk;
        let is_audited = step.cursor.is_none() || chunk.moved + chunk.skipped > 0;
        let entry = is_audited.then(|| audit_entry(step, scope, chunk));
        self.write_revived(revived, entry, now_ms).await
    }

    /// Makes up to `limit` dead letters of a job pending again, and stores its new cursor in the same batch.
    async fn advance_job(
        &mut self,
        mut job: ReplayJob,
        limit: usize,
    ) -> Result<ReplayJob, KvError> {
        let now_ms = self.time_of_replay().await?;
        let is_by_hand = job.filter.id.is_some();
        let builder = ReplayBuilder { is_by_hand, ..self.replay_builder(now_ms) };
        let revived = builder.step_job(&mut job, limit).await?;
        self.write_revived(revived, None, now_ms).await.map(|_| job)
    }

    /// Returns the current time, once the outcome of every earlier write is known.
    async fn time_of_replay(&mut self) -> Result<u64, KvError> {
        self.require_resync().await?;
        Ok(self.clock.now_ms())
    }

    fn replay_builder(&self, now_ms: u64) -> ReplayBuilder<'_> {
        ReplayBuilder {
            store: self.writer.store(),
            sources: &self.args.sources,
            version: self.args.version,
            now_ms,
            shown_ms: self.clock.shown_ms(now_ms),
            to_sink: None,
            moves_unrouted: false,
            is_by_hand: false,
        }
    }

    async fn write_revived(
        &mut self,
        revived: RevivedChunk,
        entry: Option<Entry>,
        now_ms: u64,
    ) -> Result<ReplayChunk, KvError> {
        let RevivedChunk { chunk, ops, tenants } = revived;

        // Record this before the write: a write that fails may still have been applied.
        self.lanes.rejoined(ops.marked_lanes());
        self.record_due_now(tenants, now_ms);

        let entries = Vec::from_iter(entry);
        self.writer.commit_or_apply(self.audit.as_ref(), ops.finish(), entries).await?;
        self.args.events.emit(&Event::Replayed { rows: chunk.moved });
        Ok(chunk)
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

fn audit_entry(step: &ReplayStep, scope: &ReplayScope, chunk: ReplayChunk) -> Entry {
    let filter = &step.filter;
    let (source_id, class) = filter.source_and_class();
    let mut detail = json!({
        "id": scope.hook_id.map(|id| id.to_string()),
        "source_id": source_id,
        "sink": scope.sink_id,
        "since": filter.since_ms,
        "until": filter.until_ms,
        "class": class,
        "moved": chunk.moved,
        "skipped": chunk.skipped,
    });
    if let Some(to_sink) = &scope.to_sink {
        detail["to_sink"] = json!(to_sink);
    }
    Entry::new("dlq.replay", chunk.id.as_str()).tenant_if(filter.tenant_id.as_ref()).detail(detail)
}
