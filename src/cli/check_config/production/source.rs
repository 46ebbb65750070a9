//! The production checks of one source and its sinks. `key` is always the key of the source or the sink, such as
//! `sources.stripe`.

use ankusa_actors::model::conventions::sent_body_bytes;
use ankusa_actors::model::filter::Selector;
use ankusa_actors::model::sink_spec::{HttpSinkSpec, SinkKind, SinkSpec};
use ankusa_actors::model::source::{OnVerifyFailure, SourceSpec};
use ankusa_actors::model::units::millis;
use ankusa_actors::model::verify::VerifyType;
use serde_json::json;

use super::findings::{Findings, Level};
use super::{outlasts_a_weekend, secret};
use crate::config::key::child;
use crate::config::{Config, ProviderTable, WalType};

/// The entries that the advice quotes. `provider` has the same values, but a written key overrides them.
const ON_VERIFY_FAILURE: &str = "on_verify_failure: quarantine";
const PERMANENT_STATUSES: &str = "permanent_statuses: [410, 413, 422]";
const TIMEOUT: &str = "timeout_ms: 5m";

/// The values of an HTTP sink's `timeout_ms` that the operator has probably not chosen: those of an earlier `init` or `print-config`.
const UNCHOSEN_TIMEOUTS_MS: [u64; 2] = [5_000, 30_000];

/// The value in [`TIMEOUT`].
const RECOMMENDED_TIMEOUT_MS: u64 = 300_000;

/// A lower `reply.within_ms` was probably meant in seconds.
const MIN_REPLY_MS: u64 = 100;

const GITHUB_MAX_BODY_BYTES: usize = 25_000_000;

pub(super) fn check(config: &Config, key: &str, source: &SourceSpec, findings: &mut Findings) {
    if !source.enabled {
        return;
    }
    let has_queue = config.wal.kind != WalType::None;

    check_verification(key, source, findings);
    let can_catch_up = has_queue && !source.sinks.iter().any(|sink| sink.wants_latest());
    if source.verify.kind == VerifyType::Github && source.catch_up.is_none() && can_catch_up {
        findings.advice(
            &child(key, "catch_up"),
            "GitHub does not retry while the node is down; write catch_up: {type: github, hook: repos/OWNER/REPO/hooks/ID, token: TOKEN}",
        );
    }
    check_reply(key, source, findings);
    check_body_limits(config, key, source, findings);

    // With `sinks: []`, the archive keeps the hooks.
    let has_durable_sink = source.sinks.iter().any(|sink| sink.is_durable() && sink.is_enabled());
    if !has_durable_sink && !source.sinks.is_empty() {
        findings.loss(
            &child(key, "sinks"),
            "no enabled sink stores or handles a hook; add {type: http, name: worker, url: URL, secret: SECRET}",
        );
    }
    if Selector::of(source).is_ok_and(|selector| selector.discards() && selector.has_filters()) {
        findings.advice(
            &child(key, "unmatched"),
            "a wrong filter deletes acknowledged hooks; write unmatched: archive",
        );
    }
    check_braces(key, &source.sinks, findings);
    if has_queue {
        check_sinks(config, key, source, findings);
    }
}

/// Checks that the `reply` of a source suits its provider.
fn check_reply(key: &str, source: &SourceSpec, findings: &mut Findings) {
    if source.reply.is_none() {
        return;
    }

    let mut dropped = source.store_headers.iter().flat_map(|own| own.drop.iter().flatten());
    if source.verify.kind == VerifyType::Twilio
        && dropped.any(|header| header.eq_ignore_ascii_case("cookie"))
    {
        let text = "lists cookie, so the handler cannot keep the session of a conversation; remove that name";
        findings.advice(&format!("{key}.store_headers.drop"), text);
    }

    if let Some(rule) = source.protocol().ok().and_then(|protocol| protocol.answers.reply)
        && let Some(timeout_ms) = provider_timeout_ms(source)
        && !(MIN_REPLY_MS..timeout_ms).contains(&millis(rule.within))
    {
        let text = format!(
            "the provider waits for {timeout_ms} ms, so replies or hooks fail; remove this key"
        );
        findings.advice(&format!("{key}.reply.within_ms"), text);
    }
}

/// Returns the time for which a provider that uses the handler's response waits for it.
fn provider_timeout_ms(source: &SourceSpec) -> Option<u64> {
    // Telegram has no type of its own.
    let header = source.verify.token_header.as_deref().unwrap_or_default();
    match source.verify.kind.as_str() {
        "discord" | "slack" => Some(3_000),
        "twilio" => Some(15_000),
        _ => header.eq_ignore_ascii_case("x-telegram-bot-api-secret-token").then_some(60_000),
    }
}

fn check_verification(key: &str, source: &SourceSpec, findings: &mut Findings) {
    if source.verifies_nothing() {
        let text = "anyone who knows the URL can send hooks; `ankusa init --provider NAME --print` prints a provider's block";
        findings.advice(&child(key, "verify"), text);
    } else {
        check_failed_verification(key, source, findings);
        secret::check(key, &source.verify, findings);
    }

    // `ankusa init` writes this placeholder.
    if json!(source.verify).to_string().contains("//hooks.example/") {
        findings.loss(
            &child(key, "verify"),
            "every hook fails verification; replace hooks.example with the name that the provider was given",
        );
    }
}

/// Checks that a hook that fails verification is kept, and gets the status that its provider expects.
fn check_failed_verification(key: &str, source: &SourceSpec, findings: &mut Findings) {
    let kind = source.verify.kind;
    let header = source.verify.signature_header.as_deref();
    let needs_401 = matches!(kind, VerifyType::Discord | VerifyType::Shopify)
        || header.is_some_and(|name| name.eq_ignore_ascii_case("x-xero-signature"));
    let lacks_401 = needs_401 && !source.quarantines_with_401();
    let status = if needs_401 { " and quarantine_status: 401" } else { "" };

    if source.on_verify_failure == OnVerifyFailure::Reject {
        // `init` of 0.3.0 wrote no quarantine for Discord, and that file must keep its exit code.
        let level = if kind == VerifyType::Discord { Level::Advice } else { Level::Loss };
        let text = format!(
            "with a wrong secret, hooks get 401 and are not kept; write {ON_VERIFY_FAILURE}{status}"
        );
        findings.add(level, &child(key, "on_verify_failure"), text);
        findings.add_entry(key, ON_VERIFY_FAILURE);
    } else if lacks_401 {
        let text = format!(
            "the provider checks that a forged hook gets 401; write {ON_VERIFY_FAILURE}{status}"
        );
        findings.advice(&child(key, "quarantine_status"), text);
    }

    if lacks_401 {
        findings.add_entry(key, "quarantine_status: 401");
    }
}

/// Checks that no limit rejects the largest hooks of the provider.
fn check_body_limits(config: &Config, key: &str, source: &SourceSpec, findings: &mut Findings) {
    // The loader has lowered the provider's default to the node's limits, or has left it out.
    let defaults = &config.added_defaults;
    let is_written =
        source.max_body_bytes.is_some() && !defaults.contains(&child(key, "max_body_bytes"));
    let table = defaults.provider_of(key).and_then(ProviderTable::named).filter(|_| !is_written);
    let of_table =
        table.and_then(|table| usize::try_from(table.value("max_body_bytes").as_u64()?).ok());
    let sent_bytes =
        of_table.or(source.max_body_bytes).or_else(|| sent_body_bytes(source.verify.kind));

    // The limit of the intake log.
    if let Some(sent) = sent_bytes
        && let Some(logged) = config.intake_body_limit()
        && sent > logged
    {
        let remedy = if config.bucket_log().is_some() {
            "remove this key"
        } else {
            "raise this key and the topic's max.message.bytes"
        };
        let text = format!(
            "the provider sends up to {sent} bytes, and hooks above {logged} get 413; {remedy}"
        );
        findings.loss("intake.max_record_bytes", text);
    }

    // The source's own limit.
    if source.verify.kind == VerifyType::Github
        && source.max_body_bytes.is_some_and(|bytes| bytes < GITHUB_MAX_BODY_BYTES)
    {
        findings.advice(
            &child(key, "max_body_bytes"),
            "GitHub sends up to 25 MB, and does not retry after 413; remove this key",
        );
    }

    // The limit of the ingest port, if it is set and the source has none.
    let limit = config.http.max_body_bytes;
    if let Some(sent) = sent_bytes
        && config.http.max_body_bytes_is_set
        && source.max_body_bytes.is_none()
        && sent > limit
    {
        let text = format!(
            "the provider sends up to {sent} bytes, and hooks above {limit} get 413; write max_body_bytes: {sent}"
        );
        findings.loss(&child(key, "max_body_bytes"), text);
    }
}

fn check_sinks(config: &Config, key: &str, source: &SourceSpec, findings: &mut Findings) {
    for (at, sink) in source.sinks.iter().enumerate() {
        let key = format!("{key}.sinks[{at}]");
        if let SinkKind::Http(http) = sink.kind() {
            check_http_sink(config, &key, source, http, findings);
        }
    }
}

fn check_http_sink(
    config: &Config,
    key: &str,
    source: &SourceSpec,
    http: &HttpSinkSpec,
    findings: &mut Findings,
) {
    // If the default retries are too short, they are reported instead.
    let retries = config.retries();
    if outlasts_a_weekend(retries)
        && let Ok(policy) = http.policy()
        && !outlasts_a_weekend(policy.retries(retries))
    {
        findings.advice(
            &child(key, "retry"),
            "a worker that is down for a weekend causes dead letters; remove this key",
        );
    }

    check_timeout(config, key, http, findings);

    let is_verifiable = http.secret.is_some()
        || http.auth.is_some()
        || (http.as_provider && !source.verifies_nothing());
    if !is_verifiable {
        let text = "the worker cannot verify deliveries; add a secret from `ankusa secret new`";
        findings.advice(key, text);
    }

    let is_temporary = |status: &u16| matches!(status, 400 | 401 | 403 | 404 | 408 | 429 | 500..);
    if http.permanent_statuses.as_ref().is_none_or(|all| all.iter().any(is_temporary)) {
        let consequence = "a gateway's 404 during a deploy, or a worker's 400 for a temporary failure, causes dead letters";
        findings.advise_entry(key, consequence, key, PERMANENT_STATUSES);
    }
}

fn check_timeout(config: &Config, key: &str, http: &HttpSinkSpec, findings: &mut Findings) {
    if !UNCHOSEN_TIMEOUTS_MS.contains(&http.timeout_ms) {
        return;
    }

    let cap_ms = config.longest_attempt_ms();
    let seconds = http.timeout_ms / 1_000;
    let consequence =
        format!("a worker that needs over {seconds} seconds gets the hook repeatedly");
    if cap_ms >= RECOMMENDED_TIMEOUT_MS {
        findings.advise_entry(&child(key, "timeout_ms"), &consequence, key, TIMEOUT);
    } else if cap_ms > http.timeout_ms {
        let text =
            format!("{consequence}; remove dispatch.attempt_timeout_ms, and write {TIMEOUT}");
        findings.advice(&child(key, "timeout_ms"), text);
    }
}

/// Checks that no URL or header of `sinks` looks like a template. The finding omits the value, which may be a secret.
pub(super) fn check_braces(key: &str, sinks: &[SinkSpec], findings: &mut Findings) {
    let text = "is not a template, so the worker gets its braces literally; write the value itself";
    for (at, sink) in sinks.iter().enumerate() {
        let SinkKind::Http(http) = sink.kind() else { continue };
        if has_placeholder(&http.url) {
            findings.advice(&format!("{key}.sinks[{at}].url"), text);
        }
        for (name, _) in http.headers.iter().filter(|(_, value)| has_placeholder(value)) {
            findings.advice(&child(&format!("{key}.sinks[{at}].headers"), name), text);
        }
    }
}

/// Whether `text` contains `{{`, `{%` or a name in braces. A JSON object has none of these.
fn has_placeholder(text: &str) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.".contains(&byte))
    };
    let mut enclosed = text.split('{').skip(1).filter_map(|rest| rest.split_once('}'));
    text.contains("{{") || text.contains("{%") || enclosed.any(|(name, _)| is_name(name.trim()))
}
