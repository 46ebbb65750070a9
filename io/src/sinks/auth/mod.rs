//! An HTTP sink's `auth`: adds a bearer token or an AWS signature to each request.
//!
//! No failure here is permanent. It concerns the sink and not the hook, so the delivery is retried, and the circuit breaker
//! holds back the others.

mod aws;
mod bearer;
mod endpoint;

use std::sync::{Arc, OnceLock};

use ankusa_actors::model::sink_spec::{HttpSinkSpec, SinkAuth, SinkSpecError, SinkTls};
use ankusa_actors::ports::{BlobError, Clock};
use ankusa_blob::cloud::{AwsSigner, Environment};
use bytes::Bytes;
use http::HeaderName;
use http::header::AUTHORIZATION;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use url::Url;

use self::bearer::Bearer;
use self::endpoint::TokenEndpoint;
use super::connection::Outgoing;
use super::outbound::Outbound;
use super::urls;
use crate::credentials::{CredentialFiles, Rebuild, Rotating, with_values};

/// The statuses with which a worker rejects credentials.
pub(super) const REJECTIONS: [u16; 2] = [401, 403];

/// The time in which a rejected token is replaced at most three times, and temporary keys once, in milliseconds. A rejection
/// can concern only one hook, and identity providers limit token requests.
const REPLACEMENT_INTERVAL_MS: u64 = 60_000;

/// The headers with which gateways and frameworks let a caller choose another method.
const METHOD_OVERRIDES: [&str; 3] =
    ["x-http-method-override", "x-http-method", "x-method-override"];

/// The credentials of one sink.
pub(super) struct Auth {
    credentials: Rotating<Credentials>,
    url: Url,
    clock: Arc<dyn Clock>,
}

/// The credentials of a destination. Its sinks share one token, because identity providers limit token requests.
#[derive(Default)]
pub struct SharedLogin(OnceLock<Arc<Auth>>);

impl SharedLogin {
    /// Returns the credentials of the destination's first sink, which may be `own`.
    pub(super) fn or(&self, own: Arc<Auth>) -> Arc<Auth> {
        Arc::clone(self.0.get_or_init(|| own))
    }
}

/// What is built from one version of the credential files.
struct Credentials {
    scheme: AuthScheme,
    /// The last times that a 401 dropped a token, or a rejection dropped temporary keys, oldest first.
    dropped_at_ms: Mutex<[Option<u64>; 3]>,
}

enum AuthScheme {
    Bearer(Bearer),
    Aws(AwsSigner),
}

/// A request with credentials.
pub(super) struct Authorized {
    pub(super) request: Outgoing,
    credentials: Arc<Credentials>,
}

/// The settings that stay the same when credentials rotate.
struct AuthSetup {
    /// The worker's URL.
    url: Url,
    environment: Environment,
    clock: Arc<dyn Clock>,
    endpoint: Option<Arc<TokenEndpoint>>,
}

impl Auth {
    /// Returns `None` for a sink without `auth`. `files` is `None` for an API-managed source. Sends no request.
    ///
    /// # Errors
    /// The first invalid key, relative to the sink.
    pub(super) fn of(
        sink: &HttpSinkSpec,
        url: &Url,
        outbound: &Outbound,
        files: Option<CredentialFiles>,
    ) -> Result<Option<Arc<Self>>, SinkSpecError> {
        let Some(spec) = sink.auth.as_deref() else { return Ok(None) };
        check_conflicts(sink, spec, url)?;
        let auth = Self::new(spec, url, outbound, files);
        let below =
            |error: SinkSpecError| SinkSpecError::new(format!("auth.{}", error.key), error.problem);
        Ok(Some(Arc::new(auth.map_err(below)?)))
    }

    /// The key of an error is relative to `auth`.
    fn new(
        spec: &SinkAuth,
        url: &Url,
        outbound: &Outbound,
        files: Option<CredentialFiles>,
    ) -> Result<Self, SinkSpecError> {
        let (environment, rebuild) = match (missing_key(spec), &files) {
            (None, _) => (Environment::of(&[]), Rebuild::OnChange),
            // The node's own identity may be in a file, such as an AWS profile.
            (Some(_), Some(_)) => (Environment::of_process(), Rebuild::OnReload),
            (Some(key), None) => {
                let problem = "is required: an API-managed source cannot use the node's own cloud credentials";
                return Err(SinkSpecError::new(key, problem));
            }
        };

        let endpoint = token_endpoint(spec, &environment, outbound)?.map(Arc::new);
        let setup = AuthSetup { url: url.clone(), environment, clock: outbound.clock(), endpoint };
        let first = setup.credentials(spec)?;

        let spec = spec.clone();
        let files = files.unwrap_or_default().below("auth");
        let credentials = Rotating::new(first, files, rebuild, move |values| {
            setup.credentials(&with_values(&spec, values)?).map_err(|error| error.to_string())
        });
        Ok(Self { credentials, url: url.clone(), clock: outbound.clock() })
    }

    /// Adds the credentials to a copy of `request`, whose body is `body`. If there are none, it tries once more if the
    /// files have changed.
    ///
    /// # Errors
    /// The reason of the failed attempt.
    pub(super) async fn authorize(
        &self,
        request: &Outgoing,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Authorized, String> {
        // A refresh in the background cannot read the files itself.
        if matches!(&self.credentials.current().scheme, AuthScheme::Bearer(bearer) if bearer.is_failing())
        {
            self.credentials.suspect();
        }

        let authorize = async {
            let first = self.credentials.get().await;
            let result = self.authorize_with(&first, request, body, deadline).await;
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            let second = self.credentials.reread().await;
            if Arc::ptr_eq(&first, &second) {
                return result;
            }
            self.authorize_with(&second, request, body, deadline).await
        };

        let cause = match timeout_at(deadline, authorize).await {
            Ok(Ok(authorized)) => return Ok(authorized),
            Ok(Err(BlobError::Transport(cause) | BlobError::Forbidden(cause))) => cause,
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => "no credentials within the sink's timeout_ms".to_owned(),
        };
        Err(format!("auth: {cause}"))
    }

    async fn authorize_with(
        &self,
        credentials: &Arc<Credentials>,
        request: &Outgoing,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Authorized, BlobError> {
        let mut request = request.clone();
        match &credentials.scheme {
            AuthScheme::Bearer(bearer) => {
                let token = bearer.tokens.get(deadline).await?;
                request.headers_mut().insert(AUTHORIZATION, token.header);
            }
            AuthScheme::Aws(signer) => {
                aws::sign(signer, &self.url, &mut request, body, deadline).await?;
            }
        }
        Ok(Authorized { request, credentials: Arc::clone(credentials) })
    }

    /// Reads the files again, and drops the credentials that got `status`, one of [`REJECTIONS`], unless it is too soon.
    pub(super) async fn review(&self, rejected: &Authorized, status: u16) {
        self.credentials.reread().await;

        let mut dropped_at_ms = rejected.credentials.dropped_at_ms.lock().await;
        let now_ms = self.clock.now_ms();
        let is_old = |at_ms: u64| now_ms.abs_diff(at_ms) >= REPLACEMENT_INTERVAL_MS;
        let [oldest, middle, newest] = *dropped_at_ms;

        match &rejected.credentials.scheme {
            AuthScheme::Bearer(bearer) => bearer.tokens.forget_if(|token| {
                // Concurrent attempts get the same rejection, and must not drop each other's replacement.
                if rejected.request.headers().get(AUTHORIZATION) != Some(&token.header) {
                    return false;
                }
                // If the oldest of the last three drops is old, the interval has had fewer than three.
                if status == 401 && oldest.is_none_or(is_old) {
                    *dropped_at_ms = [middle, newest, Some(now_ms)];
                    return true;
                }
                // A new token may have a permission that was granted since.
                is_old(token.issued_at_ms)
            }),
            AuthScheme::Aws(signer) => {
                if newest.is_none_or(is_old) || signer.is_of_file() {
                    signer.forget().await;
                    *dropped_at_ms = [middle, newest, Some(now_ms)];
                }
            }
        }
    }
}

impl Authorized {
    /// Whether both have the same token or keys, so that the worker would reject both.
    pub(super) fn has_credentials_of(&self, other: &Self) -> bool {
        if !Arc::ptr_eq(&self.credentials, &other.credentials) {
            return false;
        }
        let ours = self.request.headers();
        let theirs = other.request.headers();
        match self.credentials.scheme {
            AuthScheme::Bearer(_) => ours.get(AUTHORIZATION) == theirs.get(AUTHORIZATION),
            AuthScheme::Aws(_) => aws::keys_of(ours) == aws::keys_of(theirs),
        }
    }
}

impl AuthSetup {
    fn credentials(&self, spec: &SinkAuth) -> Result<Arc<Credentials>, SinkSpecError> {
        let scheme = match spec {
            SinkAuth::Oauth2(spec) => AuthScheme::Bearer(bearer::oauth2(spec, self)?),
            SinkAuth::AwsSigv4(spec) => AuthScheme::Aws(aws::signer(spec, self)?),
            SinkAuth::GoogleIdToken(spec) => AuthScheme::Bearer(bearer::google(spec, self)?),
        };
        Ok(Arc::new(Credentials { scheme, dropped_at_ms: Mutex::default() }))
    }
}

/// Returns the key whose absence makes the sink use the node's own cloud credentials.
fn missing_key(spec: &SinkAuth) -> Option<&'static str> {
    match spec {
        SinkAuth::AwsSigv4(aws) if aws.access_key_id.is_none() => Some("access_key_id"),
        SinkAuth::GoogleIdToken(google) if google.service_account_key.is_none() => {
            Some("service_account_key")
        }
        SinkAuth::Oauth2(_) | SinkAuth::AwsSigv4(_) | SinkAuth::GoogleIdToken(_) => None,
    }
}

/// Returns `None` for AWS, and for Google's metadata server.
fn token_endpoint(
    spec: &SinkAuth,
    environment: &Environment,
    outbound: &Outbound,
) -> Result<Option<TokenEndpoint>, SinkSpecError> {
    match spec {
        SinkAuth::Oauth2(oauth2) => {
            let tls = oauth2.tls.clone().unwrap_or_default();
            TokenEndpoint::new("token_url", oauth2.token_url.expose(), tls, outbound).map(Some)
        }
        SinkAuth::AwsSigv4(_) => Ok(None),
        SinkAuth::GoogleIdToken(google) => {
            let Some(key) = bearer::google_key(google, environment)? else { return Ok(None) };
            let uri = key.token_uri().as_str();
            TokenEndpoint::new("service_account_key.token_uri", uri, SinkTls::default(), outbound)
                .map(Some)
        }
    }
}

/// Returns the test for a provider's headers that must not be forwarded, because the worker's platform would take them for
/// the node's credentials or instructions.
pub(super) fn reserved_headers(spec: Option<&SinkAuth>) -> fn(&HeaderName) -> bool {
    match spec {
        None => |_| false,
        Some(SinkAuth::Oauth2(_)) => overrides_method,
        Some(SinkAuth::AwsSigv4(_)) => |name| overrides_method(name) || aws::is_reserved(name),
        // Cloud Run checks this header instead of `authorization`.
        Some(SinkAuth::GoogleIdToken(_)) => {
            |name| overrides_method(name) || name == "x-serverless-authorization"
        }
    }
}

fn overrides_method(name: &HeaderName) -> bool {
    METHOD_OVERRIDES.contains(&name.as_str())
}

/// Returns the credentials in an authorized request, which a worker's error page may quote.
pub(super) fn secrets_of(request: &Outgoing) -> Vec<&str> {
    let value = |name: &str| request.headers().get(name)?.to_str().ok()?.rsplit(' ').next();
    ["authorization", aws::SESSION_TOKEN]
        .into_iter()
        .filter_map(value)
        .filter(|secret| !secret.is_empty())
        .collect()
}

/// Rejects other settings for the headers that `auth` sets.
fn check_conflicts(sink: &HttpSinkSpec, spec: &SinkAuth, url: &Url) -> Result<(), SinkSpecError> {
    if urls::basic_authorization(url).is_some() {
        return Err(SinkSpecError::new("url", "cannot contain credentials if the sink has auth"));
    }

    let own: &[&str] =
        if matches!(spec, SinkAuth::AwsSigv4(_)) { &aws::HEADERS } else { &["authorization"] };
    let fixed = sink.headers.keys().map(|name| ("headers", name));
    let rendered = sink.transform.iter().flat_map(|transform| transform.headers.keys());
    for (parent, name) in fixed.chain(rendered.map(|name| ("transform.headers", name))) {
        if own.iter().any(|own| own.eq_ignore_ascii_case(name)) {
            let key = format!("{parent}.{name}");
            return Err(SinkSpecError::new(key, "cannot be set: auth sets it"));
        }
    }
    Ok(())
}
