//! `ankusa ctl resend`, its route and its job, which must agree on each state of a hook.

mod counts;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::common::node::merge;
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, Told, request, until};

/// The console's tests read the same table.
const TABLE: &str = include_str!("../golden/resend.json");

/// Each map has the sinks as its keys.
#[derive(Deserialize)]
struct HookState {
    state: String,
    #[serde(default)]
    is_quarantined: bool,
    answers: BTreeMap<String, u16>,
    actions: BTreeMap<String, String>,
    runs: BTreeMap<String, usize>,
}

impl HookState {
    fn source_id(&self) -> String {
        self.state.replace(' ', "_")
    }
}

/// A handler for each path `/SOURCE/SINK`.
struct Handlers {
    worker: Worker,
    /// A path without a status returns 200.
    statuses: Arc<Mutex<BTreeMap<String, u16>>>,
    /// The path of each successful run.
    runs: Arc<Mutex<Vec<String>>>,
}

impl Handlers {
    /// No handler responds while `gate` is locked for writing.
    async fn start(gate: Arc<RwLock<()>>) -> Self {
        let statuses = Arc::<Mutex<BTreeMap<String, u16>>>::default();
        let runs = Arc::<Mutex<Vec<String>>>::default();
        let (own_statuses, own_runs) = (Arc::clone(&statuses), Arc::clone(&runs));
        let worker = Worker::deciding(move |seen| {
            block_in_place(|| drop(gate.read()));
            let status = own_statuses.lock().unwrap().get(&seen.target).copied().unwrap_or(200);
            own_runs.lock().unwrap().extend((status == 200).then(|| seen.target.clone()));
            Answer::status(status)
        });
        Self { worker: worker.await, statuses, runs }
    }

    /// A failed delivery waits for an hour, so only a resend repeats it. An attempt outlasts the closed gate.
    fn sink(&self, source_id: &str, name: &str, status: u16) -> Value {
        let path = format!("/{source_id}/{name}");
        self.statuses.lock().unwrap().insert(path.clone(), status);
        json!({
            "type": "http", "name": name, "url": self.worker.url(&path), "allow_unsigned": true,
            "permanent_statuses": [422], "retry": {"base_ms": 3_600_000, "max_ms": 3_600_000},
            "timeout_ms": 120_000,
        })
    }

    fn repair(&self) {
        self.statuses.lock().unwrap().clear();
    }

    fn runs(&self, source_id: &str, sink: &str) -> usize {
        self.runs
            .lock()
            .unwrap()
            .iter()
            .filter(|path| **path == format!("/{source_id}/{sink}"))
            .count()
    }
}

async fn start(sources: Value, has_history: bool) -> TestNode {
    TestNode::start(
        json!({"history": has_history, "storage": {"type": "local"}, "sources": sources}),
    )
    .await
}

async fn ctl(node: &TestNode, command: &str) -> Told {
    node.ctl(&Vec::from_iter(command.split(' '))).await
}

/// Waits until each delivery has ended, or waits for its retry.
async fn settle(node: &TestNode) {
    until("the attempts", async || {
        let counts = node.status().await["queue"].take();
        (counts["pending"] == 0 && counts["inflight"] == 0).then_some(())
    })
    .await;
}

/// Posts a hook, and returns its id.
async fn post(node: &TestNode, source_id: &str) -> String {
    let headers = [("x-hub-signature-256", "sha256=00"), ("x-github-delivery", source_id)];
    let answer = node
        .ask(&request("POST", &format!("/webhooks/{source_id}"), &headers, b"{}"))
        .await
        .unwrap();
    match answer.value()["id"].as_str() {
        Some(id) => id.to_owned(),
        None => ctl(node, "--json quarantine list").await.value()["entries"][0]["id"]
            .as_str()
            .unwrap()
            .to_owned(),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Command,
    Route,
    Job,
}

/// Returns the action for each sink, unless the way does not report them.
async fn resend(node: &TestNode, way: Way, state: &HookState, id: &str) -> Option<Value> {
    let source_id = state.source_id();
    let report = match way {
        Way::Job => {
            let told = ctl(node, &format!("resend --source {source_id} --since 1h")).await;
            assert_eq!(told.code, Some(0), "{told:?}");
            assert_eq!(told.err.contains("quarantine release"), state.is_quarantined, "{told:?}");

            // The job says so if it leaves out a sink.
            let leaves_out = state.runs.len() > 1 && state.actions.values().any(|it| it == "none");
            assert!(!leaves_out || told.err.contains("skipped 1 hook"), "{told:?}");
            return None;
        }
        Way::Route => node.admin_with("POST", &format!("/v1/hooks/{id}/resend"), &[]).await.value(),
        Way::Command => {
            // The event id is the id of the source.
            let told = ctl(node, &format!("--json resend {source_id}")).await;
            assert_eq!(told.code, Some(state.is_quarantined.into()), "{told:?}");
            assert_eq!(
                told.err.contains(&format!("quarantine release --id {id}")),
                state.is_quarantined
            );
            serde_json::from_str(&told.out).unwrap()
        }
    };

    assert_eq!(report["reason"] == "quarantined", state.is_quarantined, "{report}");
    let sinks = report["sinks"].as_array().into_iter().flatten();
    Some(
        sinks
            .map(|sink| (sink["sink"].as_str().unwrap().to_owned(), sink["action"].clone()))
            .collect(),
    )
}

async fn check_table(way: Way, second_way: Option<Way>) {
    let table: Vec<HookState> =
        serde_json::from_value(serde_json::from_str::<Value>(TABLE).unwrap()["states"].take())
            .unwrap();
    let gate = Arc::<RwLock<()>>::default();
    let handlers = Handlers::start(Arc::clone(&gate)).await;

    let mut sources = json!({});
    for state in &table {
        let id = state.source_id();
        let sinks = state.answers.iter().map(|(name, status)| handlers.sink(&id, name, *status));
        sources[&id] = json!({"dedupe": "github", "sinks": Vec::from_iter(sinks)});
        if state.is_quarantined {
            let verify = json!({"type": "github", "secret": "another secret"});
            merge(&mut sources[&id], json!({"verify": verify, "on_verify_failure": "quarantine"}));
        }
    }
    let node = start(sources, true).await;

    let mut ids = Vec::new();
    for state in &table {
        ids.push(post(&node, &state.source_id()).await);
    }
    settle(&node).await;
    handlers.repair();

    // However far apart the two resends start, the second one meets the deliveries of the first.
    let closed = gate.write();
    for (state, id) in table.iter().zip(&ids) {
        let first = resend(&node, way, state, id);
        if let Some(second_way) = second_way {
            tokio::join!(first, resend(&node, second_way, state, id));
        } else if let Some(actions) = first.await {
            assert_eq!(actions, json!(state.actions), "{}", state.state);
        }
    }
    drop(closed);

    settle(&node).await;
    for state in &table {
        let runs =
            state.runs.keys().map(|sink| (sink.clone(), handlers.runs(&state.source_id(), sink)));
        assert_eq!(BTreeMap::from_iter(runs), state.runs, "{} by {way:?}", state.state);
    }
    assert_eq!(node.counter("dead").await + node.counter("scheduled").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_command_the_route_and_the_job_agree_on_each_state() {
    for way in [Way::Command, Way::Route, Way::Job] {
        check_table(way, None).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn two_resends_at_once_run_a_handler_as_often_as_one() {
    for (way, second_way) in
        [(Way::Route, Way::Route), (Way::Command, Way::Job), (Way::Job, Way::Job)]
    {
        check_table(way, Some(second_way)).await;
    }
}

/// The state of a hook's delivery to the sink `old`. The sink `new` was added afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OldDelivery {
    Delivered,
    Waiting,
    Dead,
    WaitingAndRemoved,
    DeadAndRemoved,
    /// The filter of `old` does not fit the hook, which is therefore a dead letter of the sink `*`.
    DeadForEverySink,
}

/// The exit code of a resend, the sinks that it ran, and the state that stays in the queue.
type ResendEffect = (i32, &'static str, &'static str);

const SINK_OPTIONS: [&str; 4] = ["", " --sink old", " --to-sink new", " --sink old --to-sink new"];

/// The effect of each of [`SINK_OPTIONS`].
#[rustfmt::skip]
const SINK_OPTION_EFFECTS: [(OldDelivery, [ResendEffect; 4]); 6] = [
    (OldDelivery::Delivered,         [(0, "old", ""),  (0, "old", ""),     (0, "new", ""),          (0, "new", "")]),
    (OldDelivery::Waiting,           [(0, "old", ""),  (0, "old", ""),     (0, "new", "scheduled"), (1, "", "scheduled")]),
    (OldDelivery::Dead,              [(0, "old", ""),  (0, "old", ""),     (0, "new", "dead"),      (0, "new", "")]),
    (OldDelivery::WaitingAndRemoved, [(0, "new", ""),  (1, "", "dead"),    (0, "new", ""),          (0, "new", "")]),
    (OldDelivery::DeadAndRemoved,    [(0, "new", ""),  (1, "", "dead"),    (0, "new", ""),          (0, "new", "")]),
    (OldDelivery::DeadForEverySink,  [(0, "", "dead"), (1, "", "dead"),    (0, "new", ""),          (0, "new", "dead")]),
];

impl OldDelivery {
    /// Returns the sinks of the source when the hook arrives, and at the resend.
    fn sinks(self, handlers: &Handlers, source_id: &str) -> [Value; 2] {
        let status = match self {
            Self::Delivered | Self::DeadForEverySink => 200,
            Self::Waiting | Self::WaitingAndRemoved => 500,
            Self::Dead | Self::DeadAndRemoved => 422,
        };
        let mut old = handlers.sink(source_id, "old", status);
        if self == Self::DeadForEverySink {
            old["filter"] = json!({"json.items.name": "tea"});
        }

        let new = handlers.sink(source_id, "new", 200);
        let is_removed = matches!(self, Self::WaitingAndRemoved | Self::DeadAndRemoved);
        [json!([old]), if is_removed { json!([new]) } else { json!([old, new]) }]
    }
}

/// Returns a line for each option and way whose effect differs from the expected one.
async fn wrong_effects(state: OldDelivery, effects: [ResendEffect; 4]) -> Vec<String> {
    let handlers = Handlers::start(Arc::default()).await;
    let mut cases = Vec::new();
    let (mut first_sources, mut later_sources) = (json!({}), json!({}));
    for (options, expected) in SINK_OPTIONS.into_iter().zip(effects) {
        // A search for the hooks of `old` does not find a dead letter of `*`.
        let is_found = state != OldDelivery::DeadForEverySink || !options.contains("--sink old");
        for way in [Some(Way::Command), is_found.then_some(Way::Job)].into_iter().flatten() {
            let source_id = format!("s{}", cases.len());
            let [first, later] = state.sinks(&handlers, &source_id);
            first_sources[&source_id] = json!({"sinks": first, "unmatched": "discard"});
            later_sources[&source_id] = json!({"sinks": later, "unmatched": "discard"});
            cases.push((source_id, options, way, expected));
        }
    }

    // With an archive, a hook that a filter does not fit would be no dead letter.
    let mut node = if state == OldDelivery::DeadForEverySink {
        TestNode::start(json!({"history": true, "archive": false, "sources": first_sources})).await
    } else {
        start(first_sources, true).await
    };
    let mut ids = Vec::new();
    for (source_id, ..) in &cases {
        let path = format!("/webhooks/{source_id}");
        let headers = [("content-type", "application/json")];
        let hook = request("POST", &path, &headers, br#"{"items":[{"name":"tea"}]}"#);
        ids.push(node.ask(&hook).await.unwrap().value()["id"].as_str().unwrap().to_owned());
    }
    settle(&node).await;
    node.configure(json!({"sources": later_sources}));
    node.config_file();
    assert_eq!(ctl(&node, "reload").await.code, Some(0));
    handlers.repair();
    handlers.runs.lock().unwrap().clear();

    let mut wrong = Vec::new();
    for ((source_id, options, way, expected), id) in cases.into_iter().zip(ids) {
        let hook = if way == Way::Job { format!("--source {source_id}") } else { id.clone() };
        let told = ctl(&node, &format!("resend {hook}{options}")).await;
        settle(&node).await;

        let ran = ["old", "new"].map(|sink| sink.repeat(handlers.runs(&source_id, sink))).concat();
        let found = node.admin_with("GET", &format!("/v1/hooks/{id}"), &[]).await.value();
        let queued = found["deliveries"].as_array().into_iter().flatten();
        let queued: String = queued.filter_map(|delivery| delivery["state"].as_str()).collect();
        let effect = (told.code.unwrap(), ran.as_str(), queued.as_str());
        if effect != expected {
            wrong.push(format!("{state:?} by {way:?}{options}: {effect:?}, {told:?}"));
        }
    }
    wrong
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_state_is_resent_with_and_without_sink_and_to_sink() {
    let mut wrong = Vec::new();
    for (state, effects) in SINK_OPTION_EFFECTS {
        wrong.extend(wrong_effects(state, effects).await);
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_laptop_gets_one_copy_of_each_failed_hook_and_the_worker_keeps_its_dead_letters() {
    let handlers = Handlers::start(Arc::default()).await;
    let sinks = [handlers.sink("shop", "worker", 422), handlers.sink("shop", "laptop", 200)];
    let node = start(json!({"shop": {"sinks": sinks}}), true).await;
    post(&node, "shop").await;
    settle(&node).await;
    handlers.repair();

    let resend = async |options: &str| {
        assert_eq!(ctl(&node, &format!("resend --outcome dead{options}")).await.code, Some(0));
        settle(&node).await;
        ["worker", "laptop"].map(|sink| handlers.runs("shop", sink))
    };
    assert_eq!(resend(" --to-sink laptop").await, [0, 2]);

    // Within two seconds, any resend would count as a repeat of the first.
    tokio::time::sleep(Duration::from_millis(2_100)).await;
    assert_eq!(resend(" --to-sink laptop").await, [0, 2]);
    assert_eq!(resend("").await, [1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_steps_of_an_incident_work_without_history_and_after_a_rename() {
    let handlers = Handlers::start(Arc::default()).await;
    let sinks = |first: &str| {
        json!([handlers.sink("shop", first, 422), handlers.sink("shop", "audit", 500)])
    };
    let mut node = start(json!({"shop": {"sinks": sinks("old")}}), false).await;

    // The hooks are too few to open a circuit breaker.
    let mut id = String::new();
    for _ in 0..4 {
        id = post(&node, "shop").await;
    }
    settle(&node).await;
    node.configure(json!({"sources": {"shop": {"sinks": sinks("new")}}}));
    node.config_file();
    assert_eq!(ctl(&node, "reload").await.code, Some(0));
    handlers.repair();

    let without_sink = ctl(&node, "resend --outcome dead").await;
    assert!(
        without_sink.code == Some(1) && without_sink.err.contains("skipped 4 hooks"),
        "{without_sink:?}"
    );
    assert_eq!(ctl(&node, "resend").await.code, Some(2));
    assert_eq!(ctl(&node, "resend evt_unknown --source shop").await.code, Some(1));
    assert_eq!(ctl(&node, &format!("resend {id} --sink audit")).await.code, Some(0));

    let by_id = ctl(&node, &format!("resend {id}")).await;
    for line in [
        "new: nothing is sent, because the hook's dead letter belongs to old",
        "old: nothing is sent, because the sink is disabled or gone. Enable it, or if it was renamed, add --to-sink",
    ] {
        assert!(by_id.code == Some(1) && by_id.out.contains(line), "{by_id:?}");
    }

    let steps = until("both steps", async || {
        let list = ctl(&node, "--json attention").await.value();
        let steps =
            list["incidents"].as_array()?.iter().filter_map(|incident| incident["next"].as_str());
        let commands = steps
            .flat_map(|step| step.split('`'))
            .filter_map(|text| text.strip_prefix("ankusa ctl resend"));
        Some(Vec::from_iter(commands.map(|options| options.replace("NAME", "new"))))
            .filter(|all| !all.is_empty())
    });
    for options in steps.await.into_iter().chain([" --outcome retrying --sink audit".to_owned()]) {
        let told = ctl(&node, &format!("resend{options}")).await;
        assert_eq!(told.code, Some(0), "{told:?}");
    }

    settle(&node).await;
    assert_eq!(["new", "audit"].map(|sink| handlers.runs("shop", sink)), [4, 4]);
    assert_eq!(node.counter("dead").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_replays_each_dead_letter_once_across_a_kill_and_reports_a_pause() {
    let handlers = Handlers::start(Arc::default()).await;
    let mut node =
        start(json!({"shop": {"sinks": [handlers.sink("shop", "worker", 422)]}}), true).await;
    for _ in 0..40 {
        post(&node, "shop").await;
    }
    settle(&node).await;
    handlers.repair();

    // The pause keeps an attempt from being in flight at the kill, which the node would repeat.
    ctl(&node, "sinks pause --source shop").await;
    let plan = ctl(&node, "resend --outcome dead --dry-run").await;
    assert!(plan.err.contains("a paused sink"), "{plan:?}");
    let body = r#"{"kind": "resend", "outcome": "dead", "rate": 20}"#;
    let started = Client::once(node.admin_port, "POST", "/v1/replays", &[], body).await.value();
    let job = started["id"].as_str().unwrap();
    until("the job has begun", async || (node.counter("dead").await < 35).then_some(())).await;
    node.kill();
    node.boot().await;
    assert_eq!(ctl(&node, &format!("replays show {job} --watch")).await.code, Some(0));

    let held = ctl(&node, "--json resend --outcome pending").await;
    assert_eq!(held.code, Some(1));
    assert_eq!(
        serde_json::from_str::<Value>(&held.out).unwrap()["skipped_by"],
        json!({"paused": 40})
    );
    // The command of the status selects none of them, and must not look like a success.
    let advised = ctl(&node, "resend --outcome retrying").await;
    assert!(advised.code == Some(1) && advised.err.contains("a paused sink"), "{advised:?}");

    ctl(&node, "sinks resume --source shop").await;
    node.drained().await;
    assert_eq!(handlers.runs("shop", "worker"), 40);
}
