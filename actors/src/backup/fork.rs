//! Forks: the points from which another copy of the store may have continued, and archived hooks that this one lacks.
//!
//! A fork is stored before the store moves past it, and stays until a [search](crate::restore) covers it or the archive
//! disproves it. A restart or a restore in between therefore loses nothing.

use std::time::Duration;

use tokio::time::timeout;

use super::run::Uploader;
use super::standing::{Identity, read_lineage};
use super::{BackupHandle, Target};
use crate::model::archive::SegmentRow;
use crate::model::backup::lineage::Fork;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::ids::Seq;
use crate::model::keys::meta::{META_FORK_START, META_FORK_TAKE_OVER};
use crate::model::keys::{HookKey, SegmentKey};
use crate::ports::{Direction, KvError, Lane, Scan};
use crate::store::damage::or_empty;
use crate::store::{StoreHandle, scan};

const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_BACKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason for a stored fork.
#[derive(Clone, Copy)]
pub(crate) enum ForkKind {
    /// The operator made the store current although it was behind.
    TakeOver,
    /// The node started, possibly on a snapshot, and has not compared the store with the archive yet.
    Start,
}

impl ForkKind {
    pub(crate) const fn key(self) -> &'static [u8] {
        match self {
            Self::TakeOver => META_FORK_TAKE_OVER,
            Self::Start => META_FORK_START,
        }
    }

    /// A row that cannot be decoded stands for the beginning of the store.
    pub(crate) fn read(self, store: &StoreHandle) -> Result<Option<Fork>, KvError> {
        Ok(store.get(Cf::Default, self.key())?.map(|row| Fork::decode(&row).unwrap_or_default()))
    }

    /// Keeps an earlier fork. The write needs no fsync: the log orders it before everything that relies on it.
    async fn record(self, store: &StoreHandle, fork: Fork) -> Result<(), KvError> {
        if self
            .read(store)?
            .is_none_or(|kept| (fork.next_seq, fork.at_ms) < (kept.next_seq, kept.at_ms))
        {
            let mut batch = Batch::default();
            batch.put(Cf::Default, self.key(), &fork.encode());
            store.apply(batch, Lane::Background).await?;
        }
        Ok(())
    }
}

pub(crate) fn has_had_backup(store: &StoreHandle) -> Result<bool, KvError> {
    Ok(read_lineage(store)?.base.is_some_and(|base| base.backup.is_some()))
}

/// Records the start of a store that has had a backup.
pub(crate) async fn record_start(store: &StoreHandle, next_seq: Seq) -> Result<(), KvError> {
    let Some(base) = read_lineage(store)?.base.filter(|base| base.backup.is_some()) else {
        return Ok(());
    };
    ForkKind::Start.record(store, Fork { next_seq: next_seq.0, ..base }).await
}

/// The forks that no search covers yet. A store that is behind in a target will need one from its last backup there.
pub(crate) fn open_forks(store: &StoreHandle) -> Result<Vec<Fork>, KvError> {
    let lineage = read_lineage(store)?;
    let behind = lineage.behind_in.iter().map(|target| lineage.base_in(target));
    let stored = [ForkKind::TakeOver.read(store)?, ForkKind::Start.read(store)?];
    Ok(stored.into_iter().chain(behind).flatten().collect())
}

impl BackupHandle {
    /// Makes a store that another copy has displaced find that out now, instead of at its next backup. So does one that has
    /// just started, and whose first backup has not ended.
    pub(crate) async fn check_standing(&self, store: &StoreHandle) -> Result<(), KvError> {
        if self.settings().is_some() && self.is_current_at_home().is_none() {
            let _ = timeout(FIRST_BACKUP_TIMEOUT, self.run_extra()).await;
        }
        let ancestors = read_lineage(store)?.ancestors;
        for target in self.targets().iter().filter(|it| self.is_current_in(it.name) == Some(true)) {
            let head = timeout(HEAD_TIMEOUT, target.head(0)).await.ok().and_then(Result::ok);
            if head.and_then(|it| it.record).is_some_and(|it| !ancestors.contains(it.token)) {
                let _ = self.run_extra().await;
            }
        }
        Ok(())
    }
}

impl Uploader {
    pub(super) async fn record_take_over(
        &self,
        identity: &Identity,
        target: &Target,
    ) -> Result<(), KvError> {
        let fork = identity.lineage.base_in(target.name.as_str()).unwrap_or_default();
        ForkKind::TakeOver.record(&self.args.source.store, fork).await
    }

    /// Gives a store without a known backup its state at this start as the base. Its newest hook supplies the time.
    pub(super) async fn find_base(&self, identity: &mut Identity) -> Result<(), KvError> {
        if identity.lineage.base.is_some() {
            return Ok(());
        }
        let (store, next_seq) = (&self.args.source.store, Seq(self.first_seq.unwrap_or(1)));
        let last = async |cf, range| {
            let page = store.scan(Scan { direction: Direction::Reverse, ..scan(cf, range, 1) });
            Ok::<_, KvError>(page.await?.pairs.pop().map(|(_, value)| value))
        };
        let [first, next] = [Seq::FIRST, next_seq].map(|seq| HookKey(seq).encode().to_vec());
        let hook = or_empty(last(Cf::Hooks, first..next).await)?;
        let [first, next] = [Seq::FIRST, next_seq].map(|seq| SegmentKey(seq).encode().to_vec());
        let segment = last(Cf::Archive, first..next).await?;
        let hook_ms =
            hook.and_then(|it| Some(Envelope::decode_shared(&it.into()).ok()?.id.at_ms()));
        let segment_ms = segment.and_then(|it| SegmentRow::decode(&it).ok()?.newest_ms());
        let backup = identity.lineage.ancestors.newest();
        let at_ms = backup.map(|id| id.at_ms()).or(hook_ms.max(segment_ms));
        identity.lineage.base = Some(Fork { backup, at_ms, next_seq: next_seq.0 });
        identity.save(store).await
    }
}
