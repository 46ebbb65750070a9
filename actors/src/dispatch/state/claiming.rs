//! Decides when dispatch claims, and whether the claim needs a scan.

use std::time::Duration;

use tokio::time::Instant;

use super::DispatchState;
use crate::dispatch::claim::{ClaimContext, ClaimReport};
use crate::model::ids::Seq;
use crate::ports::KvError;

/// The minimum time between claims while deliveries are in flight. It coalesces the wake-ups that every fsync sends.
const LOOK_EVERY: Duration = Duration::from_millis(3);

/// Scanning many idle tenants is slow, so wait this multiple of the last scan's duration before scanning again.
const LOOK_PAUSE: u32 = 3;

/// The upper limit of that pause, because the disk may have been the cause of a slow scan.
const LOOK_PAUSE_MAX: Duration = Duration::from_millis(50);

impl DispatchState {
    pub(super) fn wants_to_claim(&self) -> bool {
        // If every in-flight row is stalled, there is nothing to batch with: claim without waiting.
        let is_alone = || self.held.total().rows <= self.attempts.hanging();
        let looks = (self.woken || self.look) && (Instant::now() >= self.look_after || is_alone());
        let wants = looks || self.more || self.clock.now_ms() >= self.next_look_ms;
        wants && self.has_room()
    }

    pub(super) fn has_room(&self) -> bool {
        let (config, held) = (&self.args.config, self.held.total());
        let has_bytes = held.rows == 0 || held.bytes < config.max_inflight_bytes;
        held.rows < config.max_inflight && has_bytes
    }

    pub(super) async fn claim(&mut self) -> Result<(), KvError> {
        let began = Instant::now();
        // Clear the flag first: any later wake-up is for a newer commit.
        let was_asked = std::mem::take(&mut self.woken) || self.look;
        let mut report = ClaimReport::default();
        let claimed = self.promote_and_claim(&mut report).await;
        self.look = claimed.is_err();
        report.dead.iter().for_each(|dead| self.announce(dead));
        // Rows whose hook is missing were deleted with a marker.
        if !report.cleared.is_empty() {
            self.sweep.begin();
        }
        self.outcomes.extend(report.settled);
        // An unrequested scan that found nothing must not delay the next hook.
        if was_asked || report.claimed > 0 {
            let pause = (began.elapsed() * LOOK_PAUSE).min(LOOK_PAUSE_MAX);
            self.look_after = Instant::now() + LOOK_EVERY.max(pause);
        }
        claimed
    }

    async fn promote_and_claim(&mut self, report: &mut ClaimReport) -> Result<(), KvError> {
        self.commits.receive();
        let (now_ms, mark) = (self.clock.now_ms(), self.args.mark.get());
        // Read the sources after the mark, so that they are at least as new as those that admitted any hook up to it.
        self.follow_sources();
        self.lanes.joined(self.commits.joined.take());
        let promoted = self.lanes.promote(&mut self.writer, now_ms, mark).await?;
        self.promoted(promoted.tenants, now_ms);
        self.claim_due(now_ms, mark, report).await?;
        if promoted.more {
            self.next_look_ms = now_ms;
        }
        Ok(())
    }

    async fn claim_due(
        &mut self,
        now_ms: u64,
        mark: Seq,
        report: &mut ClaimReport,
    ) -> Result<(), KvError> {
        let context = ClaimContext {
            config: &self.args.config,
            targets: &self.targets,
            rules: &self.rules,
            attempts: &self.attempts,
            now_ms,
            mark,
        };
        let (claims, writer, held) = (&mut self.claims, &mut self.writer, &mut self.held);
        let arrived = self.commits.arrivals.take();
        let are_others_due = self.look || self.more || now_ms >= self.next_look_ms;
        if !are_others_due
            && !arrived.iter().any(|key| self.left.waits_for(key.tenant))
            && let Some(claimed) = claims.claim_arrived(&arrived, &context, writer, held).await?
        {
            *report = claimed;
            self.next_look_ms = self.next_look_ms.min(report.next_ms.unwrap_or(now_ms));
            return Ok(());
        }
        let claimed = claims.claim(&context, writer, held, report).await;
        self.left = std::mem::take(&mut report.left);
        // Rows of tenants that are already at their share wait until one of their own rows finishes.
        self.more = self.left.is_something() && report.is_full && report.claimed > 0;
        self.oldest_due_at_ms = report.oldest_due_ms;
        self.next_look_ms = report.next_ms.unwrap_or(now_ms);
        claimed
    }
}
