//! Recovers a store from the intake log, for `ankusa recover`.

use std::path::Path;

use ankusa_actors::intake::recovery::{
    RecoveryError, RecoveryProgress, RecoveryRequest, RecoverySummary,
};
use ankusa_actors::node::recover;
use tokio::sync::watch;

use super::CommandError;
use crate::config::Config;
use crate::front::starting::BootPhase;
use crate::node::assembly::NodeAssembly;
use crate::node::boot::recovery::open_log;
use crate::node::boot::restore::{self, RestoreOutcome, stopped};
use crate::node::open::{Purpose, open};
use crate::rocks::{self, Contents};

/// Does what a boot does before it starts the node, on the store in the directory `store`.
pub(crate) async fn run(
    config: &Config,
    store: &Path,
    mut request: RecoveryRequest,
    progress: &watch::Sender<RecoveryProgress>,
    stop: &watch::Receiver<bool>,
) -> Result<RecoverySummary, CommandError> {
    let purpose = if request.dry_run { Purpose::PreviewRecovery } else { Purpose::Recover };
    let assembly = NodeAssembly::offline(config, config.clone()).await?;
    let objects = assembly.open_object_stores()?;
    let intake = open_log(config, objects.intake.clone(), purpose)?;

    rocks::create_synced(store)
        .map_err(|source| CommandError::Create { path: store.to_owned(), source })?;
    let opened = open(config, store, purpose).await?;
    let mut inputs = assembly.tree_inputs(opened, &objects, super::cpu())?;
    inputs.options.intake = intake;
    let sources = assembly.sources;

    // Restore a missing store. A dry run must not complete the work of `ankusa restore`, because that changes the store.
    request.is_restored =
        request.dry_run && matches!(Contents::of(store), Ok(Contents::Restored(_)));
    let phase = watch::Sender::new(BootPhase::Preparing);
    if !request.is_restored {
        let restored = restore::at_boot(store, inputs.clone(), &sources, &phase, stop).await?;
        if restored == RestoreOutcome::Interrupted {
            return Err(RecoveryError::Stopped.into());
        }
    }

    Ok(recover(inputs.into_parts(), sources, &request, progress, stopped(stop.clone())).await?)
}
