//! Counts the quarantined hooks by source and reason.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::dispatch::rows::stored::{CHUNK, next_page_start};
use crate::model::cf::Cf;
use crate::model::keys::{QuarantineKey, QuarantinePart, is_sentinel};
use crate::model::quarantine::{HeldKey, StoredSummary};
use crate::ports::{KvError, Moment};
use crate::store::scan;
use crate::store::undelivered::{
    DismissedHooks, IMPLAUSIBLE, SignedRequests, UndeliveredGroup, of_quarantined, resent_group,
};

/// The quarantined requests of one source that are not dismissed.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuarantineCounts {
    /// The undelivered hooks, and those of them that are older than the delivery target.
    pub(crate) undelivered: u64,
    pub(crate) overdue: u64,
    /// The requests that do not count as undelivered, such as those of strangers.
    pub(crate) implausible: u64,
    /// Those of them that have a signature.
    pub(crate) signed: SignedRequests,
    /// The reason that most of the undelivered hooks have, and their number.
    pub(crate) commonest_reason: String,
    pub(crate) hooks_with_reason: u64,
}

impl QuarantineCounts {
    pub(super) fn add(&mut self, group: &UndeliveredGroup, overdue: u64) {
        if group.key.name == IMPLAUSIBLE {
            self.implausible += group.undelivered();
            self.signed.clone_from(&group.signed);
            return;
        }

        self.undelivered += group.undelivered();
        self.overdue += overdue;
        if group.undelivered() > self.hooks_with_reason {
            self.hooks_with_reason = group.undelivered();
            self.commonest_reason.clone_from(&group.key.name);
        }
    }
}

/// Reads the summary of every quarantined request, and returns their groups.
pub(super) fn count(
    store: &dyn Moment,
    dismissed: &DismissedHooks,
) -> Result<Vec<UndeliveredGroup>, KvError> {
    let Range { mut start, end } = QuarantineKey::between(QuarantinePart::Summary, 0, u64::MAX);
    let mut groups = BTreeMap::new();
    loop {
        let page = store.scan(scan(Cf::Quarantine, start..end.clone(), CHUNK))?;
        for (key, summary) in &page.pairs {
            if is_sentinel(Cf::Quarantine, key, summary) {
                continue;
            }
            let Some(QuarantineKey { received_at_ms, id, .. }) = QuarantineKey::decode(key) else {
                continue;
            };

            let held_key = HeldKey { received_at_ms, id: id.to_vec() };
            let (mut group_key, mark) = of_quarantined(&held_key, summary);
            let resent = resent_group(&group_key.source_id);
            if dismissed.get(&resent).is_some_and(|hooks| hooks.contains(mark)) {
                group_key = resent;
            }

            let group = groups
                .entry(group_key)
                .or_insert_with_key(|key| UndeliveredGroup::new(key.clone(), dismissed));
            let is_dismissed = group.add(mark, Some(received_at_ms));
            if !is_dismissed
                && group.key.name == IMPLAUSIBLE
                && let Some(reason) = reason_if_signed(summary)
            {
                group.signed.add(held_key, reason);
            }
        }

        let Some(next) = next_page_start(&page) else { return Ok(groups.into_values().collect()) };
        start = next;
    }
}

fn reason_if_signed(summary: &[u8]) -> Option<String> {
    let (summary, _) = StoredSummary::decode_judged(summary).ok()?;
    let reason = summary.reason.trim_start_matches(':');
    (reason != "missing_signature").then(|| reason.to_owned())
}
