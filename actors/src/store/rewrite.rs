//! Removes replaced values from the store's files, and opens a stopped node's store to change a few rows.

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{OfflineError, StoreHandle, boot};
use crate::model::cf::Cf;
use crate::model::failure::FailureClass;
use crate::ports::{Engine, Kv, KvError};

/// The longest wait for a backup or a long read to release the old files.
const BUSY_LIMIT: Duration = Duration::from_secs(120);
const BUSY_RETRY: Duration = Duration::from_millis(500);

impl StoreHandle {
    /// [`Kv::rewrite_files`], retried while the old files are in use. It holds no lease while it waits.
    ///
    /// # Errors
    /// The old files may remain. A failed flush is reported to the Store first.
    pub(crate) async fn rewrite_files(&self, cf: Cf) -> Result<Vec<PathBuf>, KvError> {
        let deadline = Instant::now() + BUSY_LIMIT;
        // The old files must leave the backups too.
        let _counted = self.db.writes.begin_any();
        loop {
            let lease = self.lease()?;
            match lease.kv().rewrite_files(cf).await {
                Err(error) if error.op == "flush" => {
                    // A flush also syncs the WAL, so no later fsync of this open can be trusted.
                    let _ = lease.sync_failure.set(error.clone());
                    let _ = self.report_result(lease.generation(), Err(error.clone()));
                    return Err(error);
                }
                Err(error) if error.class == FailureClass::Busy && Instant::now() < deadline => {}
                result => return result,
            }
            drop(lease);
            sleep(BUSY_RETRY).await;
        }
    }
}

/// Opens the store with the checks of a boot, but without its recount.
pub(crate) async fn open_offline(engine: &dyn Engine) -> Result<Box<dyn Kv>, OfflineError> {
    let kv = engine.open().await?;
    if let Err(error) = boot::check(kv.as_ref()).await {
        close_offline(engine, kv).await;
        return Err(error.into());
    }
    Ok(kv)
}

/// Closes a store from [`open_offline`]. It is sealed as cleanly closed only if it was before, so that the next boot still
/// recounts after a crash.
pub(crate) async fn close_offline(engine: &dyn Engine, kv: Box<dyn Kv>) {
    if engine.last_open().closed_cleanly {
        engine.close(kv).await;
    }
}
