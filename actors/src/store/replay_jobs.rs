//! Reads the stored replay jobs. Retention reads them here, so that it respects them while the Replayer is not running.

use super::{StoreHandle, scan};
use crate::model::cf::Cf;
use crate::model::etf::EtfError;
use crate::model::keys::{ReplayKey, is_sentinel};
use crate::model::replay::{JobKind, ReplayJob};
use crate::ports::KvError;

/// Far more rows than the Replayer keeps.
const MAX_ROWS: usize = 4_096;

impl StoreHandle {
    /// Returns every job row with its key, oldest first.
    pub(crate) async fn replay_jobs(
        &self,
    ) -> Result<Vec<(Vec<u8>, Result<ReplayJob, EtfError>)>, KvError> {
        let page = self.scan(scan(Cf::Default, ReplayKey::all(), MAX_ROWS)).await?;
        let rows =
            page.pairs.into_iter().filter(|(key, value)| !is_sentinel(Cf::Default, key, value));
        Ok(rows.map(|(key, value)| (key, ReplayJob::decode(&value))).collect())
    }

    /// Returns the running and paused jobs of one [stored](JobKind::stored) kind. A row that cannot be decoded never runs, so it needs nothing.
    pub(crate) async fn live_replay_jobs(&self, kind: JobKind) -> Result<Vec<ReplayJob>, KvError> {
        let jobs = self.replay_jobs().await?.into_iter().filter_map(|(_, job)| job.ok());
        Ok(jobs.filter(|job| job.kind.stored() == kind && job.state.is_live()).collect())
    }
}
