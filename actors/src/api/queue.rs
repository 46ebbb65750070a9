//! The operations that read the queue's counters.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{InvalidTenant, StoreUnavailable, TenantNotFound};
use super::{Json, Method, Operation, Paging, Route, TenantPath};

/// Get the node's queue counters.
#[derive(JsonSchema)]
#[schemars(rename = "queue")]
pub struct GetQueue;

impl Operation for GetQueue {
    const ROUTE: Route =
        Route::new(Method::Get, "/v1/queue").scope("queue:read").errors(&[StoreUnavailable]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<NodeQueue>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct NodeQueue {
    pub instance: String,
    /// The seq of the next hook.
    pub next_seq: u64,
    /// Every hook up to this seq is durable.
    pub synced_through: u64,
    /// The store's estimate of its hooks.
    pub hooks: u64,
    /// The store's estimate of its deliveries.
    pub deliveries: u64,
    /// The store's size on disk.
    pub disk_bytes: u64,
    /// The tenants that have ever had a hook on this node.
    pub tenants: u64,
    pub queue: QueueCounters,
}

/// The exact counters of the node, or of one tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueueCounters {
    /// Deliveries that wait for their first attempt, including `lane_members`.
    pub pending: i64,
    /// Deliveries that wait for a retry.
    pub scheduled: i64,
    /// Deliveries that dispatch has claimed for an attempt.
    pub inflight: i64,
    /// Dead letters.
    pub dead: i64,
    /// The stored bytes of all deliveries. A hook with three sinks counts three times.
    pub bytes: i64,
    /// Hooks that wait to be archived.
    pub archive_pending: i64,
    /// Dedupe keys.
    pub dedupe: i64,
    /// The stored bytes of the dead letters.
    pub dead_bytes: i64,
    /// Leases on claim packs.
    pub claim_leases: i64,
    /// Lanes of ordered deliveries.
    pub lanes: i64,
    /// Lanes whose first delivery waits for a retry.
    pub lanes_blocked: i64,
    /// Deliveries that wait behind the first of their lane.
    pub lane_members: i64,
}

/// List the queue counters of each tenant.
///
/// The tenants are in the order of their first hooks.
#[derive(JsonSchema)]
pub struct ListTenants;

impl Operation for ListTenants {
    const ROUTE: Route = Route::new(Method::Get, "/v1/queue/tenants")
        .scope("queue:read")
        .errors(&[StoreUnavailable]);

    type Path = ();
    type Query = Paging;
    type Body = ();
    type Response = Json<TenantQueuePage>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TenantQueuePage {
    pub tenants: Vec<TenantQueue>,
    pub next_cursor: Option<String>,
}

/// Get a tenant's queue counters.
#[derive(JsonSchema)]
#[schemars(rename = "tenantQueue")]
pub struct GetTenantQueue;

impl Operation for GetTenantQueue {
    const ROUTE: Route = Route::new(Method::Get, "/v1/tenants/{tenant}/queue")
        .scope("queue:read")
        .errors(&[InvalidTenant, TenantNotFound, StoreUnavailable]);

    type Path = TenantPath;
    type Query = ();
    type Body = ();
    type Response = Json<TenantQueue>;
}

/// A tenant's identity and queue counters.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TenantQueue {
    pub tenant_id: String,
    /// The tenant's number in this store. It is never reused.
    pub ordinal: u32,
    #[serde(flatten)]
    pub counters: QueueCounters,
}
