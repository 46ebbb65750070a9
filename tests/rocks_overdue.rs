//! An open that never returns. It has its own test binary, because the blocked thread lives until the process exits.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::fs;
use std::process::Command;

use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::{Engine, OpenError};
use ankusa_node::rocks::{RocksEngine, RocksOptions};

async fn refused(engine: &RocksEngine) -> OpenError {
    match engine.open().await {
        Ok(_kv) => panic!("the store opened"),
        Err(refused) => refused,
    }
}

#[tokio::test]
async fn an_open_that_never_ends_is_given_up_on() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::new(dir.path(), RocksOptions::default());
    engine.close(engine.open().await.unwrap()).await;

    // Opening a FIFO that has no writer blocks forever.
    let current = dir.path().join("CURRENT");
    fs::remove_file(&current).unwrap();
    assert!(Command::new("mkfifo").arg(&current).status().unwrap().success());

    let impatient = RocksOptions { open_deadline_ms: 500, ..RocksOptions::default() };
    let engine = RocksEngine::new(dir.path(), impatient);
    let first = refused(&engine).await;
    assert_eq!((&*first.path, first.class), (dir.path(), FailureClass::Corruption));
    assert!(first.detail.starts_with("no result within 500 ms"), "{first}");
    // The blocked thread may still hold the files, so no second open is attempted.
    let again = refused(&engine).await;
    assert_eq!((again.class, again.detail), (first.class, first.detail));
}
