//! The managed identity of the VM or app that runs the node. The platform issues and renews its tokens.

use std::time::Duration;

use ankusa_core::ports::{BlobError, Clock};
use async_trait::async_trait;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use reqwest::Request;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;
use url::Url;

use crate::answer::Answer;
use crate::cached::Fetched;
use crate::refreshing::Provider;
use crate::side::{SideChannel, oauth_message};

/// The instance metadata server of every VM.
const METADATA_HOST: &str = "http://169.254.169.254";

/// The resource that tokens are requested for.
const RESOURCE: &str = "https://storage.azure.com/";

/// A token is refreshed this long before it expires.
pub(super) const REFRESH_MARGIN: Duration = Duration::from_secs(300);

/// The environment variables that configure identities.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Environment {
    /// `IDENTITY_ENDPOINT`: the token endpoint of App Service and Container Apps. Used only with `IDENTITY_HEADER`.
    pub identity_endpoint: Option<String>,
    /// `IDENTITY_HEADER`: the secret that this endpoint requires.
    pub identity_header: Option<String>,
    /// `AZURE_POD_IDENTITY_AUTHORITY_HOST`: overrides the address of the metadata server.
    pub metadata_host: Option<String>,
    /// `AZURE_FEDERATED_TOKEN_FILE`. AKS sets this and the next three for a workload identity.
    pub federated_token_file: Option<String>,
    /// `AZURE_CLIENT_ID`.
    pub client_id: Option<String>,
    /// `AZURE_TENANT_ID`.
    pub tenant_id: Option<String>,
    /// `AZURE_AUTHORITY_HOST`.
    pub authority_host: Option<String>,
}

impl Environment {
    /// Reads the variables of this process.
    pub(crate) fn of_process() -> Self {
        Self::of(|name| std::env::var(name).ok())
    }

    /// Reads the variables through `variable`. An empty variable counts as unset.
    pub fn of(variable: impl Fn(&str) -> Option<String>) -> Self {
        let variable = |name| variable(name).filter(|value| !value.is_empty());
        Self {
            identity_endpoint: variable("IDENTITY_ENDPOINT"),
            identity_header: variable("IDENTITY_HEADER"),
            metadata_host: variable("AZURE_POD_IDENTITY_AUTHORITY_HOST"),
            federated_token_file: variable("AZURE_FEDERATED_TOKEN_FILE"),
            client_id: variable("AZURE_CLIENT_ID"),
            tenant_id: variable("AZURE_TENANT_ID"),
            authority_host: variable("AZURE_AUTHORITY_HOST"),
        }
    }
}

/// The provider of tokens for a managed identity.
pub(super) struct ManagedIdentity {
    side: SideChannel,
    token_request: TokenRequest,
}

/// A token request: its URL, and the one header that the endpoint requires.
#[derive(Clone)]
struct TokenRequest {
    url: Url,
    header_name: HeaderName,
    header_value: HeaderValue,
}

impl ManagedIdentity {
    /// Uses the identity `client_id`, or the only identity if it is `None`.
    ///
    /// # Errors
    /// A variable is invalid, or the HTTP client cannot be built.
    pub(super) fn new(client_id: Option<&str>, environment: &Environment) -> Result<Self, String> {
        let token_request = TokenRequest::new(client_id, environment)?;
        Ok(Self { side: SideChannel::new()?, token_request })
    }
}

#[async_trait]
impl Provider<HeaderValue> for ManagedIdentity {
    async fn fetch(
        &self,
        clock: &dyn Clock,
        deadline: Instant,
    ) -> Result<Fetched<HeaderValue>, BlobError> {
        let answer = self.side.ask(self.token_request.request(), deadline).await?;
        if answer.status == StatusCode::OK {
            parse_token(&answer.body, clock.now_ms())
        } else {
            Err(refused(&answer))
        }
    }
}

impl TokenRequest {
    fn new(client_id: Option<&str>, environment: &Environment) -> Result<Self, String> {
        let mut request = match (&environment.identity_endpoint, &environment.identity_header) {
            (Some(endpoint), Some(secret)) => Self::for_app(endpoint, secret)?,
            _not_an_app => {
                Self::for_vm(environment.metadata_host.as_deref().unwrap_or(METADATA_HOST))?
            }
        };

        request.url.query_pairs_mut().append_pair("resource", RESOURCE);
        if let Some(client_id) = client_id {
            request.url.query_pairs_mut().append_pair("client_id", client_id);
        }
        Ok(request)
    }

    /// Addresses the token endpoint of App Service and Container Apps.
    fn for_app(endpoint: &str, secret: &str) -> Result<Self, String> {
        let mut url = web_url(endpoint).ok_or("IDENTITY_ENDPOINT is not an http URL")?;
        url.query_pairs_mut().append_pair("api-version", "2019-08-01");

        let mut header_value = HeaderValue::from_str(secret)
            .map_err(|_| "IDENTITY_HEADER is not a valid header value")?;
        header_value.set_sensitive(true);
        Ok(Self { url, header_name: HeaderName::from_static("x-identity-header"), header_value })
    }

    /// Addresses the instance metadata server of a VM.
    fn for_vm(host: &str) -> Result<Self, String> {
        let mut url =
            web_url(host).ok_or("AZURE_POD_IDENTITY_AUTHORITY_HOST is not an http URL")?;
        url.set_path("/metadata/identity/oauth2/token");
        url.query_pairs_mut().append_pair("api-version", "2018-02-01");
        Ok(Self {
            url,
            header_name: HeaderName::from_static("metadata"),
            header_value: HeaderValue::from_static("true"),
        })
    }

    fn request(&self) -> Request {
        let mut request = Request::new(Method::GET, self.url.clone());
        request.headers_mut().insert(self.header_name.clone(), self.header_value.clone());
        request
    }
}

/// Parses an `http` or `https` URL that has a host.
pub(super) fn web_url(text: &str) -> Option<Url> {
    let url = Url::parse(text).ok()?;
    if matches!(url.scheme(), "http" | "https") && url.has_host() { Some(url) } else { None }
}

/// A token response. The times are numbers or strings of digits.
#[derive(Deserialize)]
struct TokenResponse {
    access_token: String,
    /// Seconds from now.
    #[serde(default)]
    expires_in: Value,
    /// Seconds since the Unix epoch.
    #[serde(default)]
    expires_on: Value,
}

/// Parses a token response received at `now_ms` into an `Authorization` value.
///
/// # Errors
/// `transport`: the response has no valid token or no expiry. The error quotes nothing from the response.
pub fn parse_token(body: &[u8], now_ms: u64) -> Result<Fetched<HeaderValue>, BlobError> {
    let unusable = |why: &str| BlobError::Transport(format!("invalid identity token: {why}"));
    let answer: TokenResponse =
        serde_json::from_slice(body).map_err(|_| unusable("the response contains no token"))?;

    // Prefer the relative expiry, which does not depend on a correct clock.
    let expires_at_s = match seconds(&answer.expires_in) {
        Some(lifetime_s) => (now_ms / 1_000).saturating_add(lifetime_s),
        None => seconds(&answer.expires_on)
            .ok_or_else(|| unusable("the response has no expiry time"))?,
    };

    let mut value = HeaderValue::try_from(format!("Bearer {}", answer.access_token))
        .map_err(|_| unusable("not a valid header value"))?;
    value.set_sensitive(true);
    Ok(Fetched { value, expires_at_ms: Some(expires_at_s.saturating_mul(1_000)) })
}

fn seconds(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// Converts a failed token response to an error. The metadata server restarts occasionally, and returns 404 or 410
/// meanwhile.
pub fn refused(answer: &Answer) -> BlobError {
    let message = format!("identity token request failed: {}", oauth_message(answer));
    match answer.status.as_u16() {
        404 | 408 | 410 | 429 | 500..=599 => BlobError::Transport(message),
        _final => BlobError::Forbidden(message),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use bytes::Bytes;
    use http::HeaderMap;

    use super::*;

    fn asked(client_id: Option<&str>, variables: &[(&str, &str)]) -> Result<String, String> {
        let environment = Environment::of(|name| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        });
        let TokenRequest { url, header_name: name, header_value: value } =
            TokenRequest::new(client_id, &environment)?;
        Ok(format!("{url} {name}: {}", value.to_str().unwrap()))
    }

    #[test]
    fn a_token_is_asked_for_where_the_environment_says() {
        let rest = "resource=https%3A%2F%2Fstorage.azure.com%2F";
        let machine =
            "http://169.254.169.254/metadata/identity/oauth2/token?api-version=2018-02-01";
        assert_eq!(asked(None, &[]), Ok(format!("{machine}&{rest} metadata: true")));
        let own = Ok(format!("{machine}&{rest}&client_id=a%26b metadata: true"));
        assert_eq!(asked(Some("a&b"), &[("IDENTITY_HEADER", "unused")]), own);
        let elsewhere = [("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://127.0.0.1:7/")];
        let there = "http://127.0.0.1:7/metadata/identity/oauth2/token?api-version=2018-02-01";
        assert_eq!(asked(None, &elsewhere), Ok(format!("{there}&{rest} metadata: true")));
        let app = [
            ("IDENTITY_ENDPOINT", "http://localhost:42356/msi/token"),
            ("IDENTITY_HEADER", "853b"),
        ];
        let there = "http://localhost:42356/msi/token?api-version=2019-08-01";
        let expected = format!("{there}&{rest}&client_id=c x-identity-header: 853b");
        assert_eq!(asked(Some("c"), &app), Ok(expected));
        assert_eq!(
            asked(None, &[("IDENTITY_ENDPOINT", "unix:/x"), ("IDENTITY_HEADER", "853b")]),
            Err("IDENTITY_ENDPOINT is not an http URL".to_owned())
        );
    }

    #[test]
    fn a_token_ends_when_its_answer_says_in_whichever_form() {
        let read = |body: &str| parse_token(body.as_bytes(), 1_000_000);
        let ends = |end_s: u64| {
            let value = HeaderValue::from_static("Bearer abc");
            Ok(Fetched { value, expires_at_ms: Some(end_s * 1_000) })
        };
        let machine = r#"{"access_token":"abc","expires_in":"3599","expires_on":"1506484173","token_type":"Bearer"}"#;
        assert_eq!(read(machine), ends(4_599));
        assert_eq!(read(r#"{"access_token":"abc","expires_in":3599}"#), ends(4_599));
        assert_eq!(
            read(r#"{"access_token":"abc","expires_on":"1506484173"}"#),
            ends(1_506_484_173)
        );
        assert_eq!(read(r#"{"access_token":"abc","expires_on":1506484173}"#), ends(1_506_484_173));
        for wrong in [
            r#"{"access_token":"secret"}"#,
            r#"{"access_token":"secret","expires_in":-1}"#,
            r#"{"access_token":"secret\n","expires_in":1}"#,
            r#"{"access_token":"secret","expires_in":1"#,
            r#"{"expires_in":1}"#,
            "[]",
        ] {
            let error = read(wrong).unwrap_err();
            assert_eq!(error.as_str(), "transport", "{wrong}");
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }

    #[test]
    fn no_token_is_asked_for_again_unless_there_is_no_such_identity() {
        let refuse = |status: u16, body: &'static str| {
            let status = StatusCode::from_u16(status).unwrap();
            refused(&Answer { status, headers: HeaderMap::new(), body: Bytes::from(body) })
        };
        let unknown = r#"{"error":"invalid_request","error_description":"Identity not found"}"#;
        let message = "identity token request failed: 400 invalid_request: Identity not found";
        assert_eq!(refuse(400, unknown), BlobError::Forbidden(message.to_owned()));
        assert_eq!(refuse(403, "").as_str(), "forbidden");
        for passing in [404, 410, 429, 500, 503] {
            assert_eq!(refuse(passing, "").as_str(), "transport", "{passing}");
        }
    }
}
