//! The `lifecycle` part of `ctl status`.

use super::Admin;
use crate::api::status::LifecycleReport;

impl Admin {
    /// The age of the oldest change that has not reached every lifecycle sink, in milliseconds; 0 without one. `None` if
    /// lifecycle events are off.
    pub fn lifecycle_lag_ms(&self) -> Option<u64> {
        let now_ms = self.clock.now_ms();
        let oldest_ms = self.lifecycle.status().oldest_ms.unwrap_or(now_ms);
        self.audit.publishes().then(|| now_ms.saturating_sub(oldest_ms))
    }

    pub(super) fn lifecycle(&self) -> Option<LifecycleReport> {
        let lag_ms = self.lifecycle_lag_ms()?;
        let status = self.lifecycle.status();
        Some(LifecycleReport {
            cursor: status.cursor,
            backlog: self.audit.backlog().ok(),
            lag_ms,
            incarnation: status.incarnation,
            error: status.error,
            sinks: status.sinks,
        })
    }
}
