//! A cold column family must not pin the WAL of a hot one. An unbounded WAL means unbounded disk usage, and crash recovery
//! replays all of it. This test has its own binary, because it writes most of a gigabyte.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::time::Duration;

use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::ports::{Engine, Lane};
use ankusa_node::rocks::{RocksEngine, RocksOptions};
use bytes::Bytes;
use tokio::time::{Instant, sleep};

const MIB: usize = 1 << 20;

/// The configured WAL limit, plus one memtable that may fill before RocksDB checks the limit.
const WAL_MAX_BYTES: u64 = (512 + 64) << 20;

/// Timeout for the flushes that release the WAL files.
const FLUSHED_WITHIN: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_row_in_each_cold_family_does_not_keep_the_log_of_the_hooks() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::new(dir.path(), RocksOptions::default());
    let kv = engine.open().await.unwrap();
    let mut cold = Batch::default();
    Cf::ALL
        .into_iter()
        .filter(|cf| *cf != Cf::Counters)
        .for_each(|cf| cold.put(cf, b"cold", b"row"));
    kv.apply(cold, Lane::Commit).await.unwrap();
    // Incompressible, so that no file is smaller than what was written.
    let mut state = 1_u64;
    let body: Vec<u8> = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_be_bytes()[0]
    })
    .take(MIB)
    .collect();
    let body = Bytes::from(body);
    for n in 0..800_u64 {
        let mut hook = Batch::default();
        hook.put_shared(Cf::Hooks, &n.to_be_bytes(), body.clone());
        kv.apply(hook, Lane::Commit).await.unwrap();
    }
    // The flushes lag behind a burst of writes.
    let began = Instant::now();
    while kv.stats().await.unwrap().wal_bytes > WAL_MAX_BYTES {
        assert!(began.elapsed() < FLUSHED_WITHIN, "the log stays larger than it may be");
        sleep(Duration::from_millis(20)).await;
    }
    engine.close(kv).await;
}
