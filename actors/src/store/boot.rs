//! The checks that run after the database is opened and before any caller can use it.

use super::OpenNotes;
use super::recount::{self, Recount};
use crate::model::cf::Cf;
use crate::model::keys::{META_FORMAT_VERSION, is_sentinel, read_tolerant};
use crate::model::ops::{Ops, STORE_FORMAT};
use crate::ports::{Direction, Events, Kv, KvError, Lane, OpenReport, Scan};

/// The reason that an opened database is rejected. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    #[error(
        "store format {0} is newer than the {STORE_FORMAT} this release knows; run the release that wrote it"
    )]
    Newer(u64),
    #[error(
        "store format {0} is older than {STORE_FORMAT} and this release has no migrations; run the release that wrote it"
    )]
    Older(u64),
    #[error(
        "the store has rows but no readable format stamp; it may be corrupt and is not treated as empty"
    )]
    Unstamped,
    #[error("{0} holds rows and {1} holds none: rows are missing")]
    FamilyLost(&'static str, &'static str),
    #[error(transparent)]
    Kv(#[from] KvError),
}

/// Checks a newly opened database, and recounts it if it was not closed cleanly.
///
/// # Errors
/// The database must not be used.
pub(super) async fn check_opened(
    kv: &dyn Kv,
    report: OpenReport,
    events: &dyn Events,
) -> Result<OpenNotes, BootError> {
    check(kv).await?;
    let OpenReport { closed_cleanly, cut } = report;
    let recount =
        if closed_cleanly { Recount::NotNeeded } else { recount::at_boot(kv, events).await? };
    Ok(OpenNotes { closed_cleanly, cut, recount })
}

/// The format before lanes. A store without lanes is identical in both formats, so the upgrade only writes the stamp.
/// From then on, a release without lanes rejects the store.
const BEFORE_LANES: u64 = 7;

/// Checks that this release may use the store.
pub(super) async fn check(kv: &dyn Kv) -> Result<(), BootError> {
    check_format(kv).await?;
    check_families(kv).await
}

/// Stamps an empty store or one in the previous format, accepts the current format, and rejects every other.
async fn check_format(kv: &dyn Kv) -> Result<(), BootError> {
    match kv.get(Cf::Default, META_FORMAT_VERSION)? {
        Some(format) => match read_tolerant(&format) {
            Some(STORE_FORMAT) => Ok(()),
            Some(BEFORE_LANES) => stamp(kv).await,
            Some(newer) if newer > STORE_FORMAT => Err(BootError::Newer(newer)),
            Some(older) => Err(BootError::Older(older)),
            None => Err(BootError::Unstamped),
        },
        None if is_empty(kv).await? => stamp(kv).await,
        None => Err(BootError::Unstamped),
    }
}

/// Fails if a column family is empty although the rows of another depend on it. A hook and its rows are deleted with its
/// last obligation, so that can only mean lost data.
async fn check_families(kv: &dyn Kv) -> Result<(), BootError> {
    let owed = [(Cf::Hooks, Cf::Index), (Cf::Deliveries, Cf::Index), (Cf::Deliveries, Cf::Hooks)];
    for (of, needs) in owed {
        if has_rows(kv, of).await? && !has_rows(kv, needs).await? {
            return Err(BootError::FamilyLost(of.name(), needs.name()));
        }
    }
    Ok(())
}

async fn stamp(kv: &dyn Kv) -> Result<(), BootError> {
    let mut ops = Ops::default();
    ops.stamp_format();
    kv.apply(ops.finish(), Lane::Background).await?;
    Ok(kv.sync().await?)
}

async fn is_empty(kv: &dyn Kv) -> Result<bool, KvError> {
    for cf in Cf::ALL {
        if has_rows(kv, cf).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn has_rows(kv: &dyn Kv, cf: Cf) -> Result<bool, KvError> {
    let first = Scan {
        cf,
        range: Vec::new()..vec![0xff; 64],
        direction: Direction::Forward,
        max_rows: 2,
        max_bytes: usize::MAX,
    };
    let rows = kv.scan(first).await?.pairs;
    Ok(rows.iter().any(|(key, value)| !is_sentinel(cf, key, value)))
}
