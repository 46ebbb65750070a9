//! `GET /asyncapi.json`: the AsyncAPI 3.0 document of the enabled broker sinks. It contains no credentials.

use ankusa_actors::api::config::{AsyncApiComponents, AsyncApiDocument, AsyncApiInfo, GetAsyncApi};
use ankusa_actors::model::sink_spec::broker::{Broker, BrokerSinkSpec};
use ankusa_actors::model::sink_spec::{SinkKind, SinkSpec};
use serde_json::{Map, Value, json};

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;

/// `SinkMessageV1` and `LifecycleEventV1`.
const SCHEMAS: &str = include_str!("asyncapi/schemas.json");

/// The `source_id` of lifecycle events.
const LIFECYCLE: &str = "ankusa:lifecycle";

pub(super) async fn get(api: Api, _: ApiRequest<GetAsyncApi>) -> Handled<GetAsyncApi> {
    let config = api.sources.config.now();
    let mut document = DocumentBuilder::default();

    for (id, spec) in config.sources.iter().filter(|(_, spec)| spec.enabled) {
        document.add(id, &spec.sinks);
    }
    if let Ok(set) = api.admin.sources() {
        for stored in set.stored.values().filter(|stored| stored.spec.enabled) {
            document.add(&stored.source.id, &stored.spec.sinks);
        }
    }
    if let Some(lifecycle) = &config.lifecycle {
        document.add(LIFECYCLE, &lifecycle.sinks);
    }

    let text = serde_json::to_vec(&document.finish(&config.node.instance)).unwrap_or_default();
    Ok(Reply::of_body(text.into()))
}

#[derive(Default)]
struct DocumentBuilder {
    servers: NumberedObjects,
    channels: NumberedObjects,
    messages: Map<String, Value>,
}

/// Objects whose names are numbered in the order of their first use.
#[derive(Default)]
struct NumberedObjects {
    objects: Map<String, Value>,
    /// The name of each object, by its first form as JSON text.
    names: std::collections::HashMap<String, String>,
}

impl NumberedObjects {
    /// Returns the name of an equal object, or adds this one under the next name.
    fn name_of(&mut self, kind: &str, object: Value) -> String {
        let name = self.names.entry(object.to_string()).or_insert_with(|| {
            let name = format!("{kind}-{}", self.objects.len() + 1);
            self.objects.insert(name.clone(), object);
            name
        });
        name.clone()
    }
}

fn reference(path: &str) -> Value {
    json!({"$ref": format!("#/{path}")})
}

impl DocumentBuilder {
    fn add(&mut self, source_id: &str, sinks: &[SinkSpec]) {
        for sink in sinks.iter().filter(|sink| sink.is_enabled()) {
            let SinkKind::Broker(sink) = sink.kind() else { continue };
            let kind = sink.broker.kind();
            let server = self.servers.name_of(kind, server(sink));
            let channel = self.channels.name_of(kind, channel(&sink.broker, source_id, &server));

            let (name, message) = message(source_id);
            if let Some(channel) = self.channels.objects.get_mut(&channel) {
                channel["messages"][&name] = reference(&format!("components/messages/{name}"));
            }
            self.messages.insert(name, message);
        }
    }

    fn finish(self, instance: &str) -> AsyncApiDocument {
        let mut operations = Map::new();
        for (name, channel) in &self.channels.objects {
            operations.insert(format!("send-{name}"), send_operation(name, channel));
        }

        let title = format!("Ankusa {instance}");
        let schemas = serde_json::from_str(SCHEMAS).unwrap_or_default();
        AsyncApiDocument {
            asyncapi: "3.0.0",
            info: AsyncApiInfo { title, version: env!("CARGO_PKG_VERSION") },
            default_content_type: "application/json",
            servers: self.servers.objects,
            channels: self.channels.objects,
            operations,
            components: AsyncApiComponents { messages: self.messages, schemas },
        }
    }
}

/// Returns the operation that sends every message of the channel `name`.
fn send_operation(name: &str, channel: &Value) -> Value {
    let message_names = channel["messages"].as_object().into_iter().flat_map(Map::keys);
    let messages: Vec<_> = message_names
        .map(|message| reference(&format!("channels/{name}/messages/{message}")))
        .collect();
    json!({"action": "send", "channel": reference(&format!("channels/{name}")), "messages": messages})
}

fn server(sink: &BrokerSinkSpec) -> Value {
    let protocol = match (&sink.broker, sink.tls_files().is_some()) {
        (Broker::Kafka(_), true) => "kafka-secure",
        (Broker::RabbitMq(_), false) => "amqp",
        (Broker::RabbitMq(_), true) => "amqps",
        (Broker::PubSub(_), _) => "googlepubsub",
        (Broker::Kafka(_) | Broker::Nats(_) | Broker::Redis(_) | Broker::Sqs(_), _) => {
            sink.broker.kind()
        }
    };

    let hosts: Vec<_> = sink.broker.addresses().iter().flatten().map(ToString::to_string).collect();
    let mut server = json!({"host": hosts.join(","), "protocol": protocol});

    if let Broker::RabbitMq(spec) = &sink.broker
        && let Ok(url) = url::Url::parse(spec.url.expose())
        && url.path().len() > 1
        && !url.path().contains('@')
    {
        // The virtual host.
        server["pathname"] = json!(url.path());
    }
    server
}

fn channel(broker: &Broker, source_id: &str, server: &str) -> Value {
    let servers = [reference(&format!("servers/{server}"))];
    let mut channel =
        json!({"address": broker.destination(source_id), "servers": servers, "messages": {}});
    if let Broker::PubSub(spec) = broker {
        channel["address"] = json!(format!("projects/{}/topics/{}", spec.project, spec.topic));
    }
    if let Broker::RabbitMq(spec) = broker {
        let exchange = json!({"name": spec.exchange, "type": spec.exchange_type, "durable": true});
        channel["bindings"] = json!({"amqp": {"is": "routingKey", "exchange": exchange}});
    }
    channel
}

/// Returns the name and the definition of a source's message.
fn message(source_id: &str) -> (String, Value) {
    let of_source = json!({"properties": {"source_id": {"const": source_id}}});
    let payload = json!({"allOf": [reference("components/schemas/SinkMessageV1"), of_source]});
    let mut message =
        json!({"name": source_id, "contentType": "application/json", "payload": payload});
    if source_id != LIFECYCLE {
        return (format!("source.{source_id}"), message);
    }
    message["x-ankusa-body"] = reference("components/schemas/LifecycleEventV1");
    ("lifecycle".to_owned(), message)
}
