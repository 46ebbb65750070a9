//! Validates the keys of a `verify` block that concern tokens and fetched keys.

use url::{Position, Url};

use super::super::Verifier;
use super::super::build::invalid_key;
use super::super::key_scope::KeyScope;
use super::super::spec::{TextsSpec, VerifySpec, VerifySpecError, VerifyType};
use super::sns::SnsTopic;
use super::{KeyUrl, RemoteScheme, RemoteVerifier, StaticJwt, is_label, jwt};

/// The maximum length of a list, and the maximum number of claims.
const MAX_VALUES: usize = 64;

/// The issuers whose customers choose the audience of their tokens, and the claims that identify a customer.
const SHARED_ISSUERS: [(&str, &[&str]); 3] = [
    ("accounts.google.com", &["email", "sub"]),
    ("gitlab.com", &["sub", "project_path", "project_id", "namespace_path", "namespace_id"]),
    (
        "token.actions.githubusercontent.com",
        &["sub", "repository", "repository_id", "repository_owner", "repository_owner_id"],
    ),
];

const JWT: KeyScope = KeyScope { types: &[VerifyType::Jwt], text: "type jwt" };
const SNS: KeyScope = KeyScope { types: &[VerifyType::AwsSns], text: "type aws_sns" };
const PAYPAL: KeyScope = KeyScope { types: &[VerifyType::Paypal], text: "type paypal" };
const SNS_AND_PAYPAL: KeyScope =
    KeyScope { types: &[VerifyType::AwsSns, VerifyType::Paypal], text: "types aws_sns and paypal" };
const BEARER: KeyScope = KeyScope { types: &[VerifyType::Bearer], text: "type bearer" };

impl VerifySpec {
    /// Builds the check with fetched keys. Returns `None` if the block fetches none.
    ///
    /// # Errors
    /// The first key that is missing, unusable or without effect.
    pub(crate) fn remote_verifier(&self) -> Result<Option<RemoteVerifier>, VerifySpecError> {
        let kind = self.kind;
        self.reject_remote_keys_of_other_types(kind)?;

        let scheme = if kind == VerifyType::Jwt && !self.has_static_keys()? {
            RemoteScheme::Jwt(self.fetched_jwt()?)
        } else if kind == VerifyType::AwsSns {
            RemoteScheme::Sns(self.topics()?)
        } else if kind == VerifyType::Paypal {
            RemoteScheme::Paypal { webhook_id: self.paypal_id()? }
        } else {
            return Ok(None);
        };

        let endpoint = self.endpoint.as_deref().map(origin).transpose()?;
        Ok(Some(RemoteVerifier { scheme, tolerance_seconds: self.tolerance(), endpoint }))
    }

    /// Lets the verifier of a `jwt` block with a secret or a public key accept its tokens, and that of a `bearer` block apply
    /// `token_query`.
    pub(in crate::model) fn with_token_keys(
        &self,
        mut verifier: Verifier,
    ) -> Result<Verifier, VerifySpecError> {
        let Verifier::Bearer(bearer) = &mut verifier else { return Ok(verifier) };

        if bearer.is_jwt() && self.has_static_keys()? {
            bearer.tokens.accept(StaticJwt::new(self, self.jwt_rules()?)?);
        }

        if let Some(name) = &self.token_query {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
            if name.is_empty() || !name.bytes().all(is_plain) {
                let sentence = "must be a parameter's name, of letters, digits and -._~";
                return invalid_key("token_query", sentence);
            }
            if bearer.header.is_some() {
                return invalid_key("token_query", "cannot be combined with token_header");
            }
            bearer.tokens.parameter = Some(name.clone());
        }
        Ok(verifier)
    }

    /// Returns the configured URL that the node contacts, with its key.
    pub fn fetched_url(&self) -> Option<(&'static str, Url)> {
        for (key, text) in [("jwks_url", &self.jwks_url), ("endpoint", &self.endpoint)] {
            if let Some(text) = text
                && let Ok(url) = http_url(key, text)
            {
                return Some((key, url));
            }
        }
        None
    }

    fn reject_remote_keys_of_other_types(&self, kind: VerifyType) -> Result<(), VerifySpecError> {
        JWT.check(kind, "jwks_url", self.jwks_url.is_some())?;
        JWT.check(kind, "issuer", self.issuer.is_some())?;
        JWT.check(kind, "audience", self.audience.is_some())?;
        JWT.check(kind, "claims", self.claims().next().is_some())?;
        JWT.check(kind, "body_hash_claim", self.body_hash_claim.is_some())?;
        SNS.check(kind, "topic_arns", self.topic_arns.is_some())?;
        PAYPAL.check(kind, "webhook_id", self.webhook_id.is_some())?;
        SNS_AND_PAYPAL.check(kind, "endpoint", self.endpoint.is_some())?;
        BEARER.check(kind, "token_query", self.token_query.is_some())
    }

    /// Whether a `jwt` block has a secret or a public key.
    ///
    /// # Errors
    /// It has several kinds of keys, among which a token's `alg` would choose.
    fn has_static_keys(&self) -> Result<bool, VerifySpecError> {
        match (&self.secret, &self.public_key, &self.jwks_url) {
            (None, None, _) => Ok(false),
            (Some(_), None, None) | (None, Some(_), None) => Ok(true),
            (Some(_), _, _) => {
                invalid_key("secret", "cannot be combined with public_key or jwks_url")
            }
            (None, Some(_), Some(_)) => {
                invalid_key("public_key", "cannot be combined with jwks_url")
            }
        }
    }

    fn fetched_jwt(&self) -> Result<jwt::FetchedJwt, VerifySpecError> {
        let url = required(
            "jwks_url",
            self.jwks_url.as_deref(),
            "jwt, unless secret or public_key is set",
        )?;
        let url = http_url("jwks_url", url)?;
        let url = KeyUrl {
            origin: url[..Position::AfterPort].to_owned(),
            target: url[Position::BeforePath..].to_owned(),
            is_certificate: false,
        };
        Ok(jwt::FetchedJwt { url, bearer: self.bearer()?, rules: self.jwt_rules()? })
    }

    pub(in crate::model) fn claims(&self) -> impl Iterator<Item = (&String, &TextsSpec)> {
        self.claims.iter().flatten()
    }

    fn requires(&self, claim: &str) -> bool {
        self.claims().any(|(name, _)| name == claim)
    }

    fn check_shared_issuers(&self) -> Result<(), VerifySpecError> {
        let issuers = self.issuer.iter().flat_map(TextsSpec::as_slice);
        for issuer in issuers.map(|issuer| issuer.trim_prefix("https://").trim_suffix('/')) {
            if let Some((_, senders)) = SHARED_ISSUERS.iter().find(|(shared, _)| *shared == issuer)
                && !senders.iter().any(|claim| self.requires(claim))
            {
                let sentence = format!(
                    "must name the sender with one of {}, because {issuer} gives any of its customers a token for this audience",
                    senders.join(", ")
                );
                return invalid_key("claims", sentence);
            }
        }
        Ok(())
    }

    fn jwt_rules(&self) -> Result<jwt::ClaimRules, VerifySpecError> {
        // A key set also signs tokens for other purposes. Only their claims distinguish them from those of hooks.
        let relies_on_claims = self.jwks_url.is_some() && self.body_hash_claim.is_none();

        // These two claims have their own keys.
        let mut claims = Vec::new();
        for (claim, key, spec) in
            [("iss", "issuer", &self.issuer), ("aud", "audience", &self.audience)]
        {
            if self.requires(claim) {
                let sentence = format!("must be written as verify.{key}");
                return invalid_key(format!("claims.{claim}"), sentence);
            }
            match spec {
                Some(spec) => claims.push((claim.to_owned(), values(key, spec)?)),
                None if relies_on_claims => {
                    let sentence =
                        "is required with type jwt and jwks_url, unless body_hash_claim is set";
                    return invalid_key(key, sentence);
                }
                None => {}
            }
        }

        if self.claims().count() > MAX_VALUES {
            return invalid_key("claims", format!("must have at most {MAX_VALUES} claims"));
        }
        for (claim, spec) in self.claims() {
            claims.push((claim.clone(), values(&format!("claims.{claim}"), spec)?));
        }

        if relies_on_claims {
            self.check_shared_issuers()?;
        }
        if self.body_hash_claim.as_deref() == Some("") {
            return invalid_key("body_hash_claim", "must not be empty");
        }
        let body_hash_claim = self.body_hash_claim.clone();
        Ok(jwt::ClaimRules { claims, body_hash_claim, needs_expiry: relies_on_claims })
    }

    fn topics(&self) -> Result<Vec<SnsTopic>, VerifySpecError> {
        const ARN: &str =
            "must be the ARN of one topic, as in arn:aws:sns:us-east-1:123456789012:orders";
        let spec = required("topic_arns", self.topic_arns.as_ref(), "aws_sns")?;

        let mut topics = Vec::new();
        for (index, arn) in values("topic_arns", spec)?.iter().enumerate() {
            let Some(topic) = SnsTopic::parse(arn) else {
                return invalid_key(spec.key("topic_arns", index), ARN);
            };
            topics.push(topic);
        }
        Ok(topics)
    }

    fn paypal_id(&self) -> Result<String, VerifySpecError> {
        let id = required("webhook_id", self.webhook_id.as_deref(), "paypal")?;
        if !is_label(&id.replace('_', "-")) {
            return invalid_key(
                "webhook_id",
                "must be the id of the webhook, as in 9XL90610J3647323C",
            );
        }
        Ok(id.to_owned())
    }
}

fn required<T>(key: &str, value: Option<T>, kind: &str) -> Result<T, VerifySpecError> {
    match value {
        Some(value) => Ok(value),
        None => invalid_key(key, format!("is required with type {kind}")),
    }
}

/// Returns the values of a list, which must be neither empty nor too long, and must have no empty value.
fn values(key: &str, spec: &TextsSpec) -> Result<Vec<String>, VerifySpecError> {
    let values = spec.as_slice();
    if !(1..=MAX_VALUES).contains(&values.len()) {
        return invalid_key(key, format!("must be 1 to {MAX_VALUES} values, got {}", values.len()));
    }
    match values.iter().position(String::is_empty) {
        Some(index) => invalid_key(spec.key(key, index), "must not be empty"),
        None => Ok(values.to_vec()),
    }
}

fn http_url(key: &str, text: &str) -> Result<Url, VerifySpecError> {
    match Url::parse(text).ok().filter(|url| matches!(url.scheme(), "https" | "http")) {
        None => invalid_key(key, "must be a URL that starts with https:// or http://"),
        Some(url) if url.authority().contains('@') || url.fragment().is_some() => {
            invalid_key(key, "must have neither credentials nor a fragment")
        }
        Some(url) => Ok(url),
    }
}

/// Parses `endpoint`, and returns its scheme, host and port.
fn origin(text: &str) -> Result<String, VerifySpecError> {
    let url = http_url("endpoint", text)?;
    if &url[Position::BeforePath..] != "/" {
        return invalid_key("endpoint", "must have neither a path nor a query");
    }
    Ok(url[..Position::AfterPort].to_owned())
}
