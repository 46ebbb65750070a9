//! A host that is lost during or after the move of its local archive into the bucket.

use ankusa_actors::ports::sim::SimBlob;
use ankusa_actors::ports::{BlobError, BlobVerb};
use serde_json::json;

use super::{Host, fault};
use crate::common::{attention, secs};

fn use_prefix(host: &mut Host) {
    "new/".clone_into(&mut host.bench.options.archive.as_mut().unwrap().config.key_prefix);
}

#[tokio::test(start_paused = true)]
async fn a_backup_from_the_start_of_the_move_finds_the_copies_and_reports_the_rest() {
    // Each of the two segments needs two writes.
    for (writes, has_every_hook) in [(0, false), (2, false), (3, false), (4, true)] {
        let mut old = Host::first().await.delivering().started().await;
        old.archive("a").await;
        old.archive("b").await;
        assert_eq!(old.delivered().await, "a b");

        let bucket = SimBlob::empty();
        let refusal = || fault(BlobVerb::PutIfAbsent, BlobError::Transport);
        bucket.fail(refusal());
        let options = &mut old.bench.options;
        options.local_archive = options.archive.clone();
        options.archive.as_mut().unwrap().blob = bucket.clone();
        options.begins_archive_move = true;
        old.blob = bucket.clone();
        use_prefix(&mut old);
        let mut old = old.started().await;
        let backup = old.backup().await;
        bucket.heal();
        bucket.fail(refusal().after(writes));
        secs(15).await;
        old.stop().await;
        bucket.heal();

        // The old keys are outside the node's prefix.
        for verb in [BlobVerb::Get, BlobVerb::GetRange] {
            bucket.fail(fault(verb, BlobError::Forbidden).below("archive/"));
        }
        let mut new = old.next("a").delivering();
        use_prefix(&mut new);
        let new = new.restored(&backup).await;
        assert_eq!(new.delivered().await, "", "{writes}");
        let items = attention(&new.admin()).await;
        assert_eq!(
            items.iter().any(|item| item.kind == "archive_missing"),
            !has_every_hook,
            "{writes}"
        );
        assert!(json!(new.admin().status()).get("archive_move").is_none(), "{writes}");
    }
}
