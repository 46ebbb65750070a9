//! The synced mark: the point up to which the WAL is known to be durable. Nothing above it is exposed outside the node.

use std::sync::Arc;

use tokio::sync::watch;

use crate::model::ids::Seq;

/// The highest seq that an fsync has covered: raised by the Syncer, read by dispatch, the archive and `ctl status`.
#[derive(Clone, Debug)]
pub struct SyncedMark {
    seq: Arc<watch::Sender<Seq>>,
}

impl SyncedMark {
    pub fn get(&self) -> Seq {
        *self.seq.borrow()
    }

    /// Waits until the mark is at least `seq`.
    pub(super) async fn reaches(&self, seq: Seq) {
        // The channel cannot close, because `self` has its sender.
        _ = self.seq.subscribe().wait_for(|mark| *mark >= seq).await;
    }

    /// Raises the mark. It never decreases.
    pub fn raise(&self, to: Seq) {
        self.seq.send_if_modified(|seq| {
            let higher = to > *seq;
            if higher {
                *seq = to;
            }
            higher
        });
    }
}

impl Default for SyncedMark {
    fn default() -> Self {
        Self { seq: Arc::new(watch::channel(Seq(0)).0) }
    }
}
