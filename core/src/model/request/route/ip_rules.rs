//! IP rules: ordered lists of networks, in which the first rule that contains the client's address applies.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::spec::{Invalid, first_unknown_key};
use crate::model::network::Network;

/// The maximum number of rules per route.
pub(crate) const MAX_RULES: usize = 256;
/// The maximum number of global rules.
pub(crate) const MAX_GLOBAL_RULES: usize = 1_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "RouteAccess")]
pub enum Access {
    #[default]
    Allow,
    Deny,
}

impl Access {
    fn read(value: Option<&Value>) -> Option<Self> {
        match value.and_then(Value::as_str) {
            Some("allow") => Some(Self::Allow),
            Some("deny") => Some(Self::Deny),
            Some(_) | None => None,
        }
    }
}

/// An unvalidated rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "IpRule", description = "The access of the clients in one network.")]
pub struct IpRuleFields {
    pub action: Access,
    /// A network such as `10.1.0.0/16` or `fd12::/48`, or a single address. Write IPv4 addresses in IPv4 notation.
    pub cidr: String,
}

/// A parsed rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "IpRuleFields")]
pub struct IpRule {
    pub action: Access,
    cidr: String,
    network: Network,
}

impl From<IpRule> for IpRuleFields {
    fn from(IpRule { action, cidr, network: _ }: IpRule) -> Self {
        Self { action, cidr }
    }
}

impl IpRule {
    fn new(fields: IpRuleFields, place: &str) -> Result<Self, Invalid> {
        let IpRuleFields { action, cidr } = fields;
        let network = Network::parse(&cidr).map_err(|problem| {
            Invalid::new(format!("{place}.cidr"), format!("{cidr:?} {problem}"))
        })?;
        Ok(Self { action, cidr, network })
    }

    /// Returns the network as it was written.
    pub(crate) fn cidr(&self) -> &str {
        &self.cidr
    }

    /// Parses a list of at most `max_rules` rules. Errors refer to the list as `name`.
    pub(super) fn parse_list(
        list: Vec<IpRuleFields>,
        name: &str,
        max_rules: usize,
    ) -> Result<Vec<Self>, Invalid> {
        if list.len() > max_rules {
            return Err(Invalid::new(name, format!("must have at most {max_rules} rules")));
        }
        let numbered = list.into_iter().enumerate();
        numbered.map(|(at, fields)| Self::new(fields, &format!("{name}[{at}]"))).collect()
    }

    pub(super) fn first_match(rules: &[Self], client: IpAddr) -> Option<&Self> {
        rules.iter().find(|rule| rule.network.contains(client))
    }
}

/// Reads a list of `{action, cidr}`. Errors refer to the list as `name`.
pub(super) fn read_rules(value: &Value, name: &str) -> Result<Vec<IpRuleFields>, Invalid> {
    let list = value.as_array().ok_or_else(|| Invalid::new(name, "must be a list"))?;
    list.iter().enumerate().map(|(at, rule)| read_rule(rule, &format!("{name}[{at}]"))).collect()
}

/// Reads one `{action, cidr}`. Errors refer to it as `place`.
fn read_rule(value: &Value, place: &str) -> Result<IpRuleFields, Invalid> {
    let Some(fields) = value.as_object() else {
        return Err(Invalid::new(place, "must be an object with action and cidr"));
    };
    if let Some(unknown) = first_unknown_key(fields, &["action", "cidr"]) {
        let message = "is not a known field; expected action or cidr";
        return Err(Invalid::new(format!("{place}.{unknown}"), message));
    }

    let Some(action) = Access::read(fields.get("action")) else {
        return Err(Invalid::new(format!("{place}.action"), "must be allow or deny"));
    };
    let Some(cidr) = fields.get("cidr").and_then(Value::as_str) else {
        return Err(Invalid::new(format!("{place}.cidr"), "must be a string"));
    };
    Ok(IpRuleFields { action, cidr: cidr.to_owned() })
}

/// The global rules, which apply to every route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct IpRules {
    /// The access of clients that match no rule.
    pub default: Access,
    /// The first rule that matches the client applies.
    #[schemars(with = "Vec<IpRuleFields>", length(max = MAX_GLOBAL_RULES))]
    pub rules: Vec<IpRule>,
}

impl IpRules {
    /// # Errors
    /// The first invalid rule, or too many rules.
    pub fn new(default: Access, rules: Vec<IpRuleFields>) -> Result<Self, Invalid> {
        Ok(Self { default, rules: IpRule::parse_list(rules, "rules", MAX_GLOBAL_RULES)? })
    }

    /// Reads `{default, rules}`. Both fields are required.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn read(fields: Map<String, Value>) -> Result<Self, Invalid> {
        if let Some(unknown) = first_unknown_key(&fields, &["default", "rules"]) {
            return Err(Invalid::new(unknown, "is not a known field; expected default or rules"));
        }

        let Some(default) = Access::read(fields.get("default")) else {
            return Err(Invalid::new("default", "is required: allow or deny"));
        };
        let Some(rules) = fields.get("rules") else {
            return Err(Invalid::new("rules", "is required"));
        };
        Self::new(default, read_rules(rules, "rules")?)
    }
}
