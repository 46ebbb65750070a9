//! Builds a group: assigns seqs, tenant ordinals and timestamps, and puts all its rows and counter updates in one batch.
//! Performs no I/O other than replying to callers.

use tokio::time::Instant;

use super::arrivals::Arrivals;
use super::canary;
use super::dual::logged::{LoggedGroup, LoggedHook};
use super::feed::SyncedHook;
use super::key_claim::KeyClaim;
use super::key_quota::KeyQuota;
use super::ledger::{Caller, Group};
use super::recent_keys::RecentKeys;
use super::reply::{CommitAnswer, Refusal};
use super::requeue::MAX_TENANTS;
use super::synced::Hints;
use super::tenants::{Resolved, Tenants};
use super::writer_handle::{CommitEntry, Origin};
use crate::model::batch::Batch;
use crate::model::delivery::PendingRow;
use crate::model::history::Record;
use crate::model::ids::{HookId, Seq, TenantOrd};
use crate::model::keys::{DedupeKey, DedupeValue, Held};
use crate::model::ops::{NewHook, Ops, is_unrouted};
use crate::store::losses::Losses;

/// The initial capacity of a group's batch: changes and bytes, for each hook and for the group itself.
const CHANGES_PER_HOOK: usize = 4;
const CHANGES_PER_GROUP: usize = 32;
const BYTES_PER_HOOK: usize = 512;
const BYTES_PER_GROUP: usize = 1024;

/// The inputs of a group, other than its entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupPlan {
    pub(super) first: Seq,
    /// The time at which its rows are due, and against which key expiry is checked.
    pub(super) at_ms: u64,
    /// Dedupe keys that expire by this time are over.
    pub(super) keys_ms: u64,
    /// The start of a new key's lifetime. It is later than `keys_ms` until a forward jump of the clock has settled.
    pub(super) ttl_from_ms: u64,
    /// Whether new hooks get an archive obligation.
    pub(super) archive: bool,
    /// `tenants.max`.
    pub(super) max_tenants: u32,
    /// The highest seq known to be synced. Every group records it, so that recovery can distinguish a torn WAL tail from
    /// corruption.
    pub(super) synced_through: Seq,
}

/// The Writer's state between groups. A group that was built but never applied invalidates it: it must then be reloaded
/// before another group is built.
#[derive(Debug)]
pub(super) struct LoadedState {
    pub(super) tenants: Tenants,
    pub(super) keys: RecentKeys,
    pub(super) quota: KeyQuota,
}

/// The outcome of building a group.
#[derive(Debug)]
pub(super) struct BuiltGroup {
    /// The group to apply; `None` if no hook is new.
    pub(super) new: Option<NewGroup>,
    /// Callers whose hook duplicates one in an earlier group, with the original's seq.
    pub(super) repeated: Vec<(Seq, Caller)>,
}

/// A group ready to be applied.
#[derive(Debug)]
pub(super) struct NewGroup {
    pub(super) group: Group,
    pub(super) batch: Batch,
    /// To be added to the batch. A fence does not subtract them, so after one their count can be too high.
    pub(super) losses: Losses,
    pub(super) next_seq: Seq,
    /// To be attached to the group in the ledger. A group that is built again has none.
    pub(super) copies: Vec<SyncedHook>,
}

/// The result of checking a hook's dedupe key.
enum KeyCheck {
    /// The hook takes no key.
    NoKey,
    /// The hook is new, and replaces this value of the key.
    New(Held),
    /// `seq` is the original's; it is `None` only if the original is known to be synced.
    Duplicate { original: HookId, seq: Option<Seq> },
    /// The hook is new, but the key quota is exhausted.
    OverQuota,
}

/// A group under construction.
struct GroupBuilder<'k> {
    plan: GroupPlan,
    loaded: &'k mut LoadedState,
    ops: Ops,
    /// The seq of the next new hook.
    next: Seq,
    callers: Vec<Caller>,
    repeated: Vec<(Seq, Caller)>,
    /// See [`Hints::sole_rows`].
    sole_rows: Vec<Seq>,
    copies: Vec<SyncedHook>,
    losses: Losses,
}

impl GroupPlan {
    /// Builds a group from the entries whose callers are still waiting. In dual mode, `logged` receives the duplicates and
    /// the hooks that get a record.
    pub(super) fn build(
        self,
        entries: Vec<CommitEntry>,
        loaded: &mut LoadedState,
        mut logged: Option<&mut LoggedGroup<'_>>,
    ) -> BuiltGroup {
        let now = Instant::now();
        let mut builder = self.begin(entries.len(), loaded);
        for entry in entries {
            // Any other entry is dropped, which rejects its hook.
            if now <= entry.deadline && entry.reply.start() {
                builder.add(entry, logged.as_deref_mut());
            }
        }
        let next_seq = builder.next;
        builder.finish(now, next_seq)
    }

    /// Builds a fenced group again, with the seqs below `end`. `held` has the current value of each of its dedupe keys.
    /// `next_seq` is the Writer's, which the group stores.
    ///
    /// The hooks were admitted the first time, so no limit applies. Those of an erased tenant are dropped.
    pub(super) fn rebuild(
        self,
        hooks: &[LoggedHook],
        held: Vec<Held>,
        end: Seq,
        next_seq: Seq,
        loaded: &mut LoadedState,
    ) -> Option<NewGroup> {
        let mut builder = self.begin(hooks.len(), loaded);
        let mut held = held.into_iter();
        for hook in hooks {
            // Take the key's value before any hook is skipped, so that `held` stays in step.
            let key = hook.key.as_deref().and_then(|claim| Some((claim, held.next()?)));
            if builder.loaded.tenants.is_erased(&hook.tenant, hook.received_at_ms) {
                continue;
            }
            let Some(tenant) = builder.ordinal(&hook.tenant, MAX_TENANTS) else { continue };

            builder.losses.add_misfiltered(&hook.value);
            let new_hook = NewHook {
                seq: hook.seq,
                tenant,
                at_ms: self.at_ms,
                value: hook.value.clone(),
                rows: &hook.rows,
                archive: self.archive,
            };
            builder.write(new_hook, hook.summary.as_ref());
            if let Some((claim, held)) = key {
                builder.take_key(hook.seq, tenant, claim.clone(), held);
            }
        }

        // The counters of these tenants had not been read.
        builder.loaded.quota.forget();
        builder.next = end;
        builder.finish(Instant::now(), next_seq).new
    }

    fn begin(self, hooks: usize, loaded: &mut LoadedState) -> GroupBuilder<'_> {
        let changes = hooks * CHANGES_PER_HOOK + CHANGES_PER_GROUP;
        let bytes = hooks * BYTES_PER_HOOK + BYTES_PER_GROUP;
        GroupBuilder {
            plan: self,
            loaded,
            ops: Ops::with_capacity(changes, bytes),
            next: self.first,
            callers: Vec::with_capacity(hooks),
            repeated: Vec::new(),
            sole_rows: Vec::new(),
            copies: Vec::with_capacity(hooks),
            losses: Losses::default(),
        }
    }
}

impl GroupBuilder<'_> {
    /// Adds a started hook to the group, unless it is a duplicate or is rejected.
    fn add(&mut self, mut entry: CommitEntry, mut logged: Option<&mut LoggedGroup<'_>>) {
        let tenants = &self.loaded.tenants;
        let is_closed = entry.origin == Origin::Ingest && tenants.is_closed(&entry.tenant);
        if is_closed || tenants.is_erased(&entry.tenant, entry.received_at_ms) {
            return refuse(entry, Refusal::TenantErasing);
        }

        // The key comes before the log's limits, because a duplicate needs no record.
        let replaced_key = match self.check_key(&entry) {
            KeyCheck::NoKey => None,
            KeyCheck::New(held) => Some(held),
            KeyCheck::Duplicate { original, seq } => {
                return self.add_duplicate(entry, original, seq, logged);
            }
            KeyCheck::OverQuota => return refuse(entry, Refusal::DedupeQuota),
        };

        let mut has_record = false;
        if let Some(logged) = &mut logged {
            match logged.admit(&mut entry, self.plan.archive) {
                Ok(gets_record) => has_record = gets_record,
                Err(refusal) => return refuse(entry, refusal),
            }
        }

        // The ordinal is the last check, because it stores a new tenant.
        let max_tenants =
            if entry.origin.is_survivor() { MAX_TENANTS } else { self.plan.max_tenants };
        let Some(tenant) = self.ordinal(&entry.tenant, max_tenants) else {
            return refuse(entry, Refusal::TenantLimit);
        };

        // The hook is accepted.
        let seq = self.next;
        self.next = self.next.plus(1);
        let at_ms = self.plan.at_ms;
        let archive = self.plan.archive && !entry.origin.is_archived();
        let hook =
            NewHook { seq, tenant, at_ms, value: entry.value.clone(), rows: &entry.rows, archive };
        self.write(hook, entry.summary.as_ref());
        if entry.origin != Origin::Copy {
            self.losses.add_misfiltered(&entry.value);
        }

        // A hook with a record keeps its rows and its key, because it is written again after a fence.
        if archive || !entry.rows.is_empty() {
            let rows =
                if has_record { entry.rows.clone() } else { std::mem::take(&mut entry.rows) };
            self.copies.push(SyncedHook { seq, value: entry.value.clone(), at_ms, rows, archive });
        }
        let claim = if has_record { entry.key.clone() } else { entry.key.take() };
        if let (Some(claim), Some(held)) = (claim, replaced_key) {
            self.take_key(seq, tenant, *claim, held);
        }

        // Its caller waits for both halves in the pending set, or only for the fsync in the ledger.
        if has_record && let Some(logged) = logged {
            logged.push(seq, entry);
        } else {
            let answer = CommitAnswer::Committed(seq);
            self.callers.push(Caller { reply: entry.reply, answer, permit: entry.permit });
        }
    }

    /// Checks a hook's dedupe key against its current value, and against the quota.
    fn check_key(&self, entry: &CommitEntry) -> KeyCheck {
        let Some(claim) = entry.key.as_deref() else { return KeyCheck::NoKey };
        // A hook that is not stored must not suppress one that would be.
        if !self.plan.archive && entry.rows.is_empty() {
            return KeyCheck::NoKey;
        }

        // Complete the hook's lookup with the changes since, including those of this group.
        let LoadedState { tenants, keys, quota } = &*self.loaded;
        let (held, seq) = if canary::DEDUPE_UNCHECKED.is_on() {
            (claim.held, None)
        } else {
            keys.now(&claim.key, claim.held)
        };

        // A survivor was acked as new, so neither another hook's key nor the quota can stop it.
        let is_survivor = entry.origin.is_survivor();
        if let Some(DedupeValue { original, .. }) = held.live_at(self.plan.keys_ms) {
            if is_survivor && original != claim.hook {
                return KeyCheck::NoKey;
            }
            return KeyCheck::Duplicate { original, seq };
        }
        if let Some(duplicate) = self.check_aliases(claim) {
            return duplicate;
        }
        let adds_a_key = held == Held::Nothing;
        if adds_a_key && !is_survivor && !quota.admits(tenants.known(&entry.tenant)) {
            return KeyCheck::OverQuota;
        }
        KeyCheck::New(held)
    }

    /// Returns `Duplicate` if the lookup has found the hook's original under an alias, and that key is unchanged.
    fn check_aliases(&self, claim: &KeyClaim) -> Option<KeyCheck> {
        claim.aliases.iter().find_map(|alias| {
            let DedupeValue { original, .. } = alias.held.live_at(self.plan.keys_ms)?;
            let (held, seq) = self.loaded.keys.now(&alias.key, alias.held);
            (held == alias.held).then_some(KeyCheck::Duplicate { original, seq })
        })
    }

    /// Makes the caller of a duplicate wait until its original is durable. `seq` is as in [`KeyCheck::Duplicate`].
    fn add_duplicate(
        &mut self,
        entry: CommitEntry,
        original: HookId,
        seq: Option<Seq>,
        logged: Option<&mut LoggedGroup<'_>>,
    ) {
        let answer = CommitAnswer::Duplicate(original);
        let caller = Caller { reply: entry.reply, answer, permit: entry.permit };

        // A synced original may still lack its record.
        if let Some(logged) = logged {
            return logged.add_duplicate(original, seq, caller);
        }
        match seq {
            None => caller.reply.send(answer),
            Some(seq) if seq < self.plan.first => self.repeated.push((seq, caller)),
            Some(_of_this_group) => self.callers.push(caller),
        }
    }

    /// Returns a tenant's ordinal, and stores it if it is new. Returns `None` if a new one would exceed `max_tenants`.
    fn ordinal(&mut self, id: &str, max_tenants: u32) -> Option<TenantOrd> {
        match self.loaded.tenants.resolve(id, max_tenants) {
            Resolved::Known(ord) => Some(ord),
            Resolved::New(ord) => {
                self.ops.new_tenant(ord, id, self.loaded.tenants.next());
                Some(ord)
            }
            Resolved::Full => None,
        }
    }

    /// Adds a hook and its summary to the batch. A hook without obligations is acked with a seq but not stored.
    fn write(&mut self, hook: NewHook<'_, PendingRow>, summary: Option<&Record>) {
        let NewHook { seq, rows, archive, .. } = hook;
        self.ops.commit_hook(hook);

        // The fence finds a summary through its hook, so a hook that is not stored gets none.
        let is_stored = archive || !rows.is_empty();
        if is_stored && let Some(summary) = summary {
            summary.write(seq, self.ops.batch_mut());
        }
        if rows.len() == 1 && !archive && !is_unrouted(rows) {
            self.sole_rows.push(seq);
        }
    }

    /// Gives a dedupe key, whose previous value is `held`, to the hook `seq`.
    fn take_key(&mut self, seq: Seq, tenant: TenantOrd, claim: KeyClaim, held: Held) {
        // Cannot fail: the bytes were encoded from a `DedupeKey`.
        let Some(key) = DedupeKey::decode(&claim.key) else { return };
        let expires_at_ms = self.plan.ttl_from_ms.saturating_add(claim.ttl_ms);
        let value = DedupeValue { expires_at_ms, original: claim.hook };
        self.ops.take_key_as(tenant, key, value, held, claim.is_exact);
        if held == Held::Nothing {
            self.loaded.quota.took(tenant);
        }
        self.loaded.keys.change(claim.key, Held::By(value), seq);
    }

    fn finish(mut self, now: Instant, next_seq: Seq) -> BuiltGroup {
        let first = self.plan.first;
        if self.next == first {
            return BuiltGroup { new: None, repeated: self.repeated };
        }

        self.ops.set_next_seq(next_seq);
        self.ops.set_synced_through(self.plan.synced_through);
        let last = seq_before(self.next);
        let lanes = self.ops.marked_lanes();
        let batch = self.ops.finish();

        let hints = Hints { due: Arrivals::in_batch(&batch), lanes, sole_rows: self.sole_rows };
        let group =
            Group { first, last, opened_at: now, callers: self.callers, hints: Box::new(hints) };
        let new = NewGroup { group, batch, losses: self.losses, next_seq, copies: self.copies };
        BuiltGroup { new: Some(new), repeated: self.repeated }
    }
}

fn refuse(entry: CommitEntry, refusal: Refusal) {
    entry.reply.send(CommitAnswer::Refused(refusal));
}

pub(super) const fn seq_before(seq: Seq) -> Seq {
    Seq(seq.0.saturating_sub(1))
}
