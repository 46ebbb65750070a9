//! The series of lifecycle events. They exist only if `lifecycle.sinks` is set.

use ankusa_actors::model::lifecycle::EVENT_TYPES;
use ankusa_actors::ports::LifecycleEvent;
use prometheus_client::metrics::counter::Counter;

use super::Registrar;
use super::series::{Family, SampledAge};
use crate::config::Config;

#[derive(Debug)]
pub struct LifecycleSeries {
    delivered: Family<Counter>,
    failed: Family<Counter>,
    dropped: Family<Counter>,
    lag: SampledAge,
}

impl LifecycleSeries {
    pub(super) fn new(to: &mut Registrar, config: &Config) -> Self {
        let mut counters =
            |name: &str, help: &str| to.add(name, help, Family::new(Counter::default));
        let delivered = counters(
            "ankusa_lifecycle_delivered",
            "Lifecycle events that a sink accepted, including repeats and replays",
        );
        let failed = counters(
            "ankusa_lifecycle_failed_attempts",
            "Failed attempts to deliver a lifecycle event",
        );
        let dropped = counters(
            "ankusa_lifecycle_dropped",
            "Lifecycle events that did not reach a sink: `gave_up`, counted for each sink, \
             or `unreadable`",
        );

        // An alert on an increase misses the first sample of a series.
        if config.lifecycle.is_some() {
            for (_, kind) in EVENT_TYPES {
                for reason in ["gave_up", "unreadable"] {
                    dropped.of([("type", kind), ("reason", reason)]);
                }
            }
        }

        let help = "Age of the oldest change that has not reached every lifecycle sink";
        let lag = to.gauge("ankusa_lifecycle_lag_seconds", help);
        Self { delivered, failed, dropped, lag }
    }

    pub(crate) fn set_lag_ms(&self, lag_ms: u64) {
        self.lag.set_ms(lag_ms);
    }

    pub(super) fn emit(&self, event: LifecycleEvent<'_>) {
        let dropped = |kind, reason| self.dropped.of([("type", kind), ("reason", reason)]);
        let counter = match event {
            LifecycleEvent::Delivered { kind, sink, sink_id } => {
                self.delivered.of([("type", kind), ("sink", sink), ("sink_id", sink_id)])
            }
            LifecycleEvent::AttemptFailed { sink_id } => self.failed.of([("sink_id", sink_id)]),
            LifecycleEvent::GaveUp { kind } => dropped(kind, "gave_up"),
            LifecycleEvent::Unreadable { kind } => dropped(kind, "unreadable"),
        };
        counter.inc();
    }
}
