//! The sentence that explains why a delivery waits. Each case provokes one reason, and checks that the command or the key in its
//! sentence ends that wait.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::claim_check::{ClaimCheckSettings, ClaimStore, ClaimStores};
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::gcra::{Gcra, Rate};
use ankusa_actors::model::http_answer::status_reason;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::ordering::OrderBy;
use ankusa_actors::model::pull::PullPolicy;
use ankusa_actors::model::sink_policy::SinkPolicy;
use ankusa_actors::node::{Node, NodeBuilder};
use ankusa_actors::ports::sim::{SimBlob, SimSink};
use ankusa_actors::ports::{Events, Outcome, Sink};
use ankusa_actors::sources::Source;

use self::Step::{Do, Erase, Pause, RemoveSource, Resume, Send, SendToOther, Sleep, Stop};
use crate::dispatch::sinks::{of_s0, retry_step};
use crate::dispatch::world::{REFUSED, World, millis, retry};
use serde_json::json;

enum Step {
    /// Sends this many hooks to the source `s0`.
    Send(usize),
    /// Sends this many hooks to the source `s1` of the same tenant.
    SendToOther(usize),
    /// Lets this many milliseconds pass.
    Sleep(u64),
    Do(fn(&World)),
    Pause,
    Resume,
    RemoveSource,
    Erase,
    Stop,
}

struct Case {
    /// The number of sinks of each source.
    sinks: &'static [usize],
    configure: fn(&mut World),
    steps: &'static [Step],
    /// The sentence of the last hook's first delivery. `FIRST` and `LAST` are placeholders for the ids of those hooks.
    sentence: Option<&'static str>,
    /// Changes the key that the sentence names, after `configure`.
    change_key: Option<fn(&mut World)>,
}

const BASE: Case =
    Case { sinks: &[1], configure: |_| {}, steps: &[], sentence: None, change_key: None };

/// Ends before an attempt counts as stalled.
const MOMENT: Step = Sleep(200);

const CASES: &[Case] = &[
    // An attempt in progress and a dead letter do not wait.
    Case { steps: &[Do(hang), Send(1), MOMENT], ..BASE },
    Case {
        configure: |world| world.probe().script.answer([Outcome::Permanent("no".to_owned())]),
        steps: &[Send(1), MOMENT],
        ..BASE
    },
    Case {
        configure: |world| world.roles.dispatch = false,
        steps: &[Send(1), MOMENT],
        sentence: Some("Waits because `node.roles` lacks `dispatch`."),
        change_key: Some(|world| world.roles.dispatch = true),
        ..BASE
    },
    Case {
        configure: |world| world.dispatch.max_inflight = 1,
        steps: &[
            Do(|world| world.probe().script.slow(Duration::from_millis(100))),
            Send(3),
            Sleep(50),
            Do(|world| world.disk.fail_writes(FailureClass::NoSpace)),
            Sleep(500),
        ],
        sentence: Some(
            "Waits because the node cannot deliver at the moment; `ankusa ctl status` shows why.",
        ),
        ..BASE
    },
    Case {
        configure: |world| policy(world).concurrency = Some(1),
        steps: &[Do(hang), Send(2), MOMENT, Stop, MOMENT],
        sentence: Some("Waits for the next start, because the node is stopping."),
        ..BASE
    },
    Case {
        configure: |world| world.order(0, &[Some(OrderBy::Source)]),
        steps: &[Do(hang), Send(3), MOMENT],
        sentence: Some(
            "Waits for an earlier hook, because the sink is `ordered`; `ankusa ctl hook FIRST` shows that hook.",
        ),
        change_key: Some(|world| world.order(0, &[None])),
        ..BASE
    },
    Case {
        configure: |world| policy(world).delay_ms = Some(60_000),
        steps: &[Send(1), Sleep(15_000)],
        sentence: Some(
            "Waits at least 45 seconds more for the sink's `delay_ms` of 1 minute; \
             `ankusa ctl retry --id LAST --sink http:0` ends the delay.",
        ),
        change_key: Some(|world| policy(world).delay_ms = Some(10_000)),
        ..BASE
    },
    Case {
        configure: fail_with_slow_retries,
        steps: &[Send(1), MOMENT],
        sentence: Some(
            "Waits about 10 minutes for its next attempt; `ankusa ctl retry --id LAST --sink http:0` tries now.",
        ),
        ..BASE
    },
    Case {
        configure: |world| {
            world
                .probe()
                .script
                .answer([Outcome::Deferred { ms: 5_000, reason: "deferred".to_owned() }])
        },
        steps: &[Send(1), MOMENT],
        sentence: Some(
            "Waits at least 5 seconds more because the sink's broker or its templates have too much work.",
        ),
        ..BASE
    },
    Case {
        configure: fail_with_slow_retries,
        steps: &[Send(1), Sleep(100), RemoveSource, Sleep(100)],
        sentence: Some(
            "Waits at least 10 minutes more and then becomes a dead letter, unless you add or enable its sink again.",
        ),
        ..BASE
    },
    Case {
        configure: |world| world.dispatch.max_inflight = 2,
        steps: &[Do(hang), Send(3), MOMENT],
        sentence: Some(
            "Waits because other deliveries fill `dispatch.max_inflight` or `dispatch.max_inflight_bytes`.",
        ),
        change_key: Some(|world| world.dispatch.max_inflight = 100),
        ..BASE
    },
    Case {
        configure: |world| {
            // The owner of a configured source cannot be erased.
            world.owners(&["blue"]);
            world.dispatch.max_inflight = 1;
        },
        steps: &[Do(hang), Send(2), MOMENT, Erase, MOMENT],
        sentence: Some("Waits to be deleted, because its tenant is being erased."),
        ..BASE
    },
    Case {
        configure: |world| world.dispatch.tenants.max_inflight = Some(2),
        steps: &[Do(hang), Send(3), MOMENT],
        sentence: Some(
            "Waits because the tenant's other deliveries fill `dispatch.tenants.max_inflight` or its share of \
             `dispatch.max_inflight`.",
        ),
        change_key: Some(|world| world.dispatch.tenants.max_inflight = Some(3)),
        ..BASE
    },
    Case {
        steps: &[Pause, Send(1), MOMENT],
        sentence: Some(
            "Waits because the sink is paused; `ankusa ctl sinks resume --source s0 --sink http:0` ends the pause.",
        ),
        ..BASE
    },
    Case {
        configure: use_pull_sink,
        steps: &[Send(1), MOMENT],
        sentence: Some("Waits for a consumer to receive it from the sink's queue."),
        ..BASE
    },
    Case {
        configure: |world| {
            world.dispatch.retry.jitter = false;
            world.probe().script.answer_otherwise(retry(REFUSED));
        },
        steps: &[Send(20), Sleep(40_000)],
        sentence: Some(
            "Waits for the failing sink to recover; the node tries it again in 21 seconds, and \
             `ankusa ctl retry --source s0 --sink http:0` tries now.",
        ),
        ..BASE
    },
    Case {
        sinks: &[2],
        configure: |world| world.dispatch.max_inflight = 16,
        steps: &[Do(|world| world.probe().script.slow(HANG)), Send(20), Sleep(900)],
        sentence: Some(
            "Waits because the sink's earlier deliveries fill its share of `dispatch.max_inflight`.",
        ),
        change_key: Some(|world| world.dispatch.max_inflight = 4_096),
    },
    Case {
        configure: use_slow_claim_store,
        steps: &[Send(1), MOMENT],
        sentence: Some(
            "Waits for its body to reach the claim store, because the body exceeds the sink's `inline_max_bytes`.",
        ),
        change_key: Some(|world| *world.probe().inline_max_bytes.lock().unwrap() = Some(100)),
        ..BASE
    },
    Case {
        configure: |world| world.dispatch.sink_concurrency = Some(2),
        steps: &[Do(hang), Send(3), MOMENT],
        sentence: Some(
            "Waits because the sink runs as many attempts as `dispatch.sink_concurrency` or `dispatch.concurrency` allows.",
        ),
        change_key: Some(|world| world.dispatch.sink_concurrency = Some(3)),
        ..BASE
    },
    Case {
        configure: |world| policy(world).is_pipelined = true,
        steps: &[Do(hang), Send(40), MOMENT],
        sentence: Some("Waits for the broker to confirm earlier messages."),
        ..BASE
    },
    Case {
        configure: fail_with_slow_retries,
        steps: &[Send(6), MOMENT, Do(hang), Send(5), MOMENT],
        sentence: Some(
            "Waits because the worker is failing, and gets only a few new hooks at a time.",
        ),
        ..BASE
    },
    Case {
        configure: |world| throttle_once(world),
        steps: &[Send(1), Sleep(100), Send(1), Sleep(100)],
        sentence: Some(
            "Waits at least 5 seconds more because the worker has asked for fewer requests; \
             `ankusa ctl retry --source s0 --sink http:0` tries now.",
        ),
        ..BASE
    },
    Case {
        configure: |world| throttle_once(world),
        steps: &[Send(1), MOMENT, Do(hang), Send(3), Sleep(5_000)],
        sentence: Some(
            "Waits for earlier attempts, because the node raises the load slowly after the worker was down or throttling.",
        ),
        ..BASE
    },
    Case {
        configure: start_slowly,
        steps: &[Do(hang), Send(2), Sleep(5)],
        sentence: Some(
            "Waits for the previous hook to reach the worker, so that a backlog keeps its order.",
        ),
        ..BASE
    },
    Case {
        configure: |world| policy(world).concurrency = Some(1),
        steps: &[Do(hang), Send(2), MOMENT],
        sentence: Some(
            "Waits for an earlier attempt to end, because the sink has a `concurrency` of 1.",
        ),
        change_key: Some(|world| policy(world).concurrency = Some(2)),
        ..BASE
    },
    Case {
        configure: |world| limit_rate(world, 0.016_666),
        steps: &[Send(2), Sleep(20_000)],
        sentence: Some(
            "Waits at least 40 seconds more for the sink's `rate_limit` of 1 per minute.",
        ),
        change_key: Some(|world| limit_rate(world, 1.0)),
        ..BASE
    },
    Case {
        configure: |world| limit_rate(world, 0.05),
        steps: &[Send(4), Sleep(18_000)],
        sentence: Some(
            "Waits at least 42 seconds more for the sink's `rate_limit` of 3 per minute.",
        ),
        ..BASE
    },
    // The last hook is not claimed. Its wait counts the three in flight, and lacks the two others in the store.
    Case {
        configure: |world| {
            limit_rate(world, 0.05);
            world.dispatch.max_inflight = 3;
        },
        steps: &[Send(7), Sleep(18_000)],
        sentence: Some(
            "Waits at least 62 seconds more for the sink's `rate_limit` of 3 per minute.",
        ),
        ..BASE
    },
    Case {
        configure: start_slowly,
        steps: &[Do(hang), Send(20), MOMENT],
        sentence: Some(
            "Waits for the worker to respond to earlier hooks, because the node raises the load only while the worker \
             responds in time.",
        ),
        ..BASE
    },
    Case {
        configure: start_slowly,
        steps: &[Do(hang), Pause, Send(1), Sleep(5_000), Send(1), MOMENT, Resume, MOMENT],
        sentence: Some(
            "Waits for the worker to respond to the previous hook, because the provider sent the two one after the other.",
        ),
        ..BASE
    },
    Case {
        sinks: &[1, 1],
        configure: |world| world.dispatch.concurrency = 1,
        steps: &[Do(hang), SendToOther(1), MOMENT, Send(1), MOMENT],
        sentence: Some("Waits because other attempts fill `dispatch.concurrency`."),
        change_key: Some(|world| world.dispatch.concurrency = 2),
    },
    Case {
        steps: &[Do(hang), Send(30), MOMENT],
        sentence: Some(
            "Waits because the sink's other attempts fill its share of `dispatch.concurrency`.",
        ),
        change_key: Some(|world| world.dispatch.concurrency = 64),
        ..BASE
    },
    Case {
        configure: |world| world.dispatch.max_stalled = Some(2),
        steps: &[Do(hang), Send(5), Sleep(3_000)],
        sentence: Some(
            "Waits because the sink's slow attempts fill its share of `dispatch.max_stalled`.",
        ),
        change_key: Some(|world| world.dispatch.max_stalled = Some(100)),
        ..BASE
    },
    Case {
        sinks: &[1, 1],
        configure: |world| world.dispatch.tenants.start_percent = 87,
        steps: &[Do(hang), SendToOther(28), MOMENT, Send(2), MOMENT],
        sentence: Some(
            "Waits because the tenant's other attempts fill its share of `dispatch.concurrency`.",
        ),
        change_key: Some(|world| world.dispatch.concurrency = 64),
    },
];

/// Longer than each case that uses it, and shorter than the timeout of an attempt.
const HANG: Duration = Duration::from_secs(25);

fn hang(world: &World) {
    for probe in &world.probes {
        probe.script.slow(HANG);
    }
}

fn policy(world: &World) -> MutexGuard<'_, SinkPolicy> {
    world.probe().policy.lock().unwrap()
}

fn limit_rate(world: &World, per_second: f64) {
    policy(world).rate_limit = Gcra::of_ones(Rate::from_f64(per_second).unwrap(), 1);
}

/// Sets the policy of a sink in the file of `init`.
fn start_slowly(world: &mut World) {
    policy(world).timeout_ms = Some(30_000);
    policy(world).slow_start_ms = Some(30_000);
}

fn fail_with_slow_retries(world: &mut World) {
    let backoff = &mut world.dispatch.retry;
    (backoff.base_ms, backoff.max_ms, backoff.jitter) = (600_000, 600_000, false);
    world.probe().script.answer_otherwise(retry(&status_reason(500)));
}

fn throttle_once(world: &World) {
    world.probe().script.answer([Outcome::RetryAfter { ms: 5_000, reason: "429".to_owned() }]);
}

fn use_pull_sink(world: &mut World) {
    let policy = PullPolicy { visibility_timeout_ms: 30_000, expire_after_ms: None };
    let sink: Arc<dyn Sink> = Arc::new(SimSink::pull("work", policy));
    world.sources = Arc::new([Source::new("s0", vec![sink])].into_iter().collect());
}

fn use_slow_claim_store(world: &mut World) {
    let blob = Arc::<SimBlob>::default();
    blob.slow(HANG);
    let stores = vec![ClaimStore::new("claims[0]".to_owned(), blob, true)];
    let events: Arc<dyn Events> = world.events.clone();
    world.options.claims = Some(ClaimStores::new(stores, ClaimCheckSettings::default(), &events));
    *world.probe().inline_max_bytes.lock().unwrap() = Some(1);
}

/// A node after the steps of a case.
struct Scene {
    world: World,
    /// `None` once it is stopping.
    node: Option<Node>,
    admin: Admin,
    hooks: usize,
}

impl Scene {
    async fn play(case: &Case, change_key: fn(&mut World)) -> Self {
        let mut world = World::new(case.sinks);
        (case.configure)(&mut world);
        change_key(&mut world);

        let node = world.start().await;
        let mut settings = NodeBuilder::default_settings();
        settings.roles = world.roles;
        let admin = node.handles().admin.clone();

        let mut scene = Self { world, node: Some(node), admin, hooks: 0 };
        for step in case.steps {
            scene.take(step).await;
        }
        scene
    }

    async fn take(&mut self, step: &Step) {
        match *step {
            Send(count) | SendToOther(count) => {
                let source = usize::from(matches!(step, SendToOther(_)));
                self.world.send_many(self.node.as_ref().unwrap(), source, "acme", count).await;
                self.hooks += count;
            }
            Sleep(ms) => millis(ms).await,
            Do(action) => action(&self.world),
            Pause | Resume => {
                self.admin.set_paused(of_s0("http:0"), matches!(step, Pause)).await.unwrap();
            }
            RemoveSource => {
                World::reload_to(self.node.as_ref().unwrap(), Source::new("other", Vec::new()));
            }
            Erase => assert!(self.admin.erase_tenant("acme").await.unwrap()),
            Stop => drop(tokio::spawn(self.node.take().unwrap().stop(2 * HANG))),
        }
    }

    fn last(&self) -> Seq {
        Seq(self.hooks.try_into().unwrap())
    }

    async fn sentence(&self) -> Option<String> {
        let last = json!(self.admin.deliveries_of(self.last()).await.unwrap());
        let first = json!(self.admin.deliveries_of(Seq::FIRST).await.unwrap());
        let sentence = last[0]["wait"].as_str()?.replace(last[0]["id"].as_str().unwrap(), "LAST");
        Some(sentence.replace(first[0]["id"].as_str().unwrap_or("FIRST"), "FIRST"))
    }

    /// Repairs the worker, and runs the command of this sentence. Returns false if it has none that ends a wait.
    async fn run_command(&mut self, sentence: &str) -> bool {
        self.world.probe().script.answer_otherwise(Outcome::Ok);
        if sentence.contains("ctl sinks resume") {
            self.take(&Resume).await;
        } else if sentence.contains("ctl retry") {
            let hook = sentence.contains("--id").then(|| self.last());
            let step = retry_step("http:0", hook);
            self.admin.retry(step).await.unwrap();
        } else {
            return false;
        }
        self.take(&MOMENT).await;
        true
    }
}

#[tokio::test(start_paused = true)]
async fn each_wait_has_its_sentence_and_ends_with_the_command_or_the_key_that_it_names() {
    let mut faults = Vec::new();
    for case in CASES {
        let expected = case.sentence;
        let mut scene = Scene::play(case, |_| {}).await;
        let sentence = scene.sentence().await;
        if sentence.as_deref() != expected {
            faults.push(format!("{expected:?}\n  is {sentence:?}"));
        }

        if scene.run_command(expected.unwrap_or_default()).await
            && let Some(sentence) = scene.sentence().await
        {
            faults.push(format!("{expected:?}\n  after its command: {sentence}"));
        }
        if let Some(change_key) = case.change_key
            && let Some(sentence) = Scene::play(case, change_key).await.sentence().await
        {
            faults.push(format!("{expected:?}\n  with another value: {sentence}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
