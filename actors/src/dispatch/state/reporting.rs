//! Reports the results of attempts: to the health of their sinks, the log, the metrics and live readers.

use std::collections::BTreeMap;

use tokio::time::Instant;
use tracing::info;

use super::DispatchState;
use crate::dispatch::attempt::governor::GovernorState;
use crate::dispatch::health::SinkHealth;
use crate::dispatch::replies::DroppedReplies;
use crate::dispatch::rows::job::FinishedAttempt;
use crate::dispatch::rows::outcome::DeadLetter;
use crate::dispatch::rows::targets::SinkTarget;
use crate::model::ids::HookId;
use crate::model::retry::Next;
use crate::ports::{Event, HookDetails, HookEvent, HookStep};

impl DispatchState {
    /// Records results, given in the order in which their attempts ended.
    pub(super) fn observe(&mut self, results: &[FinishedAttempt]) {
        for done in results {
            self.record_for_recovery(done);
            let hook = &done.job.envelope;
            let event = HookEvent {
                step: HookStep::Delivered,
                source_id: &hook.source_id,
                id: Some(hook.id),
                attempt: Some((&done.job.target.id, done.job.row.attempts.saturating_add(1))),
                reason: None,
            };
            let details = self.args.events.wants_hook_details().then(|| {
                let details = HookDetails::of(hook, done.job.target.source.selector());
                details.attempted(done.response.status, done.took_ms)
            });
            if done.result.is_success() {
                self.args.events.hook_with_details(&event, details.as_ref());
                self.health.succeeded(done);
                if let Some(report) = done.response.reply {
                    self.args.events.emit(&Event::Replied(report.outcome));
                }
                continue;
            }

            // The wait before the retry is not used here, so it needs no jitter.
            let Some(failure) = self.rules.failure(done, 0.0) else { continue };
            // A dead letter is reported once it is written.
            if matches!(failure.next, Next::RetryIn(_)) {
                let reason = Some(failure.reason.as_str());
                let event = HookEvent { step: HookStep::Failed, reason, ..event };
                self.args.events.hook_with_details(&event, details.as_ref());
            }
            self.health.failed(done, failure.reason);
        }
    }

    /// Logs and counts a dead letter. Call it after the write.
    pub(super) fn report_dead_letter(&mut self, dead: &DeadLetter) {
        self.health.dead_lettered(&self.args.instance, dead);
        self.args.events.emit(&Event::DeadLettered { source_id: &dead.source_id, sink: dead.sink });
        let event = HookEvent {
            step: HookStep::Dead,
            source_id: &dead.source_id,
            id: HookId::parse(&dead.hook_id),
            attempt: Some((&dead.sink_id, dead.attempts)),
            reason: Some(&dead.reason),
        };
        self.args.events.hook_with_details(&event, dead.details.as_deref());
    }

    pub(super) fn log_skips(&mut self) {
        let skipped = std::mem::take(&mut self.unlogged_skips);
        if skipped > 0 {
            info!("skipped {skipped} deliveries that a newer backup shows as done");
        }
    }

    pub(super) fn log_health(&mut self, now: Instant) {
        let targets = &self.targets;
        self.health
            .tick(now, |source, id| targets.of_source(source).iter().any(|target| target.id == id));
    }

    /// Whether a sink of this source has claimed the hook, or has leased it to a consumer.
    pub(in crate::dispatch) fn is_delivering(&self, source_id: &str, hook: HookId) -> bool {
        self.targets.of_source(source_id).iter().any(|target| match target.queue {
            Some(queue) => self.pull.leases.has_hook(queue, hook),
            None => self.inflight.has_hook(target.overflows.both(), hook),
        })
    }

    /// The health of every sink, by source id and sink id.
    pub(in crate::dispatch) fn sink_health(&self) -> BTreeMap<(String, String), SinkHealth> {
        let entry = |target: &SinkTarget| {
            ((target.source.id.clone(), target.id.clone()), self.health_of(target))
        };
        self.targets.all().map(|target| entry(target)).collect()
    }

    /// The governor of a pull sink is in its queue, and that of any other sink is in the scheduler.
    pub(super) fn governor_of(&self, target: &SinkTarget) -> GovernorState {
        match target.queue.and_then(|id| self.pull.by_id.get(&id)) {
            Some(queue) => queue.governor.state(None, Instant::now()),
            None => self.attempts.state(target),
        }
    }

    fn health_of(&self, target: &SinkTarget) -> SinkHealth {
        let governor = self.governor_of(target);
        let mut recorded = self.health.of(&target.source.id, &target.id);
        if !target.replies() {
            recorded.dropped_replies = DroppedReplies::default();
        }
        SinkHealth {
            breaker: governor.breaker,
            reduced_concurrency: governor.reduced_concurrency,
            pull: target.queue.and_then(|id| self.pull.status(id)),
            retries: Some(target.policy.retries(self.rules.retry)),
            failing_from: self.recoveries.failing_from(target),
            ..recorded
        }
    }
}
