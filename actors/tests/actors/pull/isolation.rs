//! One queue, consumer or worker does not affect another, and a backlog can move between sinks.

use ankusa_actors::dispatch::ReplayOptions;
use ankusa_actors::model::bulk::{Purgeable, Selection};
use ankusa_actors::ports::Delivery;
use async_trait::async_trait;

use super::*;
use crate::common::{HTTP, attention, of_tenant};

const MIB: u64 = 1 << 20;

/// A sink with a name, whose worker is down.
struct Down(&'static str);

#[async_trait]
impl Sink for Down {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn name(&self) -> Option<&str> {
        Some(self.0)
    }

    async fn deliver(&self, _: &Delivery) -> Outcome {
        secs(1).await;
        Outcome::Retry("down".to_owned())
    }
}

fn of_sinks(id: &str, sinks: Vec<Arc<dyn Sink>>) -> Source {
    Source { trust_url_tenant: true, ..Source::new(id, sinks) }
}

fn pull(name: &str) -> Arc<dyn Sink> {
    Arc::new(SimSink::pull(name, POLICY))
}

/// The queues `src/jobs` and `src/other`.
fn two_queues() -> Bench {
    bench(of_sinks("src", vec![pull("jobs"), pull("other")]))
}

impl Rig {
    async fn receive_from(&self, name: &str, wait_s: u64) -> Result<Received, PullError> {
        let (queue, wait) = (QueueName::parse(name).unwrap(), Duration::from_secs(wait_s));
        self.node.addresses().dispatch.receive(queue, 1, wait, None).await
    }

    fn change_to(&self, source: Source) {
        self.admin.reconfigure(&[source].into_iter().collect(), &self.bench.settings.rate_limits);
    }
}

#[tokio::test(start_paused = true)]
async fn two_names_with_one_hash_are_two_queues() {
    let (pay, dev) = ("pay/q0bab14d18c122", "dev/qd248ae149a9bf");
    assert_eq!(QueueName::parse(pay).unwrap().id(), QueueName::parse(dev).unwrap().id());
    for (dev_sink, expected) in [("q", Err(PullError::NoQueue)), (&dev[4..], Ok(0))] {
        let mut bench = bench(source(POLICY));
        let sources =
            [of_sinks("pay", vec![pull(&pay[4..])]), of_sinks("dev", vec![pull(dev_sink)])];
        bench.sources = Arc::new(sources.into_iter().collect());
        let rig = Rig::on(bench).await;
        rig.try_send_to("acme/pay", "a payment").await.unwrap();
        assert_eq!(rig.receive_from(dev, 1).await.map(|it| it.messages.len()), expected);
        let leased = rig.receive_from(pay, 1).await.unwrap().messages.remove(0);
        let rig = rig.restart().await;
        let verdicts = vec![(leased.receipt, RELEASE)];
        let decided =
            rig.node.addresses().dispatch.decide(QueueName::parse(pay).unwrap(), verdicts).await;
        assert_eq!(decided, Ok(vec![Ok(())]));
    }
}

#[tokio::test(start_paused = true)]
async fn the_long_polls_of_one_queue_do_not_block_those_of_another() {
    let rig = Rig::on(two_queues()).await;
    let waiting: Vec<_> = (0..MAX_WAITING).map(|_| rig.long_poll()).collect();
    secs(1).await;
    assert_eq!(lines(&rig.receive_from("src/other", 1).await.unwrap().messages), NONE);
    assert_eq!(waiting.iter().filter(|it| it.is_finished()).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_unsent_responses_of_one_queue_do_not_block_another() {
    let mut bench = two_queues();
    bench.settings.dispatch.max_inflight_bytes = 1 << 20;
    let rig = Rig::on(bench).await;
    rig.send("acme", &["a".repeat(600 << 10).as_str(); 3]).await;
    secs(1).await;
    let unsent = rig.receive(2).await.unwrap();
    let other = rig.receive_from("src/other", 0).await.unwrap();
    assert_eq!((unsent.messages.len(), other.messages.len()), (2, 1));
    assert_eq!(lines(&rig.receive_from("src/other", 0).await.unwrap().messages), NONE);
}

#[tokio::test(start_paused = true)]
async fn reported_failures_open_the_breaker_whose_probe_is_the_most_promising_hook() {
    let rig = Rig::new().await;
    rig.send("acme", &["1", "2", "3", "4", "5", "waiting", "newest"]).await;
    let fail = async |message| {
        rig.decide(&message, report(Outcome::Retry("500".to_owned()), 500, "")).await.unwrap()
    };
    for _ in 0..5 {
        fail(rig.one().await).await;
    }
    assert_eq!(lines(&rig.poll().await), NONE);
    secs(20).await;
    let mut probe = rig.poll().await;
    assert_eq!((lines(&probe), lines(&rig.poll().await)), (vec!["newest #1".to_owned()], vec![]));
    fail(probe.remove(0)).await;
    // A new hook causes a probe before the wait of two seconds has ended.
    rig.send("acme", &["good"]).await;
    secs(1).await;
    let probe = rig.poll().await;
    assert_eq!(lines(&probe), ["good #1"]);
    rig.decide(&probe[0], Verdict::Delete).await.unwrap();
    let mut leased = vec![rig.one().await, rig.one().await];
    assert_eq!(lines(&rig.poll().await), NONE, "the ramp-up starts at two");
    for _ in 2..6 {
        rig.decide(&leased.remove(0), Verdict::Delete).await.unwrap();
        leased.push(rig.one().await);
    }
    assert_eq!(lines(&rig.poll().await), NONE);
}

#[tokio::test(start_paused = true)]
async fn a_reported_throttle_pauses_the_queue_and_a_purged_probe_is_replaced() {
    let rig = Rig::new().await;
    rig.send("acme", &["a"; 9]).await;
    // A long lease does not count against the ramp-up.
    rig.one().await;
    let throttle = Outcome::RetryAfter { ms: 3_000, reason: "429".to_owned() };
    rig.decide(&rig.one().await, report(throttle, 429, "")).await.unwrap();
    assert_eq!(lines(&rig.poll().await), NONE);
    secs(3).await;
    for _ in 0..5 {
        rig.decide(&rig.one().await, report(Outcome::Retry("500".to_owned()), 500, ""))
            .await
            .unwrap();
    }
    secs(2).await;
    rig.one().await;
    rig.admin.purge(of_tenant("acme", [Purgeable::Inflight]), None, false).await.unwrap();
    assert_eq!(rig.poll().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_reported_timeout_limits_the_leases_and_a_poll_gets_all_the_room() {
    for (reason, after_s, expected) in [
        ("no answer from host within 5000 ms", 5, 2),
        ("worker answered 504", 5, 2),
        ("worker answered 504", 0, 10),
    ] {
        let rig = Rig::new().await;
        rig.send("acme", &["a"; 20]).await;
        let leased = rig.receive(8).await.unwrap().messages;
        secs(after_s).await;
        for message in &leased[..4] {
            rig.decide(message, report(Outcome::Ok, 200, "")).await.unwrap();
        }
        for message in &leased[4..] {
            rig.decide(message, report(Outcome::Retry(reason.to_owned()), 504, "")).await.unwrap();
        }
        // Leases that expire change nothing.
        for _ in 0..2 {
            assert_eq!(rig.receive(10).await.unwrap().messages.len(), expected, "{reason}");
            secs(60).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_queue_that_expires_loses_its_oldest_messages_when_space_is_short() {
    let lane = Some(OrderBy::Header("lane".to_owned()));
    for (by, is_head_leased) in [(None, false), (lane.clone(), false), (lane, true)] {
        let expiring = PullPolicy { expire_after_ms: Some(86_400_000), ..POLICY };
        let bench = bench(Source {
            lanes: LaneRules::new([by, None]),
            ..of_sinks("src", vec![Arc::new(SimSink::pull("jobs", expiring)), pull("other")])
        });
        bench.disk.resize(512 * MIB, 4_096 * MIB);
        let rig = Rig::on(bench).await;
        for first in 'a'..='j' {
            rig.send("acme", &[&format!("_{}", first.to_string().repeat(999_999))]).await;
        }
        secs(10).await;
        assert_eq!(rig.status().await.expired, 0);
        let mut head = None;
        if is_head_leased {
            head = Some(rig.one().await);
        }
        let state = rig.node.addresses().store.state();
        let spare =
            state.limits.usable_bytes(&state.room.unwrap()) - state.limits.resume_free_bytes * 2;
        rig.bench.disk.resize(state.room.unwrap().free_bytes - spare - MIB, 4_096 * MIB);
        secs(2).await;
        assert!(rig.node.addresses().store.state().accepting);
        rig.bench.disk.resize(512 * MIB, 4_096 * MIB);
        secs(10).await;
        if let Some(head) = head {
            rig.decide(&head, Verdict::Delete).await.unwrap();
        }
        let mut left = String::new();
        while let [message] = &rig.receive(1).await.unwrap().messages[..] {
            left.push(message.delivery.envelope.body[1].into());
            rig.decide(message, Verdict::Delete).await.unwrap();
        }
        assert!(left.len() < 9 && "abcdefghij".ends_with(&left) && left.ends_with("ij"), "{left}");
        assert!(
            lines(&rig.receive_from("src/other", 0).await.unwrap().messages)[0].starts_with("_a")
        );
        assert!(attention(&rig.admin).await.iter().any(|item| item.kind == "hooks_expired_early"));
    }
}

#[tokio::test(start_paused = true)]
async fn messages_that_wait_for_a_retry_are_deleted_when_space_is_short() {
    let mut bench = bench(source(PullPolicy { expire_after_ms: Some(86_400_000), ..POLICY }));
    let retry = &mut bench.settings.dispatch.retry;
    (retry.base_ms, retry.max_ms, retry.jitter) = (3_600_000, 3_600_000, false);
    bench.disk.resize(512 * MIB, 4_096 * MIB);
    let rig = Rig::on(bench).await;
    for _ in 0..5 {
        rig.send("acme", &[&"a".repeat(1_000_000)]).await;
        rig.decide(&rig.one().await, RELEASE).await.unwrap();
    }
    secs(10).await;
    assert_eq!(rig.status().await.expired, 0);
    let state = rig.node.addresses().store.state();
    let spare =
        state.limits.usable_bytes(&state.room.unwrap()) - state.limits.resume_free_bytes * 2;
    rig.bench.disk.resize(state.room.unwrap().free_bytes - spare - MIB, 4_096 * MIB);
    secs(5).await;
    assert!(rig.node.addresses().store.state().accepting && rig.status().await.expired > 0);
    assert!(rig.poll().await.is_empty(), "a backoff has ended early");
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_keeps_its_name_keeps_its_backlog_when_its_type_changes() {
    let mut bench = bench(of_sinks("src", vec![Arc::new(Down("jobs"))]));
    bench.settings.dispatch.breaker_failures = 0;
    let mut rig = Rig::on(bench).await;
    rig.send("acme", &["a"; 50]).await;
    rig.change_to(source(POLICY));
    secs(15).await;
    let leased = rig.poll().await;
    assert_eq!((leased.len(), rig.dead().await.len()), (50, 0));
    rig.bench.sources = Arc::new([source(POLICY)].into_iter().collect());
    let rig = rig.restart().await;
    assert_eq!(rig.decide(&leased[0], Verdict::Extend { ms: 1_000 }).await, Ok(()));
    rig.change_to(of_sinks("src", vec![Arc::new(Down("jobs"))]));
    secs(60).await;
    let dead = rig.dead().await;
    assert!(dead.len() == 50 && dead.iter().all(|it| it["reason"] == "down"), "{dead:?}");
}

#[tokio::test(start_paused = true)]
async fn dead_letters_of_a_removed_sink_can_be_replayed_to_another_and_join_its_lanes() {
    let rig = Rig::on(bench(of_sinks("src", vec![pull("old"), pull("older")]))).await;
    rig.send("acme", &["a1", "a2", "b1"]).await;
    rig.change_to(ordered(POLICY));
    secs(5).await;
    let step = |to_sink: &str| {
        let options =
            ReplayOptions { to_sink: Some(to_sink.to_owned()), ..ReplayOptions::default() };
        ReplayStep::new(Selection::of_sink("src", "old"), options)
    };
    assert!(rig.admin.replay(step("missing")).await.is_err());
    let replayed = rig.admin.replay(step("jobs")).await.unwrap();
    assert_eq!((replayed.replayed.moved, rig.dead().await.len()), (3, 3));
    let heads = rig.poll().await;
    assert_eq!(lines(&heads), ["a1 #1", "b1 #1"]);
    rig.decide(&heads[0], Verdict::Delete).await.unwrap();
    assert_eq!(lines(&rig.poll().await), ["a2 #1"]);
    let history = rig.history(heads[0].delivery.envelope.id).await;
    assert_eq!(
        (&history["deliveries"][0]["sink"], &history["deliveries"][0]["replayed_to"]),
        (&json!("old"), &json!("jobs")),
        "{history}"
    );
}
