//! The servers of one case: a provider, HAProxy, two nodes, a proxy of the bucket, and a handler.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ankusa_drills_brokers::{Process, program};
use ankusa_drills_proxy::{Proxy, free_port};
use rustix::process::Signal;
use tokio::time::sleep;

use super::super::cases::Trouble;
use super::super::provider::{Handler, Provider, Sent};
use super::super::{CREDENTIALS, MARGIN, POLL_INTERVAL, SPACING, items};
use super::DRILL;
use crate::disks::tiny_disk::TinyDisk;
use crate::harness::backup;
use crate::harness::claims::eventually;
use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::node::{Node, NodeSetup};
use crate::harness::scratch::Scratch;
use crate::harness::seaweedfs::{BUCKET, REGION, SeaweedFs};
use crate::harness::stage::AGAIN_WITHIN;

/// The page with HAProxy's configuration.
const MANUAL: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operate/proxy.md"));

/// `health.late_after_ms`, unless `--seconds` sets it. A rescue begins after a third of this time.
pub(super) const DELIVERY_TARGET: Duration = Duration::from_secs(30);

/// Enough for a store, the copy of a peer's store, and the free space that a node requires.
const TINY_DISK_MIB: u64 = 512;

/// Waits until the condition holds.
pub(super) async fn until(
    what: &str,
    mut holds: impl AsyncFnMut() -> bool,
) -> Result<(), CannotInject> {
    let has_held = eventually(async || {
        sleep(POLL_INTERVAL).await;
        Ok(holds().await)
    });
    has_held.await?.ok_or_else(|| CannotInject(format!("timed out before {what}")))
}

pub(super) struct Site {
    pub(super) provider: Provider,
    _balancer: Process,
    /// The node that HAProxy prefers for the source.
    pub(super) victim: Host,
    pub(super) other: Host,
    pub(super) bucket: Proxy,
    pub(super) handler: Handler,
    pub(super) secret: String,
    pub(super) began: Instant,
    pub(super) report: Report,
}

impl Site {
    /// Returns once hooks flow, and both nodes use their logs.
    pub(super) async fn start(
        prefix: &str,
        has_tiny_disks: bool,
        scratch: &Scratch,
        s3: &SeaweedFs,
        options: &DrillOptions,
    ) -> Result<Self, CannotInject> {
        let (directory, handler) = (scratch.subdirectory(prefix)?, Handler::start().await?);
        let bucket = Proxy::start(s3.address()).await.or_cannot("start the proxy")?;
        bucket.break_by(Trouble::None.rules(options.seed));
        let (endpoint, worker) = (bucket.address(), handler.url());
        let store = format!("s3://{BUCKET}/{prefix}?region={REGION}&endpoint=http://{endpoint}");
        let arguments = ["--provider", "github", "--worker", &worker, "--store", &store, "--peers"];
        let file = NodeSetup::init(&directory, &arguments, &CREDENTIALS).await?;
        let target = options.lasting.unwrap_or(DELIVERY_TARGET).as_millis();
        file.append(&format!("health: {{late_after_ms: {target}}}"))?;
        file.replace("ip: 0.0.0.0", "ip: 127.0.0.1")?;
        let secret = fs::read_to_string(directory.join("ankusa.secrets/provider-secret"));
        let secret = secret.or_cannot("read the provider's secret")?.trim().to_owned();

        let host = |name| {
            let directory = scratch.subdirectory(&format!("{prefix}/{name}"))?;
            Host::spawn(name, &file, directory, has_tiny_disks)
        };
        let mut hosts = [host("node-a")?, host("node-b")?];
        // HAProxy hashes the source's path to its second server, so the seed selects the victim's name.
        if options.seed.is_multiple_of(2) {
            hosts.reverse();
        }
        for host in &mut hosts {
            host.await_ready().await?;
            host.await_protection().await?;
        }
        let (port, balancer) = balance(&directory, &hosts).await?;
        let (began, provider) = (Instant::now(), Provider::start(port, &secret, SPACING));
        sleep(MARGIN).await;
        let [other, victim] = hosts;
        victim.await_hook().await?;
        let report = Report::new(DRILL.name, options.seed);
        Ok(Self {
            provider,
            _balancer: balancer,
            victim,
            other,
            bucket,
            handler,
            secret,
            began,
            report,
        })
    }

    /// Returns the numbers of the selected hooks that the handler lacks.
    pub(super) fn unhandled(&self, selects: impl Fn(&Sent) -> bool) -> Vec<u64> {
        let numbers = self.provider.sent().into_iter().filter(selects).map(|hook| hook.number);
        numbers.filter(|number| self.handler.times(*number) == 0).collect()
    }

    /// Waits until the handler has the selected hooks, of those sent before this call.
    pub(super) async fn await_handler(
        &self,
        selects: impl Fn(&Sent) -> bool,
    ) -> Result<(), CannotInject> {
        let numbers = self.unhandled(selects);
        let has_all = async || numbers.iter().all(|number| self.handler.times(*number) > 0);
        until("the acked hooks are delivered", has_all).await
    }
}

/// Starts HAProxy on the manual's configuration, with only the addresses replaced.
async fn balance(
    directory: &Path,
    [first, second]: &[Host; 2],
) -> Result<(u16, Process), CannotInject> {
    let block = MANUAL.split("```").find_map(|block| block.strip_prefix("haproxy\n"));
    let (mut text, port) = (block.unwrap_or_default().to_owned(), free_port());
    let ports = [port, first.setup()?.http_port(), second.setup()?.http_port()];
    for (address, port) in [" :8080", " 10.0.1.1:4000", " 10.0.1.2:4000"].into_iter().zip(ports) {
        text = text.replace(address, &format!(" 127.0.0.1:{port}"));
    }
    let has_address =
        |line: &&str| matches!(line.split_whitespace().next(), Some("bind" | "server"));
    if !text.lines().filter(has_address).map(|line| line.contains(" 127.0.0.1:")).eq([true; 3]) {
        return Err(CannotInject("the manual's HAProxy has other addresses".to_owned()));
    }
    let file = directory.join("haproxy.cfg");
    fs::write(&file, text).or_cannot("write HAProxy's configuration")?;
    let mut command = program("haproxy");
    command.args(["-db", "-f"]).arg(file);
    let mut process =
        Process::start(command, directory.join("haproxy.log")).or_cannot("start HAProxy")?;
    process.wait_for_port(port).await.or_cannot("start HAProxy")?;
    Ok((port, process))
}

pub(super) struct Host {
    pub(super) name: &'static str,
    /// The process, and the setup that keeps its ingest socket open. `None` once the node is permanently gone.
    service: Option<(Node, NodeSetup)>,
    directory: PathBuf,
    pub(super) disk: Option<TinyDisk>,
}

impl Host {
    fn spawn(
        name: &'static str,
        file: &NodeSetup,
        directory: PathBuf,
        has_tiny_disk: bool,
    ) -> Result<Self, CannotInject> {
        let disk = has_tiny_disk.then(|| TinyDisk::mount(&directory, TINY_DISK_MIB)).transpose()?;
        let directory = disk.as_ref().map_or(directory, |disk| disk.path().to_owned());
        let setup = file.peer(name, &directory)?;
        let node = setup.spawn().or_cannot("start a node")?;
        Ok(Self { name, service: Some((node, setup)), directory, disk })
    }

    pub(super) fn is_running(&self) -> bool {
        self.service.is_some()
    }

    pub(super) fn node(&self) -> Result<&Node, CannotInject> {
        self.service.as_ref().map(|(node, _)| node).ok_or_else(gone)
    }

    fn node_mut(&mut self) -> Result<&mut Node, CannotInject> {
        self.service.as_mut().map(|(node, _)| node).ok_or_else(gone)
    }

    pub(super) fn setup(&self) -> Result<&NodeSetup, CannotInject> {
        self.service.as_ref().map(|(_, setup)| setup).ok_or_else(gone)
    }

    pub(super) fn respawn(&mut self) -> Result<(), CannotInject> {
        *self.node_mut()? = self.setup()?.spawn().or_cannot("restart a node")?;
        Ok(())
    }

    pub(super) async fn terminate(&mut self) -> Result<(), CannotInject> {
        self.node()?.signal(Signal::TERM)?;
        self.await_exit(Some(0)).await
    }

    /// Kills the node if it is running, closes its port, and deletes its volume.
    pub(super) fn remove(&mut self) -> Result<(), CannotInject> {
        self.service = None;
        backup::empty(&self.directory.join("data"))
    }

    /// A process that a signal has ended has no code.
    pub(super) async fn await_exit(&mut self, code: Option<i32>) -> Result<(), CannotInject> {
        match self.node_mut()?.ended(AGAIN_WITHIN).await? {
            Some(status) if status.code() == code => Ok(()),
            other => Err(CannotInject(format!("a node did not exit with {code:?}: {other:?}"))),
        }
    }

    pub(super) async fn await_ready(&mut self) -> Result<(), CannotInject> {
        self.node_mut()?.wait_until_ready().await.or_cannot("start a node")
    }

    /// Waits until the bucket has every acked hook.
    pub(super) async fn await_protection(&self) -> Result<(), CannotInject> {
        let node = self.node()?;
        let is_protected = async || {
            let status = node.status().await.unwrap_or_default();
            let intake = status.get("intake");
            intake
                .is_some_and(|it| it["is_bypassed"] != true && it["only_local_since_ms"].is_null())
        };
        until("a node uses its log", is_protected).await
    }

    pub(super) async fn await_item(&self, kind: &str) -> Result<(), CannotInject> {
        let node = self.node()?;
        let is_listed = async || items(node).await.iter().flatten().any(|it| it == kind);
        until(&format!("{} reports {kind}", self.name), is_listed).await
    }

    /// Waits until HAProxy has sent this node a further hook.
    pub(super) async fn await_hook(&self) -> Result<(), CannotInject> {
        let before = self.committed().await;
        until(&format!("{} gets a hook", self.name), async || self.committed().await > before).await
    }

    /// Returns the number of waiting deliveries.
    pub(super) async fn backlog(&self) -> Option<u64> {
        let status = self.node().ok()?.status().await.ok()?;
        ["pending", "scheduled", "inflight"].iter().map(|it| status["queue"][it].as_u64()).sum()
    }

    pub(super) async fn metric(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let sum = async { self.node().ok()?.series().await.ok()?.sum(name, labels) };
        sum.await.unwrap_or_default()
    }

    async fn committed(&self) -> f64 {
        self.metric("ankusa_ingest_requests_total", &[("outcome", "committed")]).await
    }
}

fn gone() -> CannotInject {
    CannotInject("the node is gone".to_owned())
}
