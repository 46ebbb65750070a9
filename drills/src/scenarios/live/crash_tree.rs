//! Injects a panic into every child of the supervision tree under load: first in order, then in a seeded random order.
//!
//! Each round starts a new process on the same store, because restart budgets are per minute and a supervisor is right to
//! stop after endless crashes. After every panic the tree must recover, the restart must be counted on the status board
//! and in the metrics, hooks must be accepted again, and no client may hang.

use std::time::{Duration, Instant};

use hyper::StatusCode;
use serde_json::json;
use tokio::time::sleep;

use crate::harness::drill::{CannotInject, DrillOptions, Report};
use crate::harness::node::Node;
use crate::harness::node::asking::TreeChild;
use crate::harness::scratch::Scratch;
use crate::harness::stage::{AGAIN_WITHIN, Stage, on_a_runtime};

/// Default number of rounds. The first crashes the children in order, the others in random order.
const ROUNDS: u64 = 3;

const CLIENTS: usize = 16;

/// Timeout for the crashed child and the rest of the tree to run again.
const WHOLE_WITHIN: Duration = Duration::from_secs(30);

const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Name of the restart counter.
const RESTARTS: &str = "ankusa_instance_child_restarts_total";

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let mut stage = Stage::plain("crash_tree", options, Scratch::on_disk()?).await?;
        stage.setup = stage.setup.clone().with_config(
            &json!({"admin": {"gauge_interval_ms": 50}, "log": {"level": "warning"}}),
        )?;
        let (mut rounds, mut panics, mut children) = (0, 0, 0);
        while stage.goes_on(rounds, ROUNDS) {
            rounds += 1;
            let Some(node) = stage.start(&format!("start {rounds}")).await? else { break };
            let ids: Vec<String> = tree(&node).await?.into_iter().map(|child| child.id).collect();
            children = ids.len();
            let order = if rounds == 1 { ids } else { shuffled(&mut stage, ids) };
            panics += crash_all(&mut stage, &node, rounds, &order).await?;
            stage.drain_and_judge(&node, &format!("after round {rounds}")).await?;
            stage.stop(node, &format!("after round {rounds}")).await?;
        }
        stage.report.count("children", children);
        stage.report.count("panics", panics);
        Ok(stage.conclude(rounds))
    })
}

fn shuffled(stage: &mut Stage, mut ids: Vec<String>) -> Vec<String> {
    for at in (1..ids.len()).rev() {
        let other = stage.rng.up_to(at);
        ids.swap(at, other);
    }
    ids
}

/// Crashes the children in the given order under load. Returns the number of panics.
async fn crash_all(
    stage: &mut Stage,
    node: &Node,
    round: u64,
    order: &[String],
) -> Result<u64, CannotInject> {
    let began = Instant::now();
    let load = stage.load(CLIENTS);
    let mut panics = 0;
    for child in order {
        let place = format!("round {round}, {child}");
        let enough = 1 + stage.rng.up_to(20);
        if !stage.acks(Instant::now(), enough, AGAIN_WITHIN).await {
            stage.report.violated_by(format!(
                "{place}: no hooks are taken {AGAIN_WITHIN:?} after the crash before"
            ));
            break;
        }
        let before = restarts_of(&tree(node).await?, child);
        if !crash(node, child).await {
            stage.report.violated_by(format!("{place}: it cannot be told to crash"));
            break;
        }
        panics += 1;
        if !is_whole_again(node, child, before).await {
            let why = format!("{place}: the tree is not whole {WHOLE_WITHIN:?} after the crash");
            stage.report.violated_by(format!("{why}; the node said last:\n{}", node.log_tail()));
            break;
        }
    }
    stage.takes_hooks_again(&format!("round {round}, at the end"), Instant::now()).await;
    load.stop().await;
    let left_waiting = stage.since(began).left_waiting;
    if left_waiting > 0 {
        stage
            .report
            .violated_by(format!("round {round}: {left_waiting} clients were left waiting"));
    }
    compare_metrics(stage, node, round).await?;
    Ok(panics)
}

/// Fetches the tree, retrying while the control socket restarts.
async fn tree(node: &Node) -> Result<Vec<TreeChild>, CannotInject> {
    let began = Instant::now();
    loop {
        match node.tree().await {
            Ok(children) if !children.is_empty() => return Ok(children),
            Ok(_) | Err(_) if began.elapsed() < WHOLE_WITHIN => sleep(LOOK_AGAIN).await,
            Ok(_) => return Err(CannotInject("read the tree: it is empty".to_owned())),
            Err(error) => return Err(CannotInject(format!("read the tree: {error}"))),
        }
    }
}

fn restarts_of(tree: &[TreeChild], id: &str) -> u64 {
    tree.iter().find(|child| child.id == id).map_or(0, |child| child.restarts)
}

/// Sends the crash command once the child is running. Returns false if the command is never accepted.
async fn crash(node: &Node, child: &str) -> bool {
    let began = Instant::now();
    while began.elapsed() < WHOLE_WITHIN {
        match node.crash(child).await {
            Ok(StatusCode::OK) => return true,
            // Crashing the server that handles the request may lose the response.
            Err(_) if child == "control" || child == "front" => return true,
            // The child or the control socket is restarting.
            Ok(_) | Err(_) => sleep(LOOK_AGAIN).await,
        }
    }
    false
}

/// Waits until all children are running and `child` has been restarted.
async fn is_whole_again(node: &Node, child: &str, before: u64) -> bool {
    let began = Instant::now();
    while began.elapsed() < WHOLE_WITHIN {
        if let Ok(tree) = node.tree().await
            && !tree.is_empty()
            && tree.iter().all(|child| child.is_running)
            && restarts_of(&tree, child) > before
        {
            return true;
        }
        sleep(LOOK_AGAIN).await;
    }
    false
}

/// Checks that the restart counts in the metrics match those on the status board.
async fn compare_metrics(stage: &mut Stage, node: &Node, round: u64) -> Result<(), CannotInject> {
    let began = Instant::now();
    loop {
        let (tree, series) = (tree(node).await?, node.series().await?);
        let differing: Vec<String> = tree
            .iter()
            .map(|child| (child, series.sum(RESTARTS, &[("child", &child.id)]).unwrap_or(0.0)))
            .filter(|(child, counted)| child.restarts.to_string() != counted.to_string())
            .map(|(child, counted)| format!("{}: {} and {counted}", child.id, child.restarts))
            .collect();
        if differing.is_empty() {
            return Ok(());
        }
        if began.elapsed() >= Duration::from_secs(5) {
            stage.report.violated_by(format!(
                "round {round}: restarts on the board and in {RESTARTS} differ: {}",
                differing.join(", ")
            ));
            return Ok(());
        }
        sleep(LOOK_AGAIN * 10).await;
    }
}
