//! The queue message: the JSON document and the metadata that a broker sink publishes for a hook.

mod distinct;
mod document;
mod error;
pub(crate) mod pulled;

use bytes::Bytes;

pub use self::distinct::with_distinct_ids;
pub(crate) use self::document::DeliveryContent;
use self::document::{Document, Payload};
pub use self::error::{ErrorClass, PublishError, throttle_ms};
use crate::model::digest::sha256_hex;
use crate::model::envelope::Envelope;
use crate::model::sink_spec::broker::{Broker, BrokerSinkSpec};

/// SQS's limit of attributes. Only `tracestate` can exceed it.
const SQS_MAX_ATTRIBUTES: usize = 10;

/// SQS's limit of a group id and a deduplication id, in bytes.
const SQS_MAX_ID_BYTES: usize = 128;

/// The largest message that fits a Pub/Sub request of 10 MB, in which its data is in base64 and its attributes are in JSON.
const PUBSUB_MAX_INLINE_BYTES: usize = 7_480_000;

/// A message, ready for the wire.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The Kafka or Pub/Sub topic, NATS subject, RabbitMQ routing key, Redis channel or SQS queue URL.
    pub destination: String,
    /// Kafka's record key, SQS's `MessageGroupId` or Pub/Sub's `orderingKey`, valid for that broker.
    pub key: Option<String>,
    /// The JSON document, in UTF-8.
    pub body: Bytes,
    /// The headers or attributes that this broker receives, in order. No value contains a control character.
    pub metadata: Vec<(&'static str, String)>,
    /// The hook's id.
    pub id: String,
    /// `<id>` or `<id>:replay:<replay id>`, for `Nats-Msg-Id` and SQS's `MessageDeduplicationId`. A sink that
    /// [could collide](with_distinct_ids) with another appends `:to:<digest>`.
    pub delivery_id: String,
    /// Unix milliseconds.
    pub received_at_ms: u64,
    /// The key of the hook's lane, if the sink is ordered.
    pub ordering_key: Option<String>,
    /// The size that counts against the sink's limit.
    pub size_bytes: usize,
}

/// The inputs of a message.
#[derive(Clone, Copy, Debug)]
pub struct Draft<'a> {
    pub sink: &'a BrokerSinkSpec,
    /// `node.instance`.
    pub instance: &'a str,
    pub envelope: &'a Envelope,
    pub replay_id: Option<&'a str>,
    /// The provider headers that the source forwards.
    pub forwarded: &'a [(Bytes, Bytes)],
}

impl Draft<'_> {
    /// Whether the body must be checked in: it exceeds `inline_max_bytes`, or it fits the sink's limit or the broker's
    /// request only unencoded.
    pub fn needs_claim(&self) -> bool {
        let body_bytes = self.envelope.body.len();
        if body_bytes > self.sink.inline_max_bytes {
            return true;
        }
        let (_, max_bytes) = self.sink.broker.max_message_bytes();
        if body_bytes > max_bytes {
            return false;
        }

        let is_pubsub = matches!(self.sink.broker, Broker::PubSub(_));
        let limit = if is_pubsub { max_bytes.min(PUBSUB_MAX_INLINE_BYTES) } else { max_bytes };
        // The bound saves encoding a message that is far below the limit.
        self.size_bound() > limit && self.encode(Payload::Inline).size_bytes > limit
    }

    /// Builds the message. `claim` is used only if the hook [needs one](Self::needs_claim).
    ///
    /// # Errors
    /// The message exceeds the sink's limit.
    pub fn message(&self, claim: Option<&str>) -> Result<Message, PublishError> {
        let (key, max) = self.sink.broker.max_message_bytes();
        let too_large = |size| {
            PublishError::permanent(format!("message_too_large: {size} bytes exceed {key} ({max})"))
        };

        let body_bytes = self.envelope.body.len();
        let payload = match claim {
            Some(claim) if self.needs_claim() => Payload::Claim(claim),
            _ if body_bytes > max => return Err(too_large(body_bytes)),
            _ => Payload::Inline,
        };

        let message = self.encode(payload);
        if message.size_bytes > max {
            return Err(too_large(message.size_bytes));
        }
        Ok(message)
    }

    /// Returns an upper bound of the inline message's size, without encoding it.
    fn size_bound(&self) -> usize {
        /// Member names, metadata and every field with a bounded length.
        const FIXED: usize = 16 << 10;
        /// A control character becomes `\u00XX`, and a dedupe key occurs four times.
        const EXPANSION: usize = 10;

        let Envelope { body, content_type, dedupe_key, .. } = self.envelope;
        let headers = self.forwarded.iter().map(|(name, value)| name.len() + value.len() + 1);
        let fields = [content_type, dedupe_key].into_iter().flatten().map(Bytes::len);
        let text_bytes: usize = fields.chain(headers).sum();
        let base64_bytes = body.len().div_ceil(3) * 4;
        FIXED + base64_bytes + text_bytes * EXPANSION
    }

    fn encode(&self, payload: Payload<'_>) -> Message {
        let broker = &self.sink.broker;
        let envelope = self.envelope;

        let lane = self.sink.ordered.as_ref().map(|order| order.by.delivered_key(envelope));
        let content = DeliveryContent {
            envelope,
            replay_id: self.replay_id,
            forwarded: self.forwarded,
            instance: self.instance,
            ordering_key: lane.as_deref(),
        };
        let document = Document::new(content, payload);

        let mut message = Message {
            destination: broker.destination(&envelope.source_id),
            key: self.key(document.ordering_key.as_deref()),
            body: document.to_json().into(),
            metadata: metadata(broker, &document),
            id: envelope.id.as_str().to_owned(),
            delivery_id: self.delivery_id(),
            received_at_ms: envelope.received_at_ms,
            ordering_key: document.ordering_key,
            size_bytes: 0,
        };
        message.size_bytes = counted_bytes(broker, &message);
        message
    }

    fn delivery_id(&self) -> String {
        let id = self.envelope.id.as_str();
        let plain = match self.replay_id {
            Some(replay) => format!("{id}:replay:{replay}"),
            None => id.to_owned(),
        };
        plain + &self.sink.id_suffix
    }

    /// Returns the broker's own key: the lane's, or else the configured one, or else `<tenant>/<source>`.
    fn key(&self, lane: Option<&str>) -> Option<String> {
        let lane_or = |fixed: &Option<String>| lane.or(fixed.as_deref()).map(str::to_owned);
        let source_key = || format!("{}/{}", self.envelope.tenant(), self.envelope.source_id);
        match &self.sink.broker {
            Broker::Kafka(spec) => Some(lane_or(&spec.key).unwrap_or_else(source_key)),
            Broker::Sqs(spec) => {
                let group = match lane_or(&spec.message_group_id) {
                    Some(group) => group,
                    // Only a FIFO queue requires a group.
                    None if spec.is_fifo() => source_key(),
                    None => return None,
                };
                Some(if is_sqs_id(&group) { group } else { digest_form(group.as_bytes()) })
            }
            Broker::PubSub(spec) => lane_or(&spec.ordering_key),
            Broker::Nats(_) | Broker::RabbitMq(_) | Broker::Redis(_) => None,
        }
    }
}

/// Returns the size that counts against the sink's limit: the body, and the other parts that this broker counts.
fn counted_bytes(broker: &Broker, message: &Message) -> usize {
    let key_bytes = message.key.as_ref().map_or(0, String::len);
    let metadata_bytes = |overhead: usize| -> usize {
        message.metadata.iter().map(|(name, value)| name.len() + value.len() + overhead).sum()
    };

    let other_bytes = match broker {
        Broker::Kafka(_) => key_bytes,
        Broker::Nats(_) => {
            let framing = "NATS/1.0\r\nNats-Msg-Id: \r\n\r\n".len();
            framing + message.delivery_id.len() + metadata_bytes(": \r\n".len())
        }
        Broker::RabbitMq(_) | Broker::Redis(_) => 0,
        // Each attribute also has the name of its data type.
        Broker::Sqs(_) => metadata_bytes("String".len()),
        Broker::PubSub(_) => key_bytes + metadata_bytes(0),
    };
    message.body.len() + other_bytes
}

/// Whether SQS accepts this as a group id.
pub(in crate::model) fn is_sqs_id(text: &str) -> bool {
    (1..=SQS_MAX_ID_BYTES).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn digest_form(key: &[u8]) -> String {
    format!("sha256:{}", sha256_hex(key))
}

/// The ways in which the attributes differ between brokers.
struct AttributeRules<'a> {
    /// Whether the hook's id and source, and the message's version and content type, are attributes.
    has_identity: bool,
    /// The value of `ankusa_tenant_id`, or `None` to omit it.
    tenant: Option<&'a str>,
    max_count: usize,
}

impl<'a> AttributeRules<'a> {
    const fn sqs(tenant: Option<&'a str>) -> Self {
        Self { has_identity: true, tenant, max_count: SQS_MAX_ATTRIBUTES }
    }
}

fn metadata(broker: &Broker, document: &Document<'_>) -> Vec<(&'static str, String)> {
    let tenant = document.tenant_id;
    let all = AttributeRules { has_identity: true, tenant, max_count: usize::MAX };
    let rules = match broker {
        Broker::Kafka(_) | Broker::Nats(_) => AttributeRules { tenant: tenant.or(Some("")), ..all },
        Broker::Sqs(_) => AttributeRules::sqs(tenant),
        Broker::PubSub(_) => all,
        // AMQP has properties for the id and the content type.
        Broker::RabbitMq(_) => AttributeRules { has_identity: false, tenant: None, ..all },
        Broker::Redis(_) => return Vec::new(),
    };
    attributes(document, &rules)
}

/// Returns the attributes that have a value. Over the limit, the last ones are left out.
fn attributes(document: &Document<'_>, rules: &AttributeRules<'_>) -> Vec<(&'static str, String)> {
    let AttributeRules { has_identity, tenant, max_count } = *rules;
    let all = [
        ("ankusa_id", has_identity.then_some(document.id)),
        ("ankusa_source_id", has_identity.then_some(document.source_id)),
        ("ankusa_tenant_id", tenant),
        ("ankusa_message_version", has_identity.then_some("1")),
        ("ankusa_idempotency_key", Some(&*document.idempotency_key)),
        ("content_type", has_identity.then_some("application/json")),
        ("ankusa_dedupe_key", document.dedupe_key.as_deref()),
        ("ankusa_replay_id", document.replay_id),
        ("ankusa_ordering_key", document.ordering_key.as_deref()),
        ("traceparent", document.traceparent.as_deref()),
        ("tracestate", document.tracestate.as_deref()),
    ];
    let present = all.into_iter().filter_map(|(name, value)| Some((name, value?.to_owned())));
    present.take(max_count).collect()
}
