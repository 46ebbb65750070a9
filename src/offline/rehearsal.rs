//! Boots a restored copy of the store for `ankusa backup rehearse`, without writing to an object store or the intake log.
//!
//! The probe of conditional writes and the presence record are left out, because they write.

use std::path::Path;

use ankusa_actors::intake::recovery::{RecoveryError, RecoveryRequest, RecoverySummary};
use ankusa_actors::node::{Node, recover};
use ankusa_actors::tree::no_front;
use tokio::sync::watch;

use super::CommandError;
use crate::config::Config;
use crate::front::starting::BootPhase;
use crate::node::BootError;
use crate::node::assembly::NodeAssembly;
use crate::node::boot::restore::{self, RestoreOutcome, stopped};
use crate::node::boot::{TreeInputs, presence, recovery};
use crate::node::listeners::Certificates;
use crate::node::open::{Purpose, open};

/// `store` is a directory into which a backup was downloaded. Returns the result of the dry-run recovery in dual mode.
///
/// # Errors
/// The error with which a replacement would fail to start.
pub(crate) async fn boot(
    config: &Config,
    store: &Path,
    stop: &watch::Receiver<bool>,
) -> Result<Option<RecoverySummary>, CommandError> {
    // Load everything that can reject the configuration at a start. The certificates are only checked.
    let assembly = NodeAssembly::offline(config, config.clone()).await?;
    Certificates::open(config, &assembly.metrics)?;

    let objects = assembly.open_object_stores()?;
    presence::check_name_in_log(config, &objects.stores.backup).await?;
    let intake = recovery::open_log(config, objects.intake.clone(), Purpose::Rehearse)?;
    let intake_settings = intake.as_ref().map(|intake| intake.settings.clone());

    let opened = open(config, store, Purpose::Rehearse).await?;
    let mut inputs = assembly.tree_inputs(opened, &objects, super::cpu())?;
    inputs.options.intake = intake;
    let sources = assembly.sources;

    let phase = watch::Sender::new(BootPhase::Preparing);
    if restore::at_boot(store, inputs.clone(), &sources, &phase, stop).await?
        == RestoreOutcome::Interrupted
    {
        return Err(RecoveryError::Stopped.into());
    }

    // In dual mode, count the records that a replacement would replay.
    let mut summary = None;
    if let Some(settings) = intake_settings {
        let request = RecoveryRequest { dry_run: true, ..RecoveryRequest::default() };
        let progress = watch::Sender::default();
        let stop = stopped(stop.clone());
        let node = inputs.clone().into_parts();
        let recovered = recover(node, sources.clone(), &request, &progress, stop).await;
        let checked = recovered.and_then(|found| check_replay(found, settings.recover_on_boot));
        summary = Some(checked.map_err(BootError::Recovery)?);
    }

    // Only the actors whose start can fail on the contents of the store run. They accept and deliver nothing.
    let TreeInputs { ports, settings, options } = inputs;
    let node = Node::start_with(ports, settings, options, sources, no_front());
    node.await.map_err(BootError::Tree)?.close().await;
    Ok(summary)
}

/// Fails as a boot does if the log has hooks that the store lacks, and the boot may not replay them.
fn check_replay(
    summary: RecoverySummary,
    recover_on_boot: bool,
) -> Result<RecoverySummary, RecoveryError> {
    let missing = summary.applied + summary.collided + summary.unroutable;
    if missing > 0 && !recover_on_boot {
        return Err(RecoveryError::NotReplayed(missing));
    }
    Ok(summary)
}
