//! Distinguishes the public host that a provider has called from an address of this machine.

use url::{Host, Url};

use crate::model::envelope::Envelope;

/// Whether a name always means this machine (RFC 6761).
pub fn is_localhost(name: &str) -> bool {
    let name = name.trim_suffix('.');
    name == "localhost" || name.ends_with(".localhost")
}

/// Whether the URL leads to the host on which it is requested.
pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback() || address.is_unspecified(),
        Some(Host::Ipv6(address)) => address.to_canonical().is_loopback(),
        Some(Host::Domain(name)) => is_localhost(name),
        None => false,
    }
}

/// Returns the hook's `Host`, unless that is invalid, or is only the local address at which a proxy reaches the node.
pub fn host_of(hook: &Envelope) -> Option<&str> {
    let host = str::from_utf8(hook.header("host")?).ok()?;
    (!is_loopback(&parse_host(host)?)).then_some(host)
}

/// Parses the value of a `Host` header.
pub fn parse_host(host: &str) -> Option<Url> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte);
    if host.bytes().all(is_plain) { Url::parse(&format!("http://{host}")).ok() } else { None }
}
