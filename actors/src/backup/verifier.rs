//! Reads the latest backup of each target back every `backup.verify_interval_ms`. Rounds never overlap. The first round
//! of a process is due one interval after the last in which every target passed. A round retries the targets that it
//! cannot read, for up to one interval.
//!
//! * **Owns:** `m:ran:backup_verify`. A round can be interrupted at any point.
//! * **Talks to:** the store, the object stores, and Backup, which uploads a corrupt file again.
//! * **Supervised by:** `services`, one_for_one.

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::BackupHandle;
use crate::store::Schedule;
use crate::supervision::{Crash, told_to_crash};

/// The bounds of the backoff after an outage.
const FIRST_RETRY: Duration = Duration::from_secs(2);
const MAX_RETRY: Duration = Duration::from_secs(300);

/// A retry reads the backup from its start, so it waits a second longer per this many bytes that the failed attempt has read.
const RETRY_BYTES_PER_SECOND: u64 = 4 << 20;

pub enum BackupVerifierMsg {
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
pub struct BackupVerifierArgs {
    pub interval: Duration,
    pub backup: BackupHandle,
    pub stopping: watch::Receiver<bool>,
}

pub struct BackupVerifierState {
    args: BackupVerifierArgs,
}

pub struct BackupVerifier;

impl Actor for BackupVerifier {
    type Msg = BackupVerifierMsg;
    type State = BackupVerifierState;
    type Arguments = BackupVerifierArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<BackupVerifierMsg>,
        args: BackupVerifierArgs,
    ) -> Result<BackupVerifierState, ActorProcessingErr> {
        let schedule = args.backup.verify_schedule.as_ref();
        if let Some(at) =
            schedule.and_then(Schedule::age).and_then(|age| Instant::now().checked_sub(age))
        {
            args.backup.status.send_modify(|status| {
                for target in args.backup.targets() {
                    status.verified.entry(target.name).or_insert((at, Value::Null));
                }
            });
        }
        let wait = schedule.map_or(args.interval, |it| it.first_wait(args.interval));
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
        let BackupVerifierArgs { interval, backup, stopping } = &mut state.args;
        let wait = tokio::select! {
            biased;
            Ok(_) = stopping.wait_for(|stopping| *stopping) => return Ok(()),
            wait = round(backup, *interval) => wait,
        };
        myself.send_after(wait, || BackupVerifierMsg::Verify);
        Ok(())
    }
}

/// Returns the wait before the next round.
async fn round(backup: &BackupHandle, interval: Duration) -> Duration {
    // The run at the start replaces a backup that is missing, or that the restore has already reported as corrupt.
    let mut status = backup.status.subscribe();
    let first_run = status.wait_for(|it| it.last.is_some() || it.failures > 0);
    let _ = timeout(interval, first_run).await.is_ok();
    let (mut unread, mut has_passed) = (Vec::from_iter(backup.targets()), true);
    let (began, mut backoff) = (Instant::now(), FIRST_RETRY);
    loop {
        let mut wait = Duration::ZERO;
        for target in std::mem::take(&mut unread) {
            let progress = watch::Sender::default();
            let (verification, is_outage) = backup.verify_one(target, &progress).await;
            if is_outage {
                backup.record_outage(&verification);
                wait += Duration::from_secs(progress.borrow().bytes_done / RETRY_BYTES_PER_SECOND);
                unread.push(target);
            } else {
                has_passed &= verification.result.is_ok();
            }
        }
        if unread.is_empty() {
            break;
        } else if began.elapsed() + wait + backoff >= interval {
            return (wait + backoff).min(interval);
        }
        // A backup that succeeds after failures shows that the outage is over.
        let has_ended = async {
            let _ = status.wait_for(|it| it.failures > 0).await.is_ok();
            let _ = status.wait_for(|it| it.failures == 0).await.is_ok();
        };
        let _ = timeout(backoff, has_ended).await;
        sleep(wait).await;
        backoff = MAX_RETRY.min(backoff * 2);
    }
    if let Some(schedule) = backup.verify_schedule.as_ref().filter(|_| has_passed) {
        schedule.succeeded().await;
    }
    interval
}
