//! Validates the section `claim_check`, except its stores' own keys.

use std::collections::BTreeSet;

use ankusa_actors::model::claim::REF_KEY_MIN_BYTES;

use super::MIN_TOKEN_BYTES;
use crate::config::key::{child, element};
use crate::config::{ClaimAuthMode, Config, ConfigError, Role, Secret};
use crate::front::http::tls;

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let claims = &config.claim_check;
    if claims.store.is_some() && !claims.stores.is_empty() {
        let text = "cannot be combined with claim_check.stores";
        errors.push(ConfigError::at("claim_check.store", text));
    }
    if claims.retention_days.is_some() && config.local_claim_stores().0 == 0 {
        let text = "requires a local claim store; in a bucket, use a lifecycle rule for claims/ and set \
                    claim_check.bucket_expiry_days";
        errors.push(ConfigError::at("claim_check.retention_days", text));
    }
    let (name, keys) = ("claim_check.ref_signing_keys", claims.signing_keys());
    if claims.ref_signing_keys.is_some() && keys.is_empty() {
        errors.push(ConfigError::at(name, "must not be empty; null for unsigned references"));
    }
    for (at, key) in keys.iter().enumerate().filter(|(_, key)| key.len() < REF_KEY_MIN_BYTES) {
        let constraint = format!("at least {REF_KEY_MIN_BYTES} bytes long");
        errors.push(ConfigError::must(
            element(name, at),
            constraint,
            format!("{} bytes", key.len()),
        ));
    }
    // Nodes without the role may share their file and variables with the gateways.
    if config.has_role(Role::ClaimCheck) {
        check_listener(config, errors);
        check_mode(config, errors);
        check_tokens(config, errors);
    }
}

fn check_listener(config: &Config, errors: &mut Vec<ConfigError>) {
    let (claims, is_edge) = (&config.claim_check, config.has_role(Role::Edge));
    for (key, port, is_bound) in [
        ("http.port", config.http.port, is_edge),
        ("admin.port", config.admin.port, config.admin.enabled),
        ("routes.admin.port", config.routes.admin.port, is_edge && config.routes.enabled),
    ] {
        if is_bound && port == claims.port && port != 0 {
            let constraint = format!("different from {key}");
            errors.push(ConfigError::must("claim_check.port", constraint, port.to_string()));
        }
    }
    if let Err(error) = tls::load(&claims.tls) {
        errors.push(ConfigError::at(format!("claim_check.tls.{}", error.key), error.problem));
    }
    if !claims.ip.is_loopback() && claims.auth.is_open() && !claims.auth.allow_insecure {
        let text = format!(
            "must have a token, mode mtls or allow_insecure: true, because claim_check.ip {} is not loopback",
            claims.ip
        );
        errors.push(ConfigError::at("claim_check.auth", text));
    }
}

fn check_mode(config: &Config, errors: &mut Vec<ConfigError>) {
    let (auth, tls) = (&config.claim_check.auth, &config.claim_check.tls);
    let problem = match (auth.mode, auth.has_tokens()) {
        (ClaimAuthMode::Token, false) => {
            "token requires claim_check.auth.tokens, claim_check.auth.token or ANKUSA_CLAIM_CHECK_TOKEN"
        }
        (ClaimAuthMode::None | ClaimAuthMode::Mtls, true) => {
            "must be token or auto, because a token is set in claim_check.auth or ANKUSA_CLAIM_CHECK_TOKEN"
        }
        (ClaimAuthMode::Mtls, false) if tls.client_ca_file.is_none() => {
            "mtls requires claim_check.tls.client_ca_file"
        }
        (_, _) => return,
    };
    errors.push(ConfigError::at("claim_check.auth.mode", problem));
}

fn check_tokens(config: &Config, errors: &mut Vec<ConfigError>) {
    let auth = &config.claim_check.auth;
    let mut fail = |key: String, text: &str| errors.push(ConfigError::at(key, text));
    let problem = |token: &Option<Secret>| match token.as_ref()?.reveal() {
        short if short.len() < MIN_TOKEN_BYTES => {
            Some(format!("must be at least {MIN_TOKEN_BYTES} bytes long"))
        }
        token if !token.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Some("must be printable ASCII without spaces, and without the word Bearer".to_owned())
        }
        _valid => None,
    };
    if let Some(text) = problem(&auth.token) {
        fail("claim_check.auth.token".to_owned(), &text);
    }
    let mut ids = BTreeSet::new();
    for (at, entry) in auth.tokens.iter().enumerate() {
        let key = element("claim_check.auth.tokens", at);
        if entry.id.is_empty() || !ids.insert(&entry.id) {
            fail(child(&key, "id"), "must be unique and not empty");
        }
        if entry.token.is_some() == entry.sha256.is_some() {
            fail(key.clone(), "must have exactly one of token and sha256");
        } else if entry.sha256.is_some() && entry.digest().is_none() {
            fail(child(&key, "sha256"), "must be 64 hex digits");
        } else if let Some(text) = problem(&entry.token) {
            fail(child(&key, "token"), &text);
        }
        if entry.scopes.is_empty() {
            fail(child(&key, "scopes"), "must name at least one scope");
        }
    }
}
