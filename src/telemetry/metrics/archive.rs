//! The series of the archive, and of the restore report.

use std::sync::atomic::AtomicU64;

use ankusa_actors::health::RestoreHealth;
use ankusa_actors::ports::ArchiveEvent;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;

#[derive(Debug)]
pub struct ArchiveSeries {
    segments: Counter,
    records: Counter,
    bytes: Counter,
    failures: Counter,
    skipped: Counter,
    pruned: Counter,
    oldest_age: Gauge<f64, AtomicU64>,
    restore_pending: Gauge,
    resend_until: Gauge,
}

impl ArchiveSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        Self {
            segments: to.counter("ankusa_compact_segments", "Segments written to the archive"),
            records: to.counter("ankusa_compact_records", "Hooks written to the archive"),
            bytes: to.counter(
                "ankusa_compact_bytes",
                "Bytes of the segments written to the archive",
            ),
            failures: to.counter(
                "ankusa_archive_failures",
                "Failed attempts to write a segment or to apply retention",
            ),
            skipped: to.counter(
                "ankusa_archive_skipped",
                "Hooks not archived because their stored value is missing or undecodable",
            ),
            pruned: to.counter(
                "ankusa_archive_catalogue_pruned",
                "Segments removed from the catalogue by retention",
            ),
            oldest_age: to.gauge(
                "ankusa_archive_oldest_unarchived_age_seconds",
                "Age of the oldest hook that waits to be archived; 0 if there is none",
            ),
            restore_pending: to.gauge(
                "ankusa_restore_archive_pending",
                "1 while a restored store has not read every segment that was archived after its backup",
            ),
            resend_until: to.gauge(
                "ankusa_restore_resend_until_timestamp_seconds",
                "End of the window for which providers must resend after a restore; 0 if there is none",
            ),
        }
    }

    pub(crate) fn set_oldest_age_ms(&self, age_ms: u64) {
        self.oldest_age.set(age_ms as f64 / 1_000.0);
    }

    pub(crate) fn set_restore(&self, restore: &RestoreHealth) {
        self.restore_pending.set(restore.is_archive_pending.into());
        self.resend_until.set((restore.resend_until_ms.unwrap_or(0) / 1_000).cast_signed());
    }

    pub(super) fn emit(&self, event: ArchiveEvent) {
        match event {
            ArchiveEvent::Compacted { hooks, bytes } => {
                self.segments.inc();
                self.records.inc_by(hooks);
                self.bytes.inc_by(bytes)
            }
            ArchiveEvent::Failed => self.failures.inc(),
            ArchiveEvent::Skipped { hooks } => self.skipped.inc_by(hooks),
            ArchiveEvent::Pruned => self.pruned.inc(),
        };
    }
}
