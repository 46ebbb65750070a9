//! Data types and pure logic, without async code or I/O.
//!
//! The directories only group the files. Code imports the flat names below.

mod objects;
mod outgoing;
mod request;
mod sources;
mod store;
mod text;
pub mod units;

pub use objects::fleet;
pub use objects::{archive, backup, claim, intake};
pub use outgoing::failure_cause;
pub use outgoing::{
    egress, forward, http_answer, idempotency, lifecycle, message, phash2, public_host,
    standard_webhooks, token_response, transform,
};
use request::header_name;
pub use request::{
    certificate, client_ip, conventions, dedupe, filter, gcra, handshake, hook_secrets, network,
    ordering, peer_identity, proxy_protocol, rate_limit, route, stored_headers, trace, verify,
};
pub use request::{subpath, url_check};
pub use sources::catch_up;
pub use sources::compared_settings;
pub use sources::reply;
pub use sources::{
    kek, retry, secret_fields, shared_source, sink_binding, sink_change, sink_lineage, sink_policy,
    sink_spec, source, stored_secrets, stored_source,
};
pub use store::bulk;
pub use store::expectation;
pub use store::history;
#[cfg(test)]
use store::map_store;
pub use store::selected;
pub use store::{
    audit, batch, cf, counters, delivery, envelope, erase, erase_job, etf, failure, ids,
    invariants, keys, ops, pause, pull, quarantine, reason, replay, value_version,
};
use text::date;
use text::json_lookup;
pub use text::{digest, input, key_path, percent};
