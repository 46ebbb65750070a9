//! Coverage: the *gaps* of a search, which are the ranges of receive times whose hooks it cannot find.
//!
//! A gap can be wider than the hooks that it lacks, and is the same for every source. Its causes are the
//! [stored periods](crate::store::gaps), the windows of restores, corruption, a catalogue that is being rebuilt, and a store
//! that is not current.
//!
//! A gap is *expired* if it ends before the configured retention begins. The archive and the queue can still have
//! the hooks of an expired gap of history.

use std::ops::RangeInclusive;

use tracing::warn;

use super::Unreadable;
use crate::backup::ForkKind;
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
pub(crate) enum Reach {
    History,
    Archive,
    /// The local store and the archive.
    Payloads,
    /// Only hooks with a delivery row are wanted, and those are local.
    Unfinished,
}

/// Records and reads the gaps of one store.
#[derive(Clone)]
pub(crate) struct Coverage {
    pub(crate) store: StoreHandle,
    pub(crate) is_direct: bool,
    pub(crate) is_superseded: bool,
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
            self.switch(Cause::HistoryOff, self.store.keeps_history, &mut batch).await?;
            self.switch(Cause::ArchiveOff, archives && !self.is_direct, &mut batch).await?;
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

    async fn switch(&self, cause: Cause, is_on: bool, batch: &mut Batch) -> Result<(), KvError> {
        let (stored, next) = (cause.read(&self.store)?, self.next_seq()?);
        let mut periods = match &stored {
            Some(periods) => periods.clone(),
            None if is_on => vec![self.before_first(cause).await?],
            None if self.is_direct => vec![Period::ALL],
            // It was never on, and `before_first` finds this period for as long as that is so.
            None if self.before_first(cause).await?.seqs == Some((Seq::FIRST.0, next)) => {
                return Ok(());
            }
            None => vec![Period { seqs: Some((Seq::FIRST.0, OPEN)), ..Period::ALL }],
        };
        let open = periods.pop_if(|last| last.to_ms.is_none());
        if is_on {
            let seqs = |open: Period| open.seqs.map(|(first, _)| (first, next));
            periods.extend(open.map(|it| Period {
                to_ms: Some(self.now_ms),
                seqs: seqs(it),
                ..it
            }));
        } else {
            let new = Period { from_ms: self.now_ms, to_ms: None, seqs: Some((next, OPEN)) };
            let open = open.unwrap_or(new);
            periods.push(Period { seqs: open.seqs.filter(|_| !self.is_direct), ..open });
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
            let next = self.next_seq()?;
            let seqs = open.seqs.map(|(first, _)| (first, next));
            periods.extend(
                Some(Period { to_ms: Some(before_ms), seqs, ..open }).filter(Period::has_hooks),
            );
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
        let first = async |cf, range| {
            Ok::<_, KvError>(self.store.scan(scan(cf, range, 1)).await?.pairs.pop())
        };
        let (seq, id) = if cause == Cause::HistoryOff {
            self.first_recorded().await?.map(|it| (it.seq, it.id)).unzip()
        } else {
            let from = SegmentKey(Seq::FIRST).encode().to_vec();
            let row = first(Cf::Archive, from..SegmentKey::all().end).await?;
            if let Some(row) = row.and_then(|(_, value)| SegmentRow::decode(&value).ok()) {
                (Some(row.first_seq), HookId::parse(&row.min_id))
            } else {
                let row = first(Cf::Index, ArchiveKey::after(Seq(0))).await?;
                (row.and_then(|(key, _)| Some(ArchiveKey::decode(&key)?.0)), None)
            }
        };
        let end = self.next_seq()?.min(seq.map_or(OPEN, |seq| seq.0));
        let to_ms = id.map_or(self.now_ms, |id| id.at_ms().saturating_sub(1));
        Ok(Period { from_ms: 0, to_ms: Some(to_ms), seqs: Some((Seq::FIRST.0, end)) })
    }

    /// Returns the oldest hook that history recorded at its arrival. A replay or a late delivery can add older hooks.
    async fn first_recorded(&self) -> Result<Option<HistoryKey>, KvError> {
        let mut range = HistoryKey::all();
        loop {
            let page = self.store.scan(scan(FAMILY, range.clone(), PAGE_ROWS)).await?;
            let first = page.pairs.iter().find_map(|(key, value)| {
                let key = HistoryKey::decode(key).filter(|it| it.part == Part::Summary)?;
                Summary::decode(value)?.replay_id.is_none().then_some(key)
            });
            match page.pairs.last() {
                Some((last, _)) if first.is_none() && page.more => range.start = after(last),
                _ => return Ok(first),
            }
        }
    }

    /// Returns the start of history: the first time from that of its oldest hook on which is in no gap.
    pub(crate) async fn history_start(&self, oldest_ms: u64) -> Result<u64, KvError> {
        let gaps = self.gaps(Reach::History, oldest_ms..=u64::MAX).await?;
        Ok(gaps.iter().fold(oldest_ms, |start, gap| {
            if gap.from <= start { start.max(gap.to.saturating_add(1)) } else { start }
        }))
    }

    /// Returns the gaps of the hooks that corruption has destroyed. A dismissal of their item does not bring them back.
    async fn damage(
        &self,
        reach: Reach,
        times: &RangeInclusive<u64>,
    ) -> Result<Vec<Unreadable>, KvError> {
        let losses = self.store.read_live(|store| Losses::read_all(store)).await?.0;
        let damaged =
            losses.iter().filter(|(key, _)| key.kind == DAMAGED && key.source_id.is_empty());
        let gaps = damaged.filter_map(|(key, loss)| {
            let reason = match reach {
                _ if key.name.starts_with(SALVAGE) => "a salvage could not recover every hook",
                Reach::Archive | Reach::Payloads => "the archive lacks hooks that were corrupt",
                Reach::History | Reach::Unfinished => return None,
            };
            lost(times, loss.first_ms, loss.last_ms, reason)
        });
        Ok(gaps.collect())
    }

    /// Returns the gaps within `times`, oldest first.
    pub(crate) async fn gaps(
        &self,
        reach: Reach,
        times: RangeInclusive<u64>,
    ) -> Result<Vec<Unreadable>, KvError> {
        let mut gaps = self.damage(reach, &times).await?;
        for (cause, reason) in self.causes(reach) {
            let periods = match cause.read(&self.store)? {
                Some(periods) => periods,
                None if matches!(cause, Cause::HistoryOff | Cause::ArchiveOff) => {
                    vec![self.before_first(cause).await?]
                }
                None => Vec::new(),
            };
            for period in periods {
                let Period { from_ms, to_ms, seqs } = period;
                if let Some(gap) = clip(&times, from_ms, to_ms.unwrap_or(self.now_ms), reason)
                    && !self.is_covered(reach, cause, seqs).await?
                {
                    gaps.push(Unreadable { lost: cause == Cause::HistoryDamaged, ..gap });
                }
            }
        }
        if matches!(reach, Reach::Archive | Reach::Payloads)
            && self.store.get(Cf::Default, META_ARCHIVE_RECONCILE)?.is_some()
        {
            let reason = "the segments of this node's earlier volume are not catalogued yet";
            gaps.extend(clip(&times, 0, self.now_ms, reason));
        }
        for it in
            Cause::StoreReplaced.read(&self.store)?.iter().flatten().filter(|it| it.has_hooks())
        {
            // Only the archive has the hooks of a lost volume.
            let is_new = it.seqs.is_none_or(|(first, _)| first == Seq::FIRST.0);
            let is_archive = matches!(reach, Reach::Archive | Reach::Payloads);
            let from_ms = if is_new && !is_archive { 0 } else { it.from_ms };
            let reason = "the node's volume was lost or rolled back";
            gaps.extend(lost(&times, from_ms, it.to_ms.unwrap_or(self.now_ms), reason));
        }
        if self.is_superseded {
            let from_ms = ForkKind::Start.read(&self.store)?.and_then(|it| it.at_ms).unwrap_or(0);
            gaps.extend(lost(
                &times,
                from_ms,
                self.now_ms,
                "another copy of this store is current",
            ));
        }
        for it in RestoreRecord::read(&self.store)?.resends(&LogFacts::read(&self.store)?) {
            let reason = "a restore may have lost hooks; see `restore` in `ankusa ctl status`";
            gaps.extend(lost(&times, it.from_ms, it.to_ms, reason));
        }
        let since_ms = match reach {
            Reach::History => self.history_since_ms,
            Reach::Archive | Reach::Payloads => self.archive_since_ms,
            Reach::Unfinished => None,
        };
        for gap in &mut gaps {
            gap.retained_since = since_ms.filter(|since_ms| gap.to < *since_ms);
        }
        gaps.sort_by_key(|gap| (gap.from, gap.to));
        Ok(gaps)
    }

    /// Whether the archive may retain hooks of a gap of history.
    pub(crate) async fn may_be_archived(&self, gap: &Unreadable) -> Result<bool, KvError> {
        let Some(since_ms) = self.archive_since_ms.filter(|ms| *ms <= gap.to) else {
            return Ok(false);
        };
        let times = gap.from.max(since_ms)..=gap.to;
        let own = self.gaps(Reach::Archive, times.clone()).await?;
        Ok(own.iter().all(|it| (it.from..=it.to) != times))
    }

    fn causes(&self, reach: Reach) -> Vec<(Cause, &'static str)> {
        let off = match reach {
            _ if self.is_direct => "direct mode stores no hook",
            Reach::History => "history was not recorded, or has been deleted",
            Reach::Archive => "the archive was off, or no longer has them",
            Reach::Payloads | Reach::Unfinished => {
                "they are not archived, and a hook is deleted with its last delivery"
            }
        };
        match reach {
            Reach::History => {
                vec![
                    (Cause::HistoryOff, off),
                    (Cause::HistoryDeleted, "their history was deleted"),
                    (Cause::HistoryDamaged, "a salvage could not recover their history"),
                ]
            }
            Reach::Archive | Reach::Payloads => vec![
                (Cause::ArchiveOff, off),
                (Cause::ArchiveExpired, "retention removed their segments from the catalogue"),
            ],
            Reach::Unfinished => Vec::new(),
        }
    }

    /// Whether a search finds every hook of a period anyway.
    async fn is_covered(
        &self,
        reach: Reach,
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
        if hooks == 0 || hooks > MAX_PROOF_ROWS || reach != Reach::Payloads {
            return Ok(hooks == 0);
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

fn clip(times: &RangeInclusive<u64>, from_ms: u64, to_ms: u64, reason: &str) -> Option<Unreadable> {
    // The clock can step back during a period.
    let (from, to) = (from_ms.min(to_ms).max(*times.start()), from_ms.max(to_ms).min(*times.end()));
    (from <= to).then(|| Unreadable::new(from, to, reason.to_owned()))
}

fn lost(times: &RangeInclusive<u64>, from_ms: u64, to_ms: u64, reason: &str) -> Option<Unreadable> {
    clip(times, from_ms, to_ms, reason).map(|gap| Unreadable { lost: true, ..gap })
}
