//! A node's view of its fleet, and the handle of the actor `peers`, which keeps it.

mod inheritance;
mod peer_reader;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ractor::RpcReplyPort;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::peer_reader::BucketPeers;
use crate::model::backup::SigningKeys;
use crate::model::fleet::{
    Backlog, Incident, MAX_STATUS_BYTES, Outcome, OwnSources, Period, Rescue, STATUS_KEY,
    SourceMismatch, Status, StatusError,
};
use crate::ports::{Blob, BlobError, BlobKey};
use crate::store::StoreHandle;
use crate::supervision::{Crash, Slot};
use crate::tallies::ready_peer::ReadyPeerEvidence;

/// The longest delay until a peer is known to have been ready, in intervals between two statuses, and its minimum.
const EVIDENCE_DELAY_STATUSES: u64 = 6;
const MIN_EVIDENCE_DELAY_MS: u64 = 5_000;

/// Runs rescues. Each works on a copy of a peer's store, which is kept between its turns.
pub trait Rescuer: std::fmt::Debug + Send + Sync + 'static {
    /// Runs one turn. Dropping the future ends it.
    fn run(&self, job: Job) -> BoxFuture<'static, Result<Outcome, String>>;

    /// Removes every copy, except those of these nodes. It is not called during a turn.
    fn keep_only(&self, nodes: Vec<String>) -> BoxFuture<'static, ()>;
}

/// One turn of a rescue.
#[derive(Clone)]
pub struct Job {
    pub node: String,
    pub prefix: String,
    /// The outcome of the finished rescue, which stands if the node's position is still the same.
    pub after: Option<Outcome>,
    /// The turn ends once nothing has progressed for this long.
    pub patience: Duration,
    /// The turn delivers nothing, because an operator has retired the node.
    pub is_archive_only: bool,
    /// The rescuer's own store, whose pauses and erases apply.
    pub store: StoreHandle,
}

/// `intake.peers`. The store, the prefix and the keys are those of the backups.
#[derive(Clone, Debug)]
pub struct FleetSetup {
    pub fleet: String,
    pub node: String,
    pub rescuer: Arc<dyn Rescuer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Alive,
    /// The node has just stopped in an orderly way, as for a restart.
    Stopped,
    /// Its counter stands still.
    Silent,
    /// It needs no rescue: it has stopped and left no hooks, or an operator has retired it.
    Retired,
    /// Its status is invalid or unreadable, or has only just been found.
    Unknown,
}

/// One node, as of the last status that was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub node: String,
    pub prefix: String,
    pub is_self: bool,
    pub state: State,
    /// Only a node that is alive is ready.
    pub is_ready: bool,
    /// The status is that of an orderly stop.
    #[serde(default)]
    pub is_stopped: bool,
    /// The counter of the status.
    #[serde(default)]
    pub counter: u64,
    /// The time of the status, on the node's own clock.
    pub written_ms: u64,
    /// The time for which its counter has been seen to stand still.
    pub silent_ms: u64,
    pub only_local_since_ms: Option<u64>,
    pub backlog: Option<Backlog>,
    pub incidents: Vec<Incident>,
    pub rescue: Option<Rescue>,
    /// As [`Status::can_inherit`].
    #[serde(default)]
    pub can_inherit: bool,
    /// As [`Status::earlier_names`].
    #[serde(default)]
    pub earlier_names: Vec<String>,
}

impl Member {
    /// Whether the node has stopped and left no hooks, but no operator has retired it. A node that has restarted without
    /// access to the bucket looks the same.
    pub(crate) fn has_left_unconfirmed(&self) -> bool {
        self.state == State::Retired
            && !self.rescue.as_ref().is_some_and(|rescue| rescue.is_retired)
    }
}

/// A lasting reason that the view is partial, or that the peers do not see this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The name of a peer, a prefix without a known peer, or empty for this node's own requests.
    pub subject: String,
    /// The step that fails, such as `read node-b/nodes/status.json`.
    pub step: String,
    pub error: String,
    /// A request has failed. Otherwise an object is invalid or missing.
    pub is_of_store: bool,
    #[serde(skip)]
    pub(crate) bucket_error: Option<BlobError>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fleet {
    /// `intake.fleet`.
    pub name: String,
    /// In the order of their names, with this node.
    pub nodes: Vec<Member>,
    pub problems: Vec<Problem>,
    /// The node has watched for long enough to tell live peers from silent ones.
    pub is_settled: bool,
    /// The time between two statuses.
    pub every_ms: u64,
    /// The periods in which a peer is known to have been ready, on this node's clock: disjoint, and oldest first.
    #[serde(skip)]
    pub covered: Vec<Period>,
    #[serde(skip)]
    pub differences: SourceDifferences,
    /// While this node keeps failing to write its status: the time of the last write, or else of its start.
    #[serde(skip)]
    pub cut_off_since_ms: Option<u64>,
}

/// The differences between this node's sources and its peers' that have outlasted the delivery target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceDifferences {
    /// Each mismatch, with the names of the peers that have it.
    pub(crate) mismatches: Arc<BTreeMap<SourceMismatch, BTreeSet<String>>>,
    /// The peers that have other digests for some sources, and do not list those sources.
    pub(crate) uncompared: BTreeSet<String>,
}

impl Fleet {
    pub(crate) fn peers(&self) -> impl Iterator<Item = &Member> {
        self.nodes.iter().filter(|member| !member.is_self)
    }

    /// `has_run_for` returns whether the caller has waited that long since its start.
    pub(crate) fn evidence(
        &self,
        now_ms: u64,
        has_run_for: impl Fn(Duration) -> bool,
    ) -> ReadyPeerEvidence<'_> {
        let delay_ms =
            self.every_ms.saturating_mul(EVIDENCE_DELAY_STATUSES).max(MIN_EVIDENCE_DELAY_MS);
        let is_starting = !has_run_for(Duration::from_millis(delay_ms));
        ReadyPeerEvidence { ready: &self.covered, now_ms, delay_ms, is_starting }
    }

    pub(crate) fn is_peer_ready(&self) -> bool {
        self.peers().any(|peer| peer.is_ready)
    }

    /// Whether `node` is absent or unready, and this node is the ready one with the lowest name.
    pub(crate) fn stands_in_for(&self, node: &str) -> bool {
        let is_present =
            |member: &&Member| member.is_ready || member.is_self || member.state == State::Stopped;
        let is_absent = !self.nodes.iter().filter(is_present).any(|member| member.node == node);
        // The nodes are in the order of their names.
        let first_present = self.nodes.iter().find(is_present);
        self.is_settled && is_absent && first_present.is_some_and(|member| member.is_self)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RetireError {
    #[error("no peer has this name")]
    NotFound,
    #[error("the node is alive; stop it first")]
    Alive,
    #[error(
        "the node may have undelivered hooks. Wait for its rescue, or deliver them with `ankusa drain --node NAME --all` and add --force"
    )]
    HasHooks,
    #[error("cannot publish the retirement: {0}")]
    Unavailable(String),
}

/// The results of the requests of one round.
pub(crate) struct PeerRound {
    pub(crate) own: Status,
    /// The node's status from before its start has been read.
    pub(crate) is_loaded: bool,
    pub(crate) written: Result<(), BlobError>,
    pub(crate) listed: Option<Result<Vec<String>, BlobError>>,
    /// By prefix.
    pub(crate) reads: Vec<(String, Result<Status, ReadError>)>,
}

pub(crate) enum PeersMsg {
    Tick,
    /// With the sources that the round has published.
    RoundEnded(Box<PeerRound>, Option<OwnSources>),
    TurnEnded(u64, Box<Result<Outcome, String>>),
    Retire {
        node: String,
        is_forced: bool,
        reply: RpcReplyPort<Result<(), RetireError>>,
    },
    /// Panic, for a drill.
    Crash,
}

impl Crash for PeersMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

/// Cheap to clone; survives restarts.
#[derive(Clone, Default)]
pub struct FleetHandle {
    pub(crate) slot: Slot<PeersMsg>,
    pub(crate) view: watch::Sender<Option<Arc<Fleet>>>,
}

impl FleetHandle {
    pub(crate) fn new(setup: Option<&FleetSetup>) -> Self {
        let view =
            setup.map(|setup| Arc::new(Fleet { name: setup.fleet.clone(), ..Fleet::default() }));
        Self { slot: Slot::default(), view: watch::Sender::new(view) }
    }

    /// Sets the view of a node that does not run the actor.
    #[cfg(feature = "sim")]
    pub fn simulate(&self, fleet: Fleet) {
        self.view.send_replace(Some(Arc::new(fleet)));
    }

    /// Returns `None` without `intake.peers`.
    pub fn now(&self) -> Option<Arc<Fleet>> {
        self.view.borrow().clone()
    }

    /// Ends the rescue and the items of a peer on every node, until that peer runs again. Returns once the bucket has the change.
    ///
    /// # Errors
    /// See [`RetireError`].
    pub async fn retire(&self, node: &str, is_forced: bool) -> Result<(), RetireError> {
        self.now().ok_or(RetireError::NotFound)?;
        let message = |reply| PeersMsg::Retire { node: node.to_owned(), is_forced, reply };
        let is_down = || Err(RetireError::Unavailable("the actor `peers` is down".to_owned()));
        self.slot.call(message).await.unwrap_or_else(is_down)
    }
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("the object does not exist")]
    Missing,
    #[error(transparent)]
    Invalid(#[from] StatusError),
    #[error(transparent)]
    Store(BlobError),
}

/// # Errors
/// `prefix` has no valid status of a node of `fleet`, or the request failed.
pub(crate) async fn read_status(
    store: &Arc<dyn Blob>,
    keys: &SigningKeys,
    fleet: &str,
    prefix: &str,
    deadline: Option<Instant>,
) -> Result<Status, ReadError> {
    let key = BlobKey::new(format!("{prefix}{STATUS_KEY}")).map_err(|_key| ReadError::Missing)?;
    // The additional byte reveals a larger object.
    match store.get_range(&key, 0, MAX_STATUS_BYTES as u64 + 1, deadline).await {
        Ok(object) => Ok(Status::decode(&object, keys, fleet, prefix)?),
        Err(BlobError::NotFound) => Err(ReadError::Missing),
        Err(error) => Err(ReadError::Store(error)),
    }
}
