//! The contract of the admin API: each operation with its route, its request and its response, and every error.
//!
//! The server, `ankusa ctl`, the OpenAPI documents and the console's types all derive from these types. A doc comment becomes
//! a description in the documents, so it is written for the API's users.

mod error;
mod job_end;
mod operation;
mod parameters;

pub mod archive;
pub mod attention;
pub mod audit;
pub mod backup;
pub mod blob;
pub mod bulk;
pub mod catch_up;
pub mod config;
pub mod dead_letters;
pub mod deliveries;
pub mod destinations;
pub mod documents;
pub mod erases;
pub mod export_lines;
pub mod history;
pub mod history_traffic;
pub mod hooks;
pub mod limits;
pub mod node;
pub mod process;
pub mod quarantine;
pub mod queue;
pub mod replays;
pub mod route_guard;
pub mod source_health;
pub mod sources;
pub mod status;
pub mod store;
pub mod tail;
pub mod tenants;
pub mod traffic;
pub mod trial;

pub use error::{ApiError, BlobFailure, ErrorCode};
pub use job_end::JobEnd;
pub use operation::{Content, Header, Json, Lines, Listener, Method, Operation, Raw, Route, Text};
pub use parameters::{
    CommaList, HookPath, Paging, TenantName, TenantPath, TimeRange, TimeText, parse_field,
};

/// Every scope that a token can need, for an operation or for a part of its response.
pub const SCOPES: &str = "archive:read attention:write audit:read backup:read config:read config:write credentials:read \
    deliveries:read deliveries:write dlq:read dlq:write erases:write history:read hooks:read metrics:read node:read payloads:read peers:write \
    quarantine:read quarantine:write queue:read queue:write rate_limits:read rate_limits:write replays:read replays:write routes:read \
    routes:write sinks:read sinks:write sources:read sources:write tenants:write wal:read";
