//! Counts a source's unfinished deliveries, on this node and on the nodes that share its sources.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::Admin;
use crate::api::ApiError;
use crate::dispatch::{SinkRef, rows_by_sink};
use crate::edge::SourceStoreError;
use crate::model::ids::TenantOrd;
use crate::model::shared_source;
use crate::model::sink_binding::{OwnedRowSink, RowSink};
use crate::model::sink_change::{SinkChange, SinkEffect};
use crate::model::stored_source::SourceName;
use crate::ports::PeerResponder;
use crate::sources::SourceSet;

/// The query between nodes is this word and a source id. The response is [`SourceRows`] as JSON.
const QUERY: &str = "rows ";

/// The current index, module and name of the sink of some rows. Nodes exchange it as a JSON array.
type CurrentSink = (u16, Option<String>, Option<String>);

/// Row counts by sink. A sink may be listed more than once.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SourceRows {
    pending: Vec<(CurrentSink, u64)>,
    inflight: Vec<(CurrentSink, u64)>,
}

/// The reason that the rows of other nodes are unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum UncountedPeers {
    #[error("{0}")]
    Unavailable(String),
    #[error("{0} of them did not report")]
    Silent(usize),
}

impl SourceRows {
    /// The number of pending rows.
    pub(super) fn total_pending(&self) -> u64 {
        self.pending.iter().map(|(_, rows)| rows).sum()
    }

    /// The number of rows in flight.
    pub(super) fn total_inflight(&self) -> u64 {
        self.inflight.iter().map(|(_, rows)| rows).sum()
    }

    /// The effect of `change` on each sink whose rows it affects.
    pub(super) fn effects(self, change: &SinkChange<'_>) -> Vec<SinkEffect> {
        let mut by_position = BTreeMap::new();
        for ((index, module, name), rows) in self.pending.into_iter().chain(self.inflight) {
            let row =
                RowSink { index, module: module.as_deref(), name: name.as_deref(), digest: None };
            if let Some(position) = change.previous_position(row) {
                *by_position.entry(position).or_insert(0_u64) += rows;
            }
        }
        let sinks = by_position.into_iter();
        sinks.filter_map(|(position, rows)| change.effect(position, Some(rows))).collect()
    }
}

/// Returns the sink that these rows have now. One that no longer exists has no module.
fn current_sink(sources: &SourceSet, source_id: &str, stored: &OwnedRowSink) -> CurrentSink {
    let Some(found) = SinkRef::of_row(sources, source_id, stored.as_row()) else {
        return (stored.index, None, None);
    };
    let index = u16::try_from(found.index).unwrap_or(u16::MAX);
    (index, Some(found.sink.module().to_owned()), found.sink.name().map(str::to_owned))
}

impl Admin {
    pub(super) async fn rows_of(
        &self,
        tenants: Vec<TenantOrd>,
        source_id: &str,
    ) -> Result<SourceRows, ApiError> {
        let mut rows = SourceRows::default();
        for tenant in tenants {
            let [pending, inflight] = rows_by_sink(&self.store, tenant, source_id).await?;
            let set = self.sources.table().now();
            let current = |(stored, count)| (current_sink(&set, source_id, &stored), count);
            rows.pending.extend(pending.into_iter().map(current));
            rows.inflight.extend(inflight.into_iter().map(current));
        }
        Ok(rows)
    }

    /// Adds the rows of every other running node. Returns the reason if the result is incomplete.
    pub(super) async fn add_rows_of_peers(
        &self,
        name: &SourceName,
        rows: &mut SourceRows,
    ) -> Result<(), UncountedPeers> {
        let query = format!("{QUERY}{}", name.source_id());
        let peers = match self.sources.query_peers(&query).await {
            Ok(peers) => peers,
            Err(SourceStoreError::Unavailable(why)) => {
                return Err(UncountedPeers::Unavailable(why));
            }
            Err(error) => return Err(UncountedPeers::Unavailable(error.to_string())),
        };

        let mut missing = peers.missing;
        for body in &peers.bodies {
            match serde_json::from_str::<SourceRows>(body) {
                Ok(of_peer) => {
                    rows.pending.extend(of_peer.pending);
                    rows.inflight.extend(of_peer.inflight);
                }
                Err(_) => missing += 1,
            }
        }
        if missing == 0 { Ok(()) } else { Err(UncountedPeers::Silent(missing)) }
    }

    /// Returns the JSON that another node's query requests; `None` if the query is invalid or the rows cannot be read.
    async fn rows_for_peer(&self, query: &str) -> Option<String> {
        let name = shared_source::name_of(query.strip_prefix(QUERY)?)?;
        let tenants = self.tenants_of(&name).await.ok()?;
        let rows = self.rows_of(tenants, &name.source_id()).await.ok()?;
        serde_json::to_string(&rows).ok()
    }
}

#[async_trait]
impl PeerResponder for Admin {
    async fn respond(&self, query: &str) -> String {
        self.rows_for_peer(query).await.unwrap_or_else(|| "unavailable".to_owned())
    }
}
