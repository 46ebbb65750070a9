//! The effective settings: the section `tracing`, overridden by the standard `OTEL_*` variables.
//!
//! The OpenTelemetry crates read some of these variables too, but ignore an invalid value silently.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry_sdk::trace::Sampler;
use percent_encoding::percent_decode_str;
use url::Url;

use crate::config::TracingConfig;
use crate::config::sections::tracing::endpoint;

use ankusa_actors::model::units::DAY_MS;

const TRACES_PATH: &str = "/v1/traces";

/// The defaults of the OpenTelemetry specification.
const DEFAULT_BATCH_SPANS: usize = 512;
const DEFAULT_DELAY_MS: u64 = 5_000;
const DEFAULT_REQUEST_MS: u64 = 10_000;

const MAX_QUEUE_SPANS: usize = 1_000_000;
const MAX_BATCH_SPANS: usize = 65_536;

pub(super) struct TraceSettings {
    /// The complete URL of an export.
    pub(super) endpoint: Url,
    pub(super) headers: HeaderMap,
    pub(super) is_gzip: bool,
    pub(super) resource: Vec<(String, String)>,
    pub(super) sampler: Sampler,
    pub(super) queue_spans: usize,
    pub(super) batch_spans: usize,
    /// The longest wait for a batch to fill.
    pub(super) delay: Duration,
    /// The time limit of one request, and of the retries of one batch.
    pub(super) timeout: Duration,
}

impl TraceSettings {
    /// Returns `None` if tracing is off.
    pub(super) fn of(
        config: &TracingConfig,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Self>, String> {
        if !is_enabled(config) {
            return Ok(None);
        }
        warn_of_unsupported(warnings);
        check_protocol(warnings)?;

        let queue_spans = number("OTEL_BSP_MAX_QUEUE_SIZE", 1..=MAX_QUEUE_SPANS, warnings);
        let queue_spans = queue_spans.unwrap_or(config.max_queue_spans).max(1);
        let batch_spans = number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 1..=MAX_BATCH_SPANS, warnings);
        let delay_ms = number("OTEL_BSP_SCHEDULE_DELAY", 0..=DAY_MS, warnings);

        let request_ms =
            exporter_variable("TIMEOUT").and_then(|timeout| timeout_ms(&timeout.name, warnings));
        let export_ms = timeout_ms("OTEL_BSP_EXPORT_TIMEOUT", warnings).unwrap_or(DAY_MS);

        Ok(Some(Self {
            endpoint: export_url(config)?,
            headers: headers(warnings),
            is_gzip: is_gzip(warnings),
            resource: resource(warnings),
            sampler: sampler(config.sample_ratio, warnings),
            queue_spans,
            batch_spans: batch_spans.unwrap_or(DEFAULT_BATCH_SPANS).min(queue_spans),
            delay: Duration::from_millis(delay_ms.unwrap_or(DEFAULT_DELAY_MS).max(1)),
            timeout: Duration::from_millis(request_ms.unwrap_or(DEFAULT_REQUEST_MS).min(export_ms)),
        }))
    }
}

/// An endpoint in the environment turns tracing on. The variables that turn it off take precedence.
fn is_enabled(config: &TracingConfig) -> bool {
    let is = |name, word| variable(name).is_some_and(|value| value.eq_ignore_ascii_case(word));
    let is_wanted = config.enabled || exporter_variable("ENDPOINT").is_some();
    is_wanted && !is("OTEL_SDK_DISABLED", "true") && !is("OTEL_TRACES_EXPORTER", "none")
}

fn check_protocol(warnings: &mut Vec<String>) -> Result<(), String> {
    let Some(Variable { name, value }) = exporter_variable("PROTOCOL") else { return Ok(()) };
    if value.eq_ignore_ascii_case("grpc") {
        return Err(format!(
            "{name} is grpc, but only http/protobuf is supported; collectors serve it on port 4318"
        ));
    }
    if !value.eq_ignore_ascii_case("http/protobuf") {
        warnings.push(format!("{name} is ignored: spans are exported as http/protobuf"));
    }
    Ok(())
}

/// A value, with the name that messages about it use.
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    if value.is_empty() { None } else { Some(value) }
}

/// Returns an exporter's variable. The one for traces takes precedence over the general one.
pub(super) fn exporter_variable(suffix: &str) -> Option<Variable> {
    let names = ["TRACES_", ""].map(|signal| format!("OTEL_EXPORTER_OTLP_{signal}{suffix}"));
    names.into_iter().find_map(|name| variable(&name).map(|value| Variable { name, value }))
}

/// Returns the number in a variable. An invalid one counts as unset, with a warning.
fn number<T: FromStr + PartialOrd + std::fmt::Display>(
    name: &str,
    range: RangeInclusive<T>,
    warnings: &mut Vec<String>,
) -> Option<T> {
    let number = variable(name)?.parse::<T>().ok().filter(|number| range.contains(number));
    if number.is_none() {
        let (min, max) = (range.start(), range.end());
        warnings.push(format!("{name} is ignored: it must be a number from {min} to {max}"));
    }
    number
}

/// A timeout of 0 means no limit.
fn timeout_ms(name: &str, warnings: &mut Vec<String>) -> Option<u64> {
    let ms = number(name, 0..=u64::from(u32::MAX), warnings)?;
    Some(if ms == 0 { DAY_MS } else { ms.min(DAY_MS) })
}

/// Warns of each variable whose list does not include the one value that the node implements.
fn warn_of_unsupported(warnings: &mut Vec<String>) {
    for (name, word, reason) in [
        ("OTEL_SDK_DISABLED", "false", "it must be true or false"),
        ("OTEL_TRACES_EXPORTER", "otlp", "it must be otlp or none"),
        ("OTEL_PROPAGATORS", "tracecontext", "the node propagates only tracecontext"),
    ] {
        let has_word =
            |list: &str| list.split(',').any(|entry| entry.trim().eq_ignore_ascii_case(word));
        if variable(name).is_some_and(|list| !has_word(&list)) {
            warnings.push(format!("{name} is ignored: {reason}"));
        }
    }
}

fn is_gzip(warnings: &mut Vec<String>) -> bool {
    let Some(Variable { name, value }) = exporter_variable("COMPRESSION") else { return false };
    let is_gzip = value.eq_ignore_ascii_case("gzip");
    if !is_gzip && !value.eq_ignore_ascii_case("none") {
        warnings.push(format!("{name} is ignored: it must be gzip or none"));
    }
    is_gzip
}

/// Parses `key=value,key=value` with percent-encoding. The warning does not quote an entry, which may be a credential.
fn pairs<T>(
    list: &Variable,
    convert: impl Fn(String, String) -> Option<T>,
    warnings: &mut Vec<String>,
) -> Vec<T> {
    let decoded =
        |text: &str| Some(percent_decode_str(text.trim()).decode_utf8().ok()?.into_owned());
    let parse = |entry: &str| {
        let (key, value) = entry.split_once('=')?;
        if key.trim().is_empty() {
            return None;
        }
        convert(decoded(key)?, decoded(value)?)
    };

    let name = &list.name;
    let mut pairs = Vec::new();
    for (index, entry) in list.value.split(',').enumerate() {
        if entry.trim().is_empty() {
            continue;
        }
        let number = index + 1;
        match parse(entry) {
            Some(pair) => pairs.push(pair),
            None => warnings
                .push(format!("entry {number} of {name} is ignored: it is not a valid key=value")),
        }
    }
    pairs
}

fn headers(warnings: &mut Vec<String>) -> HeaderMap {
    let Some(list) = exporter_variable("HEADERS") else { return HeaderMap::new() };
    let header = |name: String, value: String| {
        Some((HeaderName::try_from(name).ok()?, HeaderValue::from_bytes(value.as_bytes()).ok()?))
    };
    pairs(&list, header, warnings).into_iter().collect()
}

/// Returns the resource attributes of the variables, in increasing order of precedence.
fn resource(warnings: &mut Vec<String>) -> Vec<(String, String)> {
    let mut attributes = Vec::new();
    let name = "OTEL_RESOURCE_ATTRIBUTES";
    if let Some(value) = variable(name) {
        let list = Variable { name: name.to_owned(), value };
        attributes = pairs(&list, |key, value| Some((key, value)), warnings);
    }
    if let Some(service) = variable("OTEL_SERVICE_NAME") {
        attributes.push(("service.name".to_owned(), service));
    }
    attributes
}

fn export_url(config: &TracingConfig) -> Result<Url, String> {
    let Variable { name, value } = exporter_variable("ENDPOINT").unwrap_or_else(|| Variable {
        name: "tracing.otlp_endpoint".to_owned(),
        value: config.otlp_endpoint.clone(),
    });
    let mut url = endpoint(&value).map_err(|problem| format!("{name} {problem}"))?;

    // The variable for traces has the complete URL. The other two have a base, which may already end with the path.
    if !name.contains("_TRACES_") {
        let base = url.path().trim_end_matches('/').trim_end_matches(TRACES_PATH).to_owned();
        url.set_path(&(base + TRACES_PATH));
    }
    Ok(url)
}

fn sampler(ratio: f64, warnings: &mut Vec<String>) -> Sampler {
    let ratio = number("OTEL_TRACES_SAMPLER_ARG", 0.0..=1.0, warnings).unwrap_or(ratio);
    let by_ratio = Sampler::TraceIdRatioBased(ratio);
    let by_parent = |root| Sampler::ParentBased(Box::new(root));

    match variable("OTEL_TRACES_SAMPLER").map(|name| name.to_ascii_lowercase()).as_deref() {
        Some("always_on") => Sampler::AlwaysOn,
        Some("always_off") => Sampler::AlwaysOff,
        Some("traceidratio") => by_ratio,
        Some("parentbased_always_on") => by_parent(Sampler::AlwaysOn),
        Some("parentbased_always_off") => by_parent(Sampler::AlwaysOff),
        Some("parentbased_traceidratio") | None => by_parent(by_ratio),
        Some(_unknown) => {
            warnings.push(
                "OTEL_TRACES_SAMPLER is ignored: it must be always_on, always_off or traceidratio, \
                 optionally after parentbased_"
                    .to_owned(),
            );
            by_parent(by_ratio)
        }
    }
}
