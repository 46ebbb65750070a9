//! Gives the sinks of one source distinct delivery ids where a broker could take one's message for a repeat of another's.
//!
//! JetStream discards an id that it has seen on any subject of the stream, and an SQS FIFO queue one that it has seen in any
//! message group. Hooks, replay jobs and lifecycle events have unique ids, so only the sinks of one source can collide.
//!
//! Every sink that could collide gets a suffix, even the first. If one kept the plain id, a reload could pass that id to
//! another sink while deliveries are pending, and the broker would discard them.

use std::collections::{BTreeMap, BTreeSet};

use url::Url;

use crate::model::digest::sha256_hex;
use crate::model::sink_spec::broker::Broker;
use crate::model::sink_spec::{SinkKind, SinkSpec};

/// The length of a suffix's digest. With it, the id of a replay has 100 of the 128 characters that SQS allows.
const DIGEST_DIGITS: usize = 16;

/// Returns the sinks of a source as they must be built. Disabled sinks count, so that `enabled` changes no id.
pub fn with_distinct_ids(sinks: &[SinkSpec]) -> Vec<SinkSpec> {
    let targets: Vec<_> = sinks.iter().map(dedupe_target).collect();
    let mut destinations_by_scope = BTreeMap::<_, BTreeSet<_>>::new();
    let mut sinks_by_target = BTreeMap::<_, usize>::new();
    for target in targets.iter().flatten() {
        destinations_by_scope.entry(&target.scope).or_default().insert(&target.destination);
        *sinks_by_target.entry(target).or_default() += 1;
    }

    let mut distinct: Vec<_> = sinks.iter().map(SinkSpec::definition).cloned().collect();
    for (index, (sink, target)) in distinct.iter_mut().zip(&targets).enumerate() {
        let (SinkSpec::Broker(sink), Some(target)) = (sink, target) else { continue };
        let shares_target = sinks_by_target.get(target) != Some(&1);
        let is_only_destination = destinations_by_scope
            .get(&target.scope)
            .is_some_and(|destinations| destinations.len() == 1);
        // One subject on different servers needs no suffix: if they share a stream, its consumers still get the hook.
        if is_only_destination && !shares_target {
            continue;
        }

        // The name or the index is added only where it is needed, so that naming or moving a sink usually keeps its ids.
        let mut identity = target.destination.clone();
        if shares_target {
            identity.push('\n');
            identity.push_str(&sink.name.clone().unwrap_or_else(|| format!(":{index}")));
        }
        sink.id_suffix = format!(":to:{:.DIGEST_DIGITS$}", sha256_hex(identity.as_bytes()));
    }
    distinct
}

/// The target of a sink whose broker discards repeated ids.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DedupeTarget {
    /// Equal for sinks whose ids the broker may compare.
    scope: String,
    /// The subject or the fixed message group.
    destination: String,
    /// The servers of a NATS sink.
    servers: Vec<String>,
}

/// Returns `None` if the sink's broker does not deduplicate.
fn dedupe_target(sink: &SinkSpec) -> Option<DedupeTarget> {
    let SinkKind::Broker(sink) = sink.kind() else { return None };
    match &sink.broker {
        // Different addresses may belong to one cluster, and only the server knows the stream of a subject.
        Broker::Nats(spec) => Some(DedupeTarget {
            scope: String::new(),
            destination: spec.subject.clone(),
            servers: spec.servers.clone(),
        }),
        // A queue has several host names.
        Broker::Sqs(spec) if spec.is_fifo() => {
            let region = spec.signing_region()?;
            let url = Url::parse(&spec.queue_url).ok()?;
            Some(DedupeTarget {
                scope: format!("{region}{}", url.path().trim_end_matches('/')),
                destination: spec.message_group_id.clone().unwrap_or_default(),
                servers: Vec::new(),
            })
        }
        Broker::Sqs(_)
        | Broker::Kafka(_)
        | Broker::RabbitMq(_)
        | Broker::Redis(_)
        | Broker::PubSub(_) => None,
    }
}
