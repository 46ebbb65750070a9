//! The periodic maintenance of an open database: compression, index tombstones and disk space.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ankusa_actors::model::cf::Cf;

use super::Database;
use super::slow_disk::SlowDisk;
use crate::rocks::compression::HooksCompression;
use crate::rocks::reclaim::Reclaimer;
use crate::rocks::threads::Periodic;
use crate::rocks::tombstones;

const INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn start(
    database: Arc<Database>,
    mut reclaimer: Reclaimer,
    mut slow_disk: SlowDisk,
) -> io::Result<Periodic> {
    let mut compression = HooksCompression::default();
    let mut is_index_readable = true;
    Periodic::start("ankusa-compact", INTERVAL, move || {
        // Compaction would flush. After a failed write, only the next open may decide what is kept.
        if database.write_failed.load(Ordering::Relaxed) {
            return ControlFlow::Break(());
        }

        if slow_disk.postpones_round() && !reclaimer.is_space_low(&database.db) {
            return ControlFlow::Continue(());
        }

        compression.adapt(&database.db);
        if is_index_readable && tombstones::compact(&database.db).is_break() {
            is_index_readable = false;
            reclaimer.exclude(Cf::Index);
        }
        reclaimer.run(&database.db);
        ControlFlow::Continue(())
    })
}
