//! Checkpoints of the open database.

use super::StoreHandle;
use crate::ports::{Checkpoint, KvError};

impl StoreHandle {
    pub(crate) async fn take_checkpoint(&self, must_flush: bool) -> Result<Checkpoint, KvError> {
        let lease = self.lease()?;
        let kv = lease.kv();
        let checkpoint = if must_flush { kv.checkpoint() } else { kv.checkpoint_unflushed() }.await;
        if let Err(error) = &checkpoint
            && error.op == "flush"
        {
            // A flush also syncs the WAL, so no later fsync of this open can be trusted.
            let _ = lease.sync_failure.set(error.clone());
            self.report_result(lease.generation(), Err(error.clone()))?;
        }
        checkpoint
    }
}
