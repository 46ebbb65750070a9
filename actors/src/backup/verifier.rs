//! Reads the latest backup of each target back every `backup.verify_interval_ms`. Rounds never overlap.
//!
//! * **Owns:** nothing. A round can be interrupted at any point.
//! * **Talks to:** the object stores, and Backup, which uploads a corrupt file again.
//! * **Supervised by:** `services`, one_for_one.

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;

use super::BackupHandle;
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
        myself.send_after(args.interval, || BackupVerifierMsg::Verify);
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
        tokio::select! {
            biased;
            Ok(_) = stopping.wait_for(|stopping| *stopping) => {}
            _ = backup.verify(&progress) => drop(myself.send_after(*interval, || BackupVerifierMsg::Verify)),
        }
        Ok(())
    }
}
