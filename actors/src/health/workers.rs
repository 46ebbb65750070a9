//! Explains the undelivered hooks of a sink: the worker's response, and the step that fits the class of the error.

use std::time::Duration;

use super::dependencies::Dependency;
use super::findings::{Finding, RESPONSE, WaitingHooks};
use super::kinds::THEN_RETRY;
use super::repairs::{SinkEvidence, UNSIGNED, repair};
use super::{Kind, SinkStatus, interactions};
use crate::dispatch::FailureKind;
use crate::dispatch::SinkFailure;
use crate::dispatch::inspect::failures::{FailureSample, SinkFailures};
use crate::model::delivery::response_text;
use crate::model::failure_cause::{FailureCause, Obstacle, RequestPart};
use crate::model::reason::ReasonClass;

/// The lengths to which an error, a response and an event type are cut.
const ERROR_CHARS: usize = 120;
const RESPONSE_CHARS: usize = 200;

/// The step for a queue whose consumer may be absent or slow.
const CHECK_CONSUMER: &str = "Check that the consumer of {source}/{name} and its handler are running, and that they keep up.";

/// The further step for a queue with `expire_after_ms`, which is often that of a developer's machine.
const REMOVE_QUEUE: &str = "If that consumer will not return, remove its sink.";

/// The repair of a failure within the node that has none of its own.
const READ_LOG: &str = "Look for the cause in the node's log.";

/// The step for dead letters that the worker never got.
const SEND_DEAD: &str =
    "To send them, run `ankusa ctl resend --outcome dead --source {source} --sink {name}`.";

/// Returns the step for the sinks whose destination the configuration lacks.
pub(super) fn add_destination(name: &str) -> String {
    format!("Add or correct destinations.{name} in the configuration, and run `ankusa ctl reload`.")
}

pub(super) fn shortened_error(error: &str) -> String {
    error.chars().take(ERROR_CHARS).collect()
}

/// Returns a worker's or a sender's text as one short line.
fn excerpt(text: &str) -> Option<String> {
    let line = response_text(text)?;
    let start: String = line.chars().take(RESPONSE_CHARS).collect();
    Some(if start == line { line } else { start + "..." })
}

/// An error, and the response that came with it.
#[derive(Clone, Copy)]
struct AttemptError<'a> {
    error: &'a str,
    cause: FailureCause,
    response: Option<&'a str>,
}

impl<'a> AttemptError<'a> {
    fn of_attempt(failure: &'a SinkFailure) -> Self {
        Self { error: &failure.error, cause: failure.cause, response: failure.response.as_deref() }
    }

    fn of_sample(sample: &'a FailureSample) -> Option<Self> {
        let error = sample.error.as_deref()?;
        let cause = FailureCause::of_reason(error);
        Some(Self { error, cause, response: sample.response.as_deref() })
    }

    const fn is_unsigned(self) -> bool {
        matches!(self.cause, FailureCause::Response { lacked: Some(RequestPart::Signature), .. })
    }

    /// Whether the node itself has kept the hook from the worker, so that the failure shows nothing about the worker.
    fn is_of_node(self) -> bool {
        match self.cause {
            FailureCause::Template | FailureCause::Filter | FailureCause::Disabled => true,
            FailureCause::Unreachable(obstacle) => matches!(
                obstacle,
                Obstacle::PlainHttpDenied
                    | Obstacle::AddressDenied
                    | Obstacle::Credentials
                    | Obstacle::Loop
            ),
            FailureCause::Suspected(_) | FailureCause::Unknown => matches!(
                ReasonClass::of(self.error),
                ReasonClass::SourceGone
                    | ReasonClass::SinkGone
                    | ReasonClass::Unreadable
                    | ReasonClass::Panicked
            ),
            FailureCause::Response { .. }
            | FailureCause::BrokenResponse
            | FailureCause::TimedOut
            | FailureCause::ProgramFailed => false,
        }
    }

    /// Whether the worker was up, and may have run the hook.
    fn is_of_handler(self) -> bool {
        FailureKind::of(self.cause, Duration::ZERO).may_have_run()
    }

    fn add_notes(self, finding: &mut Finding, label: &'static str) {
        finding.note(label, shortened_error(self.error));
        if let Some(response) = self.response.and_then(excerpt) {
            finding.note(RESPONSE, format!("\"{response}\""));
        }
    }
}

/// Names the event type that the sampled ones of so many `hooks` have in common.
fn note_event_type(sample: &FailureSample, hooks: u64, finding: &mut Finding) {
    let label =
        if sample.rows >= hooks { "Event type" } else { "Event type of the oldest failures" };
    if let Some(event_type) = sample.event_type.as_deref().and_then(excerpt) {
        finding.note(label, event_type);
    }
}

/// Returns the step for a finding whose hooks are all tests.
fn dismiss_tests(finding: &Finding) -> String {
    format!(
        "These are test hooks of `ankusa send`. If the worker need not accept them, {}.",
        finding.dismissal()
    )
}

impl SinkStatus {
    /// The failure of the last attempt, unless that has succeeded.
    pub(super) fn current_failure(&self) -> Option<&SinkFailure> {
        let attempts = self.health.as_ref().filter(|attempts| attempts.consecutive_failures > 0)?;
        attempts.last_failure.as_ref()
    }

    /// Only a success after the oldest hook of the sample, which has failed in the same way, shows that the worker accepts others.
    fn evidence(&self, sample: &FailureSample, failure: AttemptError<'_>) -> SinkEvidence {
        let oldest = AttemptError::of_sample(sample);
        let last_success_ms =
            self.health.as_ref().and_then(|attempts| attempts.last_real_success_ms);
        let accepts_others = oldest.is_some_and(|oldest| oldest.cause == failure.cause)
            && last_success_ms
                .zip(sample.received_ms)
                .is_some_and(|(success, failed)| success > failed);
        SinkEvidence {
            accepts_others,
            gets_public_host: self.keeps_host && !sample.lacks_public_host,
            gets_no_credentials: self.sends_no_credentials,
        }
    }

    /// Returns the failure of the waiting hooks. That of the last attempt is more recent, but it may be a dead letter's.
    fn failure_of_waiting(&self) -> Option<AttemptError<'_>> {
        let SinkFailures { waiting, dead } = &self.failures;
        let current = self.current_failure().map(AttemptError::of_attempt);
        let is_of_dead =
            current.is_some_and(|current| dead.error.as_deref() == Some(current.error));
        let oldest = AttemptError::of_sample(waiting);
        if is_of_dead { oldest.or(current) } else { current.or(oldest) }
    }

    /// Returns the error for the title of a failing sink's entry.
    pub(super) fn current_error(&self) -> Option<&str> {
        self.current_failure().and(self.failure_of_waiting()).map(|failure| failure.error)
    }

    /// Returns `None` if no real hook waits, or if the sink's hooks may expire.
    fn waiting_hooks(&self, now_ms: u64) -> Option<WaitingHooks> {
        let backlog = self.backlog.filter(|backlog| backlog.owed() > 0 && !self.expires)?;
        let retries = self.health.as_ref()?.retries?;

        // Jitter can halve each wait. The time limit counts from the first failure, which is not before the wait began.
        let limit_ms = retries.max_elapsed_ms.filter(|ms| *ms <= retries.backoff.horizon_ms() / 2);
        let until_ms =
            limit_ms.map(|ms| now_ms.saturating_sub(backlog.owed_waited_ms).saturating_add(ms));
        Some(WaitingHooks {
            count: backlog.owed(),
            retried_until_ms: until_ms.filter(|at| *at > now_ms),
        })
    }

    /// Completes a `step` that names the consumer of this queue.
    fn consumer_step(&self, finding: &Finding, step: &str) -> String {
        let step = finding.filled(step);
        if self.expires { format!("{step} {REMOVE_QUEUE}") } else { step }
    }

    /// Adds the cause and the step to a finding about a failing sink or its waiting hooks.
    pub(super) fn explain_waiting(&self, finding: &mut Finding, now_ms: u64) {
        // No attempt is made, so an earlier error is not the cause.
        if self.paused_at_ms.is_some() {
            self.explain_pause(finding);
            return;
        }
        if let Some(name) = self.destination_name.as_ref().filter(|_| self.lacks_destination) {
            finding.about(Dependency::Config).next(add_destination(name));
            return;
        }
        if self.is_unpolled() {
            finding.next(self.consumer_step(finding, Kind::SinksUnpolled.next_step()));
            return;
        }

        let backlog = self.backlog.unwrap_or_default();
        let sample = &self.failures.waiting;
        finding.waiting = self.waiting_hooks(now_ms);
        let Some(failure) = self.failure_of_waiting() else {
            // The node makes no attempts of its own for a queue, so there is nothing to retry.
            if self.expires || self.queue().is_some() {
                finding.next(self.consumer_step(finding, CHECK_CONSUMER));
            }
            return;
        };
        failure.add_notes(finding, "Error");
        note_event_type(sample, backlog.owed(), finding);
        if failure.is_of_node() {
            finding.about(Dependency::Sink);
        } else if self.destination_name.is_some() && failure.is_of_handler() {
            finding.about(Dependency::Handler);
        }

        // Without waiting hooks there is nothing to retry, and dead letters have their own step.
        let has_only_dead = backlog.rows == 0 && backlog.dead > 0;
        let oldest = if has_only_dead { &self.failures.dead } else { sample };
        let repair = repair(failure.cause, self.evidence(oldest, failure));
        let step = match repair.or_else(|| failure.is_of_node().then(|| READ_LOG.to_owned())) {
            _ if failure.is_unsigned() => finding.filled(UNSIGNED),
            Some(repair) if has_only_dead => repair,
            Some(repair) => format!("{repair} {}", finding.filled(THEN_RETRY)),
            None if self.expires => self.consumer_step(finding, CHECK_CONSUMER),
            None if has_only_dead => "Repair the worker.".to_owned(),
            None => finding.step(),
        };
        finding.next(step);

        if backlog.tests > 0 && backlog.owed() == 0 && finding.hooks > 0 {
            finding.next(format!("{} {}", finding.step(), dismiss_tests(finding)));
        }
    }

    /// Adds the step that ends a sink's pause.
    pub(super) fn explain_pause(&self, finding: &mut Finding) {
        match self.destination_name.as_ref().filter(|_| self.is_destination_paused) {
            Some(name) => {
                finding.next(format!("Run `ankusa ctl sinks resume --destination {name}`."))
            }
            None => finding.step_of(Kind::SinksPaused),
        };
    }

    /// Adds the cause and the step to the finding about a sink's dead letters.
    pub(super) fn explain_dead(&self, finding: &mut Finding) {
        let backlog = self.backlog.unwrap_or_default();
        let sample = &self.failures.dead;
        let failure = AttemptError::of_sample(sample);
        if failure.is_some_and(AttemptError::is_of_node) {
            let step = finding.filled(SEND_DEAD);
            finding.about(Dependency::Sink).next(step);
        } else if self.destination_name.is_some()
            && failure.is_some_and(AttemptError::is_of_handler)
        {
            finding.about(Dependency::Handler);
        }
        interactions::explain(backlog, finding);

        let real_hooks = backlog.dead_owed() + backlog.dead_interactions.count;
        if real_hooks == 0 {
            finding.next(dismiss_tests(finding));
            return;
        }

        let Some(failure) = failure else { return };
        failure.add_notes(
            finding,
            if sample.has_other_errors { "Error of the oldest" } else { "Error" },
        );
        note_event_type(sample, real_hooks, finding);

        if let Some(repair) = repair(failure.cause, self.evidence(sample, failure)) {
            finding.next(format!("{} {}", finding.filled(&repair), finding.step()));
        }
    }
}
