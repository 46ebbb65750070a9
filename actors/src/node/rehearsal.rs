//! Checks that a node would start on a restored copy of a store.

use std::sync::Arc;

use super::{Handles, Node, NodeOptions, NodeSettings, Ports};
use crate::sources::SourceSetup;
use crate::tree::{Front, Tree};

/// Starts and stops the actors whose start can fail on the contents of the store. They accept and deliver nothing, and write
/// only to that store.
///
/// # Errors
/// The error with which the boot would fail.
pub async fn rehearse_start(
    (ports, settings, options): (Ports, NodeSettings, NodeOptions),
    sources: impl Into<SourceSetup>,
) -> Result<(), String> {
    let options = NodeOptions { intake: None, ..options };
    let front = Arc::new(|_: &Handles| Front { before: Vec::new(), after: Vec::new() });
    let node = Node::spawn(ports, settings, options, sources.into(), front, Tree::rehearsal).await;
    let node = node.map_err(|error| error.to_string())?;
    let limit = node.stop_limit();
    node.stop(limit).await;
    Ok(())
}
