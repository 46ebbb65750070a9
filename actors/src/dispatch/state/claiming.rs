//! Decides when dispatch claims, and whether the claim needs a scan.

use std::time::Duration;

use tokio::time::Instant;

use super::DispatchState;
use crate::dispatch::claim::{ClaimContext, ClaimReport};
use crate::model::ids::Seq;
use crate::ports::KvError;

/// The minimum time between claims while deliveries are in flight. It coalesces the wake-ups that every fsync sends.
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(3);

/// Scanning many idle tenants is slow, so wait this multiple of the last scan's duration before scanning again.
const SCAN_PAUSE_FACTOR: u32 = 3;

/// The upper limit of that pause, because the disk may have been the cause of a slow scan.
const MAX_SCAN_PAUSE: Duration = Duration::from_millis(50);

impl DispatchState {
    pub(super) fn wants_to_claim(&self) -> bool {
        // If every in-flight row is stalled, there is nothing to batch with: claim without waiting.
        let is_alone = || self.inflight.total().rows <= self.attempts.hanging();
        let is_scan_due = (self.woken || self.scan_requested)
            && (Instant::now() >= self.scan_after || is_alone());
        let wants = is_scan_due || self.page_was_full || self.clock.now_ms() >= self.next_scan_ms;
        wants && self.has_capacity()
    }

    /// Whether the in-flight limits allow another claim.
    pub(super) fn has_capacity(&self) -> bool {
        let config = &self.args.config;
        let inflight = self.inflight.total();
        let has_bytes = inflight.rows == 0 || inflight.bytes < config.max_inflight_bytes;
        inflight.rows < config.max_inflight && has_bytes
    }

    /// Claims one page, and sets the earliest time for the next scan.
    pub(super) async fn claim(&mut self) -> Result<(), KvError> {
        let began = Instant::now();
        let began_ms = self.clock.now_ms();
        // Clear the flag first: any later wake-up is for a newer commit.
        let was_requested = std::mem::take(&mut self.woken) || self.scan_requested;

        // The report has what was claimed before an error, so it is adopted in either case.
        let mut report = ClaimReport::default();
        let claimed = self.promote_and_claim(&mut report).await;
        self.scan_requested = claimed.is_err();
        let has_rows = report.claimed > 0;
        self.adopt_claim(report, began_ms);

        // An unrequested scan that found nothing must not delay the next hook.
        if was_requested || has_rows {
            let pause = (began.elapsed() * SCAN_PAUSE_FACTOR).min(MAX_SCAN_PAUSE);
            self.scan_after = Instant::now() + MIN_SCAN_INTERVAL.max(pause);
        }
        claimed
    }

    /// Passes the results of a claim to the other parts of dispatch.
    pub(super) fn adopt_claim(&mut self, report: ClaimReport, began_ms: u64) {
        for dead in &report.dead {
            self.record_dead_letter(dead);
        }
        for replay in &report.parked_replays {
            self.replays.parked(replay);
        }
        self.unlogged_skips += report.skipped;

        // Rows that are skipped, or whose hook is missing, were deleted with a marker.
        if !report.cleared.is_empty() {
            self.sweep.begin();
        }
        self.lanes.rejoined(report.routed.lanes);
        self.record_due_now(report.routed.tenants, began_ms);
        self.outcomes.extend(report.settled);

        for key in report.filed {
            self.record_filed(key, began_ms);
        }
        for job in report.to_check_in {
            self.queue(job);
        }
    }

    async fn promote_and_claim(&mut self, report: &mut ClaimReport) -> Result<(), KvError> {
        self.commits.receive();
        if self.closed.has_changed().unwrap_or(false) {
            self.claims.close(self.closed.borrow_and_update().clone(), &self.args.config);
        }

        // Read the sources after the mark, so that they are at least as new as those that admitted any hook up to it.
        let now_ms = self.clock.now_ms();
        let mark = self.args.mark.get();
        self.adopt_sources();

        // Route before promoting, so that a newer hook cannot overtake an unrouted one in its lane.
        self.route_waiting(now_ms, mark).await?;
        self.lanes.joined(self.commits.joined.take());
        let lanes = self.lanes.next_page(&mut self.writer).await?;
        let lanes = self.supersede(lanes, mark).await?;
        let tenants = self.lanes.promote(&mut self.writer, &lanes, now_ms, mark).await?;
        self.record_due_now(tenants, now_ms);

        self.claim_due(now_ms, mark, report).await?;
        if self.lanes.has_more() {
            self.next_scan_ms = now_ms;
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
            queues: &self.pull,
            now_ms,
            mark,
        };
        let Self { claims, writer, inflight, .. } = self;

        // The rows of recent commits need no scan, unless other rows may be due or they would overtake unclaimed ones.
        let arrived = self.commits.arrivals.take();
        let are_others_due =
            self.scan_requested || self.page_was_full || now_ms >= self.next_scan_ms;
        if !are_others_due
            && !arrived.iter().any(|key| self.unclaimed.waits_for(key.tenant))
            && let Some(claimed) =
                claims.claim_arrived(&arrived, &context, writer, inflight).await?
        {
            *report = claimed;
            self.next_scan_ms = self.next_scan_ms.min(report.next_ms.unwrap_or(now_ms));
            return Ok(());
        }

        let claimed = claims.claim(&context, writer, inflight, report).await;
        self.unclaimed = std::mem::take(&mut report.unclaimed);
        // Rows of tenants that are already at their share wait until one of their own rows finishes.
        self.page_was_full = self.unclaimed.exists() && report.is_full && report.claimed > 0;
        self.oldest_due_at_ms = report.oldest_due_ms;
        self.next_scan_ms = report.next_ms.unwrap_or(now_ms);
        claimed
    }
}
