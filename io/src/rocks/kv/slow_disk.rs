//! Postpones the maintenance while hooks wait for a slow disk.
//!
//! Each flush starts a new WAL file, and the next ack then waits for up to four fsyncs instead of one: those of the old file,
//! the new file, and their directory twice. A round of maintenance can flush every column family. On a slow disk the WAL
//! grows slowly, so the store looks quiet exactly when such a round would make hooks miss their deadline.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

/// From this duration of a sync, a flush delays an ack by a second.
const SLOW_SYNC: Duration = Duration::from_millis(250);

/// The most rounds that are postponed in a row, which is a minute. A disk that stays slow still needs its maintenance.
const MAX_POSTPONED_ROUNDS: u32 = 30;

/// The end that the sync thread holds.
pub(super) struct SyncTimes(SyncSender<()>);

/// The end that the maintenance holds.
pub(super) struct SlowDisk {
    slow_syncs: Receiver<()>,
    postponed_rounds: u32,
}

pub(super) fn channel() -> (SyncTimes, SlowDisk) {
    let (sender, slow_syncs) = sync_channel(1);
    (SyncTimes(sender), SlowDisk { slow_syncs, postponed_rounds: 0 })
}

impl SyncTimes {
    pub(super) fn report(&self, took: Duration) {
        if took >= SLOW_SYNC {
            // If the channel is full, an earlier slow sync is still unread.
            let _ = self.0.try_send(());
        }
    }
}

impl SlowDisk {
    /// Whether the round that is due now should wait, because a sync has been slow since the last one.
    pub(super) fn postpones_round(&mut self) -> bool {
        let was_slow = self.slow_syncs.try_recv().is_ok();
        let postpones = was_slow && self.postponed_rounds < MAX_POSTPONED_ROUNDS;
        self.postponed_rounds = if postpones { self.postponed_rounds + 1 } else { 0 };
        postpones
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_syncs_postpone_a_limited_number_of_rounds() {
        let (times, mut disk) = channel();
        let mut postpones_after = |took| {
            times.report(took);
            disk.postpones_round()
        };
        assert!(!postpones_after(SLOW_SYNC / 2));

        let runs: Vec<_> = (1..=70).filter(|_| !postpones_after(SLOW_SYNC)).collect();
        assert_eq!(runs, [31, 62]);
        assert!(!postpones_after(Duration::ZERO));
    }
}
