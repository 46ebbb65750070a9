//! `GET /v1/scrub` and `POST /v1/scrub`.

use super::Admin;
use crate::api::ApiError;
use crate::api::store::{ScrubFinding, ScrubStatus, ScrubTotals};
use crate::model::units::millis;

impl Admin {
    /// The progress and findings of the scrub.
    pub fn scrub(&self) -> ScrubStatus {
        let scrub = self.scrub.snapshot();
        let findings = scrub.findings.into_iter().map(|found| ScrubFinding {
            family: found.family.name().to_owned(),
            file: found.file,
            detail: found.detail,
        });
        let last = scrub.last.map(|last| ScrubTotals {
            took_ms: millis(last.took),
            rows: last.rows,
            bytes: last.bytes,
            findings: last.findings,
        });

        ScrubStatus {
            reading: scrub.reading.map(|family| family.name().to_owned()),
            rows: scrub.rows,
            bytes: scrub.bytes,
            disk_bytes: scrub.disk_bytes,
            findings: findings.collect(),
            last,
        }
    }

    /// Starts a round of the scrub, unless one is in progress.
    ///
    /// # Errors
    /// `scrub_disabled` if `store.scrub_bytes_per_s` is 0.
    pub fn begin_scrub(&self) -> Result<(), ApiError> {
        if self.settings.store.scrub_bytes_per_s == 0 {
            let message = "store.scrub_bytes_per_s is 0".to_owned();
            return Err(ApiError::ScrubDisabled { message });
        }
        self.scrub.begin();
        Ok(())
    }
}
