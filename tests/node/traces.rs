//! OpenTelemetry through the binary: spans, trace context, sampling, logs, and collectors that fail.

use std::sync::atomic::{AtomicBool, Ordering};

use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use prost::Message;
use serde_json::{Value, json};

use crate::common::collector::{Collector, traceparent};
use crate::common::node::{demo, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, request, until};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT: &str = "00f067aa0ba902b7";
const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
const ATTEMPT: &str = "ankusa.dispatch.attempt";

async fn send(node: &TestNode, headers: &[(&str, &str)]) -> String {
    node.ask(&request("POST", "/webhooks/demo", headers, b"{}")).await.unwrap().id()
}

/// The sum of the series that start with `name` and contain `label`.
async fn metric(node: &TestNode, name: &str, label: &str) -> u64 {
    let text = node.admin("/metrics").await.text();
    let lines = text.lines().filter(|line| line.starts_with(name) && line.contains(label));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[tokio::test]
async fn the_providers_trace_continues_to_the_worker_across_a_restart_and_a_retry() {
    let (collector, has_failed) = (Collector::start().await, AtomicBool::new(false));
    let worker = Worker::deciding(move |_| {
        let status = if has_failed.swap(true, Ordering::SeqCst) { 200 } else { 500 };
        Answer::status(status).body("private response")
    })
    .await;
    let verify = json!({"type": "bearer", "secret": "private-token-0123456789"});
    let mut node = TestNode::start(json!({
        "node": {"roles": ["edge"]},
        "tracing": collector.section(),
        "sources": {"demo": {"verify": verify, "sinks": [sink(&worker)]}},
    }))
    .await;
    let token = ("authorization", "Bearer private-token-0123456789");
    let headers = [token, ("traceparent", SAMPLED), ("tracestate", "a=1"), ("x-key", "private")];
    let hook = request("POST", "/webhooks/demo?key=private", &headers, b"private body");
    let id = node.ask(&hook).await.unwrap().id();
    assert!(node.ctl(&["hook", &id]).await.out.contains(&format!("\ntraceparent: {SAMPLED}\n")));
    assert_eq!(node.stop().await, Some(0));
    node.configure(json!({"node": {"roles": ["dispatch"]}}));
    node.boot().await;
    node.drained().await;
    assert_eq!(node.stop().await, Some(0));

    let ingest = collector.one("ankusa.ingest");
    assert_eq!([&ingest["parent"], &ingest["kind"]], [PARENT, "SPAN_KIND_SERVER"]);
    assert_eq!(ingest["resource"]["service.name"], "ankusa");
    let expected = json!({"ankusa.source_id": "demo", "ankusa.tenant_id": "default", "ankusa.hook.id": id,
        "ankusa.outcome": "committed", "http.response.status_code": 201});
    assert_eq!(ingest["attributes"], expected);
    assert_eq!(collector.one("ankusa.verify")["parent"], ingest["id"]);
    let commit = collector.one("ankusa.commit");
    assert_eq!(commit["parent"], ingest["id"]);
    assert_eq!(commit["attributes"], json!({"ankusa.wal": "disk"}));
    let (attempts, seen) = (collector.named(ATTEMPT), worker.seen());
    assert_eq!(attempts.iter().map(|span| &span["error"]).collect::<Vec<_>>(), ["transient", ""]);
    for (index, (attempt, seen)) in attempts.iter().zip(seen).enumerate() {
        assert_eq!([&attempt["parent"], &attempt["links"][0]], [&ingest["id"]; 2]);
        assert_eq!(attempt["attributes"]["ankusa.attempt"], index + 1);
        assert_eq!(seen.header("traceparent"), Some(traceparent(attempt)));
        assert_eq!(seen.header("tracestate").unwrap(), "a=1");
        assert_eq!(seen.header("x-ankusa-traceparent"), None);
    }
    assert!(collector.spans().iter().all(|span| span["trace"] == TRACE));
    for export in collector.0.seen() {
        assert_eq!(export.target, "/v1/traces");
        assert!(!String::from_utf8_lossy(&export.body).contains("private"));
    }
}

#[tokio::test]
async fn without_tracing_the_worker_gets_the_providers_headers_unchanged() {
    let (collector, worker) = (Collector::start().await, Worker::start(Answer::status(200)).await);
    let config = json!({"node": {"roles": ["edge"]}, "tracing": collector.section(), "sources": demo(&worker)});
    let mut node = TestNode::start(config).await;
    send(&node, &[("traceparent", SAMPLED)]).await;
    node.stop().await;
    let exports = collector.0.seen().len();
    node.configure(json!({"node": {"roles": ["edge", "dispatch"]}}));
    node.variables.push(("OTEL_SDK_DISABLED", "true".into()));
    node.boot().await;
    for headers in [&[("traceparent", "invalid")][..], &[]] {
        node.drained().await;
        send(&node, headers).await;
    }
    node.drained().await;
    node.stop().await;
    let seen = worker.seen();
    let parents: Vec<_> = seen.iter().map(|seen| seen.header("traceparent")).collect();
    assert_eq!(parents, [Some(SAMPLED.to_owned()), Some("invalid".to_owned()), None]);
    assert!(seen.iter().all(|seen| seen.header("x-ankusa-traceparent").is_none()));
    assert_eq!(collector.0.seen().len(), exports);
}

#[tokio::test]
async fn variables_turn_tracing_on_and_choose_whether_the_sampled_flag_counts() {
    for (sampler, flag, spans) in [("", "-01", 4), ("traceidratio", "-00", 0)] {
        let (collector, worker) =
            (Collector::start().await, Worker::start(Answer::status(200)).await);
        let tracing = json!({"sample_ratio": 0, "flush_timeout_ms": 30_000});
        let mut node = TestNode::new(json!({"tracing": tracing, "sources": demo(&worker)}));
        node.variables = vec![
            ("OTEL_EXPORTER_OTLP_ENDPOINT", collector.0.url("/otlp/")),
            ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20key%2541,private".into()),
            ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", String::new()),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "GZIP".into()),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "0".into()),
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=other,team=a%2Cb".into()),
            ("OTEL_SERVICE_NAME", "hooks".into()),
            ("OTEL_TRACES_SAMPLER", sampler.into()),
            ("OTEL_BSP_SCHEDULE_DELAY", "soon".into()),
        ];
        node.boot().await;
        send(&node, &[("traceparent", SAMPLED)]).await;
        node.drained().await;
        let parent = worker.last().header("traceparent").unwrap();
        assert!(parent.contains(TRACE) && parent.ends_with(flag), "{parent}");
        // An invalid context starts a new trace, and the provider cannot set the node's own header.
        let headers =
            [("traceparent", "x"), ("tracestate", "a=1"), ("x-ankusa-traceparent", SAMPLED)];
        send(&node, &headers).await;
        node.drained().await;
        let parent = worker.last().header("traceparent").unwrap();
        assert!(!parent.contains(TRACE) && parent.ends_with("-00") && parent.len() == 55);
        assert_eq!(worker.last().header("tracestate"), None);
        node.stop().await;
        assert!(node.log().contains("OTEL_BSP_SCHEDULE_DELAY is ignored"));
        assert_eq!(collector.spans().len(), spans);
        assert!(node.log().contains("entry 2 of OTEL_EXPORTER_OTLP_HEADERS is ignored"));
        assert!(!node.log().contains("private") && !node.log().contains("TIMEOUT"));
        for span in collector.spans() {
            let resource = &span["resource"];
            assert_eq!([&resource["service.name"], &resource["team"]], ["hooks", "a,b"]);
        }
        for export in collector.0.seen() {
            assert_eq!(export.target, "/otlp/v1/traces");
            assert_eq!(export.header("authorization").unwrap(), "Bearer key%41");
            assert_eq!(export.header("content-encoding").unwrap(), "gzip");
        }
    }
}

#[tokio::test]
async fn json_logs_name_the_trace_and_background_work_has_spans() {
    let (collector, worker) = (Collector::start().await, Worker::start(Answer::status(410)).await);
    let mut node = TestNode::new(json!({
        "log": {"format": "json"},
        "tracing": collector.section(),
        "storage": {"roll_ms": 0, "interval_ms": 20},
        "sources": demo(&worker),
    }));
    std::fs::create_dir(node.path("backups")).unwrap();
    let store = json!({"type": "local", "local": {"root": node.path("backups")}});
    node.configure(json!({"backup": {"enabled": true, "store": store}}));
    node.boot().await;
    let unknown = request("POST", "/webhooks/unknown", &[("traceparent", SAMPLED)], b"");
    assert_eq!(node.ask(&unknown).await.unwrap().status, 404);
    send(&node, &[]).await;
    until("the hook is dead", async || (node.counter("dead").await == 1).then_some(())).await;
    let job = request("POST", "/v1/replays", &[], br#"{"kind": "dlq"}"#);
    let job = crate::common::Client::tcp(node.admin_port).await.ask(&job).await.unwrap().value();
    until("the hook is replayed", async || (worker.seen().len() == 2).then_some(())).await;
    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
    node.stop().await;

    let attempts = collector.named(ATTEMPT);
    assert_eq!([&attempts[0]["error"], &attempts[1]["error"]], ["permanent"; 2]);
    assert_eq!(attempts[1]["trace"], attempts[0]["trace"]);
    assert_eq!(attempts[1]["attributes"]["ankusa.replay_id"], job["id"]);
    let expected =
        json!({"ankusa.replay_id": job["id"], "ankusa.replay.kind": "dlq", "ankusa.hooks": 1});
    assert_eq!(collector.named("ankusa.replay")[0]["attributes"], expected);
    assert_eq!(collector.one("ankusa.archive")["attributes"]["ankusa.hooks"], 1);
    assert!(
        collector.named("ankusa.backup").pop().unwrap()["attributes"]["ankusa.backup.id"]
            .is_string()
    );
    let lines: Vec<Value> =
        node.log().lines().map(|it| serde_json::from_str(it).unwrap()).collect();
    let line = |text| lines.iter().find(|line| line.to_string().contains(text)).unwrap();
    assert_eq!(line("unknown_source")["trace_id"], TRACE);
    assert_eq!(line("unknown_source")["span_id"], collector.named("ankusa.ingest")[0]["id"]);
    assert_eq!(line("now a dead letter")["trace_id"], attempts[0]["trace"]);
    assert_eq!(line("starting instance").get("trace_id"), None);
}

#[tokio::test]
async fn a_collector_that_hangs_or_fails_costs_only_spans() {
    let worker = Worker::start(Answer::status(200)).await;
    let partial =
        ExportTracePartialSuccess { rejected_spans: 1_000, error_message: "over quota".into() };
    let partial = ExportTraceServiceResponse { partial_success: Some(partial) };
    for (answer, reason, logged) in [
        (Answer::status(200).body(partial.encode_to_vec()), "rejected", "over quota"),
        (Answer::never(), "queue_full", "were not exported within"),
        (Answer::status(400), "export_failed", "status code: 400"),
    ] {
        let collector = Collector(Worker::start(answer).await);
        let mut node =
            TestNode::new(json!({"tracing": collector.section(), "sources": demo(&worker)}));
        node.configure(json!({"tracing": {"max_queue_spans": 4, "flush_timeout_ms": 50}}));
        // Longer than the test waits for any response or exit.
        node.variables.push(("OTEL_EXPORTER_OTLP_TIMEOUT", "3600000".into()));
        node.boot().await;
        for _ in 0..10 {
            node.accepted(b"{}").await;
        }
        node.drained().await;
        until("spans are dropped", async || {
            (metric(&node, "ankusa_trace_spans_dropped", reason).await > 0).then_some(())
        })
        .await;
        let failures = metric(&node, "ankusa_trace_export_failures", "").await;
        assert_eq!(failures > 0, reason == "export_failed");
        assert_eq!(metric(&node, "ankusa_trace_spans_exported", "").await, 0);
        assert!(metric(&node, "ankusa_trace_queue_spans", "").await <= 8);
        assert_eq!(node.stop().await, Some(0));
        until("the failure is logged", async || node.log().contains(logged).then_some(())).await;
    }
}

#[tokio::test]
async fn a_node_runs_without_tracing_if_it_cannot_start() {
    let (collector, worker) = (Collector::start().await, Worker::start(Answer::status(200)).await);
    let mut node = TestNode::new(json!({"tracing": collector.section(), "sources": demo(&worker)}));
    node.variables.push(("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc".into()));
    node.boot().await;
    node.accepted(b"{}").await;
    assert_eq!(node.stop().await, Some(0));
    assert!(node.log().contains("tracing is off: OTEL_EXPORTER_OTLP_PROTOCOL is grpc"));
    assert_eq!(collector.0.connections(), 0);
}
