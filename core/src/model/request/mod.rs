//! Decisions about an incoming request: who sent it, whether it is accepted, and what is kept of it.

pub mod certificate;
pub mod client_ip;
pub mod conventions;
pub mod dedupe;
pub mod filter;
pub mod gcra;
pub mod handshake;
pub(super) mod header_name;
pub mod hook_secrets;
pub mod network;
pub mod ordering;
pub mod peer_identity;
pub mod proxy_protocol;
pub mod rate_limit;
pub mod route;
pub mod stored_headers;
pub mod subpath;
pub mod trace;
pub mod url_check;
pub mod verify;
