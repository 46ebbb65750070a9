//! The URL of a new source's worker, and the `egress` rules that it needs.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs};

use ankusa_actors::model::egress::{Egress, EgressConfig};
use url::{Host, Url};

/// Names with these ends are private, also if they resolve only where the node runs.
const PRIVATE_DOMAINS: [&str; 5] = [".home.arpa", ".internal", ".lan", ".local", ".svc"];

/// Parses the URL of a worker. The error is a predicate whose subject is the URL.
pub(crate) fn worker_url(text: &str) -> Result<Url, &'static str> {
    let url = Url::parse(text.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url =
        url.ok_or("must start with https:// or http://, as in https://worker.example/hooks")?;
    if url.authority().contains('@') || text.contains("${") {
        return Err("must have no user, password or variable; add those to the file afterwards");
    }
    Ok(url)
}

/// The way to find out whether a host name is private.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameLookup {
    /// Also resolve it, which may block.
    Resolve,
    /// Only look at its form.
    Skip,
}

/// Returns an `egress` section with the rules that the workers need in addition to `current`, if any.
pub(crate) fn missing_egress<'a>(
    current: &EgressConfig,
    workers: impl IntoIterator<Item = &'a Url>,
    lookup: NameLookup,
) -> Option<String> {
    let guard = Egress::new(current).ok()?;

    let mut needs_http = false;
    let mut needs_private = false;
    let mut addresses = BTreeSet::<IpAddr>::new();
    for worker in workers {
        needs_http |= worker.scheme() == "http";
        match worker.host()? {
            Host::Ipv4(address) => addresses.extend([IpAddr::V4(address)]),
            Host::Ipv6(address) => addresses.extend([IpAddr::V6(address)]),
            Host::Domain(name) => {
                let name = name.trim_end_matches('.');
                if name.rsplit('.').next() == Some("localhost") {
                    addresses.extend([IpAddr::V4(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()]);
                } else {
                    // A private name, such as that of a container, can get another address at any time.
                    needs_private |= is_private(name, &guard, lookup);
                }
            }
        }
    }
    let denied = addresses.into_iter().filter(|address| guard.check(*address).is_err());
    let denied: Vec<_> = denied.map(|address| format!("\"{address}\"")).collect();

    let mut rules = Vec::new();
    if needs_http && !current.allow_http {
        rules.push("allow_http: true".to_owned());
    }
    if needs_private && !current.allow_private {
        rules.push("allow_private: true".to_owned());
    }
    if !denied.is_empty() {
        rules.push(format!("allow: [{}]", denied.join(", ")));
    }
    if rules.is_empty() { None } else { Some(format!("egress: {{{}}}", rules.join(", "))) }
}

/// Whether a host name is private by its form, or resolves to an address that `guard` denies.
fn is_private(name: &str, guard: &Egress, lookup: NameLookup) -> bool {
    if name.ends_with(".example") {
        return false;
    }
    if !name.contains('.') || PRIVATE_DOMAINS.iter().any(|end| name.ends_with(end)) {
        return true;
    }
    if lookup == NameLookup::Skip {
        return false;
    }
    let Ok(mut resolved) = (name, 0).to_socket_addrs() else { return false };
    resolved.any(|address| guard.check(address.ip()).is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_gets_the_narrowest_rule_that_reaches_it() {
        for (url, rule) in [
            ("https://worker.example/hooks", ""),
            ("http://8.8.8.8/", "egress: {allow_http: true}"),
            ("https://10.1.2.3:8443/", r#"egress: {allow: ["10.1.2.3"]}"#),
            ("http://LOCALHOST:8080", r#"egress: {allow_http: true, allow: ["127.0.0.1", "::1"]}"#),
            ("http://worker:8080", "egress: {allow_http: true, allow_private: true}"),
            ("https://worker.default.svc", "egress: {allow_private: true}"),
        ] {
            let missing = missing_egress(
                &EgressConfig::default(),
                [&worker_url(url).unwrap()],
                NameLookup::Resolve,
            );
            assert_eq!(missing.unwrap_or_default(), rule, "{url}");
        }
        for url in ["worker:8080/hooks", "127.0.0.1", "https://a:b@worker", "https://w/?a=${B}"] {
            assert!(worker_url(url).is_err(), "{url}");
        }
    }
}
