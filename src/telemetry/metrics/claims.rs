//! The series of claim check-in, leases and the claim sweeper.

use std::sync::atomic::AtomicU64;

use ankusa_actors::ports::ClaimEvent;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;
use super::series::Family;

#[derive(Debug)]
pub struct ClaimSeries {
    operations: Family<Counter>,
    failures: Family<Counter>,
    claims: Counter,
    bytes: Counter,
    deferred: Counter,
    leases: Gauge<u64, AtomicU64>,
    leases_pruned: Counter,
    pruned: Counter,
    sweeps: Family<Counter>,
    backlog: Gauge<u64, AtomicU64>,
    partitions: Gauge<u64, AtomicU64>,
}

impl ClaimSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        let series = Self {
            operations: to.counters(
                "ankusa_claim_check_operations",
                "Check-ins of claim packs: `ok` or `error`",
            ),
            failures: to.counters(
                "ankusa_claim_check_failures",
                "Failures of `check_in` (no object store accepted a pack) or `sweep` (a \
                 directory could not be pruned)",
            ),
            claims: to.counter("ankusa_claim_check_claims", "Bodies written to claim packs"),
            bytes: to
                .counter("ankusa_claim_check_written_bytes", "Bytes of the claim packs written"),
            deferred: to.counter(
                "ankusa_claim_check_deferred",
                "Deliveries rescheduled because their check-in failed or was slow",
            ),
            leases: to.gauge(
                "ankusa_claim_leases",
                "Claim packs that are protected from deletion, including those in their grace \
                 period",
            ),
            leases_pruned: to.counter(
                "ankusa_claim_check_leases_pruned",
                "Protections of claim packs that ended after their grace period",
            ),
            pruned: to.counter(
                "ankusa_claim_check_pruned",
                "Claim packs and stray files deleted by retention",
            ),
            sweeps: to.counters(
                "ankusa_claim_sweeps",
                "Completed claim sweeps, by whether they deleted an object: `true` or `false`",
            ),
            backlog: to.gauge(
                "ankusa_claim_check_sweep_backlog",
                "Expired objects that the claim sweeper has listed and not yet deleted. Above 0 \
                 while `claim_check.sweep_max_objects` limits it",
            ),
            partitions: to.gauge(
                "ankusa_claim_check_sweep_partitions_left",
                "Tenant directories that the current claim sweep has not finished",
            ),
        };

        // Export each series at zero before its first event.
        for result in ["ok", "error"] {
            series.operations.of([("result", result)]);
        }
        for op in ["check_in", "sweep"] {
            series.failures.of([("op", op)]);
        }
        for deleted in ["true", "false"] {
            series.sweeps.of([("deleted", deleted)]);
        }
        series
    }

    pub(crate) fn set_leases(&self, leases: u64) {
        self.leases.set(leases);
    }

    pub(super) fn emit(&self, event: ClaimEvent) {
        match event {
            ClaimEvent::CheckedIn { claims, bytes } => {
                self.operations.of([("result", "ok")]).inc();
                self.claims.inc_by(claims);
                self.bytes.inc_by(bytes);
            }
            ClaimEvent::CheckInFailed => {
                self.operations.of([("result", "error")]).inc();
                self.failures.of([("op", "check_in")]).inc();
            }
            ClaimEvent::Deferred { rows } => _ = self.deferred.inc_by(rows),
            ClaimEvent::LeasesPruned { leases } => _ = self.leases_pruned.inc_by(leases),
            ClaimEvent::Pruned { objects } => _ = self.pruned.inc_by(objects),
            ClaimEvent::SweepLeft { backlog, partitions } => {
                self.backlog.set(backlog);
                self.partitions.set(partitions);
            }
            ClaimEvent::SweepFailed => _ = self.failures.of([("op", "sweep")]).inc(),
            ClaimEvent::Swept { deleted } => {
                self.sweeps.of([("deleted", if deleted > 0 { "true" } else { "false" })]).inc();
            }
        }
    }
}
