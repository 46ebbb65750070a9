//! Commits copies of hooks, for a resend or a redelivery.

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
        self.send_all(vec![request]).await?.pop().unwrap_or(Err(CopyError::NotConfirmed))
    }

    /// Like [`Self::send`] for each request, in order and with one fsync. After the outer error, no copy is queued.
    pub(super) async fn send_all(
        &self,
        requests: Vec<CopyRequest>,
    ) -> Result<Vec<Result<u64, CopyError>>, CopyError> {
        let (sources, is_audited) = (self.sources.now(), self.audit.is_some());
        let encode = move |CopyRequest { hook, encoder, sinks }| {
            let value = hook.encode(encoder.version).into();
            let copy = copy_of(encoder, &sources, &hook, value, sinks.as_ref())?;
            Ok((hook.id, copy, is_audited.then(|| audit_entry(&hook, encoder.replay_id))))
        };
        let encoded = self.cpu.run_bulk(move || requests.into_iter().map(encode).collect());
        let encoded: Vec<Result<_, Exclusion>> = encoded.await.ok_or(CopyError::NotEncoded)?;

        // The Writer commits the copies, so their audit rows cannot share its batch.
        let mut copies = Vec::new();
        let mut submissions = Vec::new();
        for hook in encoded {
            submissions.push(match hook {
                Ok((hook_id, copy, entry)) => {
                    let audit_row = self.begin_audit_row(entry).await?;
                    let deliveries = copy.rows();
                    copies.push(copy);
                    Ok(SubmittedCopy { hook_id, deliveries, audit_row })
                }
                Err(exclusion) => Err(CopyError::Excluded(exclusion)),
            });
        }

        let mut answers =
            if copies.is_empty() { Vec::new() } else { self.committer.commit(copies).await }
                .into_iter();
        let mut results = Vec::new();
        for submission in submissions {
            results.push(match submission {
                Ok(copy) => copy.finish(answers.next().unwrap_or(CommitAnswer::Unknown)).await,
                Err(error) => Err(error),
            });
        }
        Ok(results)
    }

    async fn begin_audit_row(&self, entry: Option<Entry>) -> Result<Option<Pending>, CopyError> {
        let Some((audit, entry)) = self.audit.zip(entry) else { return Ok(None) };
        let pending = audit.begin(entry).await;
        if !pending.is_stored() {
            pending.discard().await;
            return Err(CopyError::NotAudited);
        }
        Ok(Some(pending))
    }
}

/// A copy whose commit is in progress.
struct SubmittedCopy {
    hook_id: HookId,
    deliveries: u64,
    audit_row: Option<Pending>,
}

impl SubmittedCopy {
    async fn finish(self, answer: CommitAnswer) -> Result<u64, CopyError> {
        if let Some(pending) = self.audit_row {
            end_audit_row(pending, &answer).await;
        }
        match outcome_of(self.hook_id, self.deliveries, answer) {
            Ok(HookOutcome::Moved { deliveries }) => Ok(deliveries),
            Ok(HookOutcome::Skipped(reason)) => Err(CopyError::Excluded(reason.into())),
            Ok(HookOutcome::Interactive) => Err(CopyError::Excluded(Exclusion::Interactive)),
            Err(StepBlocked { .. }) => Err(CopyError::NotConfirmed),
        }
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
