//! The providers of bearer tokens: `auth.type: oauth2` and `google_id_token`.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ankusa_actors::model::sink_spec::broker::Credential;
use ankusa_actors::model::sink_spec::{GoogleAuth, Oauth2Auth, Oauth2ClientAuth, SinkSpecError};
use ankusa_actors::model::token_response::IssuedToken;
use ankusa_actors::ports::lock;
use ankusa_actors::ports::{BlobError, Clock};
use ankusa_blob::cached::Fetched;
use ankusa_blob::cloud::{Environment, MetadataIdentity, Provider, Refreshing, ServiceAccountKey};
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use tokio::time::Instant;
use url::Url;
use url::form_urlencoded::byte_serialize;

use super::AuthSetup;
use super::endpoint::{TokenEndpoint, TokenError, TokenRequest, form};

/// A token is refreshed this long before it expires. Some servers issue tokens for only a minute.
const REFRESH_MARGIN: Duration = Duration::from_secs(30);

/// The bounds of the pause after a failed token request, in milliseconds. Within them, it is the issuer's `Retry-After`.
const MIN_PAUSE_MS: u64 = 1_000;
const MAX_PAUSE_MS: u64 = 300_000;

const JWT_BEARER: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";

#[derive(Clone)]
pub(super) struct BearerToken {
    /// The value of `authorization`.
    pub(super) header: HeaderValue,
    pub(super) issued_at_ms: u64,
}

/// The tokens of one client.
pub(super) struct Bearer {
    pub(super) tokens: Refreshing<BearerToken>,
    failure: LastFailure,
}

/// The failure of the last token request, if it failed.
#[derive(Clone, Default)]
struct LastFailure(Arc<Mutex<Option<TokenFailure>>>);

struct TokenFailure {
    error: BlobError,
    at_ms: u64,
    pause_ms: u64,
}

/// An issuer that gets no request during the pause after a failure. Callers get that failure instead.
struct PacedIssuer {
    issuer: TokenIssuer,
    failure: LastFailure,
}

enum TokenIssuer {
    ClientCredentials(Arc<TokenEndpoint>, TokenRequest),
    GoogleKey { endpoint: Arc<TokenEndpoint>, key: ServiceAccountKey, audience: String },
    GoogleMetadata(MetadataIdentity),
}

impl Bearer {
    fn new(issuer: TokenIssuer, clock: &Arc<dyn Clock>) -> Self {
        let failure = LastFailure::default();
        let paced = PacedIssuer { issuer, failure: failure.clone() };
        Self { tokens: Refreshing::new(paced, REFRESH_MARGIN, clock), failure }
    }

    /// Whether the last token request failed, even if the current token is still valid.
    pub(super) fn is_failing(&self) -> bool {
        self.failure.lock().is_some()
    }
}

impl LastFailure {
    fn lock(&self) -> MutexGuard<'_, Option<TokenFailure>> {
        lock(&self.0)
    }

    /// Returns the error until its pause has ended.
    fn pausing(&self, now_ms: u64) -> Option<BlobError> {
        let last = self.lock();
        let failure = last.as_ref()?;
        if now_ms.abs_diff(failure.at_ms) >= failure.pause_ms {
            return None;
        }
        Some(failure.error.clone())
    }
}

pub(super) fn oauth2(spec: &Oauth2Auth, setup: &AuthSetup) -> Result<Bearer, SinkSpecError> {
    let id = spec.client_id.as_str();
    let secret = spec.client_secret.expose();
    not_empty("client_id", id)?;
    not_empty("client_secret", secret)?;

    let scope = spec.scopes.join(" ");
    let mut fields = vec![("grant_type", "client_credentials")];
    if !scope.is_empty() {
        fields.push(("scope", scope.as_str()));
    }
    for (key, value) in [("audience", &spec.audience), ("resource", &spec.resource)] {
        if let Some(value) = value {
            not_empty(key, value)?;
            fields.push((key, value.as_str()));
        }
    }

    // RFC 6749, 2.3.1: both are form-encoded before they are joined.
    let encoded = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
    let basic = STANDARD.encode(format!("{}:{}", encoded(id), encoded(secret)));
    let authorization = if spec.client_auth == Oauth2ClientAuth::Post {
        fields.extend([("client_id", id), ("client_secret", secret)]);
        None
    } else {
        sensitive(&format!("Basic {basic}"))
    };

    let secrets = vec![basic, encoded(secret), secret.to_owned()];
    let request = TokenRequest { form: form(&fields), authorization, secrets };
    let issuer = TokenIssuer::ClientCredentials(endpoint(setup, "token_url")?, request);
    Ok(Bearer::new(issuer, &setup.clock))
}

pub(super) fn google(spec: &GoogleAuth, setup: &AuthSetup) -> Result<Bearer, SinkSpecError> {
    let audience = spec.audience.clone().unwrap_or_else(|| default_audience(&setup.url));
    not_empty("audience", &audience)?;
    let issuer = match google_key(spec, &setup.environment)? {
        Some(key) => TokenIssuer::GoogleKey {
            endpoint: endpoint(setup, "service_account_key")?,
            key,
            audience,
        },
        None => MetadataIdentity::new(&audience, &setup.environment)
            .map(TokenIssuer::GoogleMetadata)
            .map_err(|why| {
                SinkSpecError::new("type", format!("cannot use the metadata server: {why}"))
            })?,
    };
    Ok(Bearer::new(issuer, &setup.clock))
}

/// Returns the URL of the service. The Cloud Functions of a project share a host, and differ in the first path segment.
fn default_audience(url: &Url) -> String {
    let origin = url.origin().ascii_serialization();
    let is_function = url.domain().is_some_and(|host| host.ends_with(".cloudfunctions.net"));
    match url.path_segments().and_then(|mut segments| segments.next()) {
        Some(name) if is_function && !name.is_empty() => format!("{origin}/{name}"),
        Some(_) | None => origin,
    }
}

/// Returns the configured key, or else the one that the environment names.
pub(super) fn google_key(
    spec: &GoogleAuth,
    environment: &Environment,
) -> Result<Option<ServiceAccountKey>, SinkSpecError> {
    ServiceAccountKey::find(spec.service_account_key.as_ref().map(Credential::expose), environment)
        .map_err(|why| SinkSpecError::new("service_account_key", why))
}

fn endpoint(setup: &AuthSetup, key: &str) -> Result<Arc<TokenEndpoint>, SinkSpecError> {
    setup.endpoint.clone().ok_or_else(|| SinkSpecError::new(key, "names no token endpoint"))
}

fn not_empty(key: &str, value: &str) -> Result<(), SinkSpecError> {
    if value.is_empty() { Err(SinkSpecError::new(key, "must not be empty")) } else { Ok(()) }
}

fn sensitive(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_bytes(text.as_bytes()).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[async_trait]
impl Provider<BearerToken> for PacedIssuer {
    async fn fetch(
        &self,
        clock: &dyn Clock,
        deadline: Instant,
    ) -> Result<Fetched<BearerToken>, BlobError> {
        let now_ms = clock.now_ms();
        if let Some(error) = self.failure.pausing(now_ms) {
            return Err(error);
        }

        // A success clears the last failure.
        let result = self.issuer.issue(now_ms, deadline).await;
        *self.failure.lock() = result.as_ref().err().map(|failed| TokenFailure {
            error: failed.error.clone(),
            at_ms: clock.now_ms(),
            pause_ms: failed.wait_ms.clamp(MIN_PAUSE_MS, MAX_PAUSE_MS),
        });
        result.map_err(|failed| failed.error)
    }

    fn subject(&self) -> &'static str {
        "an HTTP sink's credentials"
    }
}

impl TokenIssuer {
    async fn issue(
        &self,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Fetched<BearerToken>, TokenError> {
        let invalid = || BlobError::Transport("the response has no valid token".to_owned());
        let issued = match self {
            Self::ClientCredentials(endpoint, request) => {
                let parse = move |body: &[u8]| IssuedToken::of_access_response(body, now_ms);
                endpoint.fetch(request, deadline, parse).await?
            }
            Self::GoogleKey { endpoint, key, audience } => {
                let assertion = key.id_token_assertion(audience, now_ms).await?;
                let form = form(&[("grant_type", JWT_BEARER), ("assertion", assertion.as_str())]);
                let request = TokenRequest { form, authorization: None, secrets: vec![assertion] };
                endpoint.fetch(&request, deadline, IssuedToken::of_id_response).await?
            }
            Self::GoogleMetadata(server) => {
                IssuedToken::of_jwt(&server.id_token(deadline).await?).ok_or_else(invalid)?
            }
        };

        let header = sensitive(&format!("Bearer {}", issued.text)).ok_or_else(invalid)?;
        let value = BearerToken { header, issued_at_ms: now_ms };
        Ok(Fetched { value, expires_at_ms: Some(issued.expires_at_ms) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_audience_is_the_origin_or_the_url_of_a_function() {
        for (url, audience) in [
            ("https://a.run.app/hooks", "https://a.run.app"),
            (
                "https://r-p.cloudfunctions.net/name/hooks?a=b",
                "https://r-p.cloudfunctions.net/name",
            ),
            ("https://r-p.cloudfunctions.net", "https://r-p.cloudfunctions.net"),
        ] {
            assert_eq!(default_audience(&Url::parse(url).unwrap()), audience);
        }
    }
}
