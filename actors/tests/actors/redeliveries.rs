//! The redelivery of one hook, which shares its sender with a resend and keeps its own rules.

use std::sync::Arc;

use ankusa_actors::admin::{Admin, RedeliveryOptions};
use ankusa_actors::api::ApiError;
use ankusa_actors::archive::{Fetched, FoundHook, LocalSearch};
use ankusa_actors::history::HistoryConfig;
use ankusa_actors::model::audit::{AuditFilter, Caller};
use ankusa_actors::model::counters::Field;
use ankusa_actors::node::Node;
use ankusa_actors::ports::sim::SimSink;
use ankusa_actors::ports::{Outcome, Sink};
use ankusa_actors::replay::ResendOptions;
use ankusa_actors::sources::Source;
use serde_json::{Value, json};

use crate::common::{Bench, HTTP, open_source, secs};

/// A node with one sink and no archive. A second dead letter fills its dead-letter queue.
struct Rig {
    bench: Bench,
    node: Node,
    sink: Arc<SimSink>,
    admin: Admin,
}

impl Rig {
    async fn start() -> Self {
        Self::start_with(None).await
    }

    async fn start_with(history: Option<HistoryConfig>) -> Self {
        let sink = Arc::new(SimSink::new(HTTP, "http"));
        let sinks = vec![Arc::clone(&sink) as Arc<dyn Sink>];
        let source = Source { sinks, ..open_source("src", "default", &[HTTP]) };

        let mut bench = Bench::default();
        bench.settings.roles.dispatch = true;
        bench.options.history = history;
        bench.options.dlq.max_rows = Some(1);
        bench.sources = Arc::new([source].into_iter().collect());
        let node = bench.start().await;

        let caller = Caller { actor: "operator".to_owned(), remote_ip: None, request_id: None };
        let admin = node.handles().admin.clone();
        Self { admin: admin.on_behalf_of(caller), bench, node, sink }
    }

    /// Sends hooks whose attempts end with `outcome`.
    async fn send(&self, hooks: usize, outcome: Outcome) {
        self.sink.answer_otherwise(outcome);
        let send = |_| self.bench.sending(&self.node, self.bench.hook("default", "body"));
        for sending in (0..hooks).map(send).collect::<Vec<_>>() {
            sending.await.unwrap();
        }
        secs(5).await;
    }

    /// Sends hooks whose attempts end with `failure`, and returns the first.
    async fn fail(&self, hooks: usize, failure: Outcome) -> FoundHook {
        self.send(hooks, failure).await;
        let id = self.sink.deliveries()[0].envelope.id;
        let fetched = self.node.addresses().archive.fetch(id, LocalSearch::All).await;
        let Ok(Fetched::Found(hook)) = fetched else { panic!("{fetched:?}") };
        *hook
    }

    async fn redeliver(&self, hook: &FoundHook) -> Value {
        json!(self.admin.redeliver(hook, RedeliveryOptions::default()).await.unwrap())
    }

    /// Returns the audit rows of the copies, without their seqs and times.
    async fn audit_rows(&self) -> Vec<Value> {
        let action = Some("hook.redeliver".to_owned());
        let filter = AuditFilter { action, ..AuditFilter::default() };
        let page = json!(self.admin.audit(&filter, None, 10).await.unwrap());

        let fields = ["actor", "tenant", "resource", "result", "detail"];
        let rows = page["entries"].as_array().unwrap().iter();
        rows.map(|row| json!(fields.map(|name| &row[name]))).collect()
    }

    fn breaker_has_become(&self, state: &str) -> bool {
        let line = format!("BreakerMoved {{ sink: \"http\", state: \"{state}\" }}");
        self.bench.events.lines().contains(&line)
    }
}

#[tokio::test(start_paused = true)]
async fn a_redelivery_returns_its_copy_and_leaves_one_audit_row() {
    let rig = Rig::start().await;
    let hook = rig.fail(1, Outcome::Permanent("no".to_owned())).await;
    let id = hook.envelope.id.to_string();

    let response = rig.redeliver(&hook).await;
    let replay_id = response["replay_id"].as_str().unwrap();
    assert_eq!(response, json!({"id": id, "replay_id": replay_id, "deliveries": 1}));

    let detail = json!({"replay_id": replay_id, "source_id": "src"});
    assert_eq!(rig.audit_rows().await, [json!(["operator", "default", id, "ok", detail])]);
}

#[tokio::test(start_paused = true)]
async fn every_redelivery_sends_a_copy_and_leaves_the_dead_letters_even_if_their_queue_is_full() {
    let rig = Rig::start().await;
    let hook = rig.fail(2, Outcome::Permanent("no".to_owned())).await;
    assert!(rig.node.addresses().dlq.full().is_some());
    rig.sink.answer_otherwise(Outcome::Ok);

    for attempts in [3, 4] {
        let response = rig.redeliver(&hook).await;
        secs(1).await;
        let deliveries = rig.sink.deliveries();
        assert_eq!(deliveries.len(), attempts);
        assert_eq!(deliveries[attempts - 1].replay_id.as_deref(), response["replay_id"].as_str());
    }
    assert_eq!(rig.admin.counter(Field::Dead), Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_resend_closes_the_circuit_breaker_and_a_redelivery_does_not() {
    let rig = Rig::start().await;
    let hook = rig.fail(20, Outcome::Retry("connection refused by worker:80".to_owned())).await;
    assert!(rig.breaker_has_become("open"));

    assert_eq!(rig.redeliver(&hook).await["deliveries"], 1);
    secs(1).await;
    assert!(!rig.breaker_has_become("closed"));

    rig.admin.resend(hook, ResendOptions::default()).await.unwrap();
    secs(1).await;
    assert!(rig.breaker_has_become("closed"));
}

#[tokio::test(start_paused = true)]
async fn concurrent_checked_redeliveries_queue_one_copy_in_the_name_of_the_caller() {
    let rig = Rig::start_with(Some(HistoryConfig::default())).await;
    let hook = rig.fail(1, Outcome::Permanent("no".to_owned())).await;
    let id = hook.envelope.id.to_string();

    let redeliver = || {
        rig.admin.redeliver(
            &hook,
            RedeliveryOptions { known_deliveries: Some(1), ..RedeliveryOptions::default() },
        )
    };
    let (first, second) = tokio::join!(biased; redeliver(), redeliver());
    assert!(
        matches!(&second, Err(ApiError::NotRedeliverable { reason, .. }) if reason == "already_resent"),
        "{second:?}"
    );

    let response = json!(first.unwrap());
    let replay_id = response["replay_id"].as_str().unwrap();
    assert_eq!(response, json!({"id": id, "replay_id": replay_id, "deliveries": 1}));

    let detail = json!({"replay_id": replay_id, "source_id": "src"});
    assert_eq!(rig.audit_rows().await, [json!(["operator", "default", id, "ok", detail])]);
}

#[tokio::test(start_paused = true)]
async fn a_resend_whose_copy_is_rejected_leaves_no_audit_row() {
    let rig = Rig::start().await;
    let delivered = rig.fail(1, Outcome::Retry("later".to_owned())).await;
    rig.sink.answer_otherwise(Outcome::Ok);
    secs(600).await;
    rig.send(2, Outcome::Permanent("no".to_owned())).await;

    let error = rig.admin.resend(delivered, ResendOptions::default()).await.unwrap_err();
    let ApiError::StoreUnavailable { message } = error else { panic!("{error}") };
    assert!(message.starts_with("the node cannot store a copy now"), "{message}");
    secs(1).await;
    assert_eq!(rig.audit_rows().await, Vec::<Value>::new());
}
