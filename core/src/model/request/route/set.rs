//! A snapshot of all routes, and its decision on a request.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ip_rules::{Access, IpRule, IpRules};
use super::path::{PathPattern, Segment, segments};
use super::{Route, RouteSpec};

/// The reason that a request is allowed or denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "RouteReason")]
pub enum Reason {
    /// A route allows the request.
    Matched,
    /// No route matches the path.
    NoRoute,
    /// A route matches the path, but none of those allows the method.
    Method,
    /// A route matches, but the client's address is denied.
    IpDenied,
}

impl Reason {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Matched => "matched",
            Self::NoRoute => "no_route",
            Self::Method => "method",
            Self::IpDenied => "ip_denied",
        }
    }
}

/// The list that a rule belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "IpRuleScope")]
pub enum Scope {
    Global,
    Route,
}

/// The IP rule that matched the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MatchedRule<'a> {
    pub rule: &'a IpRule,
    pub scope: Scope,
}

/// The route guard's decision on a request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Decision<'a> {
    pub reason: Reason,
    pub route: Option<&'a Arc<Route>>,
    /// `None` if a default applied, or no IP rule was evaluated.
    pub ip_rule: Option<MatchedRule<'a>>,
}

impl Decision<'_> {
    pub(crate) fn is_allowed(&self) -> bool {
        self.reason == Reason::Matched
    }

    /// Returns the decision as a dry run reports it.
    pub fn report(&self) -> RouteDecision {
        let deciding = |MatchedRule { rule, scope }| DecidingRule {
            action: rule.action,
            cidr: rule.cidr().to_owned(),
            scope,
        };
        RouteDecision {
            decision: if self.is_allowed() { Access::Allow } else { Access::Deny },
            reason: self.reason,
            route_id: self.route.map(|route| route.id.clone()),
            ip_rule: self.ip_rule.map(deciding),
        }
    }
}

/// The route guard's decision.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RouteDecision {
    pub decision: Access,
    pub reason: Reason,
    pub route_id: Option<String>,
    /// Null if a default applied, or no IP rule was evaluated.
    pub ip_rule: Option<DecidingRule>,
}

/// The IP rule that matched the client.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DecidingRule {
    pub action: Access,
    pub cidr: String,
    pub scope: Scope,
}

/// Every route, by its id and by its path.
#[derive(Debug, Default)]
pub struct RouteSet {
    routes: BTreeMap<String, Arc<Route>>,
    rules: Arc<IpRules>,
    /// Contains only enabled routes.
    index: PathTrie,
}

type RoutesByMethod = BTreeMap<String, Arc<Route>>;

/// A node of the trie of path segments. The trie is no deeper than the longest pattern.
#[derive(Debug, Default)]
struct PathTrie {
    literals: BTreeMap<String, PathTrie>,
    param: Option<Box<PathTrie>>,
    /// Patterns that end here.
    here: RoutesByMethod,
    /// Patterns that end here with `*`.
    rest: RoutesByMethod,
}

impl RouteSet {
    pub fn new(routes: BTreeMap<String, Arc<Route>>, rules: Arc<IpRules>) -> Self {
        let mut index = PathTrie::default();
        for route in routes.values().filter(|route| route.spec.enabled) {
            index.insert(route);
        }
        Self { routes, rules, index }
    }

    /// Adds a route whose id is not yet in the set.
    pub fn insert_new(&mut self, route: Route) {
        let route = Arc::new(route);
        if route.spec.enabled {
            self.index.insert(&route);
        }
        self.routes.insert(route.id.clone(), route);
    }

    /// Returns a copy with `route`, which replaces any route with the same id.
    pub fn with(&self, route: Route) -> Self {
        let mut routes = self.routes.clone();
        routes.insert(route.id.clone(), Arc::new(route));
        Self::new(routes, Arc::clone(&self.rules))
    }

    /// Returns a copy without the route `id`.
    pub fn without(&self, id: &str) -> Self {
        let mut routes = self.routes.clone();
        routes.remove(id);
        Self::new(routes, Arc::clone(&self.rules))
    }

    /// Returns a copy with different global rules.
    pub fn with_rules(&self, rules: IpRules) -> Self {
        Self::new(self.routes.clone(), Arc::new(rules))
    }

    pub fn routes(&self) -> &BTreeMap<String, Arc<Route>> {
        &self.routes
    }

    pub fn rules(&self) -> &Arc<IpRules> {
        &self.rules
    }

    /// Returns an enabled route, other than `id`, that has the same path pattern as `spec` and shares a method with it.
    pub fn conflicting(&self, spec: &RouteSpec, id: &str) -> Option<&Arc<Route>> {
        if !spec.enabled {
            return None;
        }
        let same_pattern = self.index.methods_of(&spec.path)?;
        let mut same_method = spec.methods.iter().filter_map(|method| same_pattern.get(method));
        same_method.find(|route| route.id != id)
    }

    /// Decides on a request. `path` excludes the query; `client` is `None` if the client's address is unknown. One
    /// trailing slash is ignored, as it is when the source is looked up.
    pub fn decide(&self, method: &str, path: &str, client: Option<IpAddr>) -> Decision<'_> {
        let path = path.trim_suffix('/');
        let denied = |reason| Decision { reason, route: None, ip_rule: None };
        let Some(segments) = segments(path) else { return denied(Reason::NoRoute) };

        let mut knows_path = false;
        match self.index.find(&segments, method, &mut knows_path) {
            Some(route) => self.check_ip_rules(route, client),
            None if knows_path => denied(Reason::Method),
            None => denied(Reason::NoRoute),
        }
    }

    fn check_ip_rules<'a>(&'a self, route: &'a Arc<Route>, client: Option<IpAddr>) -> Decision<'a> {
        let decided = |access, ip_rule| Decision {
            reason: match access {
                Access::Allow => Reason::Matched,
                Access::Deny => Reason::IpDenied,
            },
            route: Some(route),
            ip_rule,
        };
        let decided_by =
            |rule: &'a IpRule, scope| decided(rule.action, Some(MatchedRule { rule, scope }));
        let Some(client) = client else { return decided(Access::Deny, None) };

        // A route without its own rules follows the global rules and their default.
        let global_match = IpRule::first_match(&self.rules.rules, client);
        if route.spec.ip_rules.is_empty() {
            return match global_match {
                Some(rule) => decided_by(rule, Scope::Global),
                None => decided(self.rules.default, None),
            };
        }

        // A global deny overrides the route's own rules.
        if let Some(rule) = global_match
            && rule.action == Access::Deny
        {
            return decided_by(rule, Scope::Global);
        }

        match IpRule::first_match(&route.spec.ip_rules, client) {
            Some(rule) => decided_by(rule, Scope::Route),
            None => decided(Access::Deny, None),
        }
    }
}

impl PathTrie {
    fn insert(&mut self, route: &Arc<Route>) {
        let mut node = self;
        let mut is_rest = false;
        for segment in route.spec.path.segments() {
            match segment {
                Segment::Literal(text) => node = node.literals.entry(text.clone()).or_default(),
                Segment::Param => node = node.param.get_or_insert_default(),
                Segment::Rest => is_rest = true,
            }
        }

        let methods = if is_rest { &mut node.rest } else { &mut node.here };
        for method in &route.spec.methods {
            // Rows from another writer may contain conflicting routes. The first by id wins.
            methods.entry(method.clone()).or_insert_with(|| Arc::clone(route));
        }
    }

    /// Returns the routes with exactly this pattern, by method. Parameter names are ignored.
    fn methods_of(&self, path: &PathPattern) -> Option<&RoutesByMethod> {
        let mut node = self;
        for segment in path.segments() {
            match segment {
                Segment::Literal(text) => node = node.literals.get(text)?,
                Segment::Param => node = node.param.as_deref()?,
                Segment::Rest => return Some(&node.rest),
            }
        }
        Some(&node.here)
    }

    /// Finds the most specific route that allows `method`: at each segment, a literal is preferred to a parameter, and a
    /// parameter to `*`. Sets `knows_path` if any route matches the path.
    fn find<'a>(
        &'a self,
        segments: &[Cow<'_, str>],
        method: &str,
        knows_path: &mut bool,
    ) -> Option<&'a Arc<Route>> {
        let Some((first, below)) = segments.split_first() else {
            *knows_path |= !self.here.is_empty();
            return allowing(&self.here, method);
        };

        if let Some(node) = self.literals.get(first.as_ref())
            && let Some(route) = node.find(below, method, knows_path)
        {
            return Some(route);
        }

        if let Some(node) = &self.param
            && let Some(route) = node.find(below, method, knows_path)
        {
            return Some(route);
        }

        *knows_path |= !self.rest.is_empty();
        allowing(&self.rest, method)
    }
}

/// Returns the route that allows `method`. A route that allows GET also allows HEAD.
fn allowing<'a>(methods: &'a RoutesByMethod, method: &str) -> Option<&'a Arc<Route>> {
    match methods.get(method) {
        None if method == "HEAD" => methods.get("GET"),
        route => route,
    }
}
