//! The parts that all broker sinks share.
//!
//! A [`BrokerSink`] builds the queue message and passes it to a *publisher*, the task that owns one client. Sinks with the
//! same connection settings share a publisher. The publisher queues messages, forms batches, and opens and closes the
//! client through the broker's [`BrokerAdapter`].

mod adapter;
mod network;
mod publisher;
mod queue;
mod request;
mod rotating;
mod sink;
#[cfg(test)]
mod tests;
mod wait;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use ankusa_actors::model::sink_spec::SinkSpecError;
use ankusa_actors::model::sink_spec::broker::{Address, Broker, BrokerSinkSpec};
use ankusa_actors::ports::lock;
use ankusa_actors::ports::{BrokerEvent, Clock, DispatchEvent, Event, Events};
use serde_json::json;
use url::Url;

pub(super) use self::adapter::{
    BrokerAdapter, BrokerClient, ErrorClass, Message, Pace, PublishError, Published,
};
pub(super) use self::network::BrokerNetwork;
use self::publisher::{Publisher, PublisherSettings};
use self::rotating::RotatingAdapter;
use self::sink::BrokerSink;
#[cfg(feature = "rabbitmq")]
pub(super) use self::wait::deferred;
use super::outbound::Outbound;
use crate::credentials::{CredentialFiles, Rebuild, Rotating, broker_with};

/// The node's settings that broker sinks use, and their publishers.
#[derive(Default)]
pub(super) struct Brokers {
    pub(super) instance: Arc<str>,
    pub(super) sink_concurrency: Option<usize>,
    pub(super) proxy: Option<BrokerProxy>,
    /// By connection settings. Only used while sinks are built. A publisher is dropped with its last sink.
    publishers: Mutex<BTreeMap<String, Weak<Publisher>>>,
}

/// `egress.proxy`, which only the brokers that speak HTTP use.
pub(super) struct BrokerProxy {
    pub(super) url: Url,
    /// `egress.proxy_dns`.
    pub(super) resolves_names: bool,
}

impl Brokers {
    /// Returns the publisher that has these connection settings, which is `new` if there was none.
    fn shared(&self, settings: String, new: Publisher) -> Arc<Publisher> {
        let mut publishers = lock(&self.publishers);
        if let Some(publisher) = publishers.get(&settings).and_then(Weak::upgrade) {
            return publisher;
        }

        // Do not prune on every insert: a boot may create ten thousand publishers.
        if publishers.len().is_power_of_two() {
            publishers.retain(|_, publisher| publisher.strong_count() > 0);
        }
        let publisher = Arc::new(new);
        publishers.insert(settings, Arc::downgrade(&publisher));
        publisher
    }
}

/// Reports the events of one type of sink.
#[derive(Clone)]
struct BrokerReporter {
    sink: &'static str,
    events: Option<Arc<dyn Events>>,
}

impl BrokerReporter {
    fn emit(&self, event: BrokerEvent) {
        if let Some(events) = &self.events {
            events.emit(&Event::Dispatch(DispatchEvent::Broker { sink: self.sink, event }));
        }
    }
}

/// Builds a sink without connecting. `files` is `None` for an API-managed source.
pub(super) fn build(
    spec: &BrokerSinkSpec,
    outbound: &Outbound,
    files: Option<CredentialFiles>,
) -> Result<BrokerSink, SinkSpecError> {
    let is_guarded = files.is_none();
    spec.check()?;
    if is_guarded {
        spec.check_own_credentials()?;
    }

    let addresses = spec.broker.addresses()?;
    let network = BrokerNetwork::new(spec, &addresses, outbound, is_guarded)?;
    let settings = PublisherSettings {
        servers: addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(","),
        limits: spec.limits(outbound.brokers.sink_concurrency),
        timeout: Duration::from_millis(spec.broker.timeout_ms().1),
        idle_timeout: (spec.idle_timeout_ms > 0)
            .then(|| Duration::from_millis(spec.idle_timeout_ms)),
        reporter: BrokerReporter { sink: spec.broker.kind(), events: outbound.events() },
    };

    // Sinks for which all of this is equal share a publisher.
    let key = json!([
        spec.broker.connection(),
        spec.tls_files(),
        settings.limits,
        spec.idle_timeout_ms,
        files.as_ref().map(CredentialFiles::templates)
    ]);

    // Built even if the publisher exists, so that each sink is validated.
    let clock = outbound.clock();
    let mut adapter = adapter_of(&spec.broker, addresses.clone(), network.clone(), &clock)?;

    // These clients may read a file themselves: an AWS profile, or `GOOGLE_APPLICATION_CREDENTIALS`.
    let is_stateless = matches!(spec.broker, Broker::Sqs(_) | Broker::PubSub(_));
    if let Some(files) = files
        && (is_stateless || !files.is_empty())
    {
        let spec = spec.clone();
        let rebuild = if is_stateless { Rebuild::OnReload } else { Rebuild::OnChange };
        let adapters = Rotating::new(adapter, files, rebuild, move |values| {
            let broker = broker_with(&spec, values)?.broker;
            let adapter = adapter_of(&broker, addresses.clone(), network.clone(), &clock);
            adapter.map_err(|error| error.to_string())
        });
        adapter = Arc::new(RotatingAdapter { adapters: Arc::new(adapters), is_stateless });
    }

    let publisher = outbound.brokers.shared(key.to_string(), Publisher::new(adapter, settings));
    BrokerSink::new(spec, Arc::clone(&outbound.brokers.instance), publisher)
}

#[allow(
    unreachable_patterns,
    unused_variables,
    clippy::wildcard_enum_match_arm,
    reason = "depends on the features"
)]
fn adapter_of(
    broker: &Broker,
    addresses: Vec<Address>,
    network: BrokerNetwork,
    clock: &Arc<dyn Clock>,
) -> Result<Arc<dyn BrokerAdapter>, SinkSpecError> {
    match broker {
        // Each arm is the only reference to an optional module.
        #[cfg(feature = "kafka")]
        Broker::Kafka(spec) => Ok(Arc::new(super::kafka::adapter(spec, addresses, network)?)),
        #[cfg(feature = "redis")]
        Broker::Redis(spec) => Ok(Arc::new(super::redis::adapter(spec, addresses, network)?)),
        #[cfg(feature = "nats")]
        Broker::Nats(spec) => Ok(Arc::new(super::nats::adapter(spec, addresses, network)?)),
        #[cfg(feature = "rabbitmq")]
        Broker::RabbitMq(spec) => Ok(Arc::new(super::rabbitmq::adapter(spec, addresses, network)?)),
        #[cfg(feature = "sqs")]
        Broker::Sqs(spec) => Ok(Arc::new(super::sqs::adapter(spec, network, Arc::clone(clock))?)),
        #[cfg(feature = "google-pubsub")]
        Broker::PubSub(spec) => {
            Ok(Arc::new(super::pubsub::adapter(spec, network, Arc::clone(clock))?))
        }
        // No feature for this broker.
        other => {
            let kind = other.kind();
            let feature = kind.replace('_', "-");
            let problem = format!(
                "this build has no {kind} sink; use the image or a package, or build with `--features {feature}`"
            );
            Err(SinkSpecError::new("type", problem))
        }
    }
}
