//! The HTTP transport of all listeners: connections, TLS, request framing and their limits.

pub mod arrival;
pub mod body;
mod calls;
mod connection;
mod connections;
mod frames;
mod framing;
mod head_watch;
pub mod http2;
pub mod listener;
pub(super) mod parser_errors;
mod proxied;
pub mod series;
pub mod socket;
pub mod tls;
