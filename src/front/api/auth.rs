//! Access control of the admin and routes ports and the claim gateway: bearer tokens, their scopes, and the allowed hosts.

use ankusa_actors::api::ApiError;
use ankusa_actors::model::digest::sha256;
use hyper::header::{AUTHORIZATION, HOST};
use hyper::{HeaderMap, Uri};
use tokio::sync::watch;

use super::caller::Principal;
use super::hosts::AllowedHosts;
use crate::config::{
    AdminConfig, ClaimAuthConfig, ClaimAuthMode, ClaimTokenConfig, Secret, TokenConfig,
};

/// Checks requests against tokens and scopes. Without tokens it grants every scope, and the [gate](super::gate)
/// checks the client's user. Clones share their rules, which a reload replaces.
#[derive(Clone, Debug, Default)]
pub struct Authorizer {
    rules: watch::Sender<AccessRules>,
}

#[derive(Debug, Default)]
struct AccessRules {
    tokens: Vec<Token>,
    /// `None` if every `Host` and `Origin` is accepted.
    hosts: Option<AllowedHosts>,
    /// Only the claim gateway sets and checks this.
    requires_certificate: bool,
}

#[derive(Clone, Debug)]
struct Token {
    name: String,
    /// Tokens are compared by digest, so timing does not reveal where two tokens differ.
    digest: [u8; 32],
    scopes: Vec<String>,
}

const UNAUTHORIZED: ApiError = ApiError::Unauthorized { message: None };

impl Authorizer {
    /// Checks only tokens.
    pub fn new(tokens: &[TokenConfig]) -> Self {
        Self { rules: watch::Sender::new(AccessRules::new(tokens, None)) }
    }

    /// Replaces the tokens and the allowed hosts together.
    pub(crate) fn configure(&self, admin: &AdminConfig) {
        self.rules.send_replace(AccessRules::new(&admin.tokens, Some(AllowedHosts::of(admin))));
    }

    /// Checks that a request with these headers is granted `scope`, e.g. `dlq:read`.
    ///
    /// # Errors
    /// The token is missing or unknown, or lacks the scope.
    pub(crate) fn check(&self, headers: &HeaderMap, scope: &'static str) -> Result<(), ApiError> {
        self.rules.borrow().check_token(headers, scope).map(drop)
    }

    /// Like [`Self::check`], after checking `Host` and `Origin`. Scrapers may use any name for the node. Returns the
    /// token's name, if tokens are configured.
    pub(super) fn admit(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        scope: &'static str,
    ) -> Result<Option<Principal>, ApiError> {
        let rules = self.rules.borrow();
        if uri.path() != "/metrics"
            && let Some(hosts) = &rules.hosts
            && let Some(header) = hosts.foreign_header(uri, headers)
        {
            let message = format!(
                "the {header} header names another site; if that is intended, add its host to admin.allowed_hosts"
            );
            return Err(if header == HOST {
                ApiError::ForbiddenHost { message }
            } else {
                ApiError::ForbiddenOrigin { message }
            });
        }

        rules.check_token(headers, scope)
    }

    /// Completes once a request that was admitted with this `token` would no longer be.
    pub(super) async fn until_revoked(
        self,
        headers: HeaderMap,
        scope: &'static str,
        token: Option<Principal>,
    ) {
        let is_revoked =
            |rules: &AccessRules| rules.check_token(&headers, scope).as_ref() != Ok(&token);
        let _ = self.rules.subscribe().wait_for(is_revoked).await;
    }

    /// Replaces the rules with those of `claim_check.auth`, whose tokens are limited to tenants.
    pub(crate) fn configure_claims(&self, auth: &ClaimAuthConfig) {
        let scoped = |entry: &ClaimTokenConfig| Token {
            name: entry.id.clone(),
            // Validation rejects an entry without a digest. No token has the default digest.
            digest: entry.digest().unwrap_or_default(),
            scopes: entry.scopes.clone(),
        };
        let for_all = |token: &Secret| Token {
            name: "token".to_owned(),
            digest: sha256(token.reveal()),
            scopes: vec!["*".to_owned()],
        };

        self.rules.send_replace(AccessRules {
            tokens: auth.tokens.iter().map(scoped).chain(auth.token.iter().map(for_all)).collect(),
            hosts: None,
            requires_certificate: auth.mode == ClaimAuthMode::Mtls,
        });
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
    ) -> Result<Option<String>, ApiError> {
        let rules = self.rules.borrow();
        if rules.requires_certificate && !has_certificate {
            return Err(UNAUTHORIZED);
        }
        let Some(token) = rules.authenticate(headers)? else { return Ok(None) };

        let of_tenant = tenant.map(|tenant| format!("tenant:{tenant}"));
        let mut wanted = ["claims:read".to_owned()].into_iter().chain(of_tenant);
        Ok(wanted.find(|wanted| !token.has_scope(wanted)))
    }
}

impl AccessRules {
    fn new(tokens: &[TokenConfig], hosts: Option<AllowedHosts>) -> Self {
        let token = |config: &TokenConfig| Token {
            name: config.name.clone(),
            digest: sha256(config.token.reveal().as_bytes()),
            scopes: config.scopes.clone(),
        };
        Self { tokens: tokens.iter().map(token).collect(), hosts, requires_certificate: false }
    }

    fn check_token(
        &self,
        headers: &HeaderMap,
        scope: &'static str,
    ) -> Result<Option<Principal>, ApiError> {
        let Some(token) = self.authenticate(headers)? else { return Ok(None) };
        if !token.has_scope(scope) {
            return Err(ApiError::Forbidden { scope: scope.to_owned() });
        }
        Ok(Some(Principal(token.name.clone())))
    }

    /// Returns the request's token, or `None` if no token is configured.
    fn authenticate(&self, headers: &HeaderMap) -> Result<Option<&Token>, ApiError> {
        if self.tokens.is_empty() {
            return Ok(None);
        }

        let given = bearer_token(headers).ok_or(UNAUTHORIZED)?;
        let digest = sha256(given.as_bytes());
        let known = self.tokens.iter().find(|token| token.digest == digest);
        known.map(Some).ok_or(UNAUTHORIZED)
    }
}

impl Token {
    fn has_scope(&self, wanted: &str) -> bool {
        self.scopes.iter().any(|granted| grants(granted, wanted))
    }
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    // RFC 9110: the scheme is case-insensitive, and one or more spaces follow it.
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim_start_matches(' '))
}

/// Whether a granted scope includes the wanted one: `*`, `dlq:*` and `dlq:read` include `dlq:read`.
fn grants(granted: &str, wanted: &str) -> bool {
    if granted == "*" || granted == wanted {
        return true;
    }
    granted.ends_with(":*") && resource(granted) == resource(wanted)
}

/// Returns the `dlq` of `dlq:read`.
fn resource(scope: &str) -> Option<&str> {
    scope.split_once(':').map(|(resource, _action)| resource)
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn authorizer() -> Authorizer {
        let token = |name: &str, token: &str, scopes: &[&str]| TokenConfig {
            name: name.to_owned(),
            token: token.into(),
            scopes: scopes.iter().map(|scope| (*scope).to_owned()).collect(),
        };
        Authorizer::new(&[
            token("reader", "reader-token-0123", &["dlq:read", "metrics:*"]),
            token("root", "root-token-012345", &["*"]),
        ])
    }

    fn check(authorization: Option<&str>, scope: &'static str) -> Result<(), ApiError> {
        let mut headers = HeaderMap::new();
        if let Some(value) = authorization {
            headers.insert(AUTHORIZATION, HeaderValue::from_str(value).unwrap());
        }
        authorizer().check(&headers, scope)
    }

    #[test]
    fn a_token_may_do_what_its_scopes_cover() {
        assert_eq!(check(Some("Bearer reader-token-0123"), "dlq:read"), Ok(()));
        assert_eq!(check(Some("Bearer reader-token-0123"), "metrics:read"), Ok(()));
        assert_eq!(check(Some("Bearer root-token-012345"), "node:write"), Ok(()));
        let forbidden = Err(ApiError::Forbidden { scope: "node:write".to_owned() });
        assert_eq!(check(Some("Bearer reader-token-0123"), "node:write"), forbidden);
    }

    #[test]
    fn no_token_or_a_wrong_one_is_nobody() {
        for wrong in
            [None, Some("Bearer "), Some("Bearer reader-token-012"), Some("reader-token-0123")]
        {
            assert_eq!(check(wrong, "dlq:read"), Err(UNAUTHORIZED), "{wrong:?}");
        }
    }

    #[test]
    fn without_tokens_everyone_may() {
        assert_eq!(Authorizer::default().check(&HeaderMap::new(), "node:write"), Ok(()));
    }
}
