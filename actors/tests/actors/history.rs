//! History: what it records, what it finds and when it forgets. On virtual time.

mod large_resends;
mod resends;
mod search_jobs;
mod traffic;
mod two_sinks;

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::{Admin, RedeliveryOptions};
use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup, Fetched, LocalSearch};
use ankusa_actors::dispatch::ReplayStep;
use ankusa_actors::edge::{Answer, RequestHead};
use ankusa_actors::history::{HistoryConfig, HistoryQuery, Outcome as Ended};
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::bulk::Purgeable;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::history::{End, Ending, FAMILY, HistoryKey};
use ankusa_actors::model::ids::{HookId, Seq};
use ankusa_actors::model::keys::DeliveryKey;
use ankusa_actors::node::{Node, Roles};
use ankusa_actors::ports::sim::{Fault, SimBlob, SimOp, SimSink};
use ankusa_actors::ports::{Lane, Outcome, Sink};
use ankusa_actors::sources::Source;
use serde_json::{Value, from_value, json, to_value};
use tokio::sync::watch;

use crate::common::jobs::JsonJobs;
use crate::common::{Bench, HTTP, filtering, millis, of_tenant, open_source, secs};

const DAY_MS: i64 = 86_400_000;

/// A node with history and an archive. The source `src` of tenant `acme` has a sink for pushes, and `other` one for all.
struct Rig {
    bench: Bench,
    sink: Arc<SimSink>,
}

impl Rig {
    fn new() -> Self {
        let (mut bench, sink) = (Bench::default(), Arc::new(SimSink::new(HTTP, "http")));
        bench.settings.roles = Roles { edge: true, dispatch: true, storage: true };
        bench.options.history = Some(HistoryConfig::default());
        bench.options.archive =
            Some(ArchiveSetup { blob: SimBlob::empty(), config: ArchiveConfig::default() });
        let dedupe: DedupeSpec = from_value(json!({"header": "x-key", "ttl_seconds": 60})).unwrap();
        let source = Source {
            answers: filtering(&[json!({"event_type": "push"})], "archive"),
            sinks: vec![sink.clone()],
            dedupe: dedupe.build().ok(),
            ..open_source("src", "acme", &[HTTP])
        };
        let other = Source { sinks: vec![sink.clone()], ..open_source("other", "beta", &[HTTP]) };
        bench.sources = Arc::new([source, other].into_iter().collect());
        Self { bench, sink }
    }

    async fn start(&self) -> (Node, Admin) {
        let node = self.bench.start().await;
        let admin = node.handles().admin.clone();
        (node, admin)
    }

    fn rows(&self) -> usize {
        let rows = self.bench.disk.rows(FAMILY);
        rows.iter().filter(|(key, _)| HistoryKey::all().contains(key)).count()
    }
}

/// Returns the hook's id, or `None` after a 503.
async fn send(node: &Node, source: &str, event_type: &str, key: &str) -> Option<HookId> {
    millis(1).await;
    let head = RequestHead {
        method: "POST".to_owned(),
        path: format!("/webhooks/{source}"),
        query: None,
        headers: vec![("x-key".into(), key.to_owned().into())],
        content_length: None,
        remote: None,
        peer: None,
    };
    let (addresses, body) = (node.addresses(), json!({"type": event_type}).to_string());
    let outgoing = addresses
        .receiver()
        .receive(addresses.ingest.begin(&head).unwrap(), head, body.into())
        .await;
    let Answer::Send { body, .. } = outgoing.answer else { panic!("no response") };
    HookId::parse(body.parse::<Value>().unwrap()["id"].as_str()?)
}

async fn push(node: &Node, key: &str) -> HookId {
    let id = send(node, "src", "push", key).await.unwrap();
    millis(50).await;
    id
}

async fn entry(admin: &Admin, id: HookId) -> Value {
    to_value(admin.history_of(id).await.unwrap()).unwrap()
}

/// Follows the cursors, with pages of one hook.
async fn search(admin: &Admin, change: impl FnOnce(&mut HistoryQuery)) -> Vec<HookId> {
    let (mut query, mut cursor, mut found) = (HistoryQuery::default(), None, Vec::new());
    change(&mut query);
    loop {
        let page = admin.history(query.clone(), cursor, 1).await.unwrap();
        found.extend(page.hooks.iter().map(|hook| hook.id));
        cursor = page.next_cursor;
        if cursor.is_none() {
            return found;
        }
    }
}

/// Whether each hook lies in a gap of history.
async fn in_gap<const N: usize>(admin: &Admin, ids: [HookId; N]) -> [bool; N] {
    let gaps = admin.history(HistoryQuery::default(), None, 1).await.unwrap().missing;
    ids.map(|id| gaps.iter().any(|gap| (gap.from..=gap.to).contains(&id.at_ms())))
}

#[tokio::test(start_paused = true)]
async fn each_way_in_which_a_delivery_ends_has_its_outcome() {
    let mut rig = Rig::new();
    rig.bench.options.dlq.max_rows = Some(1);
    let (node, admin) = rig.start().await;
    let delivered = push(&node, "1").await;
    let filtered = send(&node, "src", "ping", "2").await.unwrap();
    rig.sink.answer_otherwise(Outcome::Permanent("no".to_owned()));
    let (evicted, dead) = (push(&node, "3").await, push(&node, "4").await);
    node.addresses().archive.flush(&watch::Sender::default()).await.unwrap();
    secs(300).await;
    rig.sink.answer_otherwise(Outcome::RetryAfter { ms: 60_000, reason: "later".to_owned() });
    let purged = push(&node, "5").await;
    assert_eq!(entry(&admin, purged).await["outcome"], "retrying");
    admin.purge(of_tenant("acme", [Purgeable::Pending]), None, false).await.unwrap();
    for (id, outcome) in [
        (delivered, Ended::Delivered),
        (filtered, Ended::Filtered),
        (evicted, Ended::Evicted),
        (dead, Ended::Dead),
        (purged, Ended::Purged),
    ] {
        assert_eq!(search(&admin, |it| it.outcome = Some(outcome)).await, [id], "{outcome:?}");
    }
    assert_eq!(entry(&admin, evicted).await["deliveries"][0]["last_error"], "no");
}

#[tokio::test(start_paused = true)]
async fn a_delivery_keeps_its_first_and_last_attempts_and_those_of_a_replay() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    rig.sink.answer(vec![Outcome::Retry("busy".to_owned()); 11]);
    rig.sink.answer([Outcome::Permanent("no".to_owned())]);
    let id = push(&node, "1").await;
    while entry(&admin, id).await["outcome"] != "dead" {
        secs(60).await;
    }
    admin.replay(ReplayStep::default()).await.unwrap();
    secs(600).await;
    let hook = entry(&admin, id).await;
    let attempts = hook["deliveries"][0]["attempts"].as_array().unwrap();
    let numbers: Vec<_> = attempts.iter().map(|it| it["number"].as_u64().unwrap()).collect();
    assert_eq!(numbers, [1, 4, 5, 6, 7, 8, 9, 10, 11, 12, 1]);
    assert_eq!((&hook["outcome"], &attempts[9]["error"]), (&json!("delivered"), &json!("no")));
}

#[tokio::test(start_paused = true)]
async fn a_redelivery_hides_a_dead_letter_only_if_it_reaches_the_same_sink() {
    let mut rig = Rig::new();
    let (node, admin) = rig.start().await;
    rig.sink.answer([Outcome::Permanent("no".to_owned())]);
    rig.sink.answer([Outcome::RetryAfter { ms: 60_000, reason: "later".to_owned() }]);
    let id = push(&node, "1").await;
    secs(1).await;
    let fetched = node.addresses().archive.fetch(id, LocalSearch::All).await;
    let Ok(Fetched::Found(hook)) = fetched else { panic!("a dead letter is stored") };
    admin.redeliver(&hook, RedeliveryOptions::default()).await.unwrap();
    secs(1).await;
    assert_eq!(entry(&admin, id).await["outcome"], "dead");
    admin.purge(of_tenant("acme", [Purgeable::Pending]), None, false).await.unwrap();
    assert!(node.stop(Duration::from_secs(60)).await);

    // Among other sinks, `http:0` can be another worker.
    let sinks: Vec<Arc<dyn Sink>> = vec![rig.sink.clone(), rig.sink.clone()];
    let changed = Source { sinks, ..open_source("src", "acme", &[HTTP, HTTP]) };
    let original =
        std::mem::replace(&mut rig.bench.sources, Arc::new([changed].into_iter().collect()));
    for (sources, outcome) in [(rig.bench.sources.clone(), "dead"), (original, "delivered")] {
        rig.bench.sources = sources;
        let (node, admin) = rig.start().await;
        admin.redeliver(&hook, RedeliveryOptions::default()).await.unwrap();
        secs(1).await;
        assert_eq!(entry(&admin, id).await["outcome"], outcome);
        assert!(node.stop(Duration::from_secs(60)).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_redelivery_counts_until_a_later_attempt_succeeds() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    let id = push(&node, "1").await;
    let fetched = node.addresses().archive.fetch(id, LocalSearch::All).await;
    let Ok(Fetched::Found(hook)) = fetched else { panic!("the hook waits for the archive") };
    for (answer, outcome) in
        [(Some(Outcome::Permanent("no".to_owned())), Ended::Dead), (None, Ended::Delivered)]
    {
        rig.sink.answer(answer);
        admin.redeliver(&hook, RedeliveryOptions::default()).await.unwrap();
        secs(1).await;
        assert_eq!(search(&admin, |it| it.outcome = Some(outcome)).await, [id], "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_redelivery_is_found_behind_a_backlog_with_and_without_history() {
    // More rows than one read returns.
    const BACKLOG: u64 = 1_100;

    for history in [Some(HistoryConfig::default()), None] {
        let mut rig = Rig::new();
        rig.bench.options.history = history;
        let (node, admin) = rig.start().await;
        let id = push(&node, "1").await;
        let fetched = node.addresses().archive.fetch(id, LocalSearch::All).await;
        let Ok(Fetched::Found(hook)) = fetched else { panic!("the hook waits for the archive") };

        rig.sink.answer_otherwise(Outcome::RetryAfter { ms: 60_000, reason: "later".to_owned() });
        for key in 0..BACKLOG {
            send(&node, "other", "push", &key.to_string()).await.unwrap();
        }
        assert!(!admin.has_more_deliveries(&hook, 1).await.unwrap());
        admin.redeliver(&hook, RedeliveryOptions::default()).await.unwrap();
        secs(1).await;

        assert!(admin.has_more_deliveries(&hook, 1).await.unwrap());
        let copy = Some((Seq::FIRST.plus(BACKLOG + 1), "src".to_owned()));
        assert_eq!(admin.retrying_copy(id, Some("http:0")).await.unwrap(), copy);
        assert_eq!(admin.retrying_copy(id, Some("other")).await.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_names_each_period_without_history() {
    let (mut rig, mut ids) = (Rig::new(), Vec::new());
    for (at, is_on) in [false, true, false, false, true].into_iter().enumerate() {
        rig.bench.options.history = is_on.then(HistoryConfig::default);
        let (node, _) = rig.start().await;
        ids.push(push(&node, &at.to_string()).await);
        assert!(node.stop(Duration::from_secs(60)).await);
    }
    // A run without hooks leaves no gap.
    rig.bench.options.history = None;
    assert!(rig.start().await.0.stop(Duration::from_secs(60)).await);
    rig.bench.options.history = Some(HistoryConfig::default());
    let (_node, admin) = rig.start().await;
    let mut query = HistoryQuery::default();
    query.since_ms = Some(ids[4].at_ms());
    assert!(admin.history(query, None, 1).await.unwrap().missing.is_empty());
    assert_eq!(in_gap(&admin, ids.try_into().unwrap()).await, [true, false, true, true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_redelivered_hook_does_not_move_the_start_of_history() {
    let mut rig = Rig::new();
    let config = rig.bench.options.history.take();
    let (node, _) = rig.start().await;
    let (old, unrecorded) = (push(&node, "1").await, push(&node, "2").await);
    assert!(node.stop(Duration::from_secs(60)).await);
    rig.bench.options.history = config;
    let (node, admin) = rig.start().await;
    let recorded = push(&node, "3").await;
    let fetched = node.addresses().archive.fetch(old, LocalSearch::All).await;
    let Ok(Fetched::Found(hook)) = fetched else { panic!("the hook is archived") };
    admin.redeliver(&hook, RedeliveryOptions::default()).await.unwrap();
    secs(10).await;
    for store in ["this release", "a release that recorded no gaps"] {
        let start = admin.history(HistoryQuery::default(), None, 1).await.unwrap().oldest_at;
        assert!(Some(unrecorded.at_ms()) < start && start <= Some(recorded.at_ms()), "{store}");
        let mut batch = Batch::default();
        batch.delete(Cf::Default, b"m:gap:history_off");
        node.addresses().store.apply(batch, Lane::Background).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_period_without_history_covers_the_hooks_of_a_wrong_clock() {
    let (mut rig, mut ids) = (Rig::new(), Vec::new());
    let (node, _) = rig.start().await;
    push(&node, "first").await;
    assert!(node.stop(Duration::from_secs(60)).await);
    (rig.bench.options.history, rig.bench.is_monitored) = (None, true);
    let (node, _) = rig.start().await;
    for step_ms in [-7_200_000, 7_200_000] {
        rig.bench.clock.step_ms(step_ms);
        ids.push(push(&node, &step_ms.to_string()).await);
        secs(3).await;
        rig.bench.clock.step_ms(-step_ms);
    }
    assert!(node.stop(Duration::from_secs(60)).await);
    rig.bench.options.history = Some(HistoryConfig::default());
    let (_node, admin) = rig.start().await;
    rig.bench.clock.step_ms(10_800_000);
    assert_eq!(in_gap(&admin, ids.try_into().unwrap()).await, [true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_got_503_has_no_summary() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    let acked = push(&node, "1").await;
    rig.bench.disk.fail(Fault::sync_landed(FailureClass::Other));
    assert_eq!(send(&node, "src", "push", "2").await, None);
    secs(5).await;
    let later = push(&node, "3").await;
    assert_eq!(search(&admin, |_| {}).await, [later, acked]);
}

#[tokio::test(start_paused = true)]
async fn every_id_finds_its_hooks_once_also_after_the_dedupe_key_has_expired() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    let old = push(&node, "evt:1").await;
    secs(3_600).await;
    let (new, last) = (push(&node, "evt:1").await, push(&node, "evt:2").await);
    let short = format!("\u{2026}{}", old.as_str()[24..].to_uppercase());
    for (key, hooks) in [
        ("evt:1", vec![new, old]),
        (" acme:src:evt:1", vec![new, old]),
        (old.as_str(), vec![old]),
        (&short, vec![old]),
        ("evt", vec![]),
    ] {
        assert_eq!(search(&admin, |it| it.key = Some(key.to_owned())).await, hooks, "{key}");
    }
    assert_eq!(search(&admin, |it| it.since_ms = Some(new.at_ms())).await, [last, new]);
    assert_eq!(search(&admin, |it| it.until_ms = Some(new.at_ms())).await, [new, old]);
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_row_is_reported_and_not_taken_for_no_match() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    let id = push(&node, "1").await;
    let rows = rig.bench.disk.rows(FAMILY);
    let (key, _) = rows.iter().find(|(key, _)| HistoryKey::of_hook(id).contains(key)).unwrap();
    let mut batch = Batch::default();
    batch.put(FAMILY, key, b"\x02");
    node.addresses().store.apply(batch, Lane::Background).await.unwrap();
    let page = admin.history(HistoryQuery::default(), None, 10).await.unwrap();
    assert_eq!((page.hooks.len(), page.unreadable[0].from), (0, id.at_ms()));
}

#[tokio::test(start_paused = true)]
async fn a_search_returns_the_hooks_that_are_newer_than_a_corrupt_block() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    let mut ids = Vec::new();
    for key in 0..300 {
        ids.push(send(&node, "src", "ping", &key.to_string()).await.unwrap());
    }
    secs(1).await;
    // The fault hits each read of the search in turn.
    for reads in 0..10 {
        rig.bench.disk.fail(Fault::refuse(SimOp::Read, FailureClass::Corruption).after(reads));
        let Ok(page) = admin.history(HistoryQuery::default(), None, 1_000).await else { continue };
        let (newest, oldest) = (page.hooks[0].id, page.hooks.last().unwrap().id);
        assert_eq!((newest, page.unreadable[0].to), (ids[299], oldest.at_ms()));
        return;
    }
    panic!("no search returned a page");
}

#[tokio::test(start_paused = true)]
async fn an_erase_deletes_only_the_history_of_its_tenant() {
    let mut rig = Rig::new();
    let (node, _) = rig.start().await;
    push(&node, "1").await;
    let kept = send(&node, "other", "push", "2").await.unwrap();
    secs(1).await;
    assert_eq!(rig.rows(), 4);
    assert!(node.stop(Duration::from_secs(60)).await);
    rig.bench.sources = Arc::default();
    let (_node, admin) = rig.start().await;
    admin.erase_tenant("acme").await.unwrap();
    secs(60).await;
    assert_eq!((search(&admin, |_| {}).await, rig.rows()), (vec![kept], 2));
}

#[tokio::test(start_paused = true)]
async fn retention_deletes_old_hooks_only_once_a_jump_of_the_clock_has_settled() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    let old = push(&node, "1").await;
    rig.bench.clock.jump_ms(31 * DAY_MS);
    let new = push(&node, "2").await;
    secs(60).await;
    assert_eq!(search(&admin, |_| {}).await, [new, old]);
    rig.bench.clock.settle();
    secs(60).await;
    assert_eq!((search(&admin, |_| {}).await, rig.rows()), (vec![new], 2));
    assert_eq!(in_gap(&admin, [old, new]).await, [true, false]);
}

#[tokio::test(start_paused = true)]
async fn deleted_history_is_expired_only_if_it_is_older_than_the_configured_retention() {
    let mut rig = Rig::new();
    let (node, _) = rig.start().await;
    let old = push(&node, "1").await;
    rig.bench.clock.step_ms(31 * DAY_MS);
    secs(60).await;
    assert!(node.stop(Duration::from_secs(60)).await);
    for (days, is_expired) in [(30, true), (32, false)] {
        rig.bench.options.history.as_mut().unwrap().retention_days = days;
        let (node, admin) = rig.start().await;
        let mut query = HistoryQuery::default();
        query.outcome = Some(Ended::Delivered);
        let gaps = admin.history(query.clone(), None, 1).await.unwrap().missing;
        let hours_later = gaps[0].retained_since.map(|ms| (ms - old.at_ms()) / 3_600_000);
        assert_eq!(json!(gaps[0])["hooks_remain"].as_bool(), is_expired.then_some(true));
        assert_eq!((gaps.len(), hours_later), (1, is_expired.then_some(24)));
        let page = admin.search_payloads(query, None, None, 10).await.unwrap();
        assert_eq!(
            [page.undecided, page.history_expired, page.history_missing],
            [1, u64::from(is_expired), u64::from(!is_expired)]
        );
        assert!(node.stop(Duration::from_secs(60)).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_finds_a_dead_letter_that_is_older_than_history() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    push(&node, "1").await;
    rig.sink.answer_otherwise(Outcome::Permanent("no".to_owned()));
    let dead = push(&node, "2").await;
    node.addresses().archive.flush(&watch::Sender::default()).await.unwrap();
    rig.bench.clock.step_ms(31 * DAY_MS);
    secs(60).await;
    assert_eq!(rig.rows(), 0);
    let mut query = HistoryQuery::default();
    query.outcome = Some(Ended::Dead);
    let page = admin.search_payloads(query.clone(), None, None, 10).await.unwrap();
    let found: Vec<_> = page.hooks.iter().map(|(it, _)| (it.id, it.outcome)).collect();
    assert_eq!((found, page.undecided), (vec![(dead, Ended::Dead)], 0));
    for (until_ms, remains) in [(dead.at_ms() - 1, false), (dead.at_ms() + 1, true)] {
        query.until_ms = Some(until_ms);
        let gaps = admin.history(query.clone(), None, 1).await.unwrap().missing;
        assert_eq!(json!(gaps[0])["hooks_remain"], remains);
    }
    query.statuses = Some(400..=499);
    let page = admin.search_payloads(query, None, None, 10).await.unwrap();
    assert_eq!((page.history_missing, page.history_expired), (1, 0));

    // A search for a text shows it too, and the console does not copy it.
    let mut query = HistoryQuery::default();
    query.text = Some(String::new());
    let page = admin.search_payloads(query, None, None, 10).await.unwrap();
    let outcomes: Vec<_> = page.hooks.iter().map(|(entry, _)| entry.outcome).collect();
    assert_eq!(outcomes, [Ended::Dead, Ended::Unknown]);
    let fetched = admin.archive.fetch(dead, LocalSearch::Nearby).await;
    let Ok(Fetched::Found(hook)) = fetched else { panic!("a dead letter stays in the store") };
    assert!(admin.has_more_deliveries(&hook, 0).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn the_size_limit_deletes_the_oldest_hooks() {
    let mut rig = Rig::new();
    rig.bench.options.history.as_mut().unwrap().max_bytes = 100_000;
    let (node, admin) = rig.start().await;
    let mut ids = Vec::new();
    for key in 0..1_000 {
        ids.push(send(&node, "src", "push", &key.to_string()).await.unwrap());
    }
    secs(60).await;
    ids.reverse();
    assert_eq!(search(&admin, |_| {}).await, ids[..1_000 - 512]);

    // The late end of a delivery whose hook has left history.
    let (mut batch, row) = (Batch::default(), DeliveryKey { seq: Seq::FIRST, sink: 0 });
    End { ending: Ending::Purged, at_ms: 0 }.write(ids[999], row, &mut batch);
    node.addresses().store.apply(batch, Lane::Background).await.unwrap();
    secs(660).await;
    let page = admin.history(HistoryQuery::default(), None, 1).await.unwrap();
    assert_eq!(page.oldest_at, Some(ids[1_000 - 513].at_ms()));
}

#[tokio::test(start_paused = true)]
async fn history_is_deleted_before_the_disk_is_too_full_for_hooks() {
    let rig = Rig::new();
    let (node, _) = rig.start().await;
    push(&node, "1").await;
    let limits = node.addresses().store.state().limits;
    let free_bytes = limits.resume_free_bytes + limits.min_free_bytes / 2;
    rig.bench.disk.resize(free_bytes, rig.bench.disk.room().total_bytes);
    secs(60).await;
    assert_eq!((rig.rows(), node.addresses().store.state().accepting), (0, true));
}

#[tokio::test(start_paused = true)]
async fn a_node_without_history_records_none_and_deletes_what_it_finds() {
    let mut rig = Rig::new();
    let (node, _) = rig.start().await;
    push(&node, "1").await;
    assert!(node.stop(Duration::from_secs(60)).await);
    rig.bench.options.history = None;
    let (node, _) = rig.start().await;
    push(&node, "2").await;
    assert_eq!(rig.rows(), 2);
    secs(660).await;
    assert_eq!(rig.rows(), 0);
}
