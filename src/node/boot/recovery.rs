//! Opens the intake log, and recovers the store from it at boot.

use std::sync::Arc;
use std::time::Instant;

use ankusa_actors::intake::IntakeSetup;
use ankusa_actors::intake::recovery::{RecoveryError, RecoveryRequest};
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::node::recover;
use ankusa_actors::ports::Blob;
use ankusa_actors::purpose::{Access, Purpose};
use ankusa_blob::bucket_log::{BucketLog, BucketLogSettings};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::info;

use super::Boot;
use super::restore::stopped;
use crate::config::Config;
use crate::front::starting::BootPhase;
use crate::host::{HostClock, HostCpu, HostEntropy};
use crate::intake;
use crate::node::{BootError, SetupError};

/// Starts a client of the configured log. Returns `None` unless `wal.type` is `dual` and the purpose uses the log. `bucket` is the
/// store of a log in a bucket.
pub(crate) fn open_log(
    config: &Config,
    bucket: Option<Arc<dyn Blob>>,
    purpose: Purpose,
) -> Result<Option<IntakeSetup>, SetupError> {
    let Some(settings) = config.intake_settings() else { return Ok(None) };
    let is_read_only = match purpose.rules().log {
        Access::Unused => return Ok(None),
        Access::Read => true,
        Access::Write => false,
    };

    if let (Some(bucket), Some(log_settings)) = (bucket, config.bucket_log()) {
        let cpu = Arc::new(HostCpu { main: Handle::current(), dispatch: None });
        let log_settings = BucketLogSettings { is_read_only, ..log_settings };
        let log =
            BucketLog::start(bucket, log_settings, Arc::new(HostClock), cpu, Arc::new(HostEntropy));
        return Ok(Some(IntakeSetup { log: Arc::new(log), settings }));
    }

    let spec = config.intake.kafka_spec()?;
    let log = intake::open_rotating(spec, config.credential_files.below("intake.kafka"))
        .map_err(SetupError::IntakeLog)?;
    Ok(Some(IntakeSetup { log, settings }))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RecoveryOutcome {
    /// The node may start.
    Ready,
    Interrupted,
}

/// Recovers the store if the node is in dual mode, unless `stop` interrupts that.
///
/// # Errors
/// The node must not start.
pub(super) async fn at_boot(
    boot: &Boot<'_>,
    stop: &watch::Receiver<bool>,
) -> Result<RecoveryOutcome, BootError> {
    let config = boot.config();
    let mut inputs = boot.tree_inputs();

    // A log in a bucket is shared with the node. Kafka gets a client of its own, so that the consumer ends with the recovery.
    let shares_log = inputs.options.intake.is_some() && config.bucket_log().is_some();
    if !shares_log {
        inputs.options.intake = open_log(config, None, Purpose::Serve)?;
    }
    if inputs.options.intake.is_none() {
        return Ok(RecoveryOutcome::Ready);
    }

    let request = RecoveryRequest::at_boot();
    let progress = watch::Sender::default();
    boot.channels.phase.send_replace(BootPhase::Recovering(progress.subscribe()));

    let began = Instant::now();
    let node = inputs.into_parts();
    match recover(node, boot.sources.clone(), &request, &progress, stopped(stop.clone())).await {
        // The node starts without having reached the log, so there is no recovery to report.
        Ok(_) if progress.borrow().is_waiting => Ok(RecoveryOutcome::Ready),
        Ok(summary) => {
            info!(
                took_ms = began.elapsed().as_millis(),
                "recovered from the intake log: {summary}"
            );
            boot.front.metrics.record_recovery(&summary, began.elapsed());
            Ok(RecoveryOutcome::Ready)
        }
        Err(RecoveryError::Stopped) => Ok(RecoveryOutcome::Interrupted),
        Err(RecoveryError::Store(error)) if error.class == FailureClass::Corruption => {
            Err(BootError::CorruptInRecovery(error))
        }
        Err(error) => Err(BootError::Recovery(error)),
    }
}
