//! Warns about a topic that discards records before its retention ends.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, ResourceSpecifier};
use tracing::{debug, warn};

use crate::kafka::{self, KafkaContext, KafkaFailure};
use crate::sinks::broker::BrokerNetwork;

use ankusa_actors::ports::lock;

const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct TopicChecker {
    config: ClientConfig,
    network: BrokerNetwork,
    /// Each topic is checked once, after its first confirmed record.
    checked: Mutex<HashSet<String>>,
    /// Each check starts a client, so they take turns.
    turn: tokio::sync::Mutex<()>,
}

impl TopicChecker {
    pub(super) fn new(config: ClientConfig, network: BrokerNetwork) -> Arc<Self> {
        Arc::new(Self { config, network, checked: Mutex::default(), turn: Default::default() })
    }

    /// Starts the check in the background. A user without `DescribeConfigs` gets no warning.
    pub(super) fn check(self: &Arc<Self>, topic: &str) {
        if !lock(&self.checked).insert(topic.to_owned()) {
            return;
        }

        let topics = Arc::clone(self);
        let topic = topic.to_owned();
        tokio::spawn(async move {
            match topics.is_compacted(&topic).await {
                Ok(true) => warn!(
                    topic,
                    "the Kafka topic discards delivered hooks: it is compacted, so it keeps only the last record of each \
                     key, and by default all hooks of a source have one key. Set its cleanup.policy to delete"
                ),
                Ok(false) => {}
                Err(KafkaFailure { reason, .. }) => {
                    debug!(topic, reason, "cannot read the settings of the topic");
                }
            }
        });
    }

    async fn is_compacted(&self, topic: &str) -> Result<bool, KafkaFailure> {
        let _turn = self.turn.lock().await;
        let config = self.config.clone();
        let context = super::context(&self.network);
        let start = move || kafka::start(config, context, AdminClient::<KafkaContext>::inner);
        let admin = tokio::task::spawn_blocking(start).await.map_err(KafkaFailure::local)??;

        let options = AdminOptions::new().request_timeout(Some(DESCRIBE_TIMEOUT));
        let described = admin.describe_configs([&ResourceSpecifier::Topic(topic)], &options).await;
        Ok(described.map_err(KafkaFailure::local)?.iter().flatten().any(|settings| {
            let policy = settings.get("cleanup.policy").and_then(|entry| entry.value.as_deref());
            policy.is_some_and(|policy| policy.contains("compact"))
        }))
    }
}
