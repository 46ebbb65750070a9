//! Determines the format of a store from its rows.

use super::BootError;
use super::damage::is_corruption;
use crate::model::cf::Cf;
use crate::model::keys::{
    META_FORMAT_VERSION, META_MIGRATION, META_NEXT_ORD, META_NEXT_SEQ, META_SYNCED_THROUGH,
    SourceKey, is_sentinel, migrating_key, read_tolerant,
};
use crate::model::ops::STORE_FORMAT;
use crate::ports::{Direction, KvError, Moment, Page, Scan};

/// The oldest format that is usable without a migration. It is the current format without lanes.
pub(super) const BEFORE_LANES: u64 = 7;

/// Column families, each with one that cannot be empty while it has rows.
pub(super) const DEPENDS_ON: [(Cf, Cf); 3] =
    [(Cf::Hooks, Cf::Index), (Cf::Deliveries, Cf::Index), (Cf::Deliveries, Cf::Hooks)];

/// Runs the boot's check for a lost column family, which must precede a migration.
pub(crate) fn check_families(store: &dyn Moment) -> Result<(), BootError> {
    let has_rows = |cf| has_rows_or_damage(cf, store.scan(first_rows(cf)));
    for (family, needed) in DEPENDS_ON {
        if has_rows(family)? && !has_rows(needed)? {
            return Err(BootError::FamilyLost(family.name(), needed.name()));
        }
    }
    Ok(())
}

/// Returns the format of a store, or `None` if the store is empty. Reads only `default`, unless it has no stamp.
///
/// # Errors
/// The format is newer than this release, or the store has rows of an unknown format.
pub(crate) fn format_of(store: &dyn Moment) -> Result<Option<u64>, BootError> {
    let format = declared(|key| store.get(Cf::Default, key))?;
    if format.is_none() {
        for cf in Cf::ALL {
            if has_rows(cf, &store.scan(first_rows(cf))?) {
                return Err(BootError::Unstamped);
            }
        }
    }
    Ok(format)
}

/// Checks that a store is usable without a migration.
///
/// # Errors
/// Those of [`format_of`], or the format is older.
pub fn check_current(store: &dyn Moment) -> Result<(), BootError> {
    match format_of(store)? {
        Some(older @ ..BEFORE_LANES) => Err(BootError::Older(older)),
        Some(_) | None => Ok(()),
    }
}

/// Returns the format that the metadata declares. Format 1 has no stamp, so it is recognized by its other keys.
pub(super) fn declared(
    get: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, KvError>,
) -> Result<Option<u64>, BootError> {
    let has_any = |keys: &[&[u8]]| -> Result<bool, KvError> {
        for key in keys {
            if get(key)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    };

    let Some(stamp) = get(META_FORMAT_VERSION)? else {
        let is_first = has_any(&[SourceKey::PREFIX, META_NEXT_SEQ, META_MIGRATION])?
            && !has_any(&[META_NEXT_ORD, META_SYNCED_THROUGH])?;
        return Ok(is_first.then_some(1));
    };
    match read_tolerant(&stamp) {
        None | Some(0) => Err(BootError::Unstamped),
        Some(newer) if newer > STORE_FORMAT => Err(BootError::Newer(newer)),
        // A newer release has converted some of the rows.
        Some(STORE_FORMAT) if has_any(&[&migrating_key(STORE_FORMAT + 1)])? => {
            Err(BootError::Newer(STORE_FORMAT + 1))
        }
        known => Ok(known),
    }
}

/// A scan that reaches past all sentinels of a column family, and reads at most one large row.
pub(super) fn first_rows(cf: Cf) -> Scan {
    let range = Vec::new()..vec![0xff; 64];
    Scan { cf, range, direction: Direction::Forward, max_rows: 64, max_bytes: 1_024 }
}

/// Like [`has_rows`]. A corrupt hook or delivery counts as a row, because its readers set it aside.
pub(super) fn has_rows_or_damage(cf: Cf, first: Result<Page, KvError>) -> Result<bool, KvError> {
    if matches!(cf, Cf::Hooks | Cf::Deliveries) && is_corruption(&first) {
        Ok(true)
    } else {
        Ok(has_rows(cf, &first?))
    }
}

/// Whether the result of [`first_rows`] has a real row.
pub(super) fn has_rows(cf: Cf, page: &Page) -> bool {
    page.pairs.iter().any(|(key, value)| !is_sentinel(cf, key, value))
}
