//! The sources of every host, and the hooks that are sent to them. The routing is `tenant_path`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::config::PULL_SINK;
use crate::filters::{Filtered, ORDERED_SINK};
use crate::generate::Rng;

/// The tenants that can be erased. They use the shared sources `plain` and `strict`.
pub(crate) const TENANTS: [&str; 2] = ["red", "blue"];

/// The tenant of the API-managed sources.
pub const API_TENANT: &str = "shop";
pub(crate) const API_SOURCES: [&str; 2] = ["orders", "refunds"];

/// The only source whose hooks are replayed from the archive.
pub(crate) const PLAIN: &str = "plain";

/// The source with a pull sink.
pub const PULLED: &str = "pulled";

const LANES: usize = 2;
pub(crate) const BODY_START: &str = "<hook ";

pub(crate) fn sink(url: &str, name: &str) -> Value {
    json!({"type": "http", "name": name, "url": format!("{url}/{name}"), "allow_unsigned": true})
}

pub(crate) fn configured_sources(url: &str) -> Value {
    let (sink, mut ordered) = (sink(url, "first"), sink(url, "first"));
    ordered["ordered"] = json!({"by": {"header": "x-lane"}});
    json!({
        PLAIN: {"trust_url_tenant": true, "sinks": [sink]},
        "ordered": {"trust_url_tenant": true, "sinks": [ordered]},
        "keyed": {"trust_url_tenant": true, "dedupe": {"header": "idempotency-key"}, "sinks": [sink]},
        "strict": {
            "verify": {"type": "github", "secret": "no hook is signed with this"},
            "on_verify_failure": "quarantine",
            "sinks": [sink],
        },
    })
}

/// Returns an API-managed source, without its name and tenant.
#[must_use]
pub fn api_source(url: &str) -> Value {
    json!({"sinks": [sink(url, "first"), sink(url, "second")]})
}

/// Returns the section `dispatch`: deliveries resume soon after an outage of the receiver, and never run out of attempts.
#[must_use]
pub fn dispatch_config() -> Value {
    json!({
        "attempt_timeout_ms": 2_000,
        "breaker_open_ms": 2_000,
        "breaker_max_open_ms": 2_000,
        "retry": {"base_ms": 2_000, "max_ms": 2_000, "max_attempts": 100_000},
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain { tenant: &'static str },
    Quarantined { tenant: &'static str },
    Ordered { lane: usize },
    Keyed { key: usize },
    Api { source: &'static str },
    Filtered(Filtered),
    Pulled,
}

/// A POST request.
#[derive(Clone, Debug)]
pub struct Request {
    /// Identifies the request in the ledger.
    pub number: usize,
    pub path: String,
    pub header: Option<(&'static str, String)>,
    pub body: String,
}

impl Kind {
    /// `keys` is the number of dedupe keys so far, and `sources` has the API-managed sources that the operator created.
    pub(crate) fn draw(rng: &mut Rng, keys: &mut usize, sources: &[&'static str]) -> Self {
        match rng.below(if sources.is_empty() { 9 } else { 12 }) {
            0..=2 => Self::Ordered { lane: rng.below(LANES) },
            3..=5 => Self::Plain { tenant: rng.pick(&TENANTS) },
            6 => Self::Quarantined { tenant: rng.pick(&TENANTS) },
            7 | 8 if *keys > 0 && rng.one_in(2) => Self::Keyed { key: 1 + rng.below(*keys) },
            7 | 8 => {
                *keys += 1;
                Self::Keyed { key: *keys }
            }
            _ => Self::Api { source: rng.pick(sources) },
        }
    }

    pub(crate) fn request(self, number: usize) -> Request {
        let (path, header) = match self {
            Self::Plain { tenant } => (format!("{tenant}/{PLAIN}"), None),
            Self::Quarantined { tenant } => (format!("{tenant}/strict"), None),
            Self::Ordered { lane } => ("default/ordered".to_owned(), Some(("x-lane", lane))),
            Self::Keyed { key } => ("default/keyed".to_owned(), Some(("idempotency-key", key))),
            Self::Api { source } => (format!("{API_TENANT}/{API_TENANT}.{source}"), None),
            Self::Pulled => (format!("default/{PULLED}"), None),
            Self::Filtered(hook) => (format!("default/{}", hook.source()), None),
        };
        let header = header.map(|(name, value)| (name, value.to_string()));
        let body = format!("{BODY_START}{number}>");
        let body = if let Self::Filtered(hook) = self { hook.body(&body) } else { body };
        Request { number, path: format!("/webhooks/{path}"), header, body }
    }

    pub(crate) const fn erasable_tenant(self) -> Option<&'static str> {
        match self {
            Self::Plain { tenant } | Self::Quarantined { tenant } => Some(tenant),
            Self::Ordered { .. }
            | Self::Keyed { .. }
            | Self::Api { .. }
            | Self::Filtered(_)
            | Self::Pulled => None,
        }
    }

    pub(crate) fn sinks(self) -> &'static [&'static str] {
        match self {
            Self::Filtered(hook) => hook.sinks(),
            Self::Api { .. } => &["first", "second"],
            Self::Plain { .. }
            | Self::Quarantined { .. }
            | Self::Ordered { .. }
            | Self::Keyed { .. } => &["first"],
            Self::Pulled => &[PULL_SINK],
        }
    }

    pub(crate) fn is_discarded(self) -> bool {
        matches!(self, Self::Filtered(hook) if hook.discards && hook.sinks().is_empty())
    }

    /// Returns the lane of its delivery to `sink`, if that is ordered. No two sources share a number.
    pub(crate) fn lane(self, sink: &str) -> Option<usize> {
        match self {
            Self::Ordered { lane } => Some(lane),
            Self::Filtered(hook) => {
                (sink == ORDERED_SINK).then_some(LANES + usize::from(hook.discards))
            }
            Self::Plain { .. }
            | Self::Quarantined { .. }
            | Self::Keyed { .. }
            | Self::Api { .. }
            | Self::Pulled => None,
        }
    }
}

/// Returns the numbers of the hooks whose bodies occur in `bytes`.
pub(crate) fn numbers_in(bytes: &[u8]) -> BTreeSet<usize> {
    let text = String::from_utf8_lossy(bytes);
    text.split(BODY_START).skip(1).filter_map(|rest| rest.split_once('>')?.0.parse().ok()).collect()
}
