//! Exhaustion of address space and memory. The node may die, but it must keep every acked hook and start again.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, prlimit};

use super::{CLIENTS, HELD};
use crate::harness::drill::{CannotInject, OrCannot, report_skip};
use crate::harness::load::Load;
use crate::harness::node::Node;
use crate::harness::stage::Stage;

/// Additional address space that the node may allocate.
const LEFT_BYTES: u64 = 4 << 20;

/// Candidate memory limits for the node's cgroup, in MiB. The first one that the kernel can shrink it to is used.
const GROUP_MIB: [u64; 7] = [16, 24, 32, 48, 64, 96, 128];

/// Maximum wait for the kernel to OOM-kill a cgroup that is over its limit.
const KILLED_WITHIN: Duration = Duration::from_secs(6);

/// Limits the address space, so that allocations and thread creation fail.
pub(super) async fn no_address_space(stage: &mut Stage) -> Result<(), CannotInject> {
    let place = "no address space";
    let Some(node) = stage.start(place).await? else { return Ok(()) };
    let load = stage.load(CLIENTS);
    stage.acks(Instant::now(), 20, HELD * 10).await;
    let used = address_space(&node)?;
    let maximum = getrlimit(Resource::As).maximum;
    let limit = Rlimit { current: Some(used + LEFT_BYTES), maximum };
    prlimit(Some(node.pid()?), Resource::As, limit).or_cannot("limit the node's address space")?;
    wait_and_judge(stage, node, load, HELD * 2, "without_address_space", place).await
}

/// Provokes an OOM kill, if a cgroup with a memory limit can be created.
pub(super) async fn no_memory(stage: &mut Stage) -> Result<(), CannotInject> {
    let place = "no memory";
    let name = format!("ankusa-drill-{}", std::process::id());
    let group = match Group::new(&name) {
        Ok(group) => group,
        Err(why) => {
            report_skip("memory-cgroup", format_args!("the OOM kill of the drill starve: {why}"));
            stage.report.count("without_memory", format!("not tried: {why}"));
            return Ok(());
        }
    };
    let Some(node) = stage.start(place).await? else { return Ok(()) };
    let load = stage.load(CLIENTS);
    stage.acks(Instant::now(), 20, HELD * 10).await;
    group.take_in(&node)?;
    wait_and_judge(stage, node, load, KILLED_WITHIN, "without_memory", place).await
}

/// Waits up to `within` for the node to die, reports under `name` whether it did, and checks its store.
async fn wait_and_judge(
    stage: &mut Stage,
    mut node: Node,
    load: Load,
    within: Duration,
    name: &'static str,
    place: &str,
) -> Result<(), CannotInject> {
    let ended = node.ended(within).await?;
    stage
        .report
        .count(name, ended.map_or("it lived".to_owned(), |status| format!("it died: {status}")));
    if ended.is_none() {
        node.kill()?;
    }
    load.stop().await;
    stage.judge_files(place);
    Ok(())
}

/// The process's address space, in bytes.
fn address_space(node: &Node) -> Result<u64, CannotInject> {
    let path = format!("/proc/{}/status", node.pid()?.as_raw_nonzero());
    let text = fs::read_to_string(path).or_cannot("read the size of the node")?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmSize:"));
    let kib = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kib.map(|kib| kib << 10).ok_or_else(|| CannotInject("read the size of the node".to_owned()))
}

/// A control group with a limit on memory. Removed when this is dropped.
struct Group {
    path: PathBuf,
    limit: &'static str,
}

impl Group {
    fn new(name: &str) -> Result<Self, String> {
        let (first, second) = (Path::new("/sys/fs/cgroup/memory"), Path::new("/sys/fs/cgroup"));
        let (parent, limit) = if first.join("memory.limit_in_bytes").exists() {
            (first, "memory.limit_in_bytes")
        } else {
            (second, "memory.max")
        };
        let path = parent.join(name);
        fs::create_dir(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let group = Self { path, limit };
        if !group.path.join(limit).exists() {
            return Err("the control groups of this machine do not limit memory".to_owned());
        }
        Ok(group)
    }

    /// Moves the node and its current memory charge into the cgroup, then sets the limit.
    fn take_in(&self, node: &Node) -> Result<(), CannotInject> {
        let write = |file: &str, text: String| fs::write(self.path.join(file), text);
        // In cgroup v1, existing memory charges move with a process only if this is set.
        let _ = write("memory.move_charge_at_immigrate", "3".to_owned());
        let pid = node.pid()?.as_raw_nonzero().to_string();
        write("cgroup.procs", pid).or_cannot("put the node into a control group")?;
        let shrunk = |mib: &u64| write(self.limit, (mib << 20).to_string()).is_ok();
        match GROUP_MIB.iter().any(shrunk) {
            true => Ok(()),
            false => Err(CannotInject("limit the memory of a control group".to_owned())),
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // The cgroup is empty, since its process has been reaped. Failing to remove it is harmless.
        let _ = fs::remove_dir(&self.path);
    }
}
