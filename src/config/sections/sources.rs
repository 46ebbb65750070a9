//! Section `sources`, except the keys of its sinks. The API applies the same rules to its sources.

mod context;
mod defaults;
mod providers;

use std::collections::BTreeSet;

use ankusa_actors::edge::Routing;
use ankusa_actors::model::conventions::BodyLimits;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::expectation::Expectation;
use ankusa_actors::model::ids::{LIFECYCLE_SOURCE, is_name};
use ankusa_actors::model::reply::MAX_WITHIN_MS;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_secrets::{IS_ENVELOPE, find_envelope};
use ankusa_actors::model::verify::VerifyType;

pub(crate) use self::context::SourceContext;
pub(crate) use self::defaults::default_warning;
use super::Warnings;
use super::http::store_headers_errors;
use crate::config::key::{child, element};
use crate::config::schema::{Kind, MAX_MS, MIB, join, over_zero};
use crate::config::{Config, ConfigError, HttpConfig, NAME, Role, SourceStoreType, WalType};

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("tenant", Kind::Text),
    ("enabled", Kind::Flag),
    ("verify.type", Kind::Word(&["none", "adyen", "discord", "github", "hubspot", "intercom", "linear", "meta", "paddle", "sendgrid", "shopify", "slack", "square", "standard_webhooks", "stream", "stripe", "svix", "twilio", "twitter", "zendesk", "hmac", "ed25519", "ecdsa_p256", "rsa", "bearer", "mtls", "basic", "jwt", "aws_sns", "paypal", "mailgun", "microsoft_graph"])),
    ("verify.secret", Kind::Secrets),
    ("verify.public_key", Kind::Secrets),
    ("verify.tolerance_seconds", Kind::Whole { min: 1, max: 7 * MAX_MS / 1_000 }),
    ("verify.url", Kind::Text),
    ("verify.signed_body", Kind::Word(&["received", "inflated"])),
    ("verify.signature_header", Kind::Text),
    ("verify.signed", Kind::Text),
    ("verify.parse", Kind::Word(&["whole", "csv_pairs", "space_versions"])),
    ("verify.sig_prefix", Kind::Text),
    ("verify.sig_key", Kind::Text),
    ("verify.separator", Kind::Word(&[",", ";"])),
    ("verify.version", Kind::Text),
    ("verify.hash", Kind::Word(&["sha256", "sha512", "sha1"])),
    ("verify.encoding", Kind::Word(&["hex", "base64"])),
    ("verify.secret_decode", Kind::Word(&["raw", "whsec_base64", "base64", "hex"])),
    ("verify.padding", Kind::Word(&["pkcs1v15", "pss"])),
    ("verify.timestamp_header", Kind::Text),
    ("verify.timestamp_pair", Kind::Text),
    ("verify.timestamp_json", Kind::Text),
    ("verify.timestamp_format", Kind::Word(&["seconds", "milliseconds", "rfc3339"])),
    ("verify.token_header", Kind::Text),
    ("verify.token_query", Kind::Text),
    ("verify.peers", Kind::Secrets),
    ("verify.jwks_url", Kind::Text),
    ("verify.issuer", Kind::Secrets),
    ("verify.audience", Kind::Secrets),
    ("verify.claims.*", Kind::Secrets),
    ("verify.body_hash_claim", Kind::Text),
    ("verify.topic_arns", Kind::Secrets),
    ("verify.webhook_id", Kind::Text),
    ("verify.endpoint", Kind::Text),
    ("on_verify_failure", Kind::Word(&["reject", "quarantine", "accept_flag"])),
    ("quarantine_status", Kind::Whole { min: 202, max: 401 }),
    ("handshake.type", Kind::Word(&["asana", "cloudevents", "discord", "dropbox", "event_grid", "linkedin", "mailchimp", "meta", "microsoft_graph", "monday", "okta", "slack", "standard_webhooks", "strava", "trello", "twitch", "twitter_crc", "woocommerce", "zoom"])),
    ("handshake.verify_token", Kind::Secrets),
    ("response.status", Kind::Whole { min: 200, max: 299 }),
    ("response.body", Kind::Text),
    ("response.content_type", Kind::Text),
    ("reply.sink", Kind::Text),
    ("reply.within_ms", over_zero(MAX_WITHIN_MS)),
    ("reply.interactive", Kind::Object),
    ("subpaths", Kind::Flag),
    ("methods[]", Kind::Word(&["POST", "PUT", "PATCH", "DELETE", "GET"])),
    ("max_body_bytes", over_zero(256 * MIB)),
    ("dedupe", Kind::Dedupe),
    ("dedupe_per_endpoint", Kind::Flag),
    ("catch_up.type", Kind::Word(&["github"])),
    ("catch_up.hook", Kind::Text),
    ("catch_up.token", Kind::Secret),
    ("catch_up.app_id", Kind::Text),
    ("catch_up.private_key", Kind::Secret),
    ("catch_up.api_url", Kind::Text),
    ("catch_up.node_id", Kind::Text),
    ("forward_headers[]", Kind::Text),
    ("keep_header_case", Kind::Flag),
    ("store_headers.drop[]", Kind::Text),
    ("store_headers.hash[]", Kind::Text),
    ("store_headers.drop_query[]", Kind::Text),
    ("trust_url_tenant", Kind::Flag),
    ("rate_limit", Kind::Limit),
    ("expect_every_ms", Kind::WholeOrNull { min: *Expectation::EVERY_MS.start(), max: *Expectation::EVERY_MS.end() }),
    ("event_type", Kind::Object),
    ("unmatched", Kind::Word(&["archive", "discard"])),
];

impl Config {
    pub(crate) fn body_limits(&self) -> BodyLimits {
        let http = &self.http;

        // A body must fit into every buffer on its way.
        let inflight_bytes = match self.direct() {
            Some(direct) => direct.max_inflight_bytes,
            None => self.batcher.max_queue_bytes,
        };
        let record_bytes = self.intake_body_limit().unwrap_or(usize::MAX);
        BodyLimits {
            ceiling_bytes: inflight_bytes.min(http.max_body_memory_bytes).min(record_bytes),
            is_global_set: http.max_body_bytes_is_set
                || http.max_body_bytes != HttpConfig::default().max_body_bytes,
        }
    }
}

pub(crate) fn check_id(id: &str) -> Option<ConfigError> {
    let key = child("sources", id);
    if id == LIFECYCLE_SOURCE {
        return Some(ConfigError::at(key, "this id is reserved"));
    }
    if !is_name(id) {
        return Some(ConfigError::at(key, format!("a source id must be {NAME}")));
    }
    None
}

/// Runs the checks that do not depend on the egress policy. `key` is the source's, or empty for the API.
pub(crate) fn check_spec(
    routing: Routing,
    key: &str,
    source: &SourceSpec,
    errors: &mut Vec<ConfigError>,
) {
    let earlier_errors = errors.len();
    if !is_name(&source.tenant) {
        let got = format!("{:?}", source.tenant);
        errors.push(ConfigError::must(child(key, "tenant"), NAME, got));
    }
    if let Some(field) = find_envelope(&serde_json::to_value(source).unwrap_or_default()) {
        errors.push(ConfigError::at(join(key, &field), IS_ENVELOPE));
    }

    // The model checks these parts. The keys of its errors are relative to the part.
    if let Err(error) = source.protocol() {
        errors.push(ConfigError::at(join(key, &error.key), error.sentence));
    }
    if let Some(Err(error)) = source.dedupe.as_ref().map(DedupeSpec::build) {
        let key = format!("{}.{}", child(key, "dedupe"), error.key);
        errors.push(ConfigError::at(key, error.sentence));
    }
    if let Some(lists) = &source.store_headers {
        errors.extend(store_headers_errors(key, lists.errors(source)));
    }

    let keys = &source.verify;
    let has_public_key = source.verify.kind == VerifyType::Jwt && source.verify.secret.is_none();
    if has_public_key
        && keys.body_hash_claim.is_none()
        && keys.claims.is_none()
        && errors.len() == earlier_errors
    {
        let text = "is required, because any client of the issuer can get a token: name the sender, as in {sub: ID}, or write {} \
                    if the issuer signs only your hooks";
        errors.push(ConfigError::at(join(key, "verify.claims"), text));
    }

    if has_unverified_url_tenant(routing, source) {
        let text = "must be true: with http.routing tenant_path, anyone who knows the URL of this source puts hooks \
                    into any tenant, because it verifies nothing and its tenant is default";
        errors.push(ConfigError::at(child(key, "trust_url_tenant"), text));
    }

    check_sinks(&child(key, "sinks"), source, errors);
}

/// Reports that the source at `key` has neither a sink nor `sinks: []`. That replaces any error about an empty list, whose
/// advice would mislead.
pub(crate) fn report_lacking_sinks(key: &str, errors: &mut Vec<ConfigError>) {
    let list = child(key, "sinks");
    errors.retain(|error| error.key() != list);
    let text = "must hold at least one sink, or be [] for a source that only archives its hooks";
    errors.push(ConfigError::at(list, text));
}

/// Requires valid and distinct names. `list` is the key of the sinks.
fn check_sinks(list: &str, source: &SourceSpec, errors: &mut Vec<ConfigError>) {
    let mut names = BTreeSet::new();
    for (at, sink) in source.sinks.iter().enumerate() {
        let key = child(&element(list, at), "name");
        match sink.name() {
            Some(name) if !is_name(name) => {
                errors.push(ConfigError::must(key, NAME, format!("{name:?}")));
            }
            Some(name) if !names.insert(name) => {
                errors.push(ConfigError::at(key, format!("{name:?} is the name of two sinks")));
            }
            Some(_) | None => {}
        }
    }
}

/// Whether anyone who knows the source's URL can put hooks into any tenant, without `trust_url_tenant` being set.
pub(crate) fn has_unverified_url_tenant(routing: Routing, source: &SourceSpec) -> bool {
    let tenants_come_from_urls = routing == Routing::TenantPath;
    let by_anyone = source.is_shared() && source.verifies_nothing();
    tenants_come_from_urls && by_anyone && !source.trust_url_tenant
}

pub(super) fn warn_if_empty(config: &Config, warnings: &mut Warnings) {
    let is_static = config.source_store.kind == SourceStoreType::Static;
    if config.has_role(Role::Edge) && config.sources.is_empty() && is_static {
        warnings.push("sources is empty: every hook is rejected with 404 unknown_source");
    }
}

/// Reports the entries of `section` whose tenant cannot get a hook.
pub(super) fn warn_about_tenants<'a>(
    config: &Config,
    section: &str,
    tenants: impl Iterator<Item = &'a String>,
    warnings: &mut Warnings,
) {
    // With a shared source or with runtime sources, any tenant can get hooks.
    let shares_sources = config.http.routing == Routing::TenantPath
        && config.sources.values().any(SourceSpec::is_shared);
    if shares_sources || config.source_store.kind != SourceStoreType::Static {
        return;
    }

    for tenant in tenants {
        if !config.sources.values().any(|source| source.tenant == *tenant) {
            warnings
                .warn(&child(section, tenant), "has no effect: no source belongs to this tenant");
        }
    }
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    let context = SourceContext::of(config);
    for (id, source) in &config.sources {
        let key = child("sources", id);
        warnings.lines.extend(default_warning(&key, source, &config.added_defaults));
        warnings.lines.extend(context.warnings(&key, source));
    }

    let without_dedupe: Vec<&str> = config
        .sources
        .iter()
        .filter(|(_, source)| source.effective_dedupe().is_none())
        .map(|(id, _)| id.as_str())
        .collect();
    if config.has_role(Role::Edge) && config.wal.kind != WalType::None && !without_dedupe.is_empty()
    {
        warnings.push(format!(
            "sources without dedupe: {}: a provider's retry after a lost response is stored as a duplicate hook",
            without_dedupe.join(", ")
        ));
    }
}
