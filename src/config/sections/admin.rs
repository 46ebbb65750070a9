//! Section `admin`: the listener for health checks, metrics and the admin API.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use super::Warnings;
use crate::config::error::Findings;
use crate::config::key::{child, element};
use crate::config::schema::{Kind, MS};
use crate::config::{ClientAuth, Config, ConfigError, Environment, Secret, TlsConfig};

const VARIABLE: &str = "ANKUSA_ADMIN_TOKEN";

/// Shorter admin tokens can be guessed.
pub(super) const MIN_TOKEN_BYTES: usize = 16;

pub(super) const BEARER: &str = "Bearer ";
pub(super) const REPEATED_SCHEME: &str =
    "starts with `Bearer `, so a client must send that word twice; remove it";

/// Section `admin`: the listener for health checks, metrics and the admin API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AdminConfig {
    /// If false, metrics cannot be scraped over TCP; the control socket still works.
    pub enabled: bool,
    /// 0 to 65535, different from `http.port`; 0 lets the kernel choose.
    pub port: u16,
    /// An IPv4 or IPv6 literal. A non-loopback address requires `tokens`.
    pub ip: IpAddr,
    /// The sampling interval of the state gauges, in milliseconds, > 0.
    pub gauge_interval_ms: u64,
    /// The accepted bearer tokens. If empty, the listener must be on loopback, and admits only root and the node's user.
    pub tokens: Vec<TokenConfig>,
    /// The hosts besides loopback that a request to the admin or routes port may name in `Host` or `Origin`.
    pub allowed_hosts: Vec<String>,
    pub tls: TlsConfig,
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            port: 4002,
            ip: IpAddr::V4(Ipv4Addr::LOCALHOST),
            gauge_interval_ms: 15_000,
            tokens: Vec::new(),
            allowed_hosts: Vec::new(),
            tls: TlsConfig { client_auth: ClientAuth::Required, ..TlsConfig::default() },
        }
    }
}

/// An element of `admin.tokens`: a bearer token and its scopes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenConfig {
    /// Identifies the token in logs. Must be unique.
    pub name: String,
    /// At least 16 bytes.
    pub token: Secret,
    /// `<resource>:read`, `<resource>:write`, `<resource>:*` or `*`. At least one.
    pub scopes: Vec<String>,
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("enabled", Kind::Flag),
    ("port", Kind::Port),
    ("ip", Kind::Ip),
    ("gauge_interval_ms", MS),
    ("tokens[].name", Kind::Text),
    ("tokens[].token", Kind::Secret),
    ("tokens[].scopes[]", Kind::Text),
    ("allowed_hosts[]", Kind::Text),
];

/// Adds `ANKUSA_ADMIN_TOKEN` if the file has no token, or warns that it is ignored. `text` is the file.
pub(in crate::config) fn add_environment_token(
    config: &mut Config,
    text: &str,
    environment: &Environment,
    findings: &mut Findings,
) -> Result<(), ConfigError> {
    let value = environment.get(VARIABLE);
    if matches!(value, Ok(None | Some(""))) || is_referenced(text) {
        return Ok(());
    }

    let admin = &mut config.admin;
    if !admin.tokens.is_empty() {
        findings.warn(VARIABLE, "is ignored: the file sets admin.tokens");
    } else if !admin.enabled {
        findings.warn(VARIABLE, "is ignored: admin.enabled is false");
    } else {
        let token = value.map_err(|text| ConfigError::at("environment", text))?;
        let token = token.unwrap_or_default().trim();
        if token.len() < MIN_TOKEN_BYTES {
            return Err(ConfigError::at(
                VARIABLE,
                format!("must be at least {MIN_TOKEN_BYTES} bytes long"),
            ));
        }
        admin.tokens.push(TokenConfig {
            name: "environment".to_owned(),
            token: token.into(),
            scopes: vec!["*".to_owned()],
        });
    }
    Ok(())
}

/// Whether a line other than a comment has a placeholder for exactly this variable.
fn is_referenced(text: &str) -> bool {
    let opening = format!("${{{VARIABLE}");
    let continues_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.any(|line| line.split(&opening).skip(1).any(|rest| !rest.starts_with(continues_name)))
}

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let admin = &config.admin;
    if admin.enabled && admin.port == config.http.port && admin.port != 0 {
        errors.push(ConfigError::must(
            "admin.port",
            "different from http.port",
            admin.port.to_string(),
        ));
    }
    if admin.enabled && !admin.ip.is_loopback() && admin.tokens.is_empty() {
        let text =
            format!("must name at least one token, because admin.ip {} is not loopback", admin.ip);
        errors.push(ConfigError::at("admin.tokens", text));
    }
    check_tokens(&admin.tokens, errors);
}

fn check_tokens(tokens: &[TokenConfig], errors: &mut Vec<ConfigError>) {
    let mut names = BTreeSet::new();
    for (at, token) in tokens.iter().enumerate() {
        let key = element("admin.tokens", at);
        if token.name.is_empty() {
            errors.push(ConfigError::at(child(&key, "name"), "must not be empty"));
        } else if !names.insert(&token.name) {
            let text = format!("{:?} is the name of two tokens", token.name);
            errors.push(ConfigError::at(child(&key, "name"), text));
        }

        if token.token.reveal().len() < MIN_TOKEN_BYTES {
            let text = format!("must be at least {MIN_TOKEN_BYTES} bytes long");
            errors.push(ConfigError::at(child(&key, "token"), text));
        }

        if token.scopes.is_empty() {
            errors.push(ConfigError::at(child(&key, "scopes"), "must name at least one scope"));
        }
        for (scope_at, scope) in token.scopes.iter().enumerate() {
            if !is_scope(scope) {
                let key = element(&child(&key, "scopes"), scope_at);
                let constraint = "* or <resource>:read, <resource>:write or <resource>:*";
                errors.push(ConfigError::must(key, constraint, format!("{scope:?}")));
            }
        }
    }
}

fn is_scope(scope: &str) -> bool {
    let is_resource =
        |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
    match scope.split_once(':') {
        Some((resource, "read" | "write" | "*")) => is_resource(resource),
        Some(_) => false,
        None => scope == "*",
    }
}

pub(super) fn warn_if_disabled(config: &Config, warnings: &mut Warnings) {
    if !config.admin.enabled && !config.routes.enabled {
        warnings.unused(&["admin.tokens", "admin.tls"], "admin.enabled is false");
    }
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    let tokens = &config.admin.tokens;
    for (at, token) in tokens.iter().enumerate() {
        let key = child(&element("admin.tokens", at), "token");
        let secret = token.token.reveal();
        if let Some(first) = tokens.iter().take(at).find(|other| other.token == token.token) {
            let name = &first.name;
            let text =
                format!("is also the token of {name:?}, so only the scopes of that entry apply");
            warnings.warn(&key, text);
        } else if secret.starts_with(BEARER) {
            warnings.warn(&key, REPEATED_SCHEME);
        } else if !secret.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) {
            let text = "never matches, because it has a character that is not printable ASCII";
            warnings.warn(&key, text);
        }
    }
}

/// Reports token scopes that no route requires.
pub(in crate::config) fn scope_warnings(config: &Config) -> Vec<String> {
    if config.admin.tokens.is_empty() {
        return Vec::new();
    }

    let known = BTreeSet::from_iter(ankusa_actors::api::SCOPES.split_whitespace());
    let grants_something = |scope: &str| match scope.strip_suffix('*') {
        Some(prefix) => known.iter().any(|known| known.starts_with(prefix)),
        None => known.contains(scope),
    };

    let mut warnings = Vec::new();
    for (at, token) in config.admin.tokens.iter().enumerate() {
        for scope in token.scopes.iter().filter(|scope| !grants_something(scope)) {
            let known = known.iter().copied().collect::<Vec<_>>().join(", ");
            warnings.push(format!(
                "admin.tokens[{at}].scopes: {scope} grants nothing; the scopes are: {known}"
            ));
        }
    }
    warnings
}
