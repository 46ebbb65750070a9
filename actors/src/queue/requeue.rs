//! Builds the rows of a [survivor](crate::survivors), and writes them.
//!
//! A survivor was admitted once, so no limit applies to it, and it gets no new record in the intake log. It takes its dedupe
//! key for the rest of the key's lifetime. If another hook holds that key, both are delivered, because both were acked as new.
//!
//! If its source is unknown or unreadable, its lanes are unknown. It then gets one [unrouted row](UNROUTED_SINK), which Dispatch
//! replaces by a row for each sink once the source exists. It also gets one if it has no recorded sink, the filters now select no
//! durable one, and it would not be archived. Dispatch dead-letters that row, so that it can be replayed after the filters are
//! corrected.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::batcher::claim;
use super::recent_keys::KeyClaim;
use super::replayed::{ReplayCommitter, ReplayedHook};
use super::reply::{CommitAnswer, Refusal};
use super::summary::Commit;
use super::tenants::{Resolved, Tenants};
use super::writer_handle::Origin;
use crate::model::cf::Cf;
use crate::model::delivery::PendingRow;
use crate::model::envelope::Envelope;
use crate::model::failure::FailureClass;
use crate::model::history::Record;
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{DedupeKey, DedupeValue, Held};
use crate::model::ops::{NewHook, Ops, UNROUTED_SINK, stored_size};
use crate::model::selected::SelectedSinks;
use crate::model::value_version::ValueVersion;
use crate::ports::{Clock, KvError};
use crate::sources::SourceSet;
use crate::store::StoreHandle;
use crate::store::losses::Losses;

/// The limit that replaces `tenants.max` for a survivor.
pub(super) const MAX_TENANTS: u32 = u32::MAX - 1;

#[derive(Clone, Debug)]
pub(crate) struct Survivor {
    pub(crate) envelope: Envelope,
    /// The encoded envelope.
    pub(crate) value: Bytes,
    /// A segment contains the hook, so it gets no archive obligation.
    pub(crate) is_archived: bool,
}

/// The outcome for one survivor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requeued {
    Queued,
    /// Stored with an unrouted row.
    Unrouted,
    /// No durable sink selects it, so only the archive keeps it.
    Unmatched,
    /// Not stored, because its own id holds its dedupe key: the store has committed it before.
    Present,
    /// Not stored, because its tenant is erased.
    Erased,
}

impl Requeued {
    pub(crate) const fn is_stored(self) -> bool {
        matches!(self, Self::Queued | Self::Unrouted)
    }
}

impl Survivor {
    /// `archives` is whether the node has the role `storage`.
    fn rows(
        &self,
        sources: &SourceSet,
        version: ValueVersion,
        archives: bool,
    ) -> (Vec<(u16, PendingRow)>, Requeued) {
        let (hook, size) = (&self.envelope, stored_size(&self.value));
        let (source, is_kept) =
            (sources.sources.get(&hook.source_id), archives || self.is_archived);
        let recorded =
            SelectedSinks::of_hook(&self.value).filter(|_| !crate::canary::SELECTS_AGAIN.is_on());
        if is_kept && recorded.as_ref().is_some_and(|it| it.sinks().is_empty()) {
            return (Vec::new(), Requeued::Unmatched);
        }
        let recorded = recorded.filter(|it| !it.sinks().is_empty());
        let selected = source.and_then(|source| {
            recorded.clone().map(|it| (it, Requeued::Queued)).or_else(|| {
                let selection = source.selector().select(hook);
                let is_missed = selection.is_missed();
                let outcome = if is_missed { Requeued::Unmatched } else { Requeued::Queued };
                ((!is_missed && !source.modules.is_empty()) || source.keeps_unmatched(is_kept))
                    .then(|| (source.record(&selection), outcome))
            })
        });
        let Some((source, (selected, outcome))) = source.zip(selected) else {
            let row = PendingRow::unrouted(&hook.source_id, size, recorded.as_ref(), version);
            return (vec![(UNROUTED_SINK, row)], Requeued::Unrouted);
        };
        let rows = source.recovered_rows(hook, &selected, (size, 0)).into_iter();
        (rows.map(|(sink, row)| (sink, PendingRow::of(row, version))).collect(), outcome)
    }

    /// Returns the number of sinks that get no row, although the hook does not record whether they were selected.
    pub(crate) fn unsure(&self, sources: &SourceSet) -> u64 {
        let source = sources.sources.get(&self.envelope.source_id);
        source.filter(|_| SelectedSinks::of_hook(&self.value).is_none()).map_or(0, |source| {
            let selected = source.selected(&source.selector().select(&self.envelope));
            (source.modules.len() - selected.len()) as u64
        })
    }

    fn summary(&self, sources: &SourceSet, rows: &[(u16, PendingRow)]) -> Record {
        let source = sources.sources.get(&self.envelope.source_id).map(Arc::as_ref);
        let has_row = |sink| rows.iter().any(|(it, _)| *it == sink);
        Commit::default().summary(&self.envelope, source, has_row)
    }

    /// Returns its dedupe key, unless that has expired. Without the source the key's lifetime is unknown, and a guess
    /// could suppress a new hook.
    fn key(&self, sources: &SourceSet, settled_ms: u64) -> Option<Box<KeyClaim>> {
        let rule = sources.sources.get(&self.envelope.source_id)?.dedupe.as_ref()?;
        let ttl_ms =
            rule.ttl_ms().saturating_sub(settled_ms.saturating_sub(self.envelope.received_at_ms));
        claim(&self.envelope, ttl_ms, &mut BytesMut::new()).filter(|_| ttl_ms > 0)
    }
}

/// Writes survivors into a store whose Writer is not running.
pub(crate) struct Requeuer {
    store: StoreHandle,
    version: ValueVersion,
    archives: bool,
    tenants: Tenants,
    /// The dedupe keys that the unwritten batch has taken.
    taken_keys: BTreeSet<Bytes>,
}

impl Requeuer {
    /// `archives` is whether the node has the role `storage`.
    pub(crate) async fn load(
        store: &StoreHandle,
        version: ValueVersion,
        archives: bool,
    ) -> Result<Self, KvError> {
        let (tenants, taken_keys) = (Tenants::load(store).await?, BTreeSet::new());
        Ok(Self { store: store.clone(), version, archives, tenants, taken_keys })
    }

    pub(crate) fn is_erased(&self, hook: &Envelope) -> bool {
        self.tenants.is_erased(hook.tenant(), hook.received_at_ms)
    }

    /// Adds survivors to `ops`. Their seqs must be free, and the caller keeps `m:next_seq` above them. The `ops` of the
    /// previous call must be in the store.
    pub(crate) fn write(
        &mut self,
        sources: &SourceSet,
        survivors: Vec<(Seq, Survivor)>,
        clock: &dyn Clock,
        ops: &mut Ops,
    ) -> Result<Vec<Requeued>, KvError> {
        let times = (clock.now_ms(), clock.settled_ms());
        self.taken_keys.clear();
        let mut losses = Losses::default();
        for (_, survivor) in survivors.iter().filter(|(_, it)| !self.is_erased(&it.envelope)) {
            losses.add_misfiltered(&survivor.value);
        }
        losses.write(&self.store, ops.batch_mut())?;
        survivors
            .into_iter()
            .map(|survivor| self.write_one(sources, survivor, times, ops))
            .collect()
    }

    fn write_one(
        &mut self,
        sources: &SourceSet,
        (seq, survivor): (Seq, Survivor),
        (now_ms, settled_ms): (u64, u64),
        ops: &mut Ops,
    ) -> Result<Requeued, KvError> {
        if self.is_erased(&survivor.envelope) {
            return Ok(Requeued::Erased);
        }
        let tenant = self.ordinal(survivor.envelope.tenant(), ops)?;
        if let Some(claim) = survivor.key(sources, settled_ms) {
            self.take_key(&claim, tenant, now_ms, ops)?;
        }
        let (rows, outcome) = survivor.rows(sources, self.version, self.archives);
        if self.store.keeps_history {
            survivor.summary(sources, &rows).write(seq, ops.batch_mut());
        }
        let (value, archive) = (survivor.value, self.archives && !survivor.is_archived);
        ops.commit_hook(NewHook { seq, tenant, at_ms: now_ms, value, rows: &rows, archive });
        Ok(outcome)
    }

    fn ordinal(&mut self, id: &str, ops: &mut Ops) -> Result<TenantOrd, KvError> {
        match self.tenants.resolve(id, MAX_TENANTS) {
            Resolved::Known(tenant) => Ok(tenant),
            Resolved::New(tenant) => {
                ops.new_tenant(tenant, id, self.tenants.next());
                Ok(tenant)
            }
            Resolved::Full => {
                let detail = "every tenant ordinal is in use".to_owned();
                Err(KvError { class: FailureClass::Other, op: "apply", detail })
            }
        }
    }

    fn take_key(
        &mut self,
        claim: &KeyClaim,
        tenant: TenantOrd,
        now_ms: u64,
        ops: &mut Ops,
    ) -> Result<(), KvError> {
        let held = Held::read(self.store.get(Cf::Index, &claim.key)?.as_deref());
        if let Some(key) = DedupeKey::decode(&claim.key)
            && held.live_at(now_ms).is_none()
            && self.taken_keys.insert(claim.key.clone())
        {
            let expires_at_ms = now_ms.saturating_add(claim.ttl_ms);
            ops.take_key(tenant, key, DedupeValue { expires_at_ms, original: claim.hook }, held);
        }
        Ok(())
    }
}

impl ReplayCommitter {
    /// Commits survivors through the Writer, in order and under new seqs. Returns the outcomes up to the first hook whose
    /// commit is not confirmed; the caller repeats the rest later. The caller bounds their size.
    pub(crate) async fn requeue(
        &self,
        sources: &SourceSet,
        version: ValueVersion,
        settled_ms: u64,
        survivors: Vec<Survivor>,
    ) -> Vec<Requeued> {
        if !self.store.state().takes_hooks() {
            return Vec::new();
        }
        let encode = |survivor: Survivor| {
            let (rows, outcome) = survivor.rows(sources, version, self.archives);
            let hook = ReplayedHook {
                origin: Origin::Survivor { is_archived: survivor.is_archived },
                tenant: survivor.envelope.tenant().to_owned(),
                received_at_ms: survivor.envelope.received_at_ms,
                summary: survivor.summary(sources, &rows),
                rows,
                key: survivor.key(sources, settled_ms),
                value: survivor.value,
            };
            (hook, outcome)
        };
        let (hooks, stored): (Vec<_>, Vec<_>) = survivors.into_iter().map(encode).unzip();
        let outcome = |(answer, stored)| match answer {
            CommitAnswer::Committed(_) => Some(stored),
            CommitAnswer::Duplicate(_) => Some(Requeued::Present),
            CommitAnswer::Refused(Refusal::TenantErasing) => Some(Requeued::Erased),
            CommitAnswer::Refused(_) | CommitAnswer::Unknown => None,
        };
        self.commit(hooks).await.into_iter().zip(stored).map_while(outcome).collect()
    }
}
