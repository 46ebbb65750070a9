//! Warnings about keys that are valid but have no effect, or not the evident one, because of other keys.

use ankusa_actors::edge::Routing;
use ankusa_actors::model::dedupe::{DedupeBy, DedupePreset};
use ankusa_actors::model::input::{JSON_PATH_FORMS, json_path};
use ankusa_actors::model::ordering::OrderBy;
use ankusa_actors::model::sink_policy::timeout_conflict;
use ankusa_actors::model::sink_spec::SinkSpec;
use ankusa_actors::model::source::{OnVerifyFailure, SourceSpec};
use ankusa_actors::model::verify::{SecretSpec, Verifier, VerifyType};
use http::HeaderName;

use super::error::Findings;
use super::key::{child, element};
use super::{ClientAuth, Config, HttpConfig, Role, SourceStoreType, provider_warnings};

/// Credentials are never forwarded.
const NEVER_FORWARDED: [&str; 4] = ["authorization", "proxy-authorization", "cookie", "x-api-key"];

const BEARER: &str = "Bearer ";
const REPEATED_SCHEME: &str =
    "starts with `Bearer `, so a client must send that word twice; remove it";

/// Returns the warnings about keys outside `sources`.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let mut findings = Findings::default();
    unmet_conditions(config, &mut findings);
    tokens(config, &mut findings);
    tenants(config, &mut findings);
    let data_dir = config.node.data_dir.to_string_lossy();
    if data_dir.starts_with('~') || data_dir.trim() != data_dir {
        let text = format!(
            "{data_dir:?} is used as written: ~ is not expanded and whitespace is not removed"
        );
        findings.warn("node.data_dir", text);
    }
    let routes = &config.routes;
    if routes.enabled
        && routes.trusted_proxies.is_empty()
        && !config.http.trusted_proxies.is_empty()
    {
        let text = "is empty, so IP rules see the proxy's address; http.trusted_proxies does not apply to them";
        findings.warn("routes.trusted_proxies", text);
    }
    for named in config.object_stores() {
        let transport = named.store.block.transport();
        let is_unused = transport.is_some_and(|it| it.no_proxy.is_some() && it.proxy.is_none());
        if is_unused {
            let key = format!("{}.{}.no_proxy", named.key, named.store.block.as_str());
            findings.warn(&key, "has no effect: the store has no proxy");
        }
    }
    findings.warnings.dedup();
    findings.warnings
}

/// Reports the keys that differ from their defaults although the feature that reads them is off.
fn unmet_conditions(config: &Config, findings: &mut Findings) {
    let archives = config.has_role(Role::Storage);
    let has_api_sources = config.source_store.kind != SourceStoreType::Static;
    let claims = &config.claim_check;
    let serves_storage = (config.has_role(Role::ClaimCheck)
        || super::direct::writes_claims(config))
        && claims.store.is_none()
        && claims.stores.is_empty();
    let is_direct = config.direct().is_some();
    let (http_tls, admin_tls) = (&config.http.tls, &config.admin.tls);
    #[rustfmt::skip]
    let conditions: [(&[&str], bool, &str); _] = [
        (&["routes.seed", "routes.ip_rules", "routes.trusted_proxies", "routes.ip_denied_status", "routes.max_routes", "routes.log_sample"],
            config.routes.enabled, "routes.enabled is false"),
        (&["routes.enabled", "rate_limits", "quarantine"], config.has_role(Role::Edge), "node.roles does not include edge"),
        (&["wal.publish_timeout_ms", "wal.max_inflight", "wal.max_inflight_bytes", "wal.sink_concurrency", "wal.breaker_failures",
            "wal.breaker_open_ms", "health"], is_direct, "wal.type is not none"),
        (&["batcher", "dedupe", "tenants", "queue.dlq"], !is_direct, "wal.type is none, so there is no queue"),
        (&["dispatch"], !is_direct || config.lifecycle.is_some(), "wal.type is none, so the section wal has the limits"),
        (&["admin.tokens", "admin.tls"], config.admin.enabled || config.routes.enabled, "admin.enabled is false"),
        (&["http.tls.client_auth"], http_tls.client_ca_file.is_some() || http_tls.client_auth == ClientAuth::Optional,
            "no client certificate is requested without http.tls.client_ca_file"),
        (&["admin.tls.client_auth"], admin_tls.client_ca_file.is_some() || admin_tls.cert_file.is_none(),
            "no client certificate is requested without admin.tls.client_ca_file"),
        (&["egress.no_proxy", "egress.proxy_dns"], config.egress.proxy.is_some(), "egress.proxy is not set"),
        (&["egress.api_tls_dir", "source_store.max_sources", "secrets"], has_api_sources, "source_store.type is static"),
        (&["storage"], archives || config.backup.enabled || serves_storage, "node.roles does not include storage, so no hook is archived"),
        (&["queue.dlq.retention_days"], archives, "only archived dead letters are evicted, and node.roles does not include storage"),
        (&["backup.store"], config.backup.enabled, "no backups are taken unless backup.enabled is true"),
        (&["claim_check.ref_ttl_ms", "claim_check.accept_unsigned_refs"], config.claim_check.ref_signing_keys.is_some(), "claim_check.ref_signing_keys is not set"),
    ];
    let [given, default] =
        [config, &Config::default()].map(|it| serde_json::to_value(it).unwrap_or_default());
    for (keys, _, reason) in conditions.into_iter().filter(|(_, is_met, _)| !is_met) {
        for key in keys {
            let pointer = format!("/{}", key.replace('.', "/"));
            if given.pointer(&pointer) != default.pointer(&pointer) {
                findings.warn(key, format!("has no effect: {reason}"));
            }
        }
    }
}

fn tokens(config: &Config, findings: &mut Findings) {
    let tokens = &config.admin.tokens;
    for (at, token) in tokens.iter().enumerate() {
        let key = child(&element("admin.tokens", at), "token");
        if let Some(first) = tokens.iter().take(at).find(|other| other.token == token.token) {
            findings.warn(
                &key,
                format!(
                    "is also the token of {:?}, so only the scopes of that entry apply",
                    first.name
                ),
            );
        } else if token.token.reveal().starts_with(BEARER) {
            findings.warn(&key, REPEATED_SCHEME);
        } else if !token.token.reveal().bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
        {
            findings.warn(
                &key,
                "never matches, because it has a character that is not printable ASCII",
            );
        }
    }
}

/// Reports settings for tenants that cannot get a hook.
fn tenants(config: &Config, findings: &mut Findings) {
    let shares_sources = config.http.routing == Routing::TenantPath
        && config.sources.values().any(SourceSpec::is_shared);
    if shares_sources || config.source_store.kind != SourceStoreType::Static {
        return;
    }
    let limits = config.rate_limits.tenants.keys().map(|name| ("rate_limits.tenants", name));
    let weights =
        config.dispatch.tenants.weights.keys().map(|name| ("dispatch.tenants.weights", name));
    for (section, tenant) in limits.chain(weights) {
        if !config.sources.values().any(|source| source.tenant == *tenant) {
            findings
                .warn(&child(section, tenant), "has no effect: no source belongs to this tenant");
        }
    }
}

/// The settings outside a source that its warnings depend on.
#[derive(Clone, Debug)]
pub(crate) struct SourceContext {
    http: HttpConfig,
    attempt_timeout_ms: u64,
}

impl SourceContext {
    pub(crate) fn of(config: &Config) -> Self {
        Self { http: config.http.clone(), attempt_timeout_ms: config.dispatch.attempt_timeout_ms }
    }

    /// Returns the warnings about a valid source. `key` is its path in the configuration, or empty for the API.
    pub(crate) fn warnings(&self, key: &str, source: &SourceSpec) -> Vec<String> {
        let mut findings = Findings::default();
        self.verification(source, &mut findings);
        dedupe(source, &mut findings);
        findings.warnings.extend(provider_warnings::warnings(source, &self.http));
        for (at, name) in source.forward_headers.iter().flatten().enumerate() {
            let key = element("forward_headers", at);
            if name.contains('*') || name.parse::<HeaderName>().is_err() {
                findings.warn(&key, "matches no header: list complete names, without wildcards");
            } else if NEVER_FORWARDED.contains(&name.to_ascii_lowercase().as_str()) {
                findings.warn(&key, "is stored but not forwarded: credentials never reach a sink");
            }
        }
        for (at, sink) in source.sinks.iter().enumerate() {
            if let Some(OrderBy::Json(path)) = sink.ordered() {
                path_warning(&format!("sinks[{at}].ordered.by.json"), path, &mut findings);
            }
            if let SinkSpec::Broker(sink) = sink {
                let warnings = super::broker_warnings::warnings(sink, self.attempt_timeout_ms);
                findings.warnings.extend(warnings.map(|text| format!("sinks[{at}].{text}")));
            }
            let SinkSpec::Http(sink) = sink else { continue };
            if sink.url.contains('#') {
                findings.warn(
                    &format!("sinks[{at}].url"),
                    "the part from # on is not sent; write a literal # as %23",
                );
            }
            let conflict = timeout_conflict(sink.timeout_ms, self.attempt_timeout_ms);
            findings.warnings.extend(conflict.map(|text| format!("sinks[{at}].{text}")));
        }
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

    fn verification(&self, source: &SourceSpec, findings: &mut Findings) {
        if source.verifies_nothing() && source.on_verify_failure != OnVerifyFailure::Reject {
            findings.warn("on_verify_failure", "has no effect: the source verifies nothing");
        }
        if source.verify.kind == VerifyType::Discord
            && source.on_verify_failure != OnVerifyFailure::Reject
        {
            let text =
                "has no effect: Discord removes a URL that does not return 401 for a bad signature";
            findings.warn("on_verify_failure", text);
        }
        if source.trust_url_tenant && (self.http.routing == Routing::Path || !source.is_shared()) {
            let text = "has no effect: it applies only to a source of the tenant default, with http.routing tenant_path";
            findings.warn("trust_url_tenant", text);
        }
        let has_timestamp = || matches!(source.verify.build(), Ok(Verifier::Signature(it)) if it.descriptor.timestamp.is_some());
        if source.verify.tolerance_seconds.is_some() && !has_timestamp() {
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
            path_warning("verify.timestamp_json", path, findings);
        }
    }
}

fn dedupe(source: &SourceSpec, findings: &mut Findings) {
    let provider = source.verify.kind;
    match source.dedupe.as_ref().map(|spec| &spec.by) {
        Some(DedupeBy::Json(path)) => path_warning("dedupe.json", path, findings),
        // The preset `stripe` reads `id` from the body, which other providers also have.
        Some(DedupeBy::Preset(preset))
            if *preset != DedupePreset::Stripe && provider.preset().is_some() =>
        {
            let names = [preset.as_str(), provider.as_str()];
            let [preset, provider] = names;
            if preset != provider
                && !names.iter().all(|name| ["svix", "standard_webhooks"].contains(name))
            {
                findings.warn(
                    "dedupe",
                    format!("has no effect: {provider} does not send the id header of {preset}"),
                );
            }
        }
        Some(DedupeBy::Preset(_) | DedupeBy::Header(_)) | None => {}
    }
}

fn path_warning(key: &str, path: &str, findings: &mut Findings) {
    if json_path(path).is_none_or(|steps| steps.is_empty() || steps.iter().any(|step| step == "*"))
    {
        findings
            .warn(key, format!("{path:?} probably matches nothing: it is not {JSON_PATH_FORMS}"));
    }
}
