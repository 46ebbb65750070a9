//! Generated pushes on several branches, between failures, kills, restores, replays and erases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::dispatch::{DispatchMsg, ReplayStep, RetryConfig};
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::sim::{Fault, SimDisk, SimOp};
use ankusa_drills_replacement::Rng;
use serde_json::{Value, json};

use super::{Response, Worker, World, add_intake_log};
use crate::common::harsh::Harshness;
use crate::common::{millis, secs, seeds};

/// The tenant whose hooks are checked, and the one that is erased.
const KEPT: &str = "acme";
const ERASED: &str = "gone";

/// Starts a node whose retries are quickly used up.
pub(super) async fn generate_world(rng: &mut Rng, has_log: bool) -> World {
    let worker = Worker { concurrency: rng.pick(&[None, None, Some(1)]), ..Worker::default() };
    World::of(worker, |bench| {
        bench.settings.dispatch.retry = RetryConfig {
            base_ms: 2_000,
            max_ms: 2_000,
            max_attempts: 3,
            jitter: false,
            ..RetryConfig::plain_backoff()
        };
        if has_log {
            add_intake_log(bench);
        }
    })
    .await
}

/// Applies one fault, repair or command of an operator. `backup` is a copy of the disk, if the node has an intake log.
pub(super) async fn disturb(world: &mut World, rng: &mut Rng, backup: &mut Option<Arc<SimDisk>>) {
    match (rng.below(16), backup) {
        (0, _) => world.restart(SimDisk::kill).await,
        (1, _) => world.restart(SimDisk::cut_power).await,
        (2, _) => {
            world.process.node().addresses().dispatch.slot().cast(DispatchMsg::Crash);
            secs(10).await;
        }
        (3, Some(backup)) => *backup = world.bench.disk.copy(),
        (4, Some(backup)) => world.replace_host(backup, 0).await,
        // These fail while the store does.
        (5, _) => _ = world.admin().replay(ReplayStep::default()).await,
        (6, _) => _ = world.admin().erase_tenant(ERASED).await,
        (7..=9, None) => {
            world.bench.disk.slow(SimOp::Sync, Duration::from_millis(100));
            world.bench.disk.fail(Fault::sync_landed(FailureClass::IoError).after(1));
        }
        _ => world.set_down(rng.one_in(3)),
    }
}

fn generate(rng: &mut Rng, number: u64) -> Value {
    json!({
        "tenant": rng.pick(&[KEPT, KEPT, KEPT, ERASED]),
        "type": rng.pick(&["push", "push", "push", "delete"]),
        "ref": rng.pick(&[Some("main"), Some("main"), Some("main"), Some("docs"), None]),
        "commit": rng.pick(&["good", "good", "broken", "invalid"]),
        "took_ms": rng.pick(&[0, 300, 4_000]),
        "number": number,
    })
}

/// Returns the hooks that may supersede this one, as a name. A hook without a branch is alone.
fn series(body: &Value) -> String {
    let key = if body["ref"].is_null() { "number" } else { "ref" };
    format!("{} of {key} {}", body["type"], body[key])
}

pub(super) fn number(body: &Value) -> u64 {
    body["number"].as_u64().unwrap()
}

pub(super) async fn check(world: &World, requests: &[(Value, Response)]) -> Vec<String> {
    let mut violations = Vec::new();
    let rejected = requests.iter().filter(|(_, (status, _))| *status == Some(503));
    let rejected: BTreeSet<u64> = rejected.map(|(body, _)| number(body)).collect();

    let mut last_runs = BTreeMap::new();
    let runs = world.worker.runs.lock().unwrap().clone();
    for run in runs.iter().filter(|run| run["tenant"] == KEPT) {
        let previous = last_runs.insert(series(run), number(run));
        if previous > Some(number(run)) || rejected.contains(&number(run)) {
            violations.push(format!("{run} ran after {previous:?}, or after its 503"));
        }
    }

    for (body, (_, id)) in requests.iter().filter(|(body, _)| body["tenant"] == KEPT) {
        let Some(id) = id else { continue };
        if last_runs.get(&series(body)) < Some(&number(body)) {
            violations.push(format!("neither {body} nor a newer hook ran"));
        }
        if let Some(successor) = world.successor_of(*id).await
            && world.admin().history_of(successor).await.unwrap().is_none()
        {
            violations.push(format!("a hook that was never accepted has superseded {body}"));
        }
    }
    violations
}

async fn violations_of(seed: u64) -> Vec<String> {
    let mut rng = Rng(seed);
    let has_log = seed.is_multiple_of(2);
    let mut world = generate_world(&mut rng, has_log).await;

    let mut backup = has_log.then(|| world.bench.disk.copy());
    let mut posted = Vec::new();
    let mut harshness = Harshness::of(seed);
    for number in 0..60 {
        harshness.disturb(&world.bench.disk, 6);
        let body = generate(&mut rng, number);
        posted.push((world.posting(body["tenant"].as_str().unwrap(), &body), body));
        millis(rng.pick(&[1, 5, 50, 200, 3_000])).await;
        if rng.one_in(3) {
            disturb(&mut world, &mut rng, &mut backup).await;
        }
    }

    // Repair everything. The replay sends the hooks whose attempts an outage has used up.
    harshness.heal(&world.bench.disk);
    world.set_down(false);
    secs(900).await;
    world.replay(None).await;
    secs(900).await;

    let mut requests = Vec::new();
    for (request, body) in posted {
        requests.push((body, request.await.unwrap()));
    }
    check(&world, &requests).await
}

#[test]
fn no_older_hook_runs_last_and_no_branch_loses_its_newest() {
    let mut failed = Vec::new();
    seeds::for_each(12, async |seed| {
        let violations = violations_of(seed).await;
        if !violations.is_empty() {
            failed.push((seed, violations));
        }
    });
    assert!(failed.is_empty(), "the seeds that failed: {failed:?}");
}
