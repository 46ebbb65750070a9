//! Replay jobs in a complete node: a seeded simulation with faults, and directed scenarios.

mod codec;
mod dry_runs;
mod faults;
mod jobs;
mod payloads;
mod read_ahead;
mod retention;
mod seeded;
mod selection;

use std::sync::{Arc, Mutex};

use ankusa_actors::admin::Admin;
use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::edge::{Answer, RequestHead};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ordering::OrderBy;
use ankusa_actors::model::source::OnVerifyFailure;
use ankusa_actors::model::verify::VerifySpec;
use ankusa_actors::node::{Node, Roles};
use ankusa_actors::ports::sim::{SimBlob, SimSink};
use ankusa_actors::ports::{Clock, Delivery, Outcome, Sink};
use ankusa_actors::sources::{LaneRules, Source};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::common::jobs::JsonJobs;
use crate::common::{Bench, HTTP, millis, open_source, secs};
use crate::process::Process;

/// The secret of both sources at the start, and the one that [`World::rotate`] adds.
const OLD: &str = "old secret";
const NEW: &str = "new secret";

const PLAIN: usize = 0;
const ORDERED: usize = 1;

/// A node with all roles and two sources, `a` and `b`. Both verify signed timestamps, quarantine what fails, and have the
/// same plain and ordered sink. Only `a` deduplicates.
struct World {
    bench: Bench,
    blob: Arc<SimBlob>,
    sinks: [Arc<SimSink>; 2],
    process: Process,
    /// The bodies that were answered 503.
    rejected: Arc<Mutex<Vec<String>>>,
}

impl World {
    async fn new() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(configure: impl FnOnce(&mut Bench)) -> Self {
        let (mut bench, blob) = (Bench::default(), SimBlob::empty());
        bench.settings.roles = Roles { edge: true, dispatch: true, storage: true };
        bench.settings.quarantine.burst = 10_000;
        let config = ArchiveConfig { roll_ms: 1_000, ..ArchiveConfig::default() };
        bench.options.archive = Some(ArchiveSetup { blob: blob.clone(), config });
        bench.options.read_ahead = bench.options.archive.clone();
        configure(&mut bench);
        let mut world = Self {
            process: Process::new(&bench),
            sinks: [(); 2].map(|()| Arc::new(SimSink::new(HTTP, "http"))),
            rejected: Arc::default(),
            bench,
            blob,
        };
        world.set_sources(&[OLD], |_| {});
        world.process.boot(&world.bench).await;
        world
    }

    /// Takes effect at the next boot.
    fn set_sources(&mut self, secrets: &[&str], change: impl Fn(&mut Source)) {
        let secrets = secrets.iter().map(|secret| format!("whsec_{}", STANDARD.encode(secret)));
        let verify = json!({"type": "standard_webhooks", "secret": secrets.collect::<Vec<_>>()});
        let verify: VerifySpec = serde_json::from_value(verify).unwrap();
        let dedupe: DedupeSpec = serde_json::from_value(json!({"header": "webhook-id"})).unwrap();
        let source = |id: &str| {
            let verifier = verify.build().unwrap();
            let mut source = Source {
                passed: verifier.passed(),
                verifier,
                on_verify_failure: OnVerifyFailure::Quarantine,
                sinks: self.sinks.iter().map(|sink| Arc::clone(sink) as Arc<dyn Sink>).collect(),
                lanes: LaneRules::new([None, Some(OrderBy::Header("x-lane".to_owned()))]),
                dedupe: (id == "a").then(|| dedupe.build().unwrap()),
                ..open_source(id, "default", &[HTTP, HTTP])
            };
            change(&mut source);
            source
        };
        self.bench.sources = Arc::new(["a", "b"].map(source).into_iter().collect());
    }

    async fn restart(&mut self) {
        self.process.stop().await;
        self.process.end(&self.bench, |_| {}).await;
        self.bench.disk.kill();
        self.process.boot(&self.bench).await;
    }

    async fn cut_power(&mut self, keeping: u64) {
        self.process.cut_power(&self.bench, keeping).await;
    }

    async fn rotate(&mut self) {
        self.set_sources(&[OLD, NEW], |_| {});
        self.restart().await;
    }

    fn node(&self) -> &Node {
        self.process.node()
    }

    fn admin(&self) -> Admin {
        self.node().handles().admin.clone()
    }

    fn now_ms(&self) -> u64 {
        self.bench.clock.now_ms()
    }

    /// Sends a hook. Its dedupe key is the body up to a `+`, and its lane is the last character of the body.
    fn sending(&self, source: &str, secret: &str, body: &str) -> JoinHandle<Answer> {
        let (key, at) = (body.split('+').next().unwrap(), self.now_ms() / 1_000);
        let mut mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).unwrap();
        mac.update(format!("{key}.{at}.{body}").as_bytes());
        let headers = [
            ("webhook-id", key.to_owned()),
            ("webhook-timestamp", at.to_string()),
            ("webhook-signature", format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))),
            ("x-lane", lane(body).to_string()),
        ];
        let head = RequestHead {
            method: "POST".to_owned(),
            path: format!("/webhooks/{source}"),
            headers: headers.map(|(name, value)| (name.into(), value.into())).into(),
            content_length: None,
            remote: None,
            peer: None,
            query: None,
        };
        let (ingest, body) = (Arc::clone(&self.node().addresses().ingest), body.to_owned());
        let rejected = Arc::clone(&self.rejected);
        tokio::spawn(async move {
            let admitted = ingest.admit(&head).unwrap();
            let answer = ingest.accept(admitted, head, Bytes::from(body.clone())).await;
            rejected.lock().unwrap().extend((status(&answer) == 503).then_some(body));
            answer
        })
    }

    /// Sends hooks one millisecond apart, and checks the status of each response.
    async fn send(&self, source: &str, secret: &str, bodies: &[String], expected: u16) {
        for body in bodies {
            let answer = self.sending(source, secret, body).await.unwrap();
            assert_eq!(status(&answer), expected, "{body}: {answer:?}");
            millis(1).await;
        }
    }

    async fn is_duplicate(&self, body: &str) -> bool {
        format!("{:?}", self.sending("a", OLD, body).await.unwrap()).contains("duplicate")
    }

    /// Sends hooks that both sinks reject permanently.
    async fn dead_letter(&self, source: &str, bodies: &[String]) {
        self.answer(&Outcome::Permanent("no".to_owned()));
        self.send(source, OLD, bodies, 201).await;
        secs(1).await;
        self.answer(&Outcome::Ok);
    }

    fn answer(&self, outcome: &Outcome) {
        self.sinks.iter().for_each(|sink| sink.answer_otherwise(outcome.clone()));
    }

    /// Sends and archives hooks. Returns the request for a job that replays exactly these.
    async fn archive(&self, source: &str, bodies: &[String]) -> Value {
        let from = self.now_ms();
        self.send(source, OLD, bodies, 201).await;
        let to = self.now_ms();
        self.node().addresses().archive.flush(&watch::Sender::default()).await.unwrap();
        secs(3).await;
        json!({"kind": "archive", "from": from, "to": to})
    }

    /// Creates a job and returns its id.
    async fn start(&self, request: &Value) -> String {
        let (job, _) = self.admin().start_job(request).await.unwrap();
        job["id"].as_str().unwrap().to_owned()
    }

    fn job(&self, id: &str) -> Value {
        self.admin().job(id).unwrap()
    }

    async fn set_state(&self, id: &str, state: &str) -> Value {
        self.admin().change_job(id, &json!({"state": state})).await.unwrap()
    }

    /// Waits until the job no longer runs and its deliveries are counted.
    async fn ended(&self, id: &str) -> Value {
        for _ in 0..600 {
            secs(1).await;
            if self.job(id)["state"] != "running" {
                secs(1).await;
                return self.job(id);
            }
        }
        panic!("the job does not end: {}", self.job(id));
    }

    async fn run(&self, request: &Value) -> Value {
        self.ended(&self.start(request).await).await
    }

    /// The attempts of this replay that reached a sink, in order.
    fn attempts(&self, sink: usize, replay_id: &str) -> Vec<Delivery> {
        let mut attempts = self.sinks[sink].deliveries();
        attempts.retain(|delivery| delivery.replay_id.as_deref() == Some(replay_id));
        attempts
    }

    /// The bodies of [`Self::attempts`], sorted.
    fn replayed(&self, sink: usize, replay_id: &str) -> Vec<String> {
        let attempts = self.attempts(sink, replay_id);
        let mut bodies: Vec<String> = attempts.iter().map(|it| body(&it.envelope)).collect();
        bodies.sort();
        bodies
    }

    /// The bodies in the pen, oldest first.
    fn pen(&self) -> Vec<String> {
        let rows = self.bench.disk.rows(Cf::Quarantine).into_iter();
        let envelopes = rows.filter(|(key, _)| key[0] == b'b');
        envelopes.map(|(_, value)| body(&Envelope::decode(&value).unwrap())).collect()
    }
}

/// Bodies that sort in the order in which they are sent, and alternate between three lanes.
fn bodies(name: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{name}-{n:04}-{}", n % 3)).collect()
}

fn lane(body: &str) -> char {
    body.chars().next_back().unwrap()
}

fn body(envelope: &Envelope) -> String {
    String::from_utf8(envelope.body.to_vec()).unwrap()
}

/// The status of a response; 0 if the connection was closed without one.
const fn status(answer: &Answer) -> u16 {
    if let Answer::Send { status, .. } = answer { *status } else { 0 }
}

/// Adds the fields of `more` to a request.
fn and(request: &Value, more: Value) -> Value {
    let fields = request.as_object().unwrap().iter().chain(more.as_object().unwrap());
    Value::Object(fields.map(|(name, value)| (name.clone(), value.clone())).collect())
}

/// A job's `moved`, `skipped`, `delivered` and `dead`.
fn counts(job: &Value) -> [u64; 4] {
    ["moved", "skipped", "delivered", "dead"].map(|name| job[name].as_u64().unwrap())
}
