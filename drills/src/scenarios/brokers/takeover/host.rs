//! One host: its volume, its clock, its links to the buckets, and the process that it runs.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ankusa_drills_proxy::Proxy;
use ankusa_drills_replacement::{
    Host, Program, Setup, SharedLedger, State, configured_sources, dispatch_config,
};
use serde_json::{Value, json};

use super::BUCKETS;
use crate::disks::faults::Faults;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::node::{Node, NodeSetup};
use crate::harness::scratch::Scratch;
use crate::harness::seaweedfs::{ACCESS_KEY_ID, REGION, SECRET_ACCESS_KEY};

/// The log messages around the time in which a node serves.
const STARTED: &str = "started took_ms=";
const STOPPING: &str = "stopping: ";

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
    pub(super) clock: Faults,
    /// The links to the primary and the secondary, and whether each is up.
    pub(super) buckets: [(Proxy, bool); 2],
    pub(super) has_log: bool,
    pub(super) process: Option<Node>,
    pub(super) state: State,
    pub(super) is_paused: bool,
    /// It has been sent SIGTERM.
    pub(super) is_stopping: bool,
    /// The bytes of the log that the ledger has.
    logged: usize,
    /// The output of the running program.
    output: Vec<String>,
}

impl Shared {
    /// Returns the configuration of a host that reaches the buckets and Kafka at these addresses.
    pub(super) fn config(&self, host: Host, buckets: [SocketAddr; 2], broker: &str) -> Value {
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
            "node": {"roles": roles},
            "http": {"routing": "tenant_path", "prefix": "/webhooks"},
            "source_store": {"type": "persistent"},
            "sources": configured_sources(&format!("{}/{host}", self.receiver)),
            "dispatch": dispatch_config(),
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
        let proxy =
            async || Proxy::start(s3).await.or_cannot("start a proxy").map(|proxy| (proxy, true));
        let (buckets, clock) =
            ([proxy().await?, proxy().await?], Faults::new(&volume, directory.join("page"))?);
        let config =
            shared.config(host, buckets.each_ref().map(|(proxy, _)| proxy.address()), broker);
        Ok(Self {
            setup: shared
                .node_setup(&directory, &volume, &config)?
                .with_environment(clock.environment()),
            snapshot: directory.join("snapshot"),
            volume,
            clock,
            buckets,
            has_log: true,
            process: None,
            state: State::Ended(None),
            is_paused: false,
            is_stopping: false,
            logged: 0,
            output: Vec::new(),
        })
    }

    pub(super) fn launch(&mut self, program: &Program) -> Result<(), String> {
        let verb: &[&str] = match program {
            Program::Node => &["start"],
            Program::Drain(None) => &["drain"],
            Program::Drain(Some(id)) => &["drain", "--backup", id],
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
            let last = self.output.iter().rev().take(3).rev().cloned().collect();
            (self.process, self.state) =
                (None, State::Ended(exit.code().filter(|code| *code != 0).map(|_| last)));
        }
    }
}
