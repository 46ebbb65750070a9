//! Filters on a complete node: ingest, direct mode, replay, redelivery and quarantine release.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::{Admin, RedeliveryOptions};
use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup, Fetched, LocalSearch};
use ankusa_actors::direct::DirectConfig;
use ankusa_actors::edge::{Answer, Outgoing, RequestHead};
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::keys::DeliveryKey;
use ankusa_actors::model::source::OnVerifyFailure;
use ankusa_actors::model::verify::VerifySpec;
use ankusa_actors::node::{Mode, Node, Roles};
use ankusa_actors::ports::sim::{SimBlob, SimSink};
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use ankusa_actors::sources::Source;
use async_trait::async_trait;
use serde_json::{Value, from_value, json};
use tokio::sync::watch;

use crate::common::jobs::JsonJobs;
use crate::common::{Bench, EPOCH_MS, HTTP, attention, filtering, millis, open_source, secs};

const PUSH: &str = r#"{"type":"push"}"#;
const RELEASE: &str = r#"{"type":"release"}"#;
const OTHER: &str = r#"{"type":"other"}"#;
const OBJECT: &str = r#"{"type":{"name":"push"}}"#;
const UNPARSED: &str = r#"{"type":"other""#;

/// A node with one source, whose first sink selects pushes and whose second selects releases.
struct Rig {
    bench: Bench,
    sinks: [Arc<SimSink>; 2],
    unmatched: &'static str,
}

impl Rig {
    fn new(unmatched: &'static str, archives: bool) -> Self {
        let mut bench = Bench::default();
        bench.settings.roles = Roles { edge: true, dispatch: true, storage: archives };
        let archive = ArchiveSetup { blob: SimBlob::empty(), config: ArchiveConfig::default() };
        bench.options.archive = archives.then_some(archive);
        let sinks = [(); 2].map(|()| Arc::new(SimSink::new(HTTP, "http")));
        let mut rig = Self { bench, sinks, unmatched };
        rig.set_source(["push", "release"], |_| {});
        rig
    }

    fn direct(unmatched: &'static str, config: DirectConfig) -> Self {
        let mut rig = Self::new(unmatched, false);
        rig.bench.settings.roles = Bench::default().settings.roles;
        rig.bench.options.mode = Mode::Direct(config);
        rig
    }

    /// Takes effect at the next start.
    fn set_source(&mut self, event_types: [&str; 2], change: impl FnOnce(&mut Source)) {
        let filters = event_types.map(|name| json!({"event_type": name}));
        let mut source = Source {
            answers: filtering(&filters, self.unmatched),
            sinks: self.sinks.iter().map(|sink| Arc::clone(sink) as Arc<dyn Sink>).collect(),
            ..open_source("src", "default", &[HTTP, HTTP])
        };
        change(&mut source);
        self.bench.sources = Arc::new([source].into_iter().collect());
    }

    fn admin(&self, node: &Node) -> Admin {
        node.handles().admin.clone()
    }

    /// Runs a replay job to its end, and returns it.
    async fn replay(&self, node: &Node, request: &Value) -> Value {
        let (job, _) = self.admin(node).start_job(request).await.unwrap();
        secs(10).await;
        self.admin(node).job(job["id"].as_str().unwrap()).unwrap()
    }

    /// The bodies that each sink has received.
    fn received(&self) -> [Vec<String>; 2] {
        let body = |it: &Delivery| String::from_utf8(it.envelope.body.to_vec()).unwrap();
        self.sinks.each_ref().map(|sink| sink.deliveries().iter().map(body).collect())
    }
}

/// Sends a hook with the dedupe key `1`.
fn send(node: &Node, body: &'static str) -> impl Future<Output = Outgoing> + use<> {
    send_with(node, "x-key", body)
}

fn send_with(
    node: &Node,
    header: &'static str,
    body: &'static str,
) -> impl Future<Output = Outgoing> + use<> {
    let addresses = node.addresses().clone();
    let head = RequestHead {
        method: "POST".to_owned(),
        path: "/webhooks/src".to_owned(),
        query: None,
        headers: vec![(header.into(), "1".into())],
        content_length: None,
        remote: None,
        peer: None,
    };
    async move {
        addresses
            .receiver()
            .receive(addresses.ingest.begin(&head).unwrap(), head, body.into())
            .await
    }
}

async fn status(node: &Node, body: &'static str) -> u16 {
    send(node, body).await.answer.status().unwrap()
}

/// Returns the body of a 201.
fn accepted(outgoing: &Outgoing) -> Value {
    let Answer::Send { status: 201, body, .. } = &outgoing.answer else { panic!("{outgoing:?}") };
    body.parse().unwrap()
}

/// Returns the number of hooks that were waiting for the archive.
async fn flush(node: &Node) -> u64 {
    let report = watch::Sender::default();
    node.addresses().archive.flush(&report).await.unwrap();
    report.borrow().hooks
}

#[tokio::test(start_paused = true)]
async fn only_selected_and_undecided_sinks_get_a_row() {
    let mut rig = Rig::new("archive", true);
    rig.bench.settings.roles.dispatch = false;
    let node = rig.bench.start().await;
    for body in [PUSH, RELEASE, OTHER, UNPARSED] {
        assert_eq!(status(&node, body).await, 201);
    }
    let rows = rig.bench.disk.durable_rows(Cf::Deliveries);
    let rows = rows.iter().filter_map(|(key, _)| DeliveryKey::decode(key));
    let rows: Vec<_> = rows.map(|row| (row.seq.0, row.sink)).collect();
    assert_eq!(rows, [(1, 0), (2, 1), (4, 0), (4, 1)]);
}

/// Returns the class of each dead letter's reason.
async fn dead_classes(rig: &Rig, node: &Node) -> Vec<Value> {
    secs(10).await;
    let dead = json!(rig.admin(node).dlq(&Selection::default(), None, 10).await.unwrap());
    dead["entries"].as_array().unwrap().iter().map(|it| it["reason_class"].clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn an_undecided_hook_is_a_dead_letter_until_a_filter_selects_it() {
    let mut rig = Rig::new("discard", true);
    let node = rig.bench.start().await;
    assert_eq!(status(&node, UNPARSED).await, 201);
    assert_eq!(dead_classes(&rig, &node).await, ["filter", "filter"]);
    rig.replay(&node, &json!({"kind": "dlq"})).await;
    assert_eq!(dead_classes(&rig, &node).await, ["filter", "filter"]);
    assert!(node.stop(Duration::from_secs(60)).await);

    let decisive = ["1", "2"].map(|key| json!({"header.x-key": key}));
    rig.set_source(["push", "release"], |source| source.answers = filtering(&decisive, "discard"));
    let node = rig.bench.start().await;
    rig.replay(&node, &json!({"kind": "dlq"})).await;
    assert_eq!(dead_classes(&rig, &node).await, ["filter"]);
    assert_eq!(rig.received(), [vec![UNPARSED], vec![]]);
}

#[tokio::test(start_paused = true)]
async fn an_undecided_hook_runs_neither_after_a_release_nor_as_a_copy_unless_it_is_named() {
    let mut rig = Rig::new("archive", true);
    let verify: VerifySpec = from_value(json!({"type": "github", "secret": "s"})).unwrap();
    rig.set_source(["push", "release"], |source| {
        source.verifier = verify.build().unwrap();
        source.on_verify_failure = OnVerifyFailure::Quarantine;
    });
    let node = rig.bench.start().await;
    assert_eq!(status(&node, UNPARSED).await, 202);
    rig.replay(&node, &json!({"kind": "quarantine", "source_id": "src", "force": true})).await;
    rig.replay(&node, &json!({"kind": "archive", "from": EPOCH_MS, "to": EPOCH_MS + 1_000})).await;
    assert_eq!(dead_classes(&rig, &node).await, ["filter"; 4]);

    let dead = rig.admin(&node).dlq(&Selection::default(), None, 1).await.unwrap();
    let id = HookId::parse(&dead.entries[0].id).unwrap();
    let fetched = node.addresses().archive.fetch(id, LocalSearch::Nearby).await.unwrap();
    let Fetched::Found(hook) = fetched else { panic!("{fetched:?}") };
    rig.admin(&node)
        .redeliver(
            &hook,
            RedeliveryOptions { sink: Some("http:1".to_owned()), ..RedeliveryOptions::default() },
        )
        .await
        .unwrap();
    secs(1).await;
    assert_eq!(rig.received(), [vec![], vec![UNPARSED]]);
}

#[tokio::test(start_paused = true)]
async fn an_undecided_hook_gets_503_in_direct_mode() {
    let rig = Rig::direct("discard", DirectConfig::default());
    let node = rig.bench.start().await;
    assert_eq!((status(&node, UNPARSED).await, status(&node, PUSH).await), (503, 201));
    assert_eq!(rig.received(), [vec![PUSH], vec![]]);
}

#[tokio::test(start_paused = true)]
async fn an_unmatched_hook_is_synced_acked_as_filtered_and_archived() {
    let rig = Rig::new("archive", true);
    let node = rig.bench.start().await;
    let outgoing = send(&node, OTHER).await;
    assert_eq!((&accepted(&outgoing)["filtered"], outgoing.durability), (&json!(true), "fsync"));
    assert_eq!(rig.bench.durable(), [(1, OTHER.to_owned())]);
    assert_eq!(flush(&node).await, 1);
    assert_eq!(accepted(&send(&node, PUSH).await).get("filtered"), None);
}

#[tokio::test(start_paused = true)]
async fn a_discarded_hook_is_not_stored_and_takes_no_dedupe_key() {
    for archives in [false, true] {
        let mut rig = Rig::new("discard", archives);
        let dedupe: DedupeSpec = from_value(json!({"header": "x-key"})).unwrap();
        rig.set_source(["push", "release"], |source| source.dedupe = dedupe.build().ok());
        let node = rig.bench.start().await;
        let outgoing = send(&node, OTHER).await;
        assert_eq!((&accepted(&outgoing)["filtered"], outgoing.durability), (&json!(true), "none"));
        assert_eq!(rig.bench.stored(), []);
        assert_eq!(accepted(&send(&node, PUSH).await).get("duplicate"), None);
        assert_eq!(accepted(&send(&node, PUSH).await)["duplicate"], true);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unmatched_hook_that_nothing_would_keep_gets_503() {
    for rig in [Rig::new("archive", false), Rig::direct("archive", DirectConfig::default())] {
        let node = rig.bench.start().await;
        assert_eq!((status(&node, OTHER).await, status(&node, PUSH).await), (503, 201));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_a_filter_does_not_fit_is_archived_or_refused_instead_of_discarded() {
    let body = r#"[{"type":"push"}]"#;
    let rig = Rig::new("discard", true);
    let node = rig.bench.start().await;
    assert_eq!((status(&node, body).await, status(&node, OTHER).await), (201, 201));
    assert_eq!(flush(&node).await, 1);
    let rig = Rig::direct("discard", DirectConfig::default());
    let node = rig.bench.start().await;
    assert_eq!((status(&node, body).await, status(&node, OTHER).await), (503, 201));
}

#[tokio::test(start_paused = true)]
async fn each_result_of_the_filters_has_its_event() {
    for (unmatched, is_discarded) in [("archive", false), ("discard", true)] {
        let rig = Rig::new(unmatched, true);
        let node = rig.bench.start().await;
        for body in [RELEASE, OTHER, UNPARSED] {
            send(&node, body).await;
        }
        let mut events = rig.bench.events.lines();
        events.retain(|line| line.starts_with("Filter("));
        let selected = |sink| format!(r#"Filter(Selected {{ source_id: "src", sink: "{sink}" }})"#);
        let unparsed = |sink| {
            format!(r#"Filter(Problem {{ source_id: "src", sink: "{sink}", is_mismatch: false }})"#)
        };
        let expected = [
            selected("http:1"),
            r#"Filter(Matched { source_id: "src" })"#.to_owned(),
            format!(r#"Filter(Unmatched {{ source_id: "src", is_discarded: {is_discarded} }})"#),
            selected("http:0"),
            selected("http:1"),
            r#"Filter(Undecided { source_id: "src" })"#.to_owned(),
            unparsed("http:0"),
            unparsed("http:1"),
        ];
        assert_eq!(events, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_delivery_has_the_event_type_of_its_hook() {
    for mut rig in [Rig::new("archive", true), Rig::direct("archive", DirectConfig::default())] {
        let of_any_body = filtering(&[json!({"header.x-key": "1"}), Value::Null], "archive");
        rig.set_source(["push", "release"], |source| source.answers = of_any_body);
        let node = rig.bench.start().await;
        for body in [PUSH, UNPARSED] {
            send(&node, body).await;
            secs(1).await;
        }
        let deliveries = rig.sinks[0].deliveries();
        let types: Vec<_> = deliveries.iter().map(Delivery::event_type).collect();
        assert_eq!(types, [Some("push"), None]);
    }
}

#[tokio::test(start_paused = true)]
async fn in_direct_mode_the_open_breaker_of_an_unselected_sink_blocks_nothing() {
    let rig = Rig::direct("discard", DirectConfig { breaker_failures: 1, ..Default::default() });
    rig.sinks[1].answer_otherwise(Outcome::Retry("connection refused".to_owned()));
    let node = rig.bench.start().await;
    for (body, expected) in [(RELEASE, 503), (RELEASE, 503), (PUSH, 201), (RELEASE, 503)] {
        assert_eq!(status(&node, body).await, expected);
    }
    assert_eq!(rig.received(), [[PUSH], [RELEASE]], "the breaker stays open");
}

#[tokio::test(start_paused = true)]
async fn in_direct_mode_the_concurrency_limit_of_an_unselected_sink_blocks_nothing() {
    let rig = Rig::direct("discard", DirectConfig { sink_concurrency: 1, ..Default::default() });
    rig.sinks[1].slow(Duration::from_secs(2));
    let node = rig.bench.start().await;
    let waiting = tokio::spawn(send(&node, RELEASE));
    secs(1).await;
    assert_eq!(status(&node, PUSH).await, 201);
    assert_eq!(status(&node, RELEASE).await, 503, "the push has released no slot of this sink");
    assert_eq!(waiting.await.unwrap().answer.status(), Some(201));
}

/// A sink that does not keep what it confirms.
struct NotDurable(Arc<SimSink>);

#[async_trait]
impl Sink for NotDurable {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "log"
    }

    fn is_durable(&self) -> bool {
        false
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        self.0.deliver(delivery).await
    }
}

#[tokio::test(start_paused = true)]
async fn in_direct_mode_a_hook_without_a_durable_sink_is_acked_only_if_its_source_discards() {
    for (unmatched, expected, deliveries) in [("archive", 503, 0), ("discard", 201, 1)] {
        let mut rig = Rig::direct(unmatched, DirectConfig::default());
        let sink = Arc::new(NotDurable(Arc::clone(&rig.sinks[1])));
        rig.set_source(["push", "release"], |source| source.sinks[1] = sink);
        let node = rig.bench.start().await;
        let outgoing = send(&node, RELEASE).await;
        assert_eq!(outgoing.answer.status(), Some(expected));
        assert_eq!(outgoing.durability == "none", expected == 201);
        assert_eq!(rig.received().map(|bodies| bodies.len()), [0, deliveries]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_archive_replay_delivers_what_a_wrong_filter_missed() {
    let mut rig = Rig::new("archive", true);
    let node = rig.bench.start().await;
    send(&node, OTHER).await;
    let request = json!({"kind": "archive", "from": EPOCH_MS, "to": EPOCH_MS + 1_000});
    flush(&node).await;
    secs(60).await;
    assert_eq!(rig.replay(&node, &request).await["skipped_by"], json!({"no_sink": 1}));
    assert!(node.stop(Duration::from_secs(60)).await);

    rig.set_source(["push", "other"], |_| {});
    rig.replay(&rig.bench.start().await, &request).await;
    assert_eq!(rig.received(), [vec![], vec![OTHER]]);
}

#[tokio::test(start_paused = true)]
async fn a_redelivery_uses_the_corrected_filter() {
    let mut rig = Rig::new("archive", true);
    let node = rig.bench.start().await;
    let id = HookId::parse(accepted(&send(&node, OTHER).await)["id"].as_str().unwrap()).unwrap();
    flush(&node).await;
    let fetched = node.addresses().archive.fetch(id, LocalSearch::Nearby).await.unwrap();
    let Fetched::Found(hook) = fetched else { panic!("{fetched:?}") };
    assert!(rig.admin(&node).redeliver(&hook, RedeliveryOptions::default()).await.is_err());
    assert!(node.stop(Duration::from_secs(60)).await);

    rig.set_source(["push", "other"], |_| {});
    let node = rig.bench.start().await;
    rig.admin(&node).redeliver(&hook, RedeliveryOptions::default()).await.unwrap();
    secs(1).await;
    assert_eq!(rig.received(), [vec![], vec![OTHER]]);
}

#[tokio::test(start_paused = true)]
async fn an_unmatched_hook_is_released_to_the_archive_or_stays_in_the_pen() {
    for (unmatched, archives, stays) in
        [("archive", true, false), ("archive", false, true), ("discard", true, true)]
    {
        let mut rig = Rig::new(unmatched, archives);
        let verify: VerifySpec = from_value(json!({"type": "github", "secret": "s"})).unwrap();
        rig.set_source(["push", "release"], |source| {
            source.verifier = verify.build().unwrap();
            source.on_verify_failure = OnVerifyFailure::Quarantine;
        });
        let node = rig.bench.start().await;
        assert_eq!((status(&node, OTHER).await, status(&node, PUSH).await), (202, 202));
        rig.replay(&node, &json!({"kind": "quarantine", "source_id": "src", "force": true})).await;
        assert_eq!(rig.received(), [vec![PUSH], vec![]]);
        assert_eq!(node.addresses().quarantine.size().unwrap().entries, u64::from(stays));
        if let Some(archive) = node.addresses().archive.archive() {
            flush(&node).await;
            let report = watch::Sender::default();
            archive.verify(None, &report).await.unwrap();
            assert_eq!(report.borrow().hooks, 1 + u64::from(!stays));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_source_without_sinks_acks_and_releases_hooks_only_into_an_archive() {
    let verify: VerifySpec = from_value(json!({"type": "github", "secret": "s"})).unwrap();
    let release = json!({"kind": "quarantine", "source_id": "src", "force": true});
    for (archives, expected) in [(true, (201, 0)), (false, (503, 1))] {
        let mut rig = Rig::new("archive", archives);
        rig.set_source(["push", "release"], |source| *source = Source::new("src", Vec::new()));
        let node = rig.bench.start().await;
        let acked = status(&node, PUSH).await;
        assert!(node.stop(Duration::from_secs(60)).await);

        rig.set_source(["push", "release"], |source| {
            *source = Source::new("src", Vec::new());
            source.verifier = verify.build().unwrap();
            source.on_verify_failure = OnVerifyFailure::Quarantine;
        });
        let node = rig.bench.start().await;
        assert_eq!(status(&node, OTHER).await, 202);
        rig.replay(&node, &release).await;
        assert_eq!((acked, node.addresses().quarantine.size().unwrap().entries), expected);
        if let Some(archive) = node.addresses().archive.archive() {
            flush(&node).await;
            let report = watch::Sender::default();
            archive.verify(None, &report).await.unwrap();
            assert_eq!(report.borrow().hooks, 2);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_only_a_log_sink_gets_takes_no_dedupe_key_and_stays_in_the_pen() {
    let mut rig = Rig::new("discard", false);
    let dedupe: DedupeSpec = from_value(json!({"header": "x-key"})).unwrap();
    let with_log = filtering(&[json!({"event_type": "push"}), Value::Null], "discard");
    rig.set_source(["push", "release"], |source| {
        (source.answers, source.dedupe) = (with_log.clone(), dedupe.build().ok());
    });
    let node = rig.bench.start().await;
    let outgoing = send(&node, OTHER).await;
    assert_eq!((&accepted(&outgoing)["filtered"], outgoing.durability), (&json!(true), "none"));
    assert_eq!(accepted(&send(&node, PUSH).await).get("duplicate"), None);

    let mut rig = Rig::new("discard", false);
    let verify: VerifySpec = from_value(json!({"type": "github", "secret": "s"})).unwrap();
    rig.set_source(["push", "release"], |source| {
        (source.answers, source.verifier) = (with_log, verify.build().unwrap());
        source.on_verify_failure = OnVerifyFailure::Quarantine;
    });
    let node = rig.bench.start().await;
    assert_eq!(status(&node, OTHER).await, 202);
    rig.replay(&node, &json!({"kind": "quarantine", "source_id": "src", "force": true})).await;
    assert_eq!(node.addresses().quarantine.size().unwrap().entries, 1);
}

async fn is_reported(rig: &Rig, node: &Node, kind: &str) -> bool {
    json!(attention(&rig.admin(node)).await).to_string().contains(kind)
}

#[tokio::test(start_paused = true)]
async fn once_a_path_has_fitted_another_shape_is_an_ordinary_non_match() {
    let direct = Rig::direct("discard", DirectConfig::default());
    for mut rig in [Rig::new("discard", true), Rig::new("discard", false), direct] {
        rig.bench.is_monitored = true;
        let node = rig.bench.start().await;
        send_with(&node, "x-ankusa-test", PUSH).await;
        assert_ne!(send(&node, OBJECT).await.durability, "none", "a test hook proves nothing");
        assert!(is_reported(&rig, &node, "sinks_misfiltered").await);
        millis(100).await;

        send(&node, OTHER).await;
        millis(100).await;
        let rows = rig.bench.disk.durable_rows(Cf::Default);
        assert!(
            rows.iter().any(|(_, it)| String::from_utf8_lossy(it).contains(r#""mismatched":{}"#))
        );
        assert_eq!(send(&node, OBJECT).await.durability, "none");
        assert!(!is_reported(&rig, &node, "sinks_misfiltered").await);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unverified_hook_does_not_show_that_a_path_fits() {
    let mut rig = Rig::direct("discard", DirectConfig::default());
    let verify: VerifySpec = from_value(json!({"type": "github", "secret": "s"})).unwrap();
    rig.set_source(["push", "release"], |source| {
        source.verifier = verify.build().unwrap();
        source.on_verify_failure = OnVerifyFailure::AcceptFlag;
    });
    let node = rig.bench.start().await;
    assert_eq!((status(&node, PUSH).await, status(&node, OBJECT).await), (201, 503));
}

#[tokio::test(start_paused = true)]
async fn a_released_hook_of_another_shape_is_no_loss_once_the_path_has_fitted() {
    let mut rig = Rig::new("archive", true);
    rig.bench.is_monitored = true;
    let node = rig.bench.start().await;
    send(&node, PUSH).await;
    assert!(node.stop(Duration::from_secs(60)).await);

    let verify: VerifySpec = from_value(json!({"type": "github", "secret": "s"})).unwrap();
    rig.set_source(["push", "release"], |source| {
        source.verifier = verify.build().unwrap();
        source.on_verify_failure = OnVerifyFailure::Quarantine;
    });
    let node = rig.bench.start().await;
    assert_eq!(status(&node, OBJECT).await, 202);
    rig.replay(&node, &json!({"kind": "quarantine", "source_id": "src", "force": true})).await;
    assert_eq!(node.addresses().quarantine.size().unwrap().entries, 0);
    assert!(!is_reported(&rig, &node, "misfiltered").await);
}

#[tokio::test(start_paused = true)]
async fn a_sink_is_misfiltered_until_each_mismatched_path_has_fitted() {
    let mut rig = Rig::new("archive", true);
    rig.bench.is_monitored = true;
    rig.set_source(["push", "release"], |source| {
        let filter = json!({"any": [{"json.l": "x"}, {"json.c": "x"}, {"json.rare": "x"}]});
        source.answers = filtering(&[filter, json!({"event_type": "push"})], "archive");
        source.dedupe = None;
    });
    let node = rig.bench.start().await;
    send(&node, r#"{"l":["x"]}"#).await;
    send(&node, r#"{"c":{"id":"x"}}"#).await;
    assert!(node.stop(Duration::from_secs(60)).await);
    let node = rig.bench.start().await;
    send(&node, r#"{"c":"x"}"#).await;
    assert!(is_reported(&rig, &node, "write json.l[*]").await);
    send(&node, r#"{"l":"x"}"#).await;
    assert!(!is_reported(&rig, &node, "sinks_misfiltered").await);
    assert!(is_reported(&rig, &node, "are other events").await);
    assert!(node.stop(Duration::from_secs(60)).await);

    rig.bench.sources = Arc::new(std::iter::empty::<Source>().collect());
    let _node = rig.bench.start().await;
    secs(120).await;
    assert!(rig.bench.disk.rows(Cf::Default).iter().all(|(key, _)| !key.ends_with(b"v1:src")));
}
