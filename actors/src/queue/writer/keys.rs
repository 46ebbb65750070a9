//! The Writer's part in deduplication: it validates the lookups of other actors, and removes expired keys.

use std::collections::BTreeSet;
use std::time::Duration;

use ractor::ActorRef;
use tokio::time::Instant;
use tracing::warn;

use super::{WriterMsg, WriterState};
use crate::model::batch::Batch;
use crate::model::ids::Seq;
use crate::model::keys::{DedupeKey, Held};
use crate::model::ops::Ops;
use crate::ports::KvError;
use crate::queue::group::LoadedState;
use crate::queue::key_claim::{KeyClaim, look_up};
use crate::queue::ledger::Group;
use crate::queue::writer_handle::{CommitEntry, Ended, ExpiredKey, ExpiredKeys, Origin};
use crate::store::losses::Losses;

/// The delay before a chunk of expired keys is tried again while fsyncs are behind.
const EXPIRY_RETRY: Duration = Duration::from_millis(5);

impl WriterState {
    /// Reads everything needed to build the group without the store. If a read fails, the hooks with keys are dropped,
    /// which rejects them: a hook is never stored without its key.
    pub(super) async fn prepare_keys(&mut self, entries: &mut Vec<CommitEntry>) {
        if entries.iter().all(|entry| entry.key.is_none()) {
            return;
        }
        if let Err(error) = self.read_keys(entries).await {
            warn!(%error, "cannot read dedupe keys; rejecting their hooks");
            // Releases and survivors keep their order, so none of their hooks is committed without the others.
            entries.retain(|entry| {
                entry.key.is_none() && matches!(entry.origin, Origin::Ingest | Origin::Copy)
            });
        }
    }

    /// Repeats the lookups that are too old to be completed from memory, and reads the counters of the key quota.
    async fn read_keys(&mut self, entries: &mut [CommitEntry]) -> Result<(), KvError> {
        let Some(LoadedState { tenants, keys, quota }) = &mut self.loaded else { return Ok(()) };

        // Rare: the lookup preceded a fence, or was long ago.
        let mut stale: Vec<&mut KeyClaim> = entries
            .iter_mut()
            .filter_map(|entry| entry.key.as_deref_mut())
            .filter(|claim| !keys.completes(claim.seen))
            .collect();
        if !stale.is_empty() {
            look_up(&mut stale, &self.args.store).await?;
        }

        let keyed = entries.iter().filter(|entry| entry.key.is_some());
        let ordinals: BTreeSet<_> =
            keyed.filter_map(|entry| tenants.known(&entry.tenant)).collect();
        quota.read(&self.args.store, ordinals)
    }

    /// Removes one chunk of expired keys submitted by the sweep. Dropping the chunk makes the sweep retry later.
    ///
    /// The removal is applied as a group without hooks, so a failure is handled like a failed commit: no decision is
    /// based on these keys until it is known what reached the disk.
    pub(super) async fn remove_expired(
        &mut self,
        chunk: ExpiredKeys,
        myself: &ActorRef<WriterMsg>,
    ) {
        if !self.can_apply() {
            return;
        }
        // One group beyond the limit is reserved for the sweep, so that a sustained load cannot starve it.
        if self.args.ledger.open_groups() > self.args.config.max_unsynced_groups {
            myself.send_after(EXPIRY_RETRY, || WriterMsg::RemoveExpired(chunk));
            return;
        }

        // A lookup that is too old may have missed the renewal of a key.
        let ExpiredKeys { keys, seen, reply } = chunk;
        let last = self.last_seq();
        let Some(loaded) = &mut self.loaded else { return };
        if !loaded.keys.completes(seen) {
            let _ = reply.send(Ended::default());
            return;
        }

        let (batch, ended) = removal_batch(keys, loaded, last);
        let group = Group {
            first: self.next_seq,
            last,
            opened_at: Instant::now(),
            callers: Vec::new(),
            hints: Box::default(),
        };
        if self.enter(group) && self.write(last, batch, Losses::default(), myself).await {
            let _ = reply.send(ended);
        }
    }
}

/// Builds the batch that removes the expired keys that have not been replaced since they were read.
fn removal_batch(expired: Vec<ExpiredKey>, loaded: &mut LoadedState, last: Seq) -> (Batch, Ended) {
    let mut ops = Ops::default();
    let mut ended = Ended { looked: true, ..Ended::default() };
    for ExpiredKey { entry, key: encoded, expires_at_ms, held } in expired {
        let key = encoded.as_deref().and_then(DedupeKey::decode);
        let (Some(encoded), Some(key)) = (&encoded, key) else {
            ops.end_expiry(&entry);
            ended.unreadable += 1;
            continue;
        };

        let (held, changed_by) = loaded.keys.now(encoded, held);
        match held {
            Held::By(value) if value.expires_at_ms == expires_at_ms => ended.keys += 1,
            Held::Unreadable => ended.unreadable += 1,
            // The key has been removed, or taken by a hook that has its own expiry entry. Delete only this entry.
            Held::By(_) | Held::Nothing => {
                ops.end_expiry(&entry);
                if changed_by.is_none() {
                    ended.entries += 1;
                }
                continue;
            }
        }

        let tenant = loaded.tenants.known(key.tenant());
        ops.end_key(tenant, key, expires_at_ms);
        loaded.keys.change(encoded.clone(), Held::Nothing, last);
        if let Some(tenant) = tenant {
            loaded.quota.ended(tenant);
        }
    }
    (ops.finish(), ended)
}
