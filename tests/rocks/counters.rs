//! The node's counters on a real database, while another thread changes them.

use std::sync::Arc;

use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::counters::Field;
use ankusa_actors::model::ids::TenantOrd;
use ankusa_actors::model::invariants::Miscount;
use ankusa_actors::model::keys::CounterKey;
use ankusa_actors::model::ops::Ops;
use ankusa_actors::node::NodeBuilder;
use ankusa_actors::ports::Lane;
use ankusa_actors::sources::Sources;
use ankusa_node::rocks::{RocksEngine, RocksOptions};
use serde_json::json;

fn change(deltas: &[(Field, i64)]) -> Batch {
    let mut ops = Ops::default();
    for &(field, recounted) in deltas {
        let key = CounterKey { tenant: TenantOrd::NODE, field };
        ops.correct_counter(&Miscount { key, stored: Some(0), recounted });
    }
    ops.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_counts_a_delivery_once_while_it_moves_between_states() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::new(dir.path().join("store"), RocksOptions::default());
    let node = NodeBuilder::on(Arc::new(engine)).start(Arc::new(Sources::default())).await.unwrap();
    let admin = node.handles().admin.clone();
    let store = node.addresses().store.clone();
    store.apply(change(&[(Field::Scheduled, 1)]), Lane::Commit).await.unwrap();
    let moves = tokio::spawn(async move {
        for delta in [1, -1].into_iter().cycle().take(2_000) {
            let moved = change(&[(Field::Scheduled, -delta), (Field::Inflight, delta)]);
            store.apply(moved, Lane::Commit).await.unwrap();
        }
    });
    while !moves.is_finished() {
        let queue = json!(admin.status())["queue"].take();
        assert_eq!(queue["scheduled"].as_i64().unwrap() + queue["inflight"].as_i64().unwrap(), 1);
    }
    moves.await.unwrap();
    assert!(node.stop(std::time::Duration::from_secs(60)).await);
}
