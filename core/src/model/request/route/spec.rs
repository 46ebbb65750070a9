//! Route specs: their input format and validation.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ip_rules::{IpRule, IpRuleFields, MAX_RULES, read_rules};
use super::path::PathPattern;

/// The maximum size of the metadata as compact JSON, in bytes.
pub(crate) const MAX_METADATA_BYTES: usize = 16 << 10;
/// The maximum number of methods per route, and the maximum length of a method in bytes.
const MAX_METHODS: usize = 16;
const MAX_METHOD_BYTES: usize = 16;
/// The maximum length of an id, in bytes.
const MAX_ID_BYTES: usize = 64;

/// Read-only fields of a route in the API. They are ignored if a client sends them back in a complete route.
const READ_ONLY_FIELDS: [&str; 3] = ["inserted_at", "updated_at", "revision"];
const UNKNOWN_FIELD: &str =
    "is not a known field; expected id, path, methods, enabled, ip_rules or metadata";

/// A validation error and the field that caused it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct Invalid {
    pub field: String,
    pub message: String,
}

impl Invalid {
    pub fn new(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self { field: field.into(), message: message.into() }
    }
}

/// Returns the first key of `fields` that is not in `known`.
pub(super) fn first_unknown_key<'a>(
    fields: &'a Map<String, Value>,
    known: &[&str],
) -> Option<&'a str> {
    fields.keys().map(String::as_str).find(|key| !known.contains(key))
}

/// An unvalidated route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteFields {
    #[serde(default)]
    pub id: Option<String>,
    pub path: String,
    #[serde(default = "default_methods")]
    pub methods: Vec<String>,
    #[serde(default = "default_enabled")]
    pub enabled: bool,
    #[serde(default)]
    pub ip_rules: Vec<IpRuleFields>,
    #[serde(default)]
    pub metadata: Map<String, Value>,
}

fn default_methods() -> Vec<String> {
    vec!["POST".to_owned()]
}

const fn default_enabled() -> bool {
    true
}

impl RouteFields {
    /// Reads a route from the API's JSON.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn read(mut fields: Map<String, Value>) -> Result<Self, Invalid> {
        for name in READ_ONLY_FIELDS {
            fields.shift_remove(name);
        }

        let id = match fields.shift_remove("id") {
            None | Some(Value::Null) => None,
            Some(Value::String(id)) => Some(id),
            Some(_) => return Err(Invalid::new("id", "must be a string")),
        };
        let path = match fields.shift_remove("path") {
            Some(Value::String(path)) => path,
            Some(_) => return Err(Invalid::new("path", "must be a string")),
            None => return Err(Invalid::new("path", "is required")),
        };
        let RoutePatch { enabled, methods, ip_rules, metadata } =
            take_optional_fields(&mut fields)?;

        // Every known field has been removed.
        if let Some(unknown) = fields.keys().next() {
            return Err(Invalid::new(unknown, UNKNOWN_FIELD));
        }

        Ok(Self {
            id,
            path,
            methods: methods.unwrap_or_else(default_methods),
            enabled: enabled.unwrap_or_else(default_enabled),
            ip_rules: ip_rules.unwrap_or_default(),
            metadata: metadata.unwrap_or_default(),
        })
    }
}

/// The fields of a route that can be changed without replacing it.
#[derive(Clone, Debug, Default, PartialEq, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct RoutePatch {
    /// A disabled route matches no request.
    #[schemars(extend("type" = ["boolean", "string"]))]
    pub enabled: Option<bool>,
    /// Each has 1 to 16 letters, and is listed once.
    #[schemars(extend("type" = ["array", "string"], "minItems" = 1, "maxItems" = MAX_METHODS))]
    pub methods: Option<Vec<String>>,
    /// If not empty, these rules replace the global rules, except that global denials still apply. A client that matches none is denied.
    #[schemars(extend("type" = "array", "maxItems" = MAX_RULES))]
    pub ip_rules: Option<Vec<IpRuleFields>>,
    /// Arbitrary operator data, at most 16 KiB.
    #[schemars(extend("type" = "object"))]
    pub metadata: Option<Map<String, Value>>,
}

impl RoutePatch {
    /// Reads a patch from the API's JSON.
    ///
    /// # Errors
    /// The first field that is invalid or immutable.
    pub fn read(mut fields: Map<String, Value>) -> Result<Self, Invalid> {
        let patch = take_optional_fields(&mut fields)?;

        // A field that is left cannot be patched.
        match fields.keys().next() {
            Some(name) if ["id", "path"].contains(&name.as_str()) => {
                Err(Invalid::new(name, "immutable; use PUT"))
            }
            Some(name) if READ_ONLY_FIELDS.contains(&name.as_str()) => {
                Err(Invalid::new(name, "is read-only"))
            }
            Some(name) => Err(Invalid::new(
                name,
                "is not a known field; expected enabled, methods, ip_rules or metadata",
            )),
            None => Ok(patch),
        }
    }
}

/// Removes and parses the optional fields.
fn take_optional_fields(fields: &mut Map<String, Value>) -> Result<RoutePatch, Invalid> {
    let enabled = match fields.shift_remove("enabled") {
        None => None,
        Some(Value::Bool(enabled)) => Some(enabled),
        Some(_) => return Err(Invalid::new("enabled", "must be true or false")),
    };
    let methods = match fields.shift_remove("methods") {
        None => None,
        Some(list) => Some(read_methods(&list)?),
    };
    let ip_rules = match fields.shift_remove("ip_rules") {
        None => None,
        Some(list) => Some(read_rules(&list, "ip_rules")?),
    };
    let metadata = match fields.shift_remove("metadata") {
        None => None,
        Some(Value::Object(metadata)) => Some(metadata),
        Some(_) => return Err(Invalid::new("metadata", "must be an object")),
    };
    Ok(RoutePatch { enabled, methods, ip_rules, metadata })
}

fn read_methods(value: &Value) -> Result<Vec<String>, Invalid> {
    let list = value.as_array().ok_or_else(|| Invalid::new("methods", "must be a list"))?;
    let mut methods = Vec::with_capacity(list.len());
    for (at, item) in list.iter().enumerate() {
        let Some(method) = item.as_str() else {
            return Err(Invalid::new(format!("methods[{at}]"), "must be a string"));
        };
        methods.push(method.to_owned());
    }
    Ok(methods)
}

/// A validated route.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteSpec {
    pub path: PathPattern,
    /// At least one, without duplicates.
    pub methods: Vec<String>,
    /// A disabled route matches no request.
    pub enabled: bool,
    /// If not empty, these rules replace the global list, except that a matching global deny rule still applies.
    pub ip_rules: Vec<IpRule>,
    /// Arbitrary data for the operator's use.
    pub metadata: Map<String, Value>,
}

impl RouteSpec {
    /// # Errors
    /// The first invalid field.
    pub fn new(fields: RouteFields) -> Result<Self, Invalid> {
        let RouteFields { id, path, methods, enabled, ip_rules, metadata } = fields;
        if id.as_deref().is_some_and(|id| !is_route_id(id)) {
            let message = "must be 1 to 64 of a-z 0-9 _ -, with a letter or a digit at both ends";
            return Err(Invalid::new("id", message));
        }
        let path = PathPattern::parse(&path).map_err(|problem| Invalid::new("path", problem))?;
        check_methods(&methods)?;
        check_metadata(&metadata)?;
        let ip_rules = IpRule::parse_list(ip_rules, "ip_rules", MAX_RULES)?;
        Ok(Self { path, methods, enabled, ip_rules, metadata })
    }

    /// Returns the spec with `patch` applied.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn patched(&self, patch: RoutePatch) -> Result<Self, Invalid> {
        let RoutePatch { enabled, methods, ip_rules, metadata } = patch;
        let mut spec = self.clone();
        spec.enabled = enabled.unwrap_or(spec.enabled);
        if let Some(methods) = methods {
            check_methods(&methods)?;
            spec.methods = methods;
        }
        if let Some(ip_rules) = ip_rules {
            spec.ip_rules = IpRule::parse_list(ip_rules, "ip_rules", MAX_RULES)?;
        }
        if let Some(metadata) = metadata {
            check_metadata(&metadata)?;
            spec.metadata = metadata;
        }
        Ok(spec)
    }

    /// Converts the spec back to its input format.
    pub fn to_fields(&self) -> RouteFields {
        RouteFields {
            id: None,
            path: self.path.as_str().to_owned(),
            methods: self.methods.clone(),
            enabled: self.enabled,
            ip_rules: self.ip_rules.iter().cloned().map(IpRuleFields::from).collect(),
            metadata: self.metadata.clone(),
        }
    }
}

fn check_methods(methods: &[String]) -> Result<(), Invalid> {
    if methods.is_empty() || methods.len() > MAX_METHODS {
        return Err(Invalid::new("methods", format!("must have 1 to {MAX_METHODS} methods")));
    }

    for (at, method) in methods.iter().enumerate() {
        let place = || format!("methods[{at}]");
        let is_word = method.bytes().all(|byte| byte.is_ascii_uppercase());
        if method.is_empty() || method.len() > MAX_METHOD_BYTES || !is_word {
            let message = format!("must be 1 to {MAX_METHOD_BYTES} of A-Z, as POST");
            return Err(Invalid::new(place(), message));
        }
        if methods.iter().take(at).any(|before| before == method) {
            return Err(Invalid::new(place(), "is listed twice"));
        }
    }
    Ok(())
}

fn check_metadata(metadata: &Map<String, Value>) -> Result<(), Invalid> {
    let bytes = serde_json::to_vec(metadata).map_or(usize::MAX, |text| text.len());
    if bytes > MAX_METADATA_BYTES {
        let message = format!("must have at most {MAX_METADATA_BYTES} bytes as JSON");
        return Err(Invalid::new("metadata", message));
    }
    Ok(())
}

/// Whether `id` matches `^[a-z0-9](?:[a-z0-9_-]{0,62}[a-z0-9])?$`.
pub fn is_route_id(id: &str) -> bool {
    let is_end = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let bytes = id.as_bytes();
    bytes.len() <= MAX_ID_BYTES
        && bytes.first().is_some_and(is_end)
        && bytes.last().is_some_and(is_end)
        && bytes.iter().all(|byte| is_end(byte) || matches!(byte, b'_' | b'-'))
}
