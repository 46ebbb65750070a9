//! A node with two sinks, and random hooks whose deliveries are in every state.

use ankusa_actors::ports::{AttemptTerms, Attempted, Delivery};
use async_trait::async_trait;
use proptest::prelude::{Just, Strategy, prop_oneof};
use proptest::{collection, option, sample};

use super::*;

const SINKS: [&str; 2] = ["billing", "audit"];

/// The duration of a first attempt that stays pending. No test lasts that long.
const LONG: Duration = Duration::from_secs(240);

pub(super) struct NamedSink(&'static str, pub(super) SimSink);

#[async_trait]
impl Sink for NamedSink {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn name(&self) -> Option<&str> {
        Some(self.0)
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        self.1.deliver(delivery).await
    }

    async fn attempt(&self, delivery: &Delivery, _: AttemptTerms<'_>) -> Attempted {
        let mut attempted = Attempted::from((self.deliver(delivery).await, None));
        attempted.status = matches!(attempted.outcome, Outcome::RetryAfter { .. }).then_some(500);
        attempted
    }
}

/// The state in which a new delivery comes to rest.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fate {
    Delivered,
    Pending,
    Retrying,
    Dead,
}

/// A hook, with the fates of its deliveries to both sinks.
#[derive(Clone, Debug)]
pub(super) struct PlannedHook {
    source: &'static str,
    event_type: &'static str,
    fates: [Fate; 2],
    copy: Option<[Fate; 2]>,
}

pub(super) fn hooks() -> impl Strategy<Value = Vec<PlannedHook>> {
    let fate = || sample::select(&[Fate::Delivered, Fate::Pending, Fate::Retrying, Fate::Dead]);
    let fates = || [fate(), fate()];
    let source = prop_oneof![3 => Just("src"), 1 => Just("other")];
    let event_type = prop_oneof![3 => Just("push"), 1 => Just("ping")];
    let hook = (source, event_type, fates(), option::weighted(0.4, fates()));
    let hook = hook.prop_map(|(source, event_type, fates, copy)| PlannedHook {
        source,
        event_type,
        fates,
        copy,
    });
    collection::vec(hook, 3..8)
}

/// A node with two named sinks. In the source `src`, the second selects only pushes.
pub(super) struct TwoSinks {
    pub(super) rig: Rig,
    pub(super) sinks: [Arc<NamedSink>; 2],
    pub(super) node: Node,
    pub(super) admin: Admin,
}

impl TwoSinks {
    pub(super) async fn start() -> Self {
        let sinks = SINKS.map(|name| Arc::new(NamedSink(name, SimSink::new(HTTP, "http"))));
        let source = |id| Source {
            sinks: sinks.iter().map(|sink| sink.clone() as Arc<dyn Sink>).collect(),
            ..open_source(id, "acme", &[HTTP, HTTP])
        };
        let filters = [json!({"event_type": ["push", "ping"]}), json!({"event_type": "push"})];
        let filtered = Source { answers: filtering(&filters, "archive"), ..source("src") };

        let mut rig = Rig::new();
        // A resend ends the pause after a throttle, which would start the deliveries of other hooks.
        rig.bench.settings.dispatch.breaker_failures = 0;
        rig.bench.sources = Arc::new([filtered, source("other")].into_iter().collect());
        let (node, admin) = rig.start().await;
        Self { rig, sinks, node, admin }
    }

    pub(super) fn set_fates(&self, fates: [Fate; 2]) {
        for (sink, fate) in self.sinks.iter().zip(fates) {
            sink.1.slow(if matches!(fate, Fate::Pending) { LONG } else { Duration::ZERO });
            sink.1.answer_otherwise(match fate {
                Fate::Delivered | Fate::Pending => Outcome::Ok,
                Fate::Retrying => {
                    Outcome::RetryAfter { ms: 240_000, reason: "worker answered 500".to_owned() }
                }
                Fate::Dead => Outcome::Permanent("worker answered 422".to_owned()),
            });
        }
    }

    pub(super) async fn receive(&self, hook: &PlannedHook) -> HookId {
        self.set_fates(hook.fates);
        let id = send(&self.node, hook.source, hook.event_type, "").await.unwrap();
        millis(200).await;

        if let Some(fates) = hook.copy {
            self.set_fates(fates);
            let fetched = self.node.addresses().archive.fetch(id, LocalSearch::All).await;
            let Ok(Fetched::Found(hook)) = fetched else { panic!("{fetched:?}") };
            self.admin.redeliver(&hook, RedeliveryOptions::default()).await.unwrap();
            millis(200).await;
        }
        id
    }
}
