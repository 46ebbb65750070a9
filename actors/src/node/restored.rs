//! Prepares a restored store, or a new one, for its first start.
//!
//! The archive may be ahead of the backup. Its segments are catalogued and the next seq moves past them before any Writer
//! or Compactor tick can act on the older state. Only the Store and an idle Compactor run meanwhile. Every step can be
//! repeated, so an interrupted call is simply made again.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;

use super::{Handles, Node, NodeOptions, NodeSettings, Ports};
use crate::archive::{ArchiveError, NodeFilter, ReconcileReport};
use crate::backup::{RestoredFrom, descend_from};
use crate::model::backup::random_token;
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::{META_INCARNATION_PENDING, META_NEXT_SEQ, read_u64};
use crate::model::ops::Ops;
use crate::ports::{KvError, Lane};
use crate::sources::Sources;
use crate::tree::{Front, Tree};

/// A build that ignores the archive's seqs, for a drill to catch.
const CANARY_SEQ_REUSE: bool = cfg!(feature = "canary-seq-reuse");

/// The origin of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreOrigin {
    /// No backup existed.
    New,
    /// Restored from a backup whose node had this name in the archive.
    Restored { archive_node: Option<String> },
}

#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    #[error("store_open_failed: {0}")]
    Open(String),
    #[error("archive_reconcile_failed: {0}")]
    Reconcile(#[from] ArchiveError),
    #[error("write_failed: {0}")]
    Store(#[from] KvError),
    #[error("interrupted: a stop was requested")]
    Stopped,
}

/// Opens the store, reconciles it with the archive, records a pending incarnation if it was restored, and closes it.
/// Returns the next seq.
///
/// # Errors
/// The first failure, or [`PrepareError::Stopped`] once `stop` completes.
pub async fn prepare_store(
    (ports, settings, mut options): (Ports, NodeSettings, NodeOptions),
    origin: &StoreOrigin,
    report: &watch::Sender<ReconcileReport>,
    stop: impl Future<Output = ()>,
) -> Result<Seq, PrepareError> {
    options.archive = options.archive.filter(|_| settings.roles.storage);
    if let Some(archive) = &mut options.archive {
        archive.config.interval_ms = 0;
    }
    let (incarnation, from) = (random_token(ports.entropy.bits()), options.restored_from);
    let front = Arc::new(|_: &Handles| Front { before: Vec::new(), after: Vec::new() });
    let sources = Arc::new(Sources::default()).into();
    let node = Node::spawn(ports, settings, options, sources, front, Tree::store_and_compactor);
    let node = node.await.map_err(|error| PrepareError::Open(error.to_string()))?;
    let prepared = tokio::select! {
        biased;
        () = stop => Err(PrepareError::Stopped),
        prepared = prepare(node.handles(), (origin, from), &incarnation, report) => prepared,
    };
    let limit = node.stop_limit();
    node.stop(limit).await;
    prepared
}

async fn prepare(
    handles: &Handles,
    (origin, from): (&StoreOrigin, Option<RestoredFrom>),
    incarnation: &str,
    report: &watch::Sender<ReconcileReport>,
) -> Result<Seq, PrepareError> {
    let stored = handles.store.get(Cf::Default, META_NEXT_SEQ)?;
    let mut next_seq = stored.as_deref().and_then(read_u64).map_or(Seq::FIRST, Seq);
    // Every hook in a store that was just opened is durable.
    handles.mark.raise(Seq(next_seq.0.saturating_sub(1)));
    if let Some(archive) = handles.archive.archive() {
        let mut nodes = BTreeSet::from([archive.config().node.clone()]);
        if let StoreOrigin::Restored { archive_node } = origin {
            nodes.extend(archive_node.clone());
        }
        for node in nodes {
            archive.reconcile(&handles.archive, &NodeFilter::Named(node), report).await?;
        }
        if !CANARY_SEQ_REUSE {
            next_seq = next_seq.max(Seq(report.borrow().highest_seq).plus(1));
        }
    }
    let mut ops = Ops::default();
    ops.set_next_seq(next_seq);
    if *origin != StoreOrigin::New {
        ops.batch_mut().put(Cf::Default, META_INCARNATION_PENDING, incarnation.as_bytes());
        descend_from(&handles.store, from, ops.batch_mut())?;
    }
    // This fsync also covers the catalogue rows, unless the store was reopened in between.
    handles.store.apply_synced(ops.finish(), Lane::Background).await?;
    if handles.store.state().generation > 1 {
        return Err(PrepareError::Open("the store was reopened after a failed write".to_owned()));
    }
    Ok(next_seq)
}
