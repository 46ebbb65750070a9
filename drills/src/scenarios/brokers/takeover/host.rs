//! One host: its volume, its clock, its links to the buckets, and the process that it runs.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ankusa_drills_proxy::Proxy;
use ankusa_drills_replacement::{
    Config, Host, Log, Outage, PULL_SINK, PULLED, Program, Rng, Setup, SharedLedger, State,
    dispatch_config,
};
use serde_json::{Value, json};

use super::BUCKETS;
use crate::disks::faults::Faults;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::evidence::is_crash;
use crate::harness::node::{Node, NodeSetup};
use crate::harness::scratch::Scratch;
use crate::harness::seaweedfs::{ACCESS_KEY_ID, REGION, SECRET_ACCESS_KEY};
use crate::harness::{ports, sqs};

/// The log messages around the time in which a node serves.
const STARTED: &str = "started took_ms=";
const STOPPING: &str = "stopping: ";

const POLL_DELAY: Duration = Duration::from_millis(50);

/// The names that the hosts of one sequence share.
pub(super) struct Shared {
    pub(super) setup: Setup,
    pub(super) prefix: String,
    pub(super) topic: String,
    pub(super) receiver: String,
}

pub(super) struct Machine {
    pub(super) setup: NodeSetup,
    pub(super) volume: PathBuf,
    pub(super) snapshot: PathBuf,
    pub(super) faults: Faults,
    /// The links to the primary and the secondary.
    pub(super) buckets: [Proxy; 2],
    /// The state of those links, and of the link to the log.
    pub(super) outages: [Option<Outage>; 3],
    pub(super) process: Option<Node>,
    pub(super) state: State,
    pub(super) is_paused: bool,
    /// It has been sent SIGTERM.
    pub(super) is_stopping: bool,
    /// The URL of its sinks, without their names.
    url: String,
    pull_port: u16,
    /// The running program is a salvage.
    is_salvaging: bool,
    /// The bytes of the log that the ledger has.
    logged: usize,
    /// The output of the running program.
    output: Vec<String>,
}

impl Shared {
    /// Returns the configuration of a host that reaches the buckets and Kafka at these addresses.
    pub(super) fn config(&self, buckets: [SocketAddr; 2], broker: &str) -> Value {
        let [mut storage, secondary] = [0, 1].map(|index| {
            json!({"type": "s3", "s3": {
                "bucket": BUCKETS[index],
                "region": REGION,
                "endpoint": format!("http://{}", buckets[index]),
                "access_key_id": ACCESS_KEY_ID,
                "secret_access_key": SECRET_ACCESS_KEY,
            }})
        });
        storage["key_prefix"] = json!(self.prefix);
        (storage["roll_ms"], storage["interval_ms"]) = (json!(500), json!(500));
        let roles = &["edge", "dispatch", "storage"][..2 + usize::from(self.setup.has_archive)];
        let mut config = json!({
            "sources": {},
            "node": {"roles": roles},
            "http": {"routing": "tenant_path", "prefix": "/webhooks"},
            "source_store": {"type": "persistent"},
            "dispatch": dispatch_config(),
            "archive": self.setup.has_archive,
            // The checker knows only the simulation's sequences with these two.
            "store": {"confirm_replacement": false, "skip_delivered": false},
            "storage": storage,
            "backup": {
                "enabled": true,
                "interval_ms": self.setup.backup_interval_ms,
                "max_age_ms": 600_000,
                "keep": 2,
                "secondary": secondary,
            },
        });
        // Without `intake.node_id` there is no presence check, so two nodes in disk mode run side by side.
        if self.setup.is_dual {
            config["wal"] = json!({"type": "dual"});
            config["intake"] = json!({
                "node_id": "node-a",
                "topic": self.topic,
                "verify_topic": false,
                "kafka": {"brokers": [broker]},
            });
        }
        if self.setup.is_dual && self.setup.log == Log::Bucket {
            config["intake"] =
                json!({"node_id": "node-a", "type": "bucket", "bucket": {"keep_ms": 1_000}});
        }
        if self.setup.accepts_without_log {
            config["intake"]["when_down"] = json!("accept");
        }
        config
    }

    pub(super) fn node_setup(
        &self,
        directory: &Path,
        volume: &Path,
        config: &Value,
    ) -> Result<NodeSetup, CannotInject> {
        // The first patch removes the sources of the other drills.
        NodeSetup::new(directory, volume, &self.receiver)?
            .with_config(&json!({"sources": null}))?
            .with_config(config)
    }
}

impl Machine {
    pub(super) async fn new(
        host: Host,
        shared: &Shared,
        scratch: &Scratch,
        (s3, broker): (SocketAddr, &str),
    ) -> Result<Self, CannotInject> {
        let (directory, volume) = (
            scratch.subdirectory(&host.to_string())?,
            scratch.subdirectory(&format!("{host}/data"))?,
        );
        let proxy = async || Proxy::start(s3).await.or_cannot("start a proxy");
        let (buckets, faults) =
            ([proxy().await?, proxy().await?], Faults::new(&volume, directory.join("page"))?);
        let config = shared.config(buckets.each_ref().map(Proxy::address), broker);
        let [pull_port] = ports::free()?;
        Ok(Self {
            url: format!("{}/{host}", shared.receiver),
            pull_port,
            is_salvaging: false,
            setup: shared
                .node_setup(&directory, &volume, &config)?
                .with_environment(faults.environment()),
            snapshot: directory.join("snapshot"),
            volume,
            faults,
            buckets,
            outages: [None; 3],
            process: None,
            state: State::Ended(None),
            is_paused: false,
            is_stopping: false,
            logged: 0,
            output: Vec::new(),
        })
    }

    /// Polls the pull sink for the receiver. A message that the receiver rejects returns at the end of its lease.
    pub(super) fn consume(
        &self,
        host: Host,
        ledger: SharedLedger,
    ) -> impl Future<Output = ()> + use<> {
        let (mut client, path) =
            (sqs::Client::new(self.pull_port, PULLED), format!("/{host}/{PULL_SINK}"));
        async move {
            loop {
                let mut messages = client.receive(1).await.unwrap_or_default();
                messages.retain(|it| {
                    it.hook().is_ok_and(|(_, body)| ledger.enter().receive(&path, &body, false))
                });
                let receipts: Vec<_> = messages.into_iter().map(|it| it.receipt_handle).collect();
                // A message that is not deleted is received again.
                let _ = client.delete(&receipts).await;
                tokio::time::sleep(POLL_DELAY).await;
            }
        }
    }

    /// Flips a bit in one of the database's files. Returns false if there is none.
    pub(super) fn flip(&self, rng: &mut Rng) -> io::Result<bool> {
        let Ok(files) = fs::read_dir(self.setup.store()) else { return Ok(false) };
        let is_data = |path: &PathBuf| {
            path.extension().is_some_and(|it| it == "sst" || it == "blob" || it == "log")
        };
        let mut files: Vec<_> = files.flatten().map(|it| it.path()).filter(is_data).collect();
        files.sort();
        // The running node may delete any of them.
        let open = |path| File::options().read(true).write(true).open(path).ok();
        let sized = |file: File| {
            Some((usize::try_from(file.metadata().ok()?.len()).ok().filter(|it| *it > 0)?, file))
        };
        let files: Vec<_> = files.iter().filter_map(open).filter_map(sized).collect();
        let Some((bytes, file)) = files.get(rng.below(files.len())) else { return Ok(false) };
        let (at, mut byte) = (rng.below(*bytes) as u64, [0]);
        file.read_exact_at(&mut byte, at)?;
        file.write_all_at(&[byte[0] ^ 1 << rng.below(8)], at).map(|()| true)
    }

    fn salvaged(&self) -> PathBuf {
        self.setup.store().with_extension("new")
    }

    pub(super) fn launch(&mut self, program: &Program, config: Config) -> Result<(), String> {
        let patch = json!({
            "sources": config.sources(&self.url),
            "pull": sqs::section(self.pull_port),
            "backup": {"signing_key": Some(config.signing_keys()).filter(|keys| !keys.is_empty())},
        });
        self.setup = self.setup.clone().with_config(&patch).map_err(|error| error.to_string())?;
        self.is_salvaging = *program == Program::Salvage;
        let (port, salvaged) = (self.pull_port.to_string(), self.salvaged().display().to_string());
        let verb: &[&str] = match program {
            Program::Node => &["start"],
            Program::Drain(None) => &["drain"],
            Program::Drain(Some(id)) => &["drain", "--backup", id, "--pull-port", &port],
            // Without a fence, the manual counts the undecided hooks as accepted.
            Program::Salvage if self.setup.log().contains("(fence)") => {
                &["salvage", "--to", &salvaged]
            }
            Program::Salvage => &["salvage", "--keep-undecided", "--to", &salvaged],
            Program::AcceptGap => &["recover", "--allow-gap"],
            Program::Restore(id) => &["restore", "--backup", id],
        };
        self.process = Some(self.setup.spawn_verb(verb).map_err(|error| error.to_string())?);
        (self.state, self.output) = (State::Busy, Vec::new());
        (self.is_paused, self.is_stopping) = (false, false);
        Ok(())
    }

    /// Enters the new lines of the log in the ledger, and updates the state.
    pub(super) async fn observe(&mut self, host: Host, ledger: &SharedLedger) {
        let Some(process) = &mut self.process else { return };
        let exit = process.ended(Duration::ZERO).await.ok().flatten();
        let log = self.setup.log();
        let lines = log.get(self.logged..).unwrap_or_default().split_inclusive('\n');
        for line in lines.take_while(|line| line.ends_with('\n')) {
            self.logged += line.len();
            ledger.enter().logged(host, line.trim_end());
            if line.contains(STARTED) && !self.is_stopping {
                self.state = State::Serving;
            } else if line.contains(STOPPING) {
                self.state = State::Busy;
            }
            self.output.push(line.to_owned());
        }
        if let Some(exit) = exit {
            // The operator would take a crash for a clean exit, or restart the node without a finding.
            if is_crash(exit) && !matches!(exit.signal(), Some(libc::SIGKILL | libc::SIGTERM)) {
                process.report_death(exit);
            }
            if self.is_salvaging && exit.success() {
                // If this fails, the next start finds the damaged store.
                let store = self.setup.store();
                let _ =
                    fs::remove_dir_all(&store).and_then(|()| fs::rename(self.salvaged(), store));
            }
            let last = self.output.iter().rev().take(3).rev().cloned().collect();
            // A drain takes unsigned requests for a scanner's, and only warns. The operator knows that these are hooks.
            let has_failed = exit.code().is_some_and(|code| code != 0)
                || self.output.iter().any(|line| line.contains("warning: not delivered"));
            (self.process, self.state) = (None, State::Ended(has_failed.then_some(last)));
        }
    }
}
