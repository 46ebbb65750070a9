//! Claims due rows: decides which rows, how many, and from which tenants.

mod arrived;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::DispatchConfig;
use super::attempts::Attempts;
use super::backlogs::{Backlogs, Rest};
use super::canary;
use super::due::{Due, Share, TenantScan, Until};
use super::floors::Floors;
use super::held::{Amount, Held};
use super::left::Left;
use super::load::{Claimable, Claiming, Parked, load};
use super::markers::{Markers, Seen, first_due, tenants_of};
use super::outcomes::{DeadLetter, Rules, Settled};
use super::page::{Page, Weighted, window};
use super::targets::{Targets, owners};
use super::weights::Weights;
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{ActiveKey, ClearedKey};
use crate::model::ops::Ops;
use crate::ports::KvError;
use crate::store::RowWriter;

/// The floors are reset at this interval, so that every tenant is scanned from its oldest marker again.
const FLOORS_LAST: Duration = Duration::from_secs(300);

/// The longest sleep with nothing due.
const MAX_SLEEP_MS: u64 = 30_000;

/// The delay before the next page of markers, or before claiming rows that were discovered late.
const WALK_MS: u64 = 10;

/// The delay after a claim that found rows. More are likely to follow, so the next due time is not looked up yet.
const BUSY_MS: u64 = 50;

/// The delay before rescanning rows of tenants at their in-flight limit, if none of their own rows has finished. Rows that
/// other tenants finish also raise that limit a little.
const LEFT_MS: u64 = 1_000;

/// The inputs of a claim.
pub(super) struct ClaimContext<'a> {
    pub(super) config: &'a DispatchConfig,
    pub(super) targets: &'a Targets,
    pub(super) rules: &'a Rules,
    pub(super) attempts: &'a Attempts,
    pub(super) now_ms: u64,
    pub(super) mark: Seq,
}

/// The result of a claim.
#[derive(Debug, Default)]
pub(super) struct ClaimReport {
    pub(super) claimed: usize,
    pub(super) dead: Vec<DeadLetter>,
    /// Lane heads that were settled without an attempt.
    pub(super) settled: Vec<Settled>,
    pub(super) cleared: Vec<ClearedKey>,
    /// The due rows that were not claimed.
    pub(super) left: Left,
    /// The page was full, so some of those rows can be claimed immediately. Otherwise their tenants are at their limits.
    pub(super) is_full: bool,
    /// The due time of the oldest such row, in Unix milliseconds.
    pub(super) oldest_due_ms: Option<u64>,
    /// The latest time for the next claim, in Unix milliseconds; `None` if the claim failed before computing it.
    pub(super) next_ms: Option<u64>,
}

/// A page, split among tenants.
struct Taken {
    scans: Vec<TenantScan>,
    /// The first tenant that got no turn because the page was full.
    unserved: Option<TenantOrd>,
    is_full: bool,
}

/// State kept between claims. All of it is safe to lose.
pub(super) struct Claims {
    markers: Markers,
    floors: Floors,
    floors_since: Instant,
    /// The latest commit timestamp seen from the Writer, in Unix milliseconds.
    stamp_ms: u64,
    weights: Weights,
    backlogs: Backlogs,
    /// [`super::DispatchArgs::url_tenants`].
    url_tenants: bool,
}

impl Claims {
    pub(super) fn new(config: &DispatchConfig, url_tenants: bool) -> Self {
        Self {
            weights: Weights::new(&config.tenants),
            markers: Markers::default(),
            floors: Floors::default(),
            floors_since: Instant::now(),
            stamp_ms: 0,
            backlogs: Backlogs::default(),
            url_tenants,
        }
    }

    /// Records that dispatch wrote a row due at `due_ms`.
    pub(super) fn put(&mut self, tenant: TenantOrd, due_ms: u64) {
        self.markers.put(due_ms);
        self.floors.lower(tenant, due_ms);
    }

    /// The weight of a tenant, as currently known.
    pub(super) fn weight(&self, tenant: TenantOrd) -> u32 {
        self.weights.of(tenant)
    }

    /// Claims one page.
    ///
    /// # Errors
    /// On a store error, `report` still contains what was claimed before it.
    pub(super) async fn claim(
        &mut self,
        context: &ClaimContext<'_>,
        writer: &mut RowWriter,
        held: &mut Held,
        report: &mut ClaimReport,
    ) -> Result<(), KvError> {
        if self.floors_since.elapsed() >= FLOORS_LAST {
            self.floors = Floors::default();
            self.markers.forget_floor();
            self.floors_since = Instant::now();
        }
        self.markers.verify(writer).await?;
        self.weights.learn(writer.store())?;
        self.end_rests(context.now_ms);
        let second = context.now_ms / 1_000;
        let seen = self.markers.read(writer.store(), second).await?;
        let Taken { scans, unserved, is_full } = self.take(context, writer, held, &seen).await?;
        let mut dues: Vec<Due> = scans.iter().flat_map(|scan| &scan.taken).copied().collect();
        dues.sort_unstable_by_key(|due| (due.key.at_ms, due.key.seq, due.key.sink));
        let claimed = claim_rows(context, &self.weights, writer, held, dues, report).await?;
        self.stamp_ms = self.stamp_ms.max(claimed.stamp_ms);
        report.left = match unserved {
            Some(_) => Left::ForWantOfRoom,
            None => Left::behind(&scans, held, !is_full),
        };
        report.is_full = is_full;
        let resting = self.backlogs.rests().map(|rest| rest.oldest_ms);
        report.oldest_due_ms = scans.iter().filter_map(TenantScan::left_ms).chain(resting).min();

        self.floors.raise(&scans, context.now_ms, self.stamp_ms);
        self.note_backlogs(context, &scans, &claimed);
        let found_more = self.remove_markers(writer, &seen, &scans, second).await?;
        self.markers.walk_on(&seen, unserved);
        let idle_ms = if self.markers.is_walking() || found_more {
            context.now_ms.saturating_add(WALK_MS)
        } else if report.claimed > 0 {
            context.now_ms.saturating_add(BUSY_MS)
        } else {
            let next_ms = Markers::next_ms(writer.store(), second).await?;
            next_ms.unwrap_or(u64::MAX).min(context.now_ms.saturating_add(MAX_SLEEP_MS))
        };
        let this_second = scans.iter().filter_map(|scan| scan.next_ms);
        let left_ms = report.left.is_something().then(|| context.now_ms.saturating_add(LEFT_MS));
        let dues = this_second.chain(claimed.parked_until_ms).chain(left_ms);
        let dues = dues.chain(self.backlogs.rests().map(|rest| rest.until_ms));
        report.next_ms = Some(dues.fold(idle_ms, u64::min));
        Ok(())
    }

    /// Ends every rest, because the cached sinks or rows of tenants may be stale.
    pub(super) fn end_all_rests(&mut self) {
        self.end_rests(u64::MAX);
        self.backlogs.forget_sinks();
    }

    /// Ends the rests that have expired by `now_ms`.
    fn end_rests(&mut self, now_ms: u64) {
        for tenant in self.backlogs.end_rests(now_ms) {
            self.floors.forget(tenant);
        }
    }

    /// The number of resting backlogs.
    pub(super) fn resting(&self) -> usize {
        self.backlogs.rests().len()
    }

    /// Records the tenants that have more rows due, and rests the backlogs whose sinks all have open circuit breakers.
    fn note_backlogs(
        &mut self,
        context: &ClaimContext<'_>,
        scans: &[TenantScan],
        claimed: &Claimable,
    ) {
        self.backlogs.forget_moving();
        for scan in scans.iter().filter(|scan| scan.has_more()) {
            let Some(oldest_ms) = scan.left_ms() else { continue };
            // Rest only if every row was parked: if one was not, more like it may follow.
            let parked =
                claimed.parked.get(&scan.tenant).filter(|parked| parked.rows == scan.taken.len());
            let left_alone = parked.and_then(|Parked { hook, target, rows: _ }| {
                let owners = owners(hook.tenant(), &target.source, self.url_tenants);
                let targets = || context.targets.of_owners(owners.clone(), oldest_ms);
                let until_ms = context.attempts.all_parked_until(targets()?)?;
                Some((until_ms, targets()?.map(|target| target.key).collect()))
            });
            if let Some((until_ms, sinks)) = left_alone {
                let last_second = context.now_ms / 1_000;
                self.backlogs.rest(scan.tenant, Rest { oldest_ms, last_second, until_ms }, sinks);
                self.floors.forget(scan.tenant);
            } else {
                self.backlogs.go_on_at(ActiveKey::at(oldest_ms, scan.tenant));
            }
        }
    }

    /// Splits a page among the tenants with work.
    async fn take(
        &self,
        context: &ClaimContext<'_>,
        writer: &RowWriter,
        held: &Held,
        seen: &Seen,
    ) -> Result<Taken, KvError> {
        let until = Until { now_ms: context.now_ms, mark: context.mark };
        let markers = seen.all().chain(self.backlogs.moving());
        let markers = markers.filter(|marker| !self.backlogs.is_resting(marker));
        let scans = tenants_of(markers).into_iter().map(|(tenant, second)| {
            let scan = self.floors.scan(tenant, second, context.now_ms);
            Weighted { tenant: scan, weight: self.weights.of(tenant) }
        });
        let room = context.config.max_inflight.saturating_sub(held.total().rows);
        let mut page = Page::new(context.config.batch.min(room), scans);
        let (mut finished, mut taken) = (Vec::new(), Amount::default());
        while let Some((Weighted { tenant: mut scan, weight }, rows)) = page.next() {
            let mine = Amount { rows: scan.taken.len(), bytes: scan.taken_bytes };
            let share = share(context.config, held, taken, (scan.tenant, mine), rows);
            let waits_for_probe = held.of_tenant(scan.tenant).rows > 0
                && self
                    .backlogs
                    .sinks(scan.tenant)
                    .is_some_and(|sinks| context.attempts.wait_for_probe(sinks));
            if share.is_nothing() || waits_for_probe {
                scan.pass_over();
                finished.push(scan);
                continue;
            }
            let bytes_before = scan.taken_bytes;
            let rows = scan.take(writer.store(), until, share).await?;
            page.took(rows);
            taken.rows += rows;
            taken.bytes += scan.taken_bytes - bytes_before;
            if scan.has_more() && rows > 0 {
                page.again(Weighted { tenant: scan, weight });
            } else {
                finished.push(scan);
            }
        }
        let is_full = page.is_full();
        let (unserved, with_more) = page.rest();
        finished.extend(with_more);
        let unserved = unserved.first().map(|scan| scan.tenant);
        Ok(Taken { scans: finished, unserved, is_full })
    }

    /// Removes the markers of past seconds in which the tenant has no rows left. Returns whether that revealed rows for the
    /// next claim.
    async fn remove_markers(
        &mut self,
        writer: &mut RowWriter,
        seen: &Seen,
        scans: &[TenantScan],
        second: u64,
    ) -> Result<bool, KvError> {
        let mut found_more = false;
        let scans: BTreeMap<_, _> = scans.iter().map(|scan| (scan.tenant, scan)).collect();
        let mut empty: Vec<ActiveKey> = Vec::new();
        for marker in seen.markers.iter().filter(|marker| !self.backlogs.is_resting(marker)) {
            let Some(scan) = scans.get(&marker.tenant) else { continue };
            if marker.second >= second || !scan.emptied(marker.second) {
                continue;
            }
            if scan.covers(marker.second) {
                empty.push(*marker);
                continue;
            }
            // The scan started above this second, so a row may have appeared below the tenant's floor.
            match first_due(writer.store(), *marker).await? {
                None => empty.push(*marker),
                Some(at_ms) => {
                    self.floors.lower(marker.tenant, at_ms);
                    found_more = true;
                }
            }
        }
        // The Writer's timestamps never decrease, but the clock may.
        let open_second = second.min(self.stamp_ms / 1_000);
        self.markers.raise_floor(seen, &empty, &self.backlogs, open_second);
        found_more |= self.markers.revisit(&self.backlogs);
        self.markers.remove(writer, empty).await?;
        Ok(found_more)
    }
}

/// The allowance of one tenant for its turn. The page already contains `taken`, of which `of_tenant` is this tenant's.
fn share(
    config: &DispatchConfig,
    held: &Held,
    taken: Amount,
    (tenant, of_tenant): (TenantOrd, Amount),
    rows: usize,
) -> Share {
    let (total, mine) = (held.total(), held.of_tenant(tenant));
    let mine = Amount {
        rows: mine.rows + of_tenant.rows,
        bytes: mine.bytes.saturating_add(of_tenant.bytes),
    };
    let others = Amount {
        rows: (total.rows + taken.rows).saturating_sub(mine.rows),
        bytes: total.bytes.saturating_add(taken.bytes).saturating_sub(mine.bytes),
    };
    let (tenants, gets_on) = (&config.tenants, held.is_getting_on(tenant, Instant::now()));
    let percent = tenants.percents().of(gets_on, others.rows);
    let bytes = window(config.max_inflight_bytes, others.bytes, mine.bytes, percent);
    let own_rows = tenants.max_inflight.map_or(usize::MAX, |most| most.saturating_sub(mine.rows));
    let is_first = total.rows + taken.rows == 0;
    Share {
        rows: rows.min(window(config.max_inflight, others.rows, mine.rows, percent)).min(own_rows),
        // A hook larger than the byte limit can still be claimed, alone.
        bytes: if is_first { bytes.max(1) } else { bytes },
    }
}

/// Writes one batch that moves rows from due to claimed, and parks or settles those that cannot be attempted.
async fn claim_rows(
    context: &ClaimContext<'_>,
    weights: &Weights,
    writer: &mut RowWriter,
    held: &mut Held,
    dues: Vec<Due>,
    report: &mut ClaimReport,
) -> Result<Claimable, KvError> {
    let mut claimable = Claimable::default();
    if dues.is_empty() {
        return Ok(claimable);
    }
    let count = dues.len();
    let mut ops = Ops::with_capacity(count * 4 + 16, count * 96 + 1_024);
    let ClaimContext { targets, rules, attempts, now_ms, config: _, mark: _ } = *context;
    let claiming = Claiming { targets, rules, attempts, now_ms };
    for loaded in load(writer.store(), dues).await? {
        claiming.claim(loaded, &mut ops, &mut claimable);
    }
    writer.apply(ops.finish()).await?;
    canary::before_send(writer, &claimable).await?;
    for mut job in claimable.jobs.drain(..) {
        job.ticket = held.insert(&job.claimed);
        let weight = weights.of(job.claimed.tenant);
        attempts.push(job, weight);
    }
    report.claimed = count;
    report.dead.append(&mut claimable.dead);
    report.cleared.append(&mut claimable.cleared);
    for settled in &claimable.settled {
        held.insert(&settled.claimed);
    }
    report.settled.append(&mut claimable.settled);
    Ok(claimable)
}
