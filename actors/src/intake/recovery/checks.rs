//! The checks before a replay: the log is usable, and has no gap after the stored offset.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::error;

use super::{Recovery, RecoveryError, RecoveryState, ReplayFrom, topic_problems};
use crate::audit::commit_without_actor;
use crate::intake::gap::{GapCause, LogGap};
use crate::intake::{IntakeSetup, choose_partition};
use crate::model::audit::Caller;
use crate::model::intake::{IntakeMeta, LogIdentity, LogState};
use crate::model::ops::Ops;
use crate::ports::{IntakeClass, IntakeError, LogPositions};

/// The attempts that `ankusa recover` makes to reach the log. A boot has no such limit.
const OFFLINE_ATTEMPTS: u32 = 3;

/// A boot that waits for the log repeats its message this often.
const LOG_EVERY: Duration = Duration::from_secs(30);

/// The log, and this node's partition in it.
pub(in crate::intake) struct CheckedLog {
    pub(in crate::intake) identity: LogIdentity,
    pub(in crate::intake) partitions: u32,
    pub(super) partition: u32,
    pub(in crate::intake) extent: LogPositions,
}

/// The first position to replay, and the gap before it.
pub(super) struct ReplayStart {
    pub(super) position: u64,
    pub(super) gap: Option<LogGap>,
}

impl CheckedLog {
    /// Whether the position of a stamped store is of another log.
    pub(super) fn has_replaced(&self, meta: &IntakeMeta, log: &LogState) -> bool {
        meta.partition != Some(self.partition)
            || meta.marks.next() > self.extent.end
            || (log.identity.contradicts(&self.identity)
                && !crate::canary::IGNORE_LOG_IDENTITY.is_on())
    }
}

/// Checks the topic's settings and the node's access. `stamped` is the partition that the store has used so far.
pub(in crate::intake) async fn check_log(
    intake: &IntakeSetup,
    stamped: Option<u32>,
) -> Result<CheckedLog, IntakeError> {
    let IntakeSetup { log, settings } = intake;
    if settings.verify_topic {
        let problems = topic_problems(&log.topic().await?, settings);
        if !problems.is_empty() {
            return Err(IntakeError::new(IntakeClass::Permanent, problems.join("; ")));
        }
    }

    let identity = log.identity().await?;
    let partitions = log.partitions().await?;
    let partition = choose_partition(&settings.node_id, stamped, partitions);
    log.check_access(partition).await?;
    Ok(CheckedLog { identity, partitions, partition, extent: log.positions(partition).await? })
}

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

    /// Repeats [`check_log`] until it passes, or until this recovery must not wait any longer.
    pub(super) async fn wait_for_log(
        &self,
        stamped: Option<u32>,
    ) -> Result<CheckedLog, RecoveryError> {
        let mut attempts = 0;
        let mut logged_at: Option<Instant> = None;
        loop {
            let problem = match check_log(self.intake, stamped).await {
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
            let command_fails = is_final && !self.request.is_boot;
            let starts_without_log = self.accepts_without_log && self.patience.is_some();
            if command_fails || starts_without_log {
                return Err(problem);
            }

            if self.request.is_boot
                && logged_at.is_none_or(|logged_at| logged_at.elapsed() >= LOG_EVERY)
            {
                error!("waiting for the intake log: {problem}");
                logged_at = Some(Instant::now());
            }
            tracing::debug!(retried = %problem, "waiting for the intake log");
            self.progress.send_modify(|progress| progress.is_waiting = true);
            sleep(self.intake.settings.probe).await;
        }
    }

    /// A later backup than the restored one may have a position beyond the end of a log in a bucket. The records up to there are
    /// lost, so they become a gap, and their positions are not used again. A dry run only returns that gap.
    pub(super) async fn extend_to_latest_backup(
        &self,
        meta: &IntakeMeta,
        log_state: &mut LogState,
        found: &mut CheckedLog,
    ) -> Result<Option<LogGap>, RecoveryError> {
        let log = &self.intake.log;
        // A store that has never used a log has no position in one, and its backups may predate the signing key.
        let has_used_log = log.keeps().is_some() && meta.partition.is_some();
        if !has_used_log {
            return Ok(None);
        }
        let Some(primary) = self.backup.targets().first() else { return Ok(None) };

        let latest = || async {
            primary.latest_position(self.store).await.map_err(|error| {
                let text = format!(
                    "cannot compare the end of the log with the latest backup: {error}; make that manifest readable, or \
                     delete it if its backup will never be restored"
                );
                IntakeError::new(IntakeClass::Unavailable, text)
            })
        };
        let end = self.retry(latest).await?;
        if end <= found.extent.end {
            return Ok(None);
        }

        if found.has_replaced(meta, log_state) {
            // `start` skips these positions, once the store has moved to this log.
            log_state.lost_end = log_state.lost_end.max(Some(end));
        } else if !self.may_write_log() {
            let cause = GapCause::Damaged("an object is missing");
            return Ok(Some(LogGap { wanted: found.extent.end, earliest: end, cause }));
        } else {
            // The replay then reaches the skipped positions, and reports them.
            self.retry(|| log.skip_to(&found.identity, end)).await?;
            found.extent = self.retry(|| log.positions(found.partition)).await?;
        }
        Ok(None)
    }

    /// Decides where the replay starts. `is_new` means that the store has no offset in this log.
    ///
    /// # Errors
    /// A restored store has a gap that no operator has accepted.
    pub(super) fn find_gap(
        &self,
        meta: &IntakeMeta,
        found: &CheckedLog,
        is_new: bool,
        is_restored: bool,
    ) -> Result<ReplayStart, RecoveryError> {
        let LogPositions { earliest, end } = found.extent;
        let wanted = meta.marks.next();
        let start = match self.request.from {
            ReplayFrom::Stored if !is_new => wanted.max(earliest),
            ReplayFrom::Stored | ReplayFrom::Earliest => earliest,
            ReplayFrom::Position(from) if (earliest..=end).contains(&from) => from,
            ReplayFrom::Position(from) => {
                return Err(RecoveryError::OutOfRange { from, earliest, end });
            }
        };
        let without_gap = ReplayStart { position: start, gap: None };
        let with_gap = |wanted, cause| ReplayStart {
            position: start,
            gap: Some(LogGap { wanted, earliest: start, cause }),
        };

        // The store has never used a log.
        if meta.partition.is_none() {
            // Only a node with backups trims its log, so a store that knows nothing of this one lacks those backups.
            let is_trimmed = earliest > 0 && self.intake.log.keeps().is_some();
            return Ok(if is_trimmed { with_gap(0, GapCause::Expired) } else { without_gap });
        }
        if !is_new && start <= wanted {
            return Ok(without_gap);
        }

        // A restored store lacks the hooks in the gap, so an operator must accept their loss.
        if is_restored && self.request.allow_gap.is_none() {
            return Err(if is_new {
                RecoveryError::Recreated { wanted, end }
            } else {
                RecoveryError::Truncated { wanted, earliest: start }
            });
        }
        Ok(with_gap(wanted, if is_new { GapCause::Replaced } else { GapCause::Expired }))
    }

    /// Moves the position over a gap, and stores it in one batch with the audit row unless `only_counts`.
    pub(super) async fn pass_gap(
        &self,
        gap: LogGap,
        only_counts: bool,
        state: &mut RecoveryState,
    ) -> Result<(), RecoveryError> {
        // No node would show this gap, and its cause may be only a missing signing key.
        let is_unseen = self.purpose.only_delivers() && self.request.allow_gap.is_none();
        if is_unseen && let GapCause::Damaged(cause) = gap.cause {
            let detail = format!(
                "{cause} at position {}. Restore the object, or its key in backup.signing_key. Unless another store has \
                 replaced this one, `ankusa recover --allow-gap` skips that part and keeps the later hooks",
                gap.wanted
            );
            return Err(IntakeError::new(IntakeClass::Permanent, detail).into());
        }

        // For a restored store, the gap begins at its backup.
        let since_ms = if state.is_restored { None } else { state.log.read_at_ms };
        gap.add_to(&mut state.facts, since_ms, self.clock.now_ms());
        state.advance_to(gap.earliest);

        let operator = self.request.allow_gap.clone();
        let entry = gap.report(&self.intake.settings.node_id, operator.is_some());
        let lost_positions = gap.lost_positions().unwrap_or(0);
        self.progress.send_modify(|progress| progress.summary.lost_positions += lost_positions);
        state.log.add_gap(self.clock.now_ms());
        if only_counts {
            return Ok(());
        }

        let batch = self.finish(Ops::default(), state);
        let caller = operator.unwrap_or_else(Caller::system);
        Ok(commit_without_actor(self.audit.clone(), Some((batch, &caller, entry))).await?)
    }
}
