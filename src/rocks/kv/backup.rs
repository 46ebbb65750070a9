//! Takes a checkpoint of an open database.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ankusa_actors::ports::{Checkpoint, KvError};
use tokio::sync::OwnedMutexGuard;
use tracing::warn;

use super::{Database, RocksKv};
use crate::rocks::checkpoint;
use crate::rocks::error::not_running;

impl RocksKv {
    pub(super) async fn take_checkpoint(&self, must_flush: bool) -> Result<Checkpoint, KvError> {
        let turn = Arc::clone(&self.checkpoint_turn).lock_owned().await;
        let database = Arc::clone(&self.database);
        self.on_blocking_pool("checkpoint", move |_| database.checkpoint(turn, must_flush)).await
    }
}

impl Database {
    fn checkpoint(
        self: &Arc<Self>,
        turn: OwnedMutexGuard<()>,
        must_flush: bool,
    ) -> Result<Checkpoint, KvError> {
        // After a failed write, only the next open may decide what is flushed.
        if self.write_failed.load(Ordering::Relaxed) {
            return Err(not_running("checkpoint", "a write has failed since the store was opened"));
        }
        // A checkpoint must not keep the database open.
        let database = Arc::downgrade(self);
        let enable_deletions = Box::new(move || {
            if let Some(Err(error)) = database.upgrade().map(|it| it.db.enable_file_deletions()) {
                warn!(%error, "cannot resume the deletion of obsolete store files");
            }
        });
        checkpoint::create(&self.db, turn, enable_deletions, must_flush).inspect_err(|error| {
            self.write_failed.fetch_or(error.op == "flush", Ordering::Relaxed);
        })
    }
}
