//! Protects the admin and routes ports from web pages that run in a browser on a host that can reach them.
//!
//! A page can send a cross-site request, which carries the page's `Origin`. It can also point its own domain at loopback
//! (DNS rebinding), and the request then carries that domain in `Host`. A page cannot forge either header. It does not know a
//! token, but a proxy that signs operators in adds one to any request of their browser.

use std::net::IpAddr;

use hyper::header::{HOST, HeaderName, HeaderValue, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Uri};

use crate::config::key::element;
use crate::config::{AdminConfig, ConfigError};

/// The entry of `admin.allowed_hosts` that accepts every `Host`. It does not accept every `Origin`.
const ANY: &str = "*";

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// A host name or IP address in canonical form, and a port if one was written.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Host {
    name: String,
    port: Option<u16>,
}

impl Host {
    fn parse(text: &str) -> Option<Self> {
        if let Ok(ip) = text.parse::<IpAddr>() {
            return Some(Self { name: ip.to_canonical().to_string(), port: None });
        }

        let authority = text.parse::<Authority>().ok()?;
        let name = authority.host();
        let port = authority.port_u16();

        // Reject user information and an invalid port, which the parser tolerates.
        let has_text_after_name = !text.strip_prefix(name)?.is_empty();
        if has_text_after_name != port.is_some() || text.contains('@') {
            return None;
        }

        if let Ok(ip) = name.trim_matches(['[', ']']).parse::<IpAddr>() {
            return Some(Self { name: ip.to_canonical().to_string(), port });
        }

        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let is_name = name.bytes().all(is_plain) && !name.split('.').any(str::is_empty);
        is_name.then_some(Self { name, port })
    }

    fn is_loopback(&self) -> bool {
        self.name.rsplit('.').next() == Some("localhost")
            || self.name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// Whether this entry of the allowlist matches `host`. Clients omit the default port of their scheme.
    fn allows(&self, host: &Self) -> bool {
        let is_port_allowed = match (self.port, host.port) {
            (None, _) => true,
            (Some(allowed), Some(given)) => allowed == given,
            (Some(allowed), None) => matches!(allowed, 80 | 443),
        };
        self.name == host.name && is_port_allowed
    }

    /// Whether both name the same listener. All loopback names are equivalent, but another port is another application.
    fn is_same_listener(&self, other: &Self) -> bool {
        self.port == other.port
            && (self.name == other.name || (self.is_loopback() && other.is_loopback()))
    }
}

/// The parsed `admin.allowed_hosts`.
#[derive(Debug)]
pub(super) struct AllowedHosts {
    listed: Vec<Host>,
    any_host: bool,
    /// A page cannot use a token under another name, so the port needs no list of its names.
    relies_on_tokens: bool,
}

impl AllowedHosts {
    pub(super) fn of(admin: &AdminConfig) -> Self {
        let entries = &admin.allowed_hosts;
        let relies_on_tokens = !admin.tokens.is_empty() && entries.is_empty();
        Self {
            listed: entries.iter().filter_map(|entry| Host::parse(entry)).collect(),
            any_host: relies_on_tokens || entries.iter().any(|entry| entry == ANY),
            relies_on_tokens,
        }
    }

    /// Returns the header, `Host` or `Origin`, that names a foreign site. A request without them is not from a browser.
    pub(super) fn foreign_header(&self, uri: &Uri, headers: &HeaderMap) -> Option<HeaderName> {
        let values = |name: HeaderName| {
            headers.get_all(name).into_iter().map(|value| value.to_str().unwrap_or_default())
        };
        let is_listed = |host: &Host| self.listed.iter().any(|entry| entry.allows(host));

        // Against DNS rebinding: each host that the request addresses must be loopback or listed.
        let targets = uri.authority().map(Authority::as_str).into_iter().chain(values(HOST));
        let mut targets: Vec<Option<Host>> = targets.map(Host::parse).collect();
        let is_allowed = |host: &Host| host.is_loopback() || is_listed(host);
        if !self.any_host && !targets.iter().all(|host| host.as_ref().is_some_and(is_allowed)) {
            return Some(HOST);
        }

        // A proxy may have changed `Host`, but not the browser's own verdict, which it sends over HTTPS and to loopback.
        let site = headers.get(FETCH_SITE).map(HeaderValue::as_bytes);
        if self.relies_on_tokens {
            if site == Some(b"same-origin") {
                return None;
            }
            targets.extend(values(FORWARDED_HOST).map(Host::parse));
        }
        if matches!(site, Some(b"cross-site" | b"same-site")) && !headers.contains_key(ORIGIN) {
            return Some(ORIGIN);
        }

        // Against a cross-site request: each origin must be listed, or be the addressed listener itself.
        for origin in values(ORIGIN) {
            let Some(origin) =
                origin.split_once("://").and_then(|(_scheme, host)| Host::parse(host))
            else {
                return Some(ORIGIN);
            };
            let is_addressed = targets.iter().flatten().any(|host| host.is_same_listener(&origin));
            if !is_listed(&origin) && !is_addressed {
                return Some(ORIGIN);
            }
        }
        None
    }
}

/// Reports the entries of `admin.allowed_hosts` that can never match.
pub(crate) fn check_config(admin: &AdminConfig, errors: &mut Vec<ConfigError>) {
    for (at, entry) in admin.allowed_hosts.iter().enumerate() {
        if entry != ANY && Host::parse(entry).is_none() {
            let constraint = "\"*\", or a host name or IP address with an optional port and without a scheme, path or wildcard";
            let key = element("admin.allowed_hosts", at);
            errors.push(ConfigError::must(key, constraint, format!("{entry:?}")));
        }
    }
}
