//! The facts about a started node that a command can show in place of the boot's log lines.

use std::sync::Arc;

use super::BoundPorts;
use crate::config::{Config, WalType};
use crate::telemetry::tail::TailReader;

/// Called once, when the node has started. It must not block.
pub(crate) type ShowOverview = fn(NodeOverview);

pub(crate) struct NodeOverview {
    pub(crate) config: Arc<Config>,
    pub(crate) ports: BoundPorts,
    /// The hook events since the start of the tree. `None` if the tail has no place for another reader.
    pub(crate) events: Option<TailReader>,
}

/// Returns the store's path, and the durability that a 201 guarantees. `None` if the node has no store.
pub(crate) fn describe_store(config: &Config) -> Option<String> {
    if !config.has_store() {
        return None;
    }

    let store = config.instance_dir().join("store");
    let store = std::path::absolute(&store).unwrap_or(store);
    let durability = match config.wal.kind {
        WalType::Disk => "Durable to power loss on THIS host only.",
        WalType::Dual if config.intake.accepts_without_log() => {
            "Each ack also waits for the intake log, unless that is down."
        }
        WalType::Dual => "Each ack also waits for the intake log.",
        WalType::None => "It holds no accepted hooks: each ack waits for the sinks.",
    };
    Some(format!("{}. {durability}", store.display()))
}
