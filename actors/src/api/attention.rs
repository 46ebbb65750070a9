//! The operations on what needs attention, and on the peers.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{
    ItemNotFound, NotDismissible, PeerAlive, PeerHasHooks, PeerNotFound, PeersDisabled,
    PeersUnavailable, StoreUnavailable,
};
use super::{Json, Method, Operation, Route};
use crate::health::{Incident, Item};
use crate::model::fleet::Backlog;

/// List what needs attention.
///
/// A check also needs the read scope of its data, and `unchecked` names each one that the token lacks.
#[derive(JsonSchema)]
pub struct ListAttention;

impl Operation for ListAttention {
    const ROUTE: Route = Route::new(Method::Get, "/v1/attention").scope("node:read");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<AttentionList>;
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AttentionList {
    /// Critical ones first.
    pub items: Vec<Item>,
    /// The same problems, with one entry for each thing. The tenth entry may combine the others.
    pub incidents: Vec<Incident>,
    /// The reasons that some checks did not run, such as a missing scope or a dispatcher that does not respond.
    #[schemars(with = "Vec<String>")]
    pub unchecked: BTreeSet<String>,
    /// Present with `intake.peers`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fleet: Option<FleetReport>,
}

/// Dismiss an item of the attention list.
///
/// The item stays hidden across restarts, and returns if its problem grows. A request body is rejected.
#[derive(JsonSchema)]
pub struct DismissAttention;

impl Operation for DismissAttention {
    const ROUTE: Route = Route::new(Method::Post, "/v1/attention/dismiss")
        .scope("attention:write")
        .errors(&[ItemNotFound, NotDismissible, StoreUnavailable]);

    type Path = ();
    type Query = DismissQuery;
    type Body = ();
    type Response = Json<DismissedItems>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DismissQuery {
    /// The `id` of an item, or a kind.
    pub id: String,
}

#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct DismissedItems {
    /// The ids of the first 100 dismissed subjects.
    pub dismissed: Vec<String>,
    /// The number of all of them.
    pub total: usize,
    /// The dead, evicted, expired, missing or abandoned hooks that the dismissal covers.
    pub hooks: u64,
}

/// List the nodes of the fleet.
///
/// The list includes this node. An incident also needs the read scopes of its kinds.
#[derive(JsonSchema)]
pub struct ListPeers;

impl Operation for ListPeers {
    const ROUTE: Route =
        Route::new(Method::Get, "/v1/peers").scope("node:read").errors(&[PeersDisabled]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<FleetReport>;
}

/// The nodes of the fleet. A peer's incident appears only if the token has the scopes of all its kinds.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Fleet")]
pub struct FleetReport {
    /// `intake.fleet`, with a suffix that tells fleets of one name apart.
    pub id: String,
    /// Those with problems first.
    pub nodes: Vec<NodeReport>,
    /// The current incidents of all nodes, each once. The last entry of the peers may combine others.
    pub incidents: Vec<Incident>,
    /// The reasons that the report is partial or stale.
    #[schemars(with = "Vec<String>")]
    pub unchecked: BTreeSet<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeReport {
    pub node: String,
    /// The node has given this report itself.
    pub is_self: bool,
    pub state: NodeState,
    /// The time of the node's last status, in Unix milliseconds on its own clock.
    pub status_at: Option<u64>,
    /// The counts in that status. Null if they are unknown, or if the node is retired or has left no hooks.
    pub backlog: Option<Backlog>,
    /// An incident from a peer's status has only a severity, a thing, a title, and its kinds as `items`.
    pub incidents: Vec<Incident>,
    /// Sentences about a silent node and its rescue, or about a node that has stopped and not returned.
    pub note: Option<String>,
}

/// The states of a node, most serious first.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Silent,
    Unready,
    Unknown,
    Stopped,
    Ready,
    Retired,
}

impl NodeState {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Silent => "silent",
            Self::Unready => "unready",
            Self::Unknown => "unknown",
            Self::Stopped => "stopped",
            Self::Ready => "ready",
            Self::Retired => "retired",
        }
    }
}

/// Retire a node that will not return.
///
/// Its rescue and its items end on all nodes, until it runs again. A request body is rejected.
#[derive(JsonSchema)]
pub struct RetirePeer;

impl Operation for RetirePeer {
    const ROUTE: Route = Route::new(Method::Post, "/v1/peers/retire")
        .scope("peers:write")
        .statuses(&[(200, "The bucket has the retirement.")])
        .errors(&[PeerNotFound, PeersDisabled, PeerAlive, PeerHasHooks, PeersUnavailable]);

    type Path = ();
    type Query = RetireQuery;
    type Body = ();
    type Response = Json<RetiredPeer>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RetireQuery {
    /// The node's name.
    pub node: String,
    /// Retire the node although it may have undelivered hooks.
    #[serde(default)]
    pub force: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct RetiredPeer {
    /// The node's name.
    pub retired: String,
    /// The node's hooks that the archive may lack until the node or its replacement runs. Null if unknown.
    pub unarchived: Option<u64>,
    /// The step to take before the node's volume is deleted. Present if hooks may be only on that volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
