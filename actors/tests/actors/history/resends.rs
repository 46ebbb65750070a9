//! Jobs of the kind `resend`: they take the hooks that a search lists, and do what their dry run has counted.

use std::collections::BTreeSet;

use ankusa_actors::history::parse_statuses;
use ankusa_actors::model::replay::JobRequest;
use ankusa_actors::ports::Clock;
use proptest::prelude::{Just, Strategy, any};
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use proptest::{option, sample};

use super::two_sinks::{Fate, NamedSink, TwoSinks, hooks};
use super::*;
use crate::common::seeds;

#[derive(Clone, Debug, Default)]
struct Options {
    outcome: Option<Ended>,
    sink: Option<&'static str>,
    source_id: Option<&'static str>,
    event_type: Option<&'static str>,
    status: Option<&'static str>,
    /// It makes the resend and the search read the payloads.
    text: Option<&'static str>,
    undelivered_only: bool,
}

fn options() -> impl Strategy<Value = Options> {
    use Ended::{Dead, Delivered, Filtered, Pending, Retrying};

    let outcome = sample::select(&[Pending, Pending, Retrying, Dead, Dead, Delivered, Filtered]);
    let rarely = |text| option::weighted(0.15, Just(text));
    let of_deliveries = (
        option::weighted(0.85, outcome),
        option::of(sample::select(&["billing", "audit", "http:0"])),
        rarely("5xx"),
    );
    let of_hooks = (rarely("src"), rarely("push"), rarely("push"));
    (of_deliveries, of_hooks, any::<bool>()).prop_map(
        |((outcome, sink, status), (source_id, event_type, text), undelivered_only)| Options {
            outcome,
            sink,
            source_id,
            event_type,
            status,
            text,
            undelivered_only,
        },
    )
}

impl TwoSinks {
    async fn listed(&self, options: &Options) -> BTreeSet<HookId> {
        let mut query = HistoryQuery::default();
        query.outcome = options.outcome;
        query.sink = options.sink.map(str::to_owned);
        query.source_id = options.source_id.map(str::to_owned);
        query.event_type = options.event_type.map(str::to_owned);
        query.statuses = options.status.map(|text| parse_statuses(text).unwrap());
        query.text = options.text.map(str::to_owned);

        if query.text.is_none() {
            return BTreeSet::from_iter(search(&self.admin, |own| *own = query).await);
        }
        let page = self.admin.search_payloads(query, None, None, 100).await.unwrap();
        assert!(page.next_cursor.is_none());
        page.hooks.iter().map(|(entry, _)| entry.id).collect()
    }

    /// Returns the hooks of the attempts that start during `action`.
    async fn attempted_during(&self, action: impl Future<Output = ()>) -> BTreeSet<HookId> {
        let before = self.sinks.each_ref().map(|sink| sink.1.deliveries().len());
        action.await;
        let since =
            |(sink, before): (&Arc<NamedSink>, usize)| sink.1.deliveries().split_off(before);
        self.sinks.iter().zip(before).flat_map(since).map(|attempt| attempt.envelope.id).collect()
    }
}

impl Options {
    fn request(&self) -> Value {
        json!({
            "kind": "resend", "since": 0, "outcome": self.outcome, "sink": self.sink, "source_id": self.source_id,
            "event_type": self.event_type, "status": self.status, "text": self.text, "undelivered_only": self.undelivered_only,
        })
    }
}

#[test]
fn a_resend_takes_the_hooks_of_its_search_and_has_the_counts_of_its_dry_run() {
    seeds::for_each(64, async |seed| {
        let config = Config { rng_seed: RngSeed::Fixed(seed), ..Config::default() };
        let case = (hooks(), options()).new_tree(&mut TestRunner::new(config)).unwrap().current();
        let (hooks, options) = &case;

        let world = TwoSinks::start().await;
        for hook in hooks {
            world.receive(hook).await;
        }
        // A copy that has only just succeeded would count as the result of the resend.
        secs(3).await;
        world.set_fates([Fate::Delivered; 2]);

        let listed = world.listed(options).await;
        let request = JobRequest::read(&options.request()).unwrap();
        let mut plan = None;
        let dry_run = async { plan = Some(world.admin.plan_resend(&request).await.unwrap()) };
        assert_eq!(world.attempted_during(dry_run).await, BTreeSet::new());
        let plan = plan.unwrap();

        let id = world.admin.create_replay(&request).await.unwrap().job.id;
        let attempted = world.attempted_during(secs(3)).await;
        let job = world.admin.replay_job(&id).unwrap();

        assert!(attempted.is_subset(&listed), "{case:#?}");
        assert_eq!([plan.matched, job.counts.scanned], [listed.len() as u64; 2], "{case:#?}");
        assert_eq!(
            (plan.moved, Some(plan.retried), plan.skipped_by, Some(plan.still_waiting)),
            (job.counts.moved, job.retried, job.counts.skipped_by, job.still_waiting),
            "{case:#?}"
        );
    });
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_fails_while_a_job_for_pending_hooks_runs_keeps_its_backoff() {
    let world = TwoSinks::start().await;
    world.set_fates([Fate::Retrying, Fate::Delivered]);
    world.sinks[0].1.slow(Duration::from_secs(2));
    for _ in 0..8 {
        send(&world.node, "other", "push", "").await.unwrap();
    }

    // The job finds all of them during their first attempts, and reaches most of them afterwards.
    let since = world.rig.bench.clock.now_ms() - 1_000;
    let request = json!({"kind": "resend", "since": since, "outcome": "pending", "sink": "billing", "rate": 1});
    let (job, _) = world.admin.start_job(&request).await.unwrap();
    secs(20).await;

    let job = world.admin.job(job["id"].as_str().unwrap()).unwrap();
    assert!(job["scanned"] == 8 && job["skipped_by"]["still_queued"].is_u64(), "{job}");
    assert_eq!(world.sinks[0].1.deliveries().len(), 8);
}
