//! Logs and counts the changes in the state of a sink.

use tracing::{info, warn};

use super::SharedRunner;
use crate::dispatch::attempt::breaker::BreakerTransition;
use crate::dispatch::attempt::governor::SinkChanges;
use crate::dispatch::hold::Hold;
use crate::dispatch::rows::targets::SinkTarget;
use crate::ports::{DispatchEvent, Event};

/// Fixed, because operators filter logs by it.
const LOG_TARGET: &str = "ankusa_actors::dispatch::attempts";

impl SharedRunner {
    /// A line with `destination_name` applies to all sinks of that destination.
    pub(super) fn report(&self, target: &SinkTarget, changes: SinkChanges) {
        let source = &target.source.id;
        let sink = target.sink.kind();
        let sink_id = &target.id;
        let destination_name = || target.sink_ref().destination_name();

        if let Some(transition) = changes.breaker.transition {
            self.report_breaker(target, destination_name(), transition);
        }
        if let Some(transition) = changes.of_member {
            self.report_breaker(target, None, transition);
        }

        if let Some(concurrency) = changes.reduced_to {
            warn!(target: LOG_TARGET, %source, sink, %sink_id, destination_name = destination_name(), concurrency, "deliveries time out; reducing the concurrency of this sink");
        } else if changes.is_restored {
            info!(target: LOG_TARGET, %source, sink, %sink_id, destination_name = destination_name(), "timeouts no longer reduce the concurrency of this sink");
        }

        if let Some(for_ms) = changes.pause.map(|pause| pause.as_millis()) {
            info!(target: LOG_TARGET, %source, sink, %sink_id, destination_name = destination_name(), for_ms, "worker is throttling; slowing deliveries to this sink");
        }
    }

    fn report_breaker(
        &self,
        target: &SinkTarget,
        destination_name: Option<&str>,
        transition: BreakerTransition,
    ) {
        let source = &target.source.id;
        let sink = target.sink.kind();
        let sink_id = &target.id;
        match transition {
            BreakerTransition::Opened(wait) => {
                let for_ms = wait.as_millis();
                warn!(target: LOG_TARGET, %source, sink, %sink_id, destination_name, for_ms, "circuit breaker opened; pausing deliveries to this sink");
                self.emit_breaker_state(target, "open");
            }
            BreakerTransition::Closed => {
                info!(target: LOG_TARGET, %source, sink, %sink_id, destination_name, "circuit breaker closed; resuming deliveries to this sink");
                self.emit_breaker_state(target, "closed");
            }
        }
    }

    pub(super) fn emit_limited(&self, target: &SinkTarget, hold: Hold) {
        let Some(reason) = hold.metric_label() else { return };
        self.events
            .emit(&Event::Dispatch(DispatchEvent::Limited { sink: target.sink.kind(), reason }));
    }

    pub(super) fn emit_breaker_state(&self, target: &SinkTarget, state: &'static str) {
        self.events.emit(&Event::BreakerMoved { sink: target.sink.kind(), state });
    }
}
