//! The cost of a hook in rows and allocations, from the edge to the sink. HTTP and the store's own work are not counted.

use std::sync::Arc;

use ankusa_actors::edge::RequestHead;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::ports::sim::SimEngine;
use ankusa_actors::ports::{Delivery, Event, Events, Outcome, Sink};
use ankusa_actors::sources::{Source, SourceSetup};
use async_trait::async_trait;
use bytes::Bytes;
use serde_json::{from_value, json};

use crate::common::counting::{Counting, Rows, allocations};
use crate::common::{Bench, HTTP, millis, secs};

const HOOKS: usize = 2_048;

/// A sink and an observer that do no work.
struct Idle;

impl Events for Idle {
    fn emit(&self, _: &Event<'_>) {}
}

#[async_trait]
impl Sink for Idle {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    async fn deliver(&self, _: &Delivery) -> Outcome {
        Outcome::Ok
    }
}

fn head(id_header: &'static str, number: usize) -> RequestHead {
    RequestHead {
        method: "POST".to_owned(),
        path: "/webhooks/src".to_owned(),
        query: None,
        headers: vec![(id_header.into(), number.to_string().into())],
        content_length: None,
        remote: None,
        peer: None,
    }
}

/// Returns the rows written, the rows read and the allocations per hook, rounded, for `per_ms` hooks per millisecond.
async fn costs(id_header: &'static str, delivers: bool, per_ms: usize) -> [usize; 3] {
    let (mut bench, rows) = (Bench::default(), Rows::default());
    bench.settings.roles.dispatch = delivers;
    let dedupe: DedupeSpec = from_value(json!({"header": id_header})).unwrap();
    let source = Source { dedupe: dedupe.build().ok(), ..Source::new("src", vec![Arc::new(Idle)]) };
    let sources = SourceSetup { configured: Arc::new([source].into_iter().collect()), store: None };
    let engine = Arc::new(Counting(SimEngine::on(&bench.disk), rows.clone()));
    let node = bench.builder(engine).events(Arc::new(Idle)).start(sources).await.unwrap();
    let addresses = Arc::new(node.addresses().clone());
    secs(2).await;
    // The tasks are created first, because a connection's task is no cost of its hooks.
    let began = tokio::time::Instant::now();
    let send = |number: usize| {
        let (addresses, head) = (Arc::clone(&addresses), head(id_header, number));
        let at = began + std::time::Duration::from_millis(1 + (number / per_ms) as u64);
        tokio::spawn(async move {
            tokio::time::sleep_until(at).await;
            let (admitted, body) =
                (addresses.ingest.begin(&head).unwrap(), Bytes::from_static(&[0; 1_024]));
            addresses.receiver().receive(admitted, head, body).await.answer.status()
        })
    };
    let sent: Vec<_> = (0..HOOKS).map(send).collect();
    rows.clear();
    let before = allocations();
    for status in sent {
        assert_eq!(status.await.unwrap(), Some(201));
    }
    millis(200).await;
    let allocated = allocations() - before;
    assert_eq!(bench.stored().len(), if delivers { 0 } else { HOOKS });
    let read = Cf::ALL.into_iter().map(|cf| rows.read(cf)).sum();
    [rows.written(), read, allocated].map(|count| (count + HOOKS / 2) / HOOKS)
}

#[tokio::test(start_paused = true)]
async fn a_hook_keeps_its_cost() {
    // Acks alone and with deliveries in large groups, and both at 2,000 hooks per second. An id that is not a known event id
    // also needs a digest, and the lookup of its alias.
    for (id_header, delivers, per_ms, most) in [
        ("webhook-id", false, 256, [5, 1, 12]),
        ("webhook-id", true, 256, [10, 2, 31]),
        ("webhook-id", true, 2, [12, 2, 53]),
        ("x-order", false, 256, [5, 2, 19]),
    ] {
        let counts = costs(id_header, delivers, per_ms).await;
        let is_within = counts.iter().zip(most).all(|(count, most)| (1..=most).contains(count));
        assert!(is_within, "{counts:?} exceeds {most:?}");
    }
}
