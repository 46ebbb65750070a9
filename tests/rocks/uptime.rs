//! The uptime file beside the store.

use std::fs::File;
use std::time::UNIX_EPOCH;

use ankusa_actors::ports::Engine;
use ankusa_node::rocks::{RocksEngine, RocksOptions};

#[tokio::test]
async fn the_record_is_dropped_only_if_an_earlier_release_has_closed_the_store_since() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::new(dir.path().join("store"), RocksOptions::default());
    let age = || File::open(dir.path().join("uptime")).unwrap().set_modified(UNIX_EPOCH).unwrap();
    let reopen = async || engine.close(engine.open().await.unwrap()).await;
    engine.write_uptime(b"record".to_vec(), false).await.unwrap();
    age();
    reopen().await;
    reopen().await;
    assert_eq!(engine.read_uptime().await, b"record");
    age();
    reopen().await;
    assert_eq!(engine.read_uptime().await, b"");
}
