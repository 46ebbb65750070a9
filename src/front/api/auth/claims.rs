//! Access control of the claim gateway, whose tokens are limited to tenants.

use std::sync::Arc;

use hyper::HeaderMap;
use sha2::{Digest, Sha256};

use super::{Authorizer, Refused, Rules, Token, covers};
use crate::config::{ClaimAuthConfig, ClaimAuthMode, ClaimTokenConfig, Secret};

impl Authorizer {
    /// Replaces the rules with those of `claim_check.auth`.
    pub(crate) fn configure_claims(&self, auth: &ClaimAuthConfig) {
        let scoped = |entry: &ClaimTokenConfig| Token {
            name: entry.id.clone(),
            // Validation rejects an entry without a digest. No token has the default digest.
            digest: entry.digest().unwrap_or_default(),
            scopes: entry.scopes.clone(),
        };
        let for_all = |token: &Secret| Token {
            name: "token".to_owned(),
            digest: Sha256::digest(token.reveal()).into(),
            scopes: vec!["*".to_owned()],
        };
        self.rules.store(Arc::new(Rules {
            tokens: auth.tokens.iter().map(scoped).chain(auth.token.iter().map(for_all)).collect(),
            hosts: None,
            requires_certificate: auth.mode == ClaimAuthMode::Mtls,
        }));
    }

    /// Returns the first of `claims:read` and `tenant:<tenant>` that the caller lacks.
    ///
    /// # Errors
    /// The caller has no valid credential.
    pub(crate) fn missing_claim_scope(
        &self,
        headers: &HeaderMap,
        has_certificate: bool,
        tenant: Option<&str>,
    ) -> Result<Option<String>, Refused> {
        let rules = self.rules.load();
        if rules.requires_certificate && !has_certificate {
            return Err(Refused::Unauthorized);
        }
        let Some(token) = rules.authenticate(headers)? else { return Ok(None) };
        let of_tenant = tenant.map(|tenant| format!("tenant:{tenant}"));
        let mut wanted = ["claims:read".to_owned()].into_iter().chain(of_tenant);
        Ok(wanted.find(|wanted| !token.scopes.iter().any(|granted| covers(granted, wanted))))
    }
}
