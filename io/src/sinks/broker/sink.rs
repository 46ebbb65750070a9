//! The [`Sink`] of every broker: it builds the message, waits for the confirmation and derives the outcome.

use std::sync::Arc;

use ankusa_actors::model::delivery::response_text;
use ankusa_actors::model::message::{Draft, throttle_ms};
use ankusa_actors::model::sink_policy::SinkPolicy;
use ankusa_actors::model::sink_spec::SinkSpecError;
use ankusa_actors::model::sink_spec::broker::{Broker, BrokerSinkSpec};
use ankusa_actors::ports::{AttemptTerms, Attempted, BrokerEvent, Delivery, Outcome, Sink};
use async_trait::async_trait;
use tokio::time::Instant;

use super::publisher::Publisher;
use super::{ErrorClass, Message, PublishError};

pub(in crate::sinks) struct BrokerSink {
    spec: BrokerSinkSpec,
    policy: SinkPolicy,
    instance: Arc<str>,
    publisher: Arc<Publisher>,
}

impl BrokerSink {
    pub(super) fn new(
        spec: &BrokerSinkSpec,
        instance: Arc<str>,
        publisher: Arc<Publisher>,
    ) -> Result<Self, SinkSpecError> {
        Ok(Self { spec: spec.clone(), policy: spec.policy()?, instance, publisher })
    }

    fn draft<'a>(&'a self, delivery: &'a Delivery) -> Draft<'a> {
        Draft {
            sink: &self.spec,
            instance: &self.instance,
            envelope: &delivery.envelope,
            replay_id: delivery.replay_id.as_deref(),
            forwarded: &delivery.forwarded,
        }
    }

    /// Returns the identity of the sequence that a message must stay in, if there is one.
    fn lane(&self, message: &Message) -> Option<String> {
        let key = match &self.spec.broker {
            Broker::Sqs(spec) => message.key.as_ref().filter(|_| spec.is_fifo()),
            Broker::PubSub(_) => message.key.as_ref(),
            Broker::Kafka(_) | Broker::Nats(_) | Broker::RabbitMq(_) | Broker::Redis(_) => {
                message.ordering_key.as_ref()
            }
        };
        key.map(|key| format!("{}\n{key}", message.destination))
    }

    async fn publish(
        &self,
        delivery: &Delivery,
        claim: Option<&str>,
        deadline: Option<Instant>,
    ) -> Outcome {
        let message = match self.draft(delivery).message(claim) {
            Ok(message) => message,
            Err(error) => return self.outcome(&error, delivery.attempt),
        };

        let lane = self.lane(&message);
        match self.publisher.publish(message, delivery.envelope.tenant(), lane, deadline).await {
            Ok(()) => Outcome::Ok,
            Err(error) => self.outcome(&error, delivery.attempt),
        }
    }

    fn outcome(&self, error: &PublishError, attempt: u32) -> Outcome {
        // The text may come from the broker.
        let reason =
            format!("{}: {}", self.kind(), response_text(&error.reason).unwrap_or_default());
        match error.class {
            ErrorClass::Permanent => Outcome::Permanent(reason),
            ErrorClass::Config => {
                self.publisher.settings().reporter.emit(BrokerEvent::ConfigError);
                Outcome::Permanent(reason)
            }
            ErrorClass::Throttled => {
                Outcome::RetryAfter { ms: throttle_ms(attempt, rand::random()), reason }
            }
            ErrorClass::Deferred => {
                Outcome::Deferred { ms: throttle_ms(attempt, rand::random()), reason }
            }
            ErrorClass::Transient => Outcome::Retry(reason),
        }
    }
}

#[async_trait]
impl Sink for BrokerSink {
    fn module(&self) -> &'static str {
        self.spec.broker.module()
    }

    fn kind(&self) -> &'static str {
        self.spec.broker.kind()
    }

    fn name(&self) -> Option<&str> {
        self.spec.name.as_deref()
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        self.publish(delivery, None, None).await
    }

    async fn attempt(&self, delivery: &Delivery, terms: AttemptTerms<'_>) -> Attempted {
        Attempted::from((self.publish(delivery, terms.claim, Some(terms.deadline)).await, None))
    }

    fn inline_max_bytes(&self) -> Option<usize> {
        Some(self.spec.inline_max_bytes)
    }

    fn needs_claim(&self, delivery: &Delivery) -> bool {
        self.draft(delivery).needs_claim()
    }

    fn is_durable(&self) -> bool {
        self.spec.broker.is_durable()
    }

    fn destination(&self) -> Option<&str> {
        Some(&self.publisher.settings().servers)
    }

    fn policy(&self) -> SinkPolicy {
        self.policy
    }
}
