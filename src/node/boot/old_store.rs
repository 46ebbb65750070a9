//! Compares the store with the latest backup before a start or a drain, with `store.skip_delivered`. See [`OldStore`].

use std::error::Error;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::backup::LatestInTarget;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::node::{ComparisonStep, OldStore};
use ankusa_actors::ports::Engine;
use ankusa_actors::sources::Sources;
use tokio::sync::watch;
use tracing::warn;

use super::TreeInputs;
use super::restore::DirectoryVolume;
use crate::config::Config;
use crate::front::starting::BootPhase;
use crate::node::open::{Purpose, open};
use crate::rocks::{RestoreDirectory, read_only};

/// The wait for the id of the latest backup. A boot must end before the hooks that it holds get 503.
const BOOT_PATIENCE: Duration = Duration::from_secs(2);
const DRAIN_PATIENCE: Duration = Duration::from_secs(30);

pub(crate) struct AgeCheck<'a> {
    pub(crate) config: &'a Config,
    pub(crate) configured: &'a Sources,
    pub(crate) store: &'a Path,
    pub(crate) inputs: TreeInputs,
    pub(crate) phase: &'a watch::Sender<BootPhase>,
    pub(crate) stop: &'a watch::Receiver<bool>,
}

impl AgeCheck<'_> {
    /// Returns `None` if the check is off. It does not use the store, so it can overlap a recovery.
    pub(crate) async fn find_latest(&self) -> Option<Vec<LatestInTarget>> {
        let TreeInputs { ports, options, .. } = &self.inputs;
        let backup = options.backup.as_ref().filter(|_| self.config.store.skip_delivered)?;
        let patience = if options.purpose.only_delivers() { DRAIN_PATIENCE } else { BOOT_PATIENCE };
        Some(LatestInTarget::find(&backup.targets(&ports.cpu), patience).await)
    }

    /// Logs any failure, after which the store delivers. After a stop, the caller must not start the tree.
    pub(crate) async fn run(self, latest: Vec<LatestInTarget>) {
        // A process that was killed may have left its copy.
        let scratch = self.store.with_extension("compared");
        remove(&scratch);

        if let Err(error) = Box::pin(self.compare(latest, &scratch)).await
            && !*self.stop.borrow()
        {
            warn!(%error, "cannot compare this store with the latest backup; deliveries may repeat");
        }
        remove(&scratch);
    }

    async fn compare(
        &self,
        latest: Vec<LatestInTarget>,
        scratch: &Path,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let TreeInputs { ports, settings, options } = self.inputs.clone();
        let store = self.store.to_owned();
        let clock = Arc::clone(&ports.clock);
        let needed = tokio::task::spawn_blocking(move || {
            read_only(&store, |rows| {
                ComparisonStep::needed(latest, |key| rows.get(Cf::Default, key), &*clock)
            })
        });
        let needed = needed.await??;
        let Some(step) = needed? else { return Ok(()) };

        // The copy must not take the space that the store needs to open.
        let (directory, _) = RestoreDirectory::lock(scratch)?;
        let directory = &directory.leaving_free(self.config.store.min_free_bytes);
        let engine: Arc<dyn Engine> =
            Arc::new(open(self.config, scratch, Purpose::Download).await?);
        let scratch = &DirectoryVolume { directory, engine: &engine, is_chosen: false };

        let progress = &watch::Sender::default();
        self.phase.send_replace(BootPhase::Restoring(progress.subscribe()));
        let Self { configured, stop, .. } = *self;
        let old_store = OldStore { ports, settings, options, configured, scratch, progress, stop };
        Ok(old_store.run(step).await?)
    }
}

fn remove(scratch: &Path) {
    if let Err(error) = std::fs::remove_dir_all(scratch)
        && error.kind() != ErrorKind::NotFound
    {
        warn!(%error, path = %scratch.display(), "cannot remove the copy of a backup");
    }
}
