//! The addresses at which this host reaches the node's listeners.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ankusa_actors::edge::Routing;

use super::{AdminConfig, HttpConfig, TlsConfig};

/// Returns the scheme, host and port of a listener that is bound to `ip`.
pub(crate) fn origin(tls: &TlsConfig, ip: IpAddr, port: u16) -> String {
    let scheme = if tls.cert_file.is_some() { "https" } else { "http" };
    format!("{scheme}://{}", SocketAddr::new(reachable(ip), port))
}

/// Returns the URL of `source`. If URLs name the tenant, it has the placeholder `TENANT`.
pub(crate) fn ingest(http: &HttpConfig, port: u16, source: &str) -> String {
    origin(&http.tls, http.ip, port) + &ingest_path(http, source)
}

pub(crate) fn ingest_path(http: &HttpConfig, source: &str) -> String {
    let tenant = match http.routing {
        Routing::Path => "",
        Routing::TenantPath => "/TENANT",
    };
    format!("{}{tenant}/{source}", http.ingest().prefix)
}

pub(crate) fn console(admin: &AdminConfig, port: u16) -> String {
    format!("{}/ui", origin(&admin.tls, admin.ip, port))
}

/// Returns the address at which this machine can reach a listener bound to `ip`.
pub(crate) fn reachable(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        IpAddr::V4(_) | IpAddr::V6(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_follows_the_routing_the_prefix_and_tls() {
        let mut http = HttpConfig::default();
        assert_eq!(ingest(&http, 1, "a"), "http://127.0.0.1:1/webhooks/a");
        http.routing = Routing::TenantPath;
        http.prefix = "/".to_owned();
        http.ip = Ipv6Addr::UNSPECIFIED.into();
        http.tls.cert_file = Some("cert.pem".into());
        assert_eq!(ingest(&http, 1, "a"), "https://[::1]:1/TENANT/a");
    }

    #[test]
    fn a_listener_on_every_address_is_asked_on_loopback() {
        for (listening, asked) in [
            ("0.0.0.0", "127.0.0.1"),
            ("::", "::1"),
            ("10.0.0.1", "10.0.0.1"),
            ("fd00::1", "fd00::1"),
        ] {
            assert_eq!(reachable(listening.parse().unwrap()).to_string(), asked);
        }
    }
}
