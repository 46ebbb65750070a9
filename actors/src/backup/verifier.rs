//! Reads the latest backup of each target back every `backup.verify_interval_ms`. Rounds never overlap. The first round
//! of a process is due one interval after the last in which every target passed. A round retries the targets that it
//! cannot read, for up to one interval.
//!
//! * **Owns:** `m:ran:backup_verify`. A round can be interrupted at any point.
//! * **Talks to:** the store, the object stores, and Backup, which publishes the results and uploads a corrupt file again.
//! * **Supervised by:** `services`, one_for_one.

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::status::VerificationResult;
use super::verification::VerifyOutcome;
use super::{BackupHandle, BackupStatus, TargetFailure};
use crate::store::Schedule;
use crate::supervision::{Crash, told_to_crash};

/// The bounds of the backoff after an outage.
const FIRST_RETRY: Duration = Duration::from_secs(2);
const MAX_RETRY: Duration = Duration::from_secs(300);

/// A retry reads the backup from its start, so it waits a second longer per this many bytes that the failed attempt has read.
const RETRY_BYTES_PER_SECOND: u64 = 4 << 20;

pub(crate) enum BackupVerifierMsg {
    Verify,
    /// Panic, for a drill.
    Crash,
}

impl Crash for BackupVerifierMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct BackupVerifierArgs {
    pub interval: Duration,
    pub(crate) schedule: Schedule,
    pub backup: BackupHandle,
    pub stopping: watch::Receiver<bool>,
}

pub(crate) struct BackupVerifierState {
    args: BackupVerifierArgs,
}

pub(crate) struct BackupVerifier;

impl Actor for BackupVerifier {
    type Msg = BackupVerifierMsg;
    type State = BackupVerifierState;
    type Arguments = BackupVerifierArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<BackupVerifierMsg>,
        args: BackupVerifierArgs,
    ) -> Result<BackupVerifierState, ActorProcessingErr> {
        // The status shows the last round that passed, even if an earlier process ran it.
        if let Some(age) = args.schedule.age()
            && let Some(passed_at) = Instant::now().checked_sub(age)
        {
            for target in args.backup.targets() {
                args.backup.report(target.name, VerificationResult::PassedEarlier(passed_at)).await;
            }
        }

        let wait = args.schedule.first_wait(args.interval);
        myself.send_after(wait, || BackupVerifierMsg::Verify);
        Ok(BackupVerifierState { args })
    }

    async fn handle(
        &self,
        myself: ActorRef<BackupVerifierMsg>,
        message: BackupVerifierMsg,
        state: &mut BackupVerifierState,
    ) -> Result<(), ActorProcessingErr> {
        let BackupVerifierMsg::Verify = message else { told_to_crash() };
        let BackupVerifierArgs { interval, schedule, backup, stopping } = &mut state.args;
        let wait = tokio::select! {
            biased;
            Ok(_) = stopping.wait_for(|stopping| *stopping) => return Ok(()),
            wait = round(backup, schedule, *interval) => wait,
        };
        myself.send_after(wait, || BackupVerifierMsg::Verify);
        Ok(())
    }
}

/// Verifies every target. Returns the wait before the next round.
async fn round(backup: &BackupHandle, schedule: &Schedule, interval: Duration) -> Duration {
    // The run at the start replaces a backup that is missing, or that the restore has already reported as corrupt.
    let mut status = backup.status.clone();
    let first_run = status.wait_for(|status| status.last.is_some() || status.failures > 0);
    let _ = timeout(interval, first_run).await.is_ok();

    let began = Instant::now();
    let mut unread = Vec::from_iter(backup.targets());
    let mut all_passed = true;
    let mut backoff = FIRST_RETRY;
    loop {
        let mut reread_delay = Duration::ZERO;
        for target in std::mem::take(&mut unread) {
            let progress = watch::Sender::default();
            match backup.verify_one(target, &progress).await {
                VerifyOutcome::Decided(verification) => all_passed &= verification.result.is_ok(),
                VerifyOutcome::Outage(verification) => {
                    if let Err(error) = &verification.result {
                        let failure = TargetFailure::new(target.name, error);
                        backup.report(target.name, VerificationResult::Outage(failure)).await;
                    }
                    let bytes_read = progress.borrow().bytes_done;
                    reread_delay += Duration::from_secs(bytes_read / RETRY_BYTES_PER_SECOND);
                    unread.push(target);
                }
            }
        }
        if unread.is_empty() {
            break;
        }

        // A retry that would begin after the interval is left to the next round.
        let retry_in = reread_delay + backoff;
        if began.elapsed() + retry_in >= interval {
            return retry_in.min(interval);
        }
        let _ = timeout(backoff, end_of_outage(&mut status)).await;
        sleep(reread_delay).await;
        backoff = MAX_RETRY.min(backoff * 2);
    }

    if all_passed {
        schedule.succeeded().await;
    }
    interval
}

/// Waits for a backup that succeeds after failures, which shows that an outage is over.
async fn end_of_outage(status: &mut watch::Receiver<BackupStatus>) {
    let _ = status.wait_for(|status| status.failures > 0).await.is_ok();
    let _ = status.wait_for(|status| status.failures == 0).await.is_ok();
}
