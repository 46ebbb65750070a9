//! The counts of traffic: they equal those of a search, and have the times that history has.

use std::collections::BTreeSet;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::history::HookCriteria;
use ankusa_actors::api::history_traffic::{HistoryTraffic, TrafficQuery};
use ankusa_actors::history::HistoryEntry;
use ankusa_actors::history::traffic::{CountedUnit, MAX_ROWS, TrafficFigures};
use ankusa_actors::model::history::{Attempt, Record, SinkSummary, Summary};
use ankusa_actors::ports::Clock;
use proptest::prelude::{Just, Strategy};
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use proptest::{option, sample};

use super::two_sinks::{TwoSinks, hooks};
use super::*;
use crate::common::seeds;

const HOUR_MS: u64 = 3_600_000;

/// Later than any time in these tests.
const NOW_MS: u64 = u64::MAX >> 16;

async fn try_count(admin: &Admin, request: Value) -> Result<HistoryTraffic, ApiError> {
    admin.history_traffic(&from_value::<TrafficQuery>(request).unwrap(), NOW_MS).await
}

async fn count(admin: &Admin, request: Value) -> HistoryTraffic {
    try_count(admin, request).await.unwrap()
}

async fn found(admin: &Admin, request: &Value) -> Vec<HistoryEntry> {
    let query = from_value::<HookCriteria>(request.clone()).unwrap().resolve(NOW_MS).unwrap();
    admin.history(query, None, 1_000).await.unwrap().hooks
}

const fn by_outcome(figures: &TrafficFigures) -> [u64; 5] {
    [figures.first_try, figures.retried, figures.waiting, figures.undelivered, figures.other]
}

fn requests() -> impl Strategy<Value = Value> {
    let rarely = |text| option::weighted(0.2, Just(text));
    let outcome =
        sample::select(&["pending", "retrying", "dead", "delivered", "filtered", "erased"]);
    let sink = option::weighted(0.3, sample::select(&["billing", "audit", "http:0"]));
    let of_deliveries = (option::weighted(0.4, outcome), sink, rarely("5xx"));
    let by = sample::subsequence(&["hour", "source", "type", "tenant", "sink", "status"], 1..4);
    (of_deliveries, rarely("src"), rarely("push"), by).prop_map(
        |((outcome, sink, status), source_id, event_type, by)| {
            json!({"outcome": outcome, "sink": sink, "status": status, "source_id": source_id, "event_type": event_type,
                "by": by.join(",")})
        },
    )
}

#[test]
fn each_count_equals_that_of_its_search() {
    seeds::for_each(64, async |seed| {
        let config = Config { rng_seed: RngSeed::Fixed(seed), ..Config::default() };
        let mut runner = TestRunner::new(config);
        let hooks = hooks().new_tree(&mut runner).unwrap().current();

        let world = TwoSinks::start().await;
        let mut ids = Vec::new();
        for hook in &hooks {
            ids.push(world.receive(hook).await);
        }
        if seed % 2 == 1 {
            world.admin.erase_hooks(BTreeSet::from([ids[1]]), false).await.unwrap();
        }
        secs(3).await;

        for _ in 0..8 {
            let mut request = requests().new_tree(&mut runner).unwrap().current();
            request["since"] = json!(ids[seed.is_multiple_of(3) as usize].at_ms().to_string());
            compare_with_search(&world.admin, &request).await;
        }
    });
}

async fn compare_with_search(admin: &Admin, request: &Value) {
    let traffic = count(admin, request.clone()).await;
    let hooks = found(admin, request).await;
    assert_eq!(traffic.total.count, hooks.len() as u64, "{request}");
    if traffic.unit == CountedUnit::Hooks {
        let in_rows: u64 = traffic.rows.iter().map(|row| row.figures.count).sum();
        assert_eq!(in_rows, traffic.total.count, "{request}");
    }

    if request["sink"].is_null() {
        let having = |outcomes: &[Ended]| {
            hooks.iter().filter(|hook| outcomes.contains(&hook.outcome)).count() as u64
        };
        let [first_try, retried, waiting, undelivered, _] = by_outcome(&traffic.total);
        let expected =
            [&[Ended::Delivered][..], &[Ended::Pending, Ended::Retrying], &[Ended::Dead]];
        assert_eq!([first_try + retried, waiting, undelivered], expected.map(having), "{request}");
    }

    for row in &traffic.rows {
        assert_eq!(by_outcome(&row.figures).iter().sum::<u64>(), row.figures.count);

        // A search cannot select the hooks without a type, or the attempts without a status.
        let mut narrowed = request.clone();
        for (name, value) in to_value(&row.group).unwrap().as_object().unwrap() {
            narrowed[name] = json!(value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        }
        let mut hooks = found(admin, &narrowed).await;
        hooks.retain(|hook| {
            (row.since.unwrap_or(0)..=row.until.unwrap_or(NOW_MS)).contains(&hook.received_at)
        });
        if request["by"].as_str().unwrap().contains("type") {
            hooks.retain(|hook| hook.event_type == row.group.event_type);
        }

        let sink = narrowed["sink"].as_str().map(|id| id.replace("http:0", "billing"));
        let deliveries = hooks.iter().flat_map(|hook| &hook.deliveries);
        let attempts = deliveries
            .filter(|delivery| sink.as_ref().is_none_or(|id| *id == delivery.sink))
            .flat_map(|delivery| &delivery.attempts)
            .filter(|attempt| attempt.status == row.group.status);
        let expected = match traffic.unit {
            CountedUnit::Hooks | CountedUnit::Deliveries => hooks.len(),
            CountedUnit::Attempts => attempts.count(),
        };
        assert_eq!(row.figures.count, expected as u64, "{request}: {row:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_first_attempt_makes_a_hook_retried_and_late_but_a_resend_does_not() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    let resent = push(&node, "resent").await;
    rig.sink.answer([Outcome::RetryAfter { ms: 60_000, reason: "later".to_owned() }]);
    push(&node, "retried").await;
    secs(600).await;

    let fetched = node.addresses().archive.fetch(resent, LocalSearch::All).await;
    let Ok(Fetched::Found(hook)) = fetched else { panic!("{fetched:?}") };
    admin.redeliver(&hook, RedeliveryOptions::default()).await.unwrap();
    secs(1).await;
    assert_eq!(rig.sink.deliveries().len(), 4);

    let of_resent = count(&admin, json!({"key": "resent"})).await.total;
    let of_retried = count(&admin, json!({"key": "retried"})).await.total;
    assert_eq!(
        [of_resent, of_retried].each_ref().map(by_outcome),
        [[1, 0, 0, 0, 0], [0, 1, 0, 0, 0]]
    );
    assert!(of_resent.delay_p95_ms.unwrap() < 60_000 && of_retried.delay_p95_ms.unwrap() >= 60_000);
}

/// A node whose history is written directly.
struct WrittenHistory {
    rig: Rig,
    node: Node,
    admin: Admin,
    /// The start of an hour after the node's start.
    start_ms: u64,
    batch: Batch,
    hooks: u128,
}

impl WrittenHistory {
    async fn start() -> Self {
        let rig = Rig::new();
        let (node, admin) = rig.start().await;
        // The written hooks borrow its seq, so that they are below the synced mark.
        push(&node, "first").await;
        let start_ms = (rig.bench.clock.now_ms() + 1).next_multiple_of(HOUR_MS);
        Self { rig, node, admin, start_ms, batch: Batch::default(), hooks: 0 }
    }

    /// Adds a hook with one successful attempt for each of `took_ms`, each to another sink.
    fn add(&mut self, after_ms: u64, event_type: &str, took_ms: &[u64]) {
        self.hooks += 1;
        let id = HookId::v7(self.start_ms + after_ms, self.hooks);
        let sink = |index| SinkSummary {
            index,
            id: format!("s{index}").into(),
            is_selected: true,
            digest: None,
        };
        let summary = Summary {
            source_id: "src",
            tenant: "acme",
            event_type: Some(event_type),
            dedupe_key: None,
            size: 0,
            verification: None,
            failure: None,
            replay_id: None,
            sinks: (0..).zip(took_ms).map(|(index, _)| sink(index)).collect(),
            subpath: None,
        };
        Record::summary(id, &summary).write(Seq::FIRST, &mut self.batch);

        for (sink, took_ms) in summary.sinks.iter().zip(took_ms) {
            let attempt = Attempt {
                sink_id: &sink.id,
                number: 1,
                at_ms: id.at_ms() + 5,
                took_ms: *took_ms,
                status: Some(200),
                error: None,
                response: None,
                replay_id: None,
                reply: None,
            };
            Record::attempt(id, sink.index, &attempt).write(Seq::FIRST, &mut self.batch);
        }
    }

    /// Stores the added hooks, and counts only those.
    async fn count(&mut self, by: &str) -> Result<HistoryTraffic, ApiError> {
        let batch = std::mem::take(&mut self.batch);
        self.node.addresses().store.apply(batch, Lane::Background).await.unwrap();
        try_count(&self.admin, json!({"since": self.start_ms.to_string(), "by": by})).await
    }
}

#[tokio::test(start_paused = true)]
async fn percentiles_are_within_one_percent_and_one_slow_hook_among_few_shows() {
    let mut history = WrittenHistory::start().await;
    for nth in 1..=1_000 {
        history.add(nth, "many", &[nth * 37]);
    }
    for took_ms in [0, 0, 200] {
        history.add(0, "few", &[took_ms]);
    }

    let rows = history.count("type").await.unwrap().rows;
    for (row, expected) in
        [(&rows[0], [500 * 37, 950 * 37, 950 * 37 + 5]), (&rows[1], [0, 200, 205])]
    {
        let TrafficFigures { handler_p50_ms, handler_p95_ms, delay_p95_ms, .. } = row.figures;
        for (ms, expected) in
            [handler_p50_ms, handler_p95_ms, delay_p95_ms].into_iter().zip(expected)
        {
            assert!(ms.unwrap().abs_diff(expected) <= expected / 100, "{row:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_period_has_its_own_groups_and_sums_up_those_after_the_first_thousand() {
    let mut history = WrittenHistory::start().await;
    for nth in 0..1_005 {
        history.add(nth, &format!("type-{nth}"), &[1]);
    }
    history.add(HOUR_MS - 1, "type-7", &[1]);
    history.add(HOUR_MS, "type-1004", &[1]);

    let traffic = history.count("hour,type").await.unwrap();
    let shown = [0, 1_000, 1_001].map(|at| {
        let row = &traffic.rows[at];
        let hour = (row.since.unwrap() - history.start_ms) / HOUR_MS;
        (hour, row.group.event_type.as_deref(), row.is_rest, row.figures.count)
    });
    assert_eq!(
        shown,
        [(0, Some("type-7"), false, 2), (0, None, true, 5), (1, Some("type-1004"), false, 1)]
    );
    assert_eq!((traffic.rows.len(), traffic.total.count), (1_002, 1_007));
}

#[tokio::test(start_paused = true)]
async fn a_hook_with_more_rows_than_a_chunk_is_counted_and_found_once() {
    let mut history = WrittenHistory::start().await;
    for sinks in [1, 1_100, 1] {
        history.add(0, "push", &vec![1; sinks]);
    }

    let traffic = history.count("status").await.unwrap();
    assert_eq!((traffic.total.first_try, traffic.rows[0].figures.count), (3, 1_102));
    let hooks = found(&history.admin, &json!({"since": history.start_ms.to_string()})).await;
    assert_eq!(Vec::from_iter(hooks.iter().map(|hook| hook.deliveries.len())), [1, 1_100, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_long_history_is_counted_in_full_unless_it_has_too_many_rows() {
    let mut history = WrittenHistory::start().await;
    let hooks = MAX_ROWS as u64 + 1;
    for hour in 0..hooks {
        history.add(hour * HOUR_MS, "push", &[1]);
    }

    assert_eq!(history.count("day").await.unwrap().total.first_try, hooks);
    let error = to_value(history.count("hour").await.unwrap_err()).unwrap();
    assert!(error["message"].as_str().unwrap().contains("more than 40000 rows"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_count_that_meets_a_corrupt_block_names_the_hooks_that_it_lacks() {
    let mut history = WrittenHistory::start().await;
    for nth in 0..600 {
        history.add(nth, "push", &[1]);
    }
    history.count("type").await.unwrap();

    // The fault hits each read of the count in turn.
    for reads in 0..10 {
        let fault = Fault::refuse(SimOp::Read, FailureClass::Corruption).after(reads);
        history.rig.bench.disk.fail(fault);
        let Ok(traffic) = history.count("type").await else { continue };
        assert!(traffic.total.count < 600);
        assert_eq!(traffic.unreadable[0].from, history.start_ms + traffic.total.count - 1);
        return;
    }
    panic!("no count returned a result");
}

#[tokio::test(start_paused = true)]
async fn an_empty_range_is_rejected_and_one_before_the_history_says_so() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    let now_ms = rig.bench.clock.now_ms();
    assert!(count(&admin, json!({"since": now_ms.to_string()})).await.begins_before_history);

    let first_ms = push(&node, "1").await.at_ms();
    for (since_ms, expected) in [(first_ms - 1, true), (first_ms, false)] {
        let traffic = count(&admin, json!({"since": since_ms.to_string()})).await;
        assert_eq!((traffic.begins_before_history, traffic.oldest_at), (expected, Some(first_ms)));
    }

    for (request, field) in [
        (json!({"since": "2020-01-01", "until": "2020-01-01"}), "until"),
        (json!({"since": "2020-01-02", "until": "2020-01-01"}), "until"),
        (json!({"since": "2999-01-01"}), "since"),
        (json!({"by": "day,week"}), "by"),
        (json!({"time_zone": "Mars/Olympus"}), "time_zone"),
    ] {
        let error = admin.history_traffic(&from_value(request).unwrap(), now_ms).await.unwrap_err();
        assert_eq!(to_value(error).unwrap()["field"], field);
    }
}
