//! Reports the outcome of each request to the health, the metrics, the log and live readers, and adapts the response to the provider.

use super::admit::Admitted;
use super::answer::{Answer, Outgoing};
use super::ingest::{Decided, Ingest};
use super::request_head::RequestHead;
use crate::model::ids::HookId;
use crate::model::verify::Reason;
use crate::ports::{Event, HookEvent, HookStep, IngestOutcome, RefusedReason, Rejection};
use crate::sources::Source;
use crate::spans;

impl Ingest {
    /// Reports the outcome of a hook, and returns its response. `failure` is the reason that it failed verification.
    pub(super) fn conclude(
        &self,
        admitted: &Admitted,
        (outcome, answer): Decided,
        failure: Option<Reason>,
    ) -> Outgoing {
        let source = &*admitted.source;
        self.count_outcome(admitted, outcome, failure.is_none());
        self.answered(admitted, outcome);
        let stored_as = [
            (IngestOutcome::Committed, "flagged"),
            (IngestOutcome::Discarded, "discarded"),
            (IngestOutcome::Quarantined, "quarantined"),
        ];
        let stored_as = stored_as.into_iter().find(|(of, _)| *of == outcome).map(|(_, name)| name);
        let is_accepted = stored_as.is_some() || outcome == IngestOutcome::Duplicate;
        let answer = match failure {
            // A 401 promises nothing, so it is also correct if the pen has rejected the hook or has failed.
            Some(reason) if source.answers.quarantines_with_401 => {
                unauthorized(source, reason, is_accepted)
            }
            _ if is_accepted => success(source, answer),
            _ => answer,
        };
        match failure.map(Reason::as_str) {
            None if is_accepted => {}
            Some(reason) if is_accepted => {
                self.report(
                    admitted,
                    &Rejection { stored_as, ..rejection(admitted, reason, &answer) },
                );
            }
            Some(reason) if outcome == IngestOutcome::Rejected => {
                self.rejected(admitted, reason, None, &answer)
            }
            failure => self.rejected(admitted, outcome.as_str(), failure, &answer),
        }
        let challenge = || ("www-authenticate", source.verifier.challenge().to_owned());
        let headers = (answer.status() == Some(401)).then(challenge).into_iter().collect();
        Outgoing { headers, ..answer.into() }
    }

    pub(super) fn answered(&self, admitted: &Admitted, outcome: IngestOutcome) {
        let (source_id, took) = (&admitted.source.id, admitted.started.elapsed());
        spans::describe(|span| span.text("ankusa.outcome", outcome.as_str()));
        self.events.emit(&Event::IngestAnswered { source_id, outcome, took });
    }

    /// Reports a request to a known source that is rejected before verification.
    pub(super) fn refuse(
        &self,
        admitted: &Admitted,
        (reason, answer): (RefusedReason, Answer),
    ) -> Answer {
        self.events.emit(&Event::IngestRefused { reason });
        let limit = (reason == RefusedReason::PayloadTooLarge)
            .then(|| format!("max_body_bytes is {}", admitted.max_body_bytes()));
        self.rejected(admitted, reason.as_str(), limit.as_deref(), &answer);
        answer
    }

    /// Reports a request that reaches no source. `name` is the source in its URL, or empty.
    pub(super) fn refuse_unknown(
        &self,
        head: &RequestHead,
        name: &str,
        (reason, answer): (RefusedReason, Answer),
    ) -> Answer {
        self.count_unrouted(head, reason, &answer);
        if head.method != "POST" && reason != RefusedReason::StoreUnavailable {
            return Answer::not_found();
        }
        self.events.emit(&Event::IngestRefused { reason });
        self.trace_rejected("", reason.as_str());
        self.events.rejected(&Rejection {
            source_id: "",
            reason: reason.as_str(),
            // Further segments may be a token.
            detail: name.split('/').next().filter(|name| !name.is_empty()),
            status: answer.status(),
            remote: head.remote,
            stored_as: None,
        });
        answer
    }

    pub(super) fn rejected(
        &self,
        admitted: &Admitted,
        reason: &'static str,
        detail: Option<&str>,
        answer: &Answer,
    ) {
        self.trace_rejected(&admitted.source.id, reason);
        self.report(admitted, &Rejection { detail, ..rejection(admitted, reason, answer) });
    }

    fn report(&self, admitted: &Admitted, rejection: &Rejection<'_>) {
        self.count_rejection(admitted, rejection);
        self.events.rejected(rejection);
    }

    pub(super) fn trace_rejected(&self, source_id: &str, reason: &str) {
        spans::describe(|span| span.text("ankusa.reason", reason));
        let (step, reason) = (HookStep::Rejected, Some(reason));
        self.events.hook(&HookEvent { step, source_id, id: None, attempt: None, reason });
    }

    /// Reports a stored hook or a duplicate to live readers.
    pub(super) fn trace(
        &self,
        step: HookStep,
        source: &Source,
        id: HookId,
        failure: Option<Reason>,
    ) {
        spans::describe(|span| span.text("ankusa.hook.id", id));
        let (source_id, reason) = (&source.id, failure.map(Reason::as_str));
        self.events.hook(&HookEvent { step, source_id, id: Some(id), attempt: None, reason });
    }
}

fn rejection<'a>(admitted: &'a Admitted, reason: &'static str, answer: &Answer) -> Rejection<'a> {
    Rejection {
        source_id: &admitted.source.id,
        reason,
        detail: None,
        status: answer.status(),
        remote: admitted.remote,
        stored_as: None,
    }
}

/// Returns the response of `quarantine_status: 401`. A provider that needs an empty success response, such as Xero, needs
/// an empty 401 too.
fn unauthorized(source: &Source, reason: Reason, is_quarantined: bool) -> Answer {
    let empty = source.answers.response.as_ref().filter(|it| it.body.is_empty());
    let mut answer =
        empty.map_or_else(|| Answer::verification_failed(reason.as_term_text()), Answer::said);
    if let Answer::Send { status, durable, .. } | Answer::Said { status, durable, .. } = &mut answer
    {
        (*status, *durable) = (401, is_quarantined);
    }
    answer
}

/// Converts the response to a durable hook into the one that the source's provider counts as success.
fn success(source: &Source, mut answer: Answer) -> Answer {
    if let Some(response) = &source.answers.response {
        return Answer::said(response);
    }
    if let Answer::Send { status, .. } = &mut answer {
        *status = source.answers.conventions.success_status.unwrap_or(*status);
    }
    answer
}
