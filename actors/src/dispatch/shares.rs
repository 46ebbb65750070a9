//! Divides the rows in flight among tenants and their sinks, and a claim among the tenants that have rows due. No I/O.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// A tenant or sink that has finished nothing for this long is not making progress.
pub(crate) const PROGRESS_WINDOW: Duration = Duration::from_secs(2);

/// Whether `last` is recent enough to count as progress.
pub(crate) fn is_recent(last: Option<Instant>, now: Instant) -> bool {
    last.is_some_and(|last| now.saturating_duration_since(last) < PROGRESS_WINDOW)
}

/// The percentages that a tenant or sink may use of the capacity that others are not using.
///
/// It gets `share` if it is alone or making progress, and otherwise only `start`. When many sinks hang, each therefore
/// takes a small part of what the previous ones left, and together they do not exhaust the capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SharePercents {
    pub(crate) share: u32,
    /// <= `share`.
    pub(crate) start: u32,
}

impl SharePercents {
    pub(crate) fn of(self, is_progressing: bool, others: usize) -> u32 {
        if is_progressing || others == 0 { self.share } else { self.start }
    }
}

/// The amount of a limit (rows, bytes or slots) that a tenant may still take, when it uses `used` and the others use
/// `others`. The tenant gets its share of what the others leave, or all of that if the reserve would be less than one.
/// Capacity therefore remains for the next tenant, however many rows wait for a sink that hangs.
pub(crate) fn remaining_share(max: usize, others: usize, used: usize, share_percent: u32) -> usize {
    let left_by_others = max.saturating_sub(others);
    let reserve_percent = usize::try_from(100_u32.saturating_sub(share_percent)).unwrap_or(0);
    let reserve = match left_by_others.checked_mul(reserve_percent) {
        Some(product) => product / 100,
        // Byte limits are large: divide first if the product would overflow.
        None => left_by_others / 100 * reserve_percent,
    };
    (left_by_others - reserve).saturating_sub(used)
}

/// Rows, and the bytes of their hooks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RowsAndBytes {
    pub(crate) rows: usize,
    pub(crate) bytes: usize,
}

impl RowsAndBytes {
    /// Whether a limit of this amount allows no row.
    pub(crate) fn is_nothing(self) -> bool {
        self.rows == 0 || self.bytes == 0
    }

    fn plus(self, other: Self) -> Self {
        Self { rows: self.rows + other.rows, bytes: self.bytes.saturating_add(other.bytes) }
    }

    pub(crate) fn add(&mut self, size: u32) {
        self.rows += 1;
        self.bytes = self.bytes.saturating_add(bytes(size));
    }

    pub(crate) fn subtract(&mut self, size: u32) {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes(size));
    }
}

fn bytes(size: u32) -> usize {
    usize::try_from(size).unwrap_or(usize::MAX)
}

/// The speed of a sink. One that has made no attempt lately is neither quick nor slow.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SinkPace {
    pub(crate) is_quick: bool,
    pub(crate) is_slow: bool,
    /// Its attempts in progress.
    pub(crate) running: usize,
}

/// The sinks that have rows in flight leave one part in this many of their tenant's bytes. From this many rows up, they also
/// leave its last row, which would be too large a part of a lower limit.
pub const RESERVED_PART: usize = 8;

/// A sink beyond its small share may have this many rows in flight for each running attempt: its own, and the next.
const ROWS_PER_RUNNING_ATTEMPT: usize = 2;

/// The limits of the rows in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InflightLimits {
    pub(crate) total: RowsAndBytes,
    /// The most rows of one tenant, whatever its share.
    pub(crate) tenant_rows: usize,
    pub(crate) percents: SharePercents,
}

/// The rows in flight of the node, of one tenant, and of one of that tenant's sinks. Each amount includes the next.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct InflightUsage {
    pub(crate) total: RowsAndBytes,
    pub(crate) tenant: RowsAndBytes,
    pub(crate) sink: RowsAndBytes,
    /// Further rows that the tenant's other sinks are about to have in flight.
    pub(crate) taken: usize,
    /// The tenant has finished a row recently.
    pub(crate) is_progressing: bool,
    /// The tenant's sinks have shares of their own.
    pub(crate) is_divided: bool,
    /// The tenant has due rows that no claim has reached, and that may be for another sink.
    pub(crate) is_awaited: bool,
}

impl InflightUsage {
    /// Adds a page that is being claimed, and the tenant's part of it.
    pub(crate) fn with_page(self, page: RowsAndBytes, of_tenant: RowsAndBytes) -> Self {
        Self { total: self.total.plus(page), tenant: self.tenant.plus(of_tenant), ..self }
    }
}

/// Returns the amount that a tenant may still claim. The row that reaches the bytes is the last one taken.
pub(crate) fn tenant_allowance(limits: InflightLimits, usage: InflightUsage) -> RowsAndBytes {
    // In a divided tenant only the sinks get the smaller percentage, so a claim can still reach one that has no row in flight.
    let part = tenant_part(limits, usage, usage.is_progressing || usage.is_divided);
    RowsAndBytes {
        rows: part.rows.saturating_sub(usage.tenant.rows),
        bytes: part.bytes.saturating_sub(usage.tenant.bytes),
    }
}

/// The most that a tenant may have in flight, given what the other tenants have.
fn tenant_part(limits: InflightLimits, usage: InflightUsage, is_progressing: bool) -> RowsAndBytes {
    let rows_of_others = usage.total.rows - usage.tenant.rows;
    let bytes_of_others = usage.total.bytes - usage.tenant.bytes;
    let percent = limits.percents.of(is_progressing, rows_of_others);
    RowsAndBytes {
        rows: remaining_share(limits.total.rows, rows_of_others, 0, percent)
            .min(limits.tenant_rows),
        bytes: remaining_share(limits.total.bytes, bytes_of_others, 0, percent),
    }
}

/// Returns the amount that one sink of a tenant may still claim. The row that reaches the bytes is the last one taken.
///
/// Sinks share a tenant's part as tenants share the node: a quick one gets most of what the others leave, and any other one a
/// small part, or enough to continue at its present concurrency.
pub(crate) fn sink_allowance(
    limits: InflightLimits,
    usage: InflightUsage,
    pace: SinkPace,
) -> RowsAndBytes {
    let of_tenant = tenant_allowance(limits, usage);
    if of_tenant.is_nothing() {
        return of_tenant;
    }

    let part = tenant_part(limits, usage, usage.is_progressing);
    let large = sink_share(part, usage, limits.percents.share);
    let small = sink_share(part, usage, limits.percents.start);
    let is_idle = usage.sink.rows == 0;
    let wanted = if is_idle && large.is_nothing() {
        // One row, of any size.
        RowsAndBytes { rows: 1, bytes: 1 }
    } else if pace.is_quick {
        large
    } else if small.is_nothing() {
        let to_continue = (ROWS_PER_RUNNING_ATTEMPT * pace.running).saturating_sub(usage.sink.rows);
        RowsAndBytes { rows: large.rows.min(to_continue), ..large }
    } else {
        small
    };

    let reserves_last_row = limits.total.rows.min(limits.tenant_rows) >= RESERVED_PART;
    if !reserves_last_row {
        return wanted;
    }

    // The tenant's last row lets a claim reach the other sinks, so only an idle sink that may return it soon gets it.
    let tenant_has_rows = usage.tenant.rows + usage.taken > 0;
    let gets_last_row = is_idle && !usage.is_awaited && !(pace.is_slow && tenant_has_rows);
    let without_last_row = of_tenant.rows.saturating_sub(usage.taken + 1);
    let max_rows = if gets_last_row { without_last_row.max(1) } else { without_last_row };
    RowsAndBytes { rows: wanted.rows.min(max_rows), ..wanted }
}

/// The amount that a sink may still claim if it gets `percent` of what the other sinks leave of their tenant's `part`.
fn sink_share(part: RowsAndBytes, usage: InflightUsage, percent: u32) -> RowsAndBytes {
    let InflightUsage { tenant, sink, taken, .. } = usage;
    let rows = remaining_share(part.rows, tenant.rows - sink.rows, sink.rows, percent);
    let bytes = remaining_share(part.bytes, tenant.bytes - sink.bytes, sink.bytes, percent);

    let free_rows = part.rows.saturating_sub(tenant.rows + taken);
    let unreserved_bytes = part.bytes - part.bytes / RESERVED_PART;
    let free_bytes = unreserved_bytes.saturating_sub(tenant.bytes);
    RowsAndBytes { rows: rows.min(free_rows), bytes: bytes.min(free_bytes) }
}

/// A tenant and its weight.
#[derive(Debug)]
pub(crate) struct WeightedTenant<T> {
    pub(crate) tenant: T,
    /// > 0.
    pub(crate) weight: u32,
}

/// A page of rows, divided among tenants in rounds. Each tenant gets a weighted part of the remainder, at least one row,
/// and rows that it does not use go to the others.
#[derive(Debug)]
pub(crate) struct FairPage<T> {
    /// The rows that are not taken yet.
    left: usize,
    /// Tenants that have not had their turn in this round.
    round: VecDeque<WeightedTenant<T>>,
    /// The sum of their weights.
    round_weight: u64,
    /// Tenants that have more rows due.
    next_round: VecDeque<WeightedTenant<T>>,
    is_first_round: bool,
}

/// The tenants that are left when a page is full.
#[derive(Debug)]
pub(crate) struct RemainingTenants<T> {
    /// Those that had no turn.
    pub(crate) unserved: Vec<T>,
    /// Those that had one, and have more rows.
    pub(crate) with_more: Vec<T>,
}

impl<T> FairPage<T> {
    pub(crate) fn new(rows: usize, tenants: impl IntoIterator<Item = WeightedTenant<T>>) -> Self {
        let round: VecDeque<_> = tenants.into_iter().collect();
        let round_weight = total_weight(&round);
        let next_round = VecDeque::new();
        Self { left: rows, round, round_weight, next_round, is_first_round: true }
    }

    /// Returns the next tenant, and the number of rows that it may take.
    pub(crate) fn next(&mut self) -> Option<(WeightedTenant<T>, usize)> {
        if self.left == 0 {
            return None;
        }
        if self.round.is_empty() {
            self.round = std::mem::take(&mut self.next_round);
            self.round_weight = total_weight(&self.round);
            self.is_first_round = false;
        }

        let next = self.round.pop_front()?;
        let left = u64::try_from(self.left).unwrap_or(u64::MAX);
        let share = left.saturating_mul(u64::from(next.weight)).div_ceil(self.round_weight.max(1));
        self.round_weight = self.round_weight.saturating_sub(u64::from(next.weight));
        Some((next, usize::try_from(share).unwrap_or(usize::MAX).min(self.left)))
    }

    /// Records the number of rows that a tenant took.
    pub(crate) fn took(&mut self, rows: usize) {
        self.left = self.left.saturating_sub(rows);
    }

    /// Queues a tenant that has more rows for the next round.
    pub(crate) fn again(&mut self, tenant: WeightedTenant<T>) {
        self.next_round.push_back(tenant);
    }

    /// Whether all rows of the page are taken.
    pub(crate) fn is_full(&self) -> bool {
        self.left == 0
    }

    /// Ends the page.
    pub(crate) fn finish(self) -> RemainingTenants<T> {
        let round = self.round.into_iter().map(|weighted| weighted.tenant);
        let next_round = self.next_round.into_iter().map(|weighted| weighted.tenant);
        if self.is_first_round {
            RemainingTenants { unserved: round.collect(), with_more: next_round.collect() }
        } else {
            RemainingTenants { unserved: Vec::new(), with_more: round.chain(next_round).collect() }
        }
    }
}

fn total_weight<T>(round: &VecDeque<WeightedTenant<T>>) -> u64 {
    round.iter().map(|weighted| u64::from(weighted.weight)).sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Lets the sinks of one tenant claim in this order, while other tenants have `others` rows. Each hook has one byte.
    fn claim_in_turns(
        limits: InflightLimits,
        others: usize,
        is_progressing: bool,
        turns: &[(usize, u8)],
    ) {
        let amount = |rows| RowsAndBytes { rows, bytes: rows };
        let usage = |tenant, sink| InflightUsage {
            total: amount(others + tenant),
            tenant: amount(tenant),
            sink: amount(sink),
            is_progressing,
            is_divided: true,
            ..InflightUsage::default()
        };
        let part = remaining_share(limits.total.rows, others, 0, limits.percents.share)
            .min(limits.tenant_rows);
        assert_eq!(
            tenant_allowance(limits, usage(0, 0)).rows,
            part,
            "a lone sink has its tenant's part"
        );
        let mut sinks = [0; 4];
        for &(sink, speed) in turns {
            let (before, mine) = (sinks.iter().sum(), sinks[sink]);
            let pace = SinkPace { is_quick: speed == 0, is_slow: speed == 1, running: mine };
            let got = sink_allowance(limits, usage(before, mine), pace).rows;
            sinks[sink] += got;
            assert!(before + got <= part && others + before + got <= limits.total.rows);
            let may_be_last = mine == 0 && got == 1 && (before == 0 || !pace.is_slow);
            if limits.total.rows.min(limits.tenant_rows) >= 8 && got > 0 && !may_be_last {
                let sibling = sink_allowance(limits, usage(before + got, 0), SinkPace::default());
                assert!(!sibling.is_nothing(), "{limits:?} {sinks:?}");
            }
        }
    }

    proptest! {
            #[test]
            fn sinks_stay_within_every_limit_and_leave_a_row_for_an_idle_sibling(
                (share, start) in (1..=100_u32, 1..=100_u32),
                (others, is_progressing) in (0..64_usize, any::<bool>()),
                turns in prop::collection::vec((0..4_usize, 0..3_u8), 1..24),
            ) {
                let percents = SharePercents { share, start: start.min(share) };
                for (rows, tenant_rows) in (1..=64).flat_map(|limit| [(limit, usize::MAX), (64, limit)]) {
                    let limits = InflightLimits { total: RowsAndBytes { rows, bytes: 1 << 20 }, tenant_rows, percents };
                    claim_in_turns(limits, others % rows, is_progressing, &turns);
                }
            }
    }

    /// The rows taken in each turn of a page, in order, given each tenant's due rows and weight.
    fn split_by_weight(rows: usize, due: &[(usize, u32)]) -> Vec<(usize, usize)> {
        let mut left: Vec<usize> = due.iter().map(|(rows, _)| *rows).collect();
        let weighted = |(tenant, (_, weight)): (usize, &(usize, u32))| WeightedTenant {
            tenant,
            weight: *weight,
        };
        let (mut page, mut got) =
            (FairPage::new(rows, due.iter().enumerate().map(weighted)), Vec::new());
        while let Some((weighted, share)) = page.next() {
            let tenant = weighted.tenant;
            let rows = share.min(left[tenant]);
            left[tenant] -= rows;
            page.took(rows);
            got.push((tenant, rows));
            if left[tenant] > 0 {
                page.again(weighted);
            }
        }
        got
    }

    fn split(rows: usize, due: &[usize]) -> Vec<(usize, usize)> {
        split_by_weight(rows, &due.iter().map(|rows| (*rows, 1)).collect::<Vec<_>>())
    }

    #[test]
    fn tenants_with_work_share_a_page_and_what_one_leaves_the_others_take() {
        assert_eq!(split(128, &[1_000]), [(0, 128)]);
        assert_eq!(split(128, &[1_000, 1_000]), [(0, 64), (1, 64)]);
        assert_eq!(split(128, &[1_000, 4]), [(0, 64), (1, 4), (0, 60)]);
        assert_eq!(split(9, &[0, 1, 100, 100]), [(0, 0), (1, 1), (2, 4), (3, 4)]);
        assert_eq!(split(10, &[3, 2]), [(0, 3), (1, 2)]);
    }

    #[test]
    fn a_tenant_with_twice_the_weight_gets_twice_the_rows() {
        assert_eq!(split_by_weight(120, &[(1_000, 1), (1_000, 2)]), [(0, 40), (1, 80)]);
        assert_eq!(
            split_by_weight(120, &[(1_000, 3), (10, 2), (1_000, 1)]),
            [(0, 60), (1, 10), (2, 50)]
        );
        // Even the lowest weight gets a row, if one is left.
        assert_eq!(split_by_weight(4, &[(9, 1_000), (9, 1)]), [(0, 4)]);
        assert_eq!(split_by_weight(4, &[(9, 1), (9, 1_000)]), [(0, 1), (1, 3)]);
        // The second round is by weight too.
        let rounds = split_by_weight(100, &[(0, 8), (100, 1), (100, 1)]);
        assert_eq!(rounds, [(0, 0), (1, 50), (2, 50)]);
    }

    #[test]
    fn tenants_without_a_turn_are_returned_separately() {
        let rest = |rows| {
            let mut page =
                FairPage::new(rows, (0..4).map(|tenant| WeightedTenant { tenant, weight: 1 }));
            while let Some((tenant, _)) = page.next() {
                page.took(1);
                page.again(tenant);
            }
            let RemainingTenants { unserved, with_more } = page.finish();
            (unserved, with_more)
        };
        assert_eq!(rest(2), (vec![2, 3], vec![0, 1]));
        assert_eq!(rest(4), (vec![], vec![0, 1, 2, 3]));
        assert_eq!(rest(6), (vec![], vec![2, 3, 0, 1]));
    }

    #[test]
    fn no_tenant_takes_the_last_of_what_the_others_leave() {
        assert_eq!(remaining_share(4_096, 0, 0, 87), 3_564);
        assert_eq!(remaining_share(4_096, 0, 3_564, 87), 0);
        assert_eq!(remaining_share(4_096, 3_564, 0, 87), 463);
        assert_eq!(remaining_share(4_096, 3_564, 500, 87), 0);
        assert_eq!(remaining_share(4_096, 4_095, 0, 87), 1);
        assert_eq!(remaining_share(4_096, 5_000, 0, 87), 0);
        assert_eq!(remaining_share(7, 0, 0, 87), 7);
        assert_eq!(remaining_share(4_096, 0, 0, 100), 4_096);
        assert_eq!(remaining_share(4_096, 0, 0, 1), 41);
        assert_eq!(remaining_share(usize::MAX, 0, 0, 50), usize::MAX - usize::MAX / 100 * 50);
    }
}
