//! Takes a checkpoint of an open database.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ankusa_actors::ports::{Checkpoint, KvError};
use tokio::sync::OwnedMutexGuard;
use tracing::warn;

use super::{Database, RocksKv};
use crate::rocks::checkpoint::{self, FlushPolicy};
use crate::rocks::error::not_running;

impl RocksKv {
    pub(super) async fn take_checkpoint(&self, flush: FlushPolicy) -> Result<Checkpoint, KvError> {
        let turn = Arc::clone(&self.checkpoint_turn).lock_owned().await;
        let database = Arc::clone(&self.database);
        self.on_blocking_pool("checkpoint", move |_| database.checkpoint(turn, flush)).await
    }
}

impl Database {
    fn checkpoint(
        self: &Arc<Self>,
        turn: OwnedMutexGuard<()>,
        flush: FlushPolicy,
    ) -> Result<Checkpoint, KvError> {
        // After a failed write, only the next open may decide what is flushed.
        if self.write_failed.load(Ordering::Relaxed) {
            return Err(not_running("checkpoint", "a write has failed since the store was opened"));
        }

        // A checkpoint must not keep the database open.
        let database = Arc::downgrade(self);
        let enable_deletions = Box::new(move || {
            let Some(database) = database.upgrade() else { return };
            if let Err(error) = database.db.enable_file_deletions() {
                warn!(%error, "cannot resume the deletion of obsolete store files");
            }
        });

        let created = checkpoint::create(&self.db, turn, enable_deletions, flush);
        // A failed flush is a failed write to the database's own files. Other errors affect only the checkpoint.
        if let Err(error) = &created
            && error.op == "flush"
        {
            self.write_failed.store(true, Ordering::Relaxed);
        }
        created
    }
}
