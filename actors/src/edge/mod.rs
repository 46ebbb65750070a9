//! The edge: everything between a request and the queue.

mod admit;
mod answer;
mod cells;
mod collisions;
mod config;
mod counting;
mod direct;
mod filtered;
pub mod guard;
mod handshake;
mod ingest;
pub(crate) mod keys;
mod limited;
mod limits;
mod loops;
pub(crate) mod plausible;
pub mod quarantine;
mod quarantine_handle;
mod quarantine_usage;
pub mod rate_limiter;
pub(crate) mod recheck;
mod remote;
mod reply;
mod report;
mod request_head;
pub mod route_store;
pub mod source_store;
mod unrouted;

pub use admit::{Admitted, BodyFailure};
pub use answer::{Answer, Outgoing};
pub use config::{IngestConfig, QuarantineConfig, RateLimitsConfig, Routing};
#[doc(hidden)]
pub use counting::ConnectionFailure;
pub use guard::{Guard, RouteTable, RoutesNow, RoutesSettings};
pub(crate) use ingest::AckPath;
pub use ingest::Ingest;
pub use keys::KeysHandle;
pub use limits::{LimitSource, LimitsHandle, Sender};
pub use quarantine_handle::{PenRefusal, Promise, QuarantineHandle};
pub use quarantine_usage::PenSize;
pub use rate_limiter::{MAX_OVERRIDES, SetError};
pub(crate) use reply::ReplyWait;
pub use request_head::RequestHead;
pub use route_store::{RouteChange, RouteStoreError, RouteStoreHandle};
pub use source_store::{SourceChange, SourceStoreError, SourceStoreHandle};
