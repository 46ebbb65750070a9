//! The operation that lists the audit trail.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ErrorCode::StoreUnavailable;
use super::{Json, Method, Operation, Paging, Route, TimeRange};
use crate::model::audit::AuditRow;
use crate::model::input::format_instant;

/// List administrative changes, newest first.
///
/// The list covers all tenants.
#[derive(JsonSchema)]
pub struct ListAudit;

impl Operation for ListAudit {
    const ROUTE: Route =
        Route::new(Method::Get, "/v1/audit").scope("audit:read").errors(&[StoreUnavailable]);

    type Path = ();
    type Query = AuditQuery;
    type Body = ();
    type Response = Json<AuditPage>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditQuery {
    #[serde(flatten)]
    pub time: TimeRange,
    /// Only this actor.
    pub actor: Option<String>,
    /// Only this action.
    pub action: Option<String>,
    /// Only this tenant.
    pub tenant: Option<String>,
    #[serde(flatten)]
    pub page: Paging,
}

/// One page of the audit trail. It can be short or empty, and still have a `next_cursor`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditPage {
    pub entries: Vec<AuditEntry>,
    pub next_cursor: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    pub seq: u64,
    /// RFC 3339.
    pub at: String,
    /// A token's name, `anonymous`, `uid:N`, `sighup` or `system`.
    pub actor: String,
    /// Empty if there is none.
    pub remote_ip: String,
    /// Empty if there is none.
    pub request_id: String,
    pub action: String,
    pub tenant: Option<String>,
    pub resource: String,
    /// HMAC-SHA256 of the definition before the change, in hex. Empty if there is none.
    pub before_hash: String,
    /// The same, after the change.
    pub after_hash: String,
    /// `ok`, `failed` or `interrupted`.
    pub result: String,
    pub revision: Option<u64>,
    /// Its members depend on the action.
    pub detail: Map<String, Value>,
}

impl From<AuditRow> for AuditEntry {
    fn from(row: AuditRow) -> Self {
        // The published Rust client cannot decode a null in place of an empty text.
        Self {
            seq: row.seq,
            at: format_instant(row.at_ms),
            actor: row.actor,
            remote_ip: row.remote_ip.unwrap_or_default(),
            request_id: row.request_id.unwrap_or_default(),
            action: row.action,
            tenant: row.tenant,
            resource: row.resource.unwrap_or_default(),
            before_hash: row.before_hash.unwrap_or_default(),
            after_hash: row.after_hash.unwrap_or_default(),
            result: row.result,
            revision: row.revision,
            detail: row.detail,
        }
    }
}
