//! The warnings about one source: settings that have no effect, or that protect less than they appear to.

use ankusa_actors::edge::Routing;
use ankusa_actors::model::catch_up::RETENTION_MS;
use ankusa_actors::model::dedupe::{COMPLETE_BODY, DedupeBy, DedupePreset};
use ankusa_actors::model::filter::Selector;
use ankusa_actors::model::forward::DEFAULT_HEADERS;
use ankusa_actors::model::hook_secrets::NEVER_FORWARDED;
use ankusa_actors::model::input::{JSON_PATH_FORMS, json_path};
use ankusa_actors::model::ordering::OrderBy;
use ankusa_actors::model::public_host::is_loopback;
use ankusa_actors::model::quarantine::UNACKNOWLEDGED_DAYS;
use ankusa_actors::model::sink_policy::timeout_conflict;
use ankusa_actors::model::sink_spec::{SinkKind, SinkSpec};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::transform::Transform;
use ankusa_actors::model::verify::{SecretSpec, Verifier, VerifyType};
use http::HeaderName;

use super::providers::provider_warnings;
use crate::config::error::Findings;
use crate::config::key::element;
use crate::config::sections::admin::{BEARER, REPEATED_SCHEME};
use crate::config::sections::{quarantine, sinks};
use crate::config::{Config, HttpConfig, Role, WalType};

const ONLY_IN_LOCAL_ARCHIVE: &str = "are kept only in an archive on the store's own volume, so no backup or intake log protects \
    them and `ankusa drain` does not move them; use a bucket or another volume";

/// The settings outside a source that its warnings depend on.
#[derive(Clone, Debug)]
pub(crate) struct SourceContext {
    http: HttpConfig,
    attempt_timeout_ms: u64,
    /// The cap on the timeout of an HTTP sink.
    longest_attempt_ms: u64,
    /// The days for which the quarantine keeps a hook that got 401, or `None` in direct mode, which has no dedupe keys.
    quarantine_days: Option<u64>,
    /// The node is meant to survive the loss of its volume, but its archive is inside `data_dir`.
    archive_is_exposed: bool,
}

impl SourceContext {
    pub(crate) fn of(config: &Config) -> Self {
        let quarantine_days = match config.wal.kind {
            WalType::Disk | WalType::Dual => {
                Some(config.quarantine.retention_days.unwrap_or(UNACKNOWLEDGED_DAYS))
            }
            WalType::None => None,
        };
        let archive_root = config.storage.store.local_root(&config.local_root());
        let archives_in_data_dir = config.has_role(Role::Storage)
            && archive_root.is_some_and(|root| root.starts_with(&config.node.data_dir));
        Self {
            http: config.http.clone(),
            attempt_timeout_ms: config.dispatch.attempt_timeout_ms,
            longest_attempt_ms: config.longest_attempt_ms(),
            quarantine_days,
            archive_is_exposed: config.backup.enabled && archives_in_data_dir,
        }
    }

    /// Returns the warnings about a valid source. `key` is its path in the configuration, or empty for the API.
    pub(crate) fn warnings(&self, key: &str, source: &SourceSpec) -> Vec<String> {
        let mut findings = Findings::default();
        self.warn_about_verification(source, &mut findings);
        warn_about_weak_verification(source, &mut findings);
        warn_about_dedupe(source, &mut findings);
        warn_about_catch_up(source, &mut findings);
        self.warn_about_empty_sinks(source, &mut findings);
        self.warn_about_filters(source, &mut findings);
        findings.warnings.extend(provider_warnings(source, &self.http));
        warn_about_forward_headers(source, &mut findings);
        for (at, sink) in source.sinks.iter().enumerate() {
            self.warn_about_sink(at, sink, &mut findings);
        }

        // Each of those starts with a key that is relative to the source.
        let prefix = if key.is_empty() { String::new() } else { format!("{key}.") };
        let mut warnings: Vec<_> =
            findings.warnings.iter().map(|text| format!("{prefix}{text}")).collect();

        if source.verify.kind == VerifyType::Mtls && self.http.tls.client_ca_file.is_none() {
            warnings.push(format!(
                "{} requires a client certificate, but none is requested without http.tls.client_ca_file: all of \
                 its hooks are rejected",
                if key.is_empty() { "the source" } else { key }
            ));
        }
        warnings
    }

    fn warn_about_empty_sinks(&self, source: &SourceSpec, findings: &mut Findings) {
        if !source.sinks.is_empty() || !source.enabled {
            return;
        }

        let text = "is empty, so this source's hooks are only archived and no worker gets them; a sink that you add later gets \
                    the earlier hooks only if you send them with `ankusa ctl resend`";
        findings.warn("sinks", text);
        if self.archive_is_exposed {
            findings.warn("sinks", format!("is empty, so hooks {ONLY_IN_LOCAL_ARCHIVE}"));
        }
    }

    fn warn_about_filters(&self, source: &SourceSpec, findings: &mut Findings) {
        let selector = Selector::of(source).unwrap_or_default();
        for (key, text) in selector.warnings() {
            findings.warn(&key, text);
        }

        for (at, sink) in source.sinks.iter().enumerate() {
            if let SinkKind::Http(http) = sink.kind()
                && let Some(spec) = &http.transform
                && let Ok(transform) = Transform::new(spec)
                && let Some(problem) = transform.warning()
            {
                let text = format!("makes each hook a dead letter: {problem}");
                findings.warn(&format!("sinks[{at}].transform.body"), text);
            }
        }

        if selector.needs_archive() && self.archive_is_exposed {
            findings
                .warn("unmatched", format!("hooks that no sink selects {ONLY_IN_LOCAL_ARCHIVE}"));
        } else if selector.discards() && !selector.has_filters() {
            findings.warn("unmatched", "has no effect: no sink has a filter");
        }
    }

    fn warn_about_sink(&self, at: usize, sink: &SinkSpec, findings: &mut Findings) {
        for by in sink.ordered_by() {
            if let OrderBy::Json(path) = by {
                warn_about_path(&format!("sinks[{at}].ordered.by.json"), path, findings);
            }
        }

        if let SinkKind::Broker(sink) = sink.kind() {
            for text in sinks::broker_warnings(sink, self.attempt_timeout_ms) {
                findings.warnings.push(format!("sinks[{at}].{text}"));
            }
        }

        if let SinkKind::Http(sink) = sink.kind() {
            if sink.url.contains('#') {
                let text = "the part from # on is not sent; write a literal # as %23";
                findings.warn(&format!("sinks[{at}].url"), text);
            }
            if let Some(text) = timeout_conflict(sink.timeout_ms, self.longest_attempt_ms) {
                findings.warnings.push(format!("sinks[{at}].{text}"));
            }
        }
    }

    fn warn_about_verification(&self, source: &SourceSpec, findings: &mut Findings) {
        quarantine::warn_about_source(source, self.quarantine_days, findings);

        if source.trust_url_tenant && (self.http.routing == Routing::Path || !source.is_shared()) {
            let text = "has no effect: it applies only to a source of the tenant default, with http.routing tenant_path";
            findings.warn("trust_url_tenant", text);
        }

        if source.verify.tolerance_seconds.is_some() && !has_signed_timestamp(source) {
            let text = "has no effect: this scheme has no signed timestamp, so a captured hook can be replayed at any time";
            findings.warn("verify.tolerance_seconds", text);
        }

        let tokens: &[String] = match &source.verify.secret {
            Some(SecretSpec::One(token)) => std::slice::from_ref(token),
            Some(SecretSpec::List(tokens)) => tokens,
            None => &[],
        };
        let reads_scheme =
            source.verify.kind == VerifyType::Bearer && source.verify.token_header.is_none();
        if reads_scheme && tokens.iter().any(|token| token.starts_with(BEARER)) {
            findings.warn("verify.secret", REPEATED_SCHEME);
        }

        if let Some(path) = &source.verify.timestamp_json {
            warn_about_path("verify.timestamp_json", path, findings);
        }
    }
}

fn has_signed_timestamp(source: &SourceSpec) -> bool {
    if source.verify.kind == VerifyType::Jwt {
        return true;
    }
    let Ok(Verifier::Signature(signature)) = source.verify.build() else { return false };
    signature.descriptor.timestamp.is_some()
}

fn warn_about_forward_headers(source: &SourceSpec, findings: &mut Findings) {
    for (at, name) in source.forward_headers.iter().flatten().enumerate() {
        let key = element("forward_headers", at);
        if (name.contains('*') && name != DEFAULT_HEADERS) || name.parse::<HeaderName>().is_err() {
            findings.warn(&key, "matches no header: list complete names, or \"*\" alone");
        } else if NEVER_FORWARDED.contains(&name.to_ascii_lowercase().as_str()) {
            findings.warn(&key, "is stored but not forwarded: credentials never reach a sink");
        }
    }
}

/// Reports the ways in which a forged hook can pass a source that fetches its keys, or whose provider signs no body.
fn warn_about_weak_verification(source: &SourceSpec, findings: &mut Findings) {
    let keys = &source.verify;
    if keys.webhook_id.as_deref() == Some("WEBHOOK_ID") {
        let text = "is the id of PayPal's simulator, with which anyone can send hooks";
        findings.warn("verify.webhook_id", text);
    }

    if let Some((key, url)) = keys.fetched_url()
        && url.scheme() == "http"
        && !is_loopback(&url)
    {
        let text =
            "is plain HTTP, so anyone on the network path can replace the keys and forge hooks";
        findings.warn(&format!("verify.{key}"), text);
    }
}

fn warn_about_dedupe(source: &SourceSpec, findings: &mut Findings) {
    let provider = source.verify.kind;
    match source.dedupe.as_ref().map(|spec| &spec.by) {
        Some(DedupeBy::Json(path)) if path == COMPLETE_BODY => {}
        Some(DedupeBy::Json(path)) => warn_about_path("dedupe.json", path, findings),
        Some(DedupeBy::Preset(preset)) if lacks_id_header(provider, *preset) => {
            let provider = provider.as_str();
            let preset = preset.as_str();
            let text = format!("has no effect: {provider} does not send the id header of {preset}");
            findings.warn("dedupe", text);
        }
        Some(DedupeBy::Preset(_) | DedupeBy::Header(_)) | None => {}
    }

    if source.dedupe_per_endpoint == Some(true) && source.effective_dedupe().is_none() {
        findings.warn("dedupe_per_endpoint", "has no effect without dedupe");
    }
}

/// Whether `provider` is a known one, and `preset` reads a header of another.
fn lacks_id_header(provider: VerifyType, preset: DedupePreset) -> bool {
    // The preset `stripe` reads `id` from the body, which other providers also have.
    if preset == DedupePreset::Stripe || provider.preset().is_none() {
        return false;
    }
    let is_standard_webhooks = |name: &str| ["svix", "standard_webhooks"].contains(&name);
    let is_same_scheme = preset.as_str() == provider.as_str()
        || (is_standard_webhooks(preset.as_str()) && is_standard_webhooks(provider.as_str()));
    !is_same_scheme
}

fn warn_about_catch_up(source: &SourceSpec, findings: &mut Findings) {
    if source.catch_up.is_some()
        && let Some(dedupe) = &source.dedupe
        && dedupe.ttl_seconds < RETENTION_MS / 1_000
    {
        let text = "is less than the 3 days in which catch_up requests redeliveries, so one can be stored as a duplicate hook";
        findings.warn("dedupe.ttl_seconds", text);
    }
}

fn warn_about_path(key: &str, path: &str, findings: &mut Findings) {
    let selects_one_value = json_path(path)
        .is_some_and(|steps| !steps.is_empty() && !steps.iter().any(|step| step == "*"));
    if !selects_one_value {
        let text = format!("{path:?} probably matches nothing: it is not {JSON_PATH_FORMS}");
        findings.warn(key, text);
    }
}
