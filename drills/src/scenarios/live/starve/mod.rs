//! Starves the node of resources: file descriptors, file size, address space, memory, and connections (held by idle
//! clients).
//!
//! The node must either fail to start and name the missing resource, or shed load and accept hooks again once the
//! resource is available. In every case it keeps all acked hooks. All cases run on the same store.

mod crowds;
mod memory;

use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, prlimit, setrlimit};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::node::{Node, NodeSetup, NotReady};
use crate::harness::scratch::Scratch;
use crate::harness::stage::{AGAIN_WITHIN, Stage, on_a_runtime};
use crate::harness::timings::millis;

const CLIENTS: usize = 16;

/// `queue.rocksdb.max_open_files` of the node.
const MAX_OPEN_FILES: u64 = 128;

/// File descriptors that the node requires in addition to those.
const SPARE_FILES: u64 = 256;

/// The node's timeouts for idle connections, request heads and bodies, in milliseconds.
const PATIENCE_MS: u64 = 2_000;

/// Timeout for the exit of a node that must fail to start.
const REFUSES_WITHIN: Duration = Duration::from_secs(30);

/// Duration of each shortage.
const HELD: Duration = Duration::from_millis(1_500);

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    // This process also needs a file descriptor per connection. If the limit cannot be raised, it opens as many as it
    // can.
    let files = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, maximum: files.maximum });
    on_a_runtime(async {
        let mut stage = Stage::plain("starve", options, Scratch::on_disk()?).await?;
        stage.setup = stage.setup.clone().with_config(&config())?;
        let mut rounds = 0;
        while stage.goes_on(rounds, 1) {
            rounds += 1;
            too_few_files(&mut stage).await?;
            let Some(node) = start_with_files(&mut stage).await? else { break };
            let load = stage.load(CLIENTS);
            crowds::silent(&mut stage, &node).await?;
            crowds::slow(&mut stage, &node).await?;
            no_file_may_grow(&mut stage, &node).await?;
            load.stop().await;
            stage.drain_and_judge(&node, "after the crowds and the short files").await?;
            stage.stop(node, "after the crowds and the short files").await?;
            memory::no_address_space(&mut stage).await?;
            memory::no_memory(&mut stage).await?;
            if stage.report.violations_total > 0 {
                break;
            }
        }
        if let Some(node) = stage.start("the last start").await? {
            stage.drain_and_judge(&node, "at the end").await?;
            stage.stop(node, "at the end").await?;
        }
        Ok(stage.conclude(rounds))
    })
}

fn config() -> Value {
    json!({
        "log": {"level": "warning"},
        "queue": {"rocksdb": {"max_open_files": MAX_OPEN_FILES}},
        "http": {
            "header_timeout_ms": PATIENCE_MS,
            "idle_timeout_ms": PATIENCE_MS,
            "body_timeout_ms": PATIENCE_MS,
        },
    })
}

/// Returns a setup that starts the node with a limit of `files` file descriptors.
fn with_files(setup: &NodeSetup, files: u64) -> NodeSetup {
    let limit = format!("ulimit -n {files} && exec \"$0\" \"$@\"");
    setup.clone().through(["sh", "-c", limit.as_str()])
}

/// Checks that a node with one file descriptor too few reports that and does not start.
async fn too_few_files(stage: &mut Stage) -> Result<(), CannotInject> {
    let files = MAX_OPEN_FILES + SPARE_FILES - 1;
    let mut node = spawn(&with_files(&stage.setup, files))?;
    let status = node.ended(REFUSES_WITHIN).await?;
    let said = node.log_tail();
    let says_why = said.contains("max_open_files") && said.contains(&files.to_string());
    if !says_why || status.and_then(|status| status.code()) != Some(1) {
        stage.report.violated_by(format!(
            "{files} descriptors: it ought to refuse and say why, and it ended with {status:?}; it said last:\n{said}"
        ));
    }
    Ok(())
}

async fn start_with_files(stage: &mut Stage) -> Result<Option<Node>, CannotInject> {
    let enough = MAX_OPEN_FILES + SPARE_FILES;
    let as_it_was = stage.setup.clone();
    stage.setup = with_files(&as_it_was, enough);
    let node = stage.start(&format!("{enough} descriptors")).await;
    stage.setup = as_it_was;
    node
}

fn spawn(setup: &NodeSetup) -> Result<Node, CannotInject> {
    setup.spawn().map_err(|error| match error {
        NotReady::CannotStart(error) => CannotInject(format!("cannot start the node: {error}")),
        NotReady::Ended { .. } | NotReady::TooLate { .. } => CannotInject(error.to_string()),
    })
}

/// Fails every write that extends a file. Each also raises SIGXFSZ, which kills a process that does not ignore it.
async fn no_file_may_grow(stage: &mut Stage, node: &Node) -> Result<(), CannotInject> {
    let place = "no file may grow";
    let (pid, before) = (node.pid()?, Instant::now());
    if !stage.acks(before, 20, AGAIN_WITHIN).await {
        stage.report.violated_by(format!("{place}: no hooks are taken before it"));
        return Ok(());
    }
    let short = Rlimit { current: Some(1), maximum: getrlimit(Resource::Fsize).maximum };
    let old = prlimit(Some(pid), Resource::Fsize, short).or_cannot("limit the node's files")?;
    let limited = Instant::now();
    sleep(HELD).await;
    prlimit(Some(pid), Resource::Fsize, old).or_cannot("limit the node's files no more")?;
    let freed = Instant::now();
    if let Some(again) = stage.takes_hooks_again(place, freed).await {
        stage.report.count("resumed_after_no_file_grows_ms", millis(again));
    }
    // Count only now: all clients may have been in failed groups, which get a response once the store can roll them back.
    let refused = stage.since(limited).refused;
    stage.report.count("refused_while_no_file_grew", refused);
    if refused == 0 {
        stage.report.violated_by(format!("{place}: nobody was refused"));
    }
    Ok(())
}
