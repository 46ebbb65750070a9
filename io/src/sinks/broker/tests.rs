//! The publisher and the sink, with a client that the test controls.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use async_trait::async_trait;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::*;

/// A request: the `received_at_ms` of its messages, and the way to respond.
type Request = (Vec<u64>, oneshot::Sender<Published>);

#[derive(Clone)]
struct Fake {
    requests: mpsc::UnboundedSender<Request>,
    connects: Arc<AtomicUsize>,
    closes: Arc<AtomicUsize>,
    /// Makes the publisher's own task panic once.
    must_panic: Arc<AtomicBool>,
}

#[async_trait]
impl BrokerAdapter for Fake {
    async fn connect(&self) -> Result<Box<dyn BrokerClient>, PublishError> {
        self.connects.fetch_add(1, SeqCst);
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl BrokerClient for Fake {
    async fn publish(&self, message: &Message) -> Published {
        self.publish_batch(std::slice::from_ref(message)).await.map(|_| ())
    }

    /// Panics if the test drops the request.
    async fn publish_batch(&self, messages: &[Message]) -> Result<Vec<Published>, PublishError> {
        let (respond, response) = oneshot::channel();
        self.requests
            .send((messages.iter().map(|it| it.received_at_ms).collect(), respond))
            .unwrap();
        response.await.unwrap().map(|()| vec![Ok(()); messages.len()])
    }

    fn is_closed(&self) -> bool {
        assert!(!self.must_panic.swap(false, SeqCst), "told to panic");
        false
    }

    async fn close(&self) {
        sleep(Duration::from_millis(10)).await;
        self.closes.fetch_add(1, SeqCst);
    }
}

#[derive(Default)]
struct ConfigErrors(AtomicUsize);

impl Events for ConfigErrors {
    fn emit(&self, event: &Event<'_>) {
        if matches!(
            event,
            Event::Dispatch(DispatchEvent::Broker { event: BrokerEvent::ConfigError, .. })
        ) {
            self.0.fetch_add(1, SeqCst);
        }
    }
}

struct Rig {
    sink: Arc<BrokerSink>,
    fake: Fake,
    requests: mpsc::UnboundedReceiver<Request>,
    config_errors: Arc<ConfigErrors>,
}

impl Rig {
    /// A Pub/Sub sink with these keys, and the default timeout of 5 s.
    fn new(keys: &Value) -> Self {
        let mut spec = json!({"type": "google_pubsub", "project": "p", "topic": "t"});
        spec.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
        let spec: BrokerSinkSpec = serde_json::from_value(spec).unwrap();
        let (sender, requests) = mpsc::unbounded_channel();
        let (connects, closes, must_panic) = Default::default();
        let fake = Fake { requests: sender, connects, closes, must_panic };
        let config_errors = Arc::<ConfigErrors>::default();
        let reporter =
            BrokerReporter { sink: "fake", events: Some(Arc::clone(&config_errors) as _) };
        let (limits, timeout) = (spec.limits(None), Duration::from_secs(5));
        let settings = PublisherSettings {
            servers: "fake:1".into(),
            limits,
            timeout,
            idle_timeout: None,
            reporter,
        };
        let publisher = Arc::new(Publisher::new(Arc::new(fake.clone()), settings));
        let sink = Arc::new(BrokerSink::new(&spec, "test".into(), publisher).unwrap());
        Self { sink, fake, requests, config_errors }
    }

    fn deliver(&self, tenant: &str, number: u64) -> JoinHandle<Outcome> {
        let envelope = Envelope {
            id: HookId::v7(number, 0),
            source_id: "demo".into(),
            tenant_id: Some(tenant.into()),
            received_at_ms: number,
            method: "POST".into(),
            path: "/".into(),
            query: None,
            headers: Vec::new(),
            content_type: None,
            body: "{}".into(),
            dedupe_key: None,
            verification: None,
        };
        let delivery = Delivery {
            envelope: Arc::new(envelope),
            attempt: 1,
            replay_id: None,
            forwarded: Vec::new(),
        };
        let sink = Arc::clone(&self.sink);
        tokio::spawn(async move { sink.deliver(&delivery).await })
    }

    /// Returns the next request, unless there is none within a second.
    async fn request(&mut self) -> Option<Request> {
        timeout(Duration::from_secs(1), self.requests.recv()).await.ok()?
    }

    async fn confirm(&mut self) -> Vec<u64> {
        let (numbers, respond) = self.request().await.unwrap();
        respond.send(Ok(())).unwrap();
        numbers
    }
}

#[tokio::test(start_paused = true)]
async fn a_lane_waits_for_its_abandoned_message_and_drops_one_that_was_never_sent() {
    let mut rig = Rig::new(&json!({"ordered": true}));
    let first = rig.deliver("a", 1);
    let (_, late) = rig.request().await.unwrap();
    let timed_out =
        Outcome::Retry("google_pubsub: no confirmation from fake:1 within 5000 ms".into());
    assert_eq!(first.await.unwrap(), timed_out);
    assert_eq!(rig.deliver("a", 2).await.unwrap(), timed_out);

    let (next, _other_lane) = (rig.deliver("a", 3), rig.deliver("b", 4));
    assert_eq!(rig.confirm().await, [4]);
    assert!(rig.request().await.is_none());
    late.send(Ok(())).unwrap();
    assert_eq!((rig.confirm().await, next.await.unwrap()), (vec![3], Outcome::Ok));
    assert_eq!(rig.fake.connects.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_never_responds_or_panics_is_closed_before_its_lane_continues() {
    let mut rig = Rig::new(&json!({"ordered": true}));
    rig.deliver("a", 1);
    let _unanswered = rig.request().await.unwrap();
    sleep(Duration::from_millis(29_500)).await;
    let second = rig.deliver("a", 2);
    let request = rig.request().await.unwrap();
    assert_eq!((rig.fake.closes.load(SeqCst), rig.fake.connects.load(SeqCst)), (1, 2));

    drop(request);
    assert_eq!(
        second.await.unwrap(),
        Outcome::Retry("google_pubsub: the client of fake:1 failed".into())
    );
    rig.deliver("a", 3);
    assert_eq!((rig.confirm().await, rig.fake.connects.load(SeqCst)), (vec![3], 3));
    assert_eq!(rig.fake.closes.load(SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn a_publisher_that_panics_closes_its_client_and_delivers_later_messages() {
    let mut rig = Rig::new(&json!({"ordered": true, "batch_max_inflight": 1}));
    let sent = rig.deliver("a", 1);
    let _unanswered = rig.request().await.unwrap();
    rig.fake.must_panic.store(true, SeqCst);
    for attempt in [rig.deliver("b", 2), sent] {
        let failed = Outcome::Retry("google_pubsub: the client of fake:1 failed".into());
        assert_eq!(attempt.await.unwrap(), failed);
    }
    let later = rig.deliver("a", 3);
    assert_eq!((rig.confirm().await, later.await.unwrap()), (vec![3], Outcome::Ok));
    assert_eq!((rig.fake.closes.load(SeqCst), rig.fake.connects.load(SeqCst)), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn tenants_take_turns_in_a_batch_and_a_full_queue_defers() {
    let keys =
        json!({"batch_max_entries": 3, "batch_max_inflight": 1, "batch_queue_tenant_max": 4});
    let mut rig = Rig::new(&keys);
    rig.deliver("a", 0);
    let (_, first) = rig.request().await.unwrap();
    let mut attempts: Vec<_> = (1..=5).map(|number| rig.deliver("a", number)).collect();
    rig.deliver("b", 11);
    let refused = attempts.pop().unwrap().await.unwrap();
    let Outcome::Deferred { ms: 1..=500, reason } = refused else { panic!() };
    assert!(reason.contains("batch_queue_full"), "{reason}");

    first.send(Ok(())).unwrap();
    assert_eq!([rig.confirm().await, rig.confirm().await], [vec![1, 11, 2], vec![3, 4]]);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_batch_is_halved_a_limited_number_of_times() {
    for (invalid, dead, retried) in [(5..6, 1, 0), (0..32, 10, 22)] {
        let mut rig = Rig::new(&json!({}));
        let attempts: Vec<_> = (0..32).map(|number| rig.deliver("a", number)).collect();
        while let Some((numbers, respond)) = rig.request().await {
            let is_valid = !numbers.iter().any(|number| invalid.contains(number));
            respond
                .send(if is_valid { Ok(()) } else { Err(PublishError::permanent("bad")) })
                .unwrap();
        }
        let outcomes = futures_util::future::try_join_all(attempts).await.unwrap();
        let count = |wanted: Outcome| outcomes.iter().filter(|outcome| **outcome == wanted).count();
        assert_eq!(count(Outcome::Permanent("google_pubsub: bad".into())), dead);
        assert_eq!(count(Outcome::Retry("google_pubsub: batch_rejected: bad".into())), retried);
        assert_eq!(count(Outcome::Ok), 32 - dead - retried);
    }
}

#[tokio::test(start_paused = true)]
async fn a_configuration_error_is_permanent_counted_and_printable() {
    let mut rig = Rig::new(&json!({}));
    let attempt = rig.deliver("a", 1);
    rig.request().await.unwrap().1.send(Err(PublishError::config("no\nsuch \u{1b}topic"))).unwrap();
    assert_eq!(
        attempt.await.unwrap(),
        Outcome::Permanent("google_pubsub: no such \u{fffd}topic".into())
    );
    assert_eq!(rig.config_errors.0.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn messages_behind_a_working_broker_are_sent_or_deferred_and_those_behind_a_silent_one_fail()
{
    let mut rig = Rig::new(&json!({"ordering_key": "k", "batch": false}));
    let attempts: Vec<_> = (0..10).map(|number| rig.deliver("a", number)).collect();
    // The eighth request would start after 28 s, which leaves it less than the timeout.
    for _ in 0..7 {
        let (_, respond) = rig.request().await.unwrap();
        sleep(Duration::from_secs(4)).await;
        respond.send(Ok(())).unwrap();
    }
    assert!(rig.request().await.is_none());
    let outcomes = futures_util::future::try_join_all(attempts).await.unwrap();
    assert_eq!(outcomes[..7], vec![Outcome::Ok; 7]);
    assert!(
        outcomes[7..].iter().all(|outcome| matches!(outcome, Outcome::Deferred { .. })),
        "{outcomes:?}"
    );

    for attempt in [10, 11].map(|number| rig.deliver("a", number)) {
        assert!(matches!(attempt.await.unwrap(), Outcome::Retry(_)));
    }
}

#[tokio::test(start_paused = true)]
async fn only_responses_to_earlier_messages_extend_the_timeout_of_one_that_was_sent() {
    let mut rig = Rig::new(&json!({"batch": false}));
    let mut sent = Vec::new();
    for number in 0..4 {
        sent.push((rig.deliver("a", number), rig.request().await.unwrap().1));
        sleep(Duration::from_millis(10)).await;
    }
    let [hanging, first, second, expired] = sent.try_into().unwrap();
    for (attempt, respond) in [first, second] {
        sleep(Duration::from_secs(4)).await;
        respond.send(Ok(())).unwrap();
        assert_eq!(attempt.await.unwrap(), Outcome::Ok);
    }
    assert!(hanging.0.is_finished());
    assert!(matches!(hanging.0.await.unwrap(), Outcome::Retry(_)));
    expired.1.send(Err(PublishError::transient("expired in the library's queue"))).unwrap();
    assert!(matches!(expired.0.await.unwrap(), Outcome::Deferred { .. }));
}
