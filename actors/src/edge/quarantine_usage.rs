//! The space that quarantined hooks use, and the rule that admits another one. Performs no I/O.
//!
//! Anyone can send hooks that fail verification, and an acknowledged one stays until an operator releases or purges it. The
//! hooks are therefore counted by *share*: a source has one for the requests that look like its provider's, and one for the
//! rest. A share stops growing once it is larger than the capacity that is left, so it leaves about half to the others.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::model::quarantine::{StoredSummary, size_of};

/// The size of the quarantine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "QuarantineSize")]
pub struct PenSize {
    pub entries: u64,
    pub bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QuarantineShare {
    pub(super) source_id: String,
    pub(super) is_plausible: bool,
}

/// The size of some hooks, in total and by share.
#[derive(Clone, Debug, Default)]
pub(super) struct QuarantineUsage {
    pub(super) total: PenSize,
    share_bytes: BTreeMap<QuarantineShare, u64>,
}

impl QuarantineUsage {
    pub(super) fn of_hook(share: QuarantineShare, bytes: u64) -> Self {
        Self { total: PenSize { entries: 1, bytes }, share_bytes: [(share, bytes)].into() }
    }

    /// Adds the hook of a summary row. Corrupt summaries have a share of their own.
    pub(super) fn add_summary(&mut self, value: &[u8]) {
        self.add(&match StoredSummary::decode_judged(value) {
            Ok((StoredSummary { source_id, size, .. }, facts)) => {
                Self::of_hook(QuarantineShare { source_id, is_plausible: facts.is_plausible }, size)
            }
            Err(_corrupt) => Self::of_hook(QuarantineShare::default(), size_of(value)),
        });
    }

    pub(super) fn add(&mut self, added: &Self) {
        self.total.entries += added.total.entries;
        self.total.bytes = self.total.bytes.saturating_add(added.total.bytes);
        for (share, bytes) in &added.share_bytes {
            let sum = self.share_bytes.entry(share.clone()).or_default();
            *sum = sum.saturating_add(*bytes);
        }
    }

    pub(super) fn subtract(&mut self, gone: &Self) {
        self.total.entries = self.total.entries.saturating_sub(gone.total.entries);
        self.total.bytes = self.total.bytes.saturating_sub(gone.total.bytes);
        for (share, bytes) in &gone.share_bytes {
            match self.share_bytes.get_mut(share) {
                Some(sum) if *sum > *bytes => *sum -= bytes,
                Some(_) | None => _ = self.share_bytes.remove(share),
            }
        }
    }

    /// Whether a hook of `bytes` fits into its share, in addition to these hooks and the `reserved` ones.
    pub(super) fn admits(
        &self,
        reserved: &Self,
        share: &QuarantineShare,
        bytes: u64,
        capacity_bytes: u64,
    ) -> bool {
        let used_bytes = self.total.bytes.saturating_add(reserved.total.bytes);
        let left_bytes = capacity_bytes.checked_sub(used_bytes.saturating_add(bytes));
        let share_bytes = self.bytes_of(share).saturating_add(reserved.bytes_of(share));
        left_bytes.is_some_and(|left_bytes| share_bytes <= left_bytes)
    }

    fn bytes_of(&self, share: &QuarantineShare) -> u64 {
        self.share_bytes.get(share).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(source_id: &str, is_plausible: bool) -> QuarantineShare {
        QuarantineShare { source_id: source_id.to_owned(), is_plausible }
    }

    /// Adds hooks of 10 bytes to a quarantine of 800 until one is rejected, and returns their bytes.
    fn flood(usage: &mut QuarantineUsage, share: &QuarantineShare) -> u64 {
        let before = usage.total.bytes;
        while usage.admits(&QuarantineUsage::default(), share, 10, 800) {
            usage.add(&QuarantineUsage::of_hook(share.clone(), 10));
        }
        usage.total.bytes - before
    }

    #[test]
    fn each_share_leaves_half_of_the_capacity_to_the_others() {
        let mut usage = QuarantineUsage::default();
        let shares = [share("a", false), share("a", true), share("b", true)];
        assert_eq!(shares.each_ref().map(|share| flood(&mut usage, share)), [400, 200, 100]);

        usage.subtract(&QuarantineUsage::of_hook(share("a", false), 400));
        assert_eq!(flood(&mut usage, &share("a", false)), 250);
    }

    #[test]
    fn reserved_hooks_count_towards_their_share_and_the_total() {
        let reserved = QuarantineUsage::of_hook(share("a", true), 400);
        let admits =
            |id, bytes| QuarantineUsage::default().admits(&reserved, &share(id, true), bytes, 800);
        assert_eq!([admits("a", 1), admits("b", 400), admits("b", 401)], [false, true, false]);
    }
}
