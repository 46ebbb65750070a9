//! The claim check's part of `ctl status`.

use super::Admin;
use crate::api::status::ClaimsReport;
use crate::model::counters::Field;

impl Admin {
    pub(super) fn claims(&self) -> Option<ClaimsReport> {
        let status = self.check_in.as_ref()?.status();
        Some(ClaimsReport {
            leases: self.counter(Field::ClaimLeases).ok(),
            uploads: status.uploads.values().sum(),
            last_error: status.error,
        })
    }
}
