//! Keeps the latest backup usable for a recovery: it must name the current log, and the log must still have its offset.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::actor::IntakeArgs;
use super::read_meta;
use crate::ports::LogPositions;
use crate::queue::dual::publish::{POLL_INTERVAL, within_limit};
use crate::queue::dual::{Fact, Hold, Retention};

/// The delay after a failed backup for which the acks wait.
const RETRY_HELD: Duration = Duration::from_secs(2);

/// The delay between two backups that retention causes.
const RETRY_AT_RISK: Duration = Duration::from_secs(60);

/// The delay between two reads of `retention.ms`.
const DESCRIBE_EVERY: Duration = Duration::from_secs(600);

#[derive(Default)]
struct Watch {
    /// A time, the epoch then, and the position after the stored offset. A later checkpoint has that position or a higher.
    sample: Option<(Instant, u64, u64)>,
    /// The latest backup's position, and the partition's earliest one when that backup was first seen.
    baseline: Option<(u64, u64)>,
    /// The time of the last read of `retention.ms`, and the last value.
    described: Option<Instant>,
    retention: Option<Duration>,
    attempted: Option<Instant>,
}

pub(super) async fn safeguard(args: IntakeArgs) {
    let (mut watch, mut is_failing) = (Watch::default(), false);
    loop {
        let mut delay = POLL_INTERVAL;
        match args.handle.hold() {
            None | Some(Hold::Replaying) if args.handle.producer().is_some() => {
                watch.check(&args).await
            }
            None | Some(Hold::LogReplaced | Hold::Unchecked | Hold::Replaying) => {}
            Some(Hold::AwaitingBackup) => {
                let secured = args.secure().await;
                match &secured {
                    Ok(()) => {
                        info!("a backup contains the position in the intake log; accepting hooks")
                    }
                    Err(reason) if !is_failing => error!(
                        reason,
                        "the intake log is not used until a backup contains the position in it; retrying"
                    ),
                    Err(_logged) => {}
                }
                (is_failing, delay) = (secured.is_err(), RETRY_HELD);
            }
        }
        sleep(delay).await;
    }
}

impl IntakeArgs {
    /// Takes a backup that contains the current position.
    pub(super) async fn secure(&self) -> Result<(), String> {
        let epoch = self.handle.destination(0).epoch;
        let next = self.save().await.ok_or("the store does not accept writes")?;
        self.backup.secure().await.map_err(|error| error.to_string())?;
        self.backed_up(epoch, next);
        Ok(())
    }

    fn backed_up(&self, epoch: u64, next: u64) {
        if self.handle.backed_up(epoch) {
            self.note(Fact::BackedUp { epoch, next });
        }
    }
}

impl Watch {
    async fn check(&mut self, args: &IntakeArgs) {
        self.follow_backups(args);
        let (Some(backed_up), Some(unread)) =
            (args.handle.log_state().backed_up, args.handle.unread())
        else {
            return;
        };
        let (retention, earliest) =
            (self.assess(args, backed_up, unread.extent).await, unread.extent.earliest);
        let has_changed = args.handle.retention() != retention;
        args.note(Fact::Retention { epoch: unread.epoch, retention });
        match (has_changed, retention) {
            (false, _) => {}
            (true, Retention::Ok) => {
                info!("the intake log has every record since the latest backup")
            }
            (true, Retention::AtRisk) => warn!(
                backed_up,
                earliest,
                "the intake log's retention is about to pass the latest backup; taking a backup"
            ),
            (true, Retention::Passed) => error!(
                backed_up,
                earliest,
                "the intake log's retention has passed the latest backup, so a recovery would fail; taking a backup"
            ),
        }
        if retention != Retention::Ok
            && self.attempted.is_none_or(|at| at.elapsed() >= RETRY_AT_RISK)
        {
            // The Backup actor reports a failure.
            let _ = args.secure().await;
            self.attempted = Some(Instant::now());
        }
    }

    fn follow_backups(&mut self, args: &IntakeArgs) {
        let status = args.backup.status();
        if let Some(((at, epoch, next), last)) = self.sample.zip(status.last)
            && last.taken_at > at
        {
            args.backed_up(epoch, next);
        }
        let epoch = args.handle.destination(0).epoch;
        if !status.is_running
            && args.handle.hold().is_none_or(|hold| hold == Hold::Replaying)
            && let Ok(meta) = read_meta(&args.store)
        {
            self.sample = Some((Instant::now(), epoch, meta.marks.next()));
        }
    }

    async fn assess(
        &mut self,
        args: &IntakeArgs,
        backed_up: u64,
        extent: LogPositions,
    ) -> Retention {
        let LogPositions { earliest, end } = extent;
        self.baseline = self.baseline.filter(|(position, _)| *position == backed_up);
        let is_shrinking = earliest > self.baseline.get_or_insert((backed_up, earliest)).1;
        // The node's own trim stops at the backups, of which `backed_up` is only a lower bound.
        if backed_up >= end || args.handle.setup().log.keeps().is_some() {
            return Retention::Ok;
        }
        let Some(margin) = backed_up.checked_sub(earliest) else { return Retention::Passed };
        if self.described.is_none_or(|at| at.elapsed() >= DESCRIBE_EVERY) {
            self.described = Some(Instant::now());
            // With `verify_topic: false` the user may lack the permission. Then only the positions count.
            if let Ok(topic) = within_limit(&args.handle, args.handle.setup().log.topic()).await {
                self.retention = topic.retention_ms.map(Duration::from_millis);
            }
        }
        let is_old = self.retention.is_some_and(|limit| args.backup.status().age() > limit / 2);
        let is_near = is_shrinking && margin < (end - earliest) / 4;
        if is_old || is_near { Retention::AtRisk } else { Retention::Ok }
    }
}
