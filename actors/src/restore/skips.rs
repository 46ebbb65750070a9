//! Maintains the [list of skipped deliveries](crate::store::skipped) at a start, while Dispatch and the Replayer are not running.
//!
//! Every step can be repeated.

use std::ops::Range;

use crate::dispatch::rows::stored::next_page_start;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::history::{self, Attempt, HistoryKey, Part, Summary};
use crate::model::keys::meta::{META_DELIVERED, rows_under};
use crate::ports::{KvError, Lane, Moment, Pair};
use crate::store::delivered::ComparisonRecord;
use crate::store::skipped::{NewSkips, SkipListing, SkipPage, SkippedDelivery, hook_of, settle};
use crate::store::{StoreHandle, scan};

/// The proofs that are read at a time.
const PAGE_ROWS: usize = 1_024;

/// Lists the skips of release 0.6.0, which only counted them.
pub(crate) async fn list_earlier_skips(store: &StoreHandle) -> Result<(), KvError> {
    let record = ComparisonRecord::read(store)?;
    let Some(record) = record.filter(|record| !record.lists_skips) else { return Ok(()) };

    let Range { start, end } = rows_under(META_DELIVERED);
    let mut next = Some(start);
    while let Some(start) = next {
        let page = store.scan(scan(Cf::Default, start..end.clone(), PAGE_ROWS)).await?;
        next = next_page_start(&page);

        let skips = store.read_live(move |store| {
            let mut skips = NewSkips::default();
            for proof in &page.pairs {
                if let Some(skip) = earlier_skip(store, proof)? {
                    skips.add(skip, None);
                }
            }
            Ok(skips)
        });
        let mut batch = Batch::default();
        skips.await?.write(store, SkipListing::WithoutHooks, &mut batch)?;
        store.apply(batch, Lane::Background).await?;
    }

    let mut batch = Batch::default();
    record.listing_skips().write(&mut batch);
    store.apply_synced(batch, Lane::Background).await
}

/// Returns the skip that has used this proof, unless a copy of the hook has reached the sink since.
fn earlier_skip(store: &dyn Moment, proof: &Pair) -> Result<Option<SkippedDelivery>, KvError> {
    let Some(hook_id) = hook_of(META_DELIVERED, &proof.0) else { return Ok(None) };
    let rows = store.scan(scan(history::FAMILY, HistoryKey::of_hook(hook_id), usize::MAX))?.pairs;
    Ok(skip_in_history(&rows, proof))
}

/// A skip has copied its proof to the `history` of the hook, whose rows are in the order of the commits.
fn skip_in_history(history: &[Pair], (proof_key, proof): &Pair) -> Option<SkippedDelivery> {
    let sink_id = Attempt::decode(proof)?.sink_id;
    let is_success = |(key, value): &&Pair| {
        let attempt = Attempt::decode(value);
        matches!(HistoryKey::decode_after_id(key), Some((_, Part::Attempt { .. })))
            && attempt.is_some_and(|attempt| attempt.sink_id == sink_id && attempt.error.is_none())
    };
    let mut since_skip = history.iter().filter(is_success).skip_while(|(_, value)| value != proof);
    let skipped = HistoryKey::decode(&since_skip.next()?.0)?;
    if since_skip.any(|(_, value)| value != proof) {
        return None;
    }

    let summary_key = HistoryKey { part: Part::Summary, ..skipped }.encode();
    let (_, summary) = history.iter().find(|(key, _)| *key == summary_key)?;
    let Summary { source_id, tenant, .. } = Summary::decode(summary)?;
    SkippedDelivery::new(proof_key, skipped.seq, source_id, tenant)
}

/// Settles the skips whose item is dismissed, so that a resend of later skips leaves them out.
pub(crate) async fn settle_dismissed_skips(store: &StoreHandle) -> Result<(), KvError> {
    update_pages(store, |skips, batch| {
        let mut dismissed = Vec::new();
        for skip in skips {
            if skip.is_open() && skip.is_dismissed(store)? {
                dismissed.push(skip);
            }
        }
        settle(store, dismissed, batch)
    })
    .await
}

/// Only for a store without proofs. With them, a hook that is supplied again would be listed again.
pub(crate) async fn delete_settled_skips(store: &StoreHandle) -> Result<(), KvError> {
    update_pages(store, |skips, batch| {
        skips.iter().filter(|skip| !skip.is_open()).for_each(|skip| skip.delete(batch));
        Ok(())
    })
    .await
}

/// Calls `update` for each page of the list, and writes its changes.
async fn update_pages(
    store: &StoreHandle,
    update: impl Fn(Vec<SkippedDelivery>, &mut Batch) -> Result<(), KvError>,
) -> Result<(), KvError> {
    let mut after = None;
    loop {
        let SkipPage { skips, continues_after } = SkipPage::read(store, after).await?;
        let mut batch = Batch::default();
        update(skips, &mut batch)?;
        if !batch.is_empty() {
            store.apply(batch, Lane::Background).await?;
        }

        after = continues_after;
        if after.is_none() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::envelope::Envelope;
    use crate::model::ids::{HookId, Seq};

    const HOOK: &str = "018bcfe5-6800-7000-8000-000000000001";
    const PROOF_MS: u64 = 5;

    fn success(sink_id: &str, at_ms: u64) -> Vec<u8> {
        let attempt = Attempt {
            sink_id,
            number: 1,
            at_ms,
            took_ms: 0,
            status: Some(200),
            error: None,
            response: None,
            replay_id: None,
            reply: None,
        };
        attempt.encode()
    }

    /// Returns the seq of the skip in a history with these commits: the sink and the time of the success of each.
    fn skipped_seq(commits: &[(&str, u64)]) -> Option<u64> {
        let id = HookId::parse(HOOK).unwrap();
        let summary = Summary::of(&Envelope::new(id, "shop", "{}"), None).encode();

        let mut history = Vec::new();
        for (seq, (sink_id, at_ms)) in (1..).zip(commits) {
            let key = |part| HistoryKey { id, seq: Seq(seq), part }.encode();
            history.push((key(Part::Summary), summary.clone()));
            history
                .push((key(Part::Attempt { sink: 0, run: 0, slot: 0 }), success(sink_id, *at_ms)));
        }
        let proof = (format!("m:delivered:{HOOK}\0\0app").into_bytes(), success("app", PROOF_MS));
        skip_in_history(&history, &proof).map(|skip| skip.seq().0)
    }

    #[test]
    fn an_earlier_skip_is_listed_unless_the_sink_has_got_the_hook_since() {
        for (commits, seq) in [
            (&[("app", PROOF_MS)][..], Some(1)),
            (&[("app", 1), ("app", PROOF_MS)], Some(2)),
            (&[("app", PROOF_MS), ("app", PROOF_MS), ("audit", 9)], Some(1)),
            (&[("app", PROOF_MS), ("app", 9)], None),
            (&[("app", 9)], None),
        ] {
            assert_eq!(skipped_seq(commits), seq, "{commits:?}");
        }
    }
}
