//! Counts the quarantine's size from its summaries, one page at a time.

use crate::edge::quarantine_usage::QuarantineUsage;
use crate::model::cf::Cf;
use crate::model::keys::{QuarantineKey, QuarantinePart, is_sentinel};
use crate::ports::KvError;
use crate::store::{StoreHandle, after, scan};

/// Summaries counted at a time.
const PAGE_ROWS: usize = 1_000;

/// A count in progress.
pub(super) struct SizeCount {
    /// The key at which the next page starts.
    from: Vec<u8>,
    so_far: QuarantineUsage,
}

impl SizeCount {
    pub(super) fn begin() -> Self {
        let from = QuarantineKey::between(QuarantinePart::Summary, 0, u64::MAX).start;
        Self { from, so_far: QuarantineUsage::default() }
    }

    /// Counts one page. Returns the total after the last one.
    pub(super) async fn page(
        &mut self,
        store: &StoreHandle,
    ) -> Result<Option<QuarantineUsage>, KvError> {
        let end = QuarantineKey::between(QuarantinePart::Summary, 0, u64::MAX).end;
        let page = store.scan(scan(Cf::Quarantine, self.from.clone()..end, PAGE_ROWS)).await?;
        for (key, summary) in &page.pairs {
            if !is_sentinel(Cf::Quarantine, key, summary) {
                self.so_far.add_summary(summary);
            }
        }

        if page.more
            && let Some((last, _)) = page.pairs.last()
        {
            self.from = after(last);
            return Ok(None);
        }
        Ok(Some(std::mem::take(&mut self.so_far)))
    }
}
