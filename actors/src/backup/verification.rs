//! Verifies the latest backup of each target in the caller's task, and sends the results to the Backup actor.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::actor::BackupMsg;
use super::status::VerificationResult;
use super::{BackupError, BackupHandle, Progress, Target, TargetName, Verification};
use crate::ports::{BackupEvent, Event};

/// The tries to reach a Backup actor that is restarting, and the wait after each.
const REPORT_TRIES: usize = 50;
const REPORT_WAIT: Duration = Duration::from_millis(100);

/// The result of [`BackupHandle::verify_one`].
pub(super) enum VerifyOutcome {
    /// The verification has passed or failed.
    Decided(Verification),
    /// The target could not be read, so the state of its backup is unknown.
    Outage(Verification),
}

impl BackupHandle {
    /// Verifies every target, in the caller's task. Failures are logged and counted, but an outage is only returned.
    pub async fn verify(&self, progress: &watch::Sender<Progress>) -> Vec<Verification> {
        let mut verifications = Vec::new();
        for target in self.targets() {
            let (VerifyOutcome::Decided(verification) | VerifyOutcome::Outage(verification)) =
                self.verify_one(target, progress).await;
            verifications.push(verification);
        }
        verifications
    }

    /// Verifies one target, and records the result unless an outage has prevented one.
    pub(super) async fn verify_one(
        &self,
        target: &Target,
        progress: &watch::Sender<Progress>,
    ) -> VerifyOutcome {
        let expects_backup = self.status.borrow().published.contains(&target.name);
        let mut verification = Verification::of(target, progress).await;

        // A store that serves `LATEST` and keeps rejecting another object, such as one in cold storage, fails every restore.
        let is_selective = verification.result.as_ref().is_err_and(BackupError::is_rejection)
            && target.latest().await.is_ok();
        if is_selective {
            verification = Verification::of(target, progress).await;
        }

        match &verification.result {
            Err(BackupError::NoBackup { .. }) if !expects_backup => {}
            Err(error) if error.is_outage() && !(is_selective && error.is_rejection()) => {
                warn!(target = target.name.as_str(), %error, "cannot read the backup to verify it");
                return VerifyOutcome::Outage(verification);
            }
            Ok(_) | Err(_) => self.record(&verification).await,
        }
        VerifyOutcome::Decided(verification)
    }

    /// Reports the result of a verification, and requests the repair of a corrupt file.
    async fn record(&self, verification: &Verification) {
        self.report(verification.target, VerificationResult::Decided(verification.reply())).await;

        let target = verification.target.as_str();
        let ok = verification.result.is_ok();
        self.events.emit(&Event::Backup(BackupEvent::Verified { target, ok }));
        match &verification.result {
            Ok(backup) => info!(target, id = %backup.id, "backup verified"),
            Err(error) => {
                error!(target, %error, "backup verification failed");
                if let Some(key) = error.bad_key() {
                    let key = Some(key.to_owned());
                    self.slot().cast(BackupMsg::Repair { target: verification.target, key });
                }
            }
        }
    }

    /// Returns once the status has the result. A crash of the actor loses its mailbox, so the message is repeated.
    pub(super) async fn report(&self, target: TargetName, result: VerificationResult) {
        for _ in 0..REPORT_TRIES {
            let message = |reply| BackupMsg::Verified { target, result: result.clone(), reply };
            if self.slot().call(message).await.is_some() {
                return;
            }
            sleep(REPORT_WAIT).await;
        }
        warn!(
            target = target.as_str(),
            "the Backup actor is not running, so the status lacks a verification"
        );
    }
}
