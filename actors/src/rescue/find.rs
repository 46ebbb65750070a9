//! Finds the prefix of a node by its name.

use std::sync::Arc;

use futures_util::stream::{self, StreamExt};

use crate::archive::sibling_prefixes;
use crate::backup::BackupSetup;
use crate::fleet::{ReadError, read_status};
use crate::model::fleet::StatusError;
use crate::node::has_own_backup;
use crate::ports::{BlobError, BlobKey, Cpu};
use crate::presence::{self, BACKUP_RECORD};

const CONCURRENT_READS: usize = 16;

#[derive(Clone, Debug)]
pub struct Peer {
    pub node: String,
    pub prefix: String,
    /// As in its status, if it has a valid one.
    pub only_local_since_ms: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
pub enum FindPeerError {
    #[error("cannot list the nodes' prefixes: {0}")]
    List(#[source] BlobError),
    #[error("cannot search every prefix for {node}: {source}")]
    Unreadable { node: String, source: BlobError },
    #[error(
        "no prefix next to {own:?} has a node {node} with this intake.fleet and backup.signing_key; the nodes are {others:?}"
    )]
    Unknown { node: String, own: String, others: Vec<String> },
    #[error("{node} has used the prefixes {prefixes:?}; select one with ANKUSA_STORAGE_KEY_PREFIX")]
    Ambiguous { node: String, prefixes: Vec<String> },
}

/// Searches the prefix of `backups`, and then its siblings.
///
/// # Errors
/// No prefix, or more than one, belongs to `node`.
pub async fn find(
    backups: &BackupSetup,
    cpu: &Arc<dyn Cpu>,
    fleet: &str,
    node: &str,
) -> Result<Peer, FindPeerError> {
    let own = &backups.settings.key_prefix;
    let read = |prefix| node_under(backups, cpu, fleet, prefix);

    let under_own = read(own.clone()).await;
    if let Ok(Some(peer)) = &under_own
        && peer.node == node
    {
        return Ok(peer.clone());
    }

    let siblings = sibling_prefixes(&backups.primary, own).await.map_err(FindPeerError::List)?;
    let mut reads: Vec<_> =
        stream::iter(siblings).map(read).buffered(CONCURRENT_READS).collect().await;
    reads.push(under_own);

    // A prefix that cannot be read matters only if no other has the node.
    let first_error = reads.iter().find_map(|read| read.as_ref().err());
    let peers = reads.iter().filter_map(|read| read.as_ref().ok()?.as_ref());
    let (found, others): (Vec<_>, Vec<_>) = peers.partition(|peer| peer.node == node);
    let node = node.to_owned();
    match (found.as_slice(), first_error) {
        ([peer], _) => Ok((*peer).clone()),
        ([], Some(error)) => Err(FindPeerError::Unreadable { node, source: error.clone() }),
        ([], None) => {
            let others = others.iter().map(|peer| peer.node.clone()).collect();
            Err(FindPeerError::Unknown { node, own: own.clone(), others })
        }
        (several, _) => {
            let prefixes = several.iter().map(|peer| peer.prefix.clone()).collect();
            Err(FindPeerError::Ambiguous { node, prefixes })
        }
    }
}

/// Returns the node that uses a prefix, from its status or else from its presence record. `None` if it is not of this fleet.
async fn node_under(
    backups: &BackupSetup,
    cpu: &Arc<dyn Cpu>,
    fleet: &str,
    prefix: String,
) -> Result<Option<Peer>, BlobError> {
    let store = &backups.primary;
    let keys = &backups.settings.signing_keys;
    match read_status(store, keys, fleet, &prefix, None).await {
        Ok(status) => {
            let only_local_since_ms = status.only_local_since_ms;
            return Ok(Some(Peer { node: status.node, prefix, only_local_since_ms }));
        }
        Err(ReadError::Invalid(StatusError::OtherFleet)) => return Ok(None),
        Err(ReadError::Store(error)) => return Err(error),
        Err(ReadError::Missing | ReadError::Invalid(_)) => {}
    }

    // The record is unsigned. The restore and the replay check the signatures and the name again.
    let Ok(key) = BlobKey::new(format!("{prefix}{BACKUP_RECORD}")) else { return Ok(None) };
    let Some(record) = presence::read(store, &key, None).await? else {
        return Ok(None);
    };
    if has_own_backup(backups, cpu, &prefix).await == Some(false) {
        return Ok(None);
    }
    Ok(Some(Peer { node: record.node, prefix, only_local_since_ms: None }))
}
