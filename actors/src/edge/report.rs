//! Reports the outcome of each request to the health, the metrics, the log and live readers, and adapts the response to the provider.

use super::admit::{Admitted, EarlyRefusal};
use super::answer::{Answer, Outgoing};
use super::ingest::{Decision, Ingest};
use super::request_head::RequestHead;
use crate::model::envelope::Envelope;
use crate::model::forward::TEST_RESULT_HEADER;
use crate::model::ids::HookId;
use crate::model::verify::Reason;
use crate::ports::{
    Event, HookDetails, HookEvent, HookStep, IngestOutcome, RefusedReason, Rejection,
};
use crate::sources::Source;
use crate::spans;

/// A hook as live readers see it. It outlasts the envelope, which the commit consumes.
pub(super) struct TracedHook {
    pub(super) id: HookId,
    /// `None` unless a reader wants them. Boxed, so that they do not enlarge the future of every hook.
    pub(super) details: Option<Box<HookDetails>>,
}

impl Ingest {
    /// Reports the outcome of a hook, and returns its response. `failure` is the reason that it failed verification.
    pub(super) fn conclude(
        &self,
        admitted: &Admitted,
        decision: Decision,
        failure: Option<Reason>,
    ) -> Outgoing {
        let Decision { outcome, answer, needs_401 } = decision;
        let source = &*admitted.source;
        self.count_outcome(admitted, outcome, failure.is_none());
        self.report_outcome(admitted, outcome);

        // `ankusa send` needs the hook's id to report its deliveries, and a fixed response hides that.
        let mut headers = Vec::new();
        let is_test = admitted.traits.is_exempt && failure.is_none();
        if is_test
            && source.answers.response.is_some()
            && let Answer::Send { body, .. } = &answer
        {
            headers.push((TEST_RESULT_HEADER, body.clone()));
        }

        // Adapt the response to the provider first, because a report shows the status that is sent.
        let stored_as = unverified_stored_as(outcome);
        let is_accepted = stored_as.is_some() || outcome == IngestOutcome::Duplicate;
        let answer = match failure {
            // A 401 promises nothing, so it is also correct if the quarantine has rejected the hook or has failed.
            Some(reason) if needs_401 || source.answers.quarantines_with_401 => {
                unauthorized(source, reason, is_accepted)
            }
            _ if is_accepted => success(source, answer),
            _ => answer,
        };

        // Every hook is reported as a rejection, unless it was both verified and accepted.
        match failure.map(Reason::as_str) {
            None if is_accepted => {}
            Some(reason) if is_accepted => {
                let rejection = Rejection { stored_as, ..rejection(admitted, reason, &answer) };
                self.report(admitted, &rejection);
            }
            Some(reason) if outcome == IngestOutcome::Rejected => {
                self.report_rejected(admitted, reason, None, &answer);
            }
            detail => self.report_rejected(admitted, outcome.as_str(), detail, &answer),
        }

        if answer.status() == Some(401) {
            headers.push(("www-authenticate", source.verifier.challenge().to_owned()));
        }
        Outgoing { headers, ..answer.into() }
    }

    /// Reports the outcome and the duration of a request to the metrics and its span.
    pub(super) fn report_outcome(&self, admitted: &Admitted, outcome: IngestOutcome) {
        let source_id = &admitted.source.id;
        let took = admitted.started.elapsed();
        spans::describe(|span| span.text("ankusa.outcome", outcome.as_str()));
        self.events.emit(&Event::IngestAnswered { source_id, outcome, took });
    }

    /// Reports a request to a known source that is rejected before verification.
    pub(super) fn refuse(&self, admitted: &Admitted, refusal: EarlyRefusal) -> Answer {
        let EarlyRefusal { reason, answer, .. } = refusal;
        self.events.emit(&Event::IngestRefused { reason });
        let limit = (reason == RefusedReason::PayloadTooLarge)
            .then(|| format!("max_body_bytes is {}", admitted.max_body_bytes()));
        self.report_rejected(admitted, reason.as_str(), limit.as_deref(), &answer);
        answer
    }

    /// Reports a request that reaches no source. `name` is the source in its URL, or empty.
    pub(super) fn refuse_unknown(
        &self,
        head: &RequestHead,
        name: &str,
        refusal: EarlyRefusal,
    ) -> Answer {
        self.count_unrouted(head, &refusal);
        let EarlyRefusal { reason, answer } = refusal;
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

    /// Reports a rejected request of a known source to live readers, the health and the log.
    pub(super) fn report_rejected(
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
        let step = HookStep::Rejected;
        let reason = Some(reason);
        self.events.hook(&HookEvent { step, source_id, id: None, attempt: None, reason });
    }

    pub(super) fn traced(&self, source: &Source, hook: &Envelope) -> TracedHook {
        let details = || Box::new(HookDetails::of(hook, source.selector()));
        TracedHook { id: hook.id, details: self.events.wants_hook_details().then(details) }
    }

    /// Reports a stored hook or a duplicate to live readers.
    pub(super) fn trace(
        &self,
        step: HookStep,
        source: &Source,
        hook: &TracedHook,
        failure: Option<Reason>,
    ) {
        spans::describe(|span| span.text("ankusa.hook.id", hook.id));
        let source_id = &source.id;
        let reason = failure.map(Reason::as_str);
        let event = HookEvent { step, source_id, id: Some(hook.id), attempt: None, reason };
        self.events.hook_with_details(&event, hook.details.as_deref());
    }
}

/// Returns the `stored_as` of an unverified hook with this outcome; `None` unless the hook is new and accepted.
fn unverified_stored_as(outcome: IngestOutcome) -> Option<&'static str> {
    if outcome == IngestOutcome::Committed {
        Some("flagged")
    } else if outcome == IngestOutcome::Discarded {
        Some("discarded")
    } else if outcome == IngestOutcome::Quarantined {
        Some("quarantined")
    } else {
        None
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
    let mut answer = match &source.answers.response {
        Some(response) if response.body.is_empty() => Answer::said(response),
        Some(_) | None => Answer::verification_failed(reason.as_term_text()),
    };
    if let Answer::Send { status, durable, .. } | Answer::Said { status, durable, .. } = &mut answer
    {
        *status = 401;
        *durable = is_quarantined;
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
