//! Finds expired dedupe keys outside the Writer, and has the Writer delete them.
//!
//! The sweeper reads the expiry index and the keys that it names, and passes each chunk to the Writer. The Writer deletes a
//! key only if its expiry time is still the one that the sweeper read, so a key that was reused in the meantime is kept. A
//! sweep proceeds at twice the pace at which its keys expired, so that it is no burst. Keys that are long overdue are deleted
//! without a pause, so that a node that was down for days catches up.
//!
//! Tombstones slow a scan until they are compacted, so each scan starts where the previous one ended. No entry can appear
//! behind the cursor, because a key written later expires later.
//!
//! * **Owns:** nothing. Killing it at any point loses nothing: the next sweep finds what is left.
//! * **Talks to:** the store (reads), the Writer (`end_expired`).
//! * **Supervised by:** `services`, one_for_one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tracing::warn;

use crate::model::cf::Cf;
use crate::model::keys::{ExpiryKey, Held, is_sentinel};
use crate::ports::{Clock, Event, Events, KvError, Page};
use crate::queue::{DedupeConfig, Ended, ExpiredKey, WriterHandle};
use crate::store::{StoreHandle, after, scan};
use crate::supervision::{Crash, told_to_crash};

pub(crate) enum DedupeSweeperMsg {
    /// Sweep one chunk, then continue: soon if it was full, otherwise after the interval.
    Sweep,
    /// Panic, for a drill.
    Crash,
}

impl Crash for DedupeSweeperMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct DedupeSweeperArgs {
    pub config: DedupeConfig,
    /// The clock that the Writer stamps keys with.
    pub clock: Arc<dyn Clock>,
    pub events: Arc<dyn Events>,
    pub store: StoreHandle,
    pub writer: WriterHandle,
}

pub(crate) struct DedupeSweeperState {
    args: DedupeSweeperArgs,
    /// The first entry not yet passed to the Writer. `None` starts at the beginning.
    cursor: Option<Vec<u8>>,
}

/// Finds expired dedupe keys, and passes them to the Writer for deletion.
///
/// * **State:** [`DedupeSweeperState`] has a cursor in the expiry index.
/// * **Messages:** [`DedupeSweeperMsg::Sweep`] is its own timer.
/// * **Restart:** one_for_one in `services`. The successor immediately sweeps from the start of the index.
pub(crate) struct DedupeSweeper;

impl Actor for DedupeSweeper {
    type Msg = DedupeSweeperMsg;
    type State = DedupeSweeperState;
    type Arguments = DedupeSweeperArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<DedupeSweeperMsg>,
        args: DedupeSweeperArgs,
    ) -> Result<DedupeSweeperState, ActorProcessingErr> {
        myself.cast(DedupeSweeperMsg::Sweep)?;
        Ok(DedupeSweeperState { args, cursor: None })
    }

    async fn handle(
        &self,
        myself: ActorRef<DedupeSweeperMsg>,
        message: DedupeSweeperMsg,
        state: &mut DedupeSweeperState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            DedupeSweeperMsg::Sweep => {
                let delay = state.sweep().await;
                myself.send_after(delay, || DedupeSweeperMsg::Sweep);
            }
            DedupeSweeperMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

/// The keys to delete, and the position after them.
struct ExpiredChunk {
    keys: Vec<ExpiredKey>,
    /// The epoch of [`WriterHandle::look_at_keys`], from before the keys were read.
    seen: u64,
    next: Option<Vec<u8>>,
    is_full: bool,
}

impl DedupeSweeperState {
    /// Sweeps one chunk, and returns the delay before the next.
    async fn sweep(&mut self) -> Duration {
        let idle = Duration::from_millis(self.args.config.sweep_interval_ms);
        let cursor = self.cursor.take();

        // If the store is closed, retry after the interval.
        let Ok(ExpiredChunk { keys, seen, next, is_full }) = self.read(cursor.as_deref()).await
        else {
            return idle;
        };
        let pause = self.pause_after(&keys);

        if !keys.is_empty() {
            // If the Writer is unavailable, the next sweep starts from the beginning.
            let Some(ended) = self.args.writer.end_expired(keys, seen).await else { return idle };
            if !ended.looked {
                // The read was too old for the Writer, so repeat it.
                self.cursor = cursor;
                return Duration::ZERO;
            }
            self.report(ended);
        }

        self.cursor = next.or(cursor);
        if is_full { pause } else { idle }
    }

    /// Returns half the period in which `keys` expired, unless one is overdue by more than two intervals.
    fn pause_after(&self, keys: &[ExpiredKey]) -> Duration {
        let times = keys.iter().map(|key| key.expires_at_ms);
        let first_ms = times.clone().min().unwrap_or(0);
        let last_ms = times.max().unwrap_or(0);
        let overdue_ms = self.args.clock.settled_ms().saturating_sub(first_ms);
        let is_behind = overdue_ms / 2 > self.args.config.sweep_interval_ms;
        Duration::from_millis(if is_behind { 0 } else { (last_ms - first_ms) / 2 })
    }

    async fn read(&self, cursor: Option<&[u8]>) -> Result<ExpiredChunk, KvError> {
        let DedupeSweeperArgs { config, clock, store, writer, .. } = &self.args;
        let mut range = ExpiryKey::expired_by(clock.settled_ms());
        if let Some(cursor) = cursor {
            range.start = cursor.to_vec();
        }

        let Page { pairs, more } = store.scan(scan(Cf::Index, range, config.sweep_chunk)).await?;
        let next = pairs.last().map(|(last, _)| after(last));
        let entries = pairs.into_iter().filter(|(key, value)| !is_sentinel(Cf::Index, key, value));
        let mut keys: Vec<ExpiredKey> = entries.map(|(entry, _)| expired(entry)).collect();

        let seen = writer.look_at_keys();
        if keys.is_empty() {
            return Ok(ExpiredChunk { keys, seen, next, is_full: more });
        }

        // Read the dedupe key that each entry names. A corrupt entry names none.
        let wanted = keys.iter().filter_map(|key| Some(key.key.as_ref()?.to_vec())).collect();
        let held = store.multi_get(Cf::Index, wanted).await?;
        let named = keys.iter_mut().filter(|key| key.key.is_some());
        for (key, held) in named.zip(held) {
            key.held = Held::read(held.as_deref());
        }
        Ok(ExpiredChunk { keys, seen, next, is_full: more })
    }

    fn report(&self, ended: Ended) {
        let Ended { keys, entries, unreadable, looked: _ } = ended;
        if unreadable > 0 {
            warn!(unreadable, "removed corrupt dedupe keys or expiry entries");
        }
        if entries > 0 {
            warn!(entries, "removed dedupe expiry entries that had no key");
        }
        let pruned = keys.saturating_add(unreadable);
        if pruned > 0 {
            self.args.events.emit(&Event::DedupePruned { keys: pruned });
        }
    }
}

/// Decodes an expiry entry. The caller fills in `held` after reading the key.
fn expired(entry: Vec<u8>) -> ExpiredKey {
    let read = ExpiryKey::decode(&entry);
    let expires_at_ms = read.map_or(0, |read| read.expires_at_ms);
    let key = read.map(|read| Bytes::from(read.dedupe.encode()));
    ExpiredKey { entry, key, expires_at_ms, held: Held::Nothing }
}
