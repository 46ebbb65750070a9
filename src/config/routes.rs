//! The config section `routes`: the route guard and the listener of its management API.

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use ankusa_actors::edge::RoutesSettings;
use ankusa_actors::model::network::Network;
use ankusa_actors::model::route::{Access, IpRuleFields, IpRules, RouteFields, RouteSpec};

/// Section `routes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RoutesConfig {
    /// If true, a request that matches no route is denied.
    pub enabled: bool,
    /// The maximum number of routes, > 0 and at most 100,000. Creating another returns 409.
    pub max_routes: usize,
    /// One in this many denials is logged; 0 logs none.
    pub log_sample: u64,
    /// The status for a client that the IP rules deny: 403, or 404 to hide that the route exists.
    pub ip_denied_status: u16,
    /// Networks of proxies whose X-Forwarded-For header the route guard trusts. Default none.
    pub trusted_proxies: Vec<String>,
    pub ip_rules: IpRulesConfig,
    /// Routes that are created at startup unless their id already exists. Each must have an id.
    pub seed: Vec<RouteFields>,
    pub admin: RoutesAdminConfig,
}

/// Section `routes.ip_rules`: the global rules, until they are replaced through the API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IpRulesConfig {
    /// The action for clients that match no rule.
    pub default: Access,
    /// The first rule that matches the client applies.
    pub rules: Vec<IpRuleFields>,
}

/// Section `routes.admin`: the listener of the routes API. It uses `admin.tokens` and `admin.tls`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RoutesAdminConfig {
    /// 0 to 65535, different from `http.port` and `admin.port`; 0 lets the kernel choose.
    pub port: u16,
    /// An IPv4 or IPv6 literal. A non-loopback address requires `admin.tokens`.
    pub ip: IpAddr,
}

impl Default for RoutesConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            max_routes: 10_000,
            log_sample: 100,
            ip_denied_status: 403,
            trusted_proxies: Vec::new(),
            ip_rules: IpRulesConfig::default(),
            seed: Vec::new(),
            admin: RoutesAdminConfig::default(),
        }
    }
}

impl Default for RoutesAdminConfig {
    fn default() -> Self {
        Self { port: 4003, ip: IpAddr::V4(Ipv4Addr::LOCALHOST) }
    }
}

impl RoutesConfig {
    /// Returns the route guard's settings, or `None` if it is disabled.
    pub fn settings(&self) -> Option<RoutesSettings> {
        // Validation has already rejected every entry that would be dropped here.
        let seed = self
            .seed
            .iter()
            .filter_map(|fields| Some((fields.id.clone()?, RouteSpec::new(fields.clone()).ok()?)));
        let IpRulesConfig { default, rules } = self.ip_rules.clone();
        let proxies = self.trusted_proxies.iter();
        self.enabled.then(|| RoutesSettings {
            max_routes: self.max_routes,
            log_sample: self.log_sample,
            ip_denied_status: self.ip_denied_status,
            trusted_proxies: proxies.filter_map(|entry| Network::parse(entry).ok()).collect(),
            rules: IpRules::new(default, rules).unwrap_or_default(),
            seed: seed.collect(),
        })
    }
}
