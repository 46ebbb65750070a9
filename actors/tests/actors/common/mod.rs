//! A complete node on a simulated disk, without HTTP listeners: hooks are submitted through the batchers.

pub mod codec;
pub mod counting;
#[allow(dead_code)] // Each test program uses a part.
pub mod harsh;
pub mod jobs;
pub mod probe;
pub mod seeds;

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::model::bulk::{Purgeable, Selection};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::filter::Selector;
use ankusa_actors::model::forward::ForwardPolicy;
use ankusa_actors::model::ids::{HookId, Seq};
use ankusa_actors::model::invariants::{self, Dump, Violation};
use ankusa_actors::model::keys::{HookKey, is_sentinel};
use ankusa_actors::model::rate_limit::Limits;
use ankusa_actors::model::source::OnVerifyFailure;
use ankusa_actors::model::verify::Verifier;
use ankusa_actors::node::{Node, NodeBuilder, NodeOptions, NodeSettings};
use ankusa_actors::ports::sim::{JournalEvents, SimClock, SimDisk, SimEngine, SimEntropy};
use ankusa_actors::ports::{Clock, Engine, Entropy, Pair};
use ankusa_actors::queue::{CommitAnswer, NewHook, Refusal};
use ankusa_actors::sources::{
    Answers, LaneRules, Source, SourceSetup, Sources, StoreSetup, Switches,
};
use ankusa_actors::tree::{Front, MakeFront};
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

pub const HTTP: &str = "Elixir.Ankusa.Sink.Http";
pub const EPOCH_MS: u64 = NodeBuilder::EPOCH_MS;

/// Selects a tenant's deliveries in these states.
pub fn of_tenant(tenant: &str, states: impl IntoIterator<Item = Purgeable>) -> Selection {
    let states = states.into_iter().collect();
    Selection { tenant_id: Some(tenant.to_owned()), states, ..Selection::default() }
}

/// The configuration of a node under test. At the end of the test, the rows on its disk must satisfy the invariants.
pub struct Bench {
    pub disk: Arc<SimDisk>,
    /// An engine to use instead of the plain simulated disk.
    pub engine: Option<Arc<dyn Engine>>,
    pub front: MakeFront,
    pub clock: Arc<SimClock>,
    pub entropy: Arc<SimEntropy>,
    pub events: Arc<JournalEvents>,
    pub settings: NodeSettings,
    pub options: NodeOptions,
    pub sources: Arc<Sources>,
    /// The storage setup for API-managed sources, if enabled.
    pub stored_sources: Option<StoreSetup>,
    /// False for tests that deliberately write invalid rows.
    pub stays_sound: bool,
    /// True for tests that corrupt a counter. In any other, a recount that repairs one would hide a wrong count.
    pub expects_repairs: bool,
    /// Whether the node runs the health monitor.
    pub is_monitored: bool,
}

impl Default for Bench {
    fn default() -> Self {
        Self::on(&SimDisk::empty())
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        if self.stays_sound && !std::thread::panicking() {
            assert_sound(&self.disk);
            let repair =
                self.events.lines().into_iter().find(|it| it.starts_with("CountersRepaired"));
            assert!(self.expects_repairs || repair.is_none(), "a counter was wrong: {repair:?}");
        }
    }
}

impl Bench {
    pub fn on(disk: &Arc<SimDisk>) -> Self {
        Self {
            disk: Arc::clone(disk),
            engine: None,
            front: Arc::new(|_: &_| Front { before: Vec::new(), after: Vec::new() }),
            clock: Arc::new(SimClock::at(EPOCH_MS)),
            entropy: Arc::new(SimEntropy::seeded(7)),
            events: Arc::default(),
            settings: NodeBuilder::default_settings(),
            options: NodeOptions::default(),
            sources: Arc::default(),
            stored_sources: None,
            stays_sound: true,
            expects_repairs: false,
            is_monitored: false,
        }
    }

    pub async fn start(&self) -> Node {
        self.try_start().await.unwrap()
    }

    pub async fn try_start(&self) -> Result<Node, String> {
        let on_disk = || Arc::new(SimEngine::on(&self.disk)) as Arc<dyn Engine>;
        self.try_start_on(self.engine.clone().unwrap_or_else(on_disk)).await
    }

    pub async fn try_start_on(&self, engine: Arc<dyn Engine>) -> Result<Node, String> {
        let sources = SourceSetup {
            configured: Arc::clone(&self.sources),
            store: self.stored_sources.clone(),
        };
        // An unoptimized build copies this large future into the frame of every caller, which can overflow a test's stack.
        Box::pin(self.builder(engine).start(sources)).await.map_err(|error| error.to_string())
    }

    /// A node on `engine` with this bench's other ports, settings and front.
    pub fn builder(&self, engine: Arc<dyn Engine>) -> NodeBuilder {
        NodeBuilder::on(engine)
            .clock(self.clock.clone())
            .entropy(self.entropy.clone())
            .events(self.events.clone())
            .settings(self.settings.clone())
            .options(self.options.clone())
            .front(Arc::clone(&self.front))
            .monitored(self.is_monitored)
    }

    pub fn hook(&self, tenant: &str, body: &str) -> NewHook {
        let now_ms = self.clock.now_ms();
        let envelope = Envelope {
            id: HookId::v7(now_ms, self.entropy.bits()),
            source_id: "src".to_owned(),
            tenant_id: Some(tenant.to_owned()),
            received_at_ms: now_ms,
            method: "POST".to_owned(),
            path: "/webhooks/src".to_owned(),
            query: None,
            headers: Vec::new(),
            content_type: None,
            body: Bytes::copy_from_slice(body.as_bytes()),
            dedupe_key: None,
            verification: None,
        };
        NewHook { envelope, sinks: Arc::from([HTTP]), lanes: Vec::new(), key_ttl_ms: None }
    }

    /// Sends a hook and waits for the commit result.
    pub async fn send(&self, node: &Node, hook: NewHook) -> CommitAnswer {
        submit(node, hook).await
    }

    /// Sends a hook in the background.
    pub fn sending(&self, node: &Node, hook: NewHook) -> JoinHandle<CommitAnswer> {
        let batcher = node.addresses().batchers[0].clone();
        tokio::spawn(async move {
            match batcher.submit(hook) {
                Ok((waiting, deadline)) => waiting.answer(deadline).await,
                Err(refusal) => CommitAnswer::Refused(refusal),
            }
        })
    }

    pub async fn acked(&self, node: &Node, tenant: &str, body: &str) -> Seq {
        match self.send(node, self.hook(tenant, body)).await {
            CommitAnswer::Committed(seq) => seq,
            other @ (CommitAnswer::Duplicate(_)
            | CommitAnswer::Refused(_)
            | CommitAnswer::Unknown) => {
                panic!("{body}: {other:?}")
            }
        }
    }

    /// Seq and body of every stored hook, as readers see them.
    pub fn stored(&self) -> Vec<(u64, String)> {
        hooks(&self.disk.rows(Cf::Hooks))
    }

    /// Seq and body of every hook that a power cut would leave.
    pub fn durable(&self) -> Vec<(u64, String)> {
        hooks(&self.disk.durable_rows(Cf::Hooks))
    }

    /// The number of hooks in each applied group, in order.
    pub fn group_sizes(&self) -> Vec<u64> {
        let hooks = |line: &String| {
            let size = line.strip_prefix("CommitApplied { hooks: ")?.split(',').next()?;
            size.parse().ok()
        };
        self.events.lines().iter().filter_map(hooks).collect()
    }

    pub fn rows(&self, cf: Cf) -> usize {
        let rows = self.disk.rows(cf);
        rows.iter().filter(|(key, value)| !is_sentinel(cf, key, value)).count()
    }
}

async fn submit(node: &Node, hook: NewHook) -> CommitAnswer {
    match node.addresses().batchers[0].submit(hook) {
        Ok((waiting, deadline)) => waiting.answer(deadline).await,
        Err(refusal) => CommitAnswer::Refused(refusal),
    }
}

fn hooks(rows: &[(Vec<u8>, Vec<u8>)]) -> Vec<(u64, String)> {
    let hooks = rows.iter().filter(|(key, value)| !is_sentinel(Cf::Hooks, key, value));
    hooks
        .map(|(key, value)| {
            let envelope = Envelope::decode(value).unwrap();
            (HookKey::decode(key).unwrap().0.0, String::from_utf8(envelope.body.to_vec()).unwrap())
        })
        .collect()
}

/// Builds a source with no verification and no sink instances. Its hooks still get delivery rows for `modules`.
pub fn open_source(id: &str, tenant: &str, modules: &[&'static str]) -> Source {
    Source {
        id: id.to_owned(),
        tenant: tenant.to_owned(),
        verifier: Verifier::None,
        passed: Verifier::None.passed(),
        answers: Answers::default(),
        on_verify_failure: OnVerifyFailure::Reject,
        sinks: Vec::new(),
        modules: modules.iter().copied().collect(),
        lanes: LaneRules::default(),
        dedupe: None,
        forward: ForwardPolicy::default(),
        stored_headers: Default::default(),
        trust_url_tenant: false,
        rate_limit: Limits::default(),
        switches: Switches::default(),
        lineage: None,
    }
}

/// Returns the rules of a source with one filter per sink, where `null` is none. Its event type is the JSON field `type`.
pub fn filtering(filters: &[Value], unmatched: &str) -> Answers {
    // A null is a sink that is not durable and has no filter.
    let sink = |filter: &Value| {
        if filter.is_null() {
            json!({"type": "log"})
        } else {
            json!({"type": "http", "url": "http://worker.test", "filter": filter})
        }
    };
    let sinks: Vec<_> = filters.iter().map(sink).collect();
    let spec = json!({"event_type": {"json": "type"}, "unmatched": unmatched, "sinks": sinks});
    let selector = Selector::of(&serde_json::from_value(spec).unwrap()).unwrap();
    Answers { selector, ..Answers::default() }
}

/// Asserts the invariants on both the visible rows and the rows that would survive a power cut.
pub fn assert_sound(disk: &SimDisk) {
    assert_sound_except(disk, |_| false);
}

pub fn assert_sound_except(disk: &SimDisk, is_allowed: impl Fn(&Violation) -> bool) {
    let families = |rows: &dyn Fn(Cf) -> Vec<Pair>| {
        let all = Cf::ALL
            .into_iter()
            .flat_map(|cf| rows(cf).into_iter().map(move |(key, value)| (cf, key, value)));
        Dump::from_rows(all)
    };
    let (seen, durable) = (families(&|cf| disk.rows(cf)), families(&|cf| disk.durable_rows(cf)));
    for (rows, view) in [(seen, "as readers see it"), (durable, "as a power cut would leave it")] {
        let mut violations = invariants::check(&rows);
        violations.retain(|violation| !is_allowed(violation));
        assert_eq!(violations, [], "{view}");
    }
}

pub const UNAVAILABLE: CommitAnswer = CommitAnswer::Refused(Refusal::StoreUnavailable);
pub const OVERLOAD: CommitAnswer = CommitAnswer::Refused(Refusal::Overload);

pub async fn attention(admin: &ankusa_actors::admin::Admin) -> Vec<ankusa_actors::health::Item> {
    admin.check(ankusa_actors::health::Probe::Skip).await.findings.items(|_| true)
}

/// Whether the node is ready, and the body of `/ready`.
pub async fn readiness(admin: &ankusa_actors::admin::Admin) -> (bool, serde_json::Value) {
    let report = admin.ready().await;
    (report.is_ready(), serde_json::json!(report))
}

/// Sleeps in virtual time.
pub async fn secs(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

pub async fn millis(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

/// Waits, while the node `here` sees one peer. A ready peer started 30 seconds earlier, and the evidence is 20 seconds old.
pub async fn secs_with_peer(
    seconds: u64,
    (bench, node): (&Bench, &Node),
    peer: &str,
    is_ready: bool,
) {
    use ankusa_actors::fleet::{Fleet, Member};
    let member = |name: &str| -> Member {
        let member = serde_json::json!({"node": name, "prefix": "", "is_self": name == "here", "state": "alive",
            "is_ready": is_ready, "written_ms": 0, "silent_ms": 0, "incidents": []});
        serde_json::from_value(member).unwrap()
    };
    for _ in 0..seconds {
        let nodes = vec![member(peer.min("here")), member(peer.max("here"))];
        let now_ms = ankusa_actors::ports::Clock::now_ms(&*bench.clock);
        let covered = Vec::from_iter(is_ready.then_some((EPOCH_MS - 30_000, now_ms - 20_000)));
        let fleet =
            Fleet { nodes, covered, is_settled: true, every_ms: 10_000, ..Fleet::default() };
        node.addresses().fleet.simulate(fleet);
        secs(1).await;
    }
}
