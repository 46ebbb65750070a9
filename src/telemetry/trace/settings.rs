//! The effective settings: the section `tracing`, overridden by the standard `OTEL_*` variables.
//!
//! The OpenTelemetry crates read some of these variables too, but ignore an invalid value silently.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use opentelemetry_sdk::trace::Sampler;
use url::Url;

use crate::config::TracingConfig;
use crate::config::tracing::endpoint;

const TRACES_PATH: &str = "/v1/traces";
const DAY_MS: u64 = 86_400_000;

pub(super) struct Settings {
    /// The complete URL of an export.
    pub(super) endpoint: Url,
    pub(super) sampler: Sampler,
    pub(super) queue_spans: usize,
    pub(super) batch_spans: usize,
    /// The longest wait for a batch to fill.
    pub(super) delay: Duration,
    /// The time limit of one request.
    pub(super) timeout: Duration,
}

impl Settings {
    /// Returns `None` if tracing is off.
    pub(super) fn of(
        config: &TracingConfig,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Self>, String> {
        let is = |name, word| variable(name).is_some_and(|value| value.eq_ignore_ascii_case(word));
        let is_wanted = config.enabled || exporter_variable("ENDPOINT").is_some();
        if !is_wanted || is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
            return Ok(None);
        }
        match exporter_variable("PROTOCOL") {
            Some((name, protocol)) if protocol.eq_ignore_ascii_case("grpc") => {
                return Err(format!(
                    "{name} is grpc, but only http/protobuf is supported; collectors serve it on port 4318"
                ));
            }
            Some((name, protocol)) if !protocol.eq_ignore_ascii_case("http/protobuf") => {
                warnings.push(format!("{name} is ignored: spans are exported as http/protobuf"));
            }
            Some(_) | None => {}
        }
        let queue_spans = number("OTEL_BSP_MAX_QUEUE_SIZE", 1..=1_000_000, warnings);
        let queue_spans = queue_spans.unwrap_or(config.max_queue_spans).max(1);
        let batch_spans = number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 1..=65_536, warnings);
        let delay_ms = number("OTEL_BSP_SCHEDULE_DELAY", 1..=DAY_MS, warnings);
        let timeout_ms =
            exporter_variable("TIMEOUT").and_then(|(name, _)| number(&name, 1..=DAY_MS, warnings));
        Ok(Some(Self {
            endpoint: export_url(config)?,
            sampler: sampler(config.sample_ratio, warnings),
            queue_spans,
            batch_spans: batch_spans.unwrap_or(512).min(queue_spans),
            delay: Duration::from_millis(delay_ms.unwrap_or(5_000)),
            timeout: Duration::from_millis(timeout_ms.unwrap_or(10_000)),
        }))
    }
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    (!value.is_empty()).then_some(value)
}

/// Returns the name and value of an exporter's variable. The one for traces takes precedence over the general one.
pub(super) fn exporter_variable(suffix: &str) -> Option<(String, String)> {
    let names = ["TRACES_", ""].map(|signal| format!("OTEL_EXPORTER_OTLP_{signal}{suffix}"));
    names.into_iter().find_map(|name| variable(&name).map(|value| (name, value)))
}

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

fn export_url(config: &TracingConfig) -> Result<Url, String> {
    let of_file = || ("tracing.otlp_endpoint".to_owned(), config.otlp_endpoint.clone());
    let (name, text) = exporter_variable("ENDPOINT").unwrap_or_else(of_file);
    let mut url = endpoint(&text).map_err(|problem| format!("{name} {problem}"))?;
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
