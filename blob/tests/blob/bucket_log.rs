//! The contract of an intake log, for the log in a bucket. The tests of each object store run it too.

use std::sync::Arc;
use std::time::Duration;

use ankusa_blob::bucket_log::{BucketLog, BucketLogSettings};
use ankusa_core::ports::IntakeLog;
use ankusa_core::ports::contract::blob::BlobTrial;
use ankusa_core::ports::contract::intake::{holds_for, read, records};
use ankusa_core::ports::sim::{SimBlob, SimClock, SimCpu, SimEntropy};

/// The contract, and a trim, for the log in the bucket of `trial`.
pub async fn holds_in(trial: &BlobTrial) {
    let [first, second] = [1, 2].map(|seed| {
        let settings = BucketLogSettings {
            key_prefix: trial.prefix.clone(),
            timeout: Duration::from_secs(60),
            ..BucketLogSettings::default()
        };
        let clock = Arc::new(SimClock::at(0));
        let cpu = Arc::new(SimCpu::busy_percent(0));
        BucketLog::start(
            Arc::clone(&trial.store),
            settings,
            clock,
            cpu,
            Arc::new(SimEntropy::seeded(seed)),
        )
    });
    holds_for(&first, &second).await;

    // A trim deletes every object, and the log continues at its end.
    let end = second.positions(0).await.unwrap().end;
    first.trim(&first.identity().await.unwrap(), end, u64::MAX).await.unwrap();
    let left = trial.store.list(&format!("{}intake/", trial.prefix), None).await.unwrap();
    assert!(!left.iter().any(|entry| entry.key.contains("/records/")), "{left:?}");
    second.publish(0, records("m")).await.unwrap();
    assert_eq!(first.positions(0).await.unwrap().earliest, end);
    assert_eq!(read(&first, end).await.1, records("m"));
}

#[tokio::test(start_paused = true)]
async fn the_contract_holds_with_one_name_per_page() {
    let bucket = SimBlob::empty();
    bucket.page_names(1);
    holds_in(&BlobTrial::of(bucket)).await;
}
