//! An OTLP/HTTP collector that decodes exports with the official protocol definitions.

use std::io::Read;

use flate2::read::GzDecoder;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use serde_json::{Value, json};

use super::worker::{Answer, Worker};

pub struct Collector(pub Worker);

impl Collector {
    pub async fn start() -> Self {
        Self(Worker::start(Answer::status(200)).await)
    }

    /// The section `tracing` of a node that exports to this collector.
    pub fn section(&self) -> Value {
        json!({"enabled": true, "otlp_endpoint": self.0.url(""), "flush_timeout_ms": 30_000})
    }

    /// All spans received so far, as JSON. `error` is the status message, and ids are in hex.
    pub fn spans(&self) -> Vec<Value> {
        let mut spans = Vec::new();
        for seen in self.0.seen() {
            assert_eq!(seen.header("content-type").unwrap(), "application/x-protobuf");
            let mut body = seen.body.to_vec();
            if seen.header("content-encoding").is_some() {
                body.clear();
                GzDecoder::new(&seen.body[..]).read_to_end(&mut body).unwrap();
            }
            for group in ExportTraceServiceRequest::decode(&body[..]).unwrap().resource_spans {
                let resource = attributes(&group.resource.unwrap().attributes);
                let all = group.scope_spans.iter().flat_map(|scope| &scope.spans);
                spans.extend(all.map(|span| as_json(span, &resource)));
            }
        }
        spans
    }

    /// The spans with this name, in the order in which they ended.
    pub fn named(&self, name: &str) -> Vec<Value> {
        self.spans().into_iter().filter(|span| span["name"] == name).collect()
    }

    /// The only span with this name.
    pub fn one(&self, name: &str) -> Value {
        let mut spans = self.named(name);
        assert_eq!(spans.len(), 1, "{name} in {:#?}", self.spans());
        spans.remove(0)
    }
}

/// The header that names a sampled span as the parent.
pub fn traceparent(span: &Value) -> String {
    format!("00-{}-{}-01", span["trace"].as_str().unwrap(), span["id"].as_str().unwrap())
}

fn as_json(span: &Span, resource: &Value) -> Value {
    assert!(span.events.is_empty() && span.start_time_unix_nano <= span.end_time_unix_nano);
    json!({
        "name": span.name,
        "kind": span.kind().as_str_name(),
        "trace": hex::encode(&span.trace_id),
        "id": hex::encode(&span.span_id),
        "parent": hex::encode(&span.parent_span_id),
        "links": span.links.iter().map(|link| hex::encode(&link.span_id)).collect::<Vec<_>>(),
        "error": span.status.as_ref().map_or("", |status| status.message.as_str()),
        "attributes": attributes(&span.attributes),
        "resource": resource,
    })
}

fn attributes(pairs: &[KeyValue]) -> Value {
    let mut map = serde_json::Map::new();
    for pair in pairs {
        let value = match pair.value.clone().and_then(|any| any.value) {
            Some(Any::StringValue(text)) => json!(text),
            Some(Any::IntValue(number)) => json!(number),
            other => panic!("{}: {other:?}", pair.key),
        };
        assert_eq!(map.insert(pair.key.clone(), value), None, "{} is repeated", pair.key);
    }
    map.into()
}
