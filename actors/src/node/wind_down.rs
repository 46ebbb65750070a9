//! The slow part of a stop, which runs while the node still accepts hooks.

use std::time::Duration;

use futures_util::future::{join, join3};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{info, warn};

use super::Node;
use crate::archive::Archive;
use crate::archive::compactor::SHORT_ROLL_MS;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The final backup of a smaller store takes as long as its round trips, which no earlier backup shortens.
const SMALL_STORE_BYTES: u64 = 4 << 20;

/// A backup is repeated if the deliveries have outlasted it by this much.
const BACKUP_AGAIN: Duration = Duration::from_secs(1);

/// The longest that the archive delays a stop while the node accepts hooks. The final backup follows, and Docker kills the
/// process after ten seconds by default.
const ARCHIVE_WAIT: Duration = Duration::from_secs(3);

impl Node {
    /// Announces a stop, lets the running deliveries end, archives the waiting hooks and uploads most of the final backup. Only a
    /// delivery can take longer than `dispatch.attempt_timeout_ms`. It also waits for backup stores that hang. Afterwards
    /// only interactive hooks start, so [`Node::stop`] must follow.
    pub async fn wind_down(&self) {
        self.announce_stop();

        let backup_deadline = Instant::now() + self.attempt_timeout;
        let work = async {
            let deliveries =
                self.end_deliveries("accepting hooks until the running deliveries have ended");
            let backup = timeout_at(backup_deadline, self.back_up());
            if let (delivered_at, Ok(backed_up_at)) = join(deliveries, backup).await
                && delivered_at > backed_up_at + BACKUP_AGAIN
                && delivered_at < backup_deadline
            {
                let _ = timeout_at(backup_deadline, self.back_up()).await;
            }
        };
        let _ = join3(work, self.addresses.backup.await_targets(), self.archive()).await;
    }

    /// Lets the deliveries end for which [`Node::stop`] would not wait long enough. A clean stop without a wind-down calls
    /// this first. No delivery starts afterwards.
    pub async fn end_long_deliveries(&self) {
        if self.longest_attempt > self.attempt_timeout {
            self.end_deliveries("waiting for the running deliveries to end").await;
        }
    }

    /// A long `roll_ms` leaves many hooks waiting, and the node may never start again.
    async fn archive(&self) {
        let archive = &self.addresses.archive;
        let Some(config) = archive.archive().map(Archive::config) else { return };
        let has_long_roll = config.interval_ms > 0 && config.roll_ms > SHORT_ROLL_MS;
        if !has_long_roll || !archive.slot().is_running() {
            return;
        }

        let limit = ARCHIVE_WAIT.min(self.attempt_timeout);
        if !matches!(timeout(limit, archive.flush(&watch::Sender::default())).await, Ok(Ok(()))) {
            warn!(
                "cannot archive the waiting hooks before the stop; the next start or `ankusa drain` archives them"
            );
        }
    }

    /// Logs `message` if a delivery is running. Returns the time at which the last one has ended, or should have.
    async fn end_deliveries(&self, message: &str) -> Instant {
        let _ = timeout(self.longest_attempt, self.poll_deliveries(message)).await;
        Instant::now()
    }

    async fn poll_deliveries(&self, message: &str) {
        let mut is_logged = false;
        while let Ok(running @ 1..) = self.addresses.dispatch.stop_attempts().await {
            if !is_logged {
                is_logged = true;
                info!(running, "{message}");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs a backup, unless the store is small or backups are failing. Returns the time of its end. The Backup actor reports a
    /// failure.
    async fn back_up(&self) -> Instant {
        let backup = &self.addresses.backup;
        if let Some(settings) = backup.settings()
            && backup.status().failures == 0
            && let Ok(stats) = self.addresses.store.stats().await
            && stats.disk_bytes + stats.wal_bytes > SMALL_STORE_BYTES
        {
            let _ = timeout(settings.final_timeout, backup.run_extra()).await;
        }
        Instant::now()
    }
}
