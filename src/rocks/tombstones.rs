//! Deletion-triggered compaction of `index`.
//!
//! The files of a queue that keeps up hold little but tombstones, and every scan of a claim seeks in each. RocksDB's own
//! trigger judges file by file: beside a backlog it takes every flush down through all the levels, for half as much CPU
//! again. This one judges the family as a whole, so the work is bounded by what was deleted.

use std::io;
use std::ops::ControlFlow;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use ankusa_actors::model::cf::Cf;
use rocksdb::{BottommostLevelCompaction, CompactOptions, DB};
use tracing::warn;

use super::{scrub, stats};

/// Between two looks at the files.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Fewer are stepped over in under a millisecond.
const TOMBSTONES_MIN: u64 = 4_096;

/// The most entries that are read for each tombstone that goes.
const ENTRIES_A_TOMBSTONE: u64 = 3;

/// A larger family is left to its levels: an open waits for this, and so do their compactions.
const FAMILY_MAX_BYTES: u64 = 32 << 20;

/// Compacts `index` if it is small and full of tombstones. Breaks where it cannot be read.
pub(super) fn compact(db: &DB) -> ControlFlow<()> {
    let Some(family) = db.cf_handle(Cf::Index.name()).filter(|_| is_worth_it(db)) else {
        return ControlFlow::Continue(());
    };
    // A read that meets damage fails alone, and the scrubber tells of it; after a compaction that does, all writes fail.
    if !scrub::read(db, Cf::Index, Vec::new(), u64::MAX).is_ok_and(|read| read.damage.is_none()) {
        warn!("the index cannot be read in full; its tombstones stay until the next open");
        return ControlFlow::Break(());
    }
    let mut options = CompactOptions::default();
    // A file that overlaps no other would be moved down as it is.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    db.compact_range_cf_opt(family, None::<&[u8]>, None::<&[u8]>, &options);
    ControlFlow::Continue(())
}

fn is_worth_it(db: &DB) -> bool {
    let at_most = |name, most| stats::property(db, Cf::Index, name).is_ok_and(|is| is <= most);
    // What a snapshot can see would stay.
    if !at_most("rocksdb.live-sst-files-size", FAMILY_MAX_BYTES)
        || !at_most("rocksdb.num-snapshots", 0)
    {
        return false;
    }
    let (entries, tombstones) = stats::entries_and_tombstones(db, Cf::Index, ..);
    tombstones >= TOMBSTONES_MIN.max(entries / ENTRIES_A_TOMBSTONE)
}

/// The thread that looks while the database is open. Dropping it waits for a look under way.
pub(super) struct Watch {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Watch {
    /// Calls `look` until that breaks.
    pub(super) fn start(
        mut look: impl FnMut() -> ControlFlow<()> + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let is_time = move || stopped.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout);
        let watch = move || while is_time() && look().is_continue() {};
        let thread = Builder::new().name("ankusa-compact".to_owned()).spawn(watch)?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.stop.send(());
        if let Some(thread) = self.thread.take() {
            // A panic in there was printed where it happened.
            let _ = thread.join();
        }
    }
}
