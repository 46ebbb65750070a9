//! `ctl catch-up`.

use std::sync::Arc;

use serde_json::json;

use super::Admin;
use crate::api::ApiError;
use crate::catch_up::{CatchUpResult, CatchUpStatus, RunError, RunOptions};
use crate::model::audit::Entry;

impl From<RunError> for ApiError {
    fn from(error: RunError) -> Self {
        match error {
            RunError::NotConfigured => Self::CatchUpNotConfigured { message: error.to_string() },
            RunError::Conflict(message) => Self::CatchUpConflict { message },
            RunError::GitHub(message) => Self::ProviderFailed { message },
            RunError::Unavailable(message) => Self::CatchUpUnavailable { message },
        }
    }
}

impl Admin {
    /// The status of each source that has `catch_up`, in id order.
    pub fn catch_up_status(&self) -> Arc<Vec<CatchUpStatus>> {
        Arc::clone(&self.catch_up.status.borrow())
    }

    /// Lists a source's deliveries now, and returns the missing hooks. Their redeliveries are requested afterwards.
    ///
    /// # Errors
    /// This node does not poll for the source, or the listing failed.
    pub async fn catch_up(
        &self,
        source_id: &str,
        options: RunOptions,
    ) -> Result<CatchUpResult, RunError> {
        if !self.settings.roles.edge {
            return Err(RunError::Conflict("catch-up requires the role edge".to_owned()));
        }

        let run = self.catch_up.run(source_id, options);
        let source = self.sources.table().now().sources.get(source_id).cloned();
        let source = match source {
            Some(source) if !options.is_dry_run => source,
            // A dry run, or a run for an unknown source, leaves no audit row.
            Some(_) | None => return run.await,
        };

        let detail =
            json!({"since": options.since_ms, "include_accepted": options.includes_accepted});
        let entry = Entry::new("source.catch_up", source_id).tenant(&source.tenant).detail(detail);
        self.audit.run(entry, run).await
    }
}
