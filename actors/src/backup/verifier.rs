//! Reads the latest backup of each target back every `backup.verify_interval_ms`. Rounds never overlap. The first round
//! of a process is due one interval after the last in which every target passed.
//!
//! * **Owns:** `m:ran:backup_verify`. A round can be interrupted at any point.
//! * **Talks to:** the store, the object stores, and Backup, which uploads a corrupt file again.
//! * **Supervised by:** `services`, one_for_one.

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;

use super::BackupHandle;
use crate::store::Schedule;
use crate::supervision::{Crash, told_to_crash};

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
        let (BackupVerifierArgs { interval, backup, stopping }, progress) =
            (&mut state.args, watch::Sender::default());
        let verified = tokio::select! {
            biased;
            Ok(_) = stopping.wait_for(|stopping| *stopping) => return Ok(()),
            verified = backup.verify(&progress) => verified,
        };
        if let Some(schedule) = &backup.verify_schedule
            && verified.iter().all(|target| target.result.is_ok())
        {
            schedule.succeeded().await;
        }
        myself.send_after(*interval, || BackupVerifierMsg::Verify);
        Ok(())
    }
}
