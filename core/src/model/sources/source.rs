//! The configuration of a source: who may send to it, how senders are verified, and where its hooks are delivered.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::catch_up::CatchUpSpec;
use super::compared_settings::ComparedSettings;
use super::reply::{ReplyRule, ReplySpec};
use super::sink_spec::{self, Destinations, SinkKind, SinkReference, SinkSpec};
use crate::model::conventions::{Conventions, HookMethod, preset_response};
use crate::model::dedupe::{DEFAULT_TTL_SECONDS, DedupeBy, DedupeSpec};
use crate::model::filter::{Selector, Unmatched};
use crate::model::handshake::{Handshake, HandshakeSpec, Response, ResponseSpec};
use crate::model::hook_secrets::SecretRules;
use crate::model::ids::DEFAULT_TENANT;
use crate::model::rate_limit::RateLimit;
use crate::model::stored_headers::StoreHeadersSpec;
use crate::model::verify::{
    RemoteVerifier, Resigner, Rotation, Verifier, VerifySpec, VerifySpecError, VerifyType,
    invalid_key,
};

/// The mapping under `sources.<id>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SourceSpec {
    /// A source of the tenant `default` is shared: it serves the URLs of every tenant, and its hooks are stored under the
    /// tenant in the URL. Any other source serves only the URLs of its own tenant.
    #[serde(default = "default_tenant")]
    pub tenant: String,
    /// If false, its URL responds like an unknown source, and its pending deliveries are dead-lettered.
    #[serde(
        default = "sink_spec::enabled_by_default",
        skip_serializing_if = "sink_spec::is_enabled"
    )]
    pub enabled: bool,
    /// The verification of incoming hooks. Default: none.
    #[serde(default)]
    pub verify: VerifySpec,
    #[serde(default)]
    pub on_verify_failure: OnVerifyFailure,
    /// The status for a quarantined hook: 401, or by default 202, which the source's success response replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quarantine_status: Option<u16>,
    /// The handshake that the provider performs before it sends hooks to the URL. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handshake: Option<HandshakeSpec>,
    /// The response to a stored hook. Default: the preset's, or 201 with the id in JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response: Option<ResponseSpec>,
    /// The sink whose response the provider gets instead, if it comes in time. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply: Option<ReplySpec>,
    /// Whether the paths below the source's URL belong to the source. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subpaths: Option<bool>,
    /// The methods of hooks. Default: the preset's, or POST.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub methods: Option<Vec<HookMethod>>,
    /// The maximum body size, in bytes. Default: see [`BodyLimits`](crate::model::conventions::BodyLimits).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_body_bytes: Option<usize>,
    /// The destinations of its hooks, at least one. A delivery refers to its sink by name, or without one by index.
    #[serde(default)]
    pub sinks: Vec<SinkSpec>,
    /// The key that distinguishes a provider's retries from new hooks. If absent, each retry is stored as a new hook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedupe: Option<DedupeSpec>,
    /// With `false`, the id alone is the dedupe key. See [`Self::dedupes_per_endpoint`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedupe_per_endpoint: Option<bool>,
    /// The webhook whose missed hooks GitHub is asked to redeliver. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUpSpec>,
    /// The provider headers that are forwarded to sinks; all if absent. Credentials and hop-by-hop headers are never
    /// forwarded, even if listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forward_headers: Option<Vec<String>>,
    /// Whether a request as the provider spells its header names as they arrived. Default: false, for lower case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_header_case: Option<bool>,
    /// Headers and query parameters that are not stored. Default: the lists of `http.store_headers`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_headers: Option<StoreHeadersSpec>,
    /// Required for a shared source without verification if URLs name the tenant, because anyone who knows the URL can then
    /// store hooks in any tenant.
    #[serde(default)]
    pub trust_url_tenant: bool,
    /// The rate limit on its verified hooks. If absent, there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// The longest expected time without an accepted hook, in milliseconds. After it, the source is reported as silent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect_every_ms: Option<u64>,
    /// The place of a hook's event type: a provider's name, or a mapping such as `{"header": NAME}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_type: Option<Value>,
    /// The fate of a hook that no sink selects. Default: it is archived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmatched: Option<Unmatched>,
}

fn default_tenant() -> String {
    DEFAULT_TENANT.to_owned()
}

/// The action for a hook that fails verification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnVerifyFailure {
    /// Respond with 401 and do not store it.
    #[default]
    Reject,
    /// Store it in the quarantine and respond with `quarantine_status`, within the limits of the section `quarantine`.
    Quarantine,
    /// Flag, store and deliver it, within the same limits.
    AcceptFlag,
}

/// A source's protocol with its provider: verification and responses.
#[derive(Clone, Debug)]
pub struct Protocol {
    pub verifier: Verifier,
    pub answers: Answers,
}

/// The handling of a provider's requests, apart from its [`Verifier`]. The default accepts each as a hook for every sink.
#[derive(Clone, Debug, Default)]
pub struct Answers {
    pub handshake: Option<Handshake>,
    /// The response to an accepted hook, instead of 201.
    pub response: Option<Response>,
    pub conventions: Conventions,
    /// See [`SourceSpec::expect_every_ms`].
    pub expect_every_ms: Option<u64>,
    /// The check that replaces the verifier's, for a type that fetches public keys.
    pub remote: Option<RemoteVerifier>,
    /// The settings for requesting redeliveries from the provider.
    pub catch_up: Option<Arc<CatchUpSpec>>,
    pub secrets: SecretRules,
    /// The source's event type and filters.
    pub selector: Selector,
    pub rotation: Rotation,
    /// Set for a source whose hooks a sink or `ankusa listen` may sign again.
    pub resigner: Option<Arc<Resigner>>,
    /// See [`SourceSpec::quarantines_with_401`].
    pub quarantines_with_401: bool,
    pub reply: Option<ReplyRule>,
    /// See [`ReplyRule::constant_replies_of`].
    pub constant_replies_of: Option<String>,
    /// The source sets `response.body`, which the provider then gets even if an interactive hook has not run.
    pub has_response_body: bool,
    /// One of the sinks has `keep_host`.
    pub keeps_host: bool,
    /// See [`SourceSpec::subpaths`].
    pub has_subpaths: bool,
    /// The settings that the nodes of a fleet compare.
    pub compared: ComparedSettings,
    /// By the index of each sink that refers to one.
    pub destinations: BTreeMap<usize, UsedDestination>,
}

/// The destination of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsedDestination {
    pub name: String,
    /// Set if the configuration has no destination that suits the sink. Its deliveries then wait.
    pub problem: Option<String>,
}

impl SourceSpec {
    /// Creates a source of the tenant `default` without verification.
    pub fn open(sinks: Vec<SinkSpec>) -> Self {
        Self {
            tenant: default_tenant(),
            enabled: true,
            verify: VerifySpec::default(),
            on_verify_failure: OnVerifyFailure::default(),
            quarantine_status: None,
            handshake: None,
            response: None,
            reply: None,
            subpaths: None,
            methods: None,
            max_body_bytes: None,
            sinks,
            dedupe: None,
            dedupe_per_endpoint: None,
            catch_up: None,
            forward_headers: None,
            keep_header_case: None,
            store_headers: None,
            trust_url_tenant: false,
            rate_limit: None,
            expect_every_ms: None,
            event_type: None,
            unmatched: None,
        }
    }

    /// Builds the source's verifier and responses. This is the only validation of a source's secrets and keys, both at boot
    /// and for sources that are added in other ways.
    ///
    /// # Errors
    ///
    /// The first key that is missing, unusable or without effect, as in `verify.secret[1]`.
    pub fn protocol(&self) -> Result<Protocol, VerifySpecError> {
        let verifier = self.verify.build().map_err(below("verify"))?;
        let remote = self.verify.remote_verifier().map_err(below("verify"))?;

        let handshake = match &self.handshake {
            Some(spec) => Some(spec.build(&self.verify).map_err(below("handshake"))?),
            // Graph creates no subscription without its handshake.
            None if self.verify.kind == VerifyType::MicrosoftGraph => {
                Some(Handshake::MicrosoftGraph)
            }
            None => None,
        };

        if let Some(status) = self.quarantine_status
            && !matches!(status, 202 | 401)
        {
            return invalid_key("quarantine_status", format!("must be 202 or 401, got {status}"));
        }
        let response = match &self.response {
            Some(spec) => Some(spec.build().map_err(below("response"))?),
            None => None,
        };
        let reply = match &self.reply {
            Some(spec) => spec.build(&self.sinks).map_err(below("reply"))?,
            None => None,
        };
        if let (Some(spec), Some(rule)) = (&self.reply, reply) {
            spec.check_delay(rule, &self.sinks)?;
        }

        if let Some(catch_up) = &self.catch_up {
            catch_up.check(self.dedupe.as_ref())?;
            if self.sinks.iter().any(|sink| sink.wants_latest()) {
                let problem = "cannot be combined with a sink's ordered.latest, because a redelivered hook would supersede newer \
                               ones; remove one of them, or give that sink its own source";
                return invalid_key("catch_up", problem.to_owned());
            }
        }

        let answers = Answers {
            conventions: Conventions::new(self, handshake.as_ref())?,
            catch_up: self.catch_up.clone().map(Arc::new),
            handshake,
            remote,
            response: response.or_else(|| preset_response(self)),
            expect_every_ms: self.expect_every_ms,
            secrets: SecretRules::of(self, &verifier),
            selector: Selector::of(self)?,
            quarantines_with_401: self.quarantines_with_401(),
            reply,
            constant_replies_of: reply.and_then(|rule| rule.constant_replies_of(self)),
            has_response_body: self.has_response_body(),
            keeps_host: self
                .sinks
                .iter()
                .any(|sink| matches!(sink.kind(), SinkKind::Http(http) if http.keep_host)),
            has_subpaths: self.subpaths == Some(true),
            compared: ComparedSettings::of(self),
            destinations: self.used_destinations(),
            resigner: None,
            rotation: Rotation::of(&self.verify).unwrap_or_default(),
        };
        Ok(Protocol { verifier, answers })
    }

    /// Returns the sinks that refer to a destination, with their positions among all sinks.
    pub fn references(&self) -> impl Iterator<Item = (usize, &SinkReference)> {
        self.sinks.iter().enumerate().filter_map(|(index, sink)| Some((index, sink.reference()?)))
    }

    /// Completes the sinks that refer to one of `destinations`.
    pub fn resolve(&mut self, destinations: &Destinations) {
        self.sinks.iter_mut().for_each(|sink| sink.resolve(destinations));
    }

    fn used_destinations(&self) -> BTreeMap<usize, UsedDestination> {
        let used = |reference: &SinkReference| UsedDestination {
            name: reference.destination_name().to_owned(),
            problem: reference.problem().map(ToString::to_string),
        };
        self.references().map(|(index, reference)| (index, used(reference))).collect()
    }

    pub(super) fn has_response_body(&self) -> bool {
        self.response.as_ref().is_some_and(|spec| !spec.body.is_empty())
    }

    /// Returns `dedupe`, or else the default of the verification type.
    pub fn effective_dedupe(&self) -> Option<DedupeSpec> {
        const DEFAULT_PATHS: [(VerifyType, &str); 2] =
            [(VerifyType::AwsSns, "MessageId"), (VerifyType::Mailgun, "signature.token")];

        if self.dedupe.is_some() {
            return self.dedupe.clone();
        }
        let (_, path) = DEFAULT_PATHS.into_iter().find(|(kind, _)| *kind == self.verify.kind)?;
        Some(DedupeSpec { by: DedupeBy::Json(path.to_owned()), ttl_seconds: DEFAULT_TTL_SECONDS })
    }

    /// Whether a hook that fails verification is quarantined and still gets 401, so that its provider retries it.
    pub fn quarantines_with_401(&self) -> bool {
        self.on_verify_failure == OnVerifyFailure::Quarantine && self.quarantine_status == Some(401)
    }

    /// Whether the source is reachable through any tenant's URL.
    pub fn is_shared(&self) -> bool {
        self.tenant == DEFAULT_TENANT
    }

    /// Whether anyone who knows the source's URL can send to it.
    pub fn verifies_nothing(&self) -> bool {
        self.verify.kind == VerifyType::None
    }

    /// Whether a sender without a credential gets a hook delivered, so that only the id protects the source.
    pub fn accepts_unverified(&self) -> bool {
        self.verifies_nothing() || self.on_verify_failure == OnVerifyFailure::AcceptFlag
    }
}

/// Returns a function that puts the key of an error below `section`.
fn below(section: &'static str) -> impl Fn(VerifySpecError) -> VerifySpecError {
    move |error| VerifySpecError { key: format!("{section}.{}", error.key), ..error }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;
    use crate::model::sink_spec::LogSinkSpec;

    #[test]
    fn a_source_that_says_nothing_more_than_its_sinks_is_open() {
        let spec: SourceSpec = from_value(json!({"sinks": [{"type": "log"}]})).unwrap();
        assert_eq!(spec, SourceSpec::open(vec![SinkSpec::Log(LogSinkSpec::default())]));
        assert!(spec.is_shared() && spec.verifies_nothing());
    }

    #[test]
    fn every_key_is_read_and_written_as_it_was() {
        let written = json!({"tenant": "acme", "enabled": false, "verify": {"type": "github", "secret": "s"},
            "on_verify_failure": "accept_flag", "quarantine_status": 401, "handshake": {"type": "meta", "verify_token": ["t"]},
            "response": {"status": 202, "body": "ok", "content_type": "text/x"},
            "methods": ["PUT"], "max_body_bytes": 9, 
            "sinks": [{"type": "log", "filter": {"json.a.b": 1}}], "event_type": "github", "unmatched": "discard",
            "dedupe": {"header": "x-id", "ttl_seconds": 60}, "forward_headers": ["X-A"],
            "store_headers": {"drop": [], "hash": ["x-b"], "drop_query": ["key"]},
            "trust_url_tenant": true, "rate_limit": {"rate": 5, "burst": 10}, "expect_every_ms": 60_000});
        let spec: SourceSpec = from_value(written.clone()).unwrap();
        assert_eq!(to_value(&spec).unwrap(), written);
        assert!(!spec.is_shared() && !spec.verifies_nothing());
    }

    #[test]
    fn a_key_nobody_knows_is_refused() {
        let spec: Value = json!({"sinks": [], "sink": []});
        let error = from_value::<SourceSpec>(spec).unwrap_err().to_string();
        assert!(error.starts_with("unknown field `sink`"), "{error}");
    }
}
