//! The command line of a node, and of the other verbs that read its configuration.

use std::fs::File;
use std::io;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::configuration::is_configuration;
use super::{COMMAND, Node, NodeSetup, NotReady};
use crate::harness::evidence::EvidenceCollector;

/// The environment variable that names an `ankusa` binary to run instead of the built-in node.
const VARIABLE: &str = "ANKUSA_DRILLS_NODE";

impl NodeSetup {
    /// Builds `ankusa VERB --config FILE`.
    pub(crate) fn command(&self, verb: &[&str]) -> io::Result<Command> {
        let program =
            match self.binary.clone().map(Into::into).or_else(|| std::env::var_os(VARIABLE)) {
                Some(binary) => vec![binary],
                None => vec![std::env::current_exe()?.into(), COMMAND.into()],
            };
        let mut words = self.wrapper.iter().cloned().chain(program);
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).args(verb).arg("--config").arg(&self.config);
        // Keep the drill's own environment from overriding the node's configuration.
        for (name, _) in std::env::vars_os().filter(|(name, _)| is_configuration(name)) {
            command.env_remove(name);
        }
        command.envs(self.environment.iter().cloned()).stdin(Stdio::null());
        if let Some(socket) = &self.socket {
            command.stdin(socket.try_clone()?);
        }
        Ok(command)
    }

    /// Starts a verb, with its output in the node's log.
    pub(crate) fn spawn_verb(&self, verb: &[&str]) -> Result<Node, NotReady> {
        let spawn = || {
            let log = File::options().create(true).append(true).open(&self.log)?;
            self.command(verb)?.stderr(log.try_clone()?).stdout(log).spawn()
        };
        let child = spawn().map_err(|error| NotReady::CannotStart(error.to_string()))?;

        let collector = EvidenceCollector::current();
        if let Some(collector) = &collector {
            collector.node_started(&self.log);
        }
        Ok(Node {
            setup: self.clone(),
            child,
            ready_after: Duration::ZERO,
            is_exit_expected: false.into(),
            collector,
        })
    }
}
