//! Commits a copy of one hook, for a resend or a redelivery.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::audit::{AuditHandle, Pending};
use crate::dispatch::SinkChoice;
use crate::model::audit::Entry;
use crate::model::envelope::Envelope;
use crate::model::ids::HookId;
use crate::ports::Cpu;
use crate::queue::{CommitAnswer, ReplayCommitter, ReplayEncoder};
use crate::replay::ReplayerArgs;
use crate::replay::commit::{Exclusion, HookOutcome, StepBlocked, outcome_of};
use crate::replay::redrive::copy_of;
use crate::sources::SourceTable;

pub(crate) struct CopyRequest {
    pub(crate) hook: Envelope,
    pub(crate) encoder: ReplayEncoder,
    /// `None` is every current sink of the source.
    pub(crate) sinks: Option<SinkChoice>,
}

/// The reason that a copy is not known to be queued.
#[derive(Debug)]
pub(crate) enum CopyError {
    Excluded(Exclusion),
    /// The task that encodes the copy has failed.
    NotEncoded,
    /// The audit trail cannot be written, so nothing was queued.
    NotAudited,
    /// The store has rejected the commit, or may have applied it.
    NotConfirmed,
}

pub(crate) struct CopySender<'a> {
    pub(crate) cpu: &'a Arc<dyn Cpu>,
    pub(crate) sources: &'a SourceTable,
    pub(crate) committer: &'a ReplayCommitter,
    /// `None` for a job, which has the audit row of its start instead.
    pub(crate) audit: Option<&'a AuditHandle>,
}

impl<'a> CopySender<'a> {
    pub(super) const fn of_replayer(
        args: &'a ReplayerArgs,
        audit: Option<&'a AuditHandle>,
    ) -> Self {
        Self { cpu: &args.cpu, sources: &args.sources, committer: &args.committer, audit }
    }

    /// Durably queues the copy, and returns the number of its deliveries.
    pub(crate) async fn send(&self, request: CopyRequest) -> Result<u64, CopyError> {
        let CopyRequest { hook, encoder, sinks } = request;
        let hook_id = hook.id;
        let entry = audit_entry(&hook, encoder.replay_id);

        let sources = self.sources.now();
        let encode = move || {
            let value = hook.encode(encoder.version).into();
            copy_of(encoder, &sources, &hook, value, sinks.as_ref())
        };
        let encoded = self.cpu.run_bulk(encode).await.ok_or(CopyError::NotEncoded)?;
        let copy = encoded.map_err(CopyError::Excluded)?;
        let deliveries = copy.rows();

        // The Writer commits the copy, so the audit row cannot share its batch.
        let pending = self.begin_audit_row(entry).await?;
        let answer = self.committer.commit(vec![copy]).await.pop().unwrap_or(CommitAnswer::Unknown);
        if let Some(pending) = pending {
            end_audit_row(pending, &answer).await;
        }

        match outcome_of(hook_id, deliveries, answer) {
            Ok(HookOutcome::Moved { deliveries }) => Ok(deliveries),
            Ok(HookOutcome::Skipped(reason)) => Err(CopyError::Excluded(reason.into())),
            Ok(HookOutcome::Interactive) => Err(CopyError::Excluded(Exclusion::Interactive)),
            Err(StepBlocked { .. }) => Err(CopyError::NotConfirmed),
        }
    }

    async fn begin_audit_row(&self, entry: Entry) -> Result<Option<Pending>, CopyError> {
        let Some(audit) = self.audit else { return Ok(None) };
        let pending = audit.begin(entry).await;
        if !pending.is_stored() {
            pending.discard().await;
            return Err(CopyError::NotAudited);
        }
        Ok(Some(pending))
    }
}

fn audit_entry(hook: &Envelope, replay_id: HookId) -> Entry {
    let detail = json!({"replay_id": replay_id.as_str(), "source_id": hook.source_id});
    Entry::new("hook.redeliver", hook.id.to_string()).tenant(hook.tenant()).detail(detail)
}

async fn end_audit_row(pending: Pending, answer: &CommitAnswer) {
    match answer {
        CommitAnswer::Committed(_) => pending.finish(true, Value::Null).await,
        CommitAnswer::Refused(_) | CommitAnswer::Duplicate(_) => pending.discard().await,
        // The copy may be stored, so the action is recorded as interrupted.
        CommitAnswer::Unknown => drop(pending),
    }
}
