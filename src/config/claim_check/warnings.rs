//! Warnings about the section `claim_check`.

use ankusa_actors::model::ids::is_name;

use crate::config::error::Findings;
use crate::config::key::{child, element};
use crate::config::{ClaimCheckConfig, Config, Role};

pub(in crate::config) fn warnings(config: &Config) -> Vec<String> {
    let (claims, mut findings) = (&config.claim_check, Findings::default());
    let (local, remote) = config.local_claim_stores();
    if claims.retention_days.is_some() && remote > 0 {
        let text =
            "applies only to the local stores; give each bucket a lifecycle rule for claims/";
        findings.warn("claim_check.retention_days", text);
    }
    if !config.has_role(Role::ClaimCheck) {
        let default = ClaimCheckConfig::default();
        if (claims.port, claims.ip, &claims.auth, &claims.tls)
            != (default.port, default.ip, &default.auth, &default.tls)
        {
            let text =
                "port, ip, auth and tls have no effect: node.roles does not include claim_check";
            findings.warn("claim_check", text);
        }
        return findings.warnings;
    }
    if !config.has_store() && local > 0 {
        let text = "this node only serves claims, and a claim store is local: it must be a directory that the \
                    nodes which write claims also use";
        findings.warn("claim_check", text);
    }
    if !claims.ip.is_loopback() && claims.auth.is_open() {
        let text = format!("requests to {} are not authenticated", claims.ip);
        findings.warn("claim_check.auth", text);
    }
    tokens(claims, &mut findings);
    findings.warnings
}

fn tokens(claims: &ClaimCheckConfig, findings: &mut Findings) {
    let reads = |scope: &String| ["*", "claims:*", "claims:read"].contains(&scope.as_str());
    let names_tenant = |scope: &String| {
        scope == "*" || scope.strip_prefix("tenant:").is_some_and(|it| it == "*" || is_name(it))
    };
    let tokens = &claims.auth.tokens;
    for (at, entry) in tokens.iter().enumerate() {
        let (key, scopes) = (element("claim_check.auth.tokens", at), &entry.scopes);
        if !scopes.iter().any(reads) || !scopes.iter().any(names_tenant) {
            let text = "reads no claim: that takes claims:read, and tenant:<id> or tenant:*";
            findings.warn(&child(&key, "scopes"), text);
        } else if let Some(scope) = scopes.iter().find(|it| !reads(it) && !names_tenant(it)) {
            findings.warn(&child(&key, "scopes"), format!("{scope:?} grants nothing"));
        }
        let mut earlier = tokens.iter().take(at);
        if let Some(first) = earlier.find(|it| it.digest() == entry.digest()) {
            let text =
                format!("has the token of {:?}, so only that entry's scopes apply", first.id);
            findings.warn(&key, text);
        }
    }
}
