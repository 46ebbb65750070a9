//! Starts a store without its log. Unless it was restored, the store has every hook that it has acked, so it can deliver them.
//!
//! The running node [does the work of the recovery](crate::intake::rejoin) once the log responds. If the store has been replaced
//! meanwhile, the lineage records keep it from its successor's backups, as they do for a node that never stopped.

use std::time::Duration;

use tokio::time::timeout;
use tracing::warn;

use super::{Recovery, RecoveryError};
use crate::intake::read_meta;
use crate::intake::republish::StoredHooks;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::intake::LogState;
use crate::model::keys::meta::META_INTAKE_OFF;
use crate::ports::{IntakeClass, IntakeError, KvError};
use crate::queue::dual::stored::{read_log_state, read_unlogged};
use crate::store::restore_record::LogFacts;

/// The longest wait for the log. If hooks need no log, the boot must end before those that it holds get 503.
const PATIENCE: Duration = Duration::from_secs(5);
const PATIENCE_IF_OPTIONAL: Duration = Duration::from_millis(1_500);

impl Recovery<'_> {
    /// Returns the value for [`Self::patience`].
    pub(super) fn choose_patience(&self) -> Result<Option<Duration>, KvError> {
        let meta = read_meta(self.store)?;
        let log = read_log_state(self.store)?;
        let may_defer =
            self.request.is_boot && meta.partition.is_some() && !self.is_restored(&meta, &log)?;
        if !may_defer {
            return Ok(None);
        }
        Ok(Some(if self.accepts_without_log { PATIENCE_IF_OPTIONAL } else { PATIENCE }))
    }

    /// Limits one step to [`Self::patience`].
    pub(super) async fn bounded<T, E: From<IntakeError>>(
        &self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let Some(limit) = self.patience else { return step.await };
        timeout(limit, step).await.unwrap_or_else(|_elapsed| {
            let detail = format!("it was not usable within {} ms", limit.as_millis());
            Err(IntakeError::new(IntakeClass::Unavailable, detail).into())
        })
    }

    /// Leaves the rest of the recovery to the running node.
    pub(super) async fn defer(&self, cause: &RecoveryError) -> Result<(), KvError> {
        warn!(%cause, "starting without the intake log; deliveries continue");
        let mut log = read_log_state(self.store)?;
        log.is_unchecked = true;

        // The hooks above the watermark may have no record. The first page of them supplies the oldest time.
        let watermark = read_meta(self.store)?.marks.watermark;
        let unpublished =
            StoredHooks::above(self.store, watermark).next().await?.unwrap_or_default();
        let hooks = unpublished.iter().filter_map(|(_, value)| Envelope::decode_shared(value).ok());
        log.unpublished_ms = hooks.map(|hook| hook.received_at_ms).min();

        let mut batch = Batch::default();
        log.write(&mut batch);
        self.write(batch).await
    }

    /// Treats a run in another mode as a period without records. The node deletes the evidence of that run at its start.
    pub(super) async fn note_other_mode(&self) -> Result<(), KvError> {
        if !self.may_write_log() || self.store.get(Cf::Default, META_INTAKE_OFF)?.is_none() {
            return Ok(());
        }

        // The period lasts from the last read of the log until now.
        let log = read_log_state(self.store)?;
        let mut period = read_unlogged(self.store)?;
        for at_ms in [log.read_at_ms.unwrap_or(0), self.clock.now_ms()] {
            period.add(at_ms, log.unlogged_backed_up);
        }

        let mut batch = Batch::default();
        period.write(&mut batch);
        self.write(batch).await
    }

    /// Settles the last period without records in a restored store, whose backup has the hooks that it counts. If the
    /// period had not ended, later hooks are probably lost.
    pub(super) fn inherit_unlogged(
        &self,
        log: &mut LogState,
        facts: &mut LogFacts,
    ) -> Result<(), KvError> {
        log.unlogged_backed_up = log.unlogged_recorded;
        // The report has the window of another mode already.
        let was_bypassing = read_unlogged(self.store)?.count > log.unlogged_recorded
            && self.store.get(Cf::Default, META_INTAKE_OFF)?.is_none();
        let had_local_acks = std::mem::take(&mut log.has_local_acks);
        if had_local_acks || was_bypassing {
            facts.add_gap(None, self.clock.now_ms());
        }
        Ok(())
    }
}
