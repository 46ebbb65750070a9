//! Builds a group: assigns seqs, tenant ordinals and timestamps, and puts all its rows and counter updates in one batch.
//! Performs no I/O other than replying to callers.

use bytes::Bytes;
use tokio::time::Instant;

use super::arrivals::Arrivals;
use super::canary;
use super::dual::logged::{LoggedGroup, LoggedHook};
use super::feed::SyncedHook;
use super::key_quota::KeyQuota;
use super::ledger::{Caller, Group};
use super::recent_keys::{KeyClaim, RecentKeys};
use super::reply::{CommitAnswer, Refusal};
use super::requeue::MAX_TENANTS;
use super::synced::Hints;
use super::tenants::{Resolved, Tenants};
use super::writer_handle::{CommitEntry, Origin};
use crate::model::batch::Batch;
use crate::model::delivery::PendingRow;
use crate::model::history::Record;
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{DedupeKey, DedupeValue, Held};
use crate::model::ops::{NewHook, Ops, is_unrouted};
use crate::store::losses::Losses;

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
pub(super) struct Known {
    pub(super) tenants: Tenants,
    pub(super) keys: RecentKeys,
    pub(super) quota: KeyQuota,
}

/// The outcome of building a group.
#[derive(Debug)]
pub(super) struct Built {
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
enum Verdict {
    /// The hook is new, and replaces this value of the key.
    New(Held),
    /// The hook is a duplicate. The seq is the original's; it is `None` only if the original is known to be synced.
    Repeats(DedupeValue, Option<Seq>),
    /// The hook is new, but the key quota is exhausted.
    TooMany,
}

/// A group under construction.
struct Making<'k> {
    plan: GroupPlan,
    known: &'k mut Known,
    ops: Ops,
    next: Seq,
    callers: Vec<Caller>,
    repeated: Vec<(Seq, Caller)>,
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
        known: &mut Known,
        mut logged: Option<&mut LoggedGroup<'_>>,
    ) -> Built {
        let now = Instant::now();
        let mut making = self.begin(entries.len(), known);
        for entry in entries {
            if now <= entry.deadline && entry.reply.start() {
                making.take(entry, logged.as_deref_mut());
            }
        }
        let next_seq = making.next;
        making.done(now, next_seq)
    }

    /// Builds a fenced group again, with the seqs below `end`. `held` has the current value of each of its dedupe keys.
    ///
    /// The hooks were admitted the first time, so no limit applies. Those of an erased tenant are dropped.
    pub(super) fn rebuild(
        self,
        hooks: &[LoggedHook],
        held: Vec<Held>,
        (end, next_seq): (Seq, Seq),
        known: &mut Known,
    ) -> Option<NewGroup> {
        let mut making = self.begin(hooks.len(), known);
        let mut held = held.into_iter();
        for hook in hooks {
            let key = hook.key.as_deref().and_then(|claim| Some((claim, held.next()?)));
            if making.known.tenants.is_erased(&hook.tenant, hook.received_at_ms) {
                continue;
            }
            let Some(tenant) = making.ordinal(&hook.tenant, MAX_TENANTS) else { continue };
            making.losses.add_misfiltered(&hook.value);
            making.write(
                hook.seq,
                tenant,
                (&hook.value, &hook.rows, hook.summary.as_ref()),
                self.archive,
            );
            if let Some((claim, held)) = key {
                making.take_key(hook.seq, tenant, claim.clone(), held);
            }
        }
        // The counters of these tenants had not been read.
        making.known.quota.forget();
        making.next = end;
        making.done(Instant::now(), next_seq).new
    }

    fn begin(self, hooks: usize, known: &mut Known) -> Making<'_> {
        let ops = Ops::with_capacity(hooks * 4 + 32, hooks * 512 + 1024);
        let callers = Vec::with_capacity(hooks);
        let (next, repeated, sole_rows) = (self.first, Vec::new(), Vec::new());
        let (copies, losses) = (Vec::with_capacity(hooks), Losses::default());
        Making { plan: self, known, ops, next, callers, repeated, sole_rows, copies, losses }
    }
}

impl Making<'_> {
    fn take(&mut self, mut entry: CommitEntry, mut logged: Option<&mut LoggedGroup<'_>>) {
        let tenants = &self.known.tenants;
        let is_closed = entry.origin == Origin::Ingest && tenants.is_closed(&entry.tenant);
        if is_closed || tenants.is_erased(&entry.tenant, entry.received_at_ms) {
            return entry.reply.send(CommitAnswer::Refused(Refusal::TenantErasing));
        }
        let held = match self.verdict(&entry) {
            Some(Verdict::Repeats(value, seq)) => return self.repeat(entry, value, seq, logged),
            Some(Verdict::TooMany) => {
                return entry.reply.send(CommitAnswer::Refused(Refusal::DedupeQuota));
            }
            Some(Verdict::New(held)) => Some(held),
            None => None,
        };
        let admitted = logged.as_mut().map(|logged| logged.admit(&mut entry, self.plan.archive));
        let logged = match admitted {
            Some(Err(refusal)) => return entry.reply.send(CommitAnswer::Refused(refusal)),
            Some(Ok(true)) => logged,
            Some(Ok(false)) | None => None,
        };
        let max_tenants =
            if entry.origin.is_survivor() { MAX_TENANTS } else { self.plan.max_tenants };
        let Some(tenant) = self.ordinal(&entry.tenant, max_tenants) else {
            return entry.reply.send(CommitAnswer::Refused(Refusal::TenantLimit));
        };
        let seq = self.next;
        self.next = self.next.plus(1);
        let archive = self.plan.archive && !entry.origin.is_archived();
        self.write(seq, tenant, (&entry.value, &entry.rows, entry.summary.as_ref()), archive);
        if entry.origin != Origin::Copy {
            self.losses.add_misfiltered(&entry.value);
        }
        if archive || !entry.rows.is_empty() {
            let rows =
                if logged.is_some() { entry.rows.clone() } else { std::mem::take(&mut entry.rows) };
            let (value, at_ms) = (entry.value.clone(), self.plan.at_ms);
            self.copies.push(SyncedHook { seq, value, at_ms, rows, archive });
        }
        let claim = if logged.is_some() { entry.key.clone() } else { entry.key.take() };
        if let (Some(claim), Some(held)) = (claim, held) {
            self.take_key(seq, tenant, *claim, held);
        }
        if let Some(logged) = logged {
            return logged.push(seq, entry);
        }
        let answer = CommitAnswer::Committed(seq);
        self.callers.push(Caller { reply: entry.reply, answer, permit: entry.permit });
    }

    /// Returns `None` for a hook without a key, and for one that is not stored: it must not suppress a hook that would
    /// be. Also for a survivor whose key another hook holds.
    fn verdict(&self, entry: &CommitEntry) -> Option<Verdict> {
        let claim = entry.key.as_deref().filter(|_| self.plan.archive || !entry.rows.is_empty())?;
        let Known { tenants, keys, quota } = &*self.known;
        let (held, seq) = if canary::DEDUPE_UNCHECKED.is_on() {
            (claim.held, None)
        } else {
            keys.now(&claim.key, claim.held)
        };
        if let Some(value) = held.live_at(self.plan.keys_ms) {
            let is_duplicate = !entry.origin.is_survivor() || value.original == claim.hook;
            return is_duplicate.then_some(Verdict::Repeats(value, seq));
        }
        let is_one_more = held == Held::Nothing && !entry.origin.is_survivor();
        if is_one_more && !quota.admits(tenants.known(&entry.tenant)) {
            return Some(Verdict::TooMany);
        }
        Some(Verdict::New(held))
    }

    fn repeat(
        &mut self,
        entry: CommitEntry,
        value: DedupeValue,
        seq: Option<Seq>,
        logged: Option<&mut LoggedGroup<'_>>,
    ) {
        let answer = CommitAnswer::Duplicate(value.original);
        let caller = Caller { reply: entry.reply, answer, permit: entry.permit };
        match (logged, seq) {
            // A synced original may still lack its record.
            (Some(logged), _) => logged.repeat(value.original, seq, caller),
            (None, None) => caller.reply.send(answer),
            (None, Some(seq)) if seq < self.plan.first => self.repeated.push((seq, caller)),
            (None, Some(_)) => self.callers.push(caller),
        }
    }

    fn ordinal(&mut self, id: &str, max_tenants: u32) -> Option<TenantOrd> {
        match self.known.tenants.resolve(id, max_tenants) {
            Resolved::Known(ord) => Some(ord),
            Resolved::New(ord) => {
                self.ops.new_tenant(ord, id, self.known.tenants.next());
                Some(ord)
            }
            Resolved::Full => None,
        }
    }

    /// A hook without obligations is acked with a seq but not stored.
    fn write(
        &mut self,
        seq: Seq,
        tenant: TenantOrd,
        (value, rows, summary): (&Bytes, &[(u16, PendingRow)], Option<&Record>),
        archive: bool,
    ) {
        self.ops.commit_hook(NewHook {
            seq,
            tenant,
            at_ms: self.plan.at_ms,
            value: value.clone(),
            rows,
            archive,
        });
        // The fence finds a summary through its hook.
        if let Some(summary) = summary.filter(|_| archive || !rows.is_empty()) {
            summary.write(seq, self.ops.batch_mut());
        }
        if rows.len() == 1 && !archive && !is_unrouted(rows) {
            self.sole_rows.push(seq);
        }
    }

    fn take_key(&mut self, seq: Seq, tenant: TenantOrd, claim: KeyClaim, held: Held) {
        // Cannot fail: the bytes were encoded from a `DedupeKey`.
        let Some(key) = DedupeKey::decode(&claim.key) else { return };
        let expires_at_ms = self.plan.ttl_from_ms.saturating_add(claim.ttl_ms);
        let value = DedupeValue { expires_at_ms, original: claim.hook };
        self.ops.take_key(tenant, key, value, held);
        if held == Held::Nothing {
            self.known.quota.took(tenant);
        }
        self.known.keys.change(claim.key, Held::By(value), seq);
    }

    fn done(mut self, now: Instant, next_seq: Seq) -> Built {
        let first = self.plan.first;
        if self.next == first {
            return Built { new: None, repeated: self.repeated };
        }
        self.ops.set_next_seq(next_seq);
        self.ops.set_synced_through(self.plan.synced_through);
        let last = Seq(self.next.0.saturating_sub(1));
        let lanes = self.ops.marked_lanes();
        let batch = self.ops.finish();
        let hints = Hints { due: Arrivals::in_batch(&batch), lanes, sole_rows: self.sole_rows };
        let group =
            Group { first, last, opened_at: now, callers: self.callers, hints: Box::new(hints) };
        let new = NewGroup { group, batch, losses: self.losses, next_seq, copies: self.copies };
        Built { new: Some(new), repeated: self.repeated }
    }
}
