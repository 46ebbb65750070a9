//! Selects the batches for the Writer's next group.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use super::WriterState;
use crate::model::ids::Seq;
use crate::queue::config::BatcherConfig;
use crate::queue::writer_handle::{CommitBatch, CommitEntry, Origin};

/// A group at least this large makes the next one wait for its callers.
const LARGE_GROUP_HOOKS: usize = 64;

/// A group of this many bytes is not held: its fixed cost is small in comparison.
const LARGE_GROUP_BYTES: usize = 256 << 10;

/// The longest hold, whatever is configured. The Writer reads no message meanwhile, and a longer one would save little.
const MAX_HOLD_MS: u64 = 10;

/// The most polls of a lingering group for more batches. Each poll lets the batchers run once.
const LINGER_POLLS: usize = 8;

impl WriterState {
    /// Takes all waiting batches, up to the caps.
    pub(super) async fn collect(&mut self) -> Vec<CommitBatch> {
        let mut batches = Vec::new();
        let (mut hooks, mut bytes) = (0, 0);
        self.take_up_to_caps(&mut batches, &mut hooks, &mut bytes);
        if hooks == 0 {
            return batches;
        }
        if self.last_group_hooks >= LARGE_GROUP_HOOKS {
            self.linger(&mut batches, &mut hooks, &mut bytes).await;
        } else if hooks < LARGE_GROUP_HOOKS && bytes < LARGE_GROUP_BYTES {
            self.hold().await;
            self.take_up_to_caps(&mut batches, &mut hooks, &mut bytes);
        }
        self.spacing.count(hooks, Instant::now());
        batches
    }

    /// Under a steady load, holds a small group until its turn, and while an fsync runs, because it could not be synced
    /// sooner. Waits at most `group_commit_delay_ms`.
    async fn hold(&self) {
        let BatcherConfig { group_commit_delay_ms, start_deadline_ms, .. } = self.args.config;
        let delay = Duration::from_millis(
            group_commit_delay_ms.min(start_deadline_ms / 10).min(MAX_HOLD_MS),
        );
        let Some(turn) = self.spacing.next_group(delay).filter(|_| !delay.is_zero()) else {
            return;
        };
        let now = Instant::now();
        if turn > now {
            sleep_until(turn).await;
        }
        if self.args.ledger.open_groups() > 0 {
            let last = Seq(self.next_seq.0.saturating_sub(1));
            _ = timeout_at(now + delay, self.args.mark.reaches(last)).await;
        }
    }

    /// Drops the hooks that do not fit on the disk, which rejects them. A replayed hook never overtakes a dropped one.
    pub(super) async fn reject_without_space(&mut self, entries: &mut Vec<CommitEntry>) {
        let bytes = entries.iter().map(|entry| entry.value.len()).sum();
        let mut granted = self.space.grant(&self.args.store, bytes).await;
        let mut has_dropped = false;
        entries.retain(|entry| {
            let may_follow = !has_dropped || entry.origin == Origin::Ingest;
            let rest = granted.checked_sub(entry.value.len()).filter(|_| may_follow);
            has_dropped |= rest.is_none();
            granted = rest.unwrap_or(granted);
            rest.is_some()
        });
    }

    fn take_up_to_caps(
        &self,
        batches: &mut Vec<CommitBatch>,
        hooks: &mut usize,
        bytes: &mut usize,
    ) {
        let config = &self.args.config;
        let fits = |next: &CommitBatch, hooks: usize, bytes: usize| {
            hooks == 0
                || (hooks + next.entries.len() <= config.group_commit_max_records
                    && bytes + next.bytes <= config.group_commit_max_bytes)
        };
        while let Some(next) = self.args.handle.take_if(|next| fits(next, *hooks, *bytes)) {
            *hooks += next.entries.len();
            *bytes += next.bytes;
            batches.push(next);
        }
    }

    /// The clients of a large group are about to send again. Waits so that their hooks join this group instead of forming
    /// the next: until it is half as large as the last one, for at most `LINGER_POLLS` polls and `group_commit_delay_ms`.
    async fn linger(&self, batches: &mut Vec<CommitBatch>, hooks: &mut usize, bytes: &mut usize) {
        let until = Instant::now() + Duration::from_millis(self.args.config.group_commit_delay_ms);
        for _ in 0..LINGER_POLLS {
            if Instant::now() >= until || *hooks >= self.last_group_hooks / 2 {
                return;
            }
            tokio::task::yield_now().await;
            self.take_up_to_caps(batches, hooks, bytes);
        }
    }
}
