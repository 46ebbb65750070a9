//! Turns a recorded hook or a test hook into the delivery of `ankusa send --to`, and selects its signer.
//!
//! The secret is always the user's own. A line supplies only the scheme.

use ankusa_actors::model::envelope::{Envelope, VerificationStatus};
use ankusa_actors::model::filter::EVENT_TYPE_HEADER;
use ankusa_actors::model::forward::{self, ForwardPolicy};
use ankusa_actors::model::ids::{DEFAULT_TENANT, HookId};
use ankusa_actors::model::source::{Protocol, SourceSpec};
use ankusa_actors::model::stored_headers::StoredHeaders;
use ankusa_actors::model::subpath::Subpath;
use ankusa_actors::model::verify::{Resigner, SecretSpec};
use ankusa_actors::ports::{Clock, Delivery};
use bytes::Bytes;

use super::recorded::RecordedHook;
use crate::cli::listen::PROVIDER_VARIABLE;
use crate::cli::secret::NO_RANDOMNESS;
use crate::config::{Config, ConfigError, Environment, HttpConfig, ProviderTable};
use crate::host::HostClock;
use crate::sources::provider_block::{ProviderSource, placeholder_key};
use crate::sources::test_request::{Sample, TestRequest};

pub(super) struct OutgoingHook {
    pub(super) delivery: Delivery,
    /// `None` if the hook is not signed as the provider.
    pub(super) signer: Option<Resigner>,
}

/// A source that is defined on this machine, with the secret of the handler.
pub(super) struct LocalSource {
    id: String,
    spec: SourceSpec,
    http: HttpConfig,
}

fn missing_secret() -> String {
    format!(
        "signing needs the secret that the handler verifies; set {PROVIDER_VARIABLE} or use --provider-secret-file"
    )
}

impl LocalSource {
    /// Returns the source `id` of a configuration. `secret` replaces its own.
    pub(super) fn of_config(
        mut config: Config,
        id: &str,
        secret: Option<&str>,
    ) -> Result<Self, String> {
        let Some(mut spec) = config.sources.remove(id) else {
            let known: Vec<&str> = config.sources.keys().map(String::as_str).collect();
            return Err(format!(
                "the configuration file has no source {id}; it has: [{}]. For any other source, use --provider instead of SOURCE",
                known.join(", ")
            ));
        };
        if let (Some(own), Some(secret)) = (&mut spec.verify.secret, secret) {
            *own = secret.into();
        }
        Ok(Self { id: id.to_owned(), spec, http: config.http })
    }

    /// Returns the source that `ankusa init` writes for a provider.
    pub(super) fn of_provider(name: &str, secret: Option<&str>) -> Result<Self, String> {
        let table = ProviderTable::named(name).ok_or("unknown provider")?;
        let source = ProviderSource::new(&table, name, None).map_err(|_| NO_RANDOMNESS)?;
        let variable = |name| {
            let value = placeholder_key(name).or(secret);
            value.map(|value| (name, value)).ok_or_else(missing_secret)
        };
        let variables: Result<Environment, _> =
            source.variables().into_iter().map(variable).collect();

        let text = format!("sources:\n{}", source.text());
        let config = Config::parse(&text, "--provider", &variables?);
        let config = config.map_err(|errors| {
            // The user has never seen the keys of this configuration.
            let problem = |error| match error {
                ConfigError::Bound { constraint, .. } => format!("must be {constraint}"),
                ConfigError::At { text, .. } => text,
                ConfigError::Unset { variable, .. } => format!("{variable} is not set"),
                ConfigError::Redacted { .. } => "is a placeholder".to_owned(),
            };
            let problems: Vec<_> = errors.into_vec().into_iter().map(problem).collect();
            format!(
                "the secret of {name} is invalid: {}; set {PROVIDER_VARIABLE} and the handler's secret to such a value",
                problems.join("; ")
            )
        })?;
        Self::of_config(config, &source.id, secret)
    }

    pub(super) fn reads_event_type(&self) -> bool {
        let protocol = self.spec.protocol();
        protocol.is_ok_and(|protocol| protocol.answers.selector.event_type_place().is_some())
    }

    /// Returns the newest of its secrets.
    fn secret(&self) -> Option<&str> {
        match self.spec.verify.secret.as_ref()? {
            SecretSpec::One(secret) => Some(secret),
            SecretSpec::List(secrets) => secrets.first().map(String::as_str),
        }
    }

    /// Marks `hook` as verified by this source, and returns a signer that tries only one secret.
    fn signer_of(&self, hook: &mut Envelope) -> Result<Resigner, String> {
        let signer = Resigner::new(&self.spec.verify);
        let signer = signer.map_err(|error| error.to_string())?.for_instructions();
        hook.verification = Some(signer.passed());
        Ok(signer)
    }

    /// Builds a test hook, as the node would store it.
    pub(super) fn test_hook(
        &self,
        tenant: Option<&str>,
        key: &str,
        sample: &Sample,
    ) -> Result<OutgoingHook, String> {
        let Self { id, spec, http } = self;
        let request = TestRequest::new(http, id, spec, tenant, key, sample)
            .map_err(|why| format!("cannot build a test hook of {id}: {why}"))?;
        let Protocol { verifier, answers } = spec.protocol().map_err(|error| error.to_string())?;
        let dedupe = spec.dedupe.as_ref().and_then(|dedupe| dedupe.build().ok());
        let stored = StoredHeaders::new(&http.store_headers, spec, &verifier);

        let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
        let header = |(name, value): (String, String)| (name.into(), value.into());
        let headers: Vec<(Bytes, Bytes)> = request.headers.into_iter().map(header).collect();
        let tenant = tenant.unwrap_or(&spec.tenant);
        let mut hook = Envelope {
            tenant_id: (tenant != DEFAULT_TENANT).then(|| tenant.to_owned()),
            method: request.method,
            path: path.to_owned(),
            query: stored.query(query),
            dedupe_key: dedupe.and_then(|rule| rule.key(&headers, request.body.as_bytes())),
            headers: stored.headers(headers),
            ..Envelope::new(HookId::v7(HostClock.now_ms(), rand::random()), id, request.body)
        };
        hook.content_type = hook.header("content-type").cloned();

        let event_type = answers.selector.event_type(&hook);
        let forwarded = forwarded(&hook, spec.forward_headers.as_deref(), event_type);
        let signer = Some(self.signer_of(&mut hook)?);
        Ok(OutgoingHook { delivery: Delivery { forwarded, ..Delivery::new(hook) }, signer })
    }
}

/// The user's inputs to a signature.
pub(super) struct HandlerSigning {
    pub(super) secret: Option<String>,
    /// It supplies the default secret, and the scheme of a line that has none.
    pub(super) source: Option<LocalSource>,
}

impl HandlerSigning {
    /// Whether the user expects a signature, but the line does not state that the hook is genuine. It was written by hand.
    pub(super) const fn lacks_only_verification(&self, recorded: &RecordedHook) -> bool {
        let expects_signature = self.source.is_some() || self.secret.is_some();
        expects_signature && recorded.as_provider.is_none() && recorded.verification.is_none()
    }

    /// # Errors
    /// The hook needs a signature, but the scheme or the secret is missing or invalid.
    pub(super) fn prepare(&self, recorded: RecordedHook) -> Result<OutgoingHook, String> {
        let RecordedHook { envelope: mut hook, event_type, verification, as_provider, .. } =
            recorded;
        let policy = as_provider.as_ref().and_then(|member| member.forward_headers.as_deref());
        let forwarded = forwarded(&hook, policy, event_type);

        let signer = match (as_provider, &self.source) {
            (Some(member), source) => {
                let secret = self.secret.as_deref().or_else(|| source.as_ref()?.secret());
                if secret.is_none() && !member.scheme["verify"]["secret"].is_null() {
                    return Err(missing_secret());
                }
                let scheme = member.scheme.to_string();
                Resigner::from_instructions(&scheme, secret.unwrap_or_default(), &mut hook)
                    .map_err(|why| format!("cannot sign the hook: {why}"))?
            }
            (None, _) if verification != Some(VerificationStatus::Ok) => None,
            (None, Some(source)) => Some(source.signer_of(&mut hook)?),
            (None, None) => {
                return Err("the hook lacks its provider's scheme; name the provider with --provider, such as --provider stripe".to_owned());
            }
        };
        Ok(OutgoingHook { delivery: Delivery { forwarded, ..Delivery::new(hook) }, signer })
    }
}

/// Returns the headers that a source with these `forward_headers` passes to its sinks.
fn forwarded(
    hook: &Envelope,
    forward_headers: Option<&[String]>,
    event_type: Option<String>,
) -> Vec<(Bytes, Bytes)> {
    let mut headers = forward::headers(hook, &ForwardPolicy::new(forward_headers));
    headers.extend(event_type.map(|value| (EVENT_TYPE_HEADER.into(), value.into())));
    headers.extend(Subpath::in_headers(&hook.headers).map(Subpath::header));
    headers
}
