//! Builds sources from their specs, with sinks that deliver to the ledger.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::dispatch::{Report, Verdict};
use ankusa_actors::model::filter::Selector;
use ankusa_actors::model::pull::{PullPolicy, QueueName};
use ankusa_actors::model::sink_spec::SinkSpec;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::ports::sim::SimSink;
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use ankusa_actors::sources::{Answers, BuildSource, LaneRules, Source, SourceSetup, StoreSetup};
use ankusa_drills_replacement::{Config, Host, PULL_SINK, PULLED, SharedLedger};
use async_trait::async_trait;

use crate::common::{HTTP, open_source};

/// The time between the arrival of a delivery and its response.
const RESPONSE_DELAY: Duration = Duration::from_millis(15);

pub const RECEIVER: &str = "https://receiver.example";

pub fn of_host(host: Host, config: Config, ledger: &SharedLedger) -> SourceSetup {
    let builder = Builder(ledger.clone());
    let url = format!("{RECEIVER}/{host}");
    let specs = config.sources(&url);
    let build = |(id, spec): (&String, &serde_json::Value)| {
        builder.build(id, &serde_json::from_value(spec.clone()).unwrap()).unwrap()
    };
    let configured = Arc::new(specs.as_object().unwrap().iter().map(build).collect());
    SourceSetup {
        configured,
        store: Some(StoreSetup { builder: Arc::new(builder), max_sources: 9 }),
    }
}

/// Polls the pull sink of a host for the receiver. A message that the receiver rejects returns at the end of its lease.
pub async fn consume(admin: Admin, host: Host, ledger: SharedLedger) {
    let (dispatch, queue) =
        (&admin.dispatch, QueueName::parse(&format!("{PULLED}/{PULL_SINK}")).unwrap());
    loop {
        let received = dispatch.receive(queue.clone(), 10, Duration::from_secs(20), None).await;
        let mut messages = received.map(|it| it.messages).unwrap_or_default();
        messages.retain(|it| {
            ledger.enter().receive(
                &format!("/{host}/{PULL_SINK}"),
                &it.delivery.envelope.body,
                false,
            )
        });
        tokio::time::sleep(RESPONSE_DELAY).await;
        let done =
            || Verdict::Report(Report { outcome: Outcome::Ok, status: None, response: None });
        let _ = dispatch
            .decide(queue.clone(), messages.iter().map(|it| (it.receipt, done())).collect())
            .await;
    }
}

struct Builder(SharedLedger);

impl BuildSource for Builder {
    fn build(&self, id: &str, spec: &SourceSpec) -> Result<Source, String> {
        let sink = |sink: &SinkSpec| -> Arc<dyn Sink> {
            let SinkSpec::Http(http) = sink else {
                let policy = PullPolicy { visibility_timeout_ms: 2_000, expire_after_ms: None };
                return Arc::new(SimSink::pull(PULL_SINK, policy));
            };
            Arc::new(Receiver {
                ledger: self.0.clone(),
                url: http.url.clone(),
                name: http.name.clone(),
            })
        };
        let verifier = spec.verify.build().unwrap();
        let sinks: Vec<_> = spec.sinks.iter().map(sink).collect();
        Ok(Source {
            passed: verifier.passed(),
            verifier,
            answers: Answers { selector: Selector::of(spec).unwrap(), ..Answers::default() },
            on_verify_failure: spec.on_verify_failure,
            modules: Source::modules_of(&sinks),
            sinks,
            lanes: LaneRules::of(&spec.sinks),
            dedupe: spec.dedupe.as_ref().map(|dedupe| dedupe.build().unwrap()),
            trust_url_tenant: spec.trust_url_tenant,
            ..open_source(id, &spec.tenant, &[])
        })
    }
}

struct Receiver {
    ledger: SharedLedger,
    url: String,
    name: Option<String>,
}

#[async_trait]
impl Sink for Receiver {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        self.ledger.enter().identify(&delivery.envelope.body, delivery.envelope.id.as_str());
        let is_replay = delivery.replay_id.is_some();
        if !self.ledger.enter().receive(&self.url, &delivery.envelope.body, is_replay) {
            return Outcome::Retry("the receiver is off".to_owned());
        }
        tokio::time::sleep(RESPONSE_DELAY).await;
        Outcome::Ok
    }
}
