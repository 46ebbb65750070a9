//! Coverage: the *gaps* of a search, which are the ranges of receive times whose hooks it cannot find.
//!
//! A gap can be wider than the hooks that it lacks, and is the same for every source. Its causes are the
//! [stored periods](crate::store::gaps), the windows of restores, corruption, a catalogue that is being rebuilt, and a store
//! that is not current. The [peers](super::peers) that do not run add theirs.
//!
//! A gap is *expired* if it ends before the configured retention begins. The archive and the queue can still have
//! the hooks of an expired gap of history.

use std::ops::RangeInclusive;
use std::sync::Arc;

use tracing::warn;

use super::Unreadable;
use crate::backup::ForkKind;
use crate::fleet::Fleet;
use crate::model::archive::SegmentRow;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::history::{FAMILY, HistoryKey, Part, Summary};
use crate::model::ids::{HookId, Seq};
use crate::model::keys::{
    ArchiveKey, DeliveryKey, META_ARCHIVE_RECONCILE, META_NEXT_SEQ, SegmentKey, read_u64,
};
use crate::ports::{KvError, Lane};
use crate::store::damage::SALVAGE;
use crate::store::gaps::{Cause, Period};
use crate::store::losses::{DAMAGED, Losses};
use crate::store::restore_record::{LogFacts, RestoreRecord};
use crate::store::{StoreHandle, after, scan};

/// The end of the seqs of a period that lasts.
const OPEN: u64 = u64::MAX;

/// The most delivery rows that are read to prove that every hook of a period is still stored.
const MAX_PROOF_ROWS: usize = 100_000;

/// Rows of history that are read at a time.
const PAGE_ROWS: usize = 64;

/// The places in which a search finds hooks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SearchScope {
    History,
    Archive,
    /// The local store and the archive.
    Payloads,
    /// Only hooks with a delivery row are wanted, and those are local.
    Unfinished,
}

impl SearchScope {
    fn reads_archive(self) -> bool {
        matches!(self, Self::Archive | Self::Payloads)
    }
}

/// The first hook that history or the archive has.
#[derive(Clone, Copy)]
struct FirstHook {
    seq: Seq,
    id: Option<HookId>,
}

/// Records and reads the gaps of one store.
#[derive(Clone)]
pub(crate) struct Coverage {
    pub(crate) store: StoreHandle,
    pub(crate) is_direct: bool,
    pub(crate) is_superseded: bool,
    /// `None` without `intake.peers`.
    pub(crate) fleet: Option<Arc<Fleet>>,
    pub(crate) now_ms: u64,
    /// The start of the configured retention of history; `None` while history is off.
    pub(crate) history_since_ms: Option<u64>,
    /// The same for the archive's catalogue.
    pub(crate) archive_since_ms: Option<u64>,
}

impl Coverage {
    /// Begins or ends the periods without history and without the archive. Must run before the Writer starts.
    pub(crate) async fn record_boot(self, archives: bool) {
        let recorded = async {
            let mut batch = Batch::default();
            self.record_setting(Cause::HistoryOff, self.store.keeps_history, &mut batch).await?;
            self.record_setting(Cause::ArchiveOff, archives && !self.is_direct, &mut batch).await?;
            if batch.is_empty() {
                return Ok(());
            }
            // The fsync of the first hook includes it.
            self.store.apply(batch, Lane::Background).await
        };
        if let Err(error) = recorded.await {
            warn!(%error, "cannot record whether history and the archive are on; searches may report wrong gaps");
        }
    }

    /// Ends the open period of `cause` if history or the archive is on now, and otherwise keeps one open.
    async fn record_setting(
        &self,
        cause: Cause,
        is_on: bool,
        batch: &mut Batch,
    ) -> Result<(), KvError> {
        let stored = cause.read(&self.store)?;
        let next_seq = self.next_seq()?;
        let mut periods = match &stored {
            Some(periods) => periods.clone(),
            None if is_on => vec![self.before_first(cause).await?],
            None if self.is_direct => vec![Period::ALL],
            // It was never on, and `before_first` finds this period for as long as that is so.
            None if self.before_first(cause).await?.seqs == Some((Seq::FIRST.0, next_seq)) => {
                return Ok(());
            }
            None => vec![Period { seqs: Some((Seq::FIRST.0, OPEN)), ..Period::ALL }],
        };

        let open = periods.pop_if(|last| last.to_ms.is_none());
        if is_on {
            periods.extend(open.map(|open| ended(open, self.now_ms, next_seq)));
        } else {
            let new = Period { from_ms: self.now_ms, to_ms: None, seqs: Some((next_seq, OPEN)) };
            let mut open = open.unwrap_or(new);
            // Direct mode gives hooks no seq.
            if self.is_direct {
                open.seqs = None;
            }
            periods.push(open);
        }

        periods.retain(Period::has_hooks);
        if stored.as_ref() != Some(&periods) {
            cause.write(periods, batch);
        }
        Ok(())
    }

    /// Widens the periods that last, after the clock has stepped back from at most `before_ms` to at least `after_ms`.
    pub(crate) async fn record_step(&self, before_ms: u64, after_ms: u64) -> Result<(), KvError> {
        let mut batch = Batch::default();
        for cause in [Cause::HistoryOff, Cause::ArchiveOff] {
            let mut periods = cause.read(&self.store)?.unwrap_or_default();
            let Some(open) = periods.pop_if(|last| last.to_ms.is_none()) else { continue };
            let before_step = ended(open, before_ms, self.next_seq()?);
            if before_step.has_hooks() {
                periods.push(before_step);
            }
            periods.push(Period { from_ms: open.from_ms.min(after_ms), ..open });
            cause.write(periods, &mut batch);
        }
        if batch.is_empty() { Ok(()) } else { self.store.apply(batch, Lane::Background).await }
    }

    fn next_seq(&self) -> Result<u64, KvError> {
        let stored = self.store.get(Cf::Default, META_NEXT_SEQ)?;
        Ok(stored.as_deref().and_then(read_u64).unwrap_or(Seq::FIRST.0))
    }

    /// Returns the period before the first hook that history or the archive has, for a store without the row of `cause`.
    async fn before_first(&self, cause: Cause) -> Result<Period, KvError> {
        let first = if cause == Cause::HistoryOff {
            self.first_recorded().await?.map(|key| FirstHook { seq: key.seq, id: Some(key.id) })
        } else {
            self.first_archived().await?
        };

        let end_seq = self.next_seq()?.min(first.map_or(OPEN, |first| first.seq.0));
        let to_ms = match first.and_then(|first| first.id) {
            Some(id) => id.at_ms().saturating_sub(1),
            None => self.now_ms,
        };
        Ok(Period { from_ms: 0, to_ms: Some(to_ms), seqs: Some((Seq::FIRST.0, end_seq)) })
    }

    /// Returns the first hook of the catalogue, or else the first that waits to be archived.
    async fn first_archived(&self) -> Result<Option<FirstHook>, KvError> {
        let segments = SegmentKey(Seq::FIRST).encode().to_vec()..SegmentKey::all().end;
        if let Some((_, value)) = self.store.scan(scan(Cf::Archive, segments, 1)).await?.pairs.pop()
            && let Ok(row) = SegmentRow::decode(&value)
        {
            return Ok(Some(FirstHook { seq: row.first_seq, id: HookId::parse(&row.min_id) }));
        }

        let waiting =
            self.store.scan(scan(Cf::Index, ArchiveKey::after(Seq(0)), 1)).await?.pairs.pop();
        let key = waiting.and_then(|(key, _)| ArchiveKey::decode(&key));
        Ok(key.map(|ArchiveKey(seq)| FirstHook { seq, id: None }))
    }

    /// Returns the oldest hook that history recorded at its arrival. A replay or a late delivery can add older hooks.
    async fn first_recorded(&self) -> Result<Option<HistoryKey>, KvError> {
        let mut range = HistoryKey::all();
        loop {
            let page = self.store.scan(scan(FAMILY, range.clone(), PAGE_ROWS)).await?;
            let first = page.pairs.iter().find_map(|(key, value)| {
                let key = HistoryKey::decode(key).filter(|key| key.part == Part::Summary)?;
                Summary::decode(value)?.replay_id.is_none().then_some(key)
            });
            match page.pairs.last() {
                Some((last, _)) if first.is_none() && page.more => range.start = after(last),
                Some(_) | None => return Ok(first),
            }
        }
    }

    /// Returns the start of history: the first time from that of its oldest hook on which is in no gap.
    pub(crate) async fn history_start(&self, oldest_ms: u64) -> Result<u64, KvError> {
        let mut start_ms = oldest_ms;
        for gap in self.gaps(SearchScope::History, oldest_ms..=u64::MAX).await? {
            if gap.from <= start_ms {
                start_ms = start_ms.max(gap.to.saturating_add(1));
            }
        }
        Ok(start_ms)
    }

    /// Returns the gaps of the hooks that corruption has destroyed. A dismissal of their item does not bring them back.
    async fn corruption_gaps(
        &self,
        scope: SearchScope,
        times: &RangeInclusive<u64>,
    ) -> Result<Vec<Unreadable>, KvError> {
        let losses = self.store.read_live(|store| Losses::read_all(store)).await?.0;
        let damaged =
            losses.iter().filter(|(key, _)| key.kind == DAMAGED && key.source_id.is_empty());
        let gaps = damaged.filter_map(|(key, loss)| {
            let reason = match scope {
                _ if key.name.starts_with(SALVAGE) => "a salvage could not recover every hook",
                SearchScope::Archive | SearchScope::Payloads => {
                    "the archive lacks hooks that were corrupt"
                }
                SearchScope::History | SearchScope::Unfinished => return None,
            };
            lost_gap(times, loss.first_ms, loss.last_ms, reason)
        });
        Ok(gaps.collect())
    }

    /// Returns the gaps within `times`, oldest first.
    pub(crate) async fn gaps(
        &self,
        scope: SearchScope,
        times: RangeInclusive<u64>,
    ) -> Result<Vec<Unreadable>, KvError> {
        let mut gaps = self.corruption_gaps(scope, &times).await?;
        gaps.extend(self.period_gaps(scope, &times).await?);
        if scope.reads_archive() && self.store.get(Cf::Default, META_ARCHIVE_RECONCILE)?.is_some() {
            let reason = "the segments of this node's earlier volume are not catalogued yet";
            gaps.extend(clip(&times, 0, self.now_ms, reason));
        }
        gaps.extend(self.other_store_gaps(scope, &times)?);

        self.mark_expired(scope, &mut gaps);
        gaps.sort_by_key(|gap| (gap.from, gap.to));
        Ok(gaps)
    }

    pub(super) fn mark_expired(&self, scope: SearchScope, gaps: &mut [Unreadable]) {
        let since_ms = match scope {
            SearchScope::History => self.history_since_ms,
            SearchScope::Archive | SearchScope::Payloads => self.archive_since_ms,
            SearchScope::Unfinished => None,
        };
        for gap in gaps {
            gap.retained_since = since_ms.filter(|since_ms| gap.to < *since_ms);
        }
    }

    /// Returns the gaps of the periods for which history or the archive was off, or has been deleted.
    async fn period_gaps(
        &self,
        scope: SearchScope,
        times: &RangeInclusive<u64>,
    ) -> Result<Vec<Unreadable>, KvError> {
        let mut gaps = Vec::new();
        for (cause, reason) in self.causes(scope) {
            let periods = match cause.read(&self.store)? {
                Some(periods) => periods,
                None if matches!(cause, Cause::HistoryOff | Cause::ArchiveOff) => {
                    vec![self.before_first(cause).await?]
                }
                None => Vec::new(),
            };

            for Period { from_ms, to_ms, seqs } in periods {
                if let Some(gap) = clip(times, from_ms, to_ms.unwrap_or(self.now_ms), reason)
                    && !self.finds_every_hook(scope, cause, seqs).await?
                {
                    gaps.push(Unreadable { lost: cause == Cause::HistoryDamaged, ..gap });
                }
            }
        }
        Ok(gaps)
    }

    /// Returns the gaps of the hooks that went to another store of this node: a lost one, a newer one, or the one from before
    /// a restore.
    fn other_store_gaps(
        &self,
        scope: SearchScope,
        times: &RangeInclusive<u64>,
    ) -> Result<Vec<Unreadable>, KvError> {
        let mut gaps = Vec::new();
        let replaced = Cause::StoreReplaced.read(&self.store)?.unwrap_or_default();
        for period in replaced.into_iter().filter(Period::has_hooks) {
            // Only the archive has the hooks of a lost volume.
            let is_new_store = period.seqs.is_none_or(|(first, _)| first == Seq::FIRST.0);
            let from_ms = if is_new_store && !scope.reads_archive() { 0 } else { period.from_ms };
            let reason = "the node's volume was lost or rolled back";
            gaps.extend(lost_gap(times, from_ms, period.to_ms.unwrap_or(self.now_ms), reason));
        }

        if self.is_superseded {
            let from_ms =
                ForkKind::Start.read(&self.store)?.and_then(|fork| fork.at_ms).unwrap_or(0);
            let reason = "another copy of this store is current";
            gaps.extend(lost_gap(times, from_ms, self.now_ms, reason));
        }

        for window in RestoreRecord::read(&self.store)?.resends(&LogFacts::read(&self.store)?) {
            let reason = "a restore may have lost hooks; see `restore` in `ankusa ctl status`";
            gaps.extend(lost_gap(times, window.from_ms, window.to_ms, reason));
        }
        Ok(gaps)
    }

    /// Whether the archive may retain hooks of a gap of history.
    pub(crate) async fn may_be_archived(&self, gap: &Unreadable) -> Result<bool, KvError> {
        let Some(since_ms) = self.archive_since_ms.filter(|ms| *ms <= gap.to) else {
            return Ok(false);
        };
        let times = gap.from.max(since_ms)..=gap.to;
        let archive_gaps = self.gaps(SearchScope::Archive, times.clone()).await?;
        let lacks_all = archive_gaps.iter().any(|lacking| (lacking.from..=lacking.to) == times);
        Ok(!lacks_all)
    }

    /// The stored periods that are gaps for `scope`, each with the reason that a response shows.
    fn causes(&self, scope: SearchScope) -> Vec<(Cause, &'static str)> {
        let off = match scope {
            _ if self.is_direct => "direct mode stores no hook",
            SearchScope::History => "history was not recorded, or has been deleted",
            SearchScope::Archive => "the archive was off, or no longer has them",
            SearchScope::Payloads | SearchScope::Unfinished => {
                "they are not archived, and a hook is deleted with its last delivery"
            }
        };
        match scope {
            SearchScope::History => {
                vec![
                    (Cause::HistoryOff, off),
                    (Cause::HistoryDeleted, "their history was deleted"),
                    (Cause::HistoryDamaged, "a salvage could not recover their history"),
                ]
            }
            SearchScope::Archive | SearchScope::Payloads => vec![
                (Cause::ArchiveOff, off),
                (
                    Cause::ArchiveExpired,
                    "their segments were removed by retention, by a prune or for disk space",
                ),
            ],
            SearchScope::Unfinished => Vec::new(),
        }
    }

    /// Whether a search finds every hook of a period anyway.
    async fn finds_every_hook(
        &self,
        scope: SearchScope,
        cause: Cause,
        seqs: Option<(u64, u64)>,
    ) -> Result<bool, KvError> {
        let Some((first, end)) = seqs else { return Ok(false) };
        if cause == Cause::ArchiveExpired {
            // A reconcile has catalogued the segments again.
            let row = |slot| self.store.get(Cf::Archive, &SegmentKey(Seq(slot)).encode());
            return Ok(row(first)?.is_some() && row(end)?.is_some());
        }

        let end = end.min(self.next_seq()?);
        let hooks = usize::try_from(end.saturating_sub(first)).unwrap_or(usize::MAX);
        if hooks == 0 {
            return Ok(true);
        }
        if hooks > MAX_PROOF_ROWS || scope != SearchScope::Payloads {
            return Ok(false);
        }

        // A hook that is not archived is stored for as long as it has a delivery row.
        let key = |seq| DeliveryKey::of_hook(Seq(seq)).start;
        let rows = self.store.scan(scan(Cf::Deliveries, key(first)..key(end), MAX_PROOF_ROWS));
        let rows = rows.await?.pairs;
        let mut seqs: Vec<_> =
            rows.iter().filter_map(|(key, _)| Some(DeliveryKey::decode(key)?.seq)).collect();
        seqs.dedup();
        Ok(seqs.len() == hooks)
    }
}

/// Returns an open period, ended at this time and before this seq.
fn ended(open: Period, to_ms: u64, next_seq: u64) -> Period {
    Period { to_ms: Some(to_ms), seqs: open.seqs.map(|(first, _)| (first, next_seq)), ..open }
}

/// Returns the part of a gap that is within `times`.
fn clip(times: &RangeInclusive<u64>, from_ms: u64, to_ms: u64, reason: &str) -> Option<Unreadable> {
    // The clock can step back during a period.
    let from = from_ms.min(to_ms).max(*times.start());
    let to = from_ms.max(to_ms).min(*times.end());
    (from <= to).then(|| Unreadable::new(from, to, reason.to_owned()))
}

/// Like [`clip`], for a gap that a fault has caused.
pub(super) fn lost_gap(
    times: &RangeInclusive<u64>,
    from_ms: u64,
    to_ms: u64,
    reason: &str,
) -> Option<Unreadable> {
    clip(times, from_ms, to_ms, reason).map(|gap| Unreadable { lost: true, ..gap })
}
