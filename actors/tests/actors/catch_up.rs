//! Catch-up against a simulated GitHub, which has a clock of its own.

use std::sync::{Arc, Mutex, MutexGuard};

use ankusa_actors::admin::Admin;
use ankusa_actors::catch_up::{CatchUpActivity, CatchUpSetup, CatchUpStatus, RunError, RunOptions};
use ankusa_actors::health::Probe;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::catch_up::{ApiRequest, ApiResponse, CatchUpSpec};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::input::format_instant;
use ankusa_actors::model::keys::{erased_key, u64_value};
use ankusa_actors::node::Node;
use ankusa_actors::ports::sim::SimClock;
use ankusa_actors::ports::{Clock, GitHubApi, Lane};
use ankusa_actors::queue::CommitAnswer;
use ankusa_actors::sources::{Source, Sources};
use async_trait::async_trait;
use serde_json::{Value, from_value, json};

use crate::common::{Bench, EPOCH_MS, HTTP, open_source, secs, secs_with_peer};

const HOUR_MS: u64 = 3_600_000;
const PAGE: usize = 2;

/// Longer than the interval between two listings.
const NEXT_LISTING_S: u64 = 330;

#[derive(Default)]
struct Log {
    /// Oldest first. A delivery's id is its index.
    deliveries: Vec<Value>,
    /// The time of every request.
    requests: Vec<u64>,
    /// The guid of every request for a redelivery.
    redelivered: Vec<String>,
    /// The status that a redelivery gets; `None` if GitHub accepts the request and drops it.
    outcome: Option<u16>,
    /// The response to every request.
    error: Option<ApiResponse>,
    /// The status of each request to redeliver this hook.
    refused: Option<(&'static str, u16)>,
    /// The status of each request for the oldest page.
    last_page_error: Option<u16>,
}

struct GitHub {
    clock: SimClock,
    log: Mutex<Log>,
}

impl GitHub {
    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap()
    }

    fn record(&self, guid: &str, status: u16, is_redelivery: bool) {
        let (mut log, at) = (self.log(), format_instant(self.clock.now_ms()));
        let id = log.deliveries.len();
        log.deliveries.push(json!({"id": id, "guid": guid, "event": "push", "delivered_at": at,
            "status_code": status, "redelivery": is_redelivery}));
    }

    fn send_hooks(&self, hooks: &[(&str, u16)]) {
        hooks.iter().for_each(|(guid, status)| self.record(guid, *status, false));
    }

    fn skip_hours(&self, hours: i64) {
        self.clock.step_ms(hours * 3_600_000);
    }

    fn redelivered(&self) -> String {
        self.log().redelivered.join(" ")
    }

    fn page(&self, cursor: Option<&str>) -> ApiResponse {
        let (log, now) = (self.log(), format_instant(self.clock.now_ms()));
        let end = cursor.map_or(log.deliveries.len(), |cursor| cursor.parse().unwrap());
        let start = end.saturating_sub(PAGE);
        if let Some(status) = log.last_page_error.filter(|_| start == 0) {
            return ApiResponse { status, ..ApiResponse::default() };
        }
        let date = format!("Mon, {} Nov 2023 {} GMT", &now[8..10], &now[11..19]);
        let link = format!("<https://github.test/?cursor={start}>; rel=\"next\"");
        let mut headers = vec![("date".to_owned(), date)];
        headers.extend((start > 0).then(|| ("link".to_owned(), link)));
        let page: Value = log.deliveries[start..end].iter().rev().cloned().collect();
        ApiResponse { status: 200, headers, body: page.to_string().into_bytes() }
    }

    fn redeliver(&self, id: u64) -> ApiResponse {
        let delivery = self.log().deliveries[usize::try_from(id).unwrap()].clone();
        let (guid, outcome) = (delivery["guid"].as_str().unwrap(), self.log().outcome);
        if let Some((_, status)) = self.log().refused.filter(|(refused, _)| *refused == guid) {
            return ApiResponse { status, ..ApiResponse::default() };
        }
        self.log().redelivered.push(guid.to_owned());
        if let Some(status) = outcome {
            self.record(guid, status, true);
        }
        ApiResponse { status: 202, ..ApiResponse::default() }
    }
}

#[async_trait]
impl GitHubApi for GitHub {
    async fn send(&self, _: &CatchUpSpec, request: &ApiRequest) -> Result<ApiResponse, String> {
        self.log().requests.push(self.clock.now_ms());
        let error = self.log().error.clone();
        Ok(error.unwrap_or_else(|| match request {
            ApiRequest::List { cursor } => self.page(cursor.as_deref()),
            ApiRequest::Redeliver { delivery_id } => self.redeliver(*delivery_id),
        }))
    }
}

fn source(id: &str, node_id: &str) -> Source {
    let mut source = open_source(id, "acme", &[HTTP]);
    let spec = json!({"hook": "orgs/acme/hooks/1", "token": "t", "node_id": Some(node_id).filter(|it| !it.is_empty())});
    source.answers.catch_up = Some(Arc::new(from_value(spec).unwrap()));
    source
}

fn setup() -> (Bench, Arc<GitHub>) {
    let log = Mutex::new(Log { outcome: Some(201), ..Log::default() });
    let github = Arc::new(GitHub { clock: SimClock::at(EPOCH_MS), log });
    let mut bench = Bench::default();
    bench.options.catch_up = Some(CatchUpSetup::new(github.clone(), "here".to_owned()));
    bench.sources = Arc::new([source("src", "here")].into_iter().collect());
    (bench, github)
}

fn admin(node: &Node) -> Admin {
    node.handles().admin.clone()
}

fn status(node: &Node) -> CatchUpStatus {
    admin(node).catch_up_status()[0].clone()
}

fn since(since_ms: u64) -> RunOptions {
    let mut options = RunOptions::default();
    options.since_ms = Some(since_ms);
    options
}

async fn put(node: &Node, key: &[u8], value: &[u8]) {
    let mut batch = Batch::default();
    batch.put(Cf::Default, key, value);
    node.addresses().store.apply_synced(batch, Lane::Background).await.unwrap();
}

async fn store_hook(bench: &Bench, node: &Node, guid: &'static str) {
    let mut hook = bench.hook("acme", guid);
    (hook.envelope.dedupe_key, hook.key_ttl_ms) = (Some(guid.into()), Some(72 * HOUR_MS));
    assert!(matches!(bench.send(node, hook).await, CommitAnswer::Committed(_)));
}

#[tokio::test(start_paused = true)]
async fn each_hook_without_a_success_is_requested_once_oldest_first() {
    let (bench, github) = setup();
    github.send_hooks(&[("a", 502), ("b", 201), ("c", 0), ("d", 503), ("e", 301)]);
    github.record("d", 200, true);
    github.record("b", 502, true);
    let node = bench.start().await;
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "a c e");
    let CatchUpStatus { state, missing, requested, .. } = status(&node);
    assert_eq!((state, missing, requested), (CatchUpActivity::Ok, 0, 3));
}

#[tokio::test(start_paused = true)]
async fn sources_with_one_token_share_one_request_per_second() {
    let (mut bench, github) = setup();
    bench.sources = Arc::new([source("a", "here"), source("b", "here")].into_iter().collect());
    github.log().outcome = None;
    github.send_hooks(&[("x", 502), ("y", 502)]);
    let _node = bench.start().await;
    secs(60).await;
    assert_eq!(github.log().redelivered.len(), 4);
    assert!(github.log().requests.windows(2).all(|pair| pair[1] - pair[0] >= 1_000));
}

/// A log of `pages` pages, whose newest and oldest hooks are missing.
fn long_log(github: &GitHub, pages: usize) {
    github.send_hooks(&[("oldest", 502)]);
    github.send_hooks(&vec![("fine", 201); PAGE * pages]);
    github.send_hooks(&[("newest", 502)]);
    github.skip_hours(1);
}

#[tokio::test(start_paused = true)]
async fn a_long_listing_delays_no_hook_and_continues_after_a_crash() {
    let (bench, github) = setup();
    long_log(&github, 1_000);
    let node = bench.start().await;
    secs(15).await;
    assert_eq!(github.redelivered(), "newest");
    let run = admin(&node).catch_up("src", RunOptions::default()).await.unwrap();
    assert!(run.unchecked.is_some(), "{run:?}");
    github.send_hooks(&[("meanwhile", 502)]);
    secs(NEXT_LISTING_S).await;
    assert_eq!((&*github.redelivered(), status(&node).listed_at), ("newest meanwhile", None));
    assert!(node.addresses().board.crash("catch_up"));
    secs(750).await;
    assert_eq!(github.redelivered(), "newest meanwhile oldest");
    secs(NEXT_LISTING_S).await;
    let CatchUpStatus { state, missing, gap_to_at, listed_at, .. } = status(&node);
    assert_eq!(
        (state, missing, gap_to_at, listed_at.is_some()),
        (CatchUpActivity::Ok, 0, None, true)
    );
}

#[tokio::test(start_paused = true)]
async fn interrupted_runs_keep_their_options_and_their_gap_and_delay_no_new_hook() {
    let (bench, github) = setup();
    let node = bench.start().await;
    secs(3).await;
    github.skip_hours(100);
    github.send_hooks(&[("lost", 201)]);
    github.send_hooks(&[("kept", 201); PAGE * 200]);
    store_hook(&bench, &node, "kept").await;
    github.skip_hours(1);
    secs(NEXT_LISTING_S).await;
    let (admin, mut options) = (admin(&node), since(EPOCH_MS));
    options.includes_accepted = true;
    for _ in 0..3 {
        assert!(
            tokio::time::timeout(
                std::time::Duration::from_secs(15),
                admin.catch_up("src", options)
            )
            .await
            .is_err()
        );
    }
    assert!(matches!(admin.catch_up("src", options).await, Err(RunError::Conflict(_))));
    github.send_hooks(&[("new", 502)]);
    assert!(node.addresses().board.crash("catch_up"));
    secs(20).await;
    assert_eq!((&*github.redelivered(), status(&node).gap_to_at.is_some()), ("new", true));
    secs(700).await;
    assert!(github.redelivered().starts_with("new lost"), "{}", github.redelivered());
}

#[tokio::test(start_paused = true)]
async fn a_long_listing_continues_after_one_rejection() {
    let mut requests = Vec::new();
    for error in [None, Some(422)] {
        let (bench, github) = setup();
        long_log(&github, 20);
        github.log().last_page_error = error;
        let node = bench.start().await;
        secs(1).await;
        while status(&node).listed_at.is_none() {
            if status(&node).error.is_some() {
                github.log().last_page_error = None;
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        requests.push(github.log().requests.len());
    }
    assert!(requests[1] < requests[0] + 10, "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn a_long_listing_whose_cursor_is_rejected_starts_again() {
    let (bench, github) = setup();
    long_log(&github, 20);
    github.log().last_page_error = Some(422);
    let node = bench.start().await;
    secs(100).await;
    assert_eq!((&*github.redelivered(), status(&node).listed_at), ("newest", None));
    for _ in 0..60 {
        assert_eq!(status(&node).state, CatchUpActivity::Failing);
        secs(1).await;
    }
    github.log().last_page_error = None;
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "newest oldest");
    assert!(status(&node).listed_at.is_some());
}

#[tokio::test(start_paused = true)]
async fn deliveries_that_expire_during_a_long_listing_are_a_gap() {
    let (bench, github) = setup();
    let node = bench.start().await;
    secs(3).await;
    let known_ms = status(&node).listed_at;
    long_log(&github, 100);
    github.skip_hours(70);
    secs(30).await;
    assert_eq!(status(&node).gap_from_at, None);
    github.skip_hours(2);
    secs(100).await;
    assert_eq!(status(&node).gap_from_at, known_ms);
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_moment_skips_no_hook() {
    for crash_after_s in 1..9 {
        let (bench, github) = setup();
        github.send_hooks(&[("a", 502), ("b", 502), ("c", 502), ("d", 502), ("e", 502)]);
        github.skip_hours(1);
        let node = bench.start().await;
        secs(crash_after_s).await;
        assert!(node.addresses().board.crash("catch_up"));
        secs(60).await;
        assert_eq!(github.redelivered(), "a b c d e", "after {crash_after_s} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_listing_ends_ten_minutes_before_the_position_by_the_clock_of_github() {
    let (bench, github) = setup();
    github.send_hooks(&[("old", 201); 40]);
    github.skip_hours(3);
    let _node = bench.start().await;
    secs(NEXT_LISTING_S).await;
    bench.clock.step_ms(86_400_000);
    // GitHub lists this delivery after the position has passed it.
    github.clock.step_ms(-540_000);
    github.send_hooks(&[("late", 502)]);
    github.clock.step_ms(540_000);
    github.log().requests.clear();
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "late");
    assert!(github.log().requests.len() < 8, "the old pages were read again");
}

#[tokio::test(start_paused = true)]
async fn a_hook_is_abandoned_after_three_days_or_a_413_until_an_operator_retries() {
    let (bench, github) = setup();
    github.log().outcome = Some(401);
    github.send_hooks(&[("a", 401), ("large", 413)]);
    let node = bench.start().await;
    secs(200).await;
    for (hours, tries) in
        [(0, 1), (1, 2), (1, 3), (2, 3), (2, 4), (6, 5), (3, 5), (3, 6), (48, 7), (5, 8), (2, 8)]
    {
        github.skip_hours(hours);
        secs(if hours > 0 { NEXT_LISTING_S } else { 0 }).await;
        assert_eq!(github.redelivered(), vec!["a"; tries].join(" "));
    }
    let CatchUpStatus { missing, abandoned, .. } = status(&node);
    assert_eq!((missing, abandoned), (0, 1), "the other was abandoned more than a day ago");

    github.log().outcome = Some(201);
    let result = admin(&node).catch_up("src", since(EPOCH_MS)).await.unwrap();
    assert_eq!(result.total, 2);
    secs(NEXT_LISTING_S).await;
    let CatchUpStatus { missing, abandoned, requested, .. } = status(&node);
    assert_eq!((missing, abandoned, requested), (0, 0, 10));
}

#[tokio::test(start_paused = true)]
async fn abandoned_hooks_and_gaps_stay_listed_after_their_rows_have_aged_out() {
    let (bench, github) = setup();
    github.send_hooks(&[("large", 413)]);
    let node = bench.start().await;
    secs(60).await;
    github.skip_hours(100);
    let result = admin(&node).catch_up("src", RunOptions::default()).await.unwrap();
    assert!(result.unchecked.is_some(), "{result:?}");
    github.skip_hours(30);
    secs(NEXT_LISTING_S).await;
    let CatchUpStatus { abandoned, gap_to_at, .. } = status(&node);
    assert_eq!((abandoned, gap_to_at), (0, None));
    let items = admin(&node).check(Probe::Skip).await.findings.items(|_| true);
    let ids: Vec<_> = items.iter().map(|item| item.id.as_str()).collect();
    assert_eq!(ids, ["catch_up_abandoned:src", "catch_up_gap:src"]);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_hook_stays_listed_after_its_source_is_removed() {
    let (bench, github) = setup();
    github.send_hooks(&[("large", 413)]);
    let node = bench.start().await;
    secs(60).await;
    admin(&node).reconfigure(&Sources::default(), &bench.settings.rate_limits);
    secs(60).await;
    let items = admin(&node).check(Probe::Skip).await.findings.items(|_| true);
    assert_eq!(items[0].id, "catch_up_abandoned:src");
}

#[tokio::test(start_paused = true)]
async fn after_a_restore_a_success_counts_only_with_its_dedupe_key() {
    let (bench, github) = setup();
    let node = bench.start().await;
    github.send_hooks(&[("before", 201)]);
    github.skip_hours(1);
    store_hook(&bench, &node, "kept").await;
    github.send_hooks(&[("kept", 201), ("lost", 201), ("lost_later", 502)]);
    github.record("lost_later", 201, true);
    github.skip_hours(1);
    bench.clock.step_ms(7_200_000);
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "");

    let window =
        json!({"from_ms": EPOCH_MS + HOUR_MS / 2, "to_ms": bench.clock.now_ms() + HOUR_MS});
    put(&node, b"m:restore", json!({"window": window}).to_string().as_bytes()).await;
    // The redeliveries leave no key, as if another node had received them.
    secs(4 * NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "lost lost_later");
    assert_eq!(status(&node).missing, 0);
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_lists_accepted_hooks_without_a_key_and_a_run_requests_them() {
    let (bench, github) = setup();
    let node = bench.start().await;
    store_hook(&bench, &node, "kept").await;
    // The endpoints of the polled webhook 1, and of webhook 2.
    store_hook(&bench, &node, "scoped@6b86b273ca1bbdca").await;
    store_hook(&bench, &node, "lost@d4735e3a98fc1c14").await;
    github.send_hooks(&[("kept", 201), ("scoped", 201), ("lost", 201)]);
    let (admin, mut options) = (admin(&node), since(EPOCH_MS));
    (options.includes_accepted, options.is_dry_run) = (true, true);
    let result = admin.catch_up("src", options).await.unwrap();
    assert_eq!((result.total, result.hooks[0].guid.as_str()), (1, "lost"));
    secs(60).await;
    assert_eq!(github.redelivered(), "");

    options.is_dry_run = false;
    admin.catch_up("src", options).await.unwrap();
    secs(60).await;
    assert_eq!(github.redelivered(), "lost");
    assert_eq!(admin.catch_up("other", options).await, Err(RunError::NotConfigured));
}

#[tokio::test(start_paused = true)]
async fn a_rejected_token_is_reported_and_so_is_the_gap_that_it_leaves() {
    let (bench, github) = setup();
    let node = bench.start().await;
    secs(10).await;
    github.log().error = Some(ApiResponse { status: 401, ..ApiResponse::default() });
    secs(60).await;
    let denied = status(&node);
    assert_eq!(denied.state, CatchUpActivity::Denied);

    github.skip_hours(96);
    github.log().error = None;
    secs(NEXT_LISTING_S).await;
    let CatchUpStatus { state, gap_from_at, .. } = status(&node);
    assert_eq!((state, gap_from_at), (CatchUpActivity::Ok, denied.listed_at));
    github.skip_hours(25);
    secs(NEXT_LISTING_S).await;
    assert_eq!(status(&node).gap_from_at, None);
}

#[tokio::test(start_paused = true)]
async fn no_request_is_sent_during_a_rate_limit() {
    let (bench, github) = setup();
    let headers = vec![("retry-after".to_owned(), "120".to_owned())];
    github.log().error = Some(ApiResponse { status: 429, headers, body: Vec::new() });
    github.send_hooks(&[("a", 502)]);
    let node = bench.start().await;
    secs(10).await;
    github.log().error = None;
    let run = admin(&node).catch_up("src", RunOptions::default()).await;
    assert!(matches!(run, Err(RunError::GitHub(_))));
    secs(100).await;
    assert_eq!(github.log().requests.len(), 1);
    secs(30).await;
    assert_eq!(github.redelivered(), "a");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_requested_while_the_node_is_not_ready() {
    let (bench, github) = setup();
    let node = bench.start().await;
    secs(3).await;
    bench.disk.fail_writes(FailureClass::NoSpace);
    secs(60).await;
    github.send_hooks(&[("a", 503)]);
    github.log().requests.clear();
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.log().requests.len(), 0);
    bench.disk.heal();
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "a");
    assert_eq!(status(&node).missing, 0);
}

#[tokio::test(start_paused = true)]
async fn erased_hooks_are_not_requested() {
    let (bench, github) = setup();
    github.send_hooks(&[("erased", 502)]);
    github.skip_hours(1);
    github.send_hooks(&[("new", 502)]);
    let node = bench.start().await;
    put(&node, &erased_key("acme"), &u64_value(EPOCH_MS + 1)).await;
    secs(60).await;
    assert_eq!(github.redelivered(), "new");
}

#[tokio::test(start_paused = true)]
async fn the_stored_row_of_an_erased_hook_is_dropped_without_a_request() {
    let (bench, github) = setup();
    github.log().refused = Some(("erased", 500));
    github.send_hooks(&[("erased", 502)]);
    let node = bench.start().await;
    secs(5).await;
    assert_eq!(status(&node).missing, 1);
    put(&node, &erased_key("acme"), &u64_value(EPOCH_MS + 1)).await;
    github.log().refused = None;
    secs(60).await;
    assert_eq!((github.redelivered().as_str(), status(&node).missing), ("", 0));
}

#[tokio::test(start_paused = true)]
async fn a_refused_redelivery_is_reported_until_one_is_accepted() {
    for code in [400, 404, 410, 422] {
        let (bench, github) = setup();
        github.log().refused = Some(("a", code));
        github.send_hooks(&[("a", 502)]);
        let node = bench.start().await;
        secs(200).await;
        let CatchUpStatus { state, error, .. } = status(&node);
        assert_eq!(state, CatchUpActivity::Failing);
        assert_eq!(error, Some(format!("GitHub returned {code}")));
        github.send_hooks(&[("b", 502)]);
        github.log().refused = None;
        secs(NEXT_LISTING_S).await;
        assert_eq!(status(&node).state, CatchUpActivity::Ok);
    }
}

#[tokio::test(start_paused = true)]
async fn a_listing_that_fails_on_a_later_page_backs_off_and_its_hooks_are_requested() {
    let (bench, github) = setup();
    github.log().last_page_error = Some(422);
    github.send_hooks(&[("oldest", 502), ("b", 201), ("c", 201), ("d", 201), ("newest", 502)]);
    github.skip_hours(1);
    let node = bench.start().await;
    secs(10).await;
    for _ in 0..600 {
        let CatchUpStatus { state, listed_at, .. } = status(&node);
        assert_eq!((state, listed_at), (CatchUpActivity::Failing, None));
        secs(1).await;
    }
    assert_eq!(github.redelivered(), "newest");
    assert!(github.log().requests.len() < 40);
    github.log().last_page_error = None;
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "newest oldest");
    assert_eq!(status(&node).state, CatchUpActivity::Ok);
}

#[tokio::test(start_paused = true)]
async fn an_old_page_that_keeps_failing_blocks_neither_newer_hooks_nor_a_run() {
    let (bench, github) = setup();
    github.log().last_page_error = Some(502);
    github.send_hooks(&[("oldest", 502), ("b", 201), ("c", 201), ("d", 201)]);
    github.skip_hours(1);
    let node = bench.start().await;
    secs(10).await;
    github.send_hooks(&[("by_run", 502)]);
    let run = admin(&node).catch_up("src", RunOptions::default()).await;
    assert!(matches!(run, Err(RunError::GitHub(_))));
    secs(4).await;
    assert_eq!(github.redelivered(), "by_run");
    secs(60).await;
    github.send_hooks(&[("later", 502)]);
    secs(2 * NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "by_run later");
    assert_eq!(status(&node).listed_at, None);
    github.log().last_page_error = None;
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "by_run later oldest");
}

#[tokio::test(start_paused = true)]
async fn a_success_is_doubted_until_the_end_of_the_window_of_a_restore() {
    let (bench, github) = setup();
    let node = bench.start().await;
    let window = json!({"from_ms": EPOCH_MS, "to_ms": EPOCH_MS + 60_000});
    put(&node, b"m:restore", json!({"window": window}).to_string().as_bytes()).await;
    secs(15).await;
    github.send_hooks(&[("on_the_old_host", 201)]);
    secs(60).await;
    github.send_hooks(&[("after", 201)]);
    secs(3 * NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "on_the_old_host");
    assert_eq!(status(&node).missing, 0);
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_an_operator_requests_gets_one_try_at_any_age() {
    let (bench, github) = setup();
    github.log().outcome = None;
    (0..40).for_each(|guid| github.record(&guid.to_string(), 502, false));
    github.skip_hours(120);
    let node = bench.start().await;
    secs(3).await;
    admin(&node).catch_up("src", since(EPOCH_MS)).await.unwrap();
    secs(200).await;
    assert_eq!(status(&node).abandoned, 0);
    secs(2 * NEXT_LISTING_S).await;
    assert_eq!(github.log().redelivered.len(), 40);
    assert_eq!(status(&node).abandoned, 40);
}

#[tokio::test(start_paused = true)]
async fn a_hook_whose_request_fails_does_not_block_the_others() {
    let (bench, github) = setup();
    github.log().outcome = None;
    github.send_hooks(&[("a", 502), ("b", 502)]);
    let _node = bench.start().await;
    secs(60).await;
    github.log().refused = Some(("a", 500));
    github.skip_hours(1);
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "a b b");
}

#[tokio::test(start_paused = true)]
async fn a_429_or_a_503_of_the_node_uses_no_try_and_only_the_age_ends_the_requests() {
    for code in [429, 503] {
        let (bench, github) = setup();
        github.log().outcome = Some(code);
        github.send_hooks(&[("a", code)]);
        let node = bench.start().await;
        secs(15 * NEXT_LISTING_S).await;
        assert!(github.log().redelivered.len() > 5);
        assert_eq!(status(&node).abandoned, 0);
        github.skip_hours(72);
        secs(NEXT_LISTING_S).await;
        assert_eq!(status(&node).abandoned, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_delivery_at_the_end_of_a_page_does_not_end_the_listing() {
    let (bench, github) = setup();
    let _node = bench.start().await;
    secs(60).await;
    github.send_hooks(&[("a", 502)]);
    github.skip_hours(-1);
    github.send_hooks(&[("old", 201)]);
    github.skip_hours(1);
    github.send_hooks(&[("new", 201)]);
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "a");
}

#[tokio::test(start_paused = true)]
async fn only_the_named_node_polls_and_a_removed_source_leaves_no_row() {
    let (mut bench, github) = setup();
    bench.sources = Arc::new([source("src", "elsewhere")].into_iter().collect());
    let node = bench.start().await;
    let admin = admin(&node);
    let rows = || {
        let rows = bench.disk.rows(Cf::Default);
        rows.iter().filter(|(key, _)| key.starts_with(b"m:ran:catch_up:")).count()
    };
    github.log().outcome = None;
    github.send_hooks(&[("a", 502)]);
    secs(60).await;
    assert!(github.log().requests.is_empty());
    assert!(matches!(admin.catch_up("src", since(0)).await, Err(RunError::Conflict(_))));

    let here: Sources = [source("src", "here")].into_iter().collect();
    admin.reconfigure(&here, &bench.settings.rate_limits);
    secs(60).await;
    assert_eq!(rows(), 2);
    admin.reconfigure(&Sources::default(), &bench.settings.rate_limits);
    secs(5).await;
    assert_eq!((rows(), admin.catch_up_status().len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn pages_and_redeliveries_take_turns_when_a_listing_is_always_due() {
    let (mut bench, github) = setup();
    bench.sources = Arc::new((0..30).map(|it| source(&format!("s{it}"), "here")).collect());
    github.log().outcome = None;
    github.send_hooks(&[("x", 502), ("y", 502)]);
    let _node = bench.start().await;
    secs(100).await;
    let log = github.log();
    assert!(log.requests.len().abs_diff(2 * log.redelivered.len()) <= 1, "{:?}", log.redelivered);
}

#[tokio::test(start_paused = true)]
async fn one_node_of_a_fleet_polls_unless_the_peers_may_lack_the_source() {
    for (id, named, peer, polls) in [
        ("src", "", "a", false),
        ("src", "", "z", true),
        ("acme.src", "", "a", true),
        ("src", "here", "a", true),
        ("src", "z", "z", false),
        ("src", "gone", "a", false),
        ("src", "gone", "z", true),
    ] {
        let (mut bench, github) = setup();
        bench.sources = Arc::new([source(id, named)].into_iter().collect());
        let node = bench.start().await;
        secs_with_peer(70, (&bench, &node), peer, true).await;
        github.send_hooks(&[("a", 502)]);
        secs_with_peer(NEXT_LISTING_S, (&bench, &node), peer, true).await;
        assert_eq!(github.redelivered() == "a", polls, "{id} {named} {peer}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stand_in_finishes_its_hooks_and_reports_a_gap_only_if_no_node_has_polled() {
    let (mut bench, github) = setup();
    bench.sources = Arc::new([source("src", "peer")].into_iter().collect());
    let node = bench.start().await;
    let after = async |seconds, is_peer_ready| {
        secs_with_peer(seconds, (&bench, &node), "peer", is_peer_ready).await;
        let CatchUpStatus { state, missing, gap_to_at, .. } = status(&node);
        (state == CatchUpActivity::Ok, missing, gap_to_at.is_some())
    };
    let skip_hours = |hours| {
        github.skip_hours(hours);
        bench.clock.step_ms(hours * 3_600_000);
    };
    github.log().outcome = None;
    github.send_hooks(&[("before", 502)]);
    skip_hours(30);
    assert_eq!(after(70, true).await, (false, 0, false));
    assert_eq!(after(10, false).await, (true, 1, false));
    github.send_hooks(&[("of_peer", 502)]);
    assert_eq!(after(60, true).await, (true, 2, false));
    github.record("of_peer", 201, true);
    github.log().outcome = Some(201);
    assert_eq!(after(3 * NEXT_LISTING_S, true).await, (false, 0, false));
    assert_eq!(github.redelivered(), "before before");
    for has_peer_polled in [true, false] {
        after(5, true).await;
        skip_hours(100);
        after(5, has_peer_polled).await;
        assert_eq!(after(20, false).await, (true, 0, !has_peer_polled));
    }
}

#[tokio::test(start_paused = true)]
async fn an_off_duty_node_lists_rarely_and_requests_hooks_once_its_peer_recovers_none() {
    let (mut bench, github) = setup();
    bench.sources = Arc::new([source("src", "")].into_iter().collect());
    let node = bench.start().await;
    let after = async |seconds| {
        secs_with_peer(seconds, (&bench, &node), "a", true).await;
        github.redelivered()
    };
    after(700).await;
    assert_eq!(github.log().requests.len(), 1);
    github.send_hooks(&[("x", 502), ("y", 502), ("z", 502)]);
    assert_eq!(after(700).await, "");
    github.record("x", 201, true);
    assert_eq!(after(300).await, "");
    assert_eq!(after(2 * NEXT_LISTING_S).await, "y z");
    assert_eq!(status(&node).state, CatchUpActivity::OtherNode);
}

impl GitHub {
    /// Adds a failed delivery among those from `minutes` ago.
    fn list_late(&self, guid: &str, minutes: u64) {
        let at = format_instant(self.clock.now_ms() - minutes * 60_000);
        let mut log = self.log();
        let index =
            log.deliveries.partition_point(|known| known["delivered_at"].as_str() < Some(&at));
        log.deliveries.insert(index, json!({"guid": guid, "event": "push", "delivered_at": at, "status_code": 502, "redelivery": false}));
        for (id, delivery) in log.deliveries.iter_mut().enumerate() {
            delivery["id"] = json!(id);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_delivery_that_is_listed_late_is_requested_and_no_earlier_one_again() {
    let (bench, github) = setup();
    github.send_hooks(&[("too-large", 413), ("failed", 502)]);
    let node = bench.start().await;
    for _ in 0..2 {
        secs(NEXT_LISTING_S).await;
        github.skip_hours(13);
    }
    for _ in 0..20 {
        github.send_hooks(&[("fine", 201); PAGE]);
        github.clock.step_ms(600_000);
    }
    secs(2 * NEXT_LISTING_S).await;

    // The first is on a page that every listing reads. The others need a recheck of each kind.
    for (guid, minutes, hours_to_next_recheck) in
        [("15-minutes", 15, 0), ("1-hour", 50, 1), ("1-day", 1_440, 6)]
    {
        github.list_late(guid, minutes);
        github.skip_hours(hours_to_next_recheck);
        secs(2 * NEXT_LISTING_S).await;
        assert!(github.redelivered().ends_with(guid), "{}", github.redelivered());
    }
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "failed 15-minutes 1-hour 1-day");
    let CatchUpStatus { state, missing, abandoned, .. } = status(&node);
    assert_eq!((state, missing, abandoned), (CatchUpActivity::Ok, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_start_repeats_the_recheck_that_it_may_have_interrupted() {
    let (bench, github) = setup();
    for _ in 0..20 {
        github.send_hooks(&[("fine", 201); PAGE]);
        github.clock.step_ms(600_000);
    }
    let node = bench.start().await;
    secs(NEXT_LISTING_S).await;
    node.stop(std::time::Duration::from_secs(30)).await;

    github.list_late("1-day", 1_440);
    let _node = bench.start().await;
    secs(NEXT_LISTING_S).await;
    assert_eq!(github.redelivered(), "1-day");
}
