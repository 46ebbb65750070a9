//! A *fallback* restores the newest intact backup of any target in place of a latest one that is corrupt.
//!
//! An earlier backup must meet these conditions:
//!
//! 1. The latest backup descends from it, and both were taken in dual mode.
//! 2. The intake log is intact from its position on, and reaches that of the latest backup.
//! 3. Together with the erase markers, it has exactly the erases of the latest backup.
//!
//! The store then counts as a descendant of the latest backup, so it takes over as any replacement does.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::choice::{NotRestored, Restore, Restored};
use crate::backup::{BackupError, Current, Target, erase_digest};
use crate::erase::adoption_in;
use crate::model::backup::BackupId;
use crate::model::backup::lineage::{Fallback, Lineage, META_LINEAGE};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::erase::{EraseKey, Erased};
use crate::model::intake::{IntakeMeta, LogRecord, LogState};
use crate::model::keys::meta::META_INTAKE_OFF;
use crate::ports::{IntakeClass, IntakeError, IntakeLog, Kv, KvError, Lane, LogRead};
use crate::queue::erased_in;
use crate::store::restore_record::fallback_advice;
use crate::store::scan;

/// The longest wait for the other target's listing or for erase markers, and the time for which a call of the log is retried.
const PATIENCE: Duration = Duration::from_secs(30);

const PAGE_RECORDS: usize = 500;

fn refused(why: impl ToString) -> NotRestored {
    NotRestored::Refused(why.to_string())
}

impl Restore<'_> {
    /// The latest backup of `home` has failed with `error`. Returns `None` if the node has no intake log.
    pub(super) async fn fall_back(
        &self,
        home: &Target,
        order: &[Target],
        error: &BackupError,
    ) -> Result<Option<Restored>, NotRestored> {
        let Some(log) = (self.log)().map_err(refused)? else { return Ok(None) };
        let current = self.unless_stopped(home.current()).await??;
        let current =
            current.ok_or(refused("no readable lineage record describes the latest backup"))?;
        let mut left = self.unless_stopped(candidates(home, order, &current)).await??;
        let bad_key = |error: &BackupError| error.bad_key().map(str::to_owned);
        let mut bad_keys = BTreeMap::from([(home.name, Vec::from_iter(bad_key(error)))]);
        while let Some((id, target)) = left.pop() {
            if id != current.latest {
                current.summary.as_ref().map_err(refused)?;
            }
            let bad_keys = bad_keys.entry(target.name).or_default();
            if self.unless_stopped(target.lists_any(id, bad_keys)).await? {
                continue;
            }
            match self.fetch(target, Some(id), true).await {
                Ok(None) => {}
                Ok(Some((manifest, engine))) => {
                    let fallback = Fallback { restored: id, latest: current.latest };
                    let kv = engine.open().await.map_err(refused)?;
                    let adopted = self.adopt(&*kv, &*log, &current, fallback).await;
                    engine.close(kv).await;
                    if adopted.is_ok() { self.volume.confirm() } else { self.volume.revert() }
                        .await?;
                    adopted?;
                    warn!(%error, "{}", fallback_advice(fallback));
                    let (first_error, fallback) = (Some(error.clone()), Some(fallback));
                    return Ok(Some(Restored {
                        target: target.name,
                        manifest,
                        first_error,
                        fallback,
                    }));
                }
                Err(NotRestored::Corrupt(error)) => {
                    warn!(%error, target = target.name.as_str(), "skipping a corrupt backup");
                    bad_keys.extend(bad_key(&error));
                }
                Err(NotRestored::Failed(error))
                    if error.is_outage() && target.name != home.name =>
                {
                    left.retain(|(_, it)| it.name == home.name);
                }
                Err(error) => return Err(error),
            }
        }
        Err(refused("no intact backup was found"))
    }

    /// Checks the conditions, and makes the store a descendant of the latest backup.
    async fn adopt(
        &self,
        kv: &dyn Kv,
        log: &dyn IntakeLog,
        current: &Current,
        fallback: Fallback,
    ) -> Result<(), NotRestored> {
        if fallback.restored != fallback.latest {
            let summary = current.summary.as_ref().map_err(refused)?;
            self.adopt_erases(kv, &summary.erases).await?;
            self.unless_stopped(check_log(kv, log, summary.position)).await??;
        }
        let row = kv.get(Cf::Default, META_LINEAGE)?;
        let mut lineage = row.and_then(|row| Lineage::decode(&row)).unwrap_or_default();
        lineage.ancestors.extend([current.latest]);
        lineage.fallback = Some(fallback);
        let mut batch = Batch::default();
        batch.put(Cf::Default, META_LINEAGE, &lineage.encode());
        kv.apply(batch, Lane::Background).await?;
        Ok(kv.sync().await?)
    }

    /// Adopts the markers now, because a start continues without them if they are slow or denied.
    async fn adopt_erases(&self, kv: &dyn Kv, expected: &str) -> Result<(), NotRestored> {
        let known = erases(kv).await?;
        if erase_digest(&known) == expected {
            return Ok(());
        }
        let (mut found, mut signed) = Default::default();
        for target in self.targets {
            let read =
                timeout(PATIENCE, target.read_erase_markers(&known, &mut found, &mut signed));
            if let Ok(Err(error)) = self.unless_stopped(read).await? {
                warn!(%error, target = target.name.as_str(), "cannot read the erase markers");
            }
        }
        kv.apply(adoption_in(|key| kv.get(Cf::Default, key), &found)?, Lane::Background).await?;
        if erase_digest(&erases(kv).await?) != expected {
            return Err(refused(
                "a tenant was erased in between, and its erase marker is missing or unreadable",
            ));
        }
        Ok(())
    }
}

/// Returns the backups to try, the best one last.
async fn candidates<'a>(
    home: &Target,
    order: &'a [Target],
    current: &Current,
) -> Result<Vec<(BackupId, &'a Target)>, BackupError> {
    let mut all = Vec::new();
    for target in order {
        let listing = target.candidates(current);
        let ids = if target.name == home.name {
            listing.await?
        } else {
            timeout(PATIENCE, listing).await.ok().and_then(Result::ok).unwrap_or_default()
        };
        all.extend(ids.into_iter().map(|id| (id, target)));
    }
    all.sort_by_key(|(id, target)| (*id, Reverse(target.name)));
    Ok(all)
}

async fn erases(kv: &dyn Kv) -> Result<Erased, KvError> {
    Ok(erased_in(kv.scan(scan(Cf::Default, EraseKey::all(), usize::MAX)).await?.pairs))
}

/// Reads the log from the store's position to its end, which must be at least `needed`.
async fn check_log(kv: &dyn Kv, log: &dyn IntakeLog, needed: u64) -> Result<(), NotRestored> {
    let get = |key| kv.get(Cf::Default, key);
    let ([node, partition, offset, watermark], [state, writer]) =
        (IntakeMeta::KEYS.map(get), LogState::KEYS.map(get));
    let rows = [node?, partition?, offset?, watermark?];
    let meta = IntakeMeta::decode(rows.each_ref().map(Option::as_deref)).map_err(refused)?;
    let state = LogState::decode([state?.as_deref(), writer?.as_deref()]).map_err(refused)?;
    let (Some(partition), None) = (meta.partition, get(META_INTAKE_OFF)?) else {
        return Err(refused("the newest intact backup was taken without the intake log"));
    };
    let gap = |cause: &str| Err(refused(format!("the intake log has a gap: {cause}")));
    if state.identity.contradicts(&retry(|| log.identity()).await?) {
        return gap("the log was replaced");
    }
    let (extent, mut next) = (retry(|| log.positions(partition)).await?, meta.marks.next());
    if next < extent.earliest || extent.end < needed.max(next) {
        return gap("records have expired or are missing");
    }
    let node = meta.node.unwrap_or_default();
    let lacks_hooks =
        |it: &LogRecord| it.is_of(&node) && !state.has_had(it) && it.content().is_err();
    while next < extent.end {
        let read = move || async move {
            match log.read_on(partition, next, PAGE_RECORDS).await? {
                LogRead::Page(page) if page.next <= next => {
                    Err(IntakeError::new(IntakeClass::Unavailable, "a read returned nothing"))
                }
                read @ (LogRead::Page(_) | LogRead::Damaged { .. }) => Ok(read),
            }
        };
        match retry(read).await? {
            LogRead::Page(page) if page.records.iter().any(|(_, it)| lacks_hooks(it)) => {
                return gap("hooks were accepted without the log, or a record is unreadable");
            }
            LogRead::Page(page) => next = page.next,
            LogRead::Damaged { cause, .. } => return gap(cause),
        }
    }
    Ok(())
}

async fn retry<T, F: Future<Output = Result<T, IntakeError>>>(
    call: impl Fn() -> F,
) -> Result<T, NotRestored> {
    let began = Instant::now();
    loop {
        match call().await {
            Err(error) if error.class != IntakeClass::Permanent && began.elapsed() < PATIENCE => {
                sleep(Duration::from_secs(1)).await;
            }
            result => {
                return result
                    .map_err(|error| refused(format!("cannot read the intake log: {error}")));
            }
        }
    }
}
