//! The dismissals of hooks that the store still has: waiting, dead or quarantined.
//!
//! Such hooks come and go, so neither a count nor a time identifies them. They are counted in *groups*, and a dismissal stores
//! the set of each group's hooks. A hook that dies or is replayed joins another group, where it counts as undelivered again.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use serde::{Deserialize, Serialize};

use super::StoreHandle;
use super::losses::{self, LossKey};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::meta::META_DISMISSED;
use crate::model::quarantine::{HeldKey, StoredSummary};
use crate::ports::{KvError, Moment};

/// The kinds of group, with the version of their rows. Releases without them ignore these rows.
pub(crate) const WAITING: &str = "v1:waiting";
pub(crate) const DEAD: &str = "v1:dead";
pub(crate) const QUARANTINED: &str = "v1:quarantined";

/// The group of a source's quarantined hooks whose events the node has kept. The health monitor dismisses all of them.
const RESENT: &str = "v1:resent";

/// The most hooks of one source in that group.
pub(crate) const MAX_RESENT: usize = 1_000;

/// The group of the quarantined requests that need no delivery, such as those of strangers and test hooks.
pub(crate) const IMPLAUSIBLE: &str = "implausible";

/// So many requests of strangers are unlikely to be a scanner's, if they are signed or the provider may not sign.
pub(crate) const MANY_REQUESTS: u64 = 10;

/// The most marks, and the most receive times, that are kept for a group.
const LISTED: usize = 256;

/// A hook that is further ahead of the clock has an unknown age, and counts as overdue.
const AHEAD_MS: u64 = 60_000;

/// Identifies a hook within its group. A later hook usually has a greater mark.
pub(crate) type HookMark = (u64, u64);

/// The dismissed hooks of each group.
pub(crate) type DismissedHooks = BTreeMap<LossKey, HookSet>;

/// Returns the group and the mark of a quarantined hook. The group of a plausible hook is named after its reason.
pub(crate) fn of_quarantined(key: &HeldKey, summary: &[u8]) -> (LossKey, HookMark) {
    let group = match StoredSummary::decode_judged(summary) {
        Ok((summary, facts)) if facts.is_plausible => {
            LossKey::new(&summary.source_id, QUARANTINED, summary.reason.trim_start_matches(':'))
        }
        Ok((summary, _)) => LossKey::new(&summary.source_id, QUARANTINED, IMPLAUSIBLE),
        Err(_corrupt) => LossKey::new("", QUARANTINED, "unreadable"),
    };
    let id_suffix = key.id.last_chunk().copied().map_or(0, u64::from_be_bytes);
    (group, (key.received_at_ms, id_suffix))
}

pub(crate) fn resent_group(source_id: &str) -> LossKey {
    LossKey::new(source_id, RESENT, "")
}

/// Some hooks by their marks, or more than [`LISTED`] by their number and range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HookSet {
    count: u64,
    range: Option<(HookMark, HookMark)>,
    marks: BTreeSet<HookMark>,
}

impl HookSet {
    fn insert(&mut self, mark: HookMark) {
        let (first, last) = self.range.unwrap_or((mark, mark));
        self.range = Some((first.min(mark), last.max(mark)));
        self.count += 1;
        if self.count > LISTED as u64 {
            self.marks.clear();
        } else {
            self.marks.insert(mark);
        }
    }

    /// Returns this set of resent hooks with further ones. It has the mark of each, so the oldest are dropped at the limit.
    pub(crate) fn with_resent(&self, resent: impl IntoIterator<Item = HookMark>) -> Self {
        let mut marks = self.marks.clone();
        marks.extend(resent);
        while marks.len() > MAX_RESENT {
            marks.pop_first();
        }
        let range = marks.first().copied().zip(marks.last().copied());
        Self { count: marks.len() as u64, range, marks }
    }

    pub(crate) fn contains(&self, mark: HookMark) -> bool {
        self.range.is_some_and(|(first, last)| (first..=last).contains(&mark))
            && (self.marks.is_empty() || self.marks.contains(&mark))
    }

    /// Returns the dismissed hooks of a group. A corrupt row has none.
    pub(crate) fn read(store: &StoreHandle, group: &LossKey) -> Result<Self, KvError> {
        Ok(losses::read(store, &group.dismissal())?.unwrap_or_default())
    }

    pub(crate) fn read_all(store: &dyn Moment) -> Result<DismissedHooks, KvError> {
        losses::read_all(store, META_DISMISSED)
    }
}

/// Quarantined requests of strangers that have a signature. A stranger may be a provider with a new network and a new secret.
#[derive(Clone, Debug, Default)]
pub(crate) struct SignedRequests {
    pub(crate) count: u64,
    /// Their keys, unless they are [many](Self::are_many).
    pub(crate) keys: Vec<HeldKey>,
    /// The reason that the newest of them failed verification.
    pub(crate) last_reason: String,
}

impl SignedRequests {
    pub(crate) fn add(&mut self, key: HeldKey, reason: String) {
        self.last_reason = reason;
        self.count += 1;
        if !self.are_many() {
            self.keys.push(key);
        }
    }

    pub(crate) const fn are_many(&self) -> bool {
        self.count >= MANY_REQUESTS
    }
}

/// The count of one group.
#[derive(Clone, Debug)]
pub(crate) struct UndeliveredGroup {
    pub(crate) key: LossKey,
    all: HookSet,
    dismissal: HookSet,
    pub(crate) dismissed: u64,
    /// In the group [`IMPLAUSIBLE`], the requests that have a signature and are not dismissed.
    pub(crate) signed: SignedRequests,
    /// The earliest receive times of the other hooks.
    oldest: BinaryHeap<u64>,
}

impl UndeliveredGroup {
    pub(crate) fn new(key: LossKey, dismissed: &DismissedHooks) -> Self {
        let dismissal = dismissed.get(&key).cloned().unwrap_or_default();
        Self {
            key,
            all: HookSet::default(),
            dismissal,
            dismissed: 0,
            signed: SignedRequests::default(),
            oldest: BinaryHeap::new(),
        }
    }

    /// Whether [`Self::add`] would count this hook as dismissed.
    pub(crate) fn is_dismissed(&self, mark: HookMark) -> bool {
        // A large dismissal only has a range, which may contain later hooks too, so it hides at most its own number.
        self.dismissed < self.dismissal.count && self.dismissal.contains(mark)
    }

    /// Counts a hook, and returns whether it is dismissed.
    pub(crate) fn add(&mut self, mark: HookMark, received_ms: Option<u64>) -> bool {
        self.all.insert(mark);
        if self.is_dismissed(mark) {
            self.dismissed += 1;
            return true;
        }

        self.oldest.extend(received_ms);
        if self.oldest.len() > LISTED {
            self.oldest.pop();
        }
        false
    }

    /// The undelivered hooks that are not dismissed.
    pub(crate) const fn undelivered(&self) -> u64 {
        self.all.count - self.dismissed
    }

    /// The undismissed hooks that are older than `late_ms`. From [`LISTED`] on, all of them count.
    pub(crate) fn overdue(&self, now_ms: u64, late_ms: u64) -> u64 {
        let recent = now_ms.saturating_sub(late_ms)..now_ms.saturating_add(AHEAD_MS);
        match self.oldest.iter().filter(|at_ms| !recent.contains(at_ms)).count() {
            LISTED => self.undelivered(),
            overdue => overdue as u64,
        }
    }

    pub(crate) fn dismiss(&self, batch: &mut Batch) {
        // Integers always serialize.
        let value = serde_json::to_vec(&self.all).unwrap_or_default();
        batch.put(Cf::Default, &self.key.dismissal(), &value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(
        marks: impl IntoIterator<Item = u64>,
        dismissed: Option<&UndeliveredGroup>,
    ) -> UndeliveredGroup {
        let dismissed = dismissed.iter().map(|it| (it.key.clone(), it.all.clone())).collect();
        let mut group = UndeliveredGroup::new(LossKey::new("a", DEAD, ""), &dismissed);
        marks.into_iter().for_each(|at| _ = group.add((at, 1), Some(at * 100_000)));
        group
    }

    #[test]
    fn a_dismissal_covers_its_hooks_and_none_that_takes_their_place() {
        let few = count([2, 4, 6], None);
        let undelivered =
            [[2, 4, 6], [2, 3, 6], [1, 4, 7]].map(|now| count(now, Some(&few)).undelivered());
        assert_eq!(undelivered, [0, 1, 2]);
        let even = || (1..1_000).map(|at| 2 * at);
        let many = count(even(), None);
        assert_eq!(
            (many.all.marks.len(), count(even().skip(9), Some(&many)).undelivered()),
            (0, 0)
        );
        for (gone, new) in [(0, 5), (1, 1), (1, 2_000)] {
            assert_eq!(count(even().skip(gone).chain([new]), Some(&many)).undelivered(), 1);
        }
    }

    #[test]
    fn an_owed_hook_is_overdue_if_it_is_old_or_ahead_of_the_clock() {
        let group = count([1, 2, 3, 4, 9], Some(&count([1], None)));
        assert_eq!(group.overdue(400_000, 100_000), 2);
        assert_eq!(count(0..918, None).overdue(100_000_000, 1), 918);
    }

    #[test]
    fn the_set_keeps_its_format() {
        let golden = include_str!("../../../tests/golden/dismissed_hooks.jsonl");
        for (line, group) in golden.lines().zip([count([2, 4], None), count(0..300, None)]) {
            assert_eq!(serde_json::from_str::<HookSet>(line).unwrap(), group.all);
        }

        let golden: serde_json::Value =
            serde_json::from_str(include_str!("../../../tests/golden/paging.json")).unwrap();
        let key = String::from_utf8(resent_group("shop").dismissal()).unwrap();
        let resent = HookSet::default().with_resent([(4, 1)]).with_resent([(2, 1)]);
        assert_eq!(serde_json::to_string(&resent).unwrap(), golden[key].to_string());
    }
}
