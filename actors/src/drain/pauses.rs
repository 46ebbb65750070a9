//! The pauses that hold back the deliveries of a drain or a rescue.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::dispatch::SinkRef;
use crate::model::cf::Cf;
use crate::model::pause::{Pause, PauseKey};
use crate::ports::{KvError, Moment};
use crate::store::{StoreHandle, scan};

/// Sink ids by source id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PausedSinks(pub(crate) BTreeMap<String, BTreeSet<String>>);

impl PausedSinks {
    pub(crate) fn read(store: &dyn Moment) -> Result<Self, KvError> {
        let mut paused = Self::default();
        for (key, value) in store.scan(scan(Cf::Default, PauseKey::all(), usize::MAX))?.pairs {
            if let Some(PauseKey { source_id, sink_id }) = PauseKey::decode(&key)
                && !Pause::decode(&value).unwrap_or_default().is_resuming
            {
                paused.0.entry(source_id.to_owned()).or_default().insert(sink_id.to_owned());
            }
        }
        Ok(paused)
    }

    pub(crate) fn has(&self, sink: SinkRef<'_>) -> bool {
        self.has_own(sink) || self.destinations().any(|name| sink.destination_name() == Some(name))
    }

    pub(crate) fn destinations(&self) -> impl Iterator<Item = &String> {
        self.0.get(PauseKey::DESTINATIONS).into_iter().flatten()
    }

    /// Like [`Self::has`], without the pause of the sink's destination.
    pub(crate) fn has_own(&self, sink: SinkRef<'_>) -> bool {
        self.0.get(&sink.source.id).is_some_and(|ids| ids.iter().any(|id| sink.matches(id)))
    }
}

/// The paused sinks of a store, by the node that has paused them.
#[derive(Default)]
pub(crate) struct SinkPauses {
    /// The pauses of the store's own node.
    pub(crate) of_node: PausedSinks,
    pub(crate) of_rescuer: PausedSinks,
    /// The rescuer has a port for the consumers of pull sinks.
    pub(crate) rescuer_serves_pull: bool,
}

impl SinkPauses {
    pub(super) async fn of_node(store: &StoreHandle) -> Result<Self, KvError> {
        Ok(Self { of_node: store.read_live(PausedSinks::read).await?, ..Self::default() })
    }

    /// Whether the end of the rescuer's pause would deliver to this sink.
    pub(super) fn holds(&self, sink: SinkRef<'_>) -> bool {
        let is_served = sink.sink.pulled().is_none() || self.rescuer_serves_pull;
        is_served && self.of_rescuer.has(sink)
    }
}
