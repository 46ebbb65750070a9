//! OpenTelemetry tracing: turns the [spans](ankusa_actors::spans) of the node into OTLP exports.

mod client;
mod export;
mod settings;

use std::time::Duration;

use ankusa_actors::spans;
use opentelemetry::KeyValue;
use opentelemetry::global::BoxedTracer;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::{Level, error, info, warn};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;

use super::logs;
use crate::config::Config;
use settings::Settings;

/// The instrumentation scope of all spans.
const SCOPE: &str = "ankusa";

/// A running export of spans.
pub(crate) struct Tracing {
    provider: SdkTracerProvider,
    flush_timeout: Duration,
}

impl Tracing {
    /// Installs the global subscriber: the log, and spans if tracing is on. A failure leaves only tracing off.
    pub(crate) fn start(config: &Config) -> Option<Self> {
        let mut warnings = Vec::new();
        let started = Settings::of(&config.tracing, &mut warnings)
            .and_then(|settings| settings.map(|it| Ok((provider(config, &it)?, it))).transpose());
        // Only spans pass the filter: a log event would become a span event, and may quote an error or a provider.
        let layer = started.as_ref().ok().and_then(Option::as_ref).map(|(provider, _)| {
            tracing_opentelemetry::layer()
                .with_tracer(provider.tracer(SCOPE))
                .with_location(false)
                .with_threads(false)
                .with_target(false)
                .with_tracked_inactivity(false)
                .with_filter(Targets::new().with_target(spans::TARGET, Level::TRACE))
                .boxed()
        });
        logs::start_with(&config.log, layer);
        warnings.iter().for_each(|warning| warn!("{warning}"));
        let (provider, Settings { endpoint, sampler, .. }) =
            started.inspect_err(|error| error!("tracing is off: {error}")).ok()??;
        spans::turn_on_with(BoxedTracer::new(Box::new(provider.tracer(SCOPE))));
        info!(%endpoint, ?sampler, "exporting traces");
        let flush_timeout = Duration::from_millis(config.tracing.flush_timeout_ms);
        Some(Self { provider, flush_timeout })
    }

    /// Exports the queued spans, for at most `tracing.flush_timeout_ms`.
    pub(crate) fn stop(self) {
        if self.provider.shutdown_with_timeout(self.flush_timeout).is_err() {
            warn!("the last spans were not exported within tracing.flush_timeout_ms");
        }
    }
}

fn provider(config: &Config, settings: &Settings) -> Result<SdkTracerProvider, String> {
    let queue = export::start(settings, &resource(config, settings))?;
    let provider = SdkTracerProvider::builder().with_sampler(settings.sampler.clone());
    Ok(provider.with_span_processor(queue).build())
}

/// Describes this process. `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES` take precedence.
fn resource(config: &Config, settings: &Settings) -> Resource {
    let own = [
        Some(KeyValue::new("service.name", "ankusa")),
        Some(KeyValue::new("service.version", env!("CARGO_PKG_VERSION"))),
        Some(KeyValue::new("ankusa.instance", config.node.instance.clone())),
        config.intake.node_id.clone().map(|id| KeyValue::new("service.instance.id", id)),
    ];
    let given = settings.resource.iter().cloned().map(|(key, value)| KeyValue::new(key, value));
    // The SDK's own detector of the variables does not decode their values.
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attributes(own.into_iter().flatten())
        .with_attributes(given)
        .build()
}
