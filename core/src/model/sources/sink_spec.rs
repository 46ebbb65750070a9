//! The configuration of one sink: the mapping under `sources.<id>.sinks[n]`.

mod accepted;
mod any_type;
mod auth;
pub mod broker;
mod pull;
mod reference;
mod secret;
#[cfg(test)]
mod tests;
mod tls;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::accepted::AcceptedResponse;
pub use self::auth::{AwsAuth, GoogleAuth, Oauth2Auth, Oauth2ClientAuth, SinkAuth};
pub use self::broker::BrokerSinkSpec;
pub use self::pull::PullSpec;
pub use self::reference::{Destination, Destinations, KEYS_OF_SOURCE, SinkReference};
pub use self::secret::SinkSecret;
pub use self::tls::SinkTls;
use super::retry::Retries;
use super::sink_policy::{
    MAX_COUNT, MAX_DELAY_MS, MAX_RETRY_MS, SinkPolicy, SinkRateLimit, SinkRetry,
};
use crate::model::ordering::{self, Ordered};
use crate::model::pull::PULL_MODULE;
use crate::model::standard_webhooks::Signer;
use crate::model::transform::TransformSpec;

/// The maximum number of signing secrets per sink. Each signs every delivery.
pub(crate) const MAX_SECRETS: usize = 8;
/// The maximum number of headers that a sink may add.
pub(crate) const MAX_HEADERS: usize = 64;
/// The maximum of a sink's timeout, in milliseconds. `dispatch.attempt_timeout_ms` may end an attempt earlier.
pub const MAX_TIMEOUT_MS: u64 = 600_000;
/// The maximum of a sink's `max_response_bytes`.
pub const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// The statuses that `permanent_statuses` may contain.
pub const FAILURE_STATUSES: RangeInclusive<u16> = 300..=599;

/// The module atom that delivery rows store for an `http` sink.
pub const HTTP_MODULE: &str = "Elixir.Ankusa.Sink.Http";
/// The module atom that delivery rows store for a `log` sink.
pub const LOG_MODULE: &str = "Elixir.Ankusa.Sink.Log";

/// The configuration of a sink. [`Self::kind`] returns its `type`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "most sinks have the large type")]
pub enum SinkSpec {
    Log(LogSinkSpec),
    Pull(PullSpec),
    Http(HttpSinkSpec),
    /// Any of [`broker::TYPES`].
    #[serde(untagged)]
    Broker(Box<BrokerSinkSpec>),
    /// It has the type of its destination.
    #[serde(untagged)]
    Reference(Box<SinkReference>),
}

/// The type of a sink, with the settings that only that type has. [`SinkSpec::kind`] returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SinkKind<'a> {
    Log,
    Pull(&'a PullSpec),
    Http(&'a HttpSinkSpec),
    Broker(&'a BrokerSinkSpec),
}

impl SinkSpec {
    /// Returns the module atom that the sink's delivery rows store.
    pub const fn module(&self) -> &'static str {
        match self.kind() {
            SinkKind::Log => LOG_MODULE,
            SinkKind::Pull(_) => PULL_MODULE,
            SinkKind::Http(_) => HTTP_MODULE,
            SinkKind::Broker(spec) => spec.broker.module(),
        }
    }

    pub const fn tls(&self) -> Option<&SinkTls> {
        match self.kind() {
            SinkKind::Log | SinkKind::Pull(_) => None,
            SinkKind::Http(spec) => spec.tls.as_ref(),
            SinkKind::Broker(spec) => spec.tls.as_ref(),
        }
    }

    /// Returns the settings of the sink's queue, if its type is `pull`.
    pub const fn pull(&self) -> Option<&PullSpec> {
        if let SinkKind::Pull(spec) = self.kind() { Some(spec) } else { None }
    }

    /// Whether the receiver keeps a hook that it has confirmed.
    pub const fn is_durable(&self) -> bool {
        match self.kind() {
            SinkKind::Log => false,
            SinkKind::Pull(_) | SinkKind::Http(_) => true,
            SinkKind::Broker(spec) => spec.broker.is_durable(),
        }
    }
}

/// The default of `enabled`.
pub(super) const fn enabled_by_default() -> bool {
    true
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(super) const fn is_enabled(enabled: &bool) -> bool {
    *enabled
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A sink that writes a line to the node's log. It is not durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogSinkSpec {
    /// See [`HttpSinkSpec::name`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// See [`HttpSinkSpec::enabled`].
    #[serde(default = "enabled_by_default", skip_serializing_if = "is_enabled")]
    pub enabled: bool,
    /// See [`HttpSinkSpec::ordered`].
    #[serde(default, with = "ordering", skip_serializing_if = "Option::is_none")]
    pub ordered: Option<Ordered>,
    /// See [`HttpSinkSpec::filter`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<Value>,
    /// See [`HttpSinkSpec::delay_ms`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub delay_ms: u64,
}

impl Default for LogSinkSpec {
    fn default() -> Self {
        Self { name: None, enabled: true, ordered: None, filter: None, delay_ms: 0 }
    }
}

/// A sink that sends an HTTP request to a worker.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpSinkSpec {
    /// Identifies the sink within its source. Deliveries bind to the name, or without one to the sink's position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// An `https://` URL, or `http://` if `egress.allow_http` is set. Credentials in it are sent as `authorization`.
    pub url: String,
    /// If false, the sink is not called and its deliveries are dead-lettered. Replay them after enabling it again.
    #[serde(default = "enabled_by_default", skip_serializing_if = "is_enabled")]
    pub enabled: bool,
    #[serde(default)]
    pub method: HttpSinkMethod,
    /// Up to [`MAX_HEADERS`] headers sent with every delivery. They override `content-type` and forwarded headers of the
    /// same name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The timeout of an attempt, from the DNS lookup to the last byte of the response, in milliseconds, 1 to
    /// [`MAX_TIMEOUT_MS`]. If it is too short, a slow worker receives the same hook repeatedly; if too long, the worker
    /// occupies a slot of `dispatch.concurrency`.
    #[serde(default = "default_timeout_ms")]
    pub timeout_ms: u64,
    /// One secret, or a list of 1 to [`MAX_SECRETS`], newest first. Each is `whsec_` and base64, or other text used
    /// verbatim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<SinkSecret>,
    /// Whether deliveries may be sent unsigned. Default false, because the worker could not authenticate them. A sink with
    /// [`Self::auth`] or [`Self::as_provider`] does not need it.
    #[serde(default)]
    pub allow_unsigned: bool,
    /// A token or a signature for the worker's platform. With it, 401 and 403 are retried by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<Box<SinkAuth>>,
    /// The number of response bytes to read before closing the connection, at most [`MAX_RESPONSE_BYTES`]. If the response
    /// is read completely, the connection stays open for the next delivery.
    #[serde(default = "default_max_response_bytes")]
    pub max_response_bytes: usize,
    /// Delivers a hook only after its predecessor in the lane was delivered or dead-lettered. `true` uses one lane per
    /// source and tenant; `{by: ...}` uses one per header or body value. A failing hook blocks only its own lane.
    #[serde(default, with = "ordering", skip_serializing_if = "Option::is_none")]
    pub ordered: Option<Ordered>,
    /// A private certificate authority and a client certificate, for an `https://` URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<SinkTls>,
    /// The limit of concurrent attempts, 1 to [`MAX_COUNT`]. The limits of the `dispatch` section also apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<SinkRateLimit>,
    /// The statuses that dead-letter a delivery immediately, instead of [`crate::model::http_answer::PERMANENT_STATUSES`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permanent_statuses: Option<Vec<u16>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<SinkRetry>,
    /// Selects the hooks that the sink gets; all if absent. [`crate::model::filter::Selector`] parses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<Value>,
    /// Templates for a body and headers that are sent instead of the hook's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transform: Option<Box<TransformSpec>>,
    /// Sends each hook with the provider's method and query, and signs each verified hook again in the source's scheme. It
    /// needs the source, so it applies only to a sink in a [`super::source::SourceSpec`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub as_provider: bool,
    /// Passes on the host and the scheme of the URL that the provider has called.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_host: bool,
    /// The error responses that count as deliveries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted_responses: Vec<AcceptedResponse>,
    /// The time from a hook's arrival to its first attempt, in milliseconds, 0 to [`MAX_DELAY_MS`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub delay_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HttpSinkMethod {
    #[default]
    Post,
    Put,
    Patch,
}

/// A handler may do its work before it responds, and a retry must not overlap that run.
const fn default_timeout_ms() -> u64 {
    300_000
}

const fn default_max_response_bytes() -> usize {
    64 << 10
}

/// An invalid sink configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {problem}")]
pub struct SinkSpecError {
    /// The key relative to the sink, such as `url`, `headers.x-a` or `secret[1]`.
    pub key: String,
    /// A description of the problem and how to fix it.
    pub problem: String,
}

impl SinkSpecError {
    pub fn new(key: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { key: key.into(), problem: problem.into() }
    }
}

impl HttpSinkSpec {
    /// Creates a spec with this URL and default settings.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            name: None,
            url: url.into(),
            enabled: true,
            method: HttpSinkMethod::default(),
            headers: BTreeMap::new(),
            timeout_ms: default_timeout_ms(),
            secret: None,
            allow_unsigned: false,
            auth: None,
            max_response_bytes: default_max_response_bytes(),
            ordered: None,
            tls: None,
            concurrency: None,
            rate_limit: None,
            permanent_statuses: None,
            retry: None,
            filter: None,
            transform: None,
            as_provider: false,
            keep_host: false,
            accepted_responses: Vec::new(),
            delay_ms: 0,
        }
    }

    /// Checks the numeric bounds. The HTTP sink validates the URL and the headers.
    ///
    /// # Errors
    ///
    /// The first key out of bounds.
    pub fn check_bounds(&self) -> Result<(), SinkSpecError> {
        if !(1..=MAX_TIMEOUT_MS).contains(&self.timeout_ms) {
            return Err(SinkSpecError::new("timeout_ms", format!("must be 1 to {MAX_TIMEOUT_MS}")));
        }
        if self.max_response_bytes > MAX_RESPONSE_BYTES {
            return Err(SinkSpecError::new(
                "max_response_bytes",
                format!("must be at most {MAX_RESPONSE_BYTES}"),
            ));
        }
        if self.headers.len() > MAX_HEADERS {
            return Err(SinkSpecError::new("headers", format!("must be at most {MAX_HEADERS}")));
        }
        self.check_permanent_statuses()?;
        AcceptedResponse::check_all(&self.accepted_responses)?;
        self.policy().map(|_| ())
    }

    fn check_permanent_statuses(&self) -> Result<(), SinkSpecError> {
        let statuses = self.permanent_statuses.as_deref().unwrap_or_default();
        for (index, status) in statuses.iter().enumerate() {
            let problem = if !FAILURE_STATUSES.contains(status) {
                format!("must be 300 to 599, got {status}")
            } else if statuses[..index].contains(status) {
                format!("{status} is listed twice")
            } else {
                continue;
            };
            return Err(SinkSpecError::new(format!("permanent_statuses[{index}]"), problem));
        }
        Ok(())
    }

    /// Builds the settings that dispatch applies.
    ///
    /// # Errors
    ///
    /// The first of their keys that is out of bounds.
    pub fn policy(&self) -> Result<SinkPolicy, SinkSpecError> {
        policy(self.concurrency, self.rate_limit, self.retry, self.timeout_ms)?
            .with_delay(self.delay_ms)
    }

    /// Builds the signer for the sink's deliveries. Returns `None` if it has no secret and may send unsigned.
    ///
    /// # Errors
    ///
    /// There is no secret, `auth`, `as_provider` or `allow_unsigned`, the list is empty or too long, or a secret is unusable.
    pub fn signer(&self) -> Result<Option<Signer>, SinkSpecError> {
        let Some(secret) = &self.secret else {
            if self.allow_unsigned || self.auth.is_some() || self.as_provider {
                return Ok(None);
            }
            let problem =
                "is missing: set a secret for the worker to verify, or set allow_unsigned: true";
            return Err(SinkSpecError::new("secret", problem));
        };

        if !(1..=MAX_SECRETS).contains(&secret.secrets().len()) {
            return Err(SinkSpecError::new(
                "secret",
                format!("must be one secret or a list of 1 to {MAX_SECRETS}"),
            ));
        }
        match Signer::new(secret.secrets()) {
            Ok(signer) => Ok(Some(signer)),
            Err((index, why)) => Err(SinkSpecError::new(secret.key(index), why.to_string())),
        }
    }
}

/// Validates the keys that dispatch applies.
fn policy(
    concurrency: Option<u32>,
    rate_limit: Option<SinkRateLimit>,
    retry: Option<SinkRetry>,
    timeout_ms: u64,
) -> Result<SinkPolicy, SinkSpecError> {
    let retry = retry.unwrap_or_default();
    check_range("concurrency", concurrency.map(u64::from), 1..=MAX_COUNT.into())?;
    check_range("retry.base_ms", retry.base_ms, 1..=MAX_RETRY_MS)?;
    check_range("retry.max_ms", retry.max_ms, retry.base_ms.unwrap_or(1)..=MAX_RETRY_MS)?;
    check_range("retry.max_attempts", retry.max_attempts.map(u64::from), 1..=MAX_COUNT.into())?;
    check_range("retry.max_elapsed_ms", retry.max_elapsed_ms, 1..=Retries::MAX_ELAPSED_MS)?;

    let rate_limit = match rate_limit {
        Some(limit) => limit.limiter().map_err(|error| {
            SinkSpecError::new(format!("rate_limit.{}", error.field), error.text)
        })?,
        None => None,
    };

    Ok(SinkPolicy {
        slow_start_ms: None,
        keeps_host: false,
        sends_no_credentials: false,
        delay_ms: None,
        concurrency: concurrency.and_then(|limit| usize::try_from(limit).ok()),
        rate_limit,
        retry,
        is_pipelined: false,
        timeout_ms: Some(timeout_ms),
    })
}

impl SinkPolicy {
    /// Adds a sink's `delay_ms`, which every type of sink has.
    ///
    /// # Errors
    ///
    /// The delay exceeds [`MAX_DELAY_MS`].
    pub fn with_delay(self, delay_ms: u64) -> Result<Self, SinkSpecError> {
        check_range("delay_ms", Some(delay_ms), 0..=MAX_DELAY_MS)?;
        Ok(Self { delay_ms: (delay_ms > 0).then_some(delay_ms), ..self })
    }
}

/// Checks the value of a key, if it is set.
fn check_range(
    key: &str,
    value: Option<u64>,
    range: RangeInclusive<u64>,
) -> Result<(), SinkSpecError> {
    match value {
        Some(value) if !range.contains(&value) => {
            let (min, max) = range.into_inner();
            Err(SinkSpecError::new(key, format!("must be {min} to {max}, got {value}")))
        }
        Some(_) | None => Ok(()),
    }
}

impl fmt::Debug for HttpSinkSpec {
    /// Omits values that must not be logged: secrets, header values, and the URL, which may contain credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpSinkSpec")
            .field("name", &self.name)
            .field("enabled", &self.enabled)
            .field("method", &self.method)
            .field("headers", &self.headers.keys())
            .field("timeout_ms", &self.timeout_ms)
            .field("secret", &self.secret)
            .field("allow_unsigned", &self.allow_unsigned)
            .field("max_response_bytes", &self.max_response_bytes)
            .field("ordered", &self.ordered)
            .field("tls", &self.tls)
            .finish_non_exhaustive()
    }
}
