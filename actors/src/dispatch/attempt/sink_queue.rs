//! The claimed rows that wait for one sink. Tenants take turns, and each one's new rows overtake those that give way. No I/O.

use std::collections::{BTreeMap, VecDeque};

use super::arrival_gaps::HookArrival;
use super::breaker::AttemptCandidate;
use crate::model::ids::TenantOrd;
use crate::model::sink_policy::SinkPolicy;

/// The number of other items that start for each one that gives way, while both kinds wait. A replay therefore advances even
/// if live rows saturate its sink.
const OVERTAKERS: u64 = 4;

/// A row, as the scheduler sees it.
pub(crate) trait Schedulable {
    fn candidate(&self) -> AttemptCandidate;

    /// Whether it has never failed.
    fn is_first(&self) -> bool {
        self.candidate().attempts == 0
    }

    /// The arrival of its hook, if it is an event that the handler cannot have run.
    fn arrival(&self) -> Option<HookArrival> {
        None
    }

    /// Whether it is of a tenant that must leave a part of its destination's concurrency to the other tenants.
    fn shares_concurrency(&self) -> bool {
        false
    }

    /// The settings of its sink.
    fn policy(&self) -> SinkPolicy;

    /// Whether later items that do not give way may overtake it.
    fn gives_way(&self) -> bool {
        self.candidate().gives_way
    }
}

/// A tenant's turn, and the number of items left in it.
#[derive(Clone, Copy, Debug)]
struct TenantTurn {
    tenant: TenantOrd,
    left: u32,
}

impl TenantTurn {
    /// The items that a tenant with this weight starts in its next `turns` turns.
    fn items_in(self, turns: usize, weight: u32) -> usize {
        turns.checked_sub(1).map_or(0, |later| self.left as usize + later * weight as usize)
    }
}

/// An item with its place in its tenant's order. A lower rank starts earlier.
#[derive(Debug)]
struct RankedItem<T> {
    rank: u64,
    item: T,
}

/// The queued items of one tenant.
#[derive(Debug)]
struct TenantQueue<T> {
    /// Sorted by rank, and then by arrival.
    items: VecDeque<RankedItem<T>>,
    /// The rank of the last item that does not give way.
    last_live_rank: u64,
    /// The rank of the last item that gives way.
    last_yielding_rank: u64,
    /// The number of items per turn.
    weight: u32,
}

impl<T: Schedulable> TenantQueue<T> {
    const fn new(weight: u32) -> Self {
        Self { items: VecDeque::new(), last_live_rank: 0, last_yielding_rank: 0, weight }
    }

    /// Inserts an item by weighted fair queueing: the ranks of items that give way are `OVERTAKERS` times as far apart as
    /// those of the others.
    fn insert(&mut self, item: T) {
        // A kind that had nothing waiting starts just before the first item, without saved-up turns.
        let start = self.items.front().map_or(0, |first| first.rank.saturating_sub(OVERTAKERS));
        let rank = if item.gives_way() {
            self.last_yielding_rank = start.max(self.last_yielding_rank) + OVERTAKERS;
            self.last_yielding_rank
        } else {
            self.last_live_rank = start.max(self.last_live_rank) + 1;
            self.last_live_rank
        };

        let index = self.items.partition_point(|other| other.rank <= rank);
        self.items.insert(index, RankedItem { rank, item });
    }
}

/// The end of a tenant's queue from which an item is taken.
#[derive(Clone, Copy, Debug)]
pub(super) enum QueueEnd {
    Oldest,
    Newest,
}

/// The location of an item in a [`SinkQueue`].
#[derive(Clone, Copy, Debug)]
struct ItemPosition {
    /// The index of its tenant in `turns`.
    turn: usize,
    /// Its index among that tenant's items.
    index: usize,
}

#[derive(Debug)]
pub(super) struct SinkQueue<T> {
    by_tenant: BTreeMap<TenantOrd, TenantQueue<T>>,
    /// One entry for each tenant that has items.
    turns: VecDeque<TenantTurn>,
    len: usize,
}

impl<T: Schedulable> SinkQueue<T> {
    pub(super) fn new() -> Self {
        Self { by_tenant: BTreeMap::new(), turns: VecDeque::new(), len: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn items(&self) -> impl Iterator<Item = &T> {
        self.by_tenant.values().flat_map(|of_tenant| &of_tenant.items).map(|ranked| &ranked.item)
    }

    /// The items of the tenant whose turn is next, in their order.
    pub(super) fn next_items(&self) -> impl Iterator<Item = &T> {
        let of_tenant = self.turns.front().and_then(|turn| self.by_tenant.get(&turn.tenant));
        of_tenant.into_iter().flat_map(|of_tenant| &of_tenant.items).map(|ranked| &ranked.item)
    }

    /// The first item of each tenant.
    pub(super) fn first_items(&self) -> impl Iterator<Item = (TenantOrd, &T)> {
        self.by_tenant
            .iter()
            .filter_map(|(tenant, queue)| Some((*tenant, &queue.items.front()?.item)))
    }

    /// The number of items that start before the tenant's item that matches `is_wanted`. Without a match, it counts for an item
    /// that the tenant adds now.
    pub(super) fn count_before(&self, tenant: TenantOrd, is_wanted: impl Fn(&T) -> bool) -> usize {
        let Some(own) = self.by_tenant.get(&tenant) else { return 0 };
        let Some(own_turn) = self.turns.iter().position(|turn| turn.tenant == tenant) else {
            return 0;
        };
        let index = own.items.iter().take_while(|ranked| !is_wanted(&ranked.item)).count();

        // Each turn that the tenant completes before that item gives every other tenant a turn.
        let after_first_turn = index.checked_sub(self.turns[own_turn].left as usize);
        let rounds = after_first_turn.map_or(0, |items| 1 + items / own.weight as usize);
        let others = self.turns.iter().enumerate().filter(|(at, _)| *at != own_turn);
        let of_others = others.filter_map(|(at, turn)| {
            let queue = self.by_tenant.get(&turn.tenant)?;
            let turns = rounds + usize::from(at < own_turn);
            Some(turn.items_in(turns, queue.weight).min(queue.items.len()))
        });
        index + of_others.sum::<usize>()
    }

    pub(super) fn push(&mut self, item: T, tenant: TenantOrd, weight: u32) {
        let of_tenant = self.by_tenant.entry(tenant).or_insert_with(|| {
            self.turns.push_back(TenantTurn { tenant, left: weight });
            TenantQueue::new(weight)
        });
        of_tenant.insert(item);
        self.len += 1;
    }

    /// Removes the next item of the first tenant in turn that may start it.
    pub(super) fn pop(
        &mut self,
        may_start: impl Fn(TenantOrd, &T) -> bool,
    ) -> Option<(TenantOrd, T)> {
        let turn = self.turns.iter().position(|TenantTurn { tenant, .. }| {
            let next = self.by_tenant.get(tenant).and_then(|of_tenant| of_tenant.items.front());
            next.is_some_and(|next| may_start(*tenant, &next.item))
        })?;
        self.remove(ItemPosition { turn, index: 0 })
    }

    /// Like [`Self::pop`], but skips retries.
    pub(super) fn pop_first_attempt(
        &mut self,
        may_start: impl Fn(TenantOrd, &T) -> bool,
        end: QueueEnd,
    ) -> Option<(TenantOrd, T)> {
        let position =
            self.turns.iter().enumerate().find_map(|(turn, TenantTurn { tenant, .. })| {
                let items = &self.by_tenant.get(tenant)?.items;
                let index = match end {
                    QueueEnd::Oldest => items.iter().position(|ranked| ranked.item.is_first())?,
                    QueueEnd::Newest => items.iter().rposition(|ranked| ranked.item.is_first())?,
                };
                may_start(*tenant, &items[index].item).then_some(ItemPosition { turn, index })
            })?;
        self.remove(position)
    }

    /// Removes an item, and counts it against its tenant's turn.
    fn remove(&mut self, position: ItemPosition) -> Option<(TenantOrd, T)> {
        let TenantTurn { tenant, left } = self.turns.remove(position.turn)?;
        let of_tenant = self.by_tenant.get_mut(&tenant)?;
        let ranked = of_tenant.items.remove(position.index)?;
        self.len -= 1;

        // The tenant continues its turn if it has any left, and otherwise waits for a new one behind the others.
        if of_tenant.items.is_empty() {
            self.by_tenant.remove(&tenant);
        } else if left > 1 {
            self.turns.push_front(TenantTurn { tenant, left: left - 1 });
        } else {
            self.turns.push_back(TenantTurn { tenant, left: of_tenant.weight });
        }
        Some((tenant, ranked.item))
    }

    /// Removes and returns the items that match `select`.
    pub(super) fn extract(&mut self, select: impl Fn(&T) -> bool) -> Vec<T> {
        let mut extracted = Vec::new();
        self.by_tenant.retain(|_, of_tenant| {
            for ranked in std::mem::take(&mut of_tenant.items) {
                if select(&ranked.item) {
                    extracted.push(ranked.item);
                } else {
                    of_tenant.items.push_back(ranked);
                }
            }
            !of_tenant.items.is_empty()
        });

        self.turns.retain(|turn| self.by_tenant.contains_key(&turn.tenant));
        self.len -= extracted.len();
        extracted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::Seq;

    struct Numbered(u64);

    impl Schedulable for Numbered {
        fn candidate(&self) -> AttemptCandidate {
            AttemptCandidate { seq: Seq(self.0), attempts: 0, gives_way: false, member: None }
        }

        fn policy(&self) -> SinkPolicy {
            SinkPolicy::default()
        }
    }

    #[test]
    fn the_count_before_an_item_is_its_place_in_the_order_of_the_starts() {
        let mut queue = SinkQueue::new();
        let tenant_of = |number: u64| [1, 2, 2, 3, 2, 1][usize::try_from(number % 6).unwrap()];
        for number in 0..30 {
            queue.push(Numbered(number), TenantOrd(tenant_of(number)), tenant_of(number));
        }
        // The second of these leaves a turn unfinished.
        queue.pop(|_, _| true);
        queue.pop(|_, _| true);

        let count = |number| queue.count_before(TenantOrd(tenant_of(number)), |it| it.0 == number);
        let counts: BTreeMap<_, _> = (0..30).map(|number| (number, count(number))).collect();
        let starts = std::iter::from_fn(|| queue.pop(|_, _| true));
        assert_eq!(Vec::from_iter(starts.map(|(_, item)| counts[&item.0])), Vec::from_iter(0..28));
    }
}
