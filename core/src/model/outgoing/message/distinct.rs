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
    let places: Vec<_> = sinks.iter().map(place).collect();
    let (mut in_scope, mut in_place) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeMap::new());
    for place in places.iter().flatten() {
        in_scope.entry(&place.scope).or_default().insert(&place.destination);
        *in_place.entry(place).or_insert(0_usize) += 1;
    }
    let mut distinct = sinks.to_vec();
    for (index, (sink, place)) in distinct.iter_mut().zip(&places).enumerate() {
        let (SinkSpec::Broker(sink), Some(place)) = (sink, place) else { continue };
        let has_twin = in_place.get(place) != Some(&1);
        // One subject on different servers: if they share a stream, its consumers still get the hook.
        if !has_twin && in_scope.get(&place.scope).is_some_and(|all| all.len() == 1) {
            continue;
        }
        let mut identity = place.destination.clone();
        // Only where it is needed, so that naming or moving a sink usually keeps its ids.
        if has_twin {
            identity.push('\n');
            identity.push_str(&sink.name.clone().unwrap_or_else(|| format!(":{index}")));
        }
        sink.id_suffix = format!(":to:{:.DIGEST_DIGITS$}", sha256_hex(identity.as_bytes()));
    }
    distinct
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// Equal for sinks whose ids the broker may compare.
    scope: String,
    /// The subject or the fixed message group.
    destination: String,
    /// The servers of a NATS sink.
    servers: Vec<String>,
}

/// Returns `None` if the sink's broker does not deduplicate.
fn place(sink: &SinkSpec) -> Option<Place> {
    let SinkKind::Broker(sink) = sink.kind() else { return None };
    let (scope, destination, servers) = match &sink.broker {
        // Different addresses may belong to one cluster, and only the server knows the stream of a subject.
        Broker::Nats(spec) => (String::new(), spec.subject.clone(), spec.servers.clone()),
        // A queue has several host names.
        Broker::Sqs(spec) if spec.is_fifo() => {
            let (region, url) = (spec.signing_region()?, Url::parse(&spec.queue_url).ok()?);
            let queue = format!("{region}{}", url.path().trim_end_matches('/'));
            (queue, spec.message_group_id.clone().unwrap_or_default(), Vec::new())
        }
        Broker::Sqs(_)
        | Broker::Kafka(_)
        | Broker::RabbitMq(_)
        | Broker::Redis(_)
        | Broker::PubSub(_) => return None,
    };
    Some(Place { scope, destination, servers })
}
