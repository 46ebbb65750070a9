//! The checks before a replay: the log is usable, and has no gap after the stored offset.

use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};
use tracing::{error, warn};

use super::{Position, Recovery, RecoveryError, ReplayFrom, topic_problems};
use crate::audit::commit_without_actor;
use crate::intake::IntakeSetup;
use crate::model::audit::{Caller, Entry};
use crate::model::ids::Seq;
use crate::model::intake::IntakeMeta;
use crate::model::ops::Ops;
use crate::model::phash2;
use crate::ports::{IntakeClass, IntakeError, KvError, LogPositions};

const ALLOW_GAP_ACTION: &str = "intake.recover.allow_gap";

/// The attempts that `ankusa recover` makes to reach the log. A boot has no limit.
const OFFLINE_ATTEMPTS: u32 = 3;

/// A boot that waits for the log repeats its message this often.
const LOG_EVERY: Duration = Duration::from_secs(30);

impl Recovery<'_> {
    /// A full disk delays the open of the store, and with it the stored sources.
    pub(super) async fn wait_for_store(&self) -> Result<(), RecoveryError> {
        while !self.store.state().open || self.sources.now().is_loading {
            if !self.request.is_boot {
                return Err(RecoveryError::Open(
                    "the store or its sources cannot be read".to_owned(),
                ));
            }
            sleep(self.intake.settings.probe).await;
        }
        Ok(())
    }

    /// Returns the partition and its extent.
    pub(super) async fn wait_for_log(
        &self,
        stamped: Option<u32>,
    ) -> Result<(u32, LogPositions), RecoveryError> {
        let (mut attempts, mut logged_at) = (0, None::<Instant>);
        loop {
            let problem = match self.check_log(stamped).await {
                Ok(found) => {
                    self.progress.send_modify(|progress| progress.is_waiting = false);
                    return Ok(found);
                }
                Err(problem) => problem,
            };
            attempts += 1;
            let is_final =
                problem.class != IntakeClass::Unavailable || attempts >= OFFLINE_ATTEMPTS;
            let problem = RecoveryError::Unverified(problem.detail);
            if is_final && !self.request.is_boot {
                return Err(problem);
            }
            if self.request.is_boot && logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
                error!("waiting for the intake log: {problem}");
                logged_at = Some(Instant::now());
            }
            self.progress.send_modify(|progress| progress.is_waiting = true);
            sleep(self.intake.settings.probe).await;
        }
    }

    async fn check_log(&self, stamped: Option<u32>) -> Result<(u32, LogPositions), IntakeError> {
        let IntakeSetup { log, settings } = self.intake;
        if settings.verify_topic {
            let problems = topic_problems(&log.topic().await?, settings);
            if !problems.is_empty() {
                return Err(IntakeError::new(IntakeClass::Permanent, problems.join("; ")));
            }
        }
        let partition = match stamped {
            Some(partition) => partition,
            None => phash2::partition(settings.node_id.as_bytes(), log.partitions().await?),
        };
        Ok((partition, log.positions(partition).await?))
    }

    /// Returns the first position to replay.
    pub(super) async fn start_position(
        &self,
        meta: &IntakeMeta,
        LogPositions { earliest, end }: LogPositions,
        is_restored: bool,
        at: &mut Position,
    ) -> Result<u64, RecoveryError> {
        // A stamped store has no offset if its partition had never had a record.
        let wanted = meta.marks.offset.map(|offset| offset.saturating_add(1));
        let wanted = wanted.or(meta.node.as_ref().map(|_| 0));
        let is_recreated = wanted.is_some_and(|wanted| wanted > end);
        let start = match self.request.from {
            ReplayFrom::Stored => wanted.filter(|_| !is_recreated).unwrap_or(0).max(earliest),
            ReplayFrom::Earliest => earliest,
            ReplayFrom::Position(from) if (earliest..=end).contains(&from) => from,
            ReplayFrom::Position(from) => {
                return Err(RecoveryError::OutOfRange { from, earliest, end });
            }
        };
        let Some(wanted) = wanted.filter(|wanted| is_recreated || start > *wanted) else {
            at.marks.offset = at.marks.offset.max(start.checked_sub(1));
            return Ok(start);
        };
        at.marks.offset = start.checked_sub(1);
        let gap = if is_recreated {
            // The log has lost the records of the stored hooks too.
            at.marks.watermark = Seq(0);
            RecoveryError::Recreated { wanted, end }
        } else {
            RecoveryError::Truncated { wanted, earliest: start }
        };
        match &self.request.allow_gap {
            Some(caller) => self.accept_gap(caller, wanted, start, at).await?,
            None if is_restored => return Err(gap),
            None => warn!(
                wanted,
                earliest,
                end,
                "the intake log has a gap; the local store has every hook that was in it"
            ),
        }
        Ok(start)
    }

    /// Moves the offset past a gap, in one batch with the audit row.
    async fn accept_gap(
        &self,
        caller: &Caller,
        wanted: u64,
        earliest: u64,
        at: &Position,
    ) -> Result<(), KvError> {
        // The size of the gap is unknown if the topic was created again.
        let lost_positions = earliest.checked_sub(wanted);
        warn!(
            wanted,
            earliest,
            lost_positions,
            "accepting a gap in the intake log; hooks that were only there are lost"
        );
        self.progress
            .send_modify(|progress| progress.summary.lost_positions = lost_positions.unwrap_or(0));
        if self.request.dry_run {
            return Ok(());
        }
        let node = &self.intake.settings.node_id;
        let detail = json!({"wanted": wanted, "earliest": earliest, "lost_positions": lost_positions, "node": node});
        let entry = Entry::new(ALLOW_GAP_ACTION, node).detail(detail);
        commit_without_actor(
            self.audit.clone(),
            Some((self.finish(Ops::default(), at), caller, entry)),
        )
        .await
    }
}
