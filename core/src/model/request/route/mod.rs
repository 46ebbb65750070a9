//! The route guard's rules, which decide whether a request may reach ingest. A request that matches no route is denied.
//!
//! A [`Route`] allows a set of methods on a path pattern, from clients that the IP rules allow. A [`RouteSet`] is a
//! snapshot of all routes, indexed by path segment, so the cost of a lookup depends on the path's length, not on the number
//! of routes.

mod ip_rules;
mod path;
mod set;
mod spec;
mod stored;

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use self::spec::first_unknown_key;
use crate::model::date::rfc3339_of_ms;

pub use ip_rules::{Access, IpRule, IpRuleFields, IpRules};
pub use path::{PathPattern, segments};
pub use set::{DecidingRule, Decision, MatchedRule, Reason, RouteDecision, RouteSet, Scope};
pub use spec::{Invalid, RouteFields, RoutePatch, RouteSpec, is_route_id};
pub use stored::{StoredRouteError, decode, decode_rules, encode, encode_rules};

/// A reserved route id: its URL is the dry-run endpoint.
pub const DRY_RUN_ID: &str = "test";

/// A stored route.
#[derive(Clone, Debug, PartialEq)]
pub struct Route {
    pub id: String,
    pub spec: RouteSpec,
    pub inserted_at_ms: u64,
    pub updated_at_ms: u64,
    /// Counts the route's changes, starting at 1. It restarts at 1 if the route is deleted and recreated.
    pub revision: u64,
}

/// A route of the allowlist, as responses and lifecycle events show it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RouteEntry {
    pub id: String,
    /// Slash-separated segments: literals, `:param` for one segment, and a final `*` for one or more.
    pub path: String,
    pub methods: Vec<String>,
    pub enabled: bool,
    /// If not empty, these rules replace the global rules, except that global denials still apply. A client that matches none is denied.
    pub ip_rules: Vec<IpRuleFields>,
    /// Arbitrary operator data.
    pub metadata: Map<String, Value>,
    /// Incremented by each change.
    pub revision: u64,
    #[schemars(extend("format" = "date-time"))]
    pub inserted_at: String,
    #[schemars(extend("format" = "date-time"))]
    pub updated_at: String,
}

impl From<&Route> for RouteEntry {
    fn from(route: &Route) -> Self {
        let fields = route.spec.to_fields();
        Self {
            id: route.id.clone(),
            path: fields.path,
            methods: fields.methods,
            enabled: fields.enabled,
            ip_rules: fields.ip_rules,
            metadata: fields.metadata,
            revision: route.revision,
            inserted_at: rfc3339_of_ms(route.inserted_at_ms),
            updated_at: rfc3339_of_ms(route.updated_at_ms),
        }
    }
}

/// Generates an id for a route created without one: 26 characters that sort by creation time and include 80 random bits.
pub fn new_id(now_ms: u64, bits: u128) -> String {
    const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
    const BITS_PER_DIGIT: u32 = 5;
    const ID_DIGITS: u32 = 26;
    const RANDOM_BITS: u32 = 80;

    let random = bits & ((1 << RANDOM_BITS) - 1);
    let value = (u128::from(now_ms) << RANDOM_BITS) | random;

    // The most significant digit comes first, so that ids sort by their time.
    let digit = |at: u32| {
        let index = (value >> (BITS_PER_DIGIT * at)) % (1 << BITS_PER_DIGIT);
        let index = usize::try_from(index).unwrap_or(0);
        DIGITS.get(index).map_or('0', |digit| char::from(*digit))
    };
    (0..ID_DIGITS).rev().map(digit).collect()
}

/// The fuzzer's entry point: reads routes and a request from arbitrary JSON, and decides. Bad input may only cause an
/// error.
///
/// # Errors
/// The input contains an invalid route, rule or request.
pub fn decide_on(input: &Value) -> Result<Value, Invalid> {
    // As in the API, a route that conflicts with an earlier one is not added.
    let routes = input.get("routes").and_then(Value::as_array).cloned().unwrap_or_default();
    let mut set = RouteSet::default();
    for (at, route) in routes.iter().enumerate() {
        let fields = route.as_object().cloned().unwrap_or_default();
        let spec = RouteSpec::new(RouteFields::read(fields)?)?;
        let id = format!("r{at}");
        if set.conflicting(&spec, &id).is_none() {
            let route = Route { id, spec, inserted_at_ms: 0, updated_at_ms: 0, revision: 1 };
            set = set.with(route);
        }
    }
    if let Some(rules) = input.get("ip_rules") {
        set = set.with_rules(IpRules::read(rules.as_object().cloned().unwrap_or_default())?);
    }

    // The other members describe the request.
    let mut request = input.as_object().cloned().unwrap_or_default();
    request.retain(|name, _| name != "routes" && name != "ip_rules");
    let (method, path, ip) = question(&request)?;
    Ok(json!(set.decide(&method, &path, Some(ip)).report()))
}

/// Reads `{method, path, ip}`.
///
/// # Errors
/// The first missing or invalid field.
pub fn question(fields: &Map<String, Value>) -> Result<(String, String, IpAddr), Invalid> {
    let text = |name: &str| {
        let value = fields.get(name).and_then(Value::as_str).map(str::to_owned);
        value.ok_or_else(|| Invalid::new(name, "must be a string"))
    };
    let method = text("method")?;
    let path = text("path")?;
    let ip = text("ip")?;
    if let Some(name) = first_unknown_key(fields, &["method", "path", "ip"]) {
        return Err(Invalid::new(name, "is not a known field; expected method, path or ip"));
    }

    let ip = ip.parse().map_err(|_| Invalid::new("ip", "must be an IPv4 or IPv6 address"))?;
    Ok((method, path, ip))
}

#[cfg(test)]
mod tests;
