//! Queue statistics per tenant. They come from the counters, so their cost does not depend on the number of rows.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use super::Admin;
use crate::api::ApiError;
use crate::api::queue::{NodeQueue, QueueCounters, TenantQueue, TenantQueuePage};
use crate::model::cf::Cf;
use crate::model::counters::{self, Field};
use crate::model::ids::TenantOrd;
use crate::model::keys::{
    CounterKey, META_NEXT_ORD, TenantKey, TenantNameKey, is_sentinel, read_tolerant,
};
use crate::ports::{Direction, Scan};

/// The most tenants in one response.
const MAX_TENANTS: usize = 1_000;

/// Tenants whose counters are read in one scan.
const TENANTS_PER_SCAN: u32 = 1_000;

/// The counters that a scan allows per tenant. It leaves a margin for those that a newer release adds.
const MAX_COUNTERS_PER_TENANT: usize = 256;

/// The counters of unfinished rows.
const UNFINISHED: [Field; 4] =
    [Field::Pending, Field::Scheduled, Field::Inflight, Field::LaneMembers];

/// The tenant after which the next page starts. Ordinals are dense and never reused, so each tenant appears once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantCursor(TenantOrd);

impl fmt::Display for TenantCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.0)
    }
}

impl FromStr for TenantCursor {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(TenantOrd(text.parse()?)))
    }
}

impl Admin {
    /// `GET /v1/queue`: the node's totals.
    pub async fn queue(&self) -> Result<NodeQueue, ApiError> {
        // The next seq and the next ordinal only grow. Read last, they cover everything that the mark and the counters show.
        let synced = self.mark.get();
        let counters = self.counters(TenantOrd::NODE).await?;
        let stats = self.store_stats().await?;
        let next_seq = self.next_seq()?;
        let next_ord = self.next_ordinal()?;

        Ok(NodeQueue {
            instance: self.settings.instance.to_string(),
            next_seq: next_seq.0,
            synced_through: synced.0,
            hooks: stats.hooks,
            deliveries: stats.deliveries,
            disk_bytes: stats.disk_bytes,
            tenants: next_ord.saturating_sub(TenantOrd::FIRST.0.into()),
            queue: counters,
        })
    }

    /// `GET /v1/queue/tenants`: the counters of each tenant, in the order of their first hooks; at most `limit` (clamped to
    /// [`MAX_TENANTS`]) after `after`.
    pub async fn tenants(
        &self,
        after: Option<TenantCursor>,
        limit: usize,
    ) -> Result<TenantQueuePage, ApiError> {
        let from = match after {
            Some(TenantCursor(last)) => TenantOrd(last.0.saturating_add(1)),
            None => TenantOrd::FIRST,
        };
        let scan = Scan {
            cf: Cf::Tenants,
            range: TenantKey(from).encode().to_vec()..TenantKey::all().end,
            direction: Direction::Forward,
            max_rows: limit.clamp(1, MAX_TENANTS),
            max_bytes: usize::MAX,
        };
        let page = self.store.scan(scan).await?;

        let mut tenants = Vec::new();
        for (key, id) in &page.pairs {
            if !is_sentinel(Cf::Tenants, key, id)
                && let Some(TenantKey(tenant)) = TenantKey::decode(key)
            {
                tenants.push((tenant, String::from_utf8_lossy(id).into_owned()));
            }
        }
        let last = tenants.last().map(|(last, _)| *last);

        let mut counted = self.read_counters(from, last.unwrap_or(from)).await?;
        let mut entries = Vec::new();
        // The ordinal of an erased tenant has no id.
        for (tenant, id) in tenants.into_iter().filter(|(_, id)| !id.is_empty()) {
            let counters = named(&counted.remove(&tenant).unwrap_or_default());
            entries.push(TenantQueue { tenant_id: id, ordinal: tenant.0, counters });
        }

        let next = if page.more { last.map(|last| TenantCursor(last).to_string()) } else { None };
        Ok(TenantQueuePage { tenants: entries, next_cursor: next })
    }

    /// `GET /v1/tenants/{tenant}/queue`: the counters of one tenant.
    pub async fn tenant_queue(&self, tenant_id: &str) -> Result<TenantQueue, ApiError> {
        let tenant = self.tenant(tenant_id)?;
        let counters = self.counters(tenant).await?;
        Ok(TenantQueue { tenant_id: tenant_id.to_owned(), ordinal: tenant.0, counters })
    }

    /// The ordinal of a tenant.
    pub(super) fn tenant(&self, id: &str) -> Result<TenantOrd, ApiError> {
        let stored = self.store.get(Cf::Tenants, &TenantNameKey(id).encode())?;
        let tenant = stored.as_deref().and_then(TenantNameKey::read_value);
        tenant.ok_or_else(|| ApiError::TenantNotFound { tenant_id: id.to_owned() })
    }

    /// Tenants with rows that are not finished, by the counters.
    pub(super) async fn tenants_with_rows(&self) -> Result<Vec<TenantOrd>, ApiError> {
        Ok(self.tenants_with(&UNFINISHED).await?.into_iter().map(|(tenant, _)| tenant).collect())
    }

    /// The tenants with the most rows waiting for their first attempt, at most `count` of them, and how many each. Reads the
    /// counters of every tenant, unless the node has no such rows.
    pub async fn most_pending(&self, count: usize) -> Result<Vec<(TenantOrd, usize)>, ApiError> {
        if self.off_runtime(|admin| admin.counter(Field::Pending)).await? == 0 {
            return Ok(Vec::new());
        }
        let mut most = self.tenants_with(&[Field::Pending]).await?;
        most.sort_unstable_by_key(|(tenant, rows)| (Reverse(*rows), *tenant));
        let shown = |(tenant, rows)| Some((tenant, usize::try_from(rows).ok()?));
        Ok(most.into_iter().filter_map(shown).take(count).collect())
    }

    /// Every tenant for which one of these counters is not 0, with the first such value. A tenant's counters are read in
    /// one scan, because two reads could miss a row that moves from one counter to another.
    async fn tenants_with(&self, fields: &[Field]) -> Result<Vec<(TenantOrd, i64)>, ApiError> {
        let end = u32::try_from(self.next_ordinal()?).unwrap_or(u32::MAX);
        let mut found = Vec::new();
        let mut first = TenantOrd::FIRST.0;
        while first < end {
            let last = end.min(first.saturating_add(TENANTS_PER_SCAN)) - 1;
            for (tenant, counts) in self.read_counters(TenantOrd(first), TenantOrd(last)).await? {
                let mut counts = fields.iter().filter_map(|field| counts.get(field));
                if let Some(count) = counts.find(|count| **count != 0) {
                    found.push((tenant, *count));
                }
            }
            first = last + 1;
        }
        Ok(found)
    }

    /// The ordinal of the next new tenant; 0 if none is stored.
    fn next_ordinal(&self) -> Result<u64, ApiError> {
        let stored = self.store.get(Cf::Default, META_NEXT_ORD)?;
        Ok(stored.as_deref().and_then(read_tolerant).unwrap_or(0))
    }

    /// Every counter of one tenant, or of the node.
    pub(super) async fn counters(&self, tenant: TenantOrd) -> Result<QueueCounters, ApiError> {
        let counted = self.read_counters(tenant, tenant).await?;
        Ok(counted.get(&tenant).map(named).unwrap_or_default())
    }

    /// The counters of the tenants `first` to `last`. A counter that has never changed is not stored. The
    /// lane members are added to [`Field::Pending`].
    async fn read_counters(
        &self,
        first: TenantOrd,
        last: TenantOrd,
    ) -> Result<BTreeMap<TenantOrd, BTreeMap<Field, i64>>, ApiError> {
        let scan = Scan {
            cf: Cf::Counters,
            range: CounterKey::of_tenant(first).start..CounterKey::of_tenant(last).end,
            direction: Direction::Forward,
            max_rows: (MAX_TENANTS + 1) * MAX_COUNTERS_PER_TENANT,
            max_bytes: usize::MAX,
        };
        let mut counted: BTreeMap<TenantOrd, BTreeMap<Field, i64>> = BTreeMap::new();
        for (key, value) in self.store.scan(scan).await?.pairs {
            if let Some(CounterKey { tenant, field }) = CounterKey::decode(&key) {
                let count = counters::read(&value).unwrap_or(0);
                counted.entry(tenant).or_default().insert(field, count);
            }
        }

        for counts in counted.values_mut() {
            let members = counts.get(&Field::LaneMembers).copied().unwrap_or(0);
            let pending = counts.entry(Field::Pending).or_default();
            *pending = pending.saturating_add(members);
        }
        Ok(counted)
    }
}

fn named(counts: &BTreeMap<Field, i64>) -> QueueCounters {
    let count = |field| counts.get(&field).copied().unwrap_or(0);
    QueueCounters {
        pending: count(Field::Pending),
        scheduled: count(Field::Scheduled),
        inflight: count(Field::Inflight),
        dead: count(Field::Dead),
        bytes: count(Field::Bytes),
        archive_pending: count(Field::ArchivePending),
        dedupe: count(Field::Dedupe),
        dead_bytes: count(Field::DeadBytes),
        claim_leases: count(Field::ClaimLeases),
        lanes: count(Field::Lanes),
        lanes_blocked: count(Field::LanesBlocked),
        lane_members: count(Field::LaneMembers),
    }
}
