//! Recovery from the intake log, on a simulated disk and log.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::dispatch::ReplayStep;
use ankusa_actors::intake::recovery::{
    RecoveryError, RecoveryRequest, RecoverySummary, ReplayFrom, topic_problems,
};
use ankusa_actors::intake::{IntakeSettings, IntakeSetup};
use ankusa_actors::model::audit::{AuditRow, Caller};
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::delivery::{DeliveryRow, RowState};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::intake::{IntakeMeta, LogRecord, Producer};
use ankusa_actors::model::keys::{
    DeliveryKey, META_INCARNATION, META_INCARNATION_PENDING, erased_key, u64_value,
};
use ankusa_actors::model::ops::UNROUTED_SINK;
use ankusa_actors::model::selected::{Selected, SelectedSinks};
use ankusa_actors::model::sink_binding::RowSink;
use ankusa_actors::model::value_version::ValueVersion;
use ankusa_actors::node::{NodeOptions, Ports, recover};
use ankusa_actors::ports::sim::{
    Fault, LogFault, SimBlob, SimCpu, SimEngine, SimLog, SimOp, SimSink,
};
use ankusa_actors::ports::{Engine, IntakeLog, Lane, Pair};
use ankusa_actors::queue::{CommitAnswer, NewHook};
use ankusa_actors::sources::Source;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::common::{Bench, HTTP, filtering, millis, open_source, secs};

const NODE: &str = "node-a";

type Recovered = Result<RecoverySummary, RecoveryError>;

/// A store and its log. A node that `bench` starts is in disk mode, so only recovery uses the log.
struct Rig {
    bench: Bench,
    log: Arc<SimLog>,
    settings: IntakeSettings,
}

impl Rig {
    fn new() -> Self {
        let mut bench = Bench::default();
        let rule =
            serde_json::from_value::<DedupeSpec>(json!({"header": "x-id", "ttl_seconds": 60}))
                .unwrap()
                .build();
        let source =
            Source { dedupe: Some(rule.unwrap()), ..open_source("src", "default", &[HTTP]) };
        bench.sources = Arc::new([source].into_iter().collect());
        Self { bench, log: Arc::default(), settings: IntakeSettings::new(NODE) }
    }

    async fn run(&self, request: &RecoveryRequest, stop: impl Future<Output = ()>) -> Recovered {
        let Self { bench, log, settings } = self;
        let ports = Ports {
            engine: Arc::new(SimEngine::on(&bench.disk)),
            clock: bench.clock.clone(),
            cpu: Arc::new(SimCpu::busy_percent(0)),
            entropy: bench.entropy.clone(),
            events: bench.events.clone(),
        };
        let intake = Some(IntakeSetup { log: log.clone(), settings: settings.clone() });
        let node = (ports, bench.settings.clone(), NodeOptions { intake, ..bench.options.clone() });
        recover(node, Arc::clone(&bench.sources), request, &watch::Sender::default(), stop).await
    }

    async fn boot(&self) -> Recovered {
        self.run(&RecoveryRequest::at_boot(), pending()).await
    }

    /// Runs `ankusa recover`, and returns the counts of the summary that are not zero.
    async fn recover(&self, request: RecoveryRequest) -> String {
        counts(self.run(&request, pending()).await)
    }

    fn envelope(&self, body: &str) -> Envelope {
        self.bench.hook("acme", body).envelope
    }

    /// Appends a hook to the log, as the lost node did.
    fn logged(&self, seq: u64, body: &str) -> LogRecord {
        self.append(seq, &self.envelope(body))
    }

    fn append(&self, seq: u64, envelope: &Envelope) -> LogRecord {
        let value = envelope.encode(ValueVersion::V0).into();
        let record = Producer::new(NODE, "0").record(Seq(seq), value).unwrap();
        self.log.append(0, record.clone());
        record
    }

    /// Commits hooks to the store alone.
    async fn commit(&self, hooks: impl IntoIterator<Item = NewHook>) -> Vec<CommitAnswer> {
        let (node, mut answers) = (self.bench.start().await, Vec::new());
        for hook in hooks {
            answers.push(self.bench.send(&node, hook).await);
        }
        if self.bench.settings.roles.storage {
            node.addresses().archive.flush(&watch::Sender::default()).await.unwrap();
        }
        assert!(node.stop(Duration::from_secs(60)).await);
        answers
    }

    async fn put(&self, key: &[u8], value: &[u8]) {
        let (engine, mut batch) = (SimEngine::on(&self.bench.disk), Batch::default());
        batch.put(Cf::Default, key, value);
        let kv = engine.open().await.unwrap();
        kv.apply(batch, Lane::Background).await.unwrap();
        kv.sync().await.unwrap();
        engine.close(kv).await;
    }

    /// Leaves the store as a restore does.
    async fn mark_restored(&self) {
        self.put(META_INCARNATION_PENDING, b"second").await;
    }

    fn row(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.bench
            .disk
            .durable_rows(Cf::Default)
            .into_iter()
            .find(|row| row.0 == key)
            .map(|row| row.1)
    }

    /// The offset and the watermark.
    fn marks(&self) -> (Option<u64>, u64) {
        let values = IntakeMeta::KEYS.map(|key| self.row(key));
        let marks = IntakeMeta::decode(values.each_ref().map(Option::as_deref)).unwrap().marks;
        (marks.offset, marks.watermark.0)
    }

    fn everything(&self) -> (Vec<Vec<Pair>>, usize) {
        (Cf::ALL.map(|cf| self.bench.disk.rows(cf)).into(), self.log.records(0).len())
    }

    /// Gives the source a sink for pushes and one for `event_type`. Returns the latter.
    fn filter(&mut self, event_type: &str, unmatched: &str) -> Arc<SimSink> {
        self.filter_after(json!({"event_type": "push"}), event_type, unmatched)
    }

    fn filter_after(&mut self, other: Value, event_type: &str, unmatched: &str) -> Arc<SimSink> {
        let [first, second] = [(); 2].map(|()| Arc::new(SimSink::new(HTTP, "http")));
        let filters = [other, json!({"event_type": event_type})];
        let source = Source {
            answers: filtering(&filters, unmatched),
            sinks: vec![first, second.clone()],
            ..open_source("src", "default", &[HTTP, HTTP])
        };
        self.bench.sources = Arc::new([source].into_iter().collect());
        second
    }

    fn add_archive(&mut self) {
        let config = ArchiveConfig { node: NODE.to_owned(), ..ArchiveConfig::default() };
        self.bench.settings.roles.storage = true;
        self.bench.options.archive = Some(ArchiveSetup { blob: SimBlob::empty(), config });
    }

    /// The seq, sink and state of each delivery row.
    fn deliveries(&self) -> Vec<(u64, u16, RowState)> {
        let row = |(key, row): &Pair| {
            let key = DeliveryKey::decode(key)?;
            Some((key.seq.0, key.sink, DeliveryRow::decode(row).ok()?.state))
        };
        self.bench.disk.rows(Cf::Deliveries).iter().filter_map(row).collect()
    }

    /// Each durable hook as `seq:body`.
    fn hooks(&self) -> Vec<String> {
        self.bench.durable().iter().map(|(seq, body)| format!("{seq}:{body}")).collect()
    }
}

fn counts(recovered: Recovered) -> String {
    let line = recovered.unwrap().to_string();
    line.split(' ').filter(|count| !count.ends_with("=0")).collect::<Vec<_>>().join(" ")
}

fn from_earliest() -> RecoveryRequest {
    RecoveryRequest { from: ReplayFrom::Earliest, ..RecoveryRequest::default() }
}

fn allow_gap() -> RecoveryRequest {
    let operator = Caller { actor: "uid:7".to_owned(), ..Caller::system() };
    RecoveryRequest { allow_gap: Some(operator), ..RecoveryRequest::default() }
}

#[tokio::test(start_paused = true)]
async fn repeated_and_reordered_records_are_applied_once_and_a_second_run_changes_nothing() {
    let rig = Rig::new();
    let (second, first) = (rig.logged(2, "b"), rig.logged(1, "a"));
    rig.log.append(0, second);
    rig.log.append(0, LogRecord { key: "node-b".into(), ..first.clone() });
    rig.log.append(0, LogRecord { headers: Vec::new(), ..first.clone() });
    rig.log.append(0, LogRecord { value: "not an envelope".into(), ..first });
    rig.logged(5, "e");

    let expected = "records=6 applied=3 present=1 skipped=2";
    assert_eq!(
        rig.recover(RecoveryRequest { dry_run: true, ..RecoveryRequest::default() }).await,
        expected
    );
    assert_eq!(
        (rig.hooks().len(), rig.row(b"m:intake_node")),
        (0, None),
        "a dry run writes nothing"
    );
    assert_eq!(counts(rig.boot().await), expected);
    assert_eq!(
        (rig.hooks(), rig.marks()),
        (vec!["1:a".into(), "2:b".into(), "5:e".into()], (Some(6), 5))
    );
    assert_eq!(rig.bench.rows(Cf::Deliveries), 3);

    let before = rig.everything();
    assert_eq!(counts(rig.boot().await), "");
    assert_eq!(rig.recover(from_earliest()).await, "records=6 present=4 skipped=2");
    assert_eq!(rig.everything(), before);
    assert_eq!(
        rig.commit([rig.bench.hook("acme", "new")]).await,
        [CommitAnswer::Committed(Seq(6))]
    );
}

#[tokio::test(start_paused = true)]
async fn a_seq_collision_keeps_both_hooks_and_is_resolved_only_once() {
    let rig = Rig::new();
    rig.commit([rig.bench.hook("acme", "local")]).await;
    let colliding = rig.logged(1, "logged");
    rig.logged(2, "next");
    rig.log.append(0, colliding);
    assert_eq!(counts(rig.boot().await), "records=3 applied=1 present=1 collided=1 republished=1");
    assert_eq!(rig.hooks(), ["1:local", "2:next", "3:logged"]);

    let before = rig.everything();
    assert_eq!(rig.recover(from_earliest()).await, "records=4 present=4");
    assert_eq!(rig.everything(), before);
}

#[tokio::test(start_paused = true)]
async fn stored_hooks_that_the_log_lacks_are_republished_despite_failed_publishes() {
    let rig = Rig::new();
    rig.boot().await.unwrap();
    let hooks = ["a", "b", "c"].map(|body| rig.bench.hook("acme", body));
    rig.append(2, &hooks[1].envelope);
    rig.commit(hooks).await;
    [LogFault::Hang, LogFault::Partial].into_iter().for_each(|fault| rig.log.fail_once(fault));
    assert_eq!(rig.recover(RecoveryRequest::default()).await, "records=1 present=1 republished=2");
    let seqs: Vec<_> =
        rig.log.records(0).iter().map(|(_, record)| record.decode().unwrap().seq.0).collect();
    assert_eq!((seqs, rig.marks()), (vec![2, 1, 1, 3], (Some(3), 3)));

    rig.commit([rig.bench.hook("acme", "d")]).await;
    rig.log.fail_until_healed(LogFault::Hang);
    let recovered = rig.run(&RecoveryRequest::default(), pending()).await;
    assert!(matches!(recovered, Err(RecoveryError::Log(_))), "a recovery does not hang");
    assert_eq!(counts(rig.boot().await), "", "a boot leaves the hook to the running node");
    assert_eq!(rig.marks(), (Some(3), 3));
}

#[tokio::test(start_paused = true)]
async fn a_truncated_log_refuses_every_boot_of_a_restored_store_until_the_gap_is_accepted() {
    let rig = Rig::new();
    // The backup was taken while the log was still empty, so it has no offset.
    rig.boot().await.unwrap();
    rig.mark_restored().await;
    (1..=3).for_each(|seq| drop(rig.logged(seq, "hook")));
    rig.log.truncate(0, 2);
    for _ in 0..2 {
        assert!(matches!(
            rig.boot().await,
            Err(RecoveryError::Truncated { wanted: 0, earliest: 2 })
        ));
    }
    assert!(rig.row(META_INCARNATION).is_some());

    let before = rig.everything();
    assert_eq!(
        rig.recover(RecoveryRequest { dry_run: true, ..allow_gap() }).await,
        "records=1 applied=1"
    );
    assert_eq!(rig.everything(), before);
    assert_eq!(rig.run(&allow_gap(), pending()).await.unwrap().lost_positions, 2);
    assert_eq!(rig.recover(allow_gap()).await, "");
    let rows = rig.bench.disk.durable_rows(Cf::Audit);
    let rows = rows.iter().filter_map(|(_, value)| AuditRow::decode(value).ok());
    let gaps: Vec<_> = rows
        .filter(|row| row.action == "intake.recover.allow_gap")
        .map(|row| json!([row.actor, row.detail]))
        .collect();
    assert_eq!(
        gaps,
        [json!(["uid:7", {"wanted": 0, "earliest": 2, "lost_positions": 2, "node": NODE}])]
    );
    assert_eq!(rig.hooks(), ["3:hook"]);

    // An ordinary restart reports the gap and continues.
    (0..2).for_each(|_| _ = rig.log.append(0, LogRecord::default()));
    rig.log.truncate(0, 5);
    assert_eq!((counts(rig.boot().await), rig.marks()), (String::new(), (Some(4), 3)));
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_was_created_again_is_detected_and_refilled() {
    let rig = Rig::new();
    (1..=2).for_each(|seq| drop(rig.logged(seq, "hook")));
    rig.boot().await.unwrap();
    rig.log.recreate();
    rig.mark_restored().await;
    assert!(matches!(rig.boot().await, Err(RecoveryError::Recreated { wanted: 2, end: 0 })));
    assert_eq!(rig.recover(allow_gap()).await, "republished=2");
    assert_eq!(rig.log.records(0)[0].1.headers[5].1, "second", "the new incarnation");
}

#[tokio::test(start_paused = true)]
async fn a_recovery_that_is_killed_at_any_write_ends_with_the_same_store() {
    let faults = [
        Fault::refuse(SimOp::Apply, FailureClass::IoError),
        Fault::refuse(SimOp::Sync, FailureClass::IoError),
        Fault::sync_landed(FailureClass::IoError),
    ];
    let mut kills = 0;
    for (fault, calls) in
        faults.into_iter().flat_map(|fault| (0..9).map(move |calls| (fault, calls)))
    {
        let rig = Rig::new();
        rig.boot().await.unwrap();
        rig.commit([rig.bench.hook("acme", "local")]).await;
        rig.mark_restored().await;
        // Three chunks, mostly of other nodes' records. The record that collides is repeated in the last.
        let colliding = rig.logged(1, "1");
        for seq in 2..=11 {
            rig.logged(seq, &seq.to_string());
            (0..100).for_each(|_| _ = rig.log.append(0, LogRecord::default()));
        }
        rig.logged(12, "12");
        rig.log.append(0, colliding);

        rig.bench.disk.fail(fault.after(calls).until_healed());
        kills += usize::from(rig.run(&RecoveryRequest::default(), pending()).await.is_err());
        rig.bench.disk.cut_power();
        rig.bench.disk.heal();
        rig.boot().await.unwrap();
        let mut bodies: Vec<_> = rig.bench.durable().into_iter().map(|(_, body)| body).collect();
        let mut expected: Vec<_> =
            (1..=12).map(|seq| seq.to_string()).chain(["local".into()]).collect();
        bodies.sort();
        expected.sort();
        assert_eq!(bodies, expected, "{fault:?} after {calls}");
        assert_eq!(rig.row(b"m:intake_recovering"), None);
    }
    assert!((18..27).contains(&kills), "every write fails once, and some runs complete: {kills}");
}

#[tokio::test(start_paused = true)]
async fn a_boot_waits_for_a_suitable_topic_and_keeps_its_node_id_and_partition() {
    let mut rig = Rig::new();
    rig.log.change_topic(|topic| {
        (topic.partitions, topic.replicas, topic.min_insync_replicas) = (4, 2, 1);
        (topic.unclean_leader_election, topic.is_compacted) = (true, true);
        (topic.retention_ms, topic.max_message_bytes) = (Some(599_999), 9_999_999);
    });
    assert_eq!(topic_problems(&rig.log.topic().await.unwrap(), &rig.settings).len(), 6);
    let offline = rig.run(&RecoveryRequest::default(), pending()).await.unwrap_err().to_string();
    assert!(offline.starts_with("intake_unverified: the replication factor is 2"), "{offline}");
    assert!(matches!(
        rig.run(&RecoveryRequest::at_boot(), secs(600)).await,
        Err(RecoveryError::Stopped)
    ));

    let repair = async {
        secs(600).await;
        rig.log.change_topic(|topic| {
            (topic.replicas, topic.min_insync_replicas) = (3, 2);
            (topic.unclean_leader_election, topic.is_compacted) = (false, false);
            (topic.retention_ms, topic.max_message_bytes) = (Some(600_000), 10_000_000);
        });
    };
    tokio::join!(rig.boot(), repair).0.unwrap();
    rig.log.change_topic(|topic| (topic.partitions, topic.replicas) = (5, 1));
    rig.settings.verify_topic = false;
    rig.boot().await.unwrap();
    // erlang:phash2(<<"node-a">>) is 76368395.
    assert_eq!(rig.row(b"m:intake_partition"), Some(vec![0, 0, 0, 3]));

    rig.settings.node_id = "node-b".to_owned();
    assert!(matches!(rig.boot().await, Err(RecoveryError::NodeMismatch(_))));
}

#[tokio::test(start_paused = true)]
async fn without_recover_on_boot_a_restored_store_waits_for_the_command() {
    let mut rig = Rig::new();
    rig.settings.recover_on_boot = false;
    rig.boot().await.unwrap();
    rig.mark_restored().await;
    rig.logged(1, "a");
    assert!(matches!(rig.boot().await, Err(RecoveryError::NotReplayed(1))));
    assert_eq!(rig.recover(RecoveryRequest::default()).await, "records=1 applied=1");
    rig.logged(2, "b");
    assert_eq!(counts(rig.boot().await), "records=1 applied=1", "an ordinary restart");
}

#[tokio::test(start_paused = true)]
async fn replayed_hooks_keep_their_dedupe_keys_and_erased_hooks_stay_erased() {
    let rig = Rig::new();
    let keyed = |key: &'static str| Envelope { dedupe_key: Some(key.into()), ..rig.envelope(key) };
    let expired = keyed("expired");
    secs(61).await;
    let live = keyed("live");
    rig.append(1, &expired);
    rig.append(2, &live);
    rig.append(3, &rig.bench.hook("gone", "erased").envelope);
    rig.commit([]).await;
    rig.put(&erased_key("gone"), &u64_value(live.received_at_ms)).await;
    assert_eq!(counts(rig.boot().await), "records=3 applied=2 skipped=1");

    let retry = |key| NewHook {
        envelope: keyed(key),
        key_ttl_ms: Some(60_000),
        ..rig.bench.hook("acme", "")
    };
    let answers = rig.commit([retry("live"), retry("expired")]).await;
    assert_eq!(answers, [CommitAnswer::Duplicate(live.id), CommitAnswer::Committed(Seq(3))]);
}

#[tokio::test(start_paused = true)]
async fn a_hook_without_a_source_is_kept_with_one_row() {
    let rig = Rig::new();
    rig.append(1, &Envelope { source_id: "acme.new".to_owned(), ..rig.envelope("a") });
    assert_eq!(counts(rig.boot().await), "records=1 unroutable=1");
    let rows = rig.bench.disk.durable_rows(Cf::Deliveries);
    let states: Vec<_> =
        rows.iter().filter_map(|(_, row)| Some(DeliveryRow::decode(row).ok()?.state)).collect();
    assert_eq!((rig.hooks(), states), (vec!["1:a".to_owned()], vec![RowState::Pending]));
}

#[tokio::test(start_paused = true)]
async fn archived_hooks_are_delivered_again_but_not_archived_again() {
    let mut rig = Rig::new();
    rig.add_archive();
    let archived = NewHook { sinks: Arc::from([]), ..rig.bench.hook("acme", "archived") };
    rig.append(1, &archived.envelope);
    millis(1).await;
    let between = rig.envelope("between");
    millis(1).await;
    rig.commit([archived, NewHook { sinks: Arc::from([]), ..rig.bench.hook("acme", "other") }])
        .await;
    // Another store gave the second seq to a hook whose id lies between those in the segment.
    rig.append(2, &between);
    rig.append(3, &Envelope { source_id: "unknown".to_owned(), ..rig.envelope("unroutable") });

    assert_eq!(counts(rig.boot().await), "records=3 applied=2 unroutable=1");
    assert_eq!(rig.hooks(), ["1:archived", "2:between", "3:unroutable"]);
    assert_eq!(rig.bench.rows(Cf::Deliveries), 3);
    let node = rig.bench.start().await;
    let report = watch::Sender::default();
    node.addresses().archive.flush(&report).await.unwrap();
    assert_eq!(report.borrow().hooks, 2);
}

#[tokio::test(start_paused = true)]
async fn a_recovered_hook_gets_rows_for_its_selected_sinks_or_only_an_archive_obligation() {
    let mut rig = Rig::new();
    rig.add_archive();
    rig.filter("release", "archive");
    rig.logged(1, r#"{"type":"release"}"#);
    rig.logged(2, r#"{"type":"other"}"#);
    assert_eq!(counts(rig.boot().await), "records=2 applied=2");
    assert_eq!(rig.deliveries(), [(1, 1, RowState::Pending)]);
    let (node, report) = (rig.bench.start().await, watch::Sender::default());
    node.addresses().archive.flush(&report).await.unwrap();
    assert_eq!(report.borrow().hooks, 2);
}

#[tokio::test(start_paused = true)]
async fn a_hook_keeps_its_recorded_sinks_and_one_without_a_record_is_counted() {
    let mut rig = Rig::new();
    rig.bench.settings.roles.dispatch = true;
    let sink = rig.filter("release", "discard");
    let present = RowSink { index: 1, module: Some(HTTP), name: None, digest: None };
    let selected = SelectedSinks::new(
        &[RowSink { index: 0, name: Some("gone"), ..present }, present]
            .map(|sink| Selected { sink, address: None }),
    );
    let value = rig.envelope(r#"{"type":"push"}"#).encode_with(
        ValueVersion::V0,
        &selected,
        &["unfit".to_owned()],
    );
    rig.log.append(0, Producer::new(NODE, "0").record(Seq(1), value.into()).unwrap());
    rig.logged(2, r#"{"type":"push"}"#);
    rig.boot().await.unwrap();
    let facts: Value = serde_json::from_slice(&rig.row(b"m:restore_log").unwrap()).unwrap();
    assert_eq!(facts["unsure_deliveries"], 1);
    let key = format!("m:lost:{}\0hooks_misfiltered\0unfit", rig.envelope("").source_id);
    let loss: Value = serde_json::from_slice(&rig.row(key.as_bytes()).unwrap()).unwrap();
    assert_eq!(loss["hooks"], 1);
    let _node = rig.bench.start().await;
    secs(5).await;
    assert_eq!((sink.deliveries().len(), rig.deliveries()), (1, vec![(1, 2, RowState::Dead)]));
}

#[tokio::test(start_paused = true)]
async fn an_unmatched_hook_that_is_already_archived_is_not_stored_again() {
    let mut rig = Rig::new();
    rig.add_archive();
    rig.filter("release", "archive");
    let hook = NewHook { sinks: Arc::from([]), ..rig.bench.hook("acme", r#"{"type":"other"}"#) };
    rig.append(1, &hook.envelope);
    rig.commit([hook]).await;
    assert_eq!(counts(rig.boot().await), "records=1 applied=1");
    assert_eq!((rig.hooks(), rig.deliveries()), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn an_unmatched_hook_that_no_archive_keeps_is_a_dead_letter_until_a_filter_selects_it() {
    for (unmatched, archives) in [("archive", false), ("discard", false), ("discard", true)] {
        let mut rig = Rig::new();
        rig.bench.settings.roles.dispatch = true;
        if archives {
            rig.add_archive();
        }
        // A `log` sink gets every hook, but keeps none.
        rig.filter_after(Value::Null, "release", unmatched);
        rig.logged(1, r#"{"type":"other"}"#);
        assert_eq!(counts(rig.boot().await), "records=1 unroutable=1");
        let node = rig.bench.start().await;
        secs(5).await;
        assert!(node.stop(Duration::from_secs(60)).await);
        assert_eq!(rig.deliveries(), [(1, UNROUTED_SINK, RowState::Dead)], "{unmatched}");

        let sink = rig.filter("other", unmatched);
        let node = rig.bench.start().await;
        let admin = node.handles().admin.clone();
        admin.replay(ReplayStep::default()).await.unwrap();
        secs(5).await;
        assert_eq!((sink.deliveries().len(), rig.bench.rows(Cf::Deliveries)), (1, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_of_a_source_without_sinks_is_a_dead_letter_if_no_archive_keeps_it() {
    let mut rig = Rig::new();
    rig.bench.settings.roles.dispatch = true;
    rig.bench.sources = Arc::new([Source::new("src", Vec::new())].into_iter().collect());
    rig.logged(1, "{}");
    assert_eq!(counts(rig.boot().await), "records=1 unroutable=1");
    let node = rig.bench.start().await;
    secs(5).await;
    assert!(node.stop(Duration::from_secs(60)).await);
    assert_eq!(rig.deliveries(), [(1, UNROUTED_SINK, RowState::Dead)]);
}

#[tokio::test(start_paused = true)]
async fn the_records_of_earlier_releases_are_recovered() {
    for release in ["be13d78f", "678bb6fb"] {
        assert_recovered(&format!(
            "{}/../tests/fixtures/intake-{release}.json",
            env!("CARGO_MANIFEST_DIR")
        ))
        .await;
    }
}

async fn assert_recovered(path: &str) {
    let records: Vec<Value> = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let (rig, mut expected) = (Rig::new(), Vec::new());
    for (seq, record) in (1..).zip(records) {
        let text = |field: &str| record[field].as_str().unwrap().to_owned();
        let headers: Vec<(String, String)> =
            serde_json::from_value(record["headers"].clone()).unwrap();
        let headers =
            headers.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let value = hex::decode(text("value")).unwrap().into();
        rig.log.append(0, LogRecord { key: text("key").into(), headers, value });
        expected.push(format!("{seq}:{}", text("body")));
    }
    assert_eq!(counts(rig.boot().await), "records=3 applied=3");
    assert_eq!(rig.hooks(), expected);
}
