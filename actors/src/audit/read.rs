//! Reads the trail. No read involves the actor.

use std::ops::{Range, RangeInclusive};

use tracing::warn;

use super::AuditHandle;
use crate::model::audit::{AuditFilter, AuditRow, AuditRowError, Usage};
use crate::model::cf::Cf;
use crate::model::failure::FailureClass;
use crate::model::keys::{
    AuditEntityKey, AuditKey, AuditPendingKey, META_AUDIT_KEY, META_AUDIT_USAGE,
    META_LIFECYCLE_CURSOR, is_sentinel, read_u64,
};
use crate::ports::{Direction, KvError, Scan};
use crate::store::{StoreHandle, after, not_settled, scan};

/// Rows read at a time.
const PAGE_ROWS: usize = 1_000;

/// Bytes read at a time; a page may exceed this by one row.
const PAGE_BYTES: usize = 4 << 20;

/// Rows after which a query returns a cursor, even if none of them matched.
const QUERY_ROWS: usize = 10_000;

/// A row's key, and the row unless it cannot be decoded.
pub type StoredRow = (AuditKey, Result<AuditRow, AuditRowError>);

/// The result of a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditPage {
    /// Newest first.
    pub rows: Vec<AuditRow>,
    /// The seq below which the next page starts; `None` after the last page.
    pub next: Option<u64>,
}

impl AuditHandle {
    /// Returns up to `limit` durable rows below the seq `below` that match the filter.
    ///
    /// # Errors
    /// The store or a row cannot be read. Leaving the row out would hide a change.
    pub async fn query(
        &self,
        filter: &AuditFilter,
        below: Option<u64>,
        limit: usize,
    ) -> Result<AuditPage, KvError> {
        let status = self.status();
        if !status.is_loaded {
            return Err(not_settled());
        }

        // The seq of the newest row that has not been examined.
        let mut newest =
            below.map_or(u64::MAX, |below| below.saturating_sub(1)).min(status.last_seq);
        let mut found = AuditPage::default();
        let mut examined = 0;
        loop {
            let TrailPage { rows, more } =
                page(&self.store, 1..=newest, Direction::Reverse, PAGE_ROWS).await?;
            for (key, value) in &rows {
                if filter.ends_at(key.at_ms) {
                    return Ok(found);
                }
                if found.rows.len() >= limit || examined >= QUERY_ROWS {
                    return Ok(AuditPage { next: Some(newest.saturating_add(1)), ..found });
                }

                let row = AuditRow::decode(value).map_err(|error| KvError {
                    class: FailureClass::Corruption,
                    op: "audit",
                    detail: format!("row {0}: {error}; use cursor={0} to skip it", key.audit_seq),
                })?;
                if filter.matches(&row) {
                    found.rows.push(row);
                }
                newest = key.audit_seq.saturating_sub(1);
                examined += 1;
            }
            if !more || rows.is_empty() {
                return Ok(found);
            }
        }
    }

    /// Returns up to `max_rows` durable rows after `after_seq`, oldest first. Seqs have gaps.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn rows_after(
        &self,
        after_seq: u64,
        max_rows: usize,
    ) -> Result<Vec<StoredRow>, KvError> {
        let seqs = after_seq.saturating_add(1)..=self.status().last_seq;
        let rows = page(&self.store, seqs, Direction::Forward, max_rows).await?.rows;
        Ok(rows.into_iter().map(|(key, value)| (key, AuditRow::decode(&value))).collect())
    }

    /// Returns the JSON data of a row's lifecycle event.
    ///
    /// # Errors
    /// The store cannot be read.
    pub(crate) fn entity(&self, audit_seq: u64) -> Result<Option<Vec<u8>>, KvError> {
        self.store.get(Cf::Audit, &AuditEntityKey { audit_seq }.encode())
    }

    /// Returns `m:audit_key`, which exists once a row does.
    ///
    /// # Errors
    /// The store cannot be read.
    pub(crate) fn key(&self) -> Result<Option<Vec<u8>>, KvError> {
        self.store.get(Cf::Default, META_AUDIT_KEY)
    }

    /// The number of seqs that the lifecycle publisher has not passed; 0 without one.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn backlog(&self) -> Result<u64, KvError> {
        Ok(self.cursor()?.map_or(0, |cursor| self.status().last_seq.saturating_sub(cursor)))
    }

    /// The last seq that the lifecycle publisher has passed; `None` without one.
    pub(super) fn cursor(&self) -> Result<Option<u64>, KvError> {
        if !self.publishes() {
            return Ok(None);
        }
        let stored = self.store.get(Cf::Default, META_LIFECYCLE_CURSOR)?;
        Ok(Some(stored.as_deref().and_then(read_u64).unwrap_or(0)))
    }
}

/// Rows as they are stored.
pub(super) struct TrailPage {
    pub(super) rows: Vec<(AuditKey, Vec<u8>)>,
    /// Whether the range has further rows.
    pub(super) more: bool,
}

/// Reads up to `max_rows` of the rows with these seqs.
pub(super) async fn page(
    store: &StoreHandle,
    seqs: RangeInclusive<u64>,
    direction: Direction,
    max_rows: usize,
) -> Result<TrailPage, KvError> {
    // These bounds exclude the sentinels of the Elixir implementation, whose seqs are all zeros or all ones.
    let start = AuditKey { audit_seq: (*seqs.start()).max(1), at_ms: 0 };
    let end = AuditKey { audit_seq: seqs.end().saturating_add(1).min(u64::MAX - 1), at_ms: 0 };
    let range = start.encode().to_vec()..end.encode().to_vec();
    let page =
        store.scan(Scan { cf: Cf::Audit, range, direction, max_rows, max_bytes: PAGE_BYTES });
    let page = page.await?;
    let rows =
        page.pairs.into_iter().filter_map(|(key, value)| Some((AuditKey::decode(&key)?, value)));
    Ok(TrailPage { rows: rows.collect(), more: page.more })
}

/// Returns the actions in progress. An undecodable one is left in place.
pub(super) async fn pending(
    store: &StoreHandle,
) -> Result<Vec<(AuditPendingKey, AuditRow)>, KvError> {
    let page = store.scan(scan(Cf::Audit, AuditPendingKey::all(), PAGE_ROWS)).await?;
    let decode = |(key, value): &(Vec<u8>, Vec<u8>)| {
        Some((AuditPendingKey::decode(key)?, AuditRow::decode(value).ok()?))
    };
    Ok(page.pairs.iter().filter_map(decode).collect())
}

/// Returns the stored size of the trail, or counts it if that does not cover the newest row.
pub(super) async fn usage(store: &StoreHandle) -> Result<Usage, KvError> {
    let newest = page(store, 0..=u64::MAX, Direction::Reverse, 1).await?;
    let Some(newest_seq) = newest.rows.first().map(|(key, _)| key.audit_seq) else {
        return Ok(Usage::default());
    };
    let stored = store.get(Cf::Default, META_AUDIT_USAGE)?.as_deref().and_then(Usage::decode);
    if let Some(usage) = stored.filter(|usage| usage.newest_seq == newest_seq) {
        return Ok(usage);
    }

    warn!("the stored size of the audit trail is missing or outdated; counting its rows");
    let rows = count(store, AuditKey::all()).await?;
    let entities = count(store, AuditEntityKey::all()).await?;
    Ok(Usage { rows: rows.rows, bytes: rows.bytes + entities.bytes, newest_seq })
}

/// Returns the number of rows in `range`, and the size of their values. It leaves `newest_seq` at 0.
async fn count(store: &StoreHandle, mut range: Range<Vec<u8>>) -> Result<Usage, KvError> {
    let mut counted = Usage::default();
    loop {
        let scan = Scan { max_bytes: PAGE_BYTES, ..scan(Cf::Audit, range.clone(), PAGE_ROWS) };
        let page = store.scan(scan).await?;
        for (key, value) in &page.pairs {
            if !is_sentinel(Cf::Audit, key, value) {
                counted.rows += 1;
                counted.bytes += value.len() as u64;
            }
        }
        match page.pairs.last() {
            Some((last, _)) if page.more => range.start = after(last),
            Some(_) | None => return Ok(counted),
        }
    }
}
