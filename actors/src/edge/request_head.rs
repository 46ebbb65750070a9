//! The part of a request that is checked before its body is read.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;

use crate::model::peer_identity::PeerIdentity;

/// A request without its body.
#[derive(Clone, Debug)]
pub struct RequestHead {
    pub method: String,
    /// Without the query.
    pub path: String,
    /// Without the question mark.
    pub query: Option<String>,
    /// As received, names and values.
    pub headers: Vec<(Bytes, Bytes)>,
    /// The one parseable Content-Length, if there is one.
    pub content_length: Option<u64>,
    /// The address of the connection's peer, if it has one.
    pub remote: Option<IpAddr>,
    /// The identity in the connection's verified client certificate. Never taken from a header.
    pub peer: Option<Arc<PeerIdentity>>,
}
