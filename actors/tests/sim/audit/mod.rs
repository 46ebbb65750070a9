//! The audit trail in a complete node: a seeded simulation with faults, and directed scenarios.

mod scenarios;
mod seeded;

use std::sync::Arc;

use ankusa_actors::admin::Admin;
use ankusa_actors::edge::{Answer, RequestHead, RoutesSettings};
use ankusa_actors::model::audit::{AuditRow, Caller};
use ankusa_actors::model::keys::AuditKey;
use ankusa_actors::model::rate_limit::TenantLimit;
use ankusa_actors::model::route::IpRules;
use ankusa_actors::model::source::{OnVerifyFailure, SourceSpec};
use ankusa_actors::model::verify::VerifySpec;
use ankusa_actors::node::Node;
use ankusa_actors::ports::sim::SimSink;
use ankusa_actors::ports::{Outcome, Pair, Sink};
use ankusa_actors::sources::{BuildSource, Source, StoreSetup};
use bytes::Bytes;
use serde_json::{from_value, json};

use crate::common::{Bench, HTTP, open_source, secs};
use crate::process::Process;

struct Builder;

impl BuildSource for Builder {
    fn build(&self, id: &str, spec: &SourceSpec) -> Result<Source, String> {
        Ok(open_source(id, &spec.tenant, &[]))
    }
}

/// A node with runtime sources, the source `src` with one sink, and the source `held`, which quarantines every hook.
struct World {
    bench: Bench,
    sink: Arc<SimSink>,
    process: Process,
}

impl World {
    async fn with(configure: impl FnOnce(&mut Bench)) -> Self {
        let (mut bench, sink) = (Bench::default(), Arc::new(SimSink::new(HTTP, "http")));
        bench.settings.roles.dispatch = true;
        let verify: VerifySpec = from_value(json!({"type": "github", "secret": "s"})).unwrap();
        let held = Source {
            verifier: verify.build().unwrap(),
            on_verify_failure: OnVerifyFailure::Quarantine,
            ..open_source("held", "default", &[HTTP])
        };
        let sinks = vec![Arc::clone(&sink) as Arc<dyn Sink>];
        let src = Source { sinks, ..open_source("src", "default", &[HTTP]) };
        bench.sources = Arc::new([src, held].into_iter().collect());
        bench.stored_sources = Some(StoreSetup { builder: Arc::new(Builder), max_sources: 100 });
        configure(&mut bench);
        let mut process = Process::new(&bench);
        process.boot(&bench).await;
        Self { bench, sink, process }
    }

    async fn cut_power(&mut self, keeping: u64) {
        self.process.cut_power(&self.bench, keeping).await;
    }

    /// Turns the route guard on, which rejects every later hook.
    async fn enable_routes(&mut self) {
        self.bench.settings.routes = Some(RoutesSettings {
            max_routes: 100,
            log_sample: 0,
            ip_denied_status: 403,
            trusted_proxies: Arc::default(),
            rules: IpRules::default(),
            seed: Default::default(),
        });
        self.cut_power(u64::MAX).await;
    }

    fn node(&self) -> &Node {
        self.process.node()
    }

    fn admin(&self, request_id: &str) -> Admin {
        let admin = self.node().handles().admin.clone();
        let request_id = Some(request_id.to_owned());
        admin.on_behalf_of(Caller { actor: "operator".to_owned(), remote_ip: None, request_id })
    }

    /// Makes one dead letter for each of the tenants `t0`, `t1` and so on.
    async fn dead_letter(&self, tenants: u64) {
        self.sink.answer_otherwise(Outcome::Permanent("no".to_owned()));
        for tenant in 0..tenants {
            self.bench.acked(self.node(), &format!("t{tenant}"), "body").await;
        }
        secs(2).await;
        self.sink.answer_otherwise(Outcome::Ok);
    }

    async fn quarantine(&self, hooks: u64) {
        for _ in 0..hooks {
            let head = RequestHead {
                method: "POST".to_owned(),
                path: "/webhooks/held".to_owned(),
                query: None,
                headers: Vec::new(),
                content_length: None,
                remote: None,
                peer: None,
            };
            let ingest = &self.node().addresses().ingest;
            let answer = ingest.accept(ingest.admit(&head).unwrap(), head, Bytes::new()).await;
            assert!(matches!(answer, Answer::Send { status: 202, .. }), "{answer:?}");
        }
    }
}

/// Decodes the trail from the rows of the `audit` column family, oldest first.
fn trail(rows: &[Pair]) -> Vec<AuditRow> {
    let row = |(key, value): &Pair| {
        let (key, row) = (AuditKey::decode(key)?, AuditRow::decode(value).unwrap());
        assert_eq!((key.audit_seq, key.at_ms), (row.seq, row.at_ms));
        Some(row)
    };
    rows.iter().filter_map(row).collect()
}

fn limit(burst: u64) -> TenantLimit {
    from_value(json!({"rate": 1, "burst": burst})).unwrap()
}
